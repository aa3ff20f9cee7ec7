//! Checks the brokers' reported clocks and memory limits, without I/O.

use ottla_log::TimestampMs;

use crate::protocol::BrokerProbe;
use crate::time::{self, CLOCK_TOLERANCE_MS};

/// A restore's memory use as a multiple of the index size: two catalogs (index snapshots), the plan, its list
/// of requests, and one encoded copy.
pub(crate) const INDEX_COPIES: u64 = 5;
/// An index of this size encodes to about three quarters of the maximum object size.
const LARGE_INDEX_BYTES: u64 = 7 << 29;

/// The probe responses by broker ID.
#[derive(Default)]
pub(super) struct BrokerProbes(pub(super) Vec<(i32, BrokerProbe)>);

impl BrokerProbes {
    /// Returns `sent_at`, unless a majority of brokers agree on a time outside the probes' round trip. Both
    /// arguments are from the coordinator's clock.
    pub(super) fn agreed_time(&self, sent_at: TimestampMs, received_at: TimestampMs) -> TimestampMs {
        let mut times: Vec<_> = self.0.iter().map(|(_, probe)| probe.now).collect();
        times.sort_unstable();
        let median = times.get(times.len() / 2).copied().unwrap_or(sent_at);
        let is_clock_right = agree(median.min(received_at).max(sent_at), median);

        let votes = times.iter().filter(|time| agree(**time, median)).count();
        if votes >= 2 && 2 * votes > times.len() && !is_clock_right { median } else { sent_at }
    }

    pub(super) fn clock_problem(&self) -> Option<String> {
        let (behind, earliest) = self.0.iter().min_by_key(|(_, probe)| probe.now)?;
        let (ahead, latest) = self.0.iter().max_by_key(|(_, probe)| probe.now)?;
        (!agree(earliest.now, latest.now)).then(|| {
            let [earliest, latest] = [earliest.now, latest.now].map(time::format);
            format!(
                "the clock of broker {behind} shows {earliest}, and that of broker {ahead} {latest}: \
                 synchronize the clocks"
            )
        })
    }

    /// Any broker can become the coordinator or restore a topic, so the smallest one counts.
    pub(super) fn memory_problem(&self, index_bytes: u64) -> Option<String> {
        let fix = "shorten the retention of large topics, or add them to ottla.backup.exclude.topics";
        if index_bytes > LARGE_INDEX_BYTES {
            return Some(format!(
                "the backup's index of {} MiB is close to its limit: {fix}",
                index_bytes >> 20
            ));
        }

        let (memory, broker) =
            self.0.iter().filter_map(|(id, probe)| Some((probe.memory_bytes?, *id))).min()?;
        let needed = index_bytes.saturating_mul(INDEX_COPIES);
        (needed > memory / 2).then(|| {
            format!(
                "a restore can need {} MiB for the backup's index, which is over half of the {} MiB of \
                 broker {broker}: give the brokers more memory, {fix}",
                needed >> 20,
                memory >> 20
            )
        })
    }
}

fn agree(one: TimestampMs, other: TimestampMs) -> bool {
    one.0.abs_diff(other.0) <= CLOCK_TOLERANCE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: TimestampMs = TimestampMs(1_000_000);
    const WRONG: TimestampMs = TimestampMs(9_000_000);

    fn clocks(times: &[TimestampMs]) -> BrokerProbes {
        BrokerProbes(
            (1..).zip(times.iter().map(|time| BrokerProbe { now: *time, memory_bytes: None })).collect(),
        )
    }

    #[test]
    fn only_a_majority_overrules_the_coordinators_clock() {
        assert_eq!(clocks(&[WRONG, RIGHT, RIGHT]).agreed_time(WRONG, WRONG), RIGHT);
        for times in [&[][..], &[WRONG], &[RIGHT, WRONG], &[RIGHT, RIGHT, WRONG]] {
            assert_eq!(clocks(times).agreed_time(RIGHT, RIGHT), RIGHT);
        }
    }

    #[test]
    fn a_coordinator_that_is_paused_during_the_probes_keeps_the_time_of_its_sample() {
        let resumed_at = TimestampMs(RIGHT.0 + 300_000);
        for probed_at in [RIGHT, resumed_at] {
            assert_eq!(clocks(&[probed_at; 3]).agreed_time(RIGHT, resumed_at), RIGHT);
        }
    }

    #[test]
    fn clock_skew_is_reported_with_the_broker_id() {
        assert_eq!(clocks(&[RIGHT, RIGHT]).clock_problem(), None);
        assert!(clocks(&[RIGHT, RIGHT, WRONG]).clock_problem().unwrap().contains("broker 3"));
    }
}
