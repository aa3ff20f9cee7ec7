//! Simulated clients and administrators. They create topics, produce, commit offsets, add nodes with replaced
//! disks back to the voter set, and stop nodes when the controller permits it.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use ottla_common::clock;
use ottla_controller::permits::PermitDecision;
use ottla_controller::simulated::{create_topic, request_permit};
use ottla_coordinators::group::shard::{CommitOffsets, CommitPartition};
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_coordinators::runtime::ReplyFuture;
use ottla_log::{AppendOrigin, Offset};
use ottla_quorum::testing::next_voter_change;
use ottla_quorum::{MetadataImage, QuorumResponse};
use ottla_wire::ErrorCode;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::{Str, Uuid};

use super::actors::Actors;
use super::checker::{PartitionId, PlannedShutdown, Violation, ensure};
use super::coordinator::{poll_once, single_result};
use super::members::Members;
use super::node::{Node, endpoint};
use super::topics::{CHANGING_TOPIC, GROWING_TOPIC, PARTITIONS, TOPIC, TopicSpec, required_topics};
use super::world::{SimulatedCluster, random_below};
use super::{ExtraTopic, Scenario};
use crate::partition::{ProduceError, RequiredAcks};

const GROUPS: usize = 3;
const PRODUCE_TIMEOUT_MS: i64 = 6_000;
/// A fetch holds only one or two such batches, so that a follower often rolls where compaction left a gap.
const CHANGING_VALUE_BYTES: usize = 1_200;

#[derive(Default)]
pub(super) struct Client {
    pub(super) next_at: i64,
    pending: Vec<PendingProduce>,
    commits: Vec<PendingCommit>,
    admin: Vec<PendingAdminRequest>,
    value_counter: u64,
    roll: RollingRestartState,
    /// The partitions that have acknowledged a write since the faults ended.
    pub(super) acked_partitions: BTreeSet<i32>,
    pub(super) offsets: BTreeMap<Str, i64>,
    pub(super) members: Members,
    pub(super) actors: Actors,
    /// When to move the transaction state partition back, and to which broker.
    pub(super) pending_move_back: Option<(i64, i32)>,
    pub(super) unfenced: BTreeSet<i32>,
    /// A replica that the changing topic is moving away from.
    pub(super) move_source: Option<i32>,
}

struct PendingProduce {
    node: i32,
    incarnation: u64,
    id: PartitionId,
    base_offset: i64,
    next_offset: i64,
    batch: Bytes,
    deadline: i64,
    sent_after_faults: bool,
    future: Pin<Box<dyn Future<Output = Result<(), ProduceError>> + Send>>,
}

struct PendingCommit {
    node: i32,
    incarnation: u64,
    group: Str,
    offset: i64,
    response: ReplyFuture<Vec<ErrorCode>>,
}

struct PendingAdminRequest {
    node: i32,
    incarnation: u64,
    future: Pin<Box<dyn Future<Output = AdminOutcome> + Send>>,
}

pub(super) enum AdminOutcome {
    Nothing,
    VotersChanged(bool),
    /// The controller's response to a node's request for permission to shut down.
    ShutdownPermit(i32, Option<Box<(PermitDecision, MetadataImage)>>),
}

/// The state of a rolling restart.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum RollingRestartState {
    #[default]
    Idle,
    AwaitingPermit,
    Stopping(i32),
    Restarting(i32),
}

impl SimulatedCluster {
    /// Performs one random client action.
    pub(super) fn run_client(&mut self) -> Result<(), Violation> {
        self.client.next_at = self.now + 10 + random_below(&mut self.rng, 150);
        if self.faults_enabled {
            self.repair_disks();
        }
        self.advance_roll();
        self.move_coordinator_back_if_due()?;
        if self.settings.scenario == Scenario::StalledQuorum {
            self.check_not_fenced()?;
        }

        let is_missing = |topic: &TopicSpec| self.checker.latest_image.topics.by_name(topic.name).is_none();
        if let Some(missing) = required_topics(&self.settings).into_iter().find(is_missing) {
            return self.send_create_topic(missing);
        }

        self.run_members()?;
        if self.settings.extra_topic == ExtraTopic::Transactions {
            self.run_actors()?;
        }
        if self.settings.scenario == Scenario::Backup && self.faults_enabled && self.rng.one_in(2) {
            self.produce_keyed()?;
        }
        if self.settings.extra_topic == ExtraTopic::Growing && self.faults_enabled && self.rng.one_in(4) {
            self.toggle_replication_factor()?;
        }
        if self.settings.extra_topic == ExtraTopic::Changing && self.faults_enabled {
            self.run_changing_topic()?;
        }

        if !self.faults_enabled {
            return if self.rng.one_in(4) { self.repair_voters() } else { self.produce() };
        }
        // Commit more often, because a commit is rarely in flight when the coordinator changes.
        if self.settings.scenario == Scenario::IgnoreLeaderEpoch && self.rng.one_in(2) {
            return self.commit();
        }

        match self.rng.below(68) {
            0..=38 => self.produce(),
            39..=50 => self.commit(),
            51..=53 => self.repair_voters(),
            54..=58 => self.request_stop_permit(),
            59 => self.delete_records(),
            60..=61 => self.reassign(),
            62 if self.settings.extra_topic == ExtraTopic::Growing => self.change_min_isr(),
            _ => self.move_replica(),
        }
    }

