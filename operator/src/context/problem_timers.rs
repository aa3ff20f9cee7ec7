//! Tracks how long each problem has lasted. Transient problems, such as those during a node restart, are not
//! reported, because people learn to ignore an alert that fires on every rollout.

use ottla_api::{
    conditions::ConditionType,
    reasons::{
        Reason,
        cluster::{
            ADDRESS_PENDING, BROKER_FENCED, BROKER_UNREACHED, CONTROLLERS_UNREACHABLE, PARTITIONS_OFFLINE,
            ROUTE_PENDING,
        },
    },
};
use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;

/// For nodes that are unreachable from the operator or from each other.
const UNREACHABLE_GRACE: Duration = Duration::from_secs(30);
/// Short, because clients block on partitions without a leader.
const OFFLINE_GRACE: Duration = Duration::from_secs(10);
/// A Gateway reports within seconds, unless its controller is restarting.
const ROUTE_GRACE: Duration = Duration::from_secs(120);
/// Provisioning a load balancer and its DNS record takes minutes.
const ADDRESS_GRACE: Duration = Duration::from_secs(300);

/// A condition type and reason.
type ProblemKey = (ConditionType, Reason);

/// When each problem of a cluster was first seen.
#[derive(Debug, Default)]
pub struct ProblemTimers(HashMap<ProblemKey, Instant>);

impl ProblemTimers {
    /// Records a problem. Returns whether it has lasted long enough to be reported.
    pub fn should_report(&mut self, problem: ProblemKey, now: Instant) -> bool {
        let since = *self.0.entry(problem).or_insert(now);
        now.duration_since(since) >= grace_period(problem.1)
    }

    /// Clears the problems of a condition that is healthy again.
    pub fn clear(&mut self, condition: ConditionType) {
        self.0.retain(|(condition_type, _), _| *condition_type != condition);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn grace_period(reason: Reason) -> Duration {
    match reason {
        CONTROLLERS_UNREACHABLE | BROKER_FENCED | BROKER_UNREACHED => UNREACHABLE_GRACE,
        PARTITIONS_OFFLINE => OFFLINE_GRACE,
        ROUTE_PENDING => ROUTE_GRACE,
        ADDRESS_PENDING => ADDRESS_GRACE,
        _ => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{context::ClusterStates, triggers::ClusterKey};
    use ottla_api::reasons::cluster::CONFIGURATION_REFUSED;

    #[test]
    fn does_not_report_transient_problems() {
        let states = ClusterStates::default();
        let start = Instant::now();
        let key = ClusterKey { namespace: "shop".to_owned(), name: "demo".to_owned() };
        let ready = ConditionType::Ready;
        let listeners = ConditionType::ListenersReady;
        let reports = |problem, second| {
            states.update(&key, |state| {
                state.problem_timers.should_report(problem, start + Duration::from_secs(second))
            })
        };

        let fenced = (ready, BROKER_FENCED);
        assert!(!reports(fenced, 0) && !reports(fenced, 29) && reports(fenced, 30));
        assert!(!reports((ready, PARTITIONS_OFFLINE), 30), "within its grace period");
        assert!(!reports((listeners, ADDRESS_PENDING), 30));
        assert!(reports((ready, CONFIGURATION_REFUSED), 30), "has no grace period");
        assert!(!reports((listeners, ROUTE_PENDING), 0) && reports((listeners, ROUTE_PENDING), 120));

        states.update(&key, |state| state.problem_timers.clear(ready));
        assert!(!reports(fenced, 31) && reports((listeners, ADDRESS_PENDING), 330));

        states.remove(&key);
        assert!(!reports((listeners, ADDRESS_PENDING), 331));
    }
}
