//! The counters and gauges of tiered storage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_tiering::plan::LeaderView;

/// The per-topic counters.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the metrics have the descriptions")]
pub enum TieringCounter {
    CopyBytes,
    CopyRequests,
    CopyErrors,
    FetchBytes,
    FetchRequests,
    FetchErrors,
    DeleteRequests,
    DeleteErrors,
    BootstrapRequests,
    BootstrapErrors,
}

/// Shared by the partitions of a topic.
#[derive(Debug, Default, Clone)]
pub(super) struct TopicCounters(Arc<[AtomicU64; TieringCounter::BootstrapErrors as usize + 1]>);

impl TopicCounters {
    /// Returns the new count.
    pub(super) fn add(&self, counter: TieringCounter, amount: u64) -> u64 {
        self.0.get(counter as usize).map_or(0, |value| value.fetch_add(amount, Ordering::Relaxed) + amount)
    }

    /// Counts an error if `result` is one.
    pub(super) fn count_if_error<T, E>(&self, errors: TieringCounter, result: Result<T, E>) -> Result<T, E> {
        self.add(errors, result.is_err().into());
        result
    }
}

/// The state of a partition that this broker leads. On a follower, everything is 0.
#[derive(Debug, Default, Clone, Copy)]
pub struct LeaderStats {
    /// The number and the bytes of the closed segments that are not uploaded.
    pub copy_lag: (u64, u64),
    /// The number and the bytes of the remote segments that are due for deletion.
    pub delete_lag: (u64, u64),
    /// The number and the bytes of the readable remote segments.
    pub remote: (u64, u64),
    /// The total size in percent of `retention.bytes`, or 0 without that limit.
    pub retention_percent: u64,
    /// The size on disk in percent of `local.retention.bytes`, or 0 without that limit.
    pub local_retention_percent: u64,
}

impl LeaderStats {
    pub(super) fn of(view: &LeaderView, local_size: u64) -> Self {
        let percent = |size: u64, limit: i64| size.saturating_mul(100).checked_div(limit.try_into().ok()?);
        let add = |(count, bytes), size| (count + 1, bytes + size);
        Self {
            copy_lag: view.backlog().iter().map(|segment| segment.size).fold((0, 0), add),
            delete_lag: view.deletions().map(|segment| segment.size).fold((0, 0), add),
            retention_percent: percent(view.total_size(), view.config.retention_bytes).unwrap_or(0),
            local_retention_percent: view
                .config
                .tiering
                .and_then(|tiering| percent(local_size, tiering.local_retention_bytes))
                .unwrap_or(0),
            remote: view.remote.finished().map(|segment| segment.size).fold((0, 0), add),
        }
    }
}

/// A tiered topic on this broker.
#[derive(Debug, Default)]
pub struct TopicStats {
    pub(super) counters: TopicCounters,
    /// The partitions that this broker leads, by index.
    pub partitions: BTreeMap<i32, LeaderStats>,
    /// The bytes that followers here must keep although their leaders have uploaded them or later records.
    pub blocked_bytes: u64,
}

impl TopicStats {
    /// The value of a counter.
    pub fn count(&self, counter: TieringCounter) -> u64 {
        self.counters.add(counter, 0)
    }
}
