//! Computes a digest of the user's settings for a node. If it differs from the digest on the node's
//! StatefulSet, the user has changed something.

use super::{
    NodeVolume,
    configuration::{self, NodeProperties},
    pods, validate,
};
use crate::digest::digest;
use ottla_api::{
    KafkaCluster,
    cluster::{Listener, NodePool},
};
use std::collections::BTreeMap;

/// Digest of the user's settings for a node of `pool`. It does not depend on how an operator release renders
/// them, on other pools or on the node count, so none of those triggers a restart.
pub fn digest_of(
    cluster: &KafkaCluster,
    pool: &NodePool,
    node_config: &NodeProperties,
    volumes: &[NodeVolume],
) -> String {
    let desired: Vec<_> = pool.storage.volumes.iter().map(|v| v.id).collect();
    let leaving = volumes.iter().map(|v| v.id).filter(|id| !desired.contains(id));
    let volumes: Vec<_> = desired.iter().copied().chain(leaving).collect();

    let pods = pods::settings(cluster, pool);
    let resources = pool.resources.as_ref().or(cluster.spec.resources.as_ref());
    let size_limit = pool.storage.size.as_ref();
    let pool = serde_json::json!([pool.name, pool.roles, resources, pool.pod_overrides, volumes]);
    let restart = validate::requested_restart(cluster);
    let spec = &cluster.spec;
    let mut parts = vec![
        serde_json::json!([pool]),
        serde_json::json!(spec.listeners.iter().map(Listener::pod_relevant_fields).collect::<Vec<_>>()),
        serde_json::json!(configuration::static_part(&spec.config)),
        serde_json::json!(spec.image),
        serde_json::json!(restart),
    ];

    // Newer fields are appended only if set, so that the digest otherwise matches that of older releases.
    parts.extend(spec.rack.as_ref().map(|rack| serde_json::json!({ "topologyKey": rack.topology_key })));
    parts.extend(size_limit.map(|size| serde_json::json!({ "sizeLimit": size })));
    parts.extend(spec.version.as_ref().map(|version| serde_json::json!({ "version": version })));
    parts.extend(
        spec.authorization
            .as_ref()
            .map(|authorization| serde_json::json!({ "authorization": authorization })),
    );
    parts.extend(
        spec.adoption.as_ref().map(|adoption| serde_json::json!({ "adopting": adoption.is_pending() })),
    );
    parts.extend((!pods.is_empty()).then(|| serde_json::json!({ "pods": pods })));

    let node_config: BTreeMap<_, _> = node_config.iter().map(|(key, entry)| (key, &entry.value)).collect();
    let node_config: BTreeMap<_, _> = node_config
        .into_iter()
        .filter(|(key, value)| !configuration::is_applied_dynamically(key, value))
        .collect();
    parts.extend((!node_config.is_empty()).then(|| serde_json::json!({ "config": node_config })));

    digest(&serde_json::Value::Array(parts))
}
