//! State shared by all reconcilers: the Kubernetes writer, the event publisher, Kafka connections and retry
//! backoff.

mod clusters;
pub mod load;
mod outages;
mod problem_timers;
pub mod readings;
pub mod report;
pub mod rolls;
mod secret_versions;
pub mod tenants;

pub use clusters::{ClusterState, ClusterStates, ReplicationFactors};
pub use outages::{OutageKey, Outages};
pub use problem_timers::ProblemTimers;
pub use secret_versions::SecretVersions;
pub use tenants::TenantState;

use report::Events;

use crate::{
    kafka::Pool,
    kube_nodes,
    metadata::Metadata,
    telemetry::Metrics,
    triggers::{ClusterKey, Triggers},
    write::Writer,
};
use k8s_openapi::{api::core::v1::ObjectReference, apimachinery::pkg::apis::meta::v1::Condition};
use kube::runtime::events::EventType;
use ottla_api::conditions::{Outcome, State};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::{sync::Notify, time::Instant};

/// A reconciliation that takes longer is cancelled and retried, so that it cannot starve others. Each request
/// also has its own timeout, and the retry does not repeat completed writes.
pub const RECONCILE_DEADLINE: Duration = Duration::from_secs(120);

/// The source of the user and group IDs of pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum PodIds {
    /// Use the image's user and group, 65532.
    #[default]
    Image,
    /// Set no IDs on pods, so that the platform assigns them per namespace.
    Platform,
}

/// State shared by all reconcilers.
pub struct Context {
    /// All writes to Kubernetes objects go through this.
    pub writer: Writer,
    /// Publishes Kubernetes events.
    pub events: Events,
    /// The broker image for clusters that do not specify one.
    pub default_image: String,
    /// The source of the user and group IDs of pods.
    pub pod_ids: PodIds,
    /// Whether listeners must authenticate clients.
    pub requires_authentication: bool,
    /// This operator's identity: the namespace and name of its Lease.
    pub operator: String,
    /// The namespace that the operator's own pods are in, if it runs in one.
    pub namespace: Option<String>,
    /// Delays after errors.
    pub backoff: Backoff,
    /// Connections to brokers.
    pub kafka: Pool,
    /// The clusters' metadata.
    pub metadata: Metadata,
    /// The watch of Kubernetes nodes.
    pub kube_nodes: kube_nodes::KubeNodeWatch,
    /// The in-memory state of each cluster.
    pub clusters: ClusterStates,
    /// Notified when the web UI shows consumer lag. Brokers are only asked for it then.
    pub lag_requested: Notify,
    /// Tracks Secret versions to detect changes.
    pub secret_versions: SecretVersions,
    /// The tenants and the state derived from them.
    pub tenants: TenantState,
    /// Triggers the reconciliation of a cluster's topics.
    pub triggers: Triggers,
    /// The operator's Prometheus metrics.
    pub metrics: Arc<Metrics>,
}

impl Context {
    /// Drops the state of a deleted cluster, and releases its metadata follower, TLS identity and metrics.
    pub fn remove_cluster(&self, key: &ClusterKey) {
        self.clusters.remove(key);

        self.metadata.unfollow(key);
        self.kafka.identities.remove(key);
        self.metrics.certificates.forget(&key.namespace, &key.name);
    }

    /// Publishes an event if the reason of the `Ready` condition has changed. Failures are only logged.
    pub async fn publish_outcome(&self, object: &ObjectReference, previous: &[Condition], outcome: &Outcome) {
        let ready = previous.iter().find(|c| c.type_ == "Ready");
        if ready.is_some_and(|c| c.reason == outcome.reason) {
            return;
        }

        let type_ = match outcome.state {
            State::Degraded | State::ReadyDegraded => EventType::Warning,
            _ => EventType::Normal,
        };
        report::event(self, object, type_, outcome.reason, outcome.message.clone()).await;
    }
}

/// Exponential delays by key, with jitter.
#[derive(Debug, Default)]
pub struct Backoff(Mutex<HashMap<String, Failures>>);

/// Consecutive failures.
#[derive(Debug)]
struct Failures {
    count: u32,
    since: Instant,
}

impl Backoff {
    const INITIAL_DELAY: Duration = Duration::from_millis(500);
    /// Kept short, because the cause of a failure can disappear without a watch event.
    const MAX_DELAY: Duration = Duration::from_secs(10);

    /// The delay after one more failure of `key`.
    pub fn failed(&self, key: &str) -> Duration {
        let mut all = self.0.lock();
        let first = || Failures { count: 0, since: Instant::now() };
        let failures = all.entry(key.to_owned()).or_insert_with(first);
        failures.count = failures.count.saturating_add(1);
        delay(failures.count, crate::ids::jitter())
    }

    /// How long `key` has failed continuously. The failure count does not show this, because watch events
    /// trigger early retries.
    pub fn failing_for(&self, key: &str) -> Duration {
        let all = self.0.lock();
        all.get(key).map_or(Duration::ZERO, |failures| failures.since.elapsed())
    }

    /// Resets the backoff of `key`.
    pub fn succeeded(&self, key: &str) {
        self.0.lock().remove(key);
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
            backoff.failed("a");
        }
        assert!(backoff.failed("a") >= Backoff::MAX_DELAY / 2);
        assert!(backoff.failed("b") < Duration::from_secs(1));

        backoff.succeeded("a");
        assert!(backoff.failed("a") < Duration::from_secs(1));
    }

    #[test]
    fn failure_duration_is_independent_of_the_failure_count() {
        let backoff = Backoff::default();
        for _ in 0..100 {
            backoff.failed("a");
        }
        assert!(backoff.failing_for("a") < Duration::from_secs(1));

        std::thread::sleep(Duration::from_millis(20));
        backoff.failed("a");
        assert!(backoff.failing_for("a") >= Duration::from_millis(20), "since the first failure");

        backoff.succeeded("a");
        assert_eq!(backoff.failing_for("a"), Duration::ZERO);
    }
}