    pub(super) fn active_controller(&self) -> Option<usize> {
        self.nodes
            .iter()
            .position(|node| node.process.as_ref().is_some_and(|process| process.controller.is_active()))
    }

    fn send_create_topic(&mut self, topic: TopicSpec) -> Result<(), Violation> {
        let active_brokers =
            self.checker.latest_image.cluster.brokers.values().filter(|broker| broker.is_active()).count();
        let Some(node_index) = self.active_controller().filter(|_| active_brokers >= 3) else {
            return Ok(());
        };
        let Some(process) = &self.nodes[node_index].process else { return Ok(()) };

        let size = (topic.partitions, topic.replicas);
        let handle = process.controller.handle().clone();
        let created = create_topic(handle, topic.name, size, topic.configs, Uuid::from_bytes(topic.id));
        let future = async move {
            created.await;
            AdminOutcome::Nothing
        };
        self.send_admin_request(node_index, Box::pin(future))
    }

    pub(super) fn send_admin_request(
        &mut self,
        node_index: usize,
        future: Pin<Box<dyn Future<Output = AdminOutcome> + Send>>,
    ) -> Result<(), Violation> {
        let node = self.nodes[node_index].id;
        let incarnation = self.nodes[node_index].incarnation;
        self.nodes[node_index].set_clock(self.now);

        let mut admin = PendingAdminRequest { node, incarnation, future };
        // The first poll sends the request, which must happen before the node runs.
        if let Poll::Ready(outcome) = admin.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return self.on_admin_outcome(outcome);
        }

