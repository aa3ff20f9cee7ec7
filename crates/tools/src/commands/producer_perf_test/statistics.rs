//! Throughput and latency statistics for `kafka-producer-perf-test`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use crate::output::Output;

/// Statistics of the records acknowledged since `started_at`.
pub struct Statistics {
    pub started_at: Instant,
    bytes: u64,
    /// A histogram: the number of records for each latency in milliseconds.
    latencies: BTreeMap<u64, u64>,
}

impl Statistics {
    pub fn new(started_at: Instant) -> Self {
        Self { started_at, bytes: 0, latencies: BTreeMap::new() }
    }

    pub fn record(&mut self, bytes: usize, latency: Duration) {
        self.bytes += bytes as u64;
        *self.latencies.entry(latency.as_secs() * 1000 + u64::from(latency.subsec_millis())).or_default() +=
            1;
    }

    /// Returns the record count, and records/s, MiB/s, mean latency and maximum latency.
    fn summary(&self, now: Instant) -> (u64, [f64; 4]) {
        let count = self.latencies.values().sum::<u64>();
        let seconds = (now - self.started_at).as_secs_f64();
        let total: u64 = self.latencies.iter().map(|(ms, count)| ms * count).sum();
        let max_latency = self.latencies.keys().last().copied().unwrap_or_default();

        (
            count,
            [
                count as f64 / seconds,
                self.bytes as f64 / seconds / 1_048_576.0,
                total as f64 / count as f64,
                max_latency as f64,
            ],
        )
    }

    /// Returns the latency at a quantile, which is given in thousandths.
    fn percentile(&self, count: u64, per_mille: u64) -> u64 {
        let mut seen = 0;
        let reaches = |(_, bucket_count): &(&u64, &u64)| {
            seen += **bucket_count;
            seen > count * per_mille / 1000
        };
        self.latencies.iter().find(reaches).map_or(0, |(ms, _)| *ms)
    }

    pub fn show_window(&self, now: Instant, out: Output) {
        let (count, [rate, mib, mean, max_latency]) = self.summary(now);
        let json = json!({"of": "window", "records": count, "recordsPerSecond": rate, "mibPerSecond": mib, "avgMs": mean, "maxMs": max_latency});
        out.result(&json, format!("{count} records sent, {rate:.1} records/sec ({mib:.2} MB/sec), {mean:.1} ms avg latency, {max_latency:.1} ms max latency."));
    }

    pub fn show_total(&self, is_steady: bool, now: Instant, out: Output) {
        let (count, [rate, mib, mean, max_latency]) = self.summary(now);
        let [p50, p95, p99, p999] = [500, 950, 990, 999].map(|per_mille| self.percentile(count, per_mille));

        let json = json!({
            "of": if is_steady { "steady state" } else { "all" }, "records": count, "recordsPerSecond": rate, "mibPerSecond": mib,
            "avgMs": mean, "maxMs": max_latency, "p50Ms": p50, "p95Ms": p95, "p99Ms": p99, "p999Ms": p999,
        });
        let label = if is_steady { " steady state" } else { "" };
        let text = format!(
            "{count}{label} records sent, {rate:.6} records/sec ({mib:.2} MB/sec), {mean:.2} ms avg latency, {max_latency:.2} ms max latency, \
             {p50} ms 50th, {p95} ms 95th, {p99} ms 99th, {p999} ms 99.9th."
        );
        out.result(&json, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_count_every_record() {
        let mut statistics = Statistics::new(Instant::now());
        (0..1000).for_each(|ms| statistics.record(1, Duration::from_millis(ms)));
        assert_eq!([500, 999].map(|per_mille| statistics.percentile(1000, per_mille)), [500, 999]);
    }
}
