//! A partition's offsets, which are read without its lock.
//!
//! - log start ≤ high watermark ≤ log end, once a change to the log has been published.
//! - The high watermark is monotonic across threads. Only [`Bounds::truncate`] lowers it, when a follower
//!   truncates its log. That never happens while this broker leads.
//! - log start ≤ last stable offset ≤ high watermark.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_log::{LogView, Offset};

/// Sentinel for an unknown offset.
const UNKNOWN: i64 = -1;

#[derive(Debug)]
pub(super) struct Bounds {
    log_start: AtomicI64,
    log_end: AtomicI64,
    /// The end offset that this replica acknowledges for replication.
    acked_end: AtomicI64,
    high_watermark: AtomicI64,
    low_watermark: AtomicI64,
    /// First offset of the earliest open transaction, or `i64::MAX` if there is none.
    first_open_txn_offset: AtomicI64,
    /// Upper bound on the offsets of markers that ended a transaction. It never decreases.
    last_marker: AtomicI64,
}

/// The effect of a high watermark increase on the last stable offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LsoChange {
    /// It rises no further than the high watermark did.
    Follows,
    /// A transaction may have ended, which makes older records readable.
    MayJump,
    /// An open transaction blocks it.
    Blocked,
}

/// A consistent snapshot of the offsets that limit consumer reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadBounds {
    pub(super) high_watermark: Offset,
    pub(super) last_stable_offset: Offset,
}

impl Bounds {
    /// The high watermark starts at `checkpointed`, clamped to the log's range.
    pub(super) fn new(start: Offset, end: Offset, checkpointed: Offset) -> Self {
        Self {
            log_start: AtomicI64::new(start.0),
            log_end: AtomicI64::new(end.0),
            acked_end: AtomicI64::new(start.0),
            high_watermark: AtomicI64::new(checkpointed.clamp(start, end).0),
            low_watermark: AtomicI64::new(UNKNOWN),
            first_open_txn_offset: AtomicI64::new(i64::MAX),
            last_marker: AtomicI64::new(UNKNOWN),
        }
    }

    /// The first offset in the log.
    pub(super) fn log_start(&self) -> Offset {
        Offset(self.log_start.load(Ordering::Acquire))
    }

    /// The offset of the next record.
    pub(super) fn log_end(&self) -> Offset {
        Offset(self.log_end.load(Ordering::Acquire))
    }

    /// Publishes the log's start and end offsets.
    pub(super) fn set_log(&self, start: Offset, end: Offset) {
        self.log_start.store(start.0, Ordering::Release);
        self.log_end.store(end.0, Ordering::Release);
    }

    /// Publishes the log's transaction offsets. Call it before [`Self::set_log`], so that they are visible by
    /// the time the high watermark passes them.
    pub(super) fn set_transactions(&self, first_open: Option<Offset>, last_marker: Option<Offset>) {
        if let Some(marker) = last_marker {
            self.last_marker.fetch_max(marker.0, Ordering::AcqRel);
        }
        self.first_open_txn_offset.store(first_open.unwrap_or(Offset::MAX).0, Ordering::Release);
    }

    /// The effect on the last stable offset of raising the high watermark from `before`.
    pub(super) fn lso_change_since(&self, before: Offset) -> LsoChange {
        if self.last_marker.load(Ordering::Acquire) >= before.0 {
            LsoChange::MayJump
        } else if self.first_open_txn_offset.load(Ordering::Acquire) <= before.0 {
            LsoChange::Blocked
        } else {
            LsoChange::Follows
        }
    }

    /// The end offset that this replica acknowledges: the log end, or the end of the flushed data.
    pub(super) fn acked_end(&self) -> Offset {
        Offset(self.acked_end.load(Ordering::Acquire))
    }

    pub(super) fn set_acked_end(&self, end: Offset) {
        self.acked_end.store(end.0, Ordering::Release);
    }

