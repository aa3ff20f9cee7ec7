//! StreamsGroupHeartbeat: a member joins with its topology, reports its tasks, receives its assignment, or
//! leaves.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_quorum::MetadataImage;
use ottla_wire::ErrorCode;

use super::assignor::{MemberSpec, assign};
use super::{
    Endpoint, EndpointPartitions, Entry, EpochInputs, GroupContext, ResolvedTopology, Streams, StreamsGroup,
    StreamsMember, StreamsSettings, Task, TaskOffsets, Tasks, TopicInfo, TopicProblem, Topology,
};
use crate::group::Str;
use crate::group::classic::MemberRef;
use crate::group::modern::{GroupError, GroupSettings, HeartbeatResult, JOIN_EPOCH};

/// A StreamsGroupHeartbeat request, without the group ID. `None` means unchanged since the last heartbeat.
#[derive(Debug, Clone, Default)]
pub struct StreamsHeartbeat {
    /// The member's ID.
    pub member_id: Str,
    /// The member epoch, or a special epoch to join or leave.
    pub epoch: i32,
    /// Set by static members.
    pub instance_id: Option<Str>,
    /// The client's rack.
    pub rack_id: Option<Str>,
    /// The client ID.
    pub client_id: Str,
    /// The client's address.
    pub client_host: Str,
    /// Milliseconds.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topology, which is sent when the member joins.
    pub topology: Option<Arc<Topology>>,
    /// The tasks that the member owns.
    pub owned: Option<Tasks>,
    /// The ID of the member's process.
    pub process_id: Option<Str>,
    /// The process's interactive query endpoint.
    pub endpoint: Option<Endpoint>,
    /// The `client.tag.*` settings.
    pub tags: Option<BTreeMap<Str, Str>>,
    /// The changelog offsets that the member has reached, per task.
    pub offsets: Option<TaskOffsets>,
    /// The changelog end offsets, per task.
    pub end_offsets: Option<TaskOffsets>,
    /// The epoch of the endpoint information that the member has.
    pub endpoints_epoch: i32,
    /// Whether the member requests a shutdown of the whole application.
    pub requests_shutdown: bool,
}

/// A non-error status in a heartbeat response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamsStatus {
    /// The group has a newer topology, with this epoch.
    StaleTopology(i32),
    /// The assignment is delayed by the initial rebalance delay or the assignment interval.
    Delayed,
    /// The topics do not match the topology.
    Topics(TopicProblem),
    /// The member with this ID has requested an application shutdown.
    Shutdown(Str),
    /// The member lacks these tags of `streams.rack.aware.assignment.tags`.
    MissingTags(Vec<String>),
}

/// The response to a heartbeat.
#[derive(Debug, Clone)]
pub struct StreamsHeartbeatResult {
    /// The fields that are common to all group types.
    pub common: HeartbeatResult<Task>,
    /// The group's settings; `None` for a member that leaves.
    pub settings: Option<GroupSettings<Streams>>,
    /// The statuses to report to the member.
    pub statuses: Vec<StreamsStatus>,
    /// The epoch of the endpoints.
    pub endpoints_epoch: i32,
    /// The endpoints, or `None` if the member is up to date.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// The internal topics to create on behalf of the member.
    pub missing_topics: Vec<TopicInfo>,
}

impl StreamsHeartbeat {
    fn identity(&self) -> MemberRef<'_> {
        MemberRef { member_id: &self.member_id, instance_id: self.instance_id.as_ref() }
    }

    /// Returns the member with this heartbeat's updates. A join is complete, so a restarted static member
    /// keeps no rack, endpoint or tags that it has dropped.
    fn updated_member(&self, old: &StreamsMember) -> StreamsMember {
        let instance_id = self.instance_id.as_ref().or(old.instance_id.as_ref()).cloned();
        let blank = StreamsMember::default();
        let old = if self.epoch == JOIN_EPOCH { &blank } else { old };

        StreamsMember {
            instance_id,
            rack_id: self.rack_id.as_ref().or(old.rack_id.as_ref()).cloned(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
            topology_epoch: self.topology.as_ref().map_or(old.topology_epoch, |topology| topology.epoch()),
            process_id: self.process_id.as_ref().unwrap_or(&old.process_id).clone(),
            endpoint: self.endpoint.as_ref().or(old.endpoint.as_ref()).cloned(),
            tags: self.tags.as_ref().unwrap_or(&old.tags).clone(),
        }
    }
}

