//! Computes a digest of the user's settings for a node. If it differs from the digest on the node's
//! StatefulSet, the user has changed something.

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

/// Digest of the user's settings for a node of `pool`. It does not depend on how an operator release renders
/// them, on other pools or on the node count, so none of those triggers a restart.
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

    // Newer fields are appended only if set, so that the digest otherwise matches that of older releases.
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

/// Clears the listener fields that affect only Services and policies. Some dynamically updated fields remain,
/// to keep the digest equal to that of older releases, which restarted brokers for them. A changed digest
/// alone restarts no pod whose rendered template is unchanged.
fn told_to_pods(listener: &Listener) -> Listener {
    let mut told = listener.clone();
    told.advertised.iter_mut().for_each(|a| a.annotations.clear());
    told.advertised.retain(|a| a.host.is_some() || a.port.is_some() || a.node_port.is_some());
    told.alternative_names.clear();
    (told.hosts, told.parent_refs) = (None, Vec::new());

    let (metadata, allow_from, preferred_address_types, external_traffic_policy) = Default::default();
    Listener { metadata, allow_from, preferred_address_types, external_traffic_policy, ..told }
}
