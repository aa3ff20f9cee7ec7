//! Detects that the leader of a `__remote_log_metadata` partition is not deleting the segments of deleted
//! topics.
//!
//! An Apache Kafka broker never does: it deletes only the segments of partitions that it led itself.

use std::time::Duration;

use ottla_common::clock::Millis;

/// A healthy leader makes progress within this many task intervals.
const GRACE_INTERVALS: u32 = 10;
const MIN_GRACE: Duration = Duration::from_secs(30);

/// Tracks deletion progress on a broker that consumes the metadata partition but does not lead it.
#[derive(Debug, Default)]
pub(super) struct CleanupWatch {
    undeleted_bytes: u64,
    waiting_since: Option<Millis>,
}

impl CleanupWatch {
    /// Records the backlog, and returns whether this broker should delete it.
    pub(super) fn is_overdue(&mut self, undeleted_bytes: u64, task_interval: Duration, now: Millis) -> bool {
        if undeleted_bytes < self.undeleted_bytes {
            self.waiting_since = None;
        }
        self.undeleted_bytes = undeleted_bytes;

        let grace = task_interval.saturating_mul(GRACE_INTERVALS).max(MIN_GRACE);
        let grace_ms = i64::try_from(grace.as_millis()).unwrap_or(i64::MAX);
        undeleted_bytes > 0 && now.since(*self.waiting_since.get_or_insert(now)) >= grace_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_overdue_once_it_has_not_shrunk_for_ten_intervals() {
        let mut watch = CleanupWatch::default();
        let mut is_overdue =
            |seconds: i64, bytes| watch.is_overdue(bytes, Duration::from_secs(30), Millis(seconds * 1000));

        assert!(!is_overdue(0, 0));
        assert!(!is_overdue(1000, 100));
        assert!(!is_overdue(1300, 50), "the leader makes progress");
        assert!(!is_overdue(1599, 80));
        assert!(is_overdue(1600, 90), "more deleted topics are no progress");
        assert!(!is_overdue(2000, 0));
    }
}
