//! A level-triggered work queue, bounded by the number of clusters. A key is never reconciled concurrently
//! with itself. Triggers that arrive during its reconciliation are coalesced into one more run.

use kube::{Resource, ResourceExt};
use ottla_api::{
    conditions::Outcome,
    reasons::topic::{CLUSTER_NOT_FOUND, CLUSTER_NOT_READY},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Identifies a KafkaCluster, which may not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterKey {
    /// The KafkaCluster's namespace.
    pub namespace: String,
    /// The KafkaCluster's name.
    pub name: String,
}

impl ClusterKey {
    /// The name under which the cluster's backup is found.
    pub fn backup_name(&self) -> String {
        format!("{}.{}", self.namespace, self.name)
    }

    /// The key of a cluster resource.
    pub fn of(cluster: &impl Resource) -> Self {
        Self { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() }
    }

    /// The condition of a resource whose `spec.cluster` does not exist.
    pub fn not_found(&self) -> Outcome {
        let Self { namespace, name } = self;
        let message = format!("spec.cluster: KafkaCluster {name} does not exist in namespace {namespace}");
        Outcome::degraded(CLUSTER_NOT_FOUND, message, false)
    }

    /// Like `not_found`, for a `KafkaTopic` or `KafkaUser`, whose cluster can be in another namespace.
    pub fn not_found_for_member(&self) -> Outcome {
        let mut outcome = self.not_found();
        outcome.message.push_str(
            "; if it is in another namespace, create this resource again with that spec.clusterNamespace",
        );
        outcome
    }

    /// The condition of a resource that waits for its cluster. `state` is a phrase such as "is hibernated".
    pub fn not_ready(&self, state: &str) -> Outcome {
        Outcome::progressing(CLUSTER_NOT_READY, format!("KafkaCluster {} {state}", self.name))
    }

    /// The outcome for a resource that waits because the user has paused this cluster's reconciliation.
    pub fn paused(&self) -> Outcome {
        self.not_ready(&format!("is paused by the annotation {}", ottla_api::names::PAUSE_RECONCILIATION))
    }
}

/// The scheduled and running keys. Times are measured from an arbitrary fixed point.
#[derive(Debug, Default)]
pub struct ReconcileQueue {
    due: BTreeMap<ClusterKey, Duration>,
    running: BTreeSet<ClusterKey>,
}

impl ReconcileQueue {
    /// Schedules `key` for `at`, unless it is already scheduled earlier.
    pub fn add(&mut self, key: ClusterKey, at: Duration) {
        self.due.entry(key).and_modify(|due| *due = (*due).min(at)).or_insert(at);
    }

    /// Marks the most overdue key as running and returns it, unless `limit` keys are already running.
    pub fn start(&mut self, now: Duration, limit: usize) -> Option<ClusterKey> {
        if self.running.len() >= limit {
            return None;
        }

        let key = self.ready().filter(|(_, at)| **at <= now).min_by_key(|(_, at)| **at)?.0.clone();
        self.due.remove(&key);
        self.running.insert(key.clone());
        Some(key)
    }

    /// Marks the reconciliation of `key` as finished.
    pub fn finish(&mut self, key: &ClusterKey) {
        self.running.remove(key);
    }

    /// The earliest due time among the keys that are not running.
    pub fn next(&self) -> Option<Duration> {
        self.ready().map(|(_, at)| *at).min()
    }

    fn ready(&self) -> impl Iterator<Item = (&ClusterKey, &Duration)> {
        self.due.iter().filter(|(key, _)| !self.running.contains(*key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> ClusterKey {
        ClusterKey { namespace: "n".into(), name: name.into() }
    }

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn keeps_the_earliest_due_time() {
        let mut queue = ReconcileQueue::default();
        queue.add(key("a"), at(60));
        queue.add(key("a"), at(1));
        queue.add(key("a"), at(30));

        assert_eq!(queue.next(), Some(at(1)));
        assert_eq!(queue.start(at(0), 9), None);
        assert_eq!(queue.start(at(1), 9), Some(key("a")));
        assert_eq!(queue.next(), None);
    }

    #[test]
    fn defers_a_trigger_for_a_running_key() {
        let mut queue = ReconcileQueue::default();
        queue.add(key("a"), at(0));
        assert_eq!(queue.start(at(0), 9), Some(key("a")));

        queue.add(key("a"), at(1));
        assert_eq!((queue.next(), queue.start(at(5), 9)), (None, None));

        queue.finish(&key("a"));
        assert_eq!(queue.start(at(5), 9), Some(key("a")));
    }

    #[test]
    fn respects_the_limit_and_starts_the_most_overdue_key_first() {
        let mut queue = ReconcileQueue::default();
        queue.add(key("a"), at(2));
        queue.add(key("b"), at(1));

        assert_eq!(queue.start(at(9), 1), Some(key("b")));
        assert_eq!(queue.start(at(9), 1), None);

        queue.finish(&key("b"));
        assert_eq!(queue.start(at(9), 1), Some(key("a")));
    }
}
