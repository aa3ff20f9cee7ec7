//! The partitions that each frequent background task must visit, so that idle partitions cost it nothing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{LogDirectory, Partition};

/// A task that processes only the partitions that were queued for it since its last run.
#[derive(Debug, Clone, Copy)]
pub(super) enum PeriodicTask {
    /// Removes lagging followers from the ISR.
    IsrCheck,
    /// Removes the files of deleted segments.
    Purge,
    /// Writes a resume point, a checkpoint from which log recovery can continue after a crash.
    ResumePoint,
    /// Connects the partition to tiered storage.
    AttachTier,
}

#[derive(Debug, Default)]
struct PerTask<T> {
    isr_check: T,
    purge: T,
    resume_point: T,
    attach_tier: T,
}

impl<T> PerTask<T> {
    fn of(&self, task: PeriodicTask) -> &T {
        match task {
            PeriodicTask::IsrCheck => &self.isr_check,
            PeriodicTask::Purge => &self.purge,
            PeriodicTask::ResumePoint => &self.resume_point,
            PeriodicTask::AttachTier => &self.attach_tier,
        }
    }
}

/// The pending background work of a broker.
#[derive(Debug, Default)]
pub(super) struct DueWork {
    queues: PerTask<Mutex<Vec<Weak<Partition>>>>,
    high_watermarks_dirty: AtomicBool,
    /// A follower waits for [`PeriodicTask::AttachTier`].
    pub(super) tier_needed: Notify,
}

impl DueWork {
    /// Takes the partitions of one directory that are due for `task`.
    pub(super) fn take_in(&self, directory: &LogDirectory, task: PeriodicTask) -> Vec<Arc<Partition>> {
        let mut taken = Vec::new();
        self.queues.of(task).lock().retain(|queued| match queued.upgrade() {
            Some(partition) if partition.is_stored_in(directory) => {
                partition.queued_tasks.is_queued.of(task).store(false, Ordering::SeqCst);
                taken.push(partition);
                false
            }
            elsewhere => elsewhere.is_some(),
        });
        taken
    }

    /// Dequeues the partitions that are due for a task that serves all disks. The caller must exhaust the
    /// iterator. A partition is requeued if its disk is not completing writes.
    pub(super) fn take(&self, task: PeriodicTask) -> impl Iterator<Item = Arc<Partition>> {
        let queued = std::mem::take(&mut *self.queues.of(task).lock());
        queued.into_iter().filter_map(|partition| partition.upgrade()).filter(move |partition| {
            partition.queued_tasks.is_queued.of(task).store(false, Ordering::SeqCst);
            let is_paused = partition.is_disk_paused();
            if is_paused {
                partition.mark_due(task);
            }
            !is_paused
        })
    }

    /// Marks the high watermark checkpoints as outdated.
    pub(super) fn mark_high_watermarks_dirty(&self) {
        set_flag(&self.high_watermarks_dirty);
    }

    /// Whether the high watermark checkpoints may have become outdated since the last call.
    pub(super) fn take_high_watermarks_dirty(&self) -> bool {
        self.high_watermarks_dirty.swap(false, Ordering::SeqCst)
    }
}

/// The queues of [`DueWork`] that one partition is in.
#[derive(Debug)]
pub(super) struct QueuedFlags {
    partition: Weak<Partition>,
    is_queued: PerTask<AtomicBool>,
}

impl QueuedFlags {
    pub(super) fn new(partition: &Weak<Partition>) -> Self {
        Self { partition: Weak::clone(partition), is_queued: PerTask::default() }
    }
}

impl Partition {
    /// Queues this partition for one run of `task`. A run that leaves work undone calls this again.
    pub(super) fn mark_due(&self, task: PeriodicTask) {
        if set_flag(self.queued_tasks.is_queued.of(task)) {
            self.context().due_work.queues.of(task).lock().push(Weak::clone(&self.queued_tasks.partition));
        }
    }
}

/// Sets the flag, and returns whether it was clear. Reading it first keeps cores from contending for it.
fn set_flag(flag: &AtomicBool) -> bool {
    !flag.load(Ordering::SeqCst) && !flag.swap(true, Ordering::SeqCst)
}
