//! The queue for requests that find a log locked for long, or that would lock it for long.
//!
//! They wait here without a thread or a write permit, so they hold up no other partition.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;

use super::Partition;
use super::stored_log::{BRIEF_WAIT, LockedLog};
use crate::blocking;
use crate::partition::directory::acquire_unless;
use crate::partition::{STALL_TICK, WriteKind};

#[derive(Debug)]
pub(super) struct SlowWrites {
    queue: Arc<Semaphore>,
    is_running: AtomicBool,
}

impl Default for SlowWrites {
    fn default() -> Self {
        Self { queue: Arc::new(Semaphore::new(1)), is_running: AtomicBool::new(false) }
    }
}

impl SlowWrites {
    /// Runs a write under the log's lock. `is_slow` says that it syncs or scans files.
    pub(super) fn track<R>(&self, is_slow: bool, write: impl FnOnce() -> R) -> R {
        self.is_running.store(is_slow, Ordering::Relaxed);
        let result = write();
        self.is_running.store(false, Ordering::Relaxed);
        result
    }
}

impl Partition {
    /// Whether the log is locked by a segment roll, a truncation or a write to an unresponsive disk.
    pub fn is_write_blocked(&self) -> bool {
        self.slow_writes.is_running.load(Ordering::Relaxed) || (self.is_disk_paused() && self.log.is_locked())
    }

    /// Runs `work`, which locks the log, on the blocking pool, after the work that was queued before. Returns
    /// `None` if `should_abort` returns true during the wait, or if the node is stopping.
    pub async fn run_queued<R: Send + 'static>(
        self: &Arc<Self>,
        should_abort: impl Fn() -> bool,
        work: impl FnOnce(&Arc<Self>) -> R + Send + 'static,
    ) -> Option<R> {
        let queue_permit = acquire_unless(&self.slow_writes.queue, &should_abort).await?;
        self.wait_until_unlocked(&should_abort).await?;
        let permit = self.directory().write_permit(WriteKind::Slow, &should_abort).await?;

        let partition = Arc::clone(self);
        blocking::run_holding_permit((queue_permit, permit), move || work(&partition)).await.ok()
    }

    /// Runs `work`, which locks the log but does no I/O: at once, or else as [`Self::run_queued`].
    pub async fn run_when_unlocked<R: Send + 'static>(
        self: &Arc<Self>,
        should_abort: impl Fn() -> bool,
        work: impl FnOnce(&Arc<Self>) -> R + Send + 'static,
    ) -> Option<R> {
        if !self.log.is_locked() || self.lock_briefly().is_some() {
            return Some(work(self));
        }
        Box::pin(self.run_queued(should_abort, work)).await
    }

    /// Locks the log for writing, unless that takes longer than an ordinary append.
    pub(super) fn lock_briefly(&self) -> Option<LockedLog<'_>> {
        self.log.write_within(if self.has_slow_writes() { Duration::ZERO } else { BRIEF_WAIT })
    }

    /// Whether a slow write is running or queued, so that a brief wait for the lock is pointless.
    pub(super) fn has_slow_writes(&self) -> bool {
        self.slow_writes.queue.available_permits() == 0 || self.is_write_blocked()
    }

    async fn wait_until_unlocked(self: &Arc<Self>, should_abort: impl Fn() -> bool) -> Option<()> {
        while self.log.is_locked() {
            if should_abort() {
                return None;
            }

            let partition = Arc::clone(self);
            if blocking::run_with_caller_permit(move || partition.log.write_within(STALL_TICK).is_some())
                .await
                .ok()?
            {
                break;
            }
        }
        Some(())
    }
}
