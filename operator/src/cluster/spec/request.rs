//! A digest of what the user asks for a node. Where it differs from the one on the node's StatefulSet, the
//! user has changed something.

use super::{
    NodeVolume,
    configuration::{self, Entries},
    pods, validate,
};
use crate::digest::digest;
use ottla_api::{
    KafkaCluster,
    cluster::{Listener, NodePool},
};
use std::collections::BTreeMap;

/// Digest of what the user asked for a node of `pool`. An operator of another release that renders the same
/// request differently restarts nothing; nor do other pools, or more nodes.
pub fn digest_of(cluster: &KafkaCluster, pool: &NodePool, own: &Entries, volumes: &[NodeVolume]) -> String {
    let asked: Vec<_> = pool.storage.volumes.iter().map(|v| v.id).collect();
    let leaving = volumes.iter().map(|v| v.id).filter(|id| !asked.contains(id));
    let volumes: Vec<_> = asked.iter().copied().chain(leaving).collect();
    let pods = pods::settings(cluster, pool);
    let resources = pool.resources.as_ref().or(cluster.spec.resources.as_ref());
    let size_limit = pool.storage.size.as_ref();
    let pool = serde_json::json!([pool.name, pool.roles, resources, pool.pod_overrides, volumes]);
    let restart = validate::wish_to_restart(cluster);
    let spec = &cluster.spec;
    let mut asked = vec![
        serde_json::json!([pool]),
        serde_json::json!(spec.listeners.iter().map(told_to_pods).collect::<Vec<_>>()),
        serde_json::json!(configuration::asked_at_start(&spec.config)),
        serde_json::json!(spec.image),
        serde_json::json!(restart),
    ];
    // Last, and only where it is: without it the digest is that of the releases that did not know it.
    asked.extend(spec.rack.as_ref().map(|rack| serde_json::json!({ "topologyKey": rack.topology_key })));
    asked.extend(size_limit.map(|size| serde_json::json!({ "sizeLimit": size })));
    asked.extend(spec.version.as_ref().map(|version| serde_json::json!({ "version": version })));
    asked.extend(spec.authorization.as_ref().map(|it| serde_json::json!({ "authorization": it })));
    asked.extend(spec.adoption.as_ref().map(|it| serde_json::json!({ "adopting": it.is_pending() })));
    asked.extend((!pods.is_empty()).then(|| serde_json::json!({ "pods": pods })));
    let own: BTreeMap<_, _> = own.iter().map(|(key, entry)| (key, &entry.value)).collect();
    let own: BTreeMap<_, _> =
        own.into_iter().filter(|(key, value)| !configuration::is_live(key, value)).collect();
    asked.extend((!own.is_empty()).then(|| serde_json::json!({ "config": own })));
    digest(&serde_json::Value::Array(asked))
}

/// Without what concerns its Services and policies alone. What brokers are told while they run is not all
/// left out: the digest is that of the releases that restarted them for it, and a digest that differs
/// restarts nobody whose pod is rendered as before.
fn told_to_pods(listener: &Listener) -> Listener {
    let mut told = listener.clone();
    told.advertised.iter_mut().for_each(|a| a.annotations.clear());
    told.advertised.retain(|a| a.host.is_some() || a.port.is_some() || a.node_port.is_some());
    told.alternative_names.clear();
    (told.hosts, told.parent_refs) = (None, Vec::new());
    let (metadata, allow_from, preferred_address_types, external_traffic_policy) = Default::default();
    Listener { metadata, allow_from, preferred_address_types, external_traffic_policy, ..told }
}
