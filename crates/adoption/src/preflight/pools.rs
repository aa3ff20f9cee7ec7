//! Translates pods and PVCs into node pools, and into the identity of each node.

use std::collections::{BTreeMap, BTreeSet};

use ottla_api::cluster::{AdoptedNode, AdoptedNodeState, AdoptedVolume, NodePool, Role, Storage, Volume};
use ottla_api::pods::Resources;
use ottla_api::{DeletionPolicy, names};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::node::{SourceNode, SourceVolume};
use super::snapshot::{SourceSnapshot, matches};
use crate::findings::Findings;
use crate::json::{self, merged, without_nulls};
use crate::kinds::PVCS;
use crate::plan::{CLUSTER_LABEL, ReversibleChange, never_prune_patch, operator_labels};

const SCHEDULING_FIELDS: [&str; 6] = [
    "affinity",
    "imagePullSecrets",
    "nodeSelector",
    "priorityClassName",
    "tolerations",
    "topologySpreadConstraints",
];

pub(super) fn node_pools(snapshot: &SourceSnapshot, findings: &mut Findings) -> Vec<NodePool> {
    let mut pools = BTreeMap::new();
    for node in &snapshot.nodes {
        let (first, replicas) = pools.entry(&node.pool).or_insert((node, 0));
        *replicas += 1;

        let shape = |node: &SourceNode| {
            (node.workload.clone(), node.is_broker(), node.is_controller(), node.volumes.len())
        };
        if shape(first) != shape(node) {
            findings.blockers.insert(format!(
                "the nodes of pool {} differ in roles or volumes: finish that change",
                node.pool
            ));
        }

        for sidecar in json::items(&node.pod, "/spec/containers")
            .iter()
            .filter(|container| *container != node.container())
        {
            findings.warnings.insert(format!("the sidecar {} is dropped", json::text(sidecar, "/name")));
        }
    }

    pools.into_values().map(|(node, replicas)| node_pool(snapshot, node, replicas)).collect()
}

fn node_pool(snapshot: &SourceSnapshot, node: &SourceNode, replicas: i32) -> NodePool {
    let volume = |volume: &SourceVolume| Volume {
        id: volume.id,
        size: json::text(&volume.pvc, "/spec/resources/requests/storage").to_owned(),
        class: Some(json::text(&volume.pvc, "/spec/storageClassName").to_owned())
            .filter(|class| !class.is_empty()),
        auto_grow: None,
    };
    let storage = Storage {
        volumes: node.volumes.iter().map(volume).collect(),
        deletion_policy: DeletionPolicy::Retain,
        type_: None,
        size: None,
        metadata: Default::default(),
    };

    let roles = [node.is_broker().then_some(Role::Broker), node.is_controller().then_some(Role::Controller)];
    let resources = Resources::deserialize(json::at(node.container(), "/resources")).ok();
    NodePool {
        name: node.pool.clone(),
        roles: roles.into_iter().flatten().collect(),
        replicas,
        storage,
        resources: resources
            .filter(|resources| !resources.requests.is_empty() || !resources.limits.is_empty()),
        pod_overrides: Some(without_nulls(&json!({"spec": pod_spec(snapshot, node)}))),
        leaving: Vec::new(),
        config: Default::default(),
        pods: Default::default(),
    }
}

/// The old scheduling rules, and the UID and GID that own the data files.
fn pod_spec(snapshot: &SourceSnapshot, node: &SourceNode) -> Value {
    let mut fields = json::entries(&node.pod, "/spec");
    fields.retain(|key, _| SCHEDULING_FIELDS.contains(&key.as_str()));
    let mut spec = Value::from(fields);
    rewrite_selectors(&mut spec, &snapshot.name, &snapshot.nodes);

    // New pods must also avoid the old ones that are left.
    for (key, old) in json::entries(&node.pod, "/spec/affinity/podAntiAffinity") {
        if let Some(Value::Array(terms)) = spec.pointer_mut(&format!("/affinity/podAntiAffinity/{key}")) {
            let replaced: Vec<_> =
                json::items(&old, "").iter().filter(|term| !terms.contains(term)).cloned().collect();
            terms.extend(replaced);
        }
    }

    let (user, group) = node.uid_gid;
    let context = json::at(&node.pod, "/spec/securityContext");
    let ids = json!({
        "runAsUser": user,
        "runAsGroup": group,
        "runAsNonRoot": user != 0,
        "fsGroup": json::at(context, "/fsGroup").as_i64().unwrap_or(group),
        "supplementalGroups": json::at(context, "/supplementalGroups"),
    });
    merged(&spec, &json!({"securityContext": ids}))
}