impl StreamsGroup {
    /// Validates a heartbeat without changing the group. Returns the resolved topology.
    ///
    /// # Errors
    /// The member is unknown or fenced, the group is full, or the topology or tasks are invalid.
    pub fn validate_heartbeat(
        &self,
        request: &StreamsHeartbeat,
        settings: &GroupSettings<Streams>,
        image: &MetadataImage,
    ) -> Result<Arc<ResolvedTopology>, GroupError> {
        self.check_member(request.identity(), request.epoch, request.owned.as_ref(), settings)?;
        if request.epoch < JOIN_EPOCH {
            return Ok(Arc::default());
        }

        let invalid = |message: &str| GroupError(ErrorCode::InvalidRequest, message.to_owned());
        let topology = self.topology().or(request.topology.as_ref());
        let topology = topology.ok_or_else(|| invalid("The group has no topology. Rejoin the group."))?;
        if let Some(sent) = &request.topology {
            check_topology(sent, topology)?;
        }

        let resolved_topology = match &self.type_specific.resolved_topology {
            Some((topics, resolved_topology)) if topics.matches(image) => Arc::clone(resolved_topology),
            _ => Arc::new(ResolvedTopology::resolve(topology, image)?),
        };

        let exists = |task: &&Task| {
            resolved_topology.tasks.get(&task.id.0).is_some_and(|size| (0..*size).contains(&task.id.1))
        };
        match request.owned.iter().flatten().find(|task| resolved_topology.problem.is_none() && !exists(task))
        {
            Some(Task { id: (id, partition), .. }) => Err(invalid(&format!(
                "The member claims task {id}_{partition}, which is not in the group's topology."
            ))),
            None => Ok(resolved_topology),
        }
    }

    /// Handles a heartbeat that the group has admitted.
    pub fn heartbeat(
        &mut self,
        mut request: StreamsHeartbeat,
        resolved_topology: &Arc<ResolvedTopology>,
        context: &mut GroupContext<'_>,
    ) -> StreamsHeartbeatResult {
        let id = request.member_id.clone();
        if self.members.is_empty() {
            self.type_specific.shut_down_by = None;
            self.type_specific.delayed_until =
                Some(context.now.monotonic_ms + i64::from(context.settings.type_specific.initial_delay_ms));
        }

        if request.requests_shutdown {
            self.type_specific.shut_down_by.get_or_insert_with(|| id.clone());
        }

        if request.epoch < JOIN_EPOCH {
            let common = self.leave(&id, request.epoch, context);
            let (statuses, missing_topics) = Default::default();
            return StreamsHeartbeatResult {
                common,
                settings: None,
                statuses,
                endpoints_epoch: 0,
                endpoints: None,
                missing_topics,
            };
        }

        if request.epoch == JOIN_EPOCH {
            tracing::info!(group = %self.id, member = %id, client = %request.client_id, "member joined the group");
            self.readmit_static_member(request.identity(), context);
        }

        let before = self.current_assignment(&id);
        let needs_tasks = self.needs_tasks(&request);
        self.apply_updates(&mut request, resolved_topology, context);
        self.assign_if_due(resolved_topology, context);
        self.reconcile(&id, request.owned.as_ref(), context);

        let mut common = self.complete_heartbeat(&id, &before, needs_tasks, context);
        if common.epoch != before.epoch && common.assignment.is_some() {
            self.type_specific.tasks_sent_at_epoch.insert(id.clone(), common.epoch);
        }
        if matches!(resolved_topology.problem, Some(TopicProblem::MissingSources(_))) {
            // The client gives up after two intervals.
            common.interval_ms = context.settings.heartbeat_interval_ms;
        }

        if before.assigned != self.current_assignment(&id).assigned
            && self.members.get(&id).is_some_and(|member| member.endpoint.is_some())
        {
            self.type_specific.endpoints_epoch = self.type_specific.endpoints_epoch.wrapping_add(1);
        }

        let endpoints_epoch = self.type_specific.endpoints_epoch;
        StreamsHeartbeatResult {
            common,
            settings: Some(context.settings.clone()),
            statuses: self.statuses(&id, resolved_topology, &context.settings.type_specific),
            endpoints_epoch,
            endpoints: (request.endpoints_epoch != endpoints_epoch)
                .then(|| self.partitions_by_endpoint(context.image)),
            missing_topics: resolved_topology.missing_topics.clone(),
        }
    }

