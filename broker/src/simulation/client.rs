//! Simulated clients and administrators. They create topics, produce, commit offsets, add nodes with replaced
//! disks back to the voter set, and stop nodes when the controller permits it.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use ottla_common::clock;
use ottla_controller::permits::Verdict;
use ottla_controller::simulated::{ask_permit, create_topic};
use ottla_coordinators::group::shard::{Commit, CommitPartition};
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_coordinators::runtime::Answer;
use ottla_log::{Offset, Origin};
use ottla_quorum::testing::next_change_of_voters;
use ottla_quorum::{MetadataImage, QuorumResponse};
use ottla_wire::ErrorCode;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::{Str, Uuid};

use super::actors::Actors;
use super::checker::{PartitionId, Plan, Violation, ensure};
use super::coordinator::{heard, only};
use super::members::Members;
use super::node::{Node, endpoint};
use super::topics::{GROWING, PARTITIONS, TOPIC, Wanted, wanted};
use super::world::{World, below};
use super::{Broken, Further};
use crate::partition::{ProduceError, RequiredAcks};

const GROUPS: usize = 3;
const PRODUCE_TIMEOUT_MS: i64 = 6_000;

#[derive(Default)]
pub(super) struct Client {
    pub(super) next_at: i64,
    pending: Vec<Pending>,
    commits: Vec<Committing>,
    admin: Vec<Admin>,
    values: u64,
    roll: Roll,
    /// The partitions that have acknowledged a write since the faults ended.
    pub(super) written: BTreeSet<i32>,
    pub(super) offsets: BTreeMap<Str, i64>,
    pub(super) members: Members,
    pub(super) actors: Actors,
    /// When to move the transaction state partition back, and to which broker.
    pub(super) hand_back: Option<(i64, i32)>,
    pub(super) unfenced: BTreeSet<i32>,
}

struct Pending {
    node: i32,
    life: u64,
    id: PartitionId,
    base: i64,
    next: i64,
    batch: Bytes,
    until: i64,
    healed: bool,
    future: Pin<Box<dyn Future<Output = Result<(), ProduceError>> + Send>>,
}

struct Committing {
    node: i32,
    life: u64,
    group: Str,
    offset: i64,
    answer: Answer<Vec<ErrorCode>>,
}

struct Admin {
    node: i32,
    life: u64,
    future: Pin<Box<dyn Future<Output = Outcome> + Send>>,
}

pub(super) enum Outcome {
    Nothing,
    Voters(bool),
    Permit(i32, Option<Box<(Verdict, MetadataImage)>>),
}

/// The state of a rolling restart.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Roll {
    #[default]
    Idle,
    Asking,
    Leaving(i32),
    Returning(i32),
}

impl World {
    /// Performs one random client action.
    pub(super) fn client(&mut self) -> Result<(), Violation> {
        self.client.next_at = self.now + 10 + below(&mut self.rng, 150);
        if self.faulty {
            self.mend_disks();
        }
        self.roll();
        self.hand_back()?;
        if self.settings.broken == Broken::NothingWhileQuorumStalls {
            self.check_not_fenced()?;
        }

        let is_missing = |topic: &Wanted| self.books.truth.topics.by_name(topic.name).is_none();
        if let Some(missing) = wanted(&self.settings).into_iter().find(is_missing) {
            return self.create(missing);
        }

        self.members_act()?;
        if self.settings.further == Further::Transactions {
            self.let_actors_go_on()?;
        }
        if self.settings.broken == Broken::NothingWithBackup && self.faulty && self.rng.one_in(2) {
            self.produce_keyed()?;
        }
        if self.settings.further == Further::Growing && self.faulty && self.rng.one_in(4) {
            self.grow()?;
        }

        if !self.faulty {
            return if self.rng.one_in(4) { self.administer() } else { self.produce() };
        }
        // Commit more often, because a commit is rarely in flight when the coordinator changes.
        if self.settings.broken == Broken::ForgetEpoch && self.rng.one_in(2) {
            return self.commit();
        }

        match self.rng.below(68) {
            0..=38 => self.produce(),
            39..=50 => self.commit(),
            51..=53 => self.administer(),
            54..=58 => self.ask_permit(),
            59 => self.delete_records(),
            60..=61 => self.reassign(),
            62 if self.settings.further == Further::Growing => self.change_minimum(),
            _ => self.move_replica(),
        }
    }

