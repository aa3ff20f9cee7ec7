//! The streams group (KIP-1071), a kind of [`super::modern`] group that assigns the tasks of Kafka Streams.
//!
//! A task is active on at most one member. A process never owns a task twice, even in different roles,
//! because it locks the task's directory. Nothing is assigned until the topics match the topology.

mod assignor;
mod endpoints;
mod heartbeat;
mod member;
mod reconcile;
pub mod record;
mod sizes;
mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_config::{Bounds, StreamsGroups};

pub use endpoints::EndpointPartitions;
pub use heartbeat::{StreamsHeartbeat, StreamsHeartbeatResult, StreamsStatus};
pub use member::{
    ChangelogProgress, Endpoint, StreamsMember, Task, TaskId, TaskOffsets, TaskRole, Tasks, by_subtopology,
};
pub use sizes::{ResolvedTopology, TopicProblem};
pub use topology::{Subtopology, TopicInfo, Topology};

use super::Str;
use super::modern::{
    self, DynamicGroupConfigs, Group, GroupState, MemberInfo, ModernGroupType, TopicsImageRef,
};

/// The name of the only assignor.
pub const ASSIGNOR: &str = "sticky";

/// Marker type for streams groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Streams;

/// One streams group.
pub type StreamsGroup = Group<Streams>;
type CurrentAssignment = modern::CurrentAssignment<Task>;
type Entry = modern::Entry<Streams>;
type GroupContext<'a> = modern::GroupContext<'a, Streams>;

/// The inputs that a streams group's epoch is based on, other than topic metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EpochInputs {
    /// The topology epoch if all required topics existed, or else -1.
    pub validated_topology: i32,
    /// The configs that affect the assignor.
    pub configs: BTreeMap<Str, Str>,
    /// The topology epochs whose description an Apache Kafka plugin has stored, and has failed to store.
    pub description_epochs: (i32, i32),
}

impl Default for EpochInputs {
    fn default() -> Self {
        Self { validated_topology: -1, configs: BTreeMap::new(), description_epochs: (-1, -1) }
    }
}

/// State specific to streams groups.
#[derive(Debug, Clone, Default)]
pub struct StreamsState {
    topology: Option<Arc<Topology>>,
    // The remaining fields are not persisted.
    /// The cached resolved topology, and the topic metadata that it was resolved against.
    resolved_topology: Option<(TopicsImageRef, Arc<ResolvedTopology>)>,
    /// The owners of each task, in each role.
    owners: BTreeSet<(Task, Str)>,
    progress: BTreeMap<Str, Arc<ChangelogProgress>>,
    /// For each member, the epoch that was sent in the same response as its current tasks, if there is one.
    /// A member that uses this epoch or a later one has received them.
    tasks_sent_at_epoch: BTreeMap<Str, i32>,
    /// Incremented when the mapping of interactive query endpoints to partitions changes.
    endpoints_epoch: i32,
    /// The end of the initial rebalance delay, on the monotonic clock.
    delayed_until: Option<i64>,
    /// The member that requested an application shutdown.
    shut_down_by: Option<Str>,
}

/// Settings specific to streams groups.
#[derive(Debug, Clone)]
pub struct StreamsSettings {
    /// `streams.initial.rebalance.delay.ms`.
    pub initial_delay_ms: i32,
    /// `streams.num.standby.replicas`.
    pub standby_replicas: i32,
    max_standby_replicas: i32,
    /// `streams.rack.aware.assignment.tags`.
    pub rack_tags: Str,
    /// `streams.task.offset.interval.ms`.
    pub task_offset_interval_ms: i32,
    /// `streams.acceptable.recovery.lag`.
    pub acceptable_recovery_lag: i64,
}

impl StreamsSettings {
    /// Reads the settings from the broker config.
    pub fn from_config(config: &StreamsGroups) -> Self {
        Self {
            initial_delay_ms: config.initial_rebalance_delay_ms,
            standby_replicas: config.standby_replicas,
            max_standby_replicas: config.max_standby_replicas,
            rack_tags: config.rack_tags.as_str().into(),
            task_offset_interval_ms: config.task_offset_interval_ms,
            acceptable_recovery_lag: config.acceptable_recovery_lag,
        }
    }

    fn rack_tags(&self) -> impl Iterator<Item = &str> {
        self.rack_tags.split(',').map(str::trim).filter(|tag| !tag.is_empty())
    }
}

