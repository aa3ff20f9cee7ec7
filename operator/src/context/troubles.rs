//! Tracks how long each problem has lasted. Transient problems, such as those during a node restart, are not
//! reported, because people learn to ignore an alert that fires on every rollout.

use ottla_api::conditions::ConditionType;
use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;

/// For nodes that are unreachable from the operator or from each other.
const PASSING: Duration = Duration::from_secs(30);
/// Short, because clients block on partitions without a leader.
const SHORT: Duration = Duration::from_secs(10);
/// A Gateway reports within seconds, unless its controller is restarting.
const ROUTE: Duration = Duration::from_secs(120);
/// Provisioning a load balancer and its DNS record takes minutes.
const LONG: Duration = Duration::from_secs(300);

/// A condition type and reason.
type Trouble = (ConditionType, &'static str);

/// When each problem of a cluster was first seen.
#[derive(Debug, Default)]
pub struct Troubles(HashMap<Trouble, Instant>);

impl Troubles {
    /// Records a problem. Returns whether it has lasted long enough to be reported.
    pub fn lasts(&mut self, trouble: Trouble, now: Instant) -> bool {
        let since = *self.0.entry(trouble).or_insert(now);
        now.duration_since(since) >= patience(trouble.1)
    }

    /// Clears the problems of a condition that is healthy again.
    pub fn clear(&mut self, condition: ConditionType) {
        self.0.retain(|(about, _), _| *about != condition);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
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
    use crate::{context::ClusterStates, triggers::ClusterKey};

    #[test]
    fn what_passes_is_not_told() {
        let states = ClusterStates::default();
        let start = Instant::now();
        let key = ClusterKey { namespace: "shop".to_owned(), name: "demo".to_owned() };
        let ready = ConditionType::Ready;
        let listeners = ConditionType::ListenersReady;
        let lasts = |trouble, second| {
            states.update(&key, |it| it.troubles.lasts(trouble, start + Duration::from_secs(second)))
        };

        let fenced = (ready, "BrokerFenced");
        assert!(!lasts(fenced, 0) && !lasts(fenced, 29) && lasts(fenced, 30));
        assert!(!lasts((ready, "PartitionsOffline"), 30), "that has only begun");
        assert!(!lasts((listeners, "AddressPending"), 30));
        assert!(lasts((ready, "ConfigurationRefused"), 30), "that does not go by itself");
        assert!(!lasts((listeners, "RoutePending"), 0) && lasts((listeners, "RoutePending"), 120));

        states.update(&key, |it| it.troubles.clear(ready));
        assert!(!lasts(fenced, 31) && lasts((listeners, "AddressPending"), 330));

        states.remove(&key);
        assert!(!lasts((listeners, "AddressPending"), 331));
    }
}
