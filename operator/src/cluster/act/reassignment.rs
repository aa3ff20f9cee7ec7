//! Records planned partition reassignments in the status, and then submits them to the brokers.

use super::restart::ActionScope;
use crate::{
    cluster::{
        build::address::Addresses,
        observe::{KafkaState, Observed, resource},
        plan::{
            reassignment::{Move, ReassignmentInputs, ReassignmentPlan, plan, settings},
            restart,
            scale_down::LeavingNode,
            size_defaults,
        },
        spec::ValidatedCluster,
    },
    context::Context,
    kafka::{KafkaError, ReassignmentTarget},
    metadata,
    write::WriteError,
};
use ottla_api::{KafkaCluster, KafkaClusterStatus};
use ottla_quorum::MetadataImage;
use ottla_wire::Str;

/// Plans and starts the reassignments of this reconciliation.
///
/// # Errors
/// A request to the API server fails. Errors from the brokers are recorded in the plan and retried.
pub async fn reconcile(
    scope: &ActionScope<'_>,
    addresses: &Addresses,
    restart: &restart::RestartPlan,
    leaving: &[LeavingNode],
    context: &Context,
) -> Result<ReassignmentPlan, WriteError> {
    let ActionScope { cluster, observed, kafka_state, .. } = *scope;
    let empty_image = MetadataImage::default();
    let image = kafka_state.image.as_deref();
    let requested = context.clusters.requested_replication(&cluster.key());
    let are_topics_known = requested.is_some();
    let requested = requested.unwrap_or_default();

    let mut inputs = ReassignmentInputs::new(
        cluster,
        observed,
        restart,
        leaving,
        requested,
        image.unwrap_or(&empty_image),
    );
    inputs.unreachable = addresses.unreachable(cluster);
    let desired_brokers = inputs.desired_brokers.clone();
    inputs.resource.mark_added_brokers(&desired_brokers, inputs.image);

    let preliminary = plan(&inputs);
    if image.is_some()
        && preliminary == ReassignmentPlan::default()
        && !settings::has_reassignment_state(inputs.image)
    {
        return Ok(preliminary);
    }

    // The watch may lag behind the operator's own writes. With a stale status, the operator would mistake its
    // own reassignments for external ones.
    let Some(status) = read_status(cluster, context).await? else { return Ok(preliminary) };
    inputs.resource.load_status(&status);
    inputs.resource.mark_added_brokers(&desired_brokers, inputs.image);

    if image.is_none() {
        return Ok(ReassignmentPlan::waiting(
            &inputs.resource,
            "the operator has not loaded the cluster's metadata yet",
        ));
    }
    if !cluster.readded_brokers.is_empty() {
        // Removed brokers that were temporarily added back would count as desired, which would cancel their
        // drain.
        return Ok(ReassignmentPlan::waiting(
            &inputs.resource,
            "brokers that are being removed are started first",
        ));
    }
    if !are_topics_known {
        // Otherwise a newly started operator would cancel the ongoing reassignments for KafkaTopics.
        return Ok(ReassignmentPlan::waiting(
            &inputs.resource,
            "the operator has not reconciled the KafkaTopics yet",
        ));
    }

    limit_awaited_offset(&mut inputs, cluster, context).await;
    inputs.load = context.clusters.stats(&cluster.key(), |stats| stats.load.clone()).flatten();
    let mut plan = plan(&inputs);
    if !plan.has_requests() {
        return Ok(plan);
    }

    if plan.status != status.reassignment || plan.balance != status.balance {
        let updated =
            KafkaClusterStatus { reassignment: plan.status.clone(), balance: plan.balance.clone(), ..status };
        context.writer.status::<KafkaCluster>(&cluster.namespace, &cluster.name, &updated).await?;
    }

    if let Err(error) = submit(cluster, &plan, context).await {
        tracing::warn!(
            cluster = cluster.name, %error,
            "failed to reassign partitions; retrying at the next reconciliation"
        );
        plan.wait_reason = Some(error.to_string());
    }

    // Without a response, assume that the changes were written. `limit_awaited_offset` corrects that later.
    let end = context.kafka.any_broker(&cluster.key()).metadata_high_watermark().await;
    plan.status.metadata_offset = end.unwrap_or_else(|_| inputs.image.offset().saturating_add(2));
    Ok(plan)
}

