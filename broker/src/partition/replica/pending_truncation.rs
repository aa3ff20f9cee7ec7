//! State that must be updated after a log is truncated.
//!
//! - The checkpoints on disk may be beyond the new log end. Appends are rejected until they are rewritten:
//!   [`PendingTruncation::uncheckpointed`].
//! - A future replica in another directory may contain truncated records.
//!   [`PendingTruncation::take_lowest_end`] gives the offset to truncate it to.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use ottla_log::Offset;

/// The log was not truncated since the future replica was last aligned.
const NOT_CUT: i64 = i64::MAX;

/// Tracks the truncations that the checkpoints and a future replica do not reflect yet.
#[derive(Debug)]
pub(super) struct PendingTruncation {
    count: AtomicU64,
    /// Number of truncations that the checkpoints on disk reflect.
    noted: AtomicU64,
    is_under_way: AtomicBool,
    /// The lowest offset to which the log was truncated since the future replica was last aligned.
    lowest: AtomicI64,
}

impl Default for PendingTruncation {
    fn default() -> Self {
        Self {
            count: AtomicU64::new(0),
            noted: AtomicU64::new(0),
            is_under_way: AtomicBool::new(false),
            lowest: AtomicI64::new(NOT_CUT),
        }
    }
}

impl PendingTruncation {
    /// Counts a truncation. The checkpointed offsets may now be too high.
    pub(super) fn count(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
    }

    /// Counts and runs `truncate`, which blocks on the disk.
    pub(super) fn make<R>(&self, truncate: impl FnOnce() -> R) -> R {
        self.count();
        self.is_under_way.store(true, Ordering::Release);
        let result = truncate();
        self.is_under_way.store(false, Ordering::Release);
        result
    }

    /// Whether a truncation is running, which can hold the log's lock for a long time.
    pub(super) fn is_under_way(&self) -> bool {
        self.is_under_way.load(Ordering::Acquire)
    }

    /// The total number of truncations, or `None` if the checkpoints reflect all of them.
    pub(super) fn unnoted(&self) -> Option<u64> {
        let count = self.count.load(Ordering::Acquire);
        (count > self.noted.load(Ordering::Acquire)).then_some(count)
    }

    /// Records that the checkpoints reflect the first `count` truncations.
    pub(super) fn are_noted(&self, count: u64) {
        self.noted.fetch_max(count, Ordering::AcqRel);
    }

    /// Records the log end offset after a truncation.
    pub(super) fn reached(&self, end: Offset) {
        self.lowest.fetch_min(end.0, Ordering::AcqRel);
    }

    /// Whether the log was truncated since the future replica was last aligned.
    pub(super) fn outdate_copy(&self) -> bool {
        self.lowest.load(Ordering::Acquire) != NOT_CUT
    }

    /// Returns the offset to which the future replica must be truncated, and resets it.
    pub(super) fn fit_copy(&self) -> Offset {
        Offset(self.lowest.swap(NOT_CUT, Ordering::AcqRel))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncation_is_pending_until_checkpointed() {
        let pending = PendingTruncation::default();
        assert_eq!(pending.unnoted(), None);

        pending.make(|| assert!(pending.is_under_way() && pending.unnoted().is_some()));
        assert!(!pending.is_under_way());

        let first = pending.unnoted().expect("the log was truncated");
        pending.count();
        pending.are_noted(first);
        let second = pending.unnoted().expect("the checkpoints were written before the second");

        pending.are_noted(second);
        pending.are_noted(first);
        assert_eq!(pending.unnoted(), None, "an earlier checkpoint does not undo a later one");
    }

    #[test]
    fn a_future_replica_is_truncated_to_the_lowest_end() {
        let pending = PendingTruncation::default();
        assert!(!pending.outdate_copy());

        [7, 3, 5].into_iter().for_each(|end| pending.reached(Offset(end)));
        assert!(pending.outdate_copy());
        assert_eq!(pending.fit_copy(), Offset(3));

        assert!(!pending.outdate_copy());
        assert_eq!(pending.fit_copy(), Offset(NOT_CUT));
    }
}
