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
use crate::simulation::checker::{Books, Violation, ensure};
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
    fn held(&self, slot: usize) -> Tasks {
        self.seats[&slot].1.keys().cloned().collect()
    }

    fn keep(&mut self, slot: usize, kept: &Tasks) {
        self.seats.get_mut(&slot).unwrap().1.retain(|task, _| kept.contains(task));
    }

    fn take_up(&mut self, slot: usize, assigned: &Tasks, snapshot: &Sight) {
        for task in assigned.difference(&self.held(slot)) {
            let own = self.seats[&slot].0.clone();
            for (other_slot, (other, owned)) in
                self.seats.iter().filter(|(other_slot, _)| **other_slot != slot)
            {
                let clashes = |other_task: &Task| {
                    other_task.id == task.id
                        && (other_slot / 2 == slot / 2
                            || (other_task.role, task.role) == (Role::Active, Role::Active))
                };
                for (_, theirs) in owned.iter().filter(|(other_task, _)| clashes(other_task)) {
                    let (later, earlier) =
                        if theirs.order <= snapshot.order { (snapshot, other) } else { (theirs, &own) };
                    if later.members.contains(earlier) {
                        self.fault = Some(format!("{own} takes {task:?}, which {other} has"));
                    }
                }
            }

            let owned = &mut self.seats.get_mut(&slot).unwrap().1;
            // A task changes its role in place.
            owned.retain(|existing, _| existing.id != task.id);
            owned.insert(task.clone(), snapshot.clone());
            self.taken += 1;
        }
    }

    pub(super) fn report(&self, checker: &mut Books, is_exempt: bool) -> Result<(), Violation> {
        checker.counters.acquired_tasks = self.taken;
        ensure(is_exempt || self.fault.is_none(), || self.fault.clone().unwrap_or_default())
    }

    /// Returns the reason if the group has not converged. Every task must be active, and every stateful task
    /// must have a standby.
    pub(super) fn lack(&self) -> Option<String> {
        let count = |role| {
            self.seats.values().flat_map(|(_, owned)| owned.keys()).filter(|task| task.role == role).count()
        };
        let found = [count(Role::Active), count(Role::Standby)].map(|total| i32::try_from(total).unwrap());
        let expected = [PARTITIONS + ATOMIC_PARTITIONS, PARTITIONS];
        (self.seats.len() < SEATS || found != expected)
            .then(|| format!("{GROUP} runs {found:?} tasks, not {expected:?}"))
    }
}

pub(super) fn start(wire: &Wire) {
    for slot in 0..SEATS {
        let wire = wire.clone();
        wire.clone().spawn(async move {
            for incarnation in 0.. {
                wire.sleep(wire.below(3_000)).await;
                let id = Str::from(format!("thread-{slot}-{incarnation}"));
                wire.0.threads.borrow_mut().seats.insert(slot, (id.clone(), BTreeMap::new()));
                live(&wire, slot, id).await;
                wire.0.threads.borrow_mut().seats.remove(&slot);
            }
        });
    }
}

async fn live(wire: &Wire, slot: usize, id: Str) {
    let mut epoch = JOIN_EPOCH;
    let mut pending_assignment = None;
    let threads = &wire.0.threads;

    while !wire.fails(25) {
        match heartbeat(wire, slot, &id, epoch).await {
            Some(Ok((next, assignment, snapshot))) => {
                epoch = next;
                if let Some(tasks) = &assignment {
                    threads.borrow_mut().take_up(slot, tasks, &snapshot);
                }
                pending_assignment = assignment.or(pending_assignment);
            }
            Some(Err(())) => {
                (epoch, pending_assignment) = (JOIN_EPOCH, None);
                threads.borrow_mut().keep(slot, &Tasks::new());
            }
            None => {}
        }

        wire.sleep(if wire.fails(60) { 8_000 } else { 300 }).await;
        if let Some(tasks) = pending_assignment.take_if(|_| !wire.fails(3)) {
            threads.borrow_mut().keep(slot, &tasks);
        }
    }

    threads.borrow_mut().keep(slot, &Tasks::new());
    if wire.below(3) > 0 {
        heartbeat(wire, slot, &id, if slot % 2 == 1 && wire.below(3) > 0 { AWAY_EPOCH } else { LEAVE_EPOCH })
            .await;
    }
}

/// Returns the thread's epoch and tasks, or `None` if the coordinator did not respond.
async fn heartbeat(
    wire: &Wire,
    slot: usize,
    id: &Str,
    epoch: i32,
) -> Option<Result<(i32, Option<Tasks>, Sight), ()>> {
    let request = Heartbeat {
        member_id: id.clone(),
        epoch,
        instance_id: (slot % 2 == 1).then(|| format!("instance-{slot}").into()),
        rebalance_timeout_ms: Some(5_000),
        topology: (epoch == JOIN_EPOCH).then(topology),
        owned: Some(wire.0.threads.borrow().held(slot)),
        process_id: Some(format!("process-{}", slot / 2).into()),
        ..Heartbeat::default()
    };

    let now = wire.0.now.get();
    let result = wire.decide(move |shard, context| {
        let response = shard.streams_heartbeat(&GROUP.into(), request, context).map_err(drop)?.beat;
        let group = shard.groups_of::<Streams>().next().unwrap();
        let highest = group.members().keys().map(|id| group.current(id).epoch).max().unwrap_or(0);
        assert!([highest, group.target_epoch(), group.epoch()].is_sorted(), "{group:?}");

        let members = group.members().keys().cloned().collect();
        Ok((response.epoch, response.assignment, Sight { order: (context.epoch, now), members }))
    });
    result.await.ok()
}

/// One subtopology that uses its source topic as the changelog, and a stateless one.
fn topology() -> Arc<Topology> {
    let subtopology = |id: &str, topic: &str| Subtopology {
        subtopology_id: id.into(),
        source_topics: vec![topic.into()],
        ..Default::default()
    };
    let state_changelog_topics = vec![TopicInfo { name: TOPIC.into(), ..Default::default() }];
    Arc::new(Topology::new(
        0,
        vec![Subtopology { state_changelog_topics, ..subtopology("0", TOPIC) }, subtopology("1", ATOMIC)],
    ))
}