        self.client.admin.push(admin);
        self.run_node(node_index)
    }

    pub(super) fn random_running_node(&mut self) -> Option<usize> {
        let now = self.now;
        let running = |node: &Node| {
            node.paused_until <= now && node.process.as_ref().is_some_and(|process| process.broker.is_some())
        };
        let all: Vec<usize> = (0..self.nodes.len())
            .filter(|node_index| self.nodes.get(*node_index).is_some_and(running))
            .collect();
        all.get(self.rng.below(all.len())).copied()
    }

    /// Writes to one of the topics.
    fn produce(&mut self) -> Result<(), Violation> {
        let needs_truncations = self.settings.scenario == Scenario::StaleCleanerCheckpoint;
        match self.settings.extra_topic {
            ExtraTopic::Growing if self.faults_enabled && self.rng.one_in(2) => {
                return self.produce_to(GROWING_TOPIC, 0);
            }
            ExtraTopic::Compacted if self.faults_enabled && (needs_truncations || self.rng.one_in(2)) => {
                return self.produce_keyed();
            }
            _ => {}
        }

        let index = i32::try_from(self.rng.below(usize::try_from(PARTITIONS).unwrap())).unwrap();
        if !self.faults_enabled && self.client.acked_partitions.contains(&index) {
            return Ok(());
        }
        self.produce_to(TOPIC, index)
    }

    pub(super) fn produce_to(&mut self, topic: &str, index: i32) -> Result<(), Violation> {
        let key = (topic == CHANGING_TOPIC).then(|| self.changing_topic_key(self.client.value_counter));

        // Usually pick the leader, and sometimes a random broker, which may be a stale leader.
        let leader = self.checker.latest_image.partition(topic, index).map_or(-1, |state| state.leader);
        let any = self.random_running_node();
        let chosen = self.nodes.iter().position(|node| node.id == leader).filter(|_| !self.rng.one_in(4));
        let Some(node_index) = chosen.or(any) else { return Ok(()) };
        let node = &self.nodes[node_index];
        if node.paused_until > self.now {
            return Ok(());
        }

        node.set_clock(self.now);
        let id = node.id;
        let incarnation = node.incarnation;
        let broker = node.process.as_ref().and_then(|process| process.broker.as_ref());
        let Some(partition) = broker.and_then(|broker| broker.partitions.find(topic, index)) else {
            return Ok(());
        };

        self.client.value_counter += 1;
        let size = self.rng.below(120) + if key.is_some() { CHANGING_VALUE_BYTES } else { 0 };
        let value = format!("{}-{}", self.client.value_counter, "x".repeat(size));
        let mut batch = BatchBuilder::new(0);
        for _ in 0..=self.rng.below(2) {
            let value = Some(Bytes::from(value.clone()));
            batch.push(Record { timestamp: clock::now().0, key: key.clone(), value, ..Record::default() });
        }
        let batch = batch.build();

        let appended = partition.append(batch.clone(), AppendOrigin::Client, RequiredAcks::All, clock::now());
        self.trace.record(self.now, &[6, id.into(), index.into()], || {
            format!("produce to {topic}-{index} on {id}: {appended:?}")
        });
        let Ok(appended) = appended else { return Ok(()) };
        broker.map_or(Ok(()), |broker| broker.engine.disks.check_append(&partition, &appended))?;

        let base_offset = appended.base_offset.0;
        let next_offset = appended.last_offset.0 + 1;
        let name = (Str::from(topic), index);
        if self.settings.scenario == Scenario::AckUnreplicated {
            self.checker.record_ack(&name, base_offset, next_offset, &batch);
            self.client.acked_partitions.extend((!self.faults_enabled).then_some(index));
        } else {
            let epoch = appended.leader_epoch;
            let future = async move { partition.wait_committed_in_epoch(epoch, Offset(next_offset)).await };
            self.client.pending.push(PendingProduce {
                node: id,
                incarnation,
                id: name,
                base_offset,
                next_offset,
                batch,
                deadline: self.now + PRODUCE_TIMEOUT_MS,
                sent_after_faults: !self.faults_enabled,
                future: Box::pin(future),
            });
        }

        self.run_node(node_index)
    }

    /// Deletes some of the oldest records. The leader responds once its new log start offset is on disk.
    fn delete_records(&mut self) -> Result<(), Violation> {
        let index = i32::try_from(self.rng.below(usize::try_from(PARTITIONS).unwrap())).unwrap();
        let leader = self.checker.latest_image.partition(TOPIC, index).map_or(-1, |state| state.leader);
        let is_running_leader = |node: &Node| node.id == leader && node.paused_until <= self.now;
        let Some(node_index) = self.nodes.iter().position(is_running_leader) else { return Ok(()) };

        let node = &self.nodes[node_index];
        node.set_clock(self.now);
        let Some(broker) = node.process.as_ref().and_then(|process| process.broker.as_ref()) else {
            return Ok(());
        };
        let Some(partition) = broker.partitions.find(TOPIC, index) else { return Ok(()) };

        let start = partition.log_start_offset().0;
        let deletable = usize::try_from(partition.high_watermark().0 - start).unwrap_or(0);
        let before = start + random_below(&mut self.rng, deletable + 1);
        let deleted = partition.delete_records(Some(Offset(before)));
        self.trace.record(self.now, &[13, leader.into(), before], || {
            format!("{TOPIC}-{index} is deleted up to {before} on {leader}: {deleted:?}")
        });

        if deleted.is_ok() {
            drop(broker.partitions.checkpoint_all());
            self.checker.record_deletion(&(Str::from(TOPIC), index), before);
        }
        self.run_node(node_index)
    }

    /// Moves a replica to a random directory of its node, which may be its current one.
    fn move_replica(&mut self) -> Result<(), Violation> {
        let Some(node_index) = self.random_running_node() else { return Ok(()) };
        let node = &mut self.nodes[node_index];
        node.set_clock(self.now);
        let path = node.disks[self.rng.below(node.disks.len())].path.clone();
        let Some(broker) = node.process.as_mut().and_then(|process| process.broker.as_mut()) else {
            return Ok(());
        };
        let all = broker.partitions.all();
        if all.is_empty() {
            return Ok(());
        }

        let name = all[self.rng.below(all.len())].name().clone();
        let result = broker.move_to(&name, &path);
        self.trace.record(self.now, &[15, node.id.into()], || {
            format!("{name} is moving to {}: {result:?}", path.display())
        });
        self.checker.counters.canceled_moves += u64::from(matches!(result, Ok(true)));
        self.run_node(node_index)
    }

    fn commit(&mut self) -> Result<(), Violation> {
        let Some(node_index) = self.random_running_node() else { return Ok(()) };
        let group = Str::from(format!("g{}", self.rng.below(GROUPS)));
        let node = &mut self.nodes[node_index];
        node.set_clock(self.now);
        let id = node.id;
        let incarnation = node.incarnation;
        let Some(broker) = node.process.as_mut().and_then(|process| process.broker.as_mut()) else {
            return Ok(());
        };

        let next = self.client.offsets.entry(group.clone()).or_insert(0);
        *next += 1;
        let offset = *next;
        let partition = CommitPartition {
            topic: TOPIC.into(),
            topic_id: Uuid::from_bytes([7; 16]),
            partition: 0,
            offset,
            leader_epoch: -1,
            metadata: Str::default(),
        };
        let commit = CommitOffsets {
            group: group.clone(),
            member_id: Str::default(),
            instance_id: None,
            generation: -1,
            retention_ms: None,
            supports_member_epochs: true,
            partitions: vec![partition],
        };

        let response = broker.groups.submit(&group, |shard, context, reply| {
            let results = shard.commit(commit, context);
            context.respond(reply, results);
        });
        self.trace.record(self.now, &[7, id.into()], || format!("{group} commits {offset} on {id}"));
        self.client.commits.push(PendingCommit { node: id, incarnation, group, offset, response });
        self.run_node(node_index)
    }

    /// Checks after a rejected commit that the coordinator's state matches its log.
    fn check_rejected_commit(&mut self, node_index: usize, group: &Str) -> Result<(), Violation> {
        let Some(broker) =
            self.nodes[node_index].process.as_ref().and_then(|process| process.broker.as_ref())
        else {
            return Ok(());
        };
        let Some(replayed) = broker.groups.replayed_offset(group, &TOPIC.into(), 0) else { return Ok(()) };

        self.checker.counters.refused_commits += 1;
        let known = broker.groups.committed_offset(group, &TOPIC.into(), 0).flatten();
        ensure(known == replayed, || {
            format!("{group} has {known:?} in its coordinator, {replayed:?} in the log")
        })
    }

    /// Polls the pending client requests to a node, and handles the completed ones.
    pub(super) fn poll_client_requests(&mut self, node_index: usize) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let incarnation = self.nodes[node_index].incarnation;
        let now = self.now;
        let is_up = self.nodes[node_index].process.is_some();

        let mut next = 0;
        while let Some(pending) = self.client.pending.get_mut(next) {
            let lost = pending.deadline < now
                || (pending.node == id && (pending.incarnation != incarnation || !is_up));
            if !lost && pending.node != id {
                next += 1;
                continue;
            }

            let polled = if lost {
                Poll::Ready(Err(ProduceError::NotLeader))
            } else {
                pending.future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            };
            let Poll::Ready(outcome) = polled else {
                next += 1;
                continue;
            };

            let done = self.client.pending.swap_remove(next);
            if outcome.is_ok() {
                self.trace.record(now, &[8, id.into(), done.base_offset], || {
                    format!("{:?} acked {}", done.id, done.base_offset)
                });
                self.checker.record_ack(&done.id, done.base_offset, done.next_offset, &done.batch);
                let is_written = done.sent_after_faults && &*done.id.0 == TOPIC;
                self.client.acked_partitions.extend(is_written.then_some(done.id.1));
            }
        }

        let mut next = 0;
        while let Some(commit) = self.client.commits.get_mut(next) {
            if commit.node != id {
                next += 1;
                continue;
            }

            let is_lost = commit.incarnation != incarnation || !is_up;
            let response =
                if is_lost { Some(Err(ErrorCode::NotCoordinator)) } else { poll_once(&mut commit.response) };
            let Some(response) = response else {
                next += 1;
                continue;
            };

            let done = self.client.commits.swap_remove(next);
            if single_result(response).is_ok() {
                self.check_commit(&done.group, done.offset)?;
                self.checker.record_commit(done.group, done.offset);
            } else {
                self.check_rejected_commit(node_index, &done.group)?;
            }
        }

        self.poll_member_requests(node_index)?;
        self.poll_admin_requests(node_index, is_up)
    }

    fn poll_admin_requests(&mut self, node_index: usize, is_up: bool) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let incarnation = self.nodes[node_index].incarnation;
        let mut next = 0;
        while let Some(admin) = self.client.admin.get_mut(next) {
            if admin.node != id {
                next += 1;
                continue;
            }
            if admin.incarnation != incarnation || !is_up {
                self.client.admin.swap_remove(next);
                if self.client.roll == RollingRestartState::AwaitingPermit {
                    self.client.roll = RollingRestartState::Idle;
                }
                continue;
            }

            match admin.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => next += 1,
                Poll::Ready(outcome) => {
                    self.client.admin.swap_remove(next);
                    self.on_admin_outcome(outcome)?;
                }
            }
        }
        Ok(())
    }

    fn on_admin_outcome(&mut self, outcome: AdminOutcome) -> Result<(), Violation> {
        match outcome {
            AdminOutcome::Nothing => Ok(()),
            AdminOutcome::VotersChanged(changed) => {
                self.checker.counters.voter_changes += u64::from(changed);
                Ok(())
            }
            AdminOutcome::ShutdownPermit(node, response) => {
                self.on_permit_response(node, response.as_deref())
            }
        }
    }

    /// Makes a node with a new disk a voter again: removes its old replica key, then adds the new one.
    fn repair_voters(&mut self) -> Result<(), Violation> {
        let Some(node_index) = self.active_controller() else { return Ok(()) };
        let Some(process) = &self.nodes[node_index].process else { return Ok(()) };

        let voters = process.controller.quorum().status().voters;
        let count = self.settings.voters;
        let mut controllers = self.nodes.iter().filter(|node| node.id <= count && node.process.is_some());
        let change = |node: &Node| next_voter_change(&voters, node.key(), endpoint(node.id));
        let Some(request) = controllers.find_map(change) else { return Ok(()) };

        let handle = process.controller.handle().clone();
        let future = async move {
            AdminOutcome::VotersChanged(match handle.quorum_request(request).await {
                Ok(QuorumResponse::AddRaftVoter(response)) => response.error_code == 0,
                Ok(QuorumResponse::RemoveRaftVoter(response)) => response.error_code == 0,
                _ => false,
            })
        };
        self.send_admin_request(node_index, Box::pin(future))
    }

    fn request_stop_permit(&mut self) -> Result<(), Violation> {
        if self.client.roll != RollingRestartState::Idle || self.settings.scenario == Scenario::StalledQuorum
        {
            return Ok(());
        }

        let Some(node_index) = self.active_controller() else { return Ok(()) };
        let id = self.nodes[self.rng.below(self.nodes.len())].id;
        let Some(process) = &self.nodes[node_index].process else { return Ok(()) };
        let handle = process.controller.handle().clone();

        self.client.roll = RollingRestartState::AwaitingPermit;
        let request = request_permit(handle, id);
        let future = async move { AdminOutcome::ShutdownPermit(id, request.await.map(Box::new)) };
        self.send_admin_request(node_index, Box::pin(future))
    }

    fn on_permit_response(
        &mut self,
        node: i32,
        response: Option<&(PermitDecision, MetadataImage)>,
    ) -> Result<(), Violation> {
        self.client.roll = RollingRestartState::Idle;
        let permit_decision = response.map(|(decision, _)| decision);
        self.trace.record(self.now, &[9, node.into()], || format!("may {node} stop: {permit_decision:?}"));
        let Some((PermitDecision::Granted { impact, .. }, image)) = response else { return Ok(()) };

        self.checker.counters.permits += 1;
        if impact.partitions.is_empty() {
            check_safe_to_stop(image, node)?;
        }

        let no_recent_fault =
            self.now - self.last_fault > 20_000 && !self.network.has_cuts() && self.starts_fault_free;
        let all_serving = self
            .nodes
            .iter()
            .all(|node| node.process.as_ref().is_some_and(super::node::NodeProcess::is_serving));
        let is_fault_free =
            no_recent_fault && all_serving && impact.partitions.is_empty() && !impact.loses_majority;
        let Some(node_index) =
            self.nodes.iter().position(|other| other.id == node && other.process.is_some())
        else {
            return Ok(());
        };

        self.begin_shutdown(node_index);
        self.client.roll = RollingRestartState::Stopping(node);
        self.checker.planned_shutdown = Some(PlannedShutdown { node, is_fault_free });
        Ok(())
    }

    /// Tracks a permitted restart until the node is back in all ISRs.
    fn advance_roll(&mut self) {
        let by_id = |id: i32| self.nodes.iter().find(|node| node.id == id);
        match self.client.roll {
            RollingRestartState::Stopping(id) if by_id(id).is_some_and(|node| node.process.is_none()) => {
                self.client.roll = RollingRestartState::Restarting(id);
            }
            RollingRestartState::Restarting(id) => {
                let is_ready = by_id(id)
                    .and_then(|node| node.process.as_ref())
                    .is_some_and(super::node::NodeProcess::is_serving);
                let topics = self.checker.latest_image.topics.iter();
                let mut partitions = topics.flat_map(|topic| topic.partitions.values());
                let is_in_sync =
                    partitions.all(|state| !state.replicas.contains(&id) || state.isr.contains(&id));
                if is_ready && is_in_sync {
                    self.checker.counters.planned_stops += 1;
                    self.checker.planned_shutdown = None;
                    self.client.roll = RollingRestartState::Idle;
                }
            }
            _ => {}
        }
    }

    /// Checks that the current coordinator, if it has loaded the group, knows an acknowledged commit.
    pub(super) fn check_commit(&self, group: &Str, offset: i64) -> Result<(), Violation> {
        let Some(state) = self.checker.latest_image.partition(OFFSETS_TOPIC, 0) else { return Ok(()) };
        let newest =
            self.nodes.iter().find(|node| node.id == state.leader).and_then(|node| node.process.as_ref());
        let Some(broker) = newest.and_then(|process| process.broker.as_ref()) else { return Ok(()) };
        if self.checker.is_exempt(OFFSETS_TOPIC)
            || broker.groups.leader_epoch(group) != Some(state.leader_epoch)
        {
            return Ok(());
        }

        let known = broker.groups.committed_offset(group, &TOPIC.into(), 0);
        ensure(known.is_none_or(|known| known.is_some_and(|known| known >= offset)), || {
            format!(
                "commit {offset} of {group} was acknowledged, but its coordinator {} has {known:?}",
                state.leader
            )
        })
    }

    /// Checks that a newly loaded coordinator knows every acknowledged commit.
    pub(super) fn check_groups(&mut self, node_index: usize) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let Some(broker) =
            self.nodes[node_index].process.as_mut().and_then(|process| process.broker.as_mut())
        else {
            return Ok(());
        };
        if broker.loaded_group_partitions.is_empty() {
            return Ok(());
        }

        broker.loaded_group_partitions.clear();
        self.checker.counters.loads += 1;
        if !self.checker.has_current_offsets_leader(&broker.image) {
            return Ok(());
        }

        for (group, offset) in &self.checker.group_offsets {
            let known = broker.groups.committed_offset(group, &TOPIC.into(), 0);
            ensure(known.is_none_or(|known| known.is_some_and(|known| known >= *offset)), || {
                format!("node {id} coordinates {group} and has {known:?}, {offset} was acknowledged")
            })?;
        }
        Ok(())
    }

    pub(super) fn all_partitions_acked(&self) -> bool {
        let exempt = (0..PARTITIONS).filter(|index| self.checker.is_partition_exempt(TOPIC, *index)).count();
        self.client.acked_partitions.len() + exempt >= usize::try_from(PARTITIONS).unwrap()
            && self.client.pending.is_empty()
    }
}

/// Checks that the node can stop safely according to the metadata on which the permit was based.
fn check_safe_to_stop(image: &MetadataImage, node: i32) -> Result<(), Violation> {
    if image.broker(node).is_none_or(|broker| broker.fenced) {
        return Ok(());
    }

    for topic in image.topics.iter() {
        let minimum = image
            .configs
            .topic(&topic.name)
            .get("min.insync.replicas")
            .map_or(2, |value| value.parse().unwrap());
        for (index, state) in topic.partitions.iter().filter(|(_, state)| state.isr.contains(&node)) {
            let stays = |id: &&i32| **id != node && image.active_broker(**id).is_some();
            let remaining = state.isr.iter().filter(stays).count();
            ensure(remaining >= state.replicas.len().min(minimum), || {
                format!("{node} may stop, and {}-{index} has {remaining} left in sync", topic.name)
            })?;
        }
    }
    Ok(())
}