/// Limits the metadata offset that the plan waits for to the high watermark. The recorded offset is too high
/// if the last requests never arrived, and the log of an idle cluster would never reach it.
async fn limit_awaited_offset(
    inputs: &mut ReassignmentInputs<'_>,
    cluster: &ValidatedCluster,
    context: &Context,
) {
    let awaited = inputs.resource.status.metadata_offset;
    if metadata::has_reached(inputs.image, awaited) {
        return;
    }

    if let Ok(high_watermark) = context.kafka.any_broker(&cluster.key()).metadata_high_watermark().await {
        inputs.resource.status.metadata_offset = awaited.min(high_watermark);
    }
}

/// Makes `min.insync.replicas` follow the number of brokers. Returns whether a change was due.
pub async fn set_min_isr(
    cluster: &ValidatedCluster,
    observed: &Observed,
    kafka_state: &KafkaState,
    context: &Context,
) -> bool {
    let Some(image) = &kafka_state.image else { return false };
    let settings = size_defaults::min_isr(
        cluster,
        image,
        size_defaults::is_scaling_complete(cluster, observed, kafka_state),
    );
    if settings.is_empty() {
        return false;
    }

    match context.kafka.any_broker(&cluster.key()).update_configs(&settings).await {
        Ok(()) => tracing::info!(
            cluster = cluster.name, changes = ?settings,
            "changed min.insync.replicas to suit the number of brokers"
        ),
        Err(error) => tracing::warn!(
            cluster = cluster.name, %error,
            "failed to change min.insync.replicas to suit the number of brokers; retrying at the next \
             reconciliation"
        ),
    }
    true
}

/// Reads the current status from the API server. Returns `None` if the cluster was deleted.
async fn read_status(
    cluster: &ValidatedCluster,
    context: &Context,
) -> Result<Option<KafkaClusterStatus>, WriteError> {
    resource::status(&cluster.key(), context.writer.client()).await.map_err(|source| WriteError::Api {
        kind: "KafkaCluster".to_owned(),
        name: cluster.name.clone(),
        source: Box::new(source),
    })
}

/// Sets throttles and cordons first, because no reassignment may start without them.
async fn submit(
    cluster: &ValidatedCluster,
    plan: &ReassignmentPlan,
    context: &Context,
) -> Result<(), KafkaError> {
    let admin = context.kafka.any_broker(&cluster.key());
    tracing::info!(
        cluster = cluster.name,
        config_changes = plan.config_updates.len(),
        reassignments_to_start = plan.moves_to_start.len(),
        reassignments_to_cancel = plan.cancel.len(),
        leader_elections = plan.elect.len(),
        "reassigning partitions"
    );

    if !plan.config_updates.is_empty() {
        admin.update_configs(&plan.config_updates).await?;
    }

    let target =
        |topic: &Str, partition, replicas| ReassignmentTarget { topic: topic.clone(), partition, replicas };
    let to_target = |planned: &Move| target(&planned.topic, planned.partition, Some(planned.to.clone()));
    let (resized, moved): (Vec<_>, Vec<_>) =
        plan.moves_to_start.iter().partition(|planned| planned.from.len() != planned.to.len());
    let canceled = plan.cancel.iter().map(|(topic, partition)| target(topic, *partition, None));
    let moved: Vec<_> = canceled.chain(moved.into_iter().map(to_target)).collect();
    let resized: Vec<_> = resized.into_iter().map(to_target).collect();
    for (targets, may_resize) in [(moved, false), (resized, true)] {
        if !targets.is_empty() {
            admin.reassign(&targets, may_resize).await?;
        }
    }

    if !plan.elect.is_empty() {
        admin.elect_preferred(&plan.elect).await?;
    }
    Ok(())
}
