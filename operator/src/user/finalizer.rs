//! Finalizes deleted `KafkaUser`s: deletes what they created in Kafka, deletes their Secrets, and then
//! removes the finalizer.
//!
//! Resources that are deleted along with their CRD or namespace keep their users in Kafka. Those users are
//! unchanged when the resources are restored.

use super::{
    credentials::secret::is_ours,
    reconcile::{Input, Pass, PassError},
    revocation, tombstone,
    work::{FINALIZER, Known, UserAction, Work, has_credentials},
};
use crate::{cluster::observe::permitted, context::Context};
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
pub async fn go_with_others(namespace: &str, context: &Context) -> Result<bool, kube::Error> {
    let client = context.writer.client();
    let crds: Api<PartialObjectMeta<CustomResourceDefinition>> = Api::all(client.clone());
    let namespaces: Api<PartialObjectMeta<Namespace>> = Api::all(client.clone());
    let crd = permitted(crds.get_opt(CRD).await)?.flatten();
    let namespace = permitted(namespaces.get_opt(namespace).await)?.flatten();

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
    let found = permitted(api.get_opt(name).await)?;
    Ok(found.is_some_and(|crd| crd.is_none_or(|crd| crd.metadata.deletion_timestamp.is_some())))
}

/// Removes the finalizers of deleted resources without changing Kafka. Their Secrets stay.
///
/// # Errors
/// The API server rejects a write.
pub async fn let_go(
    users: &[Arc<KafkaUser>],
    cached: &mut HashMap<String, &mut Known>,
    context: &Context,
) -> Result<(), PassError> {
    for user in users.iter().filter(|user| user.metadata.deletion_timestamp.is_some()) {
        if let Some(cached) = cached.get_mut(&user.qualified_name()).filter(|entry| entry.is_held) {
            release(user, cached, context).await?;
        }
    }
    Ok(())
}

/// Finalizes the deleted resources of a cluster that no longer exists. Their users are revoked if it is
/// restored.
///
/// # Errors
/// The API server does not respond, or rejects a write.
pub async fn without_cluster(
    input: &Input,
    cached: &mut HashMap<String, &mut Known>,
    context: &Context,
) -> Result<(), PassError> {
    let deleted = || input.users.iter().filter(|user| user.metadata.deletion_timestamp.is_some());
    if deleted().next().is_none() || go_with_others(&input.key.namespace, context).await? {
        return let_go(&input.users, cached, context).await;
    }

    let owners = tombstone::owners(&input.key, context).await?;
    for user in deleted() {
        if let Some(cached) = cached
            .get_mut(&user.qualified_name())
            .filter(|entry| entry.is_held && !revocation::is_due(user, entry))
        {
            tombstone::write(user, &cached.status, &owners, context).await?;
            delete_secret(user, context).await?;
            release(user, cached, context).await?;
        }
    }
    Ok(())
}

/// Completes deletions and renames after the cleanup in Kafka, and deletes Secrets that are no longer needed.
pub async fn finish(reconciler: &Pass<'_>, tasks: &mut [Work<'_>]) {
    for task in tasks.iter_mut().filter(|task| task.goes_on() && !revocation::is_due(task.user, task.known)) {
        let is_deleted = task.action == UserAction::Forget && task.known.is_held;
        let needs_no_secret = task.action == UserAction::Settle && task.proof().is_none();
        if (is_deleted || (needs_no_secret && task.known.status.secret.is_some()))
            && let Err(error) = delete_secret(task.user, reconciler.context).await
        {
            task.failed(error);
            continue;
        }

        match task.action {
            UserAction::Forget if task.known.is_held => {
                if let Err(error) = release(task.user, task.known, reconciler.context).await {
                    task.failed(error);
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
                let status = std::mem::take(&mut task.known.status);
                task.known.status = KafkaUserStatus {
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
pub(super) async fn delete_secret(user: &KafkaUser, context: &Context) -> Result<(), PassError> {
    let namespace = user.namespace().unwrap_or_default();
    let name = user.name_any();
    let api: Api<Secret> = Api::namespaced(context.writer.client().clone(), &namespace);

    let found = api.get_opt(&name).await?.filter(|secret| is_ours(secret, &user.spec.cluster));
    if let Some(uid) = found.and_then(|secret| secret.uid()) {
        context.writer.delete::<Secret>(&namespace, &name, uid).await?;
    }
    Ok(())
}

/// Adds the finalizer, so that the resource stays until its user is removed from Kafka.
///
/// # Errors
/// The API server rejects the write.
pub async fn hold(user: &KafkaUser, cached: &mut Known, context: &Context) -> Result<(), PassError> {
    if !cached.is_held {
        set_finalizer(user, true, context).await?;
        cached.is_held = true;
    }
    Ok(())
}

/// Adds the finalizer again if a client has removed it. This does not depend on Kafka being available.
///
/// # Errors
/// The first write that failed. The others are still tried.
pub async fn restore_finalizers(
    users: &[Arc<KafkaUser>],
    mut cached: HashMap<String, &mut Known>,
    context: &Context,
) -> Result<(), PassError> {
    let mut result = Ok(());
    for user in users.iter().filter(|user| user.metadata.deletion_timestamp.is_none()) {
        if let Some(cached) =
            cached.remove(&user.qualified_name()).filter(|entry| has_credentials(&entry.status))
        {
            result = result.and(hold(user, cached, context).await);
        }
    }
    result
}

pub(super) async fn release(
    user: &KafkaUser,
    cached: &mut Known,
    context: &Context,
) -> Result<(), PassError> {
    if !cached.is_removed {
        set_finalizer(user, false, context).await?;
    }
    cached.is_held = false;
    Ok(())
}

/// Adds or removes the finalizer on the resource with this UID. The patch replaces the whole list, including
/// other controllers' finalizers, so a conflict is retried with a freshly read resource.
async fn set_finalizer(user: &KafkaUser, is_present: bool, context: &Context) -> Result<(), PassError> {
    let namespace = user.namespace().unwrap_or_default();
    let name = user.name_any();
    let set = async |user: &KafkaUser| {
        let others = user.finalizers().iter().filter(|finalizer| *finalizer != FINALIZER).cloned();
        let finalizers: Vec<_> = others.chain(is_present.then(|| FINALIZER.to_owned())).collect();
        let ObjectMeta { uid, resource_version, .. } = &user.metadata;
        let metadata = json!({"uid": uid, "resourceVersion": resource_version, "finalizers": finalizers});
        context.writer.amend::<KafkaUser>(&namespace, &name, &json!({ "metadata": metadata })).await
    };

    let Err(error) = set(user).await else { return Ok(()) };
    let api: Api<KafkaUser> = Api::namespaced(context.writer.client().clone(), &namespace);
    match api.get_opt(&name).await?.filter(|current| current.uid() == user.uid()) {
        None => Ok(()),
        Some(changed) if error.is_conflict() => Ok(set(&changed).await.map(drop)?),
        Some(_) => Err(error.into()),
    }
}
