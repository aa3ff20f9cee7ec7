//! Users that were deleted while their cluster was gone.
//!
//! Their passwords and ACLs are still in the retained PVCs. A tombstone records them in a ConfigMap that
//! these PVCs own, so that they are revoked when the cluster is applied again.

use super::{
    changes,
    confirm::wait_for_propagation,
    plan::ExistingUsers,
    reconcile::{UserReconcileError, UserReconciler},
    work::{CachedUser, UserTask},
};
use crate::{context::Context, fault_injection::Bug, triggers::ClusterKey};
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{ConfigMap, PersistentVolumeClaim},
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time},
};
use kube::{Api, Resource, ResourceExt, api::ListParams};
use ottla_api::{KafkaUser, KafkaUserSpec, KafkaUserStatus, names, user::ManagedEntries};
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};

/// Label with the name of the `KafkaCluster`.
const DELETED_USER_OF: &str = "ottla.dev/deleted-user-of";
/// Key of the user's last status, in JSON.
const STATUS: &str = "status";
const MAX_TOMBSTONES_PER_RECONCILE: usize = 250;

/// The cluster's PVCs that are not being deleted.
///
/// # Errors
/// The API server does not respond.
pub async fn owner_pvcs(cluster: &ClusterKey, context: &Context) -> Result<Vec<OwnerReference>, kube::Error> {
    let api = Api::<PersistentVolumeClaim>::namespaced(context.writer.client().clone(), &cluster.namespace);
    let pvcs = api.list(&ListParams::default().labels(&names::cluster_selector(&cluster.name))).await?;
    let retained_pvcs = pvcs.iter().filter(|pvc| pvc.metadata.deletion_timestamp.is_none());
    Ok(retained_pvcs.filter_map(|pvc| pvc.owner_ref(&())).collect())
}

/// Writes a tombstone with the user's managed ACLs, passwords and quotas (`status.made`). Without PVCs there
/// is nothing left to revoke.
///
/// # Errors
/// The API server rejects the ConfigMap.
pub async fn write(
    user: &KafkaUser,
    status: &KafkaUserStatus,
    owners: &[OwnerReference],
    context: &Context,
) -> Result<(), UserReconcileError> {
    if owners.is_empty() || status.made.is_empty() || Bug::DeletedUserForgotten.is_injected() {
        return Ok(());
    }

    let username = status.username.clone().unwrap_or_else(|| user.username());
    let labels =
        [(DELETED_USER_OF, &*user.spec.cluster), ("app.kubernetes.io/managed-by", names::FIELD_MANAGER)];
    let map = ConfigMap {
        metadata: ObjectMeta {
            name: Some(format!("{}.deleted-user.{}", user.spec.cluster, user.uid().unwrap_or_default())),
            namespace: user.namespace(),
            labels: Some(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            owner_references: Some(owners.to_vec()),
            ..ObjectMeta::default()
        },
        data: Some([(STATUS.into(), json!({"username": username, "made": status.made}).to_string())].into()),
        ..ConfigMap::default()
    };

    context.writer.apply(&user.namespace().unwrap_or_default(), &[map], &[]).await?;
    Ok(())
}

/// The cluster's tombstones, each as a deleted `KafkaUser` with the name and UID of its ConfigMap.
///
/// # Errors
/// The API server does not respond.
pub async fn read(cluster: &ClusterKey, context: &Context) -> Result<Vec<Arc<KafkaUser>>, kube::Error> {
    let api = Api::<ConfigMap>::namespaced(context.writer.client().clone(), &cluster.namespace);
    let maps =
        api.list(&ListParams::default().labels(&format!("{DELETED_USER_OF}={}", cluster.name))).await?;
    Ok(maps.iter().filter_map(|map| parse(map, &cluster.name)).map(Arc::new).collect())
}

fn parse(map: &ConfigMap, cluster: &str) -> Option<KafkaUser> {
    let status: KafkaUserStatus = serde_json::from_str(map.data.as_ref()?.get(STATUS)?).ok()?;
    let mut user = deleted_user(cluster, &status.username?, status.made);
    (user.metadata.name, user.metadata.uid) = (map.metadata.name.clone(), map.uid());
    Some(user)
}

/// A placeholder for a deleted `KafkaUser` with these managed entries.
pub fn deleted_user(cluster: &str, username: &str, managed: ManagedEntries) -> KafkaUser {
    let username = Some(username.to_owned());
    KafkaUser {
        metadata: ObjectMeta {
            deletion_timestamp: Some(Time(Timestamp::UNIX_EPOCH)),
            ..ObjectMeta::default()
        },
        spec: KafkaUserSpec {
            cluster: cluster.to_owned(),
            user_name: username.clone(),
            ..Default::default()
        },
        status: Some(KafkaUserStatus { username, made: managed, ..KafkaUserStatus::default() }),
    }
}

/// Deletes the managed entries of [`deleted_user`] placeholders. Returns the completed users, and the first
/// failure.
pub async fn remove_from_kafka<'a>(
    reconciler: &UserReconciler<'_>,
    users: &'a [Arc<KafkaUser>],
    existing_users: &ExistingUsers<'_>,
) -> (Vec<&'a KafkaUser>, Option<UserReconcileError>) {
    let mut cached: Vec<_> = users.iter().map(|user| CachedUser::of(user)).collect();
    let new_task = |(user, cached)| {
        UserTask::new(user, cached, existing_users, &reconciler.client_listeners, reconciler.input.now)
    };
    let mut tasks: Vec<_> = users.iter().zip(&mut cached).map(new_task).collect();
    changes::apply_changes(&reconciler.admin, &mut tasks, reconciler.input.now).await;
    wait_for_propagation(reconciler, &tasks).await;
    let done =
        users.iter().zip(&tasks).filter(|(_, task)| task.is_active()).map(|(user, _)| &**user).collect();
    (done, tasks.into_iter().find_map(|task| task.failure))
}

/// Revokes a batch of users and deletes their tombstones. Unprocessed tombstones stay in `tombstones`.
///
/// # Errors
/// Kafka or the API server does not respond.
pub async fn revoke(
    reconciler: &UserReconciler<'_>,
    tombstones: &mut Vec<Arc<KafkaUser>>,
    existing_users: &ExistingUsers<'_>,
) -> Result<(), UserReconcileError> {
    // Kafka rejects a request that names a user twice.
    let mut usernames = BTreeSet::new();
    let distinct = tombstones.iter().filter(|user| usernames.insert(user.username()));
    let batch: Vec<_> = distinct.take(MAX_TOMBSTONES_PER_RECONCILE).cloned().collect();
    let (revoked, failure) = remove_from_kafka(reconciler, &batch, existing_users).await;

    let cluster = &reconciler.input.key;
    for user in revoked {
        let name = user.name_any();
        let uid = user.uid().unwrap_or_default();
        reconciler.context.writer.delete::<ConfigMap>(&cluster.namespace, &name, uid).await?;
        tombstones.retain(|tombstone| tombstone.name_any() != name);
        tracing::info!(
            user = user.username(),
            cluster = cluster.name,
            "revoked the access of a deleted KafkaUser"
        );
    }

    failure.map_or(Ok(()), Err)
}
