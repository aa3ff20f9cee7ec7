//! Retry delays after failed reconciliations.

use super::RECONCILE_DEADLINE;
use crate::triggers::ClusterKey;
use parking_lot::Mutex;
use std::{collections::HashMap, fmt, time::Duration};
use tokio::time::Instant;

/// The kind of resource whose reconciliation is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BackoffKind {
    /// `KafkaCluster`.
    Cluster,
    /// `KafkaTopic`.
    Topic,
    /// `KafkaUser`.
    User,
    /// `KafkaTenant`.
    Tenant,
}

impl BackoffKind {
    fn name(self) -> &'static str {
        match self {
            Self::Cluster => "KafkaCluster",
            Self::Topic => "KafkaTopic",
            Self::User => "KafkaUser",
            Self::Tenant => "KafkaTenant",
        }
    }
}

/// Identifies the reconciliation of one kind of resource for one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BackoffKey {
    kind: BackoffKind,
    cluster: ClusterKey,
}

impl BackoffKey {
    /// The key for the resources of `kind` that belong to `cluster`.
    pub fn new(kind: BackoffKind, cluster: &ClusterKey) -> Self {
        Self { kind, cluster: cluster.clone() }
    }
}

impl fmt::Display for BackoffKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.kind.name(), self.cluster.namespace, self.cluster.name)
    }
}

/// Exponential delays by key, with jitter.
#[derive(Debug, Default)]
pub struct Backoff(Mutex<HashMap<BackoffKey, Failures>>);

/// Consecutive failures.
#[derive(Debug)]
struct Failures {
    count: u32,
    since: Instant,
    latest: Instant,
}

impl Backoff {
    const INITIAL_DELAY: Duration = Duration::from_millis(500);
    /// Kept short, because the cause of a failure can disappear without a watch event.
    const MAX_DELAY: Duration = Duration::from_secs(10);
    /// A reconciliation that is still being retried fails again within this time.
    const MAX_IDLE: Duration = RECONCILE_DEADLINE.saturating_mul(2);

    /// The delay after one more failure of `key`.
    pub fn failed(&self, key: &BackoffKey) -> Duration {
        let mut all = self.0.lock();
        let now = Instant::now();
        let first = || Failures { count: 0, since: now, latest: now };
        let failures = all.entry(key.clone()).or_insert_with(first);
        failures.count = failures.count.saturating_add(1);
        failures.latest = now;
        delay(failures.count, crate::ids::jitter())
    }

    /// How long `key` has failed continuously. The failure count does not show this, because watch events
    /// trigger early retries.
    pub fn failing_for(&self, key: &BackoffKey) -> Duration {
        let all = self.0.lock();
        all.get(key).map_or(Duration::ZERO, |failures| failures.since.elapsed())
    }

    /// Resets the backoff of `key`.
    pub fn succeeded(&self, key: &BackoffKey) {
        self.0.lock().remove(key);
    }

    pub(super) fn remove_cluster(&self, cluster: &ClusterKey) {
        self.0.lock().retain(|key, _| key.cluster != *cluster);
    }

    /// Drops the entries of missing clusters. Topics, users and tenants are also reconciled without their
    /// cluster, so their entries stay while they are being retried.
    pub(super) fn retain_clusters(&self, exists: impl Fn(&ClusterKey) -> bool) {
        self.0.lock().retain(|key, failures| {
            let is_retried = key.kind != BackoffKind::Cluster && failures.latest.elapsed() < Self::MAX_IDLE;
            is_retried || exists(&key.cluster)
        });
    }
}

/// Delay after the `attempt`th failure in a row (from 1); `jitter` in 0..256 spreads it over the upper half.
fn delay(attempt: u32, jitter: u8) -> Duration {
    let doubled =
        Backoff::INITIAL_DELAY.saturating_mul(1 << attempt.saturating_sub(1).min(16)).min(Backoff::MAX_DELAY);
    doubled / 2 + doubled / 2 * u32::from(jitter) / 255
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> BackoffKey {
        BackoffKey::new(
            BackoffKind::Topic,
            &ClusterKey { namespace: "shop".to_owned(), name: name.to_owned() },
        )
    }

    #[tokio::test(start_paused = true)]
    async fn topics_of_a_missing_cluster_keep_their_backoff_while_they_are_retried() {
        let backoff = Backoff::default();
        backoff.failed(&key("retried"));
        backoff.failed(&key("idle"));
        tokio::time::advance(Backoff::MAX_IDLE).await;
        backoff.failed(&key("retried"));

        backoff.retain_clusters(|_| false);

        assert_eq!(backoff.failing_for(&key("retried")), Backoff::MAX_IDLE);
        assert_eq!(backoff.failing_for(&key("idle")), Duration::ZERO);
    }

    #[test]
    fn delays_double_up_to_a_bound() {
        let all: Vec<_> = (1..20).map(|attempt| delay(attempt, 255)).collect();
        assert!(all.is_sorted());
        assert_eq!(all.first(), Some(&Duration::from_millis(500)));
        assert_eq!(all.last(), Some(&Backoff::MAX_DELAY));
        assert_eq!(delay(3, 0), Duration::from_secs(1));
    }

    #[test]
    fn success_resets_the_backoff() {
        let backoff = Backoff::default();
        for _ in 0..10 {
            backoff.failed(&key("a"));
        }
        assert!(backoff.failed(&key("a")) >= Backoff::MAX_DELAY / 2);
        assert!(backoff.failed(&key("b")) < Duration::from_secs(1));

        backoff.succeeded(&key("a"));
        assert!(backoff.failed(&key("a")) < Duration::from_secs(1));
    }

    #[test]
    fn failure_duration_is_independent_of_the_failure_count() {
        let backoff = Backoff::default();
        for _ in 0..100 {
            backoff.failed(&key("a"));
        }
        assert!(backoff.failing_for(&key("a")) < Duration::from_secs(1));

        std::thread::sleep(Duration::from_millis(20));
        backoff.failed(&key("a"));
        assert!(backoff.failing_for(&key("a")) >= Duration::from_millis(20), "since the first failure");

        backoff.succeeded(&key("a"));
        assert_eq!(backoff.failing_for(&key("a")), Duration::ZERO);
    }
}
