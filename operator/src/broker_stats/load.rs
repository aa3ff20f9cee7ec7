//! Turns the brokers' per-replica counters into moving averages per partition.

use crate::context::load::{BrokerSpace, ClusterLoad, PartitionLoad};
use ottla_client::admin::{FileSystemSpace, LoadReport, ReplicaLoad};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

const SAMPLES_PER_WINDOW: u32 = 15;

type Reports = BTreeMap<i32, LoadReport>;

/// The averages of one cluster.
#[derive(Debug, Default)]
pub struct LoadMeter {
    last: Option<(Instant, Reports)>,
    /// The time that the averages cover.
    covered_time: Duration,
    averages: ClusterLoad,
}

impl LoadMeter {
    /// Whether it is time for the next sample.
    pub fn is_due(&self, window: Duration, now: Instant) -> bool {
        self.last.as_ref().is_none_or(|(at, _)| now - *at >= window / SAMPLES_PER_WINDOW)
    }

    /// The averages, if they cover a full window and the last sample is at most one window old.
    pub fn averages(&self, window: Duration, now: Instant) -> Option<&ClusterLoad> {
        let is_recent = self.last.as_ref().is_some_and(|(at, _)| now - *at <= window);
        (is_recent && self.covered_time >= window).then_some(&self.averages)
    }

    /// Adds the reports of all brokers.
    pub fn sample(&mut self, reports: Reports, window: Duration, now: Instant) {
        match self.last.take().map(|(at, before)| (now - at, before)) {
            Some((elapsed, before)) if !elapsed.is_zero() && elapsed <= window => {
                self.covered_time = (self.covered_time + elapsed).min(window);
                let mut load = rates(&before, &reports, elapsed);
                self.blend(&mut load, elapsed);
                self.averages = load;
            }
            _ => *self = Self::default(),
        }

        self.last = Some((now, reports));
    }

    /// Replaces a sample with the new averages. A new partition starts at its size and without traffic.
    fn blend(&self, sample: &mut ClusterLoad, elapsed: Duration) {
        let weight = elapsed.as_millis();
        let total = self.covered_time.as_millis().max(1);
        let mix = |old: u64, new: u64| {
            let sum = u128::from(old) * total.saturating_sub(weight) + u128::from(new) * weight;
            u64::try_from(sum / total).unwrap_or(u64::MAX)
        };

        for (topic, partitions) in &mut sample.partitions {
            let topic_averages = self.averages.partitions.get(topic);
            for (index, new) in partitions {
                let initial_load = PartitionLoad { size: new.size, ..PartitionLoad::default() };
                let old = topic_averages.and_then(|loads| loads.get(index)).copied().unwrap_or(initial_load);
                *new = PartitionLoad {
                    size: mix(old.size, new.size),
                    rate_in: mix(old.rate_in, new.rate_in),
                    rate_out: mix(old.rate_out, new.rate_out),
                };
            }
        }
    }
}

/// Sums over the replicas, so that a partition keeps its rate when its leader changes.
fn rates(before: &Reports, after: &Reports, elapsed: Duration) -> ClusterLoad {
    let per_second =
        |bytes: u64| u64::try_from(u128::from(bytes) * 1000 / elapsed.as_millis().max(1)).unwrap_or(u64::MAX);
    // A counter starts again at zero when its broker restarts.
    let increase = |old: u64, new: u64| per_second(new.checked_sub(old).unwrap_or(new));

    let mut load = ClusterLoad::default();
    for (broker, report) in after {
        load.space.insert(*broker, space(&report.file_systems));
        for (topic, replicas) in &report.replicas {
            let earlier = before.get(broker).and_then(|report| report.replicas.get(topic));
            let partitions = load.partitions.entry(topic.clone()).or_default();
            for (index, new @ ReplicaLoad(size, bytes_in, bytes_out)) in replicas {
                let ReplicaLoad(_, old_in, old_out) =
                    earlier.and_then(|loads| loads.get(index)).unwrap_or(new);
                let sum = partitions.entry(*index).or_default();
                sum.size = sum.size.max(*size);
                sum.rate_in = sum.rate_in.saturating_add(increase(*old_in, *bytes_in));
                sum.rate_out = sum.rate_out.saturating_add(increase(*old_out, *bytes_out));
            }
        }
    }
    load
}

fn space(file_systems: &[FileSystemSpace]) -> BrokerSpace {
    let headroom =
        |disk: &FileSystemSpace| disk.usable.saturating_sub(disk.total / 100 * BrokerSpace::FREE_PERCENT);
    BrokerSpace {
        capacity: file_systems.iter().map(|disk| disk.total).fold(0, u64::saturating_add),
        headroom: file_systems.iter().map(headroom).min().unwrap_or_default(),
        file_systems: file_systems.len() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_secs(30);

    /// The size and bytes in of `orders-0` on brokers 0 and 1.
    fn reports(replicas: [(u64, u64); 2]) -> Reports {
        let report = |(size, bytes_in)| LoadReport {
            replicas: [("orders".to_owned(), [(0, ReplicaLoad(size, bytes_in, 2 * bytes_in))].into())].into(),
            file_systems: [900, 300].map(|usable| FileSystemSpace { total: 1000, usable }).into(),
            is_partial: false,
        };
        (0..).zip(replicas.map(report)).collect()
    }

    #[test]
    fn a_rate_survives_a_leader_change_and_a_restart() {
        let mut meter = LoadMeter::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let samples =
            [[(50, 7000), (50, 0)], [(50, 8000), (50, 0)], [(50, 8500), (9, 500)], [(50, 0), (9, 1500)]];
        for (seconds, sample) in [0, 10, 20, 30].into_iter().zip(samples) {
            assert_eq!(meter.averages(WINDOW, at(seconds)), None, "the window is not full");
            meter.sample(reports(sample), WINDOW, at(seconds));
        }
        let load = meter.averages(WINDOW, at(30)).unwrap();
        assert_eq!(load.partitions["orders"][&0], PartitionLoad { size: 50, rate_in: 100, rate_out: 200 });
        assert_eq!(load.space[&0], BrokerSpace { capacity: 2000, headroom: 50, file_systems: 2 });

        meter.sample(reports([(50, 0), (50, 1500)]), WINDOW, at(40));
        assert_eq!(meter.averages(WINDOW, at(40)).unwrap().partitions["orders"][&0].rate_in, 66);
        assert_eq!(meter.averages(WINDOW, at(71)), None, "too old");
        meter.sample(reports([(50, 0), (50, 1500)]), WINDOW, at(71));
        assert_eq!(meter.averages(WINDOW, at(71)), None, "after a gap, measuring starts again");
    }
}
