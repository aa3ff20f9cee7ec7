//! Derives a cluster's traffic rates from its brokers' counters.

use crate::context::stats::Rates;
use jiff::Timestamp;
use ottla_client::admin::ActivityReport;
use std::collections::BTreeMap;

/// Each broker's counters at the last poll: records in, bytes in, bytes out.
#[derive(Debug, Default)]
pub struct TrafficCounters {
    at: Timestamp,
    brokers: BTreeMap<i32, [u64; 3]>,
}

impl TrafficCounters {
    /// Returns the rates since the last poll, summed over the brokers that responded to both polls. `None` if
    /// there is no such broker.
    pub fn advance(&mut self, reports: &BTreeMap<i32, ActivityReport>, now: Timestamp) -> Option<Rates> {
        let brokers =
            reports.iter().map(|(id, report)| (*id, [report.records_in, report.bytes_in, report.bytes_out]));
        let before = std::mem::replace(self, Self { at: now, brokers: brokers.collect() });
        let ms =
            u64::try_from(now.as_millisecond() - before.at.as_millisecond()).ok().filter(|ms| *ms > 0)?;

        let pairs = self.brokers.iter().filter_map(|(id, new)| Some((before.brokers.get(id)?, new)));
        let mut sums = None;
        for (old, new) in pairs {
            for (sum, (old, new)) in sums.get_or_insert([0_u64; 3]).iter_mut().zip(old.iter().zip(new)) {
                // A broker that has restarted counts from 0.
                *sum = sum.saturating_add(new.checked_sub(*old).unwrap_or(*new));
            }
        }

        // Round up, so that very low traffic is not shown as zero.
        let [records_in, bytes_in, bytes_out] = sums?.map(|sum| sum.saturating_mul(1000).div_ceil(ms));
        Some(Rates { at: now.as_millisecond(), records_in, bytes_in, bytes_out })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_restarted_brokers_do_not_distort_the_rates() {
        let mut counters = TrafficCounters::default();
        let mut rates = |second, brokers: &[(i32, u64)]| {
            let activity = |n| ActivityReport {
                records_in: n,
                bytes_in: n * 2,
                bytes_out: n * 3,
                ..ActivityReport::default()
            };
            let reports = brokers.iter().map(|(id, count)| (*id, activity(*count))).collect();
            let rates = counters.advance(&reports, Timestamp::from_second(second).unwrap());
            rates.map(|rates| [rates.records_in, rates.bytes_in, rates.bytes_out])
        };

        assert_eq!(rates(10, &[(0, 1000)]), None);
        assert_eq!(rates(20, &[(0, 1100), (1, 9000)]), Some([10, 20, 30]));
        assert_eq!(rates(30, &[(0, 50), (1, 9100)]), Some([15, 30, 45]));
        assert_eq!(rates(40, &[]), None);
    }
}
