//! A share group that consumes two partitions. Their leaders change, and stale leaders keep serving until
//! they are fenced. Members accept, release and reject records, let their locks expire, and crash.
//!
//! The group and the share state live in the cluster's coordinators. The leaders are modeled as
//! [`SharePartition`]s over offsets, without real records.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::ready;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use futures::future::{Either, select};
use ottla_coordinators::group::modern::{JOIN_EPOCH, Partitions, TopicPartition};
use ottla_coordinators::group::share::{ShareHeartbeat, ShareInitialization};
use ottla_coordinators::placement::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use ottla_coordinators::share_state::{
    Acknowledgement, AcquireRequest, DeliverySettings, OffsetRange, SharePartition, SharePartitionKey,
    state_batches,
};
use ottla_wire::{ErrorCode, Str};

use super::{Destination, RESPONSE_TIMEOUT_MS, SimHandle};
use crate::config::OffsetReset;
use crate::share_leader::Persister;
use crate::simulation::broker::Broker;
use crate::simulation::checker::{Checker, Violation, ensure};
use crate::simulation::senders::Mailbox;
use crate::simulation::topics::{TXN_DATA_TOPIC, partitions_of};

const GROUP: &str = "queue";
const MEMBERS: usize = 5;
/// The number of records per partition, in batches of five.
const RECORDS: i64 = 300;
const SETTINGS: DeliverySettings = DeliverySettings {
    delivery_count_limit: 3,
    lock_ms: 3_000,
    max_locks: 40,
    allows_renewal: true,
    reads_committed: false,
    offset_reset: OffsetReset::Earliest,
    dlq_topic: None,
    copies_records_to_dlq: false,
};

/// The share partition state that one leader has loaded.
#[derive(Debug)]
struct Leader {
    /// The leader epoch and the state epoch.
    epochs: (i32, i32),
    records: SharePartition,
    /// The member that believes it has locked each record, and when the lock expires.
    lock_owners: BTreeMap<i64, (Str, i64)>,
}

#[derive(Debug, Default)]
struct PartitionState {
    /// The newest is last.
    leaders: Vec<Rc<RefCell<Leader>>>,
    epoch: i32,
    /// The highest start offset of an acknowledged state write.
    persisted_start_offset: i64,
    delivery_counts: BTreeMap<i64, u64>,
    /// For each accepted record, the leader epoch in which the acceptance was confirmed.
    accepted: BTreeMap<i64, i32>,
}

#[derive(Debug, Default)]
pub(super) struct ShareGroupModel {
    partitions: BTreeMap<TopicPartition, PartitionState>,
    violation: Option<String>,
}

impl ShareGroupModel {
    fn check(&mut self, condition: bool, describe: impl FnOnce() -> String) {
        self.violation = self.violation.take().or_else(|| (!condition).then(describe));
    }

    pub(super) fn report(&self, checker: &mut Checker, is_exempt: bool) -> Result<(), Violation> {
        checker.counters.finished_records =
            self.partitions.values().map(|state| state.persisted_start_offset.unsigned_abs()).sum();
        let counts = self.partitions.values().flat_map(|state| state.delivery_counts.values());
        checker.counters.redeliveries = counts.map(|count| count - 1).sum();

        let is_exempt = is_exempt || checker.is_exempt(SHARE_STATE_TOPIC);
        ensure(is_exempt || self.violation.is_none(), || self.violation.clone().unwrap_or_default())
    }

    /// Returns the reason if the group has not converged. Every record must be finished, and must have been
    /// delivered at least once.
    pub(super) fn unconverged(&self, checker: &Checker) -> Option<String> {
        let is_done = |state: &PartitionState| {
            state.persisted_start_offset == RECORDS && (0..RECORDS).eq(state.delivery_counts.keys().copied())
        };
        let starts: Vec<_> = self.partitions.values().map(|state| state.persisted_start_offset).collect();
        let is_all_done = partitions_of(TXN_DATA_TOPIC)
            .all(|partition| self.partitions.get(&partition).is_some_and(is_done));
        (!is_all_done && !checker.is_exempt(SHARE_STATE_TOPIC))
            .then(|| format!("{GROUP} has the start offsets {starts:?}"))
    }
}

