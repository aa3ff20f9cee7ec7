//! Per-second and overall statistics of a load.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// One hour. Longer latencies are clamped to it.
const MAX_LATENCY_MICROS: u64 = 3_600_000_000;
/// The maximum number of per-second buckets. Later events are counted in the last bucket.
const MAX_SECONDS: usize = 24 * 3600;

/// Counts and latencies of a load. Times are nanoseconds since its start.
#[derive(Debug)]
pub struct Series {
    seconds: Vec<Second>,
    acknowledged: Histogram<u64>,
    delivered: Histogram<u64>,
    gaps: Gaps,
    /// Records scheduled before this time are excluded from the percentiles.
    measured_from: u64,
}

#[derive(Debug)]
struct Second {
    sent: u64,
    acked: u64,
    failed: u64,
    delivered: u64,
    latency: Histogram<u32>,
}

/// The statistics of one second. Latencies are in milliseconds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SecondStats {
    /// Seconds since the start.
    pub second: usize,
    /// Records scheduled in this second.
    pub sent: u64,
    /// Acknowledgments received in this second.
    pub acked: u64,
    /// Records that failed in this second.
    pub failed: u64,
    /// Records delivered in this second, summed over all groups.
    pub delivered: u64,
    /// The median latency of the records scheduled in this second.
    pub p50_ms: f64,
    /// Their p99 latency.
    pub p99_ms: f64,
    /// Their maximum latency.
    pub max_ms: f64,
}

/// Percentiles in milliseconds.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field names are self-explanatory")]
pub struct Percentiles {
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
    pub mean_ms: f64,
}

/// The longest intervals without an acknowledgment, in milliseconds.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct LongestGaps {
    /// Across all partitions.
    pub all_ms: f64,
    /// On a single partition, while it had a record outstanding.
    pub partition_ms: f64,
}

impl Series {
    /// Creates an empty series. Records scheduled before `measured_from` are excluded from the overall
    /// percentiles.
    #[must_use]
    pub fn new(partitions: usize, measured_from: Duration) -> Self {
        Self {
            seconds: Vec::new(),
            acknowledged: histogram(3),
            delivered: histogram(3),
            gaps: Gaps { last: 0, longest: 0, partitions: vec![(None, 0); partitions] },
            measured_from: nanoseconds(measured_from),
        }
    }

    /// Counts a record scheduled at `due`.
    pub fn record_send(&mut self, partition: i32, due: u64) {
        self.bucket_at(due).sent += 1;
        self.gaps.record_send(partition, due);
    }

    /// Counts a record scheduled at `due` and acknowledged at `now`.
    pub fn record_ack(&mut self, partition: i32, due: u64, now: u64) {
        let micros = now.saturating_sub(due) / 1000;
        self.bucket_at(now).acked += 1;
        // Cannot fail: the histogram grows as needed, and the value is bounded.
        let _ = self.bucket_at(due).latency.record(micros.min(MAX_LATENCY_MICROS));
        if due >= self.measured_from {
            self.acknowledged.saturating_record(micros);
        }

        self.gaps.record_ack(partition, now);
    }

    /// Counts a failed send.
    pub fn record_failure(&mut self, now: u64) {
        self.bucket_at(now).failed += 1;
    }

    /// Counts a record scheduled at `due` and delivered to a consumer at `now`.
    pub fn record_delivery(&mut self, due: u64, now: u64) {
        self.bucket_at(now).delivered += 1;
        if due >= self.measured_from {
            self.delivered.saturating_record(now.saturating_sub(due) / 1000);
        }
    }

    /// Latency from the scheduled send to the acknowledgment.
    #[must_use]
    pub fn latency(&self) -> Percentiles {
        percentiles(&self.acknowledged)
    }

    /// Latency from the scheduled send to delivery to a consumer.
    #[must_use]
    pub fn end_to_end(&self) -> Percentiles {
        percentiles(&self.delivered)
    }

    /// The longest acknowledgment gaps so far.
    #[must_use]
    pub fn gaps(&self) -> LongestGaps {
        self.gaps.longest()
    }

    /// One row per second.
    #[must_use]
    pub fn rows(&self) -> Vec<SecondStats> {
        self.seconds.iter().enumerate().map(|(second, counts)| counts.row(second)).collect()
    }