    /// Whether the response must include the member's tasks even if they are unchanged. Unlike Kafka, we
    /// resend them to a member that may have missed a response. We do not resend them to a member that merely
    /// has not started them yet, since it could mistake the old tasks for the result of a rebalance.
    fn needs_tasks(&self, request: &StreamsHeartbeat) -> bool {
        let current = self.current_assignment(&request.member_id);
        let has_received = self
            .type_specific
            .tasks_sent_at_epoch
            .get(&request.member_id)
            .is_some_and(|epoch| *epoch <= request.epoch);
        let differs = |owned: &Tasks| {
            owned.iter().any(|task| !current.assigned.contains_key(task))
                || (owned.len() < current.assigned.len() && !has_received)
        };

        request.epoch == JOIN_EPOCH
            || request.epoch != current.epoch
            || request.owned.as_ref().is_some_and(differs)
    }

    /// Stores the heartbeat's updates, and bumps the group epoch if a new assignment is needed.
    fn apply_updates(
        &mut self,
        request: &mut StreamsHeartbeat,
        resolved_topology: &Arc<ResolvedTopology>,
        context: &mut GroupContext<'_>,
    ) {
        let id = request.member_id.clone();
        let old = self.members.get(&id).cloned();
        let new = request.updated_member(&old.clone().unwrap_or_default());

        // A static member that restarts elsewhere keeps its tasks.
        let affects_assignment = |old: &StreamsMember| {
            request.instance_id.is_none()
                || (old.topology_epoch, &old.rack_id, &old.tags, &old.process_id)
                    != (new.topology_epoch, &new.rack_id, &new.tags, &new.process_id)
        };
        let has_changed = old.as_deref() != Some(&new);
        let needs_rebalance = has_changed && old.as_deref().is_none_or(affects_assignment);

        if has_changed {
            self.write(Entry::Member(id.clone(), Some(Arc::new(new))), context);
        }

        if self.topology().is_none() {
            self.write(Entry::TypeSpecific(request.topology.take()), context);
        }
        self.type_specific.resolved_topology = Some((context.image.into(), Arc::clone(resolved_topology)));

        if request.offsets.is_some() || request.end_offsets.is_some() {
            let progress = Arc::make_mut(self.type_specific.progress.entry(id).or_default());
            progress.offsets =
                request.offsets.take().unwrap_or_else(|| std::mem::take(&mut progress.offsets));
            progress.end_offsets =
                request.end_offsets.take().unwrap_or_else(|| std::mem::take(&mut progress.end_offsets));
        }

        let inputs = self.epoch_inputs(resolved_topology, &context.settings.type_specific);
        if needs_rebalance
            || self.epoch.as_ref().is_none_or(|epoch| epoch.inputs != inputs)
            || self.topic_metadata_changed(context.image)
        {
            self.bump_epoch_with(inputs, context);
        }
    }

