//! Starts the pods of a cluster whose controllers use ephemeral storage, as [`ephemeral::plan`] decides.

use super::restart::ActionScope;
use crate::{
    cluster::plan::ephemeral,
    context::{Context, report},
    ids,
    write::WriteError,
};
use k8s_openapi::api::core::v1::Pod;
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{KafkaCluster, names, reasons::events::EPHEMERAL_DATA_LOST};

/// Removes the scheduling gate from the `gated_pods` that may start.
///
/// # Errors
/// The first write that fails.
pub async fn start_pods(
    scope: &ActionScope<'_>,
    gated_pods: &[&Pod],
    resource: &KafkaCluster,
    context: &Context,
) -> Result<(), WriteError> {
    let ActionScope { cluster, observed, kafka_state, .. } = scope;
    let active_quorum = kafka_state.quorum.as_ref().filter(|quorum| quorum.leader.is_some());
    let voters = active_quorum.map(|quorum| quorum.voters.iter().map(|voter| voter.id).collect());
    let voters = voters.or_else(|| context.metadata.voters(&cluster.key())).unwrap_or_default();
    let plan = ephemeral::plan(cluster, &observed.pods, gated_pods, &voters, ids::random);

    if plan.starts_empty
        && observed.stateful_sets.iter().any(|set| set.annotations().contains_key(names::LAST_READY_TEMPLATE))
    {
        let note = format!(
            "all ephemeral volumes of cluster ID {} are lost, with all records and consumer offsets. The \
             cluster starts empty with a new ID, and its KafkaTopics and KafkaUsers are created again",
            cluster.cluster_id
        );
        tracing::warn!(cluster = cluster.name, "{note}");
        report::event(context, &resource.object_ref(&()), EventType::Warning, EPHEMERAL_DATA_LOST, note)
            .await;
    }

    for (name, patch) in &plan.patches {
        match context.writer.patch::<Pod>(&cluster.namespace, name, patch).await {
            // The pod's change triggers another reconciliation, which may decide differently.
            Err(error) if error.is_conflict() => break,
            result => drop(result?),
        }
    }
    Ok(())
}
