//! The log cleaner's metrics (`kafka.log:type=LogCleaner` and `LogCleanerManager`).

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::{self, Millis};
use ottla_log::cleaner::{CleanableRange, CleaningStats};

use super::LogCleaner;
use crate::partition::Partition;

/// Statistics of a thread's last cleaning run.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LastRun {
    buffer_percent: i64,
    recopy_percent: i64,
    seconds: i64,
}

impl LastRun {
    pub(super) fn new(cleaned: &CleaningStats, elapsed: Duration) -> Self {
        let recopied = cleaned.bytes_after.saturating_mul(100) / cleaned.bytes_read.max(1);
        Self {
            buffer_percent: percent(cleaned.map_utilization),
            recopy_percent: i64::try_from(recopied).unwrap_or(i64::MAX),
            seconds: i64::try_from(elapsed.as_secs()).unwrap_or(i64::MAX),
        }
    }
}

/// Statistics of the last scan of a disk's logs.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastScan {
    at: Millis,
    dirty_percent: i64,
    overdue_seconds: i64,
}

impl LastScan {
    pub(super) fn new(at: Millis) -> Self {
        Self { at, dirty_percent: 0, overdue_seconds: 0 }
    }

    fn worst(self, other: Self) -> Self {
        Self {
            at: self.at.min(other.at),
            dirty_percent: self.dirty_percent.max(other.dirty_percent),
            overdue_seconds: self.overdue_seconds.max(other.overdue_seconds),
        }
    }

    pub(super) fn record(&mut self, cleanable: &CleanableRange) {
        self.dirty_percent = self.dirty_percent.max(percent(cleanable.dirty_ratio()));
        self.overdue_seconds = self.overdue_seconds.max(cleanable.overdue_ms / 1000);
    }
}

/// The name, help text and value of a gauge.
pub type CleanerMetric = (&'static str, &'static str, i64);

/// Totals for the uncleanable partitions of a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uncleanable {
    /// The log directory.
    pub directory: String,
    /// The number of partitions.
    pub partitions: i64,
    /// The total size of their logs.
    pub bytes: i64,
}

impl LogCleaner {
    /// Returns the cleaner's gauges, under the names that the JMX exporter uses.
    pub fn metrics(&self) -> Vec<CleanerMetric> {
        let runs = self.last_runs.lock();
        let max_of = |field: fn(&LastRun) -> i64| runs.iter().map(field).max().unwrap_or(0);
        let scans = self.disks.iter().map(|disk| *disk.last_scan.lock());
        let scan = scans.fold(LastScan::new(clock::monotonic()), LastScan::worst);
        let dead = self.threads.lock().iter().filter(|thread| thread.is_finished()).count();

        vec![
            (
                "kafka_log_logcleaner_max_buffer_utilization_percent",
                "Maximum offset map utilization in the last log cleaner run, in percent",
                max_of(|run| run.buffer_percent),
            ),
            (
                "kafka_log_logcleaner_cleaner_recopy_percent",
                "Bytes written as a percentage of bytes read in the last log cleaner run",
                max_of(|run| run.recopy_percent),
            ),
            (
                "kafka_log_logcleaner_max_clean_time_secs",
                "Duration of the last log cleaner run, in seconds",
                max_of(|run| run.seconds),
            ),
            (
                "kafka_log_logcleaner_max_compaction_delay_secs",
                "Longest compaction delay beyond max.compaction.lag.ms, in seconds",
                scan.overdue_seconds,
            ),
            (
                "kafka_log_logcleaner_deadthreadcount",
                "Log cleaner threads that died",
                i64::try_from(dead).unwrap_or(i64::MAX),
            ),
            (
                "kafka_log_logcleanermanager_max_dirty_percent",
                "Dirty ratio of the dirtiest log, in percent",
                scan.dirty_percent,
            ),
            (
                "kafka_log_logcleanermanager_time_since_last_run_ms",
                "Time since the log cleaner last checked all logs, in milliseconds",
                clock::monotonic().since(scan.at),
            ),
        ]
    }

    /// Totals of uncleanable partitions, by log directory.
    pub fn uncleanable(&self) -> Vec<Uncleanable> {
        let all = self.partitions.all();
        let in_directory = |directory: &Arc<crate::partition::LogDirectory>| {
            let is_counted = |partition: &&Arc<Partition>| {
                partition.is_uncleanable() && Arc::ptr_eq(&partition.directory(), directory)
            };
            let sizes: Vec<_> = all.iter().filter(is_counted).map(|partition| partition.size()).collect();
            Uncleanable {
                directory: directory.path().display().to_string(),
                partitions: i64::try_from(sizes.len()).unwrap_or(i64::MAX),
                bytes: i64::try_from(sizes.iter().sum::<u64>()).unwrap_or(i64::MAX),
            }
        };

        self.partitions.directories().iter().map(in_directory).collect()
    }
}

#[expect(clippy::cast_possible_truncation, reason = "0 to 100")]
fn percent(ratio: f64) -> i64 {
    (ratio * 100.0) as i64
}
