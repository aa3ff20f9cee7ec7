//! Builds the Kubernetes objects of a [`ValidatedCluster`], in the order in which they are applied. PVCs come
//! first because they record the IDs. Services provide the addresses that the remaining objects need. A
//! StatefulSet follows the ConfigMap that its pod mounts.

pub mod address;
pub mod adoption;
pub mod certificate_names;
pub mod drill;
pub mod environment;
pub mod network_policy;
pub mod pdb;
pub mod pinned;
pub mod pod_details;
pub mod properties;
pub mod pvc;
mod requests;
pub mod routes;
pub mod security;
pub mod service;
pub mod stateful_set;

use super::{
    observe::{Observed, pod},
    spec::{Node, ValidatedCluster, exposure, unknown_fields},
};
use address::Addresses;
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt;
use ottla_api::{
    cluster::{Listener, ListenerType},
    ids::NodeId,
    names,
};
use std::collections::{BTreeMap, BTreeSet};

/// The objects that must exist before the pods.
#[derive(Clone, Debug, Default)]
pub struct Prerequisites {
    /// One per node and volume.
    pub pvcs: Vec<PersistentVolumeClaim>,
    /// The Services of the nodes and listeners.
    pub services: Vec<Service>,
}

/// The StatefulSets and ConfigMaps of all nodes.
#[derive(Clone, Debug)]
pub struct Workload {
    /// In the order of the cluster's nodes.
    pub nodes: Vec<NodeWorkload>,
    /// New brokers whose TLSRoute is not accepted yet. They are not started and do not block rolling
    /// restarts.
    pub awaiting_route: BTreeSet<NodeId>,
    /// The nodes that depend on a refused object, each with the refusal. An existing one keeps its template.
    /// A new one is not started, and does not block rolling restarts.
    pub blocked: BTreeMap<NodeId, String>,
    /// The nodes whose pod the API server refuses to delete, each with the refusal.
    pub undeletable: BTreeMap<NodeId, String>,
}

/// The objects of one node, except for its PVCs and Services.
#[derive(Clone, Debug)]
pub struct NodeWorkload {
    /// The node ID.
    pub id: NodeId,
    /// Its configuration.
    pub config_map: ConfigMap,
    /// Its pod.
    pub stateful_set: StatefulSet,
    /// Pod template fields that are newer than the operator's Kubernetes types.
    pub unknown_fields: Option<serde_json::Value>,
}

impl NodeWorkload {
    /// The StatefulSet as JSON, if it has fields that its type cannot represent.
    pub fn raw_json(&self) -> Option<serde_json::Value> {
        self.unknown_fields.as_ref().map(|fields| unknown_fields::merged_json(&self.stateful_set, fields))
    }
}

/// Builds the PVCs and Services.
pub fn prerequisites(cluster: &ValidatedCluster, observed: &Observed) -> Prerequisites {
    let external_listeners = exposure::pvc_annotation(cluster, observed);
    let claims = |node| pvc::build(cluster, node, external_listeners.as_deref());
    Prerequisites {
        pvcs: cluster.nodes.iter().flat_map(claims).collect(),
        services: service::build(cluster, observed),
    }
}

/// Builds the StatefulSets and ConfigMaps. `addresses` come from the applied Services.
pub fn workload(cluster: &ValidatedCluster, observed: &Observed, addresses: &Addresses) -> Workload {
    let node = |node: &Node| {
        let properties = properties::build(cluster, node);
        let deployed = pinned::deployed_set(&node.name, observed);
        let stateful_set = stateful_set::build(cluster, node, &properties, observed.pod_ids, deployed);
        let properties = with_leaving_controllers(&properties, cluster, observed);
        let addresses = start_addresses(cluster, node, observed, addresses);
        let config_map = config_map(cluster, node, properties, addresses);

        let mut rendered = NodeWorkload {
            id: node.id,
            config_map,
            stateful_set,
            unknown_fields: node.unknown_fields.clone(),
        };
        if let Some(annotations) = pinned::next_last_ready_annotations(&rendered, observed) {
            rendered.config_map.annotations_mut().extend(annotations.clone());
            rendered.stateful_set.annotations_mut().extend(annotations);
        }
        rendered
    };

    Workload {
        nodes: cluster.nodes.iter().map(node).collect(),
        awaiting_route: addresses.routes.blocked_brokers.keys().copied().collect(),
        blocked: BTreeMap::new(),
        undeletable: BTreeMap::new(),
    }
}

/// Whether the deployed StatefulSet matches the rendered one, apart from the replication defaults, which
/// depend on the broker count.
pub fn differs_only_in_replication_defaults(
    cluster: &ValidatedCluster,
    node: &Node,
    observed: &Observed,
) -> bool {
    let Some(set) = pinned::deployed_set(&node.name, observed) else { return false };
    properties::for_all_sizes(cluster, node).any(|properties| {
        let rendered = stateful_set::build(cluster, node, &properties, observed.pod_ids, Some(set));
        rendered.annotations().get(names::TEMPLATE_DIGEST) == set.annotations().get(names::TEMPLATE_DIGEST)
    })
}

