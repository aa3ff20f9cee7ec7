//! Since when something is wrong. What is over by itself within seconds, as while nodes stop and start, is
//! told to nobody: an alarm that comes with every rollout is one that people learn to overlook.

use crate::triggers::ClusterKey;
use ottla_api::conditions::ConditionType;
use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Nodes that do not answer, or do not hear each other.
const PASSING: Duration = Duration::from_secs(30);
/// Partitions without a leader, which clients wait for.
const SHORT: Duration = Duration::from_secs(10);
/// A Gateway reports within seconds, unless its controller is restarting.
const ROUTE: Duration = Duration::from_secs(120);
/// Load balancers take minutes, and DNS after them.
const LONG: Duration = Duration::from_secs(300);

/// What a condition says, and for which reason.
type Trouble = (ConditionType, &'static str);

/// By cluster.
#[derive(Debug, Default)]
pub struct Troubles(Mutex<HashMap<ClusterKey, HashMap<Trouble, Instant>>>);

impl Troubles {
    /// Whether this has been wrong for so long that somebody has to know.
    pub fn lasts(&self, cluster: &ClusterKey, trouble: Trouble, now: Instant) -> bool {
        let mut all = self.lock();
        let since = *all.entry(cluster.clone()).or_default().entry(trouble).or_insert(now);
        now.duration_since(since) >= patience(trouble.1)
    }

    /// Nothing keeps this condition from holding any more.
    pub fn are_over(&self, cluster: &ClusterKey, condition: ConditionType) {
        if let Some(all) = self.lock().get_mut(cluster) {
            all.retain(|(about, _), _| *about != condition);
        }
    }

    /// The cluster is gone.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.lock().remove(cluster);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ClusterKey, HashMap<Trouble, Instant>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn patience(reason: &str) -> Duration {
    match reason {
        "ControllersUnreachable" | "BrokerFenced" | "BrokerUnreached" => PASSING,
        "PartitionsOffline" => SHORT,
        "RoutePending" => ROUTE,
        "AddressPending" => LONG,
        _ => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_passes_is_not_told() {
        let troubles = Troubles::default();
        let start = Instant::now();
        let key = ClusterKey { namespace: "shop".to_owned(), name: "demo".to_owned() };
        let ready = ConditionType::Ready;
        let listeners = ConditionType::ListenersReady;
        let lasts = |trouble, second| troubles.lasts(&key, trouble, start + Duration::from_secs(second));
        let fenced = (ready, "BrokerFenced");
        assert!(!lasts(fenced, 0) && !lasts(fenced, 29) && lasts(fenced, 30));
        assert!(!lasts((ready, "PartitionsOffline"), 30), "that has only begun");
        assert!(!lasts((listeners, "AddressPending"), 30));
        assert!(lasts((ready, "ConfigurationRefused"), 30), "that does not go by itself");
        assert!(!lasts((listeners, "RoutePending"), 0) && lasts((listeners, "RoutePending"), 120));
        troubles.are_over(&key, ready);
        assert!(!lasts(fenced, 31) && lasts((listeners, "AddressPending"), 330));
        troubles.forget(&key);
        assert!(!lasts((listeners, "AddressPending"), 331));
    }
}