pub(super) fn start(sim: &SimHandle) {
    for slot in 0..MEMBERS {
        let sim = sim.clone();
        sim.clone().spawn(async move {
            for incarnation in 0..u64::MAX {
                run_member(&sim, format!("worker-{slot}-{incarnation}").into()).await;
            }
        });
    }
}

async fn run_member(sim: &SimHandle, id: Str) {
    let mut epoch = JOIN_EPOCH;
    let mut assigned = Partitions::new();
    while !sim.fault_one_in(40) {
        let request = ShareHeartbeat {
            member_id: id.clone(),
            epoch,
            topics: Some([TXN_DATA_TOPIC.into()].into()),
            ..ShareHeartbeat::default()
        };
        match sim
            .run_on_coordinator(|shard, context| shard.share_heartbeat(&GROUP.into(), request, context))
            .await
        {
            Ok(Ok((response, initializations))) => {
                (epoch, assigned) = (response.epoch, response.assignment.unwrap_or(assigned));
                if let Some(initialization) = initializations {
                    sim.spawn(initialize_state(sim.clone(), initialization));
                }
            }
            Ok(Err(_)) => epoch = JOIN_EPOCH,
            Err(_) => {}
        }

        for partition in &assigned {
            consume(sim, &id, *partition).await;
        }
        sim.sleep(if sim.0.faults_enabled.get() { 400 } else { 100 }).await;
    }
}

async fn initialize_state(sim: SimHandle, initialization: ShareInitialization) {
    let request =
        async |persister: &Persister<_>| Ok(persister.initialize(&GROUP.into(), &initialization).await);
    let outcomes = call_persister(&sim, Destination::Leader(OFFSETS_TOPIC.into(), 0), request).await;
    let succeeded = outcomes.is_ok_and(|all| all.values().all(Result::is_ok));
    let _ = sim
        .run_on_coordinator(move |shard, context| {
            shard.on_initialized(&GROUP.into(), &initialization, succeeded, context)
        })
        .await;
}

/// Fetches records from a leader and acknowledges them.
async fn consume(sim: &SimHandle, id: &Str, partition: TopicPartition) -> Option<()> {
    let leader = pick_leader(sim, partition).await?;
    let acquired = acquire(sim, id, partition, &mut leader.borrow_mut());
    sim.sleep(if sim.fault_one_in(15) { 4_000 } else { sim.random_below(50) }).await;

    let kinds = [Acknowledgement::Release, Acknowledgement::Reject];
    let value =
        if sim.fault_one_in(3) { kinds[usize::from(sim.fault_one_in(5))] } else { Acknowledgement::Accept };
    let offsets = || acquired.iter().flat_map(|range| range.first..=range.last);
    let (epochs, update) = {
        let mut leader = leader.borrow_mut();
        let now = sim.0.now.get();
        leader.records.expire_locks(&SETTINGS, now);
        let start = leader.records.start();
        leader
            .records
            .acknowledge(
                id,
                &Vec::from_iter(acquired.iter().map(|range| range.with_value(value))),
                &SETTINGS,
                now,
            )
            .ok()?;

        for offset in offsets().filter(|offset| *offset >= start) {
            let owns_lock = leader.lock_owners.remove(&offset).is_some_and(|(holder, _)| holder == *id);
            sim.0
                .share_group
                .borrow_mut()
                .check(owns_lock, || format!("{id} acknowledges {offset}, which it does not hold"));
        }

        let (version, stored) = leader.records.versions();
        (stored < version).then(|| (leader.epochs, leader.records.pending_update()))?
    };

    let version = update.version;
    let start = update.start;
    let written = call_persister(sim, broker_of(epochs.0), async |persister| {
        persister.write(&key(partition), epochs, &update).await
    })
    .await;

    let mut model = sim.0.share_group.borrow_mut();
    let state = model.partitions.get_mut(&partition)?;
    match written {
        Ok(()) => {
            leader.borrow_mut().records.on_stored(version);
            state.persisted_start_offset = state.persisted_start_offset.max(start);
            state.accepted.extend(
                offsets().filter(|_| value == Acknowledgement::Accept).map(|offset| (offset, epochs.0)),
            );
        }
        Err(_) => state.leaders.retain(|other| !Rc::ptr_eq(other, &leader)),
    }
    Some(())
}