impl ModernGroupType for Streams {
    const NAME: &str = "streams";
    type Unit = Task;
    type Member = StreamsMember;
    type EpochInputs = EpochInputs;
    type Entry = Option<Arc<Topology>>;
    type State = StreamsState;
    type Settings = StreamsSettings;
    type Effects = ();

    fn member_info(member: &StreamsMember) -> MemberInfo<'_> {
        let instance_id = member.instance_id.as_ref();
        let rebalance_timeout_ms = member.rebalance_timeout_ms;
        MemberInfo { instance_id, rebalance_timeout_ms, session_timeout_ms: None }
    }

    fn topics(state: &StreamsState) -> BTreeSet<&Str> {
        state.topology.iter().flat_map(|topology| topology.required_topics()).collect()
    }

    fn may_consume(group: &StreamsGroup, topic: &Str) -> bool {
        !group.members.is_empty() && group.task_of(topic, 0).is_some()
    }

    fn apply(state: &mut StreamsState, topology: Self::Entry) -> Self::Entry {
        state.resolved_topology = None;
        std::mem::replace(&mut state.topology, topology)
    }

    fn has_entries(state: &StreamsState) -> bool {
        state.topology.is_some()
    }

    fn tombstones(_: &StreamsState) -> Vec<Self::Entry> {
        vec![None]
    }

    fn on_member_changed(
        state: &mut StreamsState,
        id: &Str,
        old: Option<&StreamsMember>,
        new: Option<&StreamsMember>,
    ) {
        if new.is_none() {
            state.progress.remove(id);
            state.tasks_sent_at_epoch.remove(id);
        }

        if old.and_then(|member| member.endpoint.as_ref()) != new.and_then(|member| member.endpoint.as_ref())
        {
            state.endpoints_epoch = state.endpoints_epoch.wrapping_add(1);
        }
    }

    fn on_assignment_changed(
        state: &mut StreamsState,
        id: &Str,
        old: &CurrentAssignment,
        new: &CurrentAssignment,
    ) {
        if new.epoch < old.epoch || !old.assigned.keys().eq(new.assigned.keys()) {
            state.tasks_sent_at_epoch.remove(id);
        }

        for task in old.owned() {
            state.owners.remove(&(task.clone(), id.clone()));
        }
        state.owners.extend(new.owned().map(|task| (task.clone(), id.clone())));
    }

    fn configure(settings: &mut StreamsSettings, configs: &DynamicGroupConfigs<'_>) {
        let standbys = Bounds(0, settings.max_standby_replicas);
        configs.apply_clamped_override("num.standby.replicas", standbys, &mut settings.standby_replicas);
        configs.apply_group_override("initial.rebalance.delay.ms", &mut settings.initial_delay_ms);
        configs.apply_group_override("task.offset.interval.ms", &mut settings.task_offset_interval_ms);
        configs.apply_group_override("acceptable.recovery.lag", &mut settings.acceptable_recovery_lag);
        if let Some(tags) = configs.text("rack.aware.assignment.tags") {
            settings.rack_tags = tags.clone();
        }
    }

    fn state(group: &StreamsGroup) -> Option<GroupState> {
        let validated = group.epoch.as_ref().map(|epoch| epoch.inputs.validated_topology);
        let is_ready = group.topology().is_some_and(|topology| Some(topology.epoch()) == validated);
        (!is_ready).then_some(GroupState::NotReady)
    }
}

impl StreamsGroup {
    /// The group's topology.
    pub fn topology(&self) -> Option<&Arc<Topology>> {
        self.type_specific.topology.as_ref()
    }

    /// The topology as resolved by the last heartbeat.
    pub fn resolved_topology(&self) -> Option<&ResolvedTopology> {
        self.type_specific.resolved_topology.as_ref().map(|(_, topology)| &**topology)
    }

    /// The restoration progress that a member last reported to this coordinator.
    pub fn progress(&self, member_id: &Str) -> Arc<ChangelogProgress> {
        self.type_specific.progress.get(member_id).cloned().unwrap_or_default()
    }

    /// The active task that reads a partition.
    pub fn task_of(&self, topic: &Str, partition: i32) -> Option<Task> {
        let subtopology = self.topology()?.reader_of(topic)?.clone();
        Some(Task { id: (subtopology, partition), role: TaskRole::Active })
    }
}
