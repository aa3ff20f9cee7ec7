//! Runs the file I/O that creates and deletes replicas, on one thread per log directory with pending changes.
//!
//! The metadata thread waits for a queue while the queue makes progress, so on a healthy disk a new replica
//! exists when its metadata takes effect. A blocked queue finishes in the background. With several disks, so
//! does a slow queue, because waiting would delay metadata updates for partitions on the other disks.
//!
//! A partition name has one change at a time, and a deletion ends only when its rename is durable. Otherwise
//! a start after a power loss could find a deleted replica beside a new one of the same name.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;

use ottla_log::TimestampMs;
use parking_lot::{Condvar, Mutex};

use super::ReplicaManager;
use super::changes::{Change, Outcome};
use crate::partition::{LogDirectory, STALL_TICK, TopicPartition};

/// A queue is blocked once a single change, or with several disks the whole queue, has taken this many ticks
/// of the disk watchdog. The stall detector alone would miss a wait for a lock or a sync.
const BLOCKED_TICKS: u32 = 5;

/// A log directory, and the path of a locked log or a move's target directory that the changes also wait for.
type QueueId = (PathBuf, Option<PathBuf>);

#[derive(Debug, Default)]
pub(super) struct ChangeQueues {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// A queue is removed when it has drained.
    queues: BTreeMap<QueueId, Queue>,
    /// The partitions with a change that is queued or running, or whose outcome has not been collected.
    pending: BTreeMap<TopicPartition, Pending>,
    finished: Vec<(TopicPartition, Outcome)>,
}

#[derive(Debug)]
struct Pending {
    directory: Arc<LogDirectory>,
    is_creation: bool,
    /// Whether a later creation waits for the outcome.
    is_awaited: bool,
}

#[derive(Debug)]
struct Queue {
    directory: Arc<LogDirectory>,
    changes: Vec<(TopicPartition, Change, TimestampMs)>,
    is_started: bool,
    ticks_waited: u32,
}

impl Queue {
    fn is_blocked(&self) -> bool {
        self.ticks_waited >= BLOCKED_TICKS
    }
}

impl ChangeQueues {
    /// Queues a change for [`ReplicaManager::run_changes`]. The partition must have no pending change.
    pub(super) fn push(&self, name: TopicPartition, change: Change, now: TimestampMs) {
        let directory = change.directory();
        let id = (directory.path().to_owned(), change.also_waits_for());
        let is_creation = matches!(change, Change::Create(_));
        let pending = Pending { directory: Arc::clone(&directory), is_creation, is_awaited: false };
        let empty = Queue { directory, changes: Vec::new(), is_started: false, ticks_waited: 0 };

        let mut state = self.state.lock();
        state.pending.insert(name.clone(), pending);
        state.queues.entry(id).or_insert(empty).changes.push((name, change, now));
    }

    /// If the partition has a pending change, records that a creation waits for it and returns true.
    pub(super) fn postpone_creation(&self, name: &TopicPartition) -> bool {
        self.state.lock().pending.get_mut(name).map(|pending| pending.is_awaited = true).is_some()
    }

    /// The replicas that are yet to be created, each with the directory that it waits for.
    pub(super) fn pending_creations(&self) -> Vec<(TopicPartition, Arc<LogDirectory>)> {
        let state = self.state.lock();
        let creations = state.pending.iter().filter(|(_, change)| change.is_creation || change.is_awaited);
        creations.map(|(name, change)| (name.clone(), Arc::clone(&change.directory))).collect()
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.state.lock().pending.is_empty()
    }

    pub(super) fn has_finished(&self) -> bool {
        !self.state.lock().finished.is_empty()
    }

    /// Takes the outcomes in the order of their names, each with whether a creation waits for it.
    pub(super) fn take_finished(&self) -> Vec<(TopicPartition, Outcome, bool)> {
        let mut state = self.state.lock();
        let mut finished = std::mem::take(&mut state.finished);
        finished.sort_by(|a, b| a.0.cmp(&b.0));

        let release = |(name, outcome)| {
            let is_awaited = state.pending.remove(&name).is_some_and(|pending| pending.is_awaited);
            (name, outcome, is_awaited)
        };
        finished.into_iter().map(release).collect()
    }

