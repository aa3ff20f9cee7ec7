//! Flushes a partition's log, one flush at a time.
//!
//! An append requests a flush unless one is already pending, which will cover its records. The flushing
//! thread holds a [`FlushGuard`] from preparing the flush until the log has recorded the result. So records
//! are never considered durable while another flush of them is still running, and the log cannot move to
//! another directory during a flush.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_log::{Log, LogError, PendingFlush, TimestampMs};
use parking_lot::{FairMutex, FairMutexGuard};

use super::Partition;

#[derive(Debug, Default)]
pub(super) struct FlushState {
    is_requested: AtomicBool,
    /// Fair, because a busy partition starts its next flush at once, which would starve a waiting thread.
    mutex: FairMutex<()>,
}

/// Exclusive permission to flush a partition's log.
#[derive(Debug)]
pub(in crate::partition) struct FlushGuard<'a> {
    _held: FairMutexGuard<'a, ()>,
}

impl FlushState {
    /// Requests a flush. Returns `false` if one is already pending.
    fn request(&self) -> bool {
        !self.is_requested.swap(true, Ordering::AcqRel)
    }

    /// Clears the pending flag, so that the next append requests a new flush.
    fn clear_request(&self) {
        self.is_requested.store(false, Ordering::Release);
    }

    /// Blocks until no other thread is flushing.
    pub(super) fn lock(&self) -> FlushGuard<'_> {
        FlushGuard { _held: self.mutex.lock() }
    }

    fn try_lock(&self) -> Option<FlushGuard<'_>> {
        self.mutex.try_lock().map(|held| FlushGuard { _held: held })
    }

    fn try_lock_for(&self, timeout: Duration) -> Option<FlushGuard<'_>> {
        self.mutex.try_lock_for(timeout).map(|held| FlushGuard { _held: held })
    }
}

impl Partition {
    /// Schedules a background flush, as part of a group commit if acknowledgments wait for it. Records
    /// appended during a flush are covered by the next one.
    pub(in crate::partition) fn flush_soon(self: &Arc<Self>) {
        if !self.flushing.request() {
            return;
        }

        let directory = self.directory();
        if self.leadership_state.leadership().durable_acks {
            directory.flush_soon(Arc::clone(self));
        } else {
            directory.queue_write_back(Arc::clone(self));
        }
    }

    /// Clears the request made by [`Self::flush_soon`], so that the next append requests a new flush.
    pub(in crate::partition) fn clear_flush_request(&self) {
        self.flushing.clear_request();
    }

    /// Makes all appended records durable without blocking appends. It blocks on the disk, so never call it
    /// from an async task. Any failure takes the directory offline, because the kernel may have dropped the
    /// dirty pages.
    pub(in crate::partition) fn flush(&self, now: TimestampMs) -> Result<(), LogError> {
        let guard = self.flushing.lock();
        let Some(flush) = self.prepare_flush(&guard)? else { return Ok(()) };
        self.complete_flush(&guard, &flush, flush.run(), now)
    }

    /// Flushes the log and writes its resume point (a checkpoint that shortens crash recovery), if one is
    /// due. Blocks like [`Self::flush`].
    pub(in crate::partition) fn write_resume_point(&self, now: TimestampMs) -> Result<(), LogError> {
        let guard = self.flushing.lock();
        let Some(flush) = self.with_log(Log::prepare_resume_point).unwrap_or(Ok(None))? else {
            return Ok(());
        };
        self.complete_flush(&guard, &flush, flush.run(), now)
    }

    /// Returns `None` if another thread is flushing.
    pub(in crate::partition) fn try_lock_flush(&self) -> Option<FlushGuard<'_>> {
        self.flushing.try_lock()
    }

    /// Returns `None` if another thread is still flushing after `timeout`.
    pub(in crate::partition) fn try_lock_flush_for(&self, timeout: Duration) -> Option<FlushGuard<'_>> {
        self.flushing.try_lock_for(timeout)
    }

    /// Collects the files to sync. Returns `None` if the log is closed.
    pub(in crate::partition) fn prepare_flush(
        &self,
        _: &FlushGuard<'_>,
    ) -> Result<Option<PendingFlush>, LogError> {
        let prepared = self.with_log(Log::prepare_flush).transpose();
        prepared.inspect_err(|error| self.handle_log_error(error))
    }

    /// Records a flush's result in the log. The guard must be the one under which the flush was prepared.
    pub(in crate::partition) fn complete_flush(
        &self,
        _: &FlushGuard<'_>,
        flush: &PendingFlush,
        result: Result<(), LogError>,
        now: TimestampMs,
    ) -> Result<(), LogError> {
        let flushed = self.with_log(|log| log.complete_flush(flush, result, now)).unwrap_or(Ok(()));
        flushed.inspect_err(|error| {
            self.directory().take_offline(&format!("{}: failed to flush: {error}", self.name));
        })
    }

    /// Whether the partition acknowledges only flushed records and has unflushed ones.
    pub(in crate::partition) fn has_to_flush(&self) -> bool {
        self.leadership_state.leadership().durable_acks
            && self.inspect(|log| log.recovery_point() < log.end_offset()).unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_requests_coalesce_until_cleared() {
        let flushing = FlushState::default();
        assert!(flushing.request() && !flushing.request());

        flushing.clear_request();
        assert!(flushing.request(), "later appends need a new flush");
    }

    #[test]
    fn flushes_are_mutually_exclusive() {
        let flushing = FlushState::default();
        let guard = flushing.lock();
        assert!(flushing.try_lock().is_none() && flushing.try_lock_for(Duration::from_millis(1)).is_none());

        drop(guard);
        assert!(flushing.try_lock().is_some());
    }
}
