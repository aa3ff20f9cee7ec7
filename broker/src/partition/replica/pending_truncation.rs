//! State that must be updated after a log is truncated.
//!
//! - The checkpoints on disk may be beyond the new log end. Appends are rejected until they are rewritten:
//!   [`PendingTruncation::uncheckpointed`].
//! - A future replica in another directory may contain truncated records.
//!   [`PendingTruncation::take_lowest_end`] gives the offset to truncate it to.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use ottla_log::Offset;

/// The log was not truncated since the future replica was last aligned.
const NOT_TRUNCATED: i64 = i64::MAX;

/// Tracks the truncations that the checkpoints and a future replica do not reflect yet.
#[derive(Debug)]
pub(super) struct PendingTruncation {
    count: AtomicU64,
    /// Number of truncations that the checkpoints on disk reflect.
    checkpointed: AtomicU64,
    is_running: AtomicBool,
    /// The lowest offset to which the log was truncated since the future replica was last aligned.
    lowest: AtomicI64,
}

impl Default for PendingTruncation {
    fn default() -> Self {
        Self {
            count: AtomicU64::new(0),
            checkpointed: AtomicU64::new(0),
            is_running: AtomicBool::new(false),
            lowest: AtomicI64::new(NOT_TRUNCATED),
        }
    }
}

impl PendingTruncation {
    /// Counts a truncation. The checkpointed offsets may now be too high.
    pub(super) fn count(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    /// Counts and runs `truncate`, which blocks on the disk.
    pub(super) fn run<R>(&self, truncate: impl FnOnce() -> R) -> R {
        self.count();
        self.is_running.store(true, Ordering::Release);
        let result = truncate();
        self.is_running.store(false, Ordering::Release);
        result
    }

    /// Whether a truncation is running, which can hold the log's lock for a long time.
    pub(super) fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Acquire)
    }

    /// The total number of truncations, or `None` if the checkpoints reflect all of them.
    pub(super) fn uncheckpointed(&self) -> Option<u64> {
        let count = self.count.load(Ordering::Acquire);
        (count > self.checkpointed.load(Ordering::Acquire)).then_some(count)
    }

    /// Records that the checkpoints reflect the first `count` truncations.
    pub(super) fn mark_checkpointed(&self, count: u64) {
        self.checkpointed.fetch_max(count, Ordering::AcqRel);
    }

    /// Records the log end offset after a truncation.
    pub(super) fn record_end(&self, end: Offset) {
        self.lowest.fetch_min(end.0, Ordering::AcqRel);
    }

    /// Whether the log was truncated since the future replica was last aligned.
    pub(super) fn is_future_log_stale(&self) -> bool {
        self.lowest.load(Ordering::Acquire) != NOT_TRUNCATED
    }

    /// Returns the offset to which the future replica must be truncated, and resets it.
    pub(super) fn take_lowest_end(&self) -> Offset {
        Offset(self.lowest.swap(NOT_TRUNCATED, Ordering::AcqRel))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncation_is_pending_until_checkpointed() {
        let pending = PendingTruncation::default();
        assert_eq!(pending.uncheckpointed(), None);

        pending.run(|| assert!(pending.is_running() && pending.uncheckpointed().is_some()));
        assert!(!pending.is_running());

        let first = pending.uncheckpointed().expect("the log was truncated");
        pending.count();
        pending.mark_checkpointed(first);
        let second = pending.uncheckpointed().expect("the checkpoints were written before the second");

        pending.mark_checkpointed(second);
        pending.mark_checkpointed(first);
        assert_eq!(pending.uncheckpointed(), None, "an earlier checkpoint does not undo a later one");
    }

    #[test]
    fn a_future_replica_is_truncated_to_the_lowest_end() {
        let pending = PendingTruncation::default();
        assert!(!pending.is_future_log_stale());

        for end in [7, 3, 5] {
            pending.record_end(Offset(end));
        }
        assert!(pending.is_future_log_stale());
        assert_eq!(pending.take_lowest_end(), Offset(3));

        assert!(!pending.is_future_log_stale());
        assert_eq!(pending.take_lowest_end(), Offset(NOT_TRUNCATED));
    }
}
