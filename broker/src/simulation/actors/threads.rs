//! The stream threads of two processes in one streams group. They join, hang, leave or crash.
//!
//! From the threads' point of view, no task may be active twice, and no process may own a task twice. The
//! only exception is a thread that the coordinator has removed, which keeps running until it finds out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_coordinators::group::modern::{AWAY_EPOCH, JOIN_EPOCH, LEAVE_EPOCH};
use ottla_coordinators::group::streams::{
    Heartbeat, Role, Streams, Subtopology, Task, Tasks, TopicInfo, Topology,
};
use ottla_wire::Str;

use super::Wire;
use crate::simulation::books::{Books, Violation, ensure};
use crate::simulation::topics::{ATOMIC, ATOMIC_PARTITIONS, PARTITIONS, TOPIC};

const GROUP: &str = "application";
const SEATS: usize = 4;

/// The group's state right after the coordinator handled a request.
#[derive(Debug, Clone, Default)]
struct Sight {
    /// The coordinator epoch and the time, which order the snapshots.
    order: (i32, i64),
    members: BTreeSet<Str>,
}

#[derive(Debug, Default)]
pub(super) struct Threads {
    /// For each slot, the thread's member ID and its tasks, each with the group's state when it was assigned.
    seats: BTreeMap<usize, (Str, BTreeMap<Task, Sight>)>,
    taken: u64,
    fault: Option<String>,
}

impl Threads {
    fn held(&self, seat: usize) -> Tasks {
        self.seats[&seat].1.keys().cloned().collect()
    }

    fn keep(&mut self, seat: usize, kept: &Tasks) {
        self.seats.get_mut(&seat).unwrap().1.retain(|task, _| kept.contains(task));
    }

    fn take_up(&mut self, seat: usize, given: &Tasks, sight: &Sight) {
        for task in given.difference(&self.held(seat)) {
            let own = self.seats[&seat].0.clone();
            for (at, (other, held)) in self.seats.iter().filter(|(at, _)| **at != seat) {
                let clashes = |it: &Task| {
                    it.id == task.id
                        && (at / 2 == seat / 2 || (it.role, task.role) == (Role::Active, Role::Active))
                };
                for (_, theirs) in held.iter().filter(|(it, _)| clashes(it)) {
                    let (later, earlier) =
                        if theirs.order <= sight.order { (sight, other) } else { (theirs, &own) };
                    if later.members.contains(earlier) {
                        self.fault = Some(format!("{own} takes {task:?}, which {other} has"));
                    }
                }
            }

            let held = &mut self.seats.get_mut(&seat).unwrap().1;
            // A task changes its role in place.
            held.retain(|it, _| it.id != task.id);
            held.insert(task.clone(), sight.clone());
            self.taken += 1;
        }
    }

    pub(super) fn report(&self, books: &mut Books, is_void: bool) -> Result<(), Violation> {
        books.counters.taken_tasks = self.taken;
        ensure(is_void || self.fault.is_none(), || self.fault.clone().unwrap_or_default())
    }

    /// Returns the reason if the group has not converged. Every task must be active, and every stateful task
    /// must have a standby.
    pub(super) fn lack(&self) -> Option<String> {
        let count =
            |role| self.seats.values().flat_map(|(_, held)| held.keys()).filter(|it| it.role == role).count();
        let found = [count(Role::Active), count(Role::Standby)].map(|it| i32::try_from(it).unwrap());
        let wanted = [PARTITIONS + ATOMIC_PARTITIONS, PARTITIONS];
        (self.seats.len() < SEATS || found != wanted)
            .then(|| format!("{GROUP} runs {found:?} tasks, not {wanted:?}"))
    }
}

pub(super) fn start(wire: &Wire) {
    for seat in 0..SEATS {
        let wire = wire.clone();
        wire.clone().spawn(async move {
            for life in 0.. {
                wire.sleep(wire.below(3_000)).await;
                let id = Str::from(format!("thread-{seat}-{life}"));
                wire.0.threads.borrow_mut().seats.insert(seat, (id.clone(), BTreeMap::new()));
                live(&wire, seat, id).await;
                wire.0.threads.borrow_mut().seats.remove(&seat);
            }
        });
    }
}

async fn live(wire: &Wire, seat: usize, id: Str) {
    let mut epoch = JOIN_EPOCH;
    let mut told = None;
    let threads = &wire.0.threads;

    while !wire.fails(25) {
        match heartbeat(wire, seat, &id, epoch).await {
            Some(Ok((next, assignment, sight))) => {
                epoch = next;
                if let Some(tasks) = &assignment {
                    threads.borrow_mut().take_up(seat, tasks, &sight);
                }
                told = assignment.or(told);
            }
            Some(Err(())) => {
                (epoch, told) = (JOIN_EPOCH, None);
                threads.borrow_mut().keep(seat, &Tasks::new());
            }
            None => {}
        }

        wire.sleep(if wire.fails(60) { 8_000 } else { 300 }).await;
        if let Some(tasks) = told.take_if(|_| !wire.fails(3)) {
            threads.borrow_mut().keep(seat, &tasks);
        }
    }

    threads.borrow_mut().keep(seat, &Tasks::new());
    if wire.below(3) > 0 {
        heartbeat(wire, seat, &id, if seat % 2 == 1 && wire.below(3) > 0 { AWAY_EPOCH } else { LEAVE_EPOCH })
            .await;
    }
}

/// Returns the thread's epoch and tasks, or `None` if the coordinator did not respond.
async fn heartbeat(
    wire: &Wire,
    seat: usize,
    id: &Str,
    epoch: i32,
) -> Option<Result<(i32, Option<Tasks>, Sight), ()>> {
    let request = Heartbeat {
        member_id: id.clone(),
        epoch,
        instance_id: (seat % 2 == 1).then(|| format!("instance-{seat}").into()),
        rebalance_timeout_ms: Some(5_000),
        topology: (epoch == JOIN_EPOCH).then(topology),
        owned: Some(wire.0.threads.borrow().held(seat)),
        process_id: Some(format!("process-{}", seat / 2).into()),
        ..Heartbeat::default()
    };

    let now = wire.0.now.get();
    let decided = wire.decide(move |shard, turn| {
        let beat = shard.streams_heartbeat(&GROUP.into(), request, turn).map_err(drop)?.beat;
        let group = shard.groups_of::<Streams>().next().unwrap();
        let highest = group.members().keys().map(|id| group.current(id).epoch).max().unwrap_or(0);
        assert!([highest, group.target_epoch(), group.epoch()].is_sorted(), "{group:?}");

        let members = group.members().keys().cloned().collect();
        Ok((beat.epoch, beat.assignment, Sight { order: (turn.epoch, now), members }))
    });
    decided.await.ok()
}

/// One subtopology that uses its source topic as the changelog, and a stateless one.
fn topology() -> Arc<Topology> {
    let reading = |id: &str, topic: &str| Subtopology {
        subtopology_id: id.into(),
        source_topics: vec![topic.into()],
        ..Default::default()
    };
    let state_changelog_topics = vec![TopicInfo { name: TOPIC.into(), ..Default::default() }];
    Arc::new(Topology::new(
        0,
        vec![Subtopology { state_changelog_topics, ..reading("0", TOPIC) }, reading("1", ATOMIC)],
    ))
}
