//! The members of one group, with a mix of the classic and the consumer protocol. They join, change their
//! subscriptions, hang, leave or crash, so the group is converted between the two types repeatedly.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use ottla_coordinators::group::consumer::{BackgroundWork, ConsumerHeartbeat};
use ottla_coordinators::group::modern::{
    HeartbeatResult, JOIN_EPOCH, LEAVE_EPOCH, Partitions, STATIC_LEAVE_EPOCH, TopicPartition,
};
use ottla_coordinators::group::shard::{CommitOffsets, CommitPartition, Shard};
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_coordinators::runtime::{Reply, WriteContext};
use ottla_wire::{ErrorCode, Str};
use tokio_util::sync::CancellationToken;

use super::ownership::{ConsumerSlot, GROUP, GroupSnapshot};
use super::{Destination, SimHandle, classic_consumers};
use crate::simulation::broker::Broker;
use crate::simulation::coordinator::single_result;
use crate::simulation::topics::{TOPIC, TXN_DATA_TOPIC, partitions_of};

const SLOTS: usize = 4;
/// The time that a member has to revoke partitions.
pub(super) const REBALANCE_TIMEOUT_MS: i32 = 5_000;

pub(super) fn start(sim: &SimHandle) {
    for slot in 0..SLOTS {
        let sim = sim.clone();
        sim.clone().spawn(async move {
            for incarnation in 0..u64::MAX {
                sim.sleep(sim.random_below(4_000)).await;
                let name = Str::from(format!("member-{slot}-{incarnation}"));
                sim.0.ownership.borrow_mut().slots.insert(slot, ConsumerSlot::default());

                if sim.random_below(5) < 3 {
                    classic_consumers::run_member(&sim, slot, name).await;
                } else {
                    Consumer::new(&sim, slot, name).run().await;
                }
                sim.0.ownership.borrow_mut().slots.remove(&slot);
            }
        });
    }
}

/// Runs a group's background work outside the coordinator, which may be unloaded before the work finishes.
pub(super) async fn run_group_work(
    sim: SimHandle,
    coordinator: Destination,
    stop: CancellationToken,
    (id, work): (Str, BackgroundWork),
) {
    sim.sleep(sim.random_below(300)).await;
    let outcome = work.run();

    let report = move |broker: &mut Broker, _| {
        if !stop.is_cancelled() {
            broker
                .groups
                .submit::<()>(GROUP, move |shard, context, _| shard.on_work_finished(&id, outcome, context));
        }
        std::future::ready(Ok(()))
    };
    let _ = sim.call(coordinator, false, report).await;
}

/// Sends one request to the coordinator. Returns the response and the group's state right after the request.
pub(super) async fn call_coordinator<T: Send + 'static>(
    sim: &SimHandle,
    request: impl FnOnce(&mut Shard, &mut WriteContext<Shard>, Reply<T>) + Send + 'static,
) -> Result<(T, GroupSnapshot), ErrorCode> {
    let shared = sim.clone();
    let handle = move |broker: &mut Broker, _| {
        shared.0.ownership.borrow_mut().request_count += 1;
        let number = shared.0.ownership.borrow().request_count;
        let (snapshot_reply, snapshot) = Reply::new();
        let response = broker.groups.submit(GROUP, move |shard, context, reply| {
            request(shard, context, reply);
            snapshot_reply.send(Ok(GroupSnapshot::of(shard, number, context.epoch)));
        });
        futures::future::join(response, snapshot).map(|(response, snapshot)| Ok((response?, snapshot?)))
    };

    let (response, snapshot) = sim.call(Destination::Leader(OFFSETS_TOPIC.into(), 0), false, handle).await?;
    let is_current = sim.0.ownership.borrow_mut().record_response(&snapshot);
    if is_current { Ok((response, snapshot)) } else { Err(ErrorCode::NetworkException) }
}

/// Picks one of the two topics, or both.
pub(super) fn random_topics(sim: &SimHandle) -> BTreeSet<Str> {
    let chosen: &[&str] =
        [&[TOPIC][..], &[TXN_DATA_TOPIC], &[TOPIC, TXN_DATA_TOPIC], &[TOPIC, TXN_DATA_TOPIC]]
            [usize::try_from(sim.random_below(4)).unwrap()];
    chosen.iter().map(|name| Str::from(*name)).collect()
}

/// A member that uses the consumer protocol, from its first heartbeat until it leaves or crashes.
struct Consumer<'a> {
    sim: &'a SimHandle,
    slot: usize,
    id: Str,
    instance_id: Option<Str>,
    epoch: i32,
    topics: BTreeSet<Str>,
    uses_regex: bool,
    /// After an error, the next heartbeat must include all fields.
    needs_full_heartbeat: bool,
    /// The latest assignment, until the member has revoked the partitions that are not part of it.
    pending_assignment: Option<(Partitions, GroupSnapshot)>,
    /// An offset commit to send later: the member epoch, the partition and the latest request number at the
    /// time it was prepared.
    delayed_commit: Option<(i32, TopicPartition, u64)>,
}

impl<'a> Consumer<'a> {
    fn new(sim: &'a SimHandle, slot: usize, id: Str) -> Self {
        let instance_id = (slot % 2 == 1).then(|| format!("instance-{slot}").into());
        let (topics, uses_regex, needs_full_heartbeat, pending_assignment, delayed_commit) =
            Default::default();
        Self {
            sim,
            slot,
            id,
            instance_id,
            epoch: JOIN_EPOCH,
            topics,
            uses_regex,
            needs_full_heartbeat,
            pending_assignment,
            delayed_commit,
        }
    }