    fn epoch_inputs(&self, resolved_topology: &ResolvedTopology, settings: &StreamsSettings) -> EpochInputs {
        let tags = settings.rack_tags().collect::<Vec<_>>().join(",");
        let configs = [
            ("num.standby.replicas", settings.standby_replicas.to_string()),
            ("rack.aware.assignment.tags", tags),
        ];
        let configs = configs.into_iter().filter(|(_, value)| !value.is_empty());

        EpochInputs {
            validated_topology: self
                .topology()
                .filter(|_| resolved_topology.problem.is_none())
                .map_or(-1, |topology| topology.epoch()),
            configs: configs.map(|(key, value)| (Str::from_static(key), value.into())).collect(),
            description_epochs: self
                .epoch
                .as_ref()
                .map_or(EpochInputs::default().description_epochs, |epoch| epoch.inputs.description_epochs),
        }
    }

    fn assign_if_due(&mut self, resolved_topology: &ResolvedTopology, context: &mut GroupContext<'_>) {
        self.type_specific.delayed_until.take_if(|until| *until <= context.now.monotonic_ms);
        if self.type_specific.delayed_until.is_some() || !self.is_assignor_due(context) {
            return;
        }

        let settings = &context.settings.type_specific;
        let topology = self.topology();
        let tasks = resolved_topology.tasks.iter().flat_map(|(id, size)| {
            let has_state = topology
                .and_then(|topology| topology.subtopology(id))
                .is_some_and(|subtopology| !subtopology.state_changelog_topics.is_empty());
            let standbys =
                if has_state { usize::try_from(settings.standby_replicas).unwrap_or(0) } else { 0 };
            (0..*size).map(move |partition| ((id.clone(), partition), standbys))
        });
        let member_spec = |(id, member): (&Str, &Arc<StreamsMember>)| MemberSpec {
            process: member.process_id.clone(),
            rack: settings.rack_tags().map(|tag| member.tags.get(tag).cloned()).collect(),
            previous: self.target_assignment(id),
            progress: self.progress(id),
        };

        let targets = assign(&Vec::from_iter(self.members.iter().map(member_spec)), &Vec::from_iter(tasks));
        self.set_target(self.epoch(), self.members.keys().cloned().zip(targets).collect(), context);
    }

    fn statuses(
        &self,
        id: &Str,
        resolved_topology: &ResolvedTopology,
        settings: &StreamsSettings,
    ) -> Vec<StreamsStatus> {
        let member = self.members.get(id).cloned().unwrap_or_default();
        let topology_epoch = self.topology().map(|topology| topology.epoch());
        let missing_tags: Vec<_> =
            settings.rack_tags().filter(|tag| !member.tags.contains_key(*tag)).map(str::to_owned).collect();

        let all = [
            topology_epoch.filter(|epoch| member.topology_epoch < *epoch).map(StreamsStatus::StaleTopology),
            (self.target_epoch() < self.epoch()).then_some(StreamsStatus::Delayed),
            resolved_topology.problem.clone().map(StreamsStatus::Topics),
            self.type_specific.shut_down_by.clone().map(StreamsStatus::Shutdown),
            (!missing_tags.is_empty()).then_some(StreamsStatus::MissingTags(missing_tags)),
        ];
        all.into_iter().flatten().collect()
    }
}

/// Accepts the group's own topology, and any older one, whose member is told that it is stale.
fn check_topology(sent: &Topology, stored: &Topology) -> Result<(), GroupError> {
    let error = match sent.epoch().cmp(&stored.epoch()) {
        Ordering::Less => return Ok(()),
        Ordering::Equal if sent.has_same_subtopologies(stored) => return Ok(()),
        Ordering::Equal => ErrorCode::StreamsInvalidTopologyEpoch,
        Ordering::Greater => ErrorCode::InvalidRequest,
    };

    let message =
        "The topology differs from the group's topology. Use a new application.id for a changed topology.";
    Err(GroupError(error, message.to_owned()))
}
