//! Fills in `status.operator`, and warns if a second operator manages the cluster.

use crate::{
    cluster::observe::resource,
    context::{Context, report},
    triggers::ClusterKey,
};
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{KafkaCluster, KafkaClusterStatus, reasons::events::OPERATOR_CONFLICT};
use std::time::Duration;
use tokio::time::Instant;

const WARNING_PREFIX: &str = "two operators manage this cluster";
/// The longest requeue delay in a conflict, in which each operator must show that it still runs.
const CONFLICT_REQUEUE: Duration = Duration::from_secs(30);

/// Sets the operator and its warning in the `status` that is about to be written.
pub async fn fill(cluster: &KafkaCluster, status: &mut KafkaClusterStatus, context: &Context) {
    let stored = stored_name(cluster, context).await;
    let own = &context.operator;
    let now = Instant::now();
    let (other, should_claim) = context.clusters.update(&ClusterKey::of(cluster), |state| {
        if let Some(stored) = &stored {
            state.operators.record(stored, own, now);
        }
        (state.operators.other(now).map(str::to_owned), state.operators.should_claim(now))
    });

    // Without the warning, the other operator has not noticed this one, and only its name will tell it.
    let mut warnings = cluster.status.iter().flat_map(|status| &status.warnings);
    let is_known_to_both = warnings.any(|warning| warning.starts_with(WARNING_PREFIX));
    status.operator = stored.filter(|_| is_known_to_both && !should_claim).or_else(|| Some(own.clone()));
    status.warnings.retain(|warning| !warning.starts_with(WARNING_PREFIX));
    if let Some(other) = other {
        let warning = warning(own, &other);
        status.warnings.push(warning.clone());
        report::event(context, &cluster.object_ref(&()), EventType::Warning, OPERATOR_CONFLICT, warning)
            .await;
    }
}

/// Records that `status` was written.
pub fn record_write(cluster: &KafkaCluster, status: &KafkaClusterStatus, context: &Context) {
    let Some(name) = &status.operator else { return };
    context.clusters.update(&ClusterKey::of(cluster), |state| {
        state.operators.record(name, &context.operator, Instant::now());
    });
}

/// Shortens a requeue delay during a conflict.
pub fn limit_requeue(delay: Duration, cluster: &KafkaCluster, context: &Context) -> Duration {
    let key = ClusterKey::of(cluster);
    let has_conflict = context.clusters.read(&key, |state| state.operators.other(Instant::now()).is_some());
    if has_conflict == Some(true) { delay.min(CONFLICT_REQUEUE) } else { delay }
}

/// The name in the status. The cached one may be from before this operator's last write, so an unexpected
/// name is read again.
async fn stored_name(cluster: &KafkaCluster, context: &Context) -> Option<String> {
    let key = ClusterKey::of(cluster);
    let expects_own_name = context.clusters.update(&key, |state| {
        state.operators.set_cluster(cluster.uid());
        state.operators.has_own_name()
    });

    let cached = cluster.status.as_ref()?.operator.clone()?;
    if cached == context.operator || !expects_own_name {
        return Some(cached);
    }
    resource::status(&key, context.writer.client()).await.ok()??.operator
}

/// Both operators write the same text, so that they do not overwrite each other's.
fn warning(own: &str, other: &str) -> String {
    format!(
        "{WARNING_PREFIX}, {} and {}, and can undo each other's changes and restart its nodes; uninstall \
         one of them, or give each its own Helm value watchNamespaces",
        own.min(other),
        own.max(other)
    )
}