    async fn run(mut self) {
        self.subscribe();
        while !self.sim.fault_one_in(25) {
            let delay_ms = self.heartbeat().await;
            self.commit().await;
            self.sim.sleep(if self.sim.fault_one_in(60) { 8_000 } else { delay_ms.max(150) }).await;

            if self.sim.fault_one_in(30) {
                self.subscribe();
            }
            if !self.sim.fault_one_in(3) {
                self.revoke_unassigned();
            }
        }

        self.reset();
        if self.sim.random_below(3) > 0 {
            self.epoch = if self.instance_id.is_some() && self.sim.random_below(3) > 0 {
                STATIC_LEAVE_EPOCH
            } else {
                LEAVE_EPOCH
            };
            self.heartbeat().await;
        }
    }

    fn subscribe(&mut self) {
        (self.topics, self.uses_regex, self.needs_full_heartbeat) =
            (random_topics(self.sim), self.sim.random_below(3) == 0, true);

        let mut ownership = self.sim.0.ownership.borrow_mut();
        let slot = ownership.slots.get_mut(&self.slot).unwrap();
        (slot.member_id, slot.subscribed) =
            (self.id.clone(), self.topics.iter().flat_map(|topic| partitions_of(topic)).collect());
    }

    /// Returns the delay until the next heartbeat, in ms.
    async fn heartbeat(&mut self) -> i64 {
        let request = self.request();
        let response = call_coordinator(self.sim, |shard, context, reply| {
            let response = shard.consumer_heartbeat(&GROUP.into(), request, context);
            context.respond(reply, Ok(response));
        });
        let response = response.await;

        self.needs_full_heartbeat = !matches!(response, Ok((Ok(_), _)));
        match response {
            Ok((Ok(HeartbeatResult { epoch, interval_ms, assignment, .. }), snapshot)) => {
                self.epoch = epoch;
                self.pending_assignment =
                    assignment.map(|partitions| (partitions, snapshot)).or(self.pending_assignment.take());
                // Acquire new partitions immediately, so that the next heartbeat reports them as owned.
                if let Some((assigned, snapshot)) = &self.pending_assignment {
                    self.sim.0.ownership.borrow_mut().acquire(self.slot, assigned, snapshot);
                }
                return interval_ms.into();
            }
            Ok((Err(_), _)) => self.reset(),
            Err(_) => {}
        }
        300
    }

    fn request(&self) -> ConsumerHeartbeat {
        let names: Vec<&str> = self.topics.iter().map(|name| &**name).collect();
        let (topics, expression) = if self.uses_regex {
            (BTreeSet::new(), names.join("|"))
        } else {
            (self.topics.clone(), String::new())
        };

        let is_full = self.needs_full_heartbeat || self.epoch == JOIN_EPOCH;
        ConsumerHeartbeat {
            member_id: self.id.clone(),
            epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: is_full.then_some(REBALANCE_TIMEOUT_MS),
            topics: is_full.then_some(topics),
            regex: is_full.then(|| expression.into()),
            owned: (is_full || !self.sim.fault_one_in(4))
                .then(|| self.sim.0.ownership.borrow().owned(self.slot)),
            ..ConsumerHeartbeat::default()
        }
    }

    /// Revokes the partitions that are not in the latest assignment.
    fn revoke_unassigned(&mut self) {
        if let Some((assigned, _)) = self.pending_assignment.take() {
            self.sim
                .0
                .ownership
                .borrow_mut()
                .retain_owned(self.slot, |partition| assigned.contains(partition));
        }
    }

    fn reset(&mut self) {
        (self.epoch, self.pending_assignment, self.delayed_commit) = (JOIN_EPOCH, None, None);
        self.sim.0.ownership.borrow_mut().retain_owned(self.slot, |_| false);
    }

    /// Prepares an offset commit, or sends the one prepared a few heartbeats ago.
    async fn commit(&mut self) {
        let Some((epoch, partition, request_number)) =
            self.delayed_commit.take_if(|_| self.sim.random_below(5) == 0)
        else {
            let ownership = self.sim.0.ownership.borrow();
            let last = ownership
                .owned(self.slot)
                .pop_last()
                .map(|partition| (self.epoch, partition, ownership.request_count));
            self.delayed_commit = self.delayed_commit.or(last);
            return;
        };

        let has_moved = self.sim.0.ownership.borrow().has_moved(self.slot, &partition, request_number);
        let commit = commit_request(self.id.clone(), epoch, partition);
        let results = call_coordinator(self.sim, |shard, context, reply| {
            let results = shard.commit(commit, context);
            context.respond(reply, single_result(results));
        });

        if let Ok(((), snapshot)) = results.await {
            self.sim.0.ownership.borrow_mut().check_commit(&self.id, epoch, has_moved, &snapshot);
        }
    }
}

fn commit_request(member_id: Str, epoch: i32, (topic_id, partition): TopicPartition) -> CommitOffsets {
    let topic = if partitions_of(TOPIC).any(|(id, _)| id == topic_id) { TOPIC } else { TXN_DATA_TOPIC };
    let topic = topic.into();
    let metadata = Str::default();
    CommitOffsets {
        group: GROUP.into(),
        member_id,
        instance_id: None,
        generation: epoch,
        retention_ms: None,
        supports_member_epochs: true,
        partitions: vec![CommitPartition {
            topic,
            topic_id,
            partition,
            offset: 0,
            leader_epoch: -1,
            metadata,
        }],
    }
}
