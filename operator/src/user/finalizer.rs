//! Finalizes deleted `KafkaUser`s: deletes what they created in Kafka, deletes their Secrets, and then
//! removes the finalizer.
//!
//! Resources that are deleted along with their CRD or namespace keep their users in Kafka. Those users are
//! unchanged when the resources are restored.

use super::{
    credentials::secret::is_managed_secret,
    reconcile::{UserInput, UserReconcileError, UserReconciler},
    revocation, tombstone,
    work::{CachedUser, FINALIZER, UserAction, UserTask, has_credentials},
};
use crate::{cluster::observe::ignore_forbidden, context::Context};
use k8s_openapi::{
    api::core::v1::{Namespace, Secret},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{Api, ResourceExt, core::PartialObjectMeta};
use ottla_api::{KafkaUser, KafkaUserStatus};
use serde_json::json;
use std::{collections::HashMap, sync::Arc};

pub(super) const CRD: &str = "kafkausers.ottla.dev";

/// Whether the `KafkaUser` CRD or the namespace is terminating, which deletes all of its resources.
///
/// # Errors
/// The API server does not respond.
pub async fn is_crd_or_namespace_terminating(
    namespace: &str,
    context: &Context,
) -> Result<bool, kube::Error> {
    let client = context.writer.client();
    let crds: Api<PartialObjectMeta<CustomResourceDefinition>> = Api::all(client.clone());
    let namespaces: Api<PartialObjectMeta<Namespace>> = Api::all(client.clone());
    let crd = ignore_forbidden(crds.get_opt(CRD).await)?.flatten();
    let namespace = ignore_forbidden(namespaces.get_opt(namespace).await)?.flatten();

    let metadata = [crd.map(|object| object.metadata), namespace.map(|object| object.metadata)];
    Ok(metadata.into_iter().flatten().any(|meta| meta.deletion_timestamp.is_some()))
}

/// Whether this CRD is known to be gone or terminating. Resources without a finalizer do not delay its
/// deletion.
///
/// # Errors
/// The API server does not respond.
pub async fn is_crd_deleted(name: &str, context: &Context) -> Result<bool, kube::Error> {
    let api: Api<PartialObjectMeta<CustomResourceDefinition>> = Api::all(context.writer.client().clone());
    let response = ignore_forbidden(api.get_opt(name).await)?;
    Ok(response.is_some_and(|crd| crd.is_none_or(|crd| crd.metadata.deletion_timestamp.is_some())))
}

/// Removes the finalizers of deleted resources without changing Kafka. Their Secrets stay.
///
/// # Errors
/// The API server rejects a write.
pub async fn release_without_cleanup(
    users: &[Arc<KafkaUser>],
    cached: &mut HashMap<String, &mut CachedUser>,
    context: &Context,
) -> Result<(), UserReconcileError> {
    for user in users.iter().filter(|user| user.metadata.deletion_timestamp.is_some()) {
        if let Some(cached) = cached.get_mut(&user.qualified_name()).filter(|entry| entry.has_finalizer) {
            remove_finalizer(user, cached, context).await?;
        }
    }
    Ok(())
}

/// Finalizes the deleted resources of a cluster that no longer exists. Writes tombstones, so that their users
/// are revoked if the cluster is restored.
///
/// # Errors
/// The API server does not respond, or rejects a write.
pub async fn finalize_without_cluster(
    input: &UserInput,
    cached: &mut HashMap<String, &mut CachedUser>,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let deleted = || input.users.iter().filter(|user| user.metadata.deletion_timestamp.is_some());
    if deleted().next().is_none() || is_crd_or_namespace_terminating(&input.key.namespace, context).await? {
        return release_without_cleanup(&input.users, cached, context).await;
    }

    let owners = tombstone::owner_pvcs(&input.key, context).await?;
    for user in deleted() {
        if let Some(cached) = cached
            .get_mut(&user.qualified_name())
            .filter(|entry| entry.has_finalizer && !revocation::is_pending(user, entry))
        {
            tombstone::write(user, &cached.status, &owners, context).await?;
            delete_secret(user, context).await?;
            remove_finalizer(user, cached, context).await?;
        }
    }
    Ok(())
}

/// Completes deletions and renames after the cleanup in Kafka, and deletes Secrets that are no longer needed.
pub async fn finish(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    for task in
        tasks.iter_mut().filter(|task| task.is_active() && !revocation::is_pending(task.user, task.cached))
    {
        let is_deleted = task.action == UserAction::Delete && task.cached.has_finalizer;
        let needs_no_secret = task.action == UserAction::Apply && task.credential_type().is_none();
        if (is_deleted || (needs_no_secret && task.cached.status.secret.is_some()))
            && let Err(error) = delete_secret(task.user, reconciler.context).await
        {
            task.record_failure(error);
            continue;
        }

        match task.action {
            UserAction::Delete if task.cached.has_finalizer => {
                if let Err(error) = remove_finalizer(task.user, task.cached, reconciler.context).await {
                    task.record_failure(error);
                } else {
                    tracing::info!(
                        user = task.username,
                        cluster = reconciler.input.key.name,
                        "finished cleaning up after a deleted KafkaUser, and removed its finalizer"
                    );
                }
            }
            // The status is written when the user is reconciled under its new name.
            UserAction::Rename => {
                let status = std::mem::take(&mut task.cached.status);
                task.cached.status = KafkaUserStatus {
                    conditions: status.conditions,
                    secret: status.secret,
                    ..KafkaUserStatus::default()
                };
            }
            _ => {}
        }
    }
}

/// Deletes the user's Secret, unless it is not the operator's.
pub(super) async fn delete_secret(user: &KafkaUser, context: &Context) -> Result<(), UserReconcileError> {
    let namespace = user.namespace().unwrap_or_default();
    let name = user.name_any();
    let api: Api<Secret> = Api::namespaced(context.writer.client().clone(), &namespace);

    let managed_secret =
        api.get_opt(&name).await?.filter(|secret| is_managed_secret(secret, &user.spec.cluster));
    if let Some(uid) = managed_secret.and_then(|secret| secret.uid()) {
        context.writer.delete::<Secret>(&namespace, &name, uid).await?;
    }
    Ok(())
}

/// Adds the finalizer, so that the resource stays until its user is removed from Kafka.
///
/// # Errors
/// The API server rejects the write.
pub async fn add_finalizer(
    user: &KafkaUser,
    cached: &mut CachedUser,
    context: &Context,
) -> Result<(), UserReconcileError> {
    if !cached.has_finalizer {
        set_finalizer(user, true, context).await?;
        cached.has_finalizer = true;
    }
    Ok(())
}

/// Adds the finalizer again if a client has removed it. This does not depend on Kafka being available.
///
/// # Errors
/// The first write that failed. The others are still tried.
pub async fn restore_finalizers(
    users: &[Arc<KafkaUser>],
    mut cached: HashMap<String, &mut CachedUser>,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let mut result = Ok(());
    for user in users.iter().filter(|user| user.metadata.deletion_timestamp.is_none()) {
        if let Some(cached) =
            cached.remove(&user.qualified_name()).filter(|entry| has_credentials(&entry.status))
        {
            result = result.and(add_finalizer(user, cached, context).await);
        }
    }
    result
}

pub(super) async fn remove_finalizer(
    user: &KafkaUser,
    cached: &mut CachedUser,
    context: &Context,
) -> Result<(), UserReconcileError> {
    if !cached.is_removed {
        set_finalizer(user, false, context).await?;
    }
    cached.has_finalizer = false;
    Ok(())
}

/// Adds or removes the finalizer on the resource with this UID. The patch replaces the whole list, including
/// other controllers' finalizers, so a conflict is retried with a freshly read resource.
async fn set_finalizer(
    user: &KafkaUser,
    is_present: bool,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let namespace = user.namespace().unwrap_or_default();
    let name = user.name_any();
    let set = async |user: &KafkaUser| {
        let others = user.finalizers().iter().filter(|finalizer| *finalizer != FINALIZER).cloned();
        let finalizers: Vec<_> = others.chain(is_present.then(|| FINALIZER.to_owned())).collect();
        let ObjectMeta { uid, resource_version, .. } = &user.metadata;
        let metadata = json!({"uid": uid, "resourceVersion": resource_version, "finalizers": finalizers});
        context.writer.patch::<KafkaUser>(&namespace, &name, &json!({ "metadata": metadata })).await
    };

    let Err(error) = set(user).await else { return Ok(()) };
    let api: Api<KafkaUser> = Api::namespaced(context.writer.client().clone(), &namespace);
    match api.get_opt(&name).await?.filter(|current| current.uid() == user.uid()) {
        None => Ok(()),
        Some(changed) if error.is_conflict() => Ok(set(&changed).await.map(drop)?),
        Some(_) => Err(error.into()),
    }
}
