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
    triggers::ClusterKey,
};
use kube::{Client, ResourceExt};
use ottla_api::KafkaCluster;
use ottla_backup::state::{self, PlanId};
use ottla_quorum::MetadataImage;
use std::collections::BTreeSet;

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

    let is_empty = observed.pvcs.is_empty() || observed.has_never_served;
    let starts_restore = spec.restore.is_some() && applied.restore.is_none() && is_empty;
    if starts_restore && let Some(conflict) = ca_conflict(resource, client).await? {
        return Ok(Err(match conflict {
            CaConflict::Mismatch(secret) => Invalid::RestoreCaMismatch(secret),
            CaConflict::Rotated { field, secret, fix } => Invalid::RestoreReplacesCa { field, secret, fix },
        }));
    }

    let mut denied_users = BTreeSet::new();
    if starts_restore || !applied.denied_users.is_empty() {
        match users_of_old_workers(resource, context).await? {
            Ok(users) => denied_users = users,
            Err(worker) if starts_restore => return Ok(Err(Invalid::OldConnectWorker(worker))),
            Err(_) => denied_users.clone_from(&applied.denied_users),
        }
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
        is_new: observed.stateful_sets.is_empty() && observed.deleted_stateful_sets.is_empty(),
        has_started_empty: image
            .as_ref()
            .is_some_and(|image| state::get::<String>(image, state::CLUSTER, state::STARTED_EMPTY).is_some()),
        denied_users,
        reads_own_backup: is_downloading(true),
        reads_other_backup: is_downloading(false),
    };
    Ok(backup::resolve(cluster, resource, choice).map(|()| cluster.backup != applied))
}

/// The users of the tenants' old workers. These are denied instead of awaited, so that no tenant can block a
/// restore. The inner error is the namespace and name of a pod that the restore must wait for.
///
/// # Errors
/// The outer error is a failed API request.
pub async fn users_of_old_workers(
    resource: &KafkaCluster,
    context: &Context,
) -> Result<Result<BTreeSet<String>, String>, kube::Error> {
    let key = ClusterKey::of(resource);
    let client = context.writer.client();
    let tenants = context.tenants.for_cluster(&key);

    let mut users = BTreeSet::new();
    for pod in ottla_connect::find_old_workers(resource, &context.connect_scopes, client).await? {
        let namespace = pod.namespace().unwrap_or_default();
        let Some(tenants) = tenants.as_ref().filter(|_| namespace != key.namespace) else {
            return Ok(Err(format!("{namespace}/{}", pod.name_any())));
        };

        // A tenant controls its pods, so it may only name its own users.
        let is_own = |user: &String| {
            let name = user.strip_prefix("CN=").unwrap_or(user);
            let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
            is_plain && tenants.iter().any(|it| it.includes(&namespace) && name.starts_with(&it.spec.prefix))
        };
        users.extend(ottla_connect::usernames_of(&pod, client).await?.into_iter().filter(is_own));
    }
    Ok(Ok(users))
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
