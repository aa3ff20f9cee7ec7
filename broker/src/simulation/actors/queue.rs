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
use ottla_coordinators::group::share::{Heartbeat, Initialisation};
use ottla_coordinators::placement::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use ottla_coordinators::share_state::{
    Acknowledgement, AcquireRequest, Key, Limits, SharePartition, Span, state_batches,
};
use ottla_wire::{ErrorCode, Str};

use super::{RESPONSE_TIMEOUT_MS, To, Wire};
use crate::config::OffsetReset;
use crate::share_leader::Persister;
use crate::simulation::books::{Books, Violation, ensure};
use crate::simulation::broker::Broker;
use crate::simulation::senders::Mailbox;
use crate::simulation::topics::{ATOMIC, partitions_of};

const GROUP: &str = "queue";
const MEMBERS: usize = 5;
/// The number of records per partition, in batches of five.
const RECORDS: i64 = 300;
const LIMITS: Limits = Limits {
    deliveries: 3,
    lock_ms: 3_000,
    max_locks: 40,
    renews: true,
    reads_committed: false,
    reset: OffsetReset::Earliest,
    dead_letters: None,
    copies_dead_letters: false,
};

/// The share partition state that one leader has loaded.
#[derive(Debug)]
struct Leader {
    epochs: (i32, i32),
    records: SharePartition,
    /// The member that believes it has locked each record, and when the lock expires.
    holders: BTreeMap<i64, (Str, i64)>,
}

#[derive(Debug, Default)]
struct Line {
    /// The newest is last.
    leaders: Vec<Rc<RefCell<Leader>>>,
    epoch: i32,
    /// The highest start offset of an acknowledged state write.
    stored_start: i64,
    delivered: BTreeMap<i64, u64>,
    /// For each accepted record, the leader epoch in which the acceptance was confirmed.
    accepted: BTreeMap<i64, i32>,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    lines: BTreeMap<TopicPartition, Line>,
    fault: Option<String>,
}

impl Queue {
    fn check(&mut self, holds: bool, fault: impl FnOnce() -> String) {
        self.fault = self.fault.take().or_else(|| (!holds).then(fault));
    }

    pub(super) fn report(&self, books: &mut Books, is_void: bool) -> Result<(), Violation> {
        books.counters.finished_records = self.lines.values().map(|it| it.stored_start.unsigned_abs()).sum();
        let counts = self.lines.values().flat_map(|it| it.delivered.values());
        books.counters.redeliveries = counts.map(|count| count - 1).sum();

        let is_void = is_void || books.is_void(SHARE_STATE_TOPIC);
        ensure(is_void || self.fault.is_none(), || self.fault.clone().unwrap_or_default())
    }

    /// Returns the reason if the group has not converged. Every record must be finished, and must have been
    /// delivered at least once.
    pub(super) fn lack(&self, books: &Books) -> Option<String> {
        let is_done =
            |line: &Line| line.stored_start == RECORDS && (0..RECORDS).eq(line.delivered.keys().copied());
        let starts: Vec<_> = self.lines.values().map(|it| it.stored_start).collect();
        let is_all_done = partitions_of(ATOMIC).all(|at| self.lines.get(&at).is_some_and(is_done));
        (!is_all_done && !books.is_void(SHARE_STATE_TOPIC)).then(|| format!("{GROUP} stands at {starts:?}"))
    }
}

pub(super) fn start(wire: &Wire) {
    for seat in 0..MEMBERS {
        let wire = wire.clone();
        wire.clone().spawn(async move {
            for life in 0.. {
                live(&wire, format!("worker-{seat}-{life}").into()).await;
            }
        });
    }
}

async fn live(wire: &Wire, id: Str) {
    let mut epoch = JOIN_EPOCH;
    let mut assigned = Partitions::new();
    while !wire.fails(40) {
        let request = Heartbeat {
            member_id: id.clone(),
            epoch,
            topics: Some([ATOMIC.into()].into()),
            ..Heartbeat::default()
        };
        match wire.decide(|shard, turn| shard.share_heartbeat(&GROUP.into(), request, turn)).await {
            Ok(Ok((beat, initialisation))) => {
                (epoch, assigned) = (beat.epoch, beat.assignment.unwrap_or(assigned));
                initialisation.into_iter().for_each(|asked| wire.spawn(initialise(wire.clone(), asked)));
            }
            Ok(Err(_)) => epoch = JOIN_EPOCH,
            Err(_) => {}
        }

        for at in &assigned {
            work(wire, &id, *at).await;
        }
        wire.sleep(if wire.0.is_faulty.get() { 400 } else { 100 }).await;
    }
}

async fn initialise(wire: Wire, asked: Initialisation) {
    let request = async |it: &Persister<_>| Ok(it.initialise(&GROUP.into(), &asked).await);
    let outcomes = ask(&wire, To::Leader(OFFSETS_TOPIC.into(), 0), request).await;
    let has_worked = outcomes.is_ok_and(|all| all.values().all(Result::is_ok));
    let _ =
        wire.decide(move |shard, turn| shard.on_initialised(&GROUP.into(), &asked, has_worked, turn)).await;
}

