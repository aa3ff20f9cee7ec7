//! Reads a cluster's `KafkaObjectStore` and Secrets. It never contacts the store itself, and makes no request
//! for a cluster without tiered storage.

use crate::{
    certificates,
    cluster::{
        observe::{Observed, ignore_invalid_name, resource},
        spec::{
            Invalid, ValidatedCluster,
            object_store::{AppliedStore, PROXY_SECRET_KEYS},
            tiering::{self, StoreInputs, StoreProblem},
        },
    },
    context::Context,
    metadata,
    triggers::ClusterKey,
};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, core::DeserializeGuard};
use ottla_api::{KafkaCluster, KafkaObjectStore, KafkaObjectStoreSpec, names};

/// The CA certificates are copied into the status and the pod template.
const MAX_CA_BYTES: usize = 16 << 10;

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error("{0}")]
    Unusable(String),
}

/// Sets the tiered storage object store of `cluster`. Returns whether it differs from `status.appliedStore`.
///
/// # Errors
///
/// The outer error is a failed API request. The inner error means that no valid store is available.
pub async fn resolve(
    cluster: &mut ValidatedCluster,
    resource: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Result<bool, Invalid>, kube::Error> {
    let key = cluster.key();
    let client = context.writer.client();
    let pvc_locations = tiering::locations_on_pvcs(cluster, observed);
    let has_applied_store = resource.status.as_ref().is_some_and(|status| status.applied_store.is_some());
    let requested = match &resource.spec.tiered_storage {
        None if !has_applied_store && pvc_locations.is_empty() => return Ok(Ok(false)),
        None => Ok(None),
        Some(spec) => {
            read_requested("spec.tieredStorage", &spec.store, spec.key_prefix.clone(), cluster, client)
                .await?
                .map(Some)
        }
    };

    // The status of `resource` comes from a watch, which may lag.
    let applied_json = resource::status(&key, client).await?.and_then(|status| status.applied_store);
    let applied: Option<AppliedStore> = applied_json.and_then(|json| serde_json::from_str(&json).ok());

    let image = context.metadata.image(&key);
    let mut files = observed.config_maps.iter().flat_map(|map| map.data.iter().flatten());
    let choice = StoreInputs {
        requested,
        applied: applied.clone(),
        pvc_locations,
        is_in_use: image.iter().any(|image| metadata::tiered_topics(image).next().is_some())
            || files.any(|(_, text)| text.contains("rsm.config.storage.backend.class")),
        metadata_partitions: image
            .and_then(|image| Some(image.topics.by_name(tiering::INTERNAL_TOPICS[0])?.partitions.len())),
        change_blocker: find_change_blocker(&key, applied.is_some(), context),
    };
    Ok(tiering::resolve(cluster, resource, choice).map(|()| cluster.store != applied))
}

/// The reason why the store cannot be changed or removed, if the cluster may still have remote segments.
fn find_change_blocker(key: &ClusterKey, has_store: bool, context: &Context) -> Option<String> {
    let Some(image) = context.metadata.image(key) else {
        return Some("no controller is available to list the tiered topics".to_owned());
    };
    if let Some(topic) = metadata::tiered_topics(&image).next() {
        return Some(format!("topic {topic} is tiered"));
    }
    match context.clusters.stats(key, |stats| stats.store_usage).flatten() {
        Some(usage) => {
            (usage.remote_bytes > 0).then(|| "brokers are still deleting remote segments".to_owned())
        }
        None => has_store.then(|| "not all brokers have reported their remote segments".to_owned()),
    }
}

/// Reads and checks the store that a `field` of the spec names.
pub(super) async fn read_requested(
    field: &'static str,
    name: &str,
    key_prefix: Option<String>,
    cluster: &ValidatedCluster,
    client: &Client,
) -> Result<Result<AppliedStore, StoreProblem>, kube::Error> {
    match read(name, key_prefix, cluster, client).await {
        Ok(store) => Ok(Ok(store)),
        Err(ReadError::Unusable(problem)) => {
            Ok(Err(StoreProblem::Unusable { field, store: name.to_owned(), problem }))
        }
        Err(ReadError::Api(error)) => Err(error),
    }
}

async fn read(
    name: &str,
    key_prefix: Option<String>,
    cluster: &ValidatedCluster,
    client: &Client,
) -> Result<AppliedStore, ReadError> {
    let spec = read_spec(name, &cluster.namespace, client).await?;
    let mut store = AppliedStore { spec, key_prefix, ca_certificates: None };
    store.check().map_err(unusable)?;
    tiering::check_service_accounts(cluster, &store).map_err(|error| unusable(error.to_string()))?;

    let secrets = Api::namespaced(client.clone(), &cluster.namespace);
    if let Some(name) = &store.spec.credentials.secret {
        check_keys(name, &read_secret(&secrets, name).await?, store.secret_keys())?;
    }
    if let Some(name) = store.proxy_secret() {
        check_keys(name, &read_secret(&secrets, name).await?, &PROXY_SECRET_KEYS)?;
    }
    if let Some(name) = store.ca_secret() {
        store.ca_certificates = Some(ca_certificates(name, &read_secret(&secrets, name).await?)?);
    }

    Ok(store)
}

async fn read_spec(name: &str, namespace: &str, client: &Client) -> Result<KafkaObjectStoreSpec, ReadError> {
    match Api::<DeserializeGuard<KafkaObjectStore>>::namespaced(client.clone(), namespace).get(name).await {
        Ok(parsed) => parsed.0.map(|store| store.spec).map_err(|invalid| unusable(invalid.error)),
        // A missing CRD gives the same code.
        Err(kube::Error::Api(status)) if status.code == 404 => Err(unusable("not found; create it")),
        Err(kube::Error::Api(status)) if status.code == 403 => Err(unusable(format!(
            "the operator has no permission to read it; {}",
            ottla_api::reasons::RESTORE_ROLES
        ))),
        Err(error) => Err(error.into()),
    }
}

async fn read_secret(secrets: &Api<Secret>, name: &str) -> Result<Secret, ReadError> {
    let secret = ignore_invalid_name(secrets.get_opt(name).await)?;
    secret.ok_or_else(|| unusable(format!("Secret {name} does not exist; create it")))
}

fn check_keys(name: &str, secret: &Secret, keys: &[(&str, &str)]) -> Result<(), ReadError> {
    let is_missing = |key: &&str| certificates::text(secret, key).is_none_or(|value| value.trim().is_empty());
    match keys.iter().map(|(_, key)| *key).find(is_missing) {
        Some(key) => Err(unusable(format!("Secret {name} has no value for the key {key}; add it"))),
        None => Ok(()),
    }
}

/// Extracts only the certificates, even if the file also contains a private key.
fn ca_certificates(name: &str, secret: &Secret) -> Result<String, ReadError> {
    let text = certificates::text(secret, names::CA_FILE).unwrap_or_default();
    let all: String = certificates::split_bundle(text).map(|(pem, _)| pem).collect();
    match all.len() {
        1..=MAX_CA_BYTES => Ok(all),
        _ => Err(unusable(format!(
            "the key ca.crt of Secret {name} must have PEM certificates of at most 16 KiB"
        ))),
    }
}

fn unusable(problem: impl Into<String>) -> ReadError {
    ReadError::Unusable(problem.into())
}
