//! When each current outage of a cluster began.

use ottla_api::reasons::Reason;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Identifies an outage. If any field changes, a new grace period starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutageKey {
    /// The reason for `Degraded`.
    pub reason: Reason,
    /// How long the outage may last before it is reported.
    pub grace: Duration,
    /// The broker that causes the outage. Each broker of a rolling restart gets its own grace period.
    pub broker: Option<i32>,
}

/// When the grace period of each outage ends.
#[derive(Debug, Default)]
pub struct Outages(BTreeMap<OutageKey, Instant>);

impl Outages {
    /// Replaces the tracked outages with `current`. Returns the remaining grace period of each, in the same
    /// order.
    pub fn track(&mut self, current: &[OutageKey], now: Instant) -> Vec<Duration> {
        self.0.retain(|key, _| current.contains(key));

        let deadlines = current.iter().map(|key| *self.0.entry(*key).or_insert(now + key.grace));
        deadlines.map(|deadline| deadline.saturating_duration_since(now)).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_api::reasons::cluster::PARTITIONS_OFFLINE;

    #[test]
    fn only_an_uninterrupted_outage_of_the_same_broker_uses_up_its_grace_period() {
        let mut outages = Outages::default();
        let start = Instant::now();
        let mut remaining = |broker, second| {
            let key = OutageKey {
                reason: PARTITIONS_OFFLINE,
                grace: Duration::from_secs(60),
                broker: Some(broker),
            };
            outages.track(&[key], start + Duration::from_secs(second))[0].as_secs()
        };

        assert_eq!(
            [remaining(0, 0), remaining(0, 50), remaining(1, 70), remaining(0, 80), remaining(0, 200)],
            [60, 10, 60, 60, 0]
        );
    }
}