/// Fetches records from a leader and acknowledges them.
async fn work(wire: &Wire, id: &Str, at: TopicPartition) -> Option<()> {
    let leader = leader(wire, at).await?;
    let acquired = acquire(wire, id, at, &mut leader.borrow_mut());
    wire.sleep(if wire.fails(15) { 4_000 } else { wire.below(50) }).await;

    let kinds = [Acknowledgement::Release, Acknowledgement::Reject];
    let value = if wire.fails(3) { kinds[usize::from(wire.fails(5))] } else { Acknowledgement::Accept };
    let offsets = || acquired.iter().flat_map(|span| span.first..=span.last);
    let (epochs, update) = {
        let mut leader = leader.borrow_mut();
        let now = wire.0.now.get();
        leader.records.expire(&LIMITS, now);
        let start = leader.records.start();
        leader
            .records
            .acknowledge(id, &Vec::from_iter(acquired.iter().map(|it| it.with(value))), &LIMITS, now)
            .ok()?;

        for offset in offsets().filter(|offset| *offset >= start) {
            let is_own = leader.holders.remove(&offset).is_some_and(|(holder, _)| holder == *id);
            wire.0
                .queue
                .borrow_mut()
                .check(is_own, || format!("{id} acknowledges {offset}, which it does not hold"));
        }

        let (version, stored) = leader.records.versions();
        (stored < version).then(|| (leader.epochs, leader.records.update()))?
    };

    let version = update.version;
    let start = update.start;
    let written = ask(wire, broker_of(epochs.0), async |it| it.write(&key(at), epochs, &update).await).await;

    let mut queue = wire.0.queue.borrow_mut();
    let line = queue.lines.get_mut(&at)?;
    match written {
        Ok(()) => {
            leader.borrow_mut().records.on_stored(version);
            line.stored_start = line.stored_start.max(start);
            line.accepted
                .extend(offsets().filter(|_| value == Acknowledgement::Accept).map(|it| (it, epochs.0)));
        }
        Err(_) => line.leaders.retain(|other| !Rc::ptr_eq(other, &leader)),
    }
    Some(())
}

fn acquire(wire: &Wire, id: &Str, at: TopicPartition, leader: &mut Leader) -> Vec<Span<i16>> {
    let now = wire.0.now.get();
    let mut queue = wire.0.queue.borrow_mut();
    leader.records.expire(&LIMITS, now);
    let Some(from) = leader.records.next_offset(&LIMITS) else { return Vec::new() };

    let batches: Vec<_> = (from / 5..RECORDS / 5)
        .take(6)
        .map(|it| Span { first: it * 5, last: it * 5 + 4, value: true })
        .collect();
    let wish = AcquireRequest {
        member: id.clone(),
        records: 1 + wire.below(8),
        is_exact: wire.below(2) == 0,
        range_size: 5,
    };
    let acquired = leader.records.acquire(&wish, from, &batches, &LIMITS, now);

    for (offset, count) in
        acquired.iter().flat_map(|it| (it.first..=it.last).map(|offset| (offset, it.value)))
    {
        let before = leader.holders.insert(offset, (id.clone(), now + i64::from(LIMITS.lock_ms)));
        queue.check(before.is_none_or(|(_, until)| until <= now), || format!("{offset} has two holders"));
        queue.check(count <= LIMITS.deliveries, || format!("{offset} is delivered {count} times"));
        // A stale leader cannot know which records were accepted through its successor.
        let is_open = queue.lines[&at].accepted.get(&offset).is_none_or(|epoch| leader.epochs.0 < *epoch);
        queue.check(is_open, || format!("{offset} comes back after it was accepted"));
        *queue.lines.get_mut(&at).unwrap().delivered.entry(offset).or_default() += 1;
    }

    acquired
}

/// Picks the leader for a member's request. Occasionally that is a stale leader, or a new one that must first
/// load the state.
async fn leader(wire: &Wire, at: TopicPartition) -> Option<Rc<RefCell<Leader>>> {
    let (epoch, known_start) = {
        let mut queue = wire.0.queue.borrow_mut();
        let line = queue.lines.entry(at).or_default();
        let found = line.leaders.iter().rev().nth(usize::from(line.leaders.len() > 1 && wire.fails(3)));
        if found.is_some() && !wire.fails(20) {
            return found.cloned();
        }

        line.epoch += 1;
        (line.epoch, line.stored_start)
    };

    let stored = ask(wire, broker_of(epoch), async |it| it.read(&key(at), epoch).await).await.ok()?;
    let start = stored.start_offset.max(0);
    let mut queue = wire.0.queue.borrow_mut();
    queue.check(start >= known_start, || format!("the start offset falls from {known_start} to {start}"));

    let records = SharePartition::new(start, &state_batches!(stored.state_batches));
    let leader = Rc::new(RefCell::new(Leader {
        epochs: (epoch, stored.state_epoch),
        records,
        holders: BTreeMap::new(),
    }));
    queue.lines.get_mut(&at)?.leaders.push(Rc::clone(&leader));
    Some(leader)
}

/// Calls the share coordinator through the persister of broker `to`.
async fn ask<T>(
    wire: &Wire,
    to: To,
    request: impl AsyncFnOnce(&Persister<Mailbox>) -> Result<T, ErrorCode>,
) -> Result<T, ErrorCode> {
    let find = |broker: &mut Broker, _| ready(Ok(Arc::clone(&broker.senders.persister)));
    let persister = wire.call(to, false, find).await?;
    // The broker may crash during the call.
    match select(pin!(request(&persister)), pin!(wire.sleep(3 * RESPONSE_TIMEOUT_MS))).await {
        Either::Left((answer, _)) => answer,
        Either::Right(_) => Err(ErrorCode::NetworkException),
    }
}

fn key((topic_id, partition): TopicPartition) -> Key {
    Key { group: GROUP.into(), topic_id, partition }
}

/// The modeled leaders run on the first three brokers in turn.
fn broker_of(leader_epoch: i32) -> To {
    To::Broker(1 + leader_epoch % 3)
}