    fn bucket_at(&mut self, at: u64) -> &mut Second {
        let second = usize::try_from(at / 1_000_000_000).unwrap_or(MAX_SECONDS).min(MAX_SECONDS - 1);
        while self.seconds.len() <= second {
            self.seconds.push(Second {
                sent: 0,
                acked: 0,
                failed: 0,
                delivered: 0,
                latency: small_histogram(),
            });
        }

        self.seconds.get_mut(second).expect("the bucket was added above")
    }
}

impl Second {
    fn row(&self, second: usize) -> SecondStats {
        SecondStats {
            second,
            sent: self.sent,
            acked: self.acked,
            failed: self.failed,
            delivered: self.delivered,
            p50_ms: millis(self.latency.value_at_quantile(0.5)),
            p99_ms: millis(self.latency.value_at_quantile(0.99)),
            max_ms: millis(self.latency.max()),
        }
    }
}

/// Tracks intervals without an acknowledgment. A partition's gap counts only while it has a record
/// outstanding.
#[derive(Debug)]
struct Gaps {
    last: u64,
    longest: u64,
    /// For each partition: when its current gap started, and its longest gap.
    partitions: Vec<(Option<u64>, u64)>,
}

impl Gaps {
    fn record_send(&mut self, partition: i32, due: u64) {
        if let Some((since @ None, _)) = self.partition(partition) {
            *since = Some(due);
        }
    }

    fn record_ack(&mut self, partition: i32, now: u64) {
        self.longest = self.longest.max(now.saturating_sub(self.last));
        self.last = self.last.max(now);

        if let Some((since, longest)) = self.partition(partition) {
            *longest = (*longest).max(since.map_or(0, |since| now.saturating_sub(since)));
            *since = None;
        }
    }

    fn longest(&self) -> LongestGaps {
        let partition = self.partitions.iter().map(|(_, longest)| *longest).max().unwrap_or(0);
        LongestGaps { all_ms: millis(self.longest / 1000), partition_ms: millis(partition / 1000) }
    }

    fn partition(&mut self, partition: i32) -> Option<&mut (Option<u64>, u64)> {
        self.partitions.get_mut(usize::try_from(partition).ok()?)
    }
}

/// Nanoseconds of a duration.
#[must_use]
pub fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn histogram(digits: u8) -> Histogram<u64> {
    Histogram::new_with_bounds(1, MAX_LATENCY_MICROS, digits).expect("the bounds are valid")
}

/// A per-second histogram. It has two significant digits and grows on demand, to save memory.
fn small_histogram() -> Histogram<u32> {
    let mut histogram = Histogram::new(2).expect("two significant digits are valid");
    histogram.auto(true);
    histogram
}

fn percentiles(histogram: &Histogram<u64>) -> Percentiles {
    Percentiles {
        p50_ms: millis(histogram.value_at_quantile(0.5)),
        p99_ms: millis(histogram.value_at_quantile(0.99)),
        p999_ms: millis(histogram.value_at_quantile(0.999)),
        max_ms: millis(histogram.max()),
        mean_ms: (histogram.mean()).round() / 1000.0,
    }
}

fn millis(micros: u64) -> f64 {
    micros as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn latency_is_bucketed_by_send_time_and_acks_by_arrival_time() {
        let mut series = Series::new(1, Duration::ZERO);
        series.record_send(0, 900 * MS);
        series.record_ack(0, 900 * MS, 1900 * MS);

        let rows = series.rows();
        assert_eq!((rows[0].sent, rows[0].acked, rows[1].acked), (1, 0, 1));
        assert!((rows[0].max_ms - 1000.0).abs() < 10.0, "{rows:?}");
    }

    #[test]
    fn the_warm_up_is_not_in_the_percentiles() {
        let mut series = Series::new(1, Duration::from_secs(1));
        series.record_ack(0, 0, 500 * MS);
        series.record_ack(0, 1000 * MS, 1002 * MS);
        assert!((series.latency().max_ms - 2.0).abs() < 0.1, "{:?}", series.latency());
    }

    #[test]
    fn a_partition_gap_counts_only_while_a_record_is_outstanding() {
        let mut series = Series::new(2, Duration::ZERO);
        for (due, now) in [(0, 10), (10, 20), (20, 320), (320, 330)] {
            series.record_send(0, due * MS);
            series.record_ack(0, due * MS, now * MS);
        }
        series.record_send(1, 320 * MS);
        series.record_ack(1, 320 * MS, 350 * MS);

        let gaps = series.gaps();
        assert!((gaps.all_ms - 300.0).abs() < 1e-9 && (gaps.partition_ms - 300.0).abs() < 1e-9, "{gaps:?}");
    }
}
