//! When each current outage of a cluster began.

use crate::triggers::ClusterKey;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Identifies an outage. If any field changes, a new grace period starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutageKey {
    /// The reason for `Degraded`.
    pub reason: &'static str,
    /// How long it may last before it is reported.
    pub grace: Duration,
    /// The broker that it waits for, so that consecutive restarts do not add up.
    pub broker: Option<i32>,
}

type Deadlines = BTreeMap<OutageKey, Instant>;

/// The ends of the grace periods, by cluster.
#[derive(Debug, Default)]
pub struct Outages(Mutex<HashMap<ClusterKey, Deadlines>>);

impl Outages {
    /// Replaces the cluster's outages. Returns the rest of each grace period, in the same order.
    pub fn track(&self, cluster: &ClusterKey, current: &[OutageKey], now: Instant) -> Vec<Duration> {
        let mut all = self.lock();
        let known = all.remove(cluster).unwrap_or_default();
        let deadline = |key: &OutageKey| known.get(key).copied().unwrap_or(now + key.grace);

        if !current.is_empty() {
            all.insert(cluster.clone(), current.iter().map(|it| (*it, deadline(it))).collect());
        }
        current.iter().map(|it| deadline(it).saturating_duration_since(now)).collect()
    }

    /// Drops the state of a deleted cluster.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.lock().remove(cluster);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ClusterKey, Deadlines>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_uninterrupted_outage_of_the_same_broker_uses_up_its_grace_period() {
        let outages = Outages::default();
        let cluster = ClusterKey { namespace: "shop".to_owned(), name: "demo".to_owned() };
        let start = Instant::now();
        let left = |broker, second| {
            let key = OutageKey {
                reason: "PartitionsOffline",
                grace: Duration::from_secs(60),
                broker: Some(broker),
            };
            outages.track(&cluster, &[key], start + Duration::from_secs(second))[0].as_secs()
        };

        assert_eq!([left(0, 0), left(0, 50), left(1, 70), left(0, 80), left(0, 200)], [60, 10, 60, 60, 0]);
    }
}
