//! Writes and reads the ConfigMap with the [last valid spec](last_valid).

use crate::{
    cluster::{
        build,
        observe::{Observed, resource},
        spec::{ValidatedCluster, last_valid, listener_changes},
    },
    context::Context,
    triggers::ClusterKey,
    write::WriteError,
};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use ottla_api::{KafkaCluster, names};
use serde_json::json;

/// Records the spec of `resource` as the last valid one, before any of it is applied.
///
/// # Errors
/// An older saved spec can be neither replaced nor distrusted.
pub async fn write(
    resource: &KafkaCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let data = last_valid::with_listeners(last_valid::data(resource), &cluster.listeners_to_record());
    write_data(data, resource, cluster, observed, context).await
}

/// Updates the recorded listeners while the last valid spec is in effect.
///
/// # Errors
/// As [`write()`].
pub async fn update_listeners(
    resource: &KafkaCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    // Never make the status vouch for data that it does not vouch for already.
    let is_trusted =
        |data: &&last_valid::Data| last_valid::digests(resource).contains(&last_valid::digest(data));
    let Some(existing) = last_valid::read_saved_data(resource, observed).filter(is_trusted) else {
        return Ok(());
    };

    let data = last_valid::with_listeners(existing.clone(), &cluster.listeners_to_record());
    if data == *existing {
        return Ok(());
    }
    write_data(data, resource, cluster, observed, context).await
}

async fn write_data(
    data: last_valid::Data,
    resource: &KafkaCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let existing = last_valid::read_saved_data(resource, observed);
    let digest = last_valid::digest(&data);
    let trusted_digests = last_valid::digests(resource);
    let set_digests = async |digests: &[&str]| {
        context.writer.patch_status(resource, &json!({"lastValidSpecDigests": digests})).await
    };

    let is_replaced = existing != Some(&data);
    if is_replaced {
        // Store both digests, so that either version of the ConfigMap is trusted after a crash.
        if let Some(previous) =
            existing.map(last_valid::digest).filter(|previous| trusted_digests.contains(previous))
        {
            set_digests(&[&previous, &digest]).await?;
        }

        let metadata =
            build::metadata(cluster, names::last_valid_spec(&cluster.name), names::labels(&cluster.name));
        let config_map = ConfigMap { metadata, data: Some(data), ..ConfigMap::default() };
        match context
            .writer
            .apply(&cluster.namespace, &[config_map], observed.last_valid_spec.as_slice())
            .await
        {
            // A quota or a policy on ConfigMaps must not stop the cluster.
            Err(error) if error.rejection_message().is_some() => {
                tracing::warn!(
                    cluster = cluster.name, %error,
                    "failed to record the last valid spec in a ConfigMap, so the operator cannot fall back \
                     to it after an invalid change; check the namespace's quotas and policies"
                );
                // Falling back to an older saved spec later would undo this one.
                return if existing.is_some() { set_digests(&[]).await } else { Ok(()) };
            }
            result => drop(result?),
        }
    }

    if is_replaced || trusted_digests != [digest.as_str()] {
        set_digests(&[&digest]).await?;
    }
    Ok(())
}

/// Compares the listeners of `desired` with the recorded ones and with the brokers' pods.
///
/// # Errors
/// The API server does not respond.
pub async fn resolve_listeners(
    desired: &mut ValidatedCluster,
    resource: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), kube::Error> {
    let last = read(resource, observed, context).await?;
    let saved = last_valid::read_saved_data(resource, observed).zip(last);
    let previous = saved.map(|(data, last)| last_valid::listeners(data, last.spec)).unwrap_or_default();
    listener_changes::resolve(desired, resource, &previous, observed);
    Ok(())
}

/// `cluster` with its last valid spec, if one is saved and its digest is in the status.
///
/// # Errors
/// The API server does not respond.
pub async fn read(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Option<KafkaCluster>, kube::Error> {
    let Some(saved_data) = last_valid::read_saved_data(cluster, observed) else { return Ok(None) };
    if let Some(last) = last_valid::of(cluster, saved_data, last_valid::digests(cluster)) {
        return Ok(Some(last));
    }

    // The status comes from a watch, which may lag.
    let status = resource::status(&ClusterKey::of(cluster), context.writer.client()).await?;
    let last = last_valid::of(cluster, saved_data, &status.unwrap_or_default().last_valid_spec_digests);
    if last.is_none() {
        tracing::warn!(
            cluster = cluster.name_any(),
            "ignoring the recorded last valid spec, so the operator cannot fall back to it: it does not \
             match status.lastValidSpecDigests; either its ConfigMap was edited, or the CRDs are older than \
             the operator"
        );
    }
    Ok(last)
}
