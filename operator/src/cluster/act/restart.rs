//! Deletes the pods of nodes that restart, once the active controller approves with a shutdown permit.

use super::{
    endpoints,
    permit::{self, StopPermit},
    refusals::{Dependents, Refusals},
};
use crate::{
    clock,
    cluster::{
        observe::{KafkaState, Observed, pod},
        plan::restart,
        spec::ValidatedCluster,
    },
    context::{Context, rolls::NodeDowntime},
    fault_injection::Bug,
    telemetry::Metrics,
    triggers::ClusterKey,
    write::{self, WriteError},
};
use k8s_openapi::api::core::v1::Pod;
use kube::{Resource, ResourceExt, core::NamespaceResourceScope};
use ottla_api::{KafkaCluster, ids::NodeId, names, rollout::DowntimePolicy};
use ottla_client::admin::Identity;
use ottla_wire::Str;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// The state that the actions of one reconciliation share, for example to request shutdown permits.
pub struct ActionScope<'a> {
    pub cluster: &'a ValidatedCluster,
    pub observed: &'a Observed,
    pub kafka_state: &'a KafkaState,
    pub identity: Option<&'a Identity>,
    pub metrics: &'a Metrics,
}

impl ActionScope<'_> {
    /// Requests a permit to stop `node` now.
    ///
    /// # Errors
    /// The reason why it cannot stop, as a message for users.
    pub async fn permit(&self, node: NodeId) -> Result<StopPermit, String> {
        let result =
            permit::request(self.cluster, self.observed, self.kafka_state, self.identity, node).await;
        self.metrics.count_permit(result.is_ok());
        result
    }
}

/// Elects preferred leaders. A failure is retried in the next reconciliation, and eventually left to Kafka.
pub async fn elect_preferred_leaders(
    cluster: &ValidatedCluster,
    partitions: &[(Str, i32)],
    context: &Context,
) {
    if partitions.is_empty() {
        return;
    }

    tracing::info!(cluster = cluster.name, partitions = partitions.len(), "electing preferred leaders");
    if let Err(error) = context.kafka.any_broker(&cluster.key()).elect_preferred(partitions).await {
        tracing::warn!(
            cluster = cluster.name, %error,
            "failed to elect preferred leaders; the current leaders keep serving, and the operator retries \
             for a while"
        );
    }
}

/// The nodes whose pod is due for a restart and cannot be deleted, each with the refusal. Without this check,
/// such a pod would be taken out of service in vain, and its restart would block drains indefinitely.
pub async fn find_undeletable(
    cluster: &ValidatedCluster,
    plan: &restart::RestartPlan,
    refusals: &mut Refusals,
    context: &Context,
) -> BTreeMap<NodeId, String> {
    let mut undeletable = BTreeMap::new();
    for restart in &plan.due_restarts {
        let result = context.writer.dry_run_delete::<Pod>(&cluster.namespace, &restart.pod).await;
        let refusal = result.as_ref().err().and_then(WriteError::rejection_message);

        // A check that cannot run blocks nothing. A webhook with side effects rejects every dry run.
        if refusal.as_ref().is_some_and(|message| message.contains("does not support dry run")) {
            continue;
        }
        if let (Some(refusal), Ok(_)) = (refusal, refusals.tolerate(result, Dependents::None)) {
            undeletable.insert(restart.node, refusal);
        }
    }
    undeletable
}

/// Deletes those pods in the plan that get a shutdown permit.
///
/// # Errors
/// The first write that fails.
pub async fn restart_pods(
    scope: &ActionScope<'_>,
    plan: &mut restart::RestartPlan,
    context: &Context,
) -> Result<(), WriteError> {
    let attempts = plan.restarts.iter().map(async |next| match acquire_permit(scope, next).await {
        Ok(permit) => {
            restart_pod(scope, next, permit, context).await?;
            let planned = plan
                .remaining
                .iter()
                .flat_map(|pending| &pending.nodes)
                .find(|entry| entry.node == next.node.0);
            let changes = planned.map(|entry| entry.changes.as_slice()).unwrap_or_default();
            context.clusters.update(&scope.cluster.key(), |state| {
                state.rolls.record_restart(next.node.0, &next.uid, changes, clock::now());
            });
            Ok(None)
        }
        Err(why) => Ok(Some((next.node, why))),
    });

    // Run all to completion, so that every granted permit is either used or released.
    let denied: Result<Vec<_>, WriteError> = futures::future::join_all(attempts).await.into_iter().collect();
    // In reverse, so that the first node's reason is the one reported for the rollout.
    denied?.into_iter().rev().flatten().for_each(|(node, why)| plan.defer_restart(node, &why));
    Ok(())
}

/// Records which restarted nodes are ready again or have left the cluster.
pub fn record_completed_restarts(cluster: &KafkaCluster, observed: &Observed, context: &Context) {
    let Some(status) = &cluster.status else { return };

    let is_over = |downtime: &NodeDowntime| {
        let Some(node) = status.nodes.iter().find(|node| node.id == downtime.node) else { return true };
        let pod = observed.pods.iter().find(|pod| pod.name_any() == names::pod(&node.name));
        pod.is_some_and(|pod| pod.metadata.uid.as_ref() != Some(&downtime.uid) && pod::is_ready(pod))
    };

    context.clusters.update(&ClusterKey::of(cluster), |state| {
        state.rolls.observe(is_over, status.plan.is_some(), observed.at);
    });
}

async fn restart_pod(
    scope: &ActionScope<'_>,
    next: &restart::Restart,
    permit: StopPermit,
    context: &Context,
) -> Result<(), WriteError> {
    let cluster = scope.cluster;
    let pod = next.pod.as_str();
    tracing::info!(cluster = cluster.name, pod, "restarting pod to apply its new template");

    // An admission policy can reject every change to the old pod, until this restart satisfies it.
    let removal = endpoints::set_in_service(&cluster.namespace, pod, &next.uid, false, &context.writer).await;
    let is_removed = match write::optional(removal) {
        Ok(is_removed) => is_removed,
        Err(error) => {
            permit.release().await;
            return Err(error);
        }
    };
    if is_removed
        && let Some(node) = cluster.nodes.iter().find(|node| node.id == next.node && next.is_running)
    {
        endpoints::until_refused(&node.address(&cluster.namespace)).await;
    }

    stop::<Pod>(scope, pod, next.uid.clone(), permit, context).await?;
    context.metrics.count_restart();
    Ok(())
}

async fn acquire_permit(scope: &ActionScope<'_>, next: &restart::Restart) -> Result<StopPermit, String> {
    if !next.is_running || Bug::UncheckedRestart.is_injected() {
        return Ok(StopPermit::default());
    }
    if !next.is_ready {
        permit::check_logs_loaded(scope.cluster, scope.identity, next, scope.observed.at).await?;
    }

    let permit = scope.permit(next.node).await?;
    match permit.impact().filter(|_| scope.cluster.rollout.unprotected == DowntimePolicy::Wait) {
        None => Ok(permit),
        Some(impact) => {
            permit.release().await;
            Err(format!("{impact}, and spec.rollout.unprotected is set to wait"))
        }
    }
}

/// Deletes the object, and releases the permit if that fails.
///
/// # Errors
/// The API server rejects the deletion.
pub async fn stop<K>(
    scope: &ActionScope<'_>,
    name: &str,
    uid: String,
    permit: StopPermit,
    context: &Context,
) -> Result<(), WriteError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + DeserializeOwned,
{
    let result = context.writer.delete::<K>(&scope.cluster.namespace, name, uid).await;
    if result.is_err() {
        permit.release().await;
    }
    result
}