    pub(super) fn active(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.up.as_ref().is_some_and(|up| up.controller.is_active()))
    }

    fn create(&mut self, topic: Wanted) -> Result<(), Violation> {
        let serving = self.books.truth.cluster.brokers.values().filter(|broker| broker.is_active()).count();
        let Some(node_index) = self.active().filter(|_| serving >= 3) else { return Ok(()) };
        let Some(up) = &self.nodes[node_index].up else { return Ok(()) };

        let size = (topic.partitions, topic.replicas);
        let handle = up.controller.handle().clone();
        let created = create_topic(handle, topic.name, size, topic.configs, Uuid::from_bytes(topic.id));
        let future = async move {
            created.await;
            Outcome::Nothing
        };
        self.ask_controller(node_index, Box::pin(future))
    }

    pub(super) fn ask_controller(
        &mut self,
        node_index: usize,
        future: Pin<Box<dyn Future<Output = Outcome> + Send>>,
    ) -> Result<(), Violation> {
        let node = self.nodes[node_index].id;
        let incarnation = self.nodes[node_index].life;
        self.nodes[node_index].set_clock(self.now);

        let mut admin = Admin { node, life: incarnation, future };
        // The first poll sends the request, which must happen before the node runs.
        if let Poll::Ready(outcome) = admin.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return self.outcome(outcome);
        }

        self.client.admin.push(admin);
        self.touch(node_index)
    }

    pub(super) fn up_and_running(&mut self) -> Option<usize> {
        let now = self.now;
        let running =
            |node: &Node| node.paused_until <= now && node.up.as_ref().is_some_and(|up| up.broker.is_some());
        let all: Vec<usize> = (0..self.nodes.len())
            .filter(|node_index| self.nodes.get(*node_index).is_some_and(running))
            .collect();
        all.get(self.rng.below(all.len())).copied()
    }

    /// Writes to one of the topics.
    fn produce(&mut self) -> Result<(), Violation> {
        let needs_truncations = self.settings.broken == Broken::RememberCleaned;
        match self.settings.further {
            Further::Growing if self.faulty && self.rng.one_in(2) => return self.produce_to(GROWING, 0),
            Further::Compacted if self.faulty && (needs_truncations || self.rng.one_in(2)) => {
                return self.produce_keyed();
            }
            _ => {}
        }

        let index = i32::try_from(self.rng.below(usize::try_from(PARTITIONS).unwrap())).unwrap();
        if !self.faulty && self.client.written.contains(&index) {
            return Ok(());
        }
        self.produce_to(TOPIC, index)
    }

    fn produce_to(&mut self, topic: &str, index: i32) -> Result<(), Violation> {
        // Usually pick the leader, and sometimes a random broker, which may be a stale leader.
        let leader = self.books.truth.partition(topic, index).map_or(-1, |state| state.leader);
        let any = self.up_and_running();
        let chosen = self.nodes.iter().position(|node| node.id == leader).filter(|_| !self.rng.one_in(4));
        let Some(node_index) = chosen.or(any) else { return Ok(()) };
        let node = &self.nodes[node_index];
        if node.paused_until > self.now {
            return Ok(());
        }

        node.set_clock(self.now);
        let id = node.id;
        let incarnation = node.life;
        let broker = node.up.as_ref().and_then(|up| up.broker.as_ref());
        let Some(partition) = broker.and_then(|broker| broker.partitions.find(topic, index)) else {
            return Ok(());
        };

        self.client.values += 1;
        let value = format!("{}-{}", self.client.values, "x".repeat(self.rng.below(120)));
        let mut batch = BatchBuilder::new(0);
        for _ in 0..=self.rng.below(2) {
            let value = Some(Bytes::from(value.clone()));
            batch.push(Record { timestamp: clock::now().0, value, ..Record::default() });
        }
        let batch = batch.build();

        let appended = partition.append(batch.clone(), Origin::Client, RequiredAcks::All, clock::now());
        self.trace.note(self.now, &[6, id.into(), index.into()], || {
            format!("produce to {topic}-{index} on {id}: {appended:?}")
        });
        let Ok(appended) = appended else { return Ok(()) };
        broker.map_or(Ok(()), |broker| broker.engine.disks.check_append(&partition, &appended))?;

        let base = appended.base_offset.0;
        let next = appended.last_offset.0 + 1;
        let name = (Str::from(topic), index);
        if self.settings.broken == Broken::AckAtOwnEnd {
            self.books.acked(&name, base, next, &batch);
            self.client.written.extend((!self.faulty).then_some(index));
        } else {
            let epoch = appended.leader_epoch;
            let future = async move { partition.wait_committed_under(epoch, Offset(next)).await };
            self.client.pending.push(Pending {
                node: id,
                life: incarnation,
                id: name,
                base,
                next,
                batch,
                until: self.now + PRODUCE_TIMEOUT_MS,
                healed: !self.faulty,
                future: Box::pin(future),
            });
        }

        self.touch(node_index)
    }

    /// Deletes some of the oldest records. The leader responds once its new log start offset is on disk.
    fn delete_records(&mut self) -> Result<(), Violation> {
        let index = i32::try_from(self.rng.below(usize::try_from(PARTITIONS).unwrap())).unwrap();
        let leader = self.books.truth.partition(TOPIC, index).map_or(-1, |state| state.leader);
        let is_there = |node: &Node| node.id == leader && node.paused_until <= self.now;
        let Some(node_index) = self.nodes.iter().position(is_there) else { return Ok(()) };

        let node = &self.nodes[node_index];
        node.set_clock(self.now);
        let Some(broker) = node.up.as_ref().and_then(|up| up.broker.as_ref()) else { return Ok(()) };
        let Some(partition) = broker.partitions.find(TOPIC, index) else { return Ok(()) };

        let start = partition.log_start_offset().0;
        let deletable = usize::try_from(partition.high_watermark().0 - start).unwrap_or(0);
        let before = start + below(&mut self.rng, deletable + 1);
        let deleted = partition.delete_records(Some(Offset(before)));
        self.trace.note(self.now, &[13, leader.into(), before], || {
            format!("{TOPIC}-{index} is deleted up to {before} on {leader}: {deleted:?}")
        });

        if deleted.is_ok() {
            drop(broker.partitions.checkpoint_all());
            self.books.deleted(&(Str::from(TOPIC), index), before);
        }
        self.touch(node_index)
    }

    /// Moves a replica to a random directory of its node, which may be its current one.
    fn move_replica(&mut self) -> Result<(), Violation> {
        let Some(node_index) = self.up_and_running() else { return Ok(()) };
        let node = &mut self.nodes[node_index];
        node.set_clock(self.now);
        let path = node.disks[self.rng.below(node.disks.len())].path.clone();
        let Some(broker) = node.up.as_mut().and_then(|up| up.broker.as_mut()) else { return Ok(()) };
        let all = broker.partitions.all();
        if all.is_empty() {
            return Ok(());
        }

        let name = all[self.rng.below(all.len())].name().clone();
        let result = broker.move_to(&name, &path);
        self.trace.note(self.now, &[15, node.id.into()], || {
            format!("{name} is to lie in {}: {result:?}", path.display())
        });
        self.books.counters.canceled_moves += u64::from(matches!(result, Ok(true)));
        self.touch(node_index)
    }

    fn commit(&mut self) -> Result<(), Violation> {
        let Some(node_index) = self.up_and_running() else { return Ok(()) };
        let group = Str::from(format!("g{}", self.rng.below(GROUPS)));
        let node = &mut self.nodes[node_index];
        node.set_clock(self.now);
        let id = node.id;
        let incarnation = node.life;
        let Some(broker) = node.up.as_mut().and_then(|up| up.broker.as_mut()) else { return Ok(()) };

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
        let commit = Commit {
            group: group.clone(),
            member_id: Str::default(),
            instance_id: None,
            generation: -1,
            retention_ms: None,
            knows_consumer_groups: true,
            partitions: vec![partition],
        };

        let response = broker.groups.ask(&group, |shard, context, reply| {
            let results = shard.commit(commit, context);
            context.answer(reply, results);
        });
        self.trace.note(self.now, &[7, id.into()], || format!("{group} commits {offset} on {id}"));
        self.client.commits.push(Committing { node: id, life: incarnation, group, offset, answer: response });
        self.touch(node_index)
    }

    /// Checks after a rejected commit that the coordinator's state matches its log.
    fn check_refused(&mut self, node_index: usize, group: &Str) -> Result<(), Violation> {
        let Some(broker) = self.nodes[node_index].up.as_ref().and_then(|up| up.broker.as_ref()) else {
            return Ok(());
        };
        let Some(replayed) = broker.groups.replayed(group, &TOPIC.into(), 0) else { return Ok(()) };

        self.books.counters.refused_commits += 1;
        let known = broker.groups.committed(group, &TOPIC.into(), 0).flatten();
        ensure(known == replayed, || {
            format!("{group} has {known:?} in its coordinator, {replayed:?} in the log")
        })
    }

    /// Polls the pending client requests to a node, and handles the completed ones.
    pub(super) fn hear_back(&mut self, node_index: usize) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let incarnation = self.nodes[node_index].life;
        let now = self.now;
        let is_up = self.nodes[node_index].up.is_some();

        let mut next = 0;
        while let Some(pending) = self.client.pending.get_mut(next) {
            let lost = pending.until < now || (pending.node == id && (pending.life != incarnation || !is_up));
            if !lost && pending.node != id {
                next += 1;
                continue;
            }

            let polled = match lost {
                true => Poll::Ready(Err(ProduceError::NotLeader)),
                false => pending.future.as_mut().poll(&mut Context::from_waker(Waker::noop())),
            };
            let Poll::Ready(outcome) = polled else {
                next += 1;
                continue;
            };

            let done = self.client.pending.swap_remove(next);
            if outcome.is_ok() {
                self.trace
                    .note(now, &[8, id.into(), done.base], || format!("{:?} acked {}", done.id, done.base));
                self.books.acked(&done.id, done.base, done.next, &done.batch);
                let is_written = done.healed && &*done.id.0 == TOPIC;
                self.client.written.extend(is_written.then_some(done.id.1));
            }
        }

        let mut next = 0;
        while let Some(commit) = self.client.commits.get_mut(next) {
            if commit.node != id {
                next += 1;
                continue;
            }

            let is_lost = commit.life != incarnation || !is_up;
            let response =
                if is_lost { Some(Err(ErrorCode::NotCoordinator)) } else { heard(&mut commit.answer) };
            let Some(response) = response else {
                next += 1;
                continue;
            };

            let done = self.client.commits.swap_remove(next);
            if only(response).is_ok() {
                self.check_commit(&done.group, done.offset)?;
                self.books.committed(done.group, done.offset);
            } else {
                self.check_refused(node_index, &done.group)?;
            }
        }

        self.members_hear(node_index)?;
        self.hear_admin(node_index, is_up)
    }

    fn hear_admin(&mut self, node_index: usize, is_up: bool) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let incarnation = self.nodes[node_index].life;
        let mut next = 0;
        while let Some(admin) = self.client.admin.get_mut(next) {
            if admin.node != id {
                next += 1;
                continue;
            }
            if admin.life != incarnation || !is_up {
                self.client.admin.swap_remove(next);
                if self.client.roll == Roll::Asking {
                    self.client.roll = Roll::Idle;
                }
                continue;
            }

            match admin.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Pending => next += 1,
                Poll::Ready(outcome) => {
                    self.client.admin.swap_remove(next);
                    self.outcome(outcome)?;
                }
            }
        }
        Ok(())
    }

    fn outcome(&mut self, outcome: Outcome) -> Result<(), Violation> {
        match outcome {
            Outcome::Nothing => Ok(()),
            Outcome::Voters(changed) => {
                self.books.counters.voter_changes += u64::from(changed);
                Ok(())
            }
            Outcome::Permit(node, response) => self.permitted(node, response.as_deref()),
        }
    }

    /// Makes a node with a new disk a voter again: removes its old replica key, then adds the new one.
    fn administer(&mut self) -> Result<(), Violation> {
        let Some(node_index) = self.active() else { return Ok(()) };
        let Some(up) = &self.nodes[node_index].up else { return Ok(()) };

        let voters = up.controller.quorum().status().voters;
        let count = self.settings.voters;
        let mut controllers = self.nodes.iter().filter(|node| node.id <= count && node.up.is_some());
        let change = |node: &Node| next_change_of_voters(&voters, node.key(), endpoint(node.id));
        let Some(request) = controllers.find_map(change) else { return Ok(()) };

        let handle = up.controller.handle().clone();
        let future = async move {
            Outcome::Voters(match handle.quorum_request(request).await {
                Ok(QuorumResponse::AddRaftVoter(response)) => response.error_code == 0,
                Ok(QuorumResponse::RemoveRaftVoter(response)) => response.error_code == 0,
                _ => false,
            })
        };
        self.ask_controller(node_index, Box::pin(future))
    }

    fn ask_permit(&mut self) -> Result<(), Violation> {
        if self.client.roll != Roll::Idle || self.settings.broken == Broken::NothingWhileQuorumStalls {
            return Ok(());
        }

        let Some(node_index) = self.active() else { return Ok(()) };
        let id = self.nodes[self.rng.below(self.nodes.len())].id;
        let Some(up) = &self.nodes[node_index].up else { return Ok(()) };
        let handle = up.controller.handle().clone();

        self.client.roll = Roll::Asking;
        let request = ask_permit(handle, id);
        let future = async move { Outcome::Permit(id, request.await.map(Box::new)) };
        self.ask_controller(node_index, Box::pin(future))
    }

    fn permitted(&mut self, node: i32, response: Option<&(Verdict, MetadataImage)>) -> Result<(), Violation> {
        self.client.roll = Roll::Idle;
        let verdict = response.map(|(verdict, _)| verdict);
        self.trace.note(self.now, &[9, node.into()], || format!("may {node} stop: {verdict:?}"));
        let Some((Verdict::Granted { cost, .. }, image)) = response else { return Ok(()) };

        self.books.counters.permits += 1;
        if cost.partitions.is_empty() {
            may_stop(image, node)?;
        }

        let no_recent_fault = self.now - self.last_fault > 20_000 && !self.network.has_cuts() && self.is_calm;
        let all_serving = self.nodes.iter().all(|node| node.up.as_ref().is_some_and(super::node::Up::serves));
        let is_fault_free = no_recent_fault && all_serving && cost.partitions.is_empty() && !cost.majority;
        let Some(node_index) = self.nodes.iter().position(|other| other.id == node && other.up.is_some())
        else {
            return Ok(());
        };

        self.tell_to_stop(node_index);
        self.client.roll = Roll::Leaving(node);
        self.books.plan = Some(Plan { node, calm: is_fault_free });
        Ok(())
    }

    /// Tracks a permitted restart until the node is back in all ISRs.
    fn roll(&mut self) {
        let by_id = |id: i32| self.nodes.iter().find(|node| node.id == id);
        match self.client.roll {
            Roll::Leaving(id) if by_id(id).is_some_and(|node| node.up.is_none()) => {
                self.client.roll = Roll::Returning(id);
            }
            Roll::Returning(id) => {
                let serves = by_id(id).and_then(|node| node.up.as_ref()).is_some_and(super::node::Up::serves);
                let topics = self.books.truth.topics.iter();
                let mut partitions = topics.flat_map(|topic| topic.partitions.values());
                let is_in_sync =
                    partitions.all(|state| !state.replicas.contains(&id) || state.isr.contains(&id));
                if serves && is_in_sync {
                    self.books.counters.planned_stops += 1;
                    self.books.plan = None;
                    self.client.roll = Roll::Idle;
                }
            }
            _ => {}
        }
    }

    /// Checks that the current coordinator, if it has loaded the group, knows an acknowledged commit.
    pub(super) fn check_commit(&self, group: &Str, offset: i64) -> Result<(), Violation> {
        let Some(state) = self.books.truth.partition(OFFSETS_TOPIC, 0) else { return Ok(()) };
        let newest = self.nodes.iter().find(|node| node.id == state.leader).and_then(|node| node.up.as_ref());
        let Some(broker) = newest.and_then(|up| up.broker.as_ref()) else { return Ok(()) };
        if self.books.is_void(OFFSETS_TOPIC) || broker.groups.leader_epoch(group) != Some(state.leader_epoch)
        {
            return Ok(());
        }

        let known = broker.groups.committed(group, &TOPIC.into(), 0);
        ensure(known.is_none_or(|known| known.is_some_and(|known| known >= offset)), || {
            format!(
                "{group} is told that {offset} is safe, node {} coordinates it and has {known:?}",
                state.leader
            )
        })
    }

    /// Checks that a newly loaded coordinator knows every acknowledged commit.
    pub(super) fn check_groups(&mut self, node_index: usize) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let Some(broker) = self.nodes[node_index].up.as_mut().and_then(|up| up.broker.as_mut()) else {
            return Ok(());
        };
        if broker.loaded.is_empty() {
            return Ok(());
        }

        broker.loaded.clear();
        self.books.counters.loads += 1;
        if !self.books.leads_offsets(&broker.image) {
            return Ok(());
        }

        for (group, offset) in &self.books.groups {
            let known = broker.groups.committed(group, &TOPIC.into(), 0);
            ensure(known.is_none_or(|known| known.is_some_and(|known| known >= *offset)), || {
                format!("node {id} coordinates {group} and has {known:?}, {offset} was acknowledged")
            })?;
        }
        Ok(())
    }

    pub(super) fn is_all_written(&self) -> bool {
        let exempt = (0..PARTITIONS).filter(|index| self.books.is_part_void(TOPIC, *index)).count();
        self.client.written.len() + exempt >= usize::try_from(PARTITIONS).unwrap()
            && self.client.pending.is_empty()
    }
}

/// Checks that the node can stop safely according to the metadata on which the permit was based.
fn may_stop(image: &MetadataImage, node: i32) -> Result<(), Violation> {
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