/// Rewrites label selectors that match the old pods to match the new pods.
fn rewrite_selectors(value: &mut Value, cluster: &str, nodes: &[SourceNode]) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| rewrite_selectors(item, cluster, nodes)),
        Value::Object(fields) => {
            for (key, field) in fields {
                let selected =
                    nodes.iter().filter(|node| key == "labelSelector" && matches(field, &node.pod));
                let pools: BTreeSet<_> = selected.map(|node| &node.pool).collect();
                if pools.is_empty() {
                    rewrite_selectors(field, cluster, nodes);
                } else {
                    let term = json!({"key": names::POOL, "operator": "In", "values": pools});
                    *field = json!({"matchLabels": {CLUSTER_LABEL: cluster}, "matchExpressions": [term]});
                }
            }
        }
        _ => {}
    }
}

/// `spec.adoption.nodes`.
pub(super) fn adopted_nodes(snapshot: &SourceSnapshot, findings: &mut Findings) -> Vec<AdoptedNode> {
    let to_adopted_node = |node: &SourceNode| {
        let controller = node.is_controller().then(|| controller_host(snapshot, node));
        if let Some(host) =
            controller.as_ref().filter(|host| !host.starts_with(&format!("{}.", json::name(&node.pod))))
        {
            findings
                .blockers
                .insert(format!("controller {} is reached as {host}: use its pod's DNS name", node.id));
        }

        let rack = Some(node.get("broker.rack")).filter(|rack| !rack.is_empty());
        findings.warnings.extend(
            rack.map(|_| "brokers keep their racks: set spec.rack before you add brokers".to_owned()),
        );

        let names: BTreeSet<_> = node.certificate_names.iter().chain(&controller).cloned().collect();
        let volume = |volume: &SourceVolume| AdoptedVolume {
            id: volume.id,
            claim: json::name(&volume.pvc).to_owned(),
            path: volume.path.clone(),
        };
        AdoptedNode {
            id: node.id,
            pool: node.pool.clone(),
            state: AdoptedNodeState::Source,
            hostname: json::name(&node.pod).to_owned(),
            subdomain: json::text(&node.pod, "/spec/subdomain").to_owned(),
            controller_address: controller
                .map(|host| format!("{host}:{}", snapshot.controller_listener.port)),
            rack: rack.map(str::to_owned),
            certificate_names: names.into_iter().collect(),
            volumes: node.volumes.iter().map(volume).collect(),
        }
    };

    snapshot.nodes.iter().map(to_adopted_node).collect()
}

fn controller_host(snapshot: &SourceSnapshot, node: &SourceNode) -> String {
    let id = format!("{}@", node.id);
    let pod = format!("{}.", json::name(&node.pod));
    let voter = node.list("controller.quorum.voters").find_map(|voter| voter.strip_prefix(&id));
    let quorum_address = voter
        .or_else(|| node.list("controller.quorum.bootstrap.servers").find(|server| server.starts_with(&pod)));
    let advertised =
        node.addresses("advertised.listeners").find(|address| address.0 == snapshot.controller_listener.name);
    let host = quorum_address
        .and_then(|address| Some(address.rsplit_once(':')?.0))
        .or(advertised.map(|address| address.1));
    host.map_or_else(|| node.host(), str::to_owned)
}

/// Patches that add the operator's labels and annotations to each PVC, so that it is never formatted. Setting
/// all of them here lets a rollback remove them.
pub(super) fn pvc_ownership_patches(snapshot: &SourceSnapshot) -> Vec<ReversibleChange> {
    let patch_pvc = |node: &SourceNode, volume: &SourceVolume| {
        let labels = json!({(names::POOL): node.pool, (names::NODE): node.id.to_string()});
        let metadata = json!({
            "ownerReferences": null,
            "labels": merged(&operator_labels(&snapshot.name), &labels),
            "annotations": {
                (names::ADOPTED_AS): names::pvc(&node.new_name(&snapshot.name), volume.id),
                (names::CLUSTER_ID): volume.meta_properties.get("cluster.id"),
                (names::DIRECTORY_ID): volume.meta_properties.get("directory.id"),
                (names::IS_INITIAL_VOTER): "false",
                (names::FORMATTED): "true",
                (names::VOLUME): volume.id.to_string(),
            },
        });
        ReversibleChange::new(PVCS, &volume.pvc, merged(&json!({"metadata": metadata}), &never_prune_patch()))
    };
    snapshot.nodes.iter().flat_map(|node| node.volumes.iter().map(|volume| patch_pvc(node, volume))).collect()
}