    /// Consumers see nothing at or above it.
    pub(super) fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::Acquire))
    }

    /// Raises the high watermark to `to`. Returns whether it changed.
    pub(super) fn raise_high_watermark(&self, to: Offset) -> bool {
        self.high_watermark.fetch_max(to.0, Ordering::AcqRel) < to.0
    }

    /// Clamps the high watermark to a truncated log. Returns its previous value if that was above the new log
    /// end.
    pub(super) fn truncate(&self, start: Offset, end: Offset) -> Option<Offset> {
        let before = self.high_watermark();
        self.high_watermark.store(before.0.clamp(start.0, end.0), Ordering::Release);
        (before > end).then_some(before)
    }

    /// The current limits for consumer reads of `log`.
    pub(super) fn read_limits(&self, log: &LogView) -> ReadBounds {
        let high_watermark = self.high_watermark().min(log.end_offset());
        ReadBounds::new(high_watermark, log.first_unstable_offset(high_watermark))
    }

    /// Whether `offset` is in the log, and is certainly both the high watermark and the last stable offset.
    pub(super) fn is_stable_end(&self, offset: Offset) -> bool {
        offset == self.high_watermark()
            && (self.log_start()..=self.log_end()).contains(&offset)
            && self.last_marker.load(Ordering::Acquire) < offset.0
            && self.first_open_txn_offset.load(Ordering::Acquire) >= offset.0
    }

    /// The lowest log start offset of all live replicas, if known.
    pub(super) fn low_watermark(&self) -> Option<Offset> {
        Some(Offset(self.low_watermark.load(Ordering::Acquire))).filter(|low| low.0 != UNKNOWN)
    }

    /// Returns whether the low watermark changed.
    pub(super) fn set_low_watermark(&self, low: Option<Offset>) -> bool {
        let low = low.map_or(UNKNOWN, |low| low.0);
        self.low_watermark.swap(low, Ordering::AcqRel) != low
    }
}

impl ReadBounds {
    /// `first_unstable` is the first offset of the earliest transaction without a marker below the high
    /// watermark.
    fn new(high_watermark: Offset, first_unstable: Option<Offset>) -> Self {
        let last_stable_offset = first_unstable.map_or(high_watermark, |first| first.min(high_watermark));
        Self { high_watermark, last_stable_offset }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_high_watermark_begins_within_the_log() {
        for (checkpointed, expected) in [(0, 5), (7, 7), (99, 10)] {
            let bounds = Bounds::new(Offset(5), Offset(10), Offset(checkpointed));
            assert_eq!(bounds.high_watermark(), Offset(expected));
        }
    }

    #[test]
    fn the_low_watermark_is_unknown_until_set() {
        let bounds = Bounds::new(Offset(0), Offset(0), Offset(0));
        assert_eq!(bounds.low_watermark(), None);
        assert!(bounds.set_low_watermark(Some(Offset(0))) && !bounds.set_low_watermark(Some(Offset(0))));
        assert_eq!(bounds.low_watermark(), Some(Offset(0)));
        assert!(bounds.set_low_watermark(None));
    }

    proptest! {
        #[test]
        fn only_truncation_lowers_the_high_watermark(
            steps in prop::collection::vec((any::<bool>(), 0_i64..100), 1..50)
        ) {
            let bounds = Bounds::new(Offset(0), Offset(100), Offset(0));
            for (is_truncation, to) in steps {
                let before = bounds.high_watermark();
                if is_truncation {
                    let was_above = bounds.truncate(Offset(0), Offset(to));
                    prop_assert_eq!(was_above, (before > Offset(to)).then_some(before));
                    prop_assert_eq!(bounds.high_watermark(), before.min(Offset(to)));
                } else {
                    prop_assert_eq!(bounds.raise_high_watermark(Offset(to)), before < Offset(to));
                    prop_assert_eq!(bounds.high_watermark(), before.max(Offset(to)));
                }
            }
        }

        #[test]
        fn the_last_stable_offset_is_at_most_the_high_watermark(
            high_watermark in 0_i64..100, first_unstable in prop::option::of(0_i64..100)
        ) {
            let readable = ReadBounds::new(Offset(high_watermark), first_unstable.map(Offset));
            let expected = high_watermark.min(first_unstable.unwrap_or(i64::MAX));
            prop_assert_eq!(readable.last_stable_offset, Offset(expected));
        }
    }
}
