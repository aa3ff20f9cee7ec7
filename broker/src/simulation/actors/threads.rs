//! The stream threads of two processes in one streams group. They join, hang, leave or crash.
//!
//! From the threads' point of view, no task may be active twice, and no process may own a task twice. The
//! only exception is a thread that the coordinator has removed, which keeps running until it finds out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_coordinators::group::modern::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use ottla_coordinators::group::streams::{
    Streams, StreamsHeartbeat, Subtopology, Task, TaskRole, Tasks, TopicInfo, Topology,
};
use ottla_wire::Str;

use super::SimHandle;
use crate::simulation::checker::{Checker, Violation, ensure};
use crate::simulation::topics::{PARTITIONS, TOPIC, TXN_DATA_PARTITIONS, TXN_DATA_TOPIC};

const GROUP: &str = "application";
const SLOTS: usize = 4;

/// The group's state right after the coordinator handled a request.
#[derive(Debug, Clone, Default)]
struct GroupSnapshot {
    /// The coordinator epoch and the time, which order the snapshots.
    order: (i32, i64),
    members: BTreeSet<Str>,
}

#[derive(Debug, Default)]
pub(super) struct StreamsGroupModel {
    /// For each slot, the thread's member ID and its tasks, each with the group's state when it was assigned.
    slots: BTreeMap<usize, (Str, BTreeMap<Task, GroupSnapshot>)>,
    acquired: u64,
    violation: Option<String>,
}

impl StreamsGroupModel {
    fn owned(&self, slot: usize) -> Tasks {
        self.slots[&slot].1.keys().cloned().collect()
    }

    fn retain_owned(&mut self, slot: usize, assigned: &Tasks) {
        self.slots.get_mut(&slot).unwrap().1.retain(|task, _| assigned.contains(task));
    }

    fn acquire(&mut self, slot: usize, assigned: &Tasks, snapshot: &GroupSnapshot) {
        for task in assigned.difference(&self.owned(slot)) {
            let member_id = self.slots[&slot].0.clone();
            for (other_slot, (other, owned)) in
                self.slots.iter().filter(|(other_slot, _)| **other_slot != slot)
            {
                let clashes = |other_task: &Task| {
                    other_task.id == task.id
                        && (other_slot / 2 == slot / 2
                            || (other_task.role, task.role) == (TaskRole::Active, TaskRole::Active))
                };
                for (_, other_snapshot) in owned.iter().filter(|(other_task, _)| clashes(other_task)) {
                    let (later, earlier) = if other_snapshot.order <= snapshot.order {
                        (snapshot, other)
                    } else {
                        (other_snapshot, &member_id)
                    };
                    if later.members.contains(earlier) {
                        self.violation = Some(format!("{member_id} takes {task:?}, which {other} has"));
                    }
                }
            }

            let owned = &mut self.slots.get_mut(&slot).unwrap().1;
            // A task changes its role in place.
            owned.retain(|existing, _| existing.id != task.id);
            owned.insert(task.clone(), snapshot.clone());
            self.acquired += 1;
        }
    }

    pub(super) fn report(&self, checker: &mut Checker, is_exempt: bool) -> Result<(), Violation> {
        checker.counters.acquired_tasks = self.acquired;
        ensure(is_exempt || self.violation.is_none(), || self.violation.clone().unwrap_or_default())
    }

    /// Returns the reason if the group has not converged. Every task must be active, and every stateful task
    /// must have a standby.
    pub(super) fn unconverged(&self) -> Option<String> {
        let count = |role| {
            self.slots.values().flat_map(|(_, owned)| owned.keys()).filter(|task| task.role == role).count()
        };
        let actual =
            [count(TaskRole::Active), count(TaskRole::Standby)].map(|total| i32::try_from(total).unwrap());
        let expected = [PARTITIONS + TXN_DATA_PARTITIONS, PARTITIONS];
        (self.slots.len() < SLOTS || actual != expected)
            .then(|| format!("{GROUP} runs {actual:?} tasks, not {expected:?}"))
    }
}

pub(super) fn start(sim: &SimHandle) {
    for slot in 0..SLOTS {
        let sim = sim.clone();
        sim.clone().spawn(async move {
            for incarnation in 0..u64::MAX {
                sim.sleep(sim.random_below(3_000)).await;
                let id = Str::from(format!("thread-{slot}-{incarnation}"));
                sim.0.streams_group.borrow_mut().slots.insert(slot, (id.clone(), BTreeMap::new()));
                run_thread(&sim, slot, id).await;
                sim.0.streams_group.borrow_mut().slots.remove(&slot);
            }
        });
    }
}

async fn run_thread(sim: &SimHandle, slot: usize, id: Str) {
    let mut epoch = JOIN_EPOCH;
    let mut pending_assignment = None;
    let threads = &sim.0.streams_group;

    while !sim.fault_one_in(25) {
        match heartbeat(sim, slot, &id, epoch).await {
            Some(Ok((next, assignment, snapshot))) => {
                epoch = next;
                if let Some(tasks) = &assignment {
                    threads.borrow_mut().acquire(slot, tasks, &snapshot);
                }
                pending_assignment = assignment.or(pending_assignment);
            }
            Some(Err(())) => {
                (epoch, pending_assignment) = (JOIN_EPOCH, None);
                threads.borrow_mut().retain_owned(slot, &Tasks::new());
            }
            None => {}
        }

        sim.sleep(if sim.fault_one_in(60) { 8_000 } else { 300 }).await;
        if let Some(tasks) = pending_assignment.take_if(|_| !sim.fault_one_in(3)) {
            threads.borrow_mut().retain_owned(slot, &tasks);
        }
    }

    threads.borrow_mut().retain_owned(slot, &Tasks::new());
    if sim.random_below(3) > 0 {
        heartbeat(
            sim,
            slot,
            &id,
            if slot % 2 == 1 && sim.random_below(3) > 0 { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH },
        )
        .await;
    }
}

/// Returns the thread's epoch and tasks, or `None` if the coordinator did not respond.
async fn heartbeat(
    sim: &SimHandle,
    slot: usize,
    id: &Str,
    epoch: i32,
) -> Option<Result<(i32, Option<Tasks>, GroupSnapshot), ()>> {
    let request = StreamsHeartbeat {
        member_id: id.clone(),
        epoch,
        instance_id: (slot % 2 == 1).then(|| format!("instance-{slot}").into()),
        rebalance_timeout_ms: Some(5_000),
        topology: (epoch == JOIN_EPOCH).then(topology),
        owned: Some(sim.0.streams_group.borrow().owned(slot)),
        process_id: Some(format!("process-{}", slot / 2).into()),
        ..StreamsHeartbeat::default()
    };

    let now = sim.0.now.get();
    let result = sim.run_on_coordinator(move |shard, context| {
        let response = shard.streams_heartbeat(&GROUP.into(), request, context).map_err(drop)?.common;
        let group = shard.groups_of::<Streams>().next().unwrap();
        let highest = group.members().keys().map(|id| group.current_assignment(id).epoch).max().unwrap_or(0);
        assert!([highest, group.target_epoch(), group.epoch()].is_sorted(), "{group:?}");

        let members = group.members().keys().cloned().collect();
        Ok((response.epoch, response.assignment, GroupSnapshot { order: (context.epoch, now), members }))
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
        vec![
            Subtopology { state_changelog_topics, ..subtopology("0", TOPIC) },
            subtopology("1", TXN_DATA_TOPIC),
        ],
    ))
}
