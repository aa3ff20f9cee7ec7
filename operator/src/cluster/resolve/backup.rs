//! Reads the stores of `spec.backup` and `spec.restore`. It makes no request for a cluster without them.

use super::object_store;
use crate::{
    cluster::{
        observe::{
            Observed,
            backup::{CaConflict, ca_conflict},
            resource,
        },
        spec::{
            Invalid, ValidatedCluster,
            backup::{self, AppliedBackup, BackupInputs, Requested, WithStore},
        },
    },
    context::Context,
};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Client, ResourceExt};
use ottla_api::{
    KafkaCluster,
    conditions::{self, ConditionType},
};
use ottla_backup::state::{self, PlanId};
use ottla_quorum::MetadataImage;

/// Longer than a worker's default grace period. A tenant must not be able to block a restore.
const TENANT_WORKER_WAIT: SignedDuration = SignedDuration::from_secs(120);

/// Sets the backup settings of `cluster`. Returns whether they differ from `status.appliedBackup`.
///
/// # Errors
///
/// The outer error is a failed API request. The inner error means that the settings are invalid.
pub async fn resolve(
    cluster: &mut ValidatedCluster,
    resource: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Result<bool, Invalid>, kube::Error> {
    let key = cluster.key();
    let client = context.writer.client();
    let spec = &resource.spec;
    let has_applied_settings = resource.status.as_ref().is_some_and(|status| status.applied_backup.is_some());
    if spec.backup.is_none() && spec.restore.is_none() && !has_applied_settings {
        return Ok(Ok(false));
    }

    // The status of `resource` comes from a watch, which may lag.
    let status = resource::status(&key, client).await?.unwrap_or_default();
    let applied: AppliedBackup =
        status.applied_backup.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
    if let Err(invalid) = backup::check(resource, &applied, observed) {
        return Ok(Err(invalid));
    }

    let starts_restore = spec.restore.is_some() && applied.restore.is_none() && observed.pvcs.is_empty();
    if starts_restore && let Some(conflict) = ca_conflict(resource, client).await? {
        return Ok(Err(match conflict {
            CaConflict::Mismatch(secret) => Invalid::RestoreCaMismatch(secret),
            CaConflict::Rotated { field, secret, fix } => Invalid::RestoreReplacesCa { field, secret, fix },
        }));
    }

    if starts_restore
        && let Some(worker) =
            blocking_connect_worker(resource, &status.conditions, observed.at, context).await?
    {
        return Ok(Err(Invalid::OldConnectWorker(worker)));
    }

    let image = context.metadata.image(&key);
    let restore_status = status.restore.unwrap_or_default();
    let cluster_id = cluster.cluster_id.to_string();
    let plans = image.as_deref().map(unfinished_restore_plans);
    let is_downloading = |from_own_backup| {
        plans.as_ref().map_or(restore_status.downloading_topics > 0, |all| {
            all.iter().any(|plan| (plan.source == cluster_id) == from_own_backup)
        })
    };

    let choice = BackupInputs {
        backup: read(
            "spec.backup",
            spec.backup.as_ref().map(|backup| (backup, &backup.store)),
            cluster,
            client,
        )
        .await?,
        restore: read(
            "spec.restore",
            spec.restore.as_ref().map(|restore| (restore, &restore.store)),
            cluster,
            client,
        )
        .await?,
        applied: applied.clone(),
        is_restored: restore_status.point.is_some()
            || image.as_ref().is_some_and(|image| image.configs.is_restored()),
        reads_own_backup: is_downloading(true),
        reads_other_backup: is_downloading(false),
    };
    Ok(backup::resolve(cluster, resource, choice).map(|()| cluster.backup != applied))
}

/// The namespace and name of an old worker's pod that the restore must still wait for.
async fn blocking_connect_worker(
    resource: &KafkaCluster,
    conditions: &[Condition],
    now: Timestamp,
    context: &Context,
) -> Result<Option<String>, kube::Error> {
    let client = context.writer.client();
    let mut workers = ottla_connect::find_old_workers(resource, &context.connect_scopes, client).await?;

    if has_waited_for_tenants(conditions, now) {
        workers.retain(|pod| pod.namespace() == resource.namespace());
    }
    Ok(workers.first().map(|pod| format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any())))
}

fn has_waited_for_tenants(conditions: &[Condition], now: Timestamp) -> bool {
    conditions::find(ConditionType::Progressing, conditions).is_some_and(|progressing| {
        progressing.status == "True"
            && now.duration_since(progressing.last_transition_time.0).abs() >= TENANT_WORKER_WAIT
    })
}

fn unfinished_restore_plans(image: &MetadataImage) -> Vec<PlanId> {
    let cluster_plan =
        state::get(image, state::CLUSTER, state::PLAN).filter(|_| state::restored_point(image).is_none());
    state::topics_with(image, state::PLAN).into_iter().map(|(_, plan)| plan).chain(cluster_plan).collect()
}

async fn read<T: Clone>(
    field: &'static str,
    settings: Option<(&T, &String)>,
    cluster: &ValidatedCluster,
    client: &Client,
) -> Result<Requested<T>, kube::Error> {
    let Some((spec, name)) = settings else { return Ok(Ok(None)) };
    let store = object_store::read_requested(field, name, None, cluster, client).await?;
    Ok(store.map(|store| Some(WithStore { spec: spec.clone(), store })))
}
