//! Selects the next log to compact.

use crate::types::Offset;

/// The cleanable range of a log and its urgency (Kafka's `LogToClean`).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanableRange {
    /// The first offset that has not been compacted.
    pub first_dirty: Offset,
    /// Base of the first segment that must not be cleaned.
    pub first_uncleanable: Offset,
    /// Bytes of the segments below `first_dirty`.
    pub clean_bytes: u64,
    /// Bytes from `first_dirty` to `first_uncleanable`.
    pub dirty_bytes: u64,
    /// How long the oldest dirty record has waited beyond `max.compaction.lag.ms`, in ms; 0 if none has.
    pub overdue_ms: i64,
    /// `min.cleanable.dirty.ratio`.
    pub min_ratio: f64,
    /// Whether the last run stopped within a segment, because its offset map was full.
    pub is_unfinished: bool,
}

impl CleanableRange {
    /// The dirty ratio, from 0 to 1: dirty bytes divided by clean plus dirty bytes.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "an approximate ratio is enough")]
    pub fn dirty_ratio(&self) -> f64 {
        let total = self.clean_bytes.saturating_add(self.dirty_bytes);
        if total == 0 { 0.0 } else { self.dirty_bytes as f64 / total as f64 }
    }

    /// Whether the dirty ratio or the maximum compaction lag is exceeded, or the last run is unfinished. So
    /// the size of the offset map decides only how many runs it takes, not how much is compacted.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.dirty_bytes > 0
            && (self.is_unfinished || self.overdue_ms > 0 || self.dirty_ratio() > self.min_ratio)
    }
}

/// The log with the highest dirty ratio among those that are due.
pub fn filthiest<T>(logs: impl IntoIterator<Item = (T, CleanableRange)>) -> Option<(T, CleanableRange)> {
    let due = logs.into_iter().filter(|(_, cleanable)| cleanable.is_due());
    due.max_by(|(_, a), (_, b)| a.dirty_ratio().total_cmp(&b.dirty_ratio()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cleanable(clean_bytes: u64, dirty_bytes: u64) -> CleanableRange {
        CleanableRange {
            first_dirty: Offset(10),
            first_uncleanable: Offset(20),
            clean_bytes,
            dirty_bytes,
            overdue_ms: 0,
            min_ratio: 0.5,
            is_unfinished: false,
        }
    }

    #[test]
    fn selects_the_dirtiest_log_and_includes_overdue_logs() {
        let a = cleanable(100, 100);
        assert!(!a.is_due(), "the ratio must be exceeded");

        let b = cleanable(100, 150);
        let c = cleanable(100, 300);
        let chosen = filthiest([("a", a), ("b", b), ("c", c)]).unwrap();
        assert_eq!((chosen.0, chosen.1.dirty_ratio()), ("c", 0.75));

        let overdue = CleanableRange { overdue_ms: 1, ..a };
        assert_eq!(filthiest([("a", overdue)]).unwrap().0, "a");

        let nothing = CleanableRange { overdue_ms: 1, min_ratio: 0.0, ..cleanable(100, 0) };
        assert!(filthiest([("a", a), ("b", nothing), ("c", cleanable(0, 0))]).is_none());
    }
}
