//! The quorum's metrics. The controller thread publishes them after each step, so a scrape never waits for
//! that thread or its disk. Times are monotonic, in ms.

use std::collections::VecDeque;

use ottla_client::ConnectionTraffic;
use ottla_quorum::quorum::QuorumMetrics;

/// The period of rates and averages. Kafka's varies between 30 and 60 seconds.
const WINDOW_SECONDS: i64 = 60;

/// The metrics of this node's part in the metadata quorum.
#[derive(Clone, Copy, Debug)]
pub struct RaftMetrics {
    /// The node's state and totals.
    pub quorum: QuorumMetrics,
    /// Totals of the connections that this node opened to other quorum nodes.
    pub traffic: ConnectionTraffic,
    /// Records appended per second in the last minute.
    pub append_rate: f64,
    /// Records fetched per second in the last minute.
    pub fetch_rate: f64,
    /// The mean time to commit a write in the last minute. As in Kafka, it is NaN without a write.
    pub commit_latency_ms: f64,
}

/// Derives rates and latencies from successive [`QuorumMetrics`].
#[derive(Debug, Default)]
pub(crate) struct MetricsRecorder {
    latest: QuorumMetrics,
    pub(crate) traffic: ConnectionTraffic,
    /// The end offset and start time of each uncommitted write.
    uncommitted: VecDeque<(i64, i64)>,
    appended: WindowedSum,
    fetched: WindowedSum,
    commits: WindowedSum,
    commit_ms: WindowedSum,
}

impl MetricsRecorder {
    /// Records the state after a step that began at `start`. The appends of one step count as one write.
    pub(crate) fn record(&mut self, current: QuorumMetrics, is_leader: bool, start: i64, now: i64) {
        let appended = current.appended_records - self.latest.appended_records;
        self.appended.add(appended, now);
        self.fetched.add(current.fetched_records - self.latest.fetched_records, now);
        self.latest = current;

        if !is_leader {
            self.uncommitted.clear();
        } else if appended > 0 {
            self.uncommitted.push_back((current.log_end_offset, start));
        }

        let committed = self.uncommitted.partition_point(|(end, _)| *end <= current.high_watermark);
        for (_, written_at) in self.uncommitted.drain(..committed) {
            self.commits.add(1, now);
            self.commit_ms.add(now - written_at, now);
        }
    }

    pub(crate) fn read(&self, now: i64) -> RaftMetrics {
        RaftMetrics {
            quorum: self.latest,
            traffic: self.traffic,
            append_rate: self.appended.sum(now) / WINDOW_SECONDS as f64,
            fetch_rate: self.fetched.sum(now) / WINDOW_SECONDS as f64,
            commit_latency_ms: self.commit_ms.sum(now) / self.commits.sum(now),
        }
    }
}

/// The recent seconds, oldest first, each with the sum of its values.
#[derive(Debug, Default)]
struct WindowedSum(Vec<(i64, i64)>);

impl WindowedSum {
    fn add(&mut self, value: i64, now: i64) {
        let current = now / 1000;
        match self.0.last_mut() {
            Some((second, sum)) if *second == current => *sum += value,
            _ => {
                self.0.retain(|(second, _)| current - second < WINDOW_SECONDS);
                self.0.push((current, value));
            }
        }
    }

    fn sum(&self, now: i64) -> f64 {
        let recent = self.0.iter().filter(|(second, _)| now / 1000 - second < WINDOW_SECONDS);
        recent.map(|(_, sum)| sum).sum::<i64>() as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(records: i64, high_watermark: i64) -> QuorumMetrics {
        QuorumMetrics {
            appended_records: records,
            log_end_offset: records,
            high_watermark,
            ..Default::default()
        }
    }

    #[test]
    fn rates_and_latency_cover_the_last_minute() {
        let mut recorder = MetricsRecorder::default();
        recorder.record(written(60, 0), true, 1000, 1001);
        recorder.record(written(120, 60), true, 1008, 1010);
        recorder.record(written(120, 120), true, 1037, 1038);

        assert_eq!(recorder.read(60_000).append_rate, 2.0);
        assert_eq!(recorder.read(60_000).commit_latency_ms, 20.0);
        assert_eq!(recorder.read(61_000).append_rate, 0.0);
        assert!(recorder.read(61_000).commit_latency_ms.is_nan());
    }

    #[test]
    fn a_former_leader_reports_no_latency_for_its_uncommitted_writes() {
        let mut recorder = MetricsRecorder::default();
        recorder.record(written(5, 0), true, 0, 1);
        recorder.record(written(5, 5), false, 9000, 9001);

        assert!(recorder.read(9001).commit_latency_ms.is_nan());
    }
}