    /// Advances the time by [`STALL_TICK`].
    pub(super) fn tick(&self) {
        for queue in
            self.state.lock().queues.values_mut().filter(|queue| queue.is_started && !queue.is_blocked())
        {
            queue.ticks_waited += 1;
        }
        self.changed.notify_all();
    }

    /// Waits for blocked queues too, except on a failed disk, where I/O may never end.
    pub(super) fn wait_until_drained(&self) {
        let mut state = self.state.lock();
        while state.queues.values().any(|queue| queue.is_started && !queue.directory.is_offline()) {
            self.changed.wait_for(&mut state, STALL_TICK);
        }
    }

    fn take_unstarted(&self) -> Vec<QueueId> {
        let start = |(id, queue): (&QueueId, &mut Queue)| {
            (!std::mem::replace(&mut queue.is_started, true)).then(|| id.clone())
        };
        self.state.lock().queues.iter_mut().filter_map(start).collect()
    }

    /// Takes all changes of a queue, or removes it if it has none.
    fn next_batch(&self, id: &QueueId) -> Option<Vec<(TopicPartition, Change, TimestampMs)>> {
        let mut state = self.state.lock();
        let batch = std::mem::take(&mut state.queues.get_mut(id)?.changes);
        if batch.is_empty() {
            state.queues.remove(id);
            self.changed.notify_all();
            return None;
        }
        Some(batch)
    }

    /// Resets the queue's timeout. A blocked queue stays blocked until it has drained, so that its backlog
    /// does not delay later metadata updates.
    fn record_progress(&self, id: &QueueId) {
        if let Some(queue) = self.state.lock().queues.get_mut(id).filter(|queue| !queue.is_blocked()) {
            queue.ticks_waited = 0;
        }
    }
}

impl ReplicaManager {
    /// Starts the queued changes, and waits until every queue has drained or is blocked.
    pub(super) fn run_changes(self: &Arc<Self>) {
        for id in self.changes.take_unstarted() {
            if self.context.is_single_threaded || self.spawn_drain(id.clone()).is_err() {
                self.drain(&id);
            }
        }

        let is_progressing = |state: &mut State| !state.queues.values().all(Queue::is_blocked);
        self.changes.changed.wait_while(&mut self.changes.state.lock(), is_progressing);
    }

    fn spawn_drain(self: &Arc<Self>, id: QueueId) -> std::io::Result<()> {
        let partitions = Arc::clone(self);
        let drain = move || {
            if catch_unwind(AssertUnwindSafe(|| partitions.drain(&id))).is_err()
                && let Some(queue) = partitions.changes.state.lock().queues.remove(&id)
            {
                queue.directory.take_offline("internal error: creating or deleting a replica panicked");
                partitions.changes.changed.notify_all();
            }
        };

        std::thread::Builder::new().name("replica-changes".into()).spawn(drain).map(drop)
    }

    fn drain(&self, id: &QueueId) {
        while let Some(batch) = self.changes.next_batch(id) {
            let mut outcomes = Vec::new();
            let mut renamed = Vec::new();
            for (name, change, now) in batch {
                let is_creation = matches!(change, Change::Create(_));
                let outcome = self.execute(&name, change, &mut renamed, now);

                // Only deletions wait for the sync.
                if is_creation {
                    self.changes.state.lock().finished.push((name, outcome));
                } else {
                    outcomes.push((name, outcome));
                }
                if !self.context.has_several_disks() {
                    self.changes.record_progress(id);
                }
            }

            renamed.dedup_by(|a, b| Arc::ptr_eq(a, b));
            for directory in renamed.iter() {
                directory.sync_entries();
            }
            self.changes.state.lock().finished.extend(outcomes);
        }
    }
}
