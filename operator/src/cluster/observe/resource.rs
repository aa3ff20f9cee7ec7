//! Reads a `KafkaCluster` from the API server, even if this release cannot parse its spec.

use crate::triggers::ClusterKey;
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject},
};
use ottla_api::{KafkaCluster, KafkaClusterStatus, rollout::Rollout};
use serde::Deserialize;
use serde_json::{Value, json};

/// The readable parts of a `KafkaCluster` whose spec does not parse.
pub struct Unparsed {
    /// Its metadata, its status and its rollout settings. The rest of the spec is empty.
    pub cluster: KafkaCluster,
    /// Whether the status parses. If not, `cluster` has none, and must not be written back.
    pub has_valid_status: bool,
}

async fn read(key: &ClusterKey, client: &Client) -> Result<Option<DynamicObject>, kube::Error> {
    let kind = ApiResource::erase::<KafkaCluster>(&());
    Api::namespaced_with(client.clone(), &key.namespace, &kind).get_opt(&key.name).await
}

fn status_of(object: &DynamicObject) -> Result<Option<KafkaClusterStatus>, serde_json::Error> {
    Option::deserialize(object.data.get("status").unwrap_or(&Value::Null))
}

/// The current status, or `None` if the cluster is gone.
///
/// # Errors
/// The API server does not respond, or the status does not parse.
pub async fn status(key: &ClusterKey, client: &Client) -> Result<Option<KafkaClusterStatus>, kube::Error> {
    let Some(object) = read(key, client).await? else { return Ok(None) };
    Ok(Some(status_of(&object).map_err(kube::Error::SerdeError)?.unwrap_or_default()))
}

/// `None` if the cluster is gone or has another generation by now.
///
/// # Errors
/// The API server does not respond.
pub async fn unparsed(
    key: &ClusterKey,
    generation: Option<i64>,
    client: &Client,
) -> Result<Option<Unparsed>, kube::Error> {
    let object = read(key, client).await?.filter(|object| object.metadata.generation == generation);
    let Some(object) = object else { return Ok(None) };

    let field = |path| object.data.pointer(path).unwrap_or(&Value::Null);
    let rollout = Rollout::deserialize(field("/spec/rollout"))
        .unwrap_or_else(|_| Rollout { paused: *field("/spec/rollout/paused") == true, ..Rollout::default() });
    let spec = json!({"nodePools": [], "listeners": [], "rollout": rollout});
    let spec = serde_json::from_value(spec).map_err(kube::Error::SerdeError)?;

    let status = status_of(&object);
    let has_valid_status = status.is_ok();
    let cluster = KafkaCluster { metadata: object.metadata, spec, status: status.unwrap_or_default() };
    Ok(Some(Unparsed { cluster, has_valid_status }))
}