fn acquire(
    sim: &SimHandle,
    id: &Str,
    partition: TopicPartition,
    leader: &mut Leader,
) -> Vec<OffsetRange<i16>> {
    let now = sim.0.now.get();
    let mut model = sim.0.share_group.borrow_mut();
    leader.records.expire_locks(&SETTINGS, now);
    let Some(from) = leader.records.next_offset(&SETTINGS) else { return Vec::new() };

    let batches: Vec<_> = (from / 5..RECORDS / 5)
        .take(6)
        .map(|batch| OffsetRange { first: batch * 5, last: batch * 5 + 4, value: true })
        .collect();
    let request = AcquireRequest {
        member: id.clone(),
        records: 1 + sim.random_below(8),
        is_strict_limit: sim.random_below(2) == 0,
        range_size: 5,
    };
    let acquired = leader.records.acquire(&request, from, &batches, &SETTINGS, now);

    for (offset, count) in
        acquired.iter().flat_map(|range| (range.first..=range.last).map(|offset| (offset, range.value)))
    {
        let before = leader.lock_owners.insert(offset, (id.clone(), now + i64::from(SETTINGS.lock_ms)));
        model.check(before.is_none_or(|(_, until)| until <= now), || {
            format!("{offset} is locked by two members")
        });
        model
            .check(count <= SETTINGS.delivery_count_limit, || format!("{offset} is delivered {count} times"));
        // A stale leader cannot know which records were accepted through its successor.
        let is_deliverable =
            model.partitions[&partition].accepted.get(&offset).is_none_or(|epoch| leader.epochs.0 < *epoch);
        model.check(is_deliverable, || format!("{offset} is redelivered after it was accepted"));
        *model.partitions.get_mut(&partition).unwrap().delivery_counts.entry(offset).or_default() += 1;
    }

    acquired
}

/// Picks the leader for a member's request. Occasionally that is a stale leader, or a new one that must first
/// load the state.
async fn pick_leader(sim: &SimHandle, partition: TopicPartition) -> Option<Rc<RefCell<Leader>>> {
    let (epoch, known_start) = {
        let mut model = sim.0.share_group.borrow_mut();
        let state = model.partitions.entry(partition).or_default();
        let existing_leader =
            state.leaders.iter().rev().nth(usize::from(state.leaders.len() > 1 && sim.fault_one_in(3)));
        if existing_leader.is_some() && !sim.fault_one_in(20) {
            return existing_leader.cloned();
        }

        state.epoch += 1;
        (state.epoch, state.persisted_start_offset)
    };

    let stored =
        call_persister(sim, broker_of(epoch), async |persister| persister.read(&key(partition), epoch).await)
            .await
            .ok()?;
    let start = stored.start_offset.max(0);
    let mut model = sim.0.share_group.borrow_mut();
    model.check(start >= known_start, || format!("the start offset falls from {known_start} to {start}"));

    let records = SharePartition::new(start, &state_batches!(stored.state_batches));
    let leader = Rc::new(RefCell::new(Leader {
        epochs: (epoch, stored.state_epoch),
        records,
        lock_owners: BTreeMap::new(),
    }));
    model.partitions.get_mut(&partition)?.leaders.push(Rc::clone(&leader));
    Some(leader)
}

/// Calls the share coordinator through the persister of broker `to`.
async fn call_persister<T>(
    sim: &SimHandle,
    to: Destination,
    request: impl AsyncFnOnce(&Persister<Mailbox>) -> Result<T, ErrorCode>,
) -> Result<T, ErrorCode> {
    let find = |broker: &mut Broker, _| ready(Ok(Arc::clone(&broker.senders.persister)));
    let persister = sim.call(to, false, find).await?;
    // The broker may crash during the call.
    match select(pin!(request(&persister)), pin!(sim.sleep(3 * RESPONSE_TIMEOUT_MS))).await {
        Either::Left((result, _)) => result,
        Either::Right(_) => Err(ErrorCode::NetworkException),
    }
}

fn key((topic_id, partition): TopicPartition) -> SharePartitionKey {
    SharePartitionKey { group: GROUP.into(), topic_id, partition }
}

/// The modeled leaders run on the first three brokers in turn.
fn broker_of(leader_epoch: i32) -> Destination {
    Destination::Broker(1 + leader_epoch % 3)
}
