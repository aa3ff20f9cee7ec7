//! Records the applied backup settings in the status, and schedules the restore drill (a test restore).

use crate::{
    cluster::{build::drill, observe::Observed, spec::ValidatedCluster},
    context::Context,
    write::{self, WriteError},
};
use k8s_openapi::api::batch::v1::CronJob;
use kube::{Api, ResourceExt};
use ottla_api::{KafkaCluster, names};
use serde_json::json;

/// Writes `status.appliedBackup`, before any node gets the settings.
///
/// # Errors
/// The status cannot be written.
pub async fn record(
    cluster: &ValidatedCluster,
    resource: &KafkaCluster,
    context: &Context,
) -> Result<(), WriteError> {
    let applied_json = cluster.backup.stores().next().map(|_| json!(cluster.backup).to_string());
    // Delete the CronJob first. Once the status field is cleared, no reconciliation would clean it up.
    if applied_json.is_none()
        && let Err(error) = schedule_drill(cluster, &Observed::default(), context).await
        && error.rejection_message().is_none()
    {
        return Err(error);
    }
    context.writer.patch_status(resource, &json!({"appliedBackup": applied_json})).await
}

/// Applies the drill's CronJob, or deletes it if the cluster has no store for backups.
///
/// # Errors
/// The API server rejects the schedule, or does not respond.
pub async fn schedule_drill(
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = &cluster.namespace;
    let name = names::drill(&cluster.name);

    let existing = Api::<CronJob>::namespaced(writer.client().clone(), namespace).get_opt(&name).await;
    let existing = existing.map_err(|error| write::failed::<CronJob>(&name, error))?;
    let existing = existing.filter(|job| write::has_same_owner(job.labels(), &names::labels(&cluster.name)));

    match drill::build(cluster, observed.pod_ids) {
        Some(desired) => writer.apply(namespace, &[desired], existing.as_slice()).await.map(drop),
        None => writer.prune(namespace, &cluster.owner.uid, existing.as_slice(), &[]).await,
    }
}