impl Workload {
    /// Adds those of the `blocked` nodes that have no StatefulSet. Returns whether any was not blocked yet.
    pub fn block_new_nodes(&mut self, mut blocked: BTreeMap<NodeId, String>, observed: &Observed) -> bool {
        let before = self.blocked.len();
        for node in &self.nodes {
            if let Some(refusal) = blocked.remove(&node.id)
                && pinned::deployed_set(&node.stateful_set.name_any(), observed).is_none()
            {
                self.blocked.insert(node.id, refusal);
            }
        }
        self.blocked.len() > before
    }

    /// Renders the nodes that have no StatefulSet yet with `image`, so that they are upgraded in the same
    /// rolling restart as the others. `is_requested` means that a spec change caused that restart.
    pub fn start_new_nodes_with(
        &mut self,
        (image, is_requested): (&str, bool),
        cluster: &ValidatedCluster,
        observed: &Observed,
        addresses: &Addresses,
    ) {
        let cluster = ValidatedCluster { image: image.to_owned(), ..cluster.clone() };
        for (node, other) in self.nodes.iter_mut().zip(workload(&cluster, observed, addresses).nodes) {
            if pinned::deployed_set(&node.stateful_set.name_any(), observed).is_none() {
                *node = other;
                if is_requested {
                    node.stateful_set.annotations_mut().remove(names::SPEC_DIGEST);
                }
            }
        }
    }
}

/// Adds the controllers that are being removed to the controller list, because a new node may only be able to
/// reach the quorum through them. They are not part of any pod's digest.
fn with_leaving_controllers(properties: &str, cluster: &ValidatedCluster, observed: &Observed) -> String {
    let is_desired_controller = |name: &str| cluster.controllers().any(|node| node.name == name);
    let sets = observed.stateful_sets.iter().filter(|set| pod::template_has_role(set, names::CONTROLLER));
    let former = sets.map(ResourceExt::name_any).filter(|name| !is_desired_controller(name));
    let former: String =
        former.map(|name| format!(",{}", names::voter_address(&name, &cluster.namespace))).collect();

    let line = |line: &str| {
        if line.starts_with(CONTROLLERS) { format!("{line}{former}\n") } else { format!("{line}\n") }
    };
    properties.lines().map(line).collect()
}

/// The advertised listeners with which a node starts. If they depend on the Kubernetes node and the pod is
/// unscheduled, the previous value is kept, because most volumes tie the pod to the same Kubernetes node.
fn start_addresses(
    cluster: &ValidatedCluster,
    node: &Node,
    observed: &Observed,
    addresses: &Addresses,
) -> String {
    let name = names::pod(&node.name);
    let is_scheduled = |p: &&Pod| p.spec.as_ref().is_some_and(|s| s.node_name.is_some());
    let pod = observed.pods.iter().find(|p| p.name_any() == name).filter(is_scheduled);

    let depends_on_kube_node = |l: &Listener| {
        l.type_ == ListenerType::Nodeport
            && (l.tls() || !l.preferred_address_types.is_empty() || !l.ip_families.is_empty())
    };
    let depends_on_kube_node = cluster.listeners.iter().any(depends_on_kube_node);

    let map = observed.config_maps.iter().find(|m| m.name_any() == node.name);
    let previous = map.and_then(|m| m.data.as_ref()?.get(names::ADDRESSES));
    match previous.filter(|_| depends_on_kube_node && pod.is_none()) {
        Some(previous) => previous.clone(),
        None => properties::advertised_listeners(cluster, node, addresses, pod),
    }
}

const CONTROLLERS: &str = "controller.quorum.bootstrap.servers=";

fn config_map(cluster: &ValidatedCluster, node: &Node, properties: String, addresses: String) -> ConfigMap {
    let data = [
        (names::CONFIG_FILE, properties),
        (names::ADDRESSES, addresses),
        (names::INITIAL_CONTROLLERS_ENV, stateful_set::initial_controllers_option(cluster, node)),
    ];
    ConfigMap {
        metadata: node_metadata(cluster, node),
        data: Some(data.map(|(key, value)| (key.to_owned(), value)).into()),
        ..ConfigMap::default()
    }
}

/// Name, labels and owner of a node's object.
fn node_metadata(cluster: &ValidatedCluster, node: &Node) -> ObjectMeta {
    metadata(cluster, node.name.clone(), names::node_labels(&cluster.name, &node.pool, node.id))
}

/// Metadata for an object that is garbage-collected with the cluster.
pub fn metadata(cluster: &ValidatedCluster, name: String, labels: BTreeMap<String, String>) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(labels),
        owner_references: Some(vec![cluster.owner.clone()]),
        ..ObjectMeta::default()
    }
}

#[cfg(test)]
mod tests;
