//! Builds one `PodDisruptionBudget` per Kafka node, which blocks eviction unless that node may be evicted
//! now.
//!
//! Without permission to read Kubernetes nodes, the operator builds a single one for the whole cluster
//! (docs/dev/decisions/0009-a-budget-for-each-node.md).

use super::names;
use crate::cluster::{
    observe::{Observed, pod},
    spec::ValidatedCluster,
};
use k8s_openapi::{
    api::{
        core::v1::Pod,
        policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec},
    },
    apimachinery::pkg::{apis::meta::v1::LabelSelector, util::intstr::IntOrString},
};
use kube::ResourceExt;
use ottla_api::{cluster::Mode, ids::NodeId, names::pool_and_id};
use std::collections::{BTreeMap, BTreeSet};

/// Builds the PDBs of all desired or still existing nodes. They allow the eviction of `evictable` nodes, of
/// all nodes of a paused cluster, and of a cluster's only node, on which no other node depends.
pub fn build(
    cluster: &ValidatedCluster,
    observed: &Observed,
    evictable: &BTreeSet<NodeId>,
) -> Vec<PodDisruptionBudget> {
    let desired_nodes = cluster.nodes.iter().map(|n| (n.id, n.name.clone()));
    let existing =
        observed.stateful_sets.iter().filter_map(|set| Some((pool_and_id(set)?.1, set.name_any())));
    let nodes: BTreeMap<_, _> = desired_nodes.chain(existing).collect();

    if observed.kube_nodes.is_none() {
        // A broker with ephemeral storage reports ready before it has re-replicated its data.
        let is_rebuilding = cluster.has_ephemeral_brokers() && nodes.len() > 1 && evictable.is_empty();
        return vec![cluster_wide_pdb(cluster, observed, nodes.len(), is_rebuilding)];
    }

    let node_pdb = |(id, name): (&NodeId, &String)| {
        let is_recovering =
            observed.pods.iter().any(|p| p.name_any() == names::pod(name) && is_recovering(p));
        let needs_protection = nodes.len() > 1 || is_recovering;
        let is_blocked = cluster.mode == Mode::Running && needs_protection && !evictable.contains(id);
        let node = (names::NODE.to_owned(), id.to_string());
        // A crashed pod with ephemeral storage may still have the last copy of its data.
        let holds_data =
            is_blocked && cluster.nodes.iter().any(|node| node.id == *id && node.ephemeral.is_some());
        build_pdb(cluster, name, Some(node), usize::from(is_blocked), is_recovering || holds_data)
    };
    nodes.iter().map(node_pdb).collect()
}

/// Whether the PDB allows its node to be evicted.
pub fn allows_eviction(budget: &PodDisruptionBudget) -> bool {
    budget.spec.as_ref().and_then(|spec| spec.min_available.as_ref()) == Some(&IntOrString::Int(0))
}

/// One PDB for the whole cluster. It allows the eviction of any one node, or of none while a broker recovers.
/// `minAvailable` is based on the node count, not on existing pods, so a pod that is being recreated counts
/// as unavailable.
fn cluster_wide_pdb(
    cluster: &ValidatedCluster,
    observed: &Observed,
    nodes: usize,
    is_rebuilding: bool,
) -> PodDisruptionBudget {
    let is_blocked = is_rebuilding || observed.pods.iter().any(is_recovering);
    let available = match cluster.mode {
        Mode::Running => nodes.saturating_sub(usize::from(!is_blocked)),
        // A paused cluster has no pods to protect.
        Mode::Hibernated => 0,
    };
    build_pdb(cluster, &cluster.name, None, available, is_blocked)
}

/// Builds a PDB for the cluster's pods that have `label`. A crashed broker provides no availability and must
/// not block a drain. A broker in log recovery needs `protects_unready`, because an interrupted recovery
/// starts over.
fn build_pdb(
    cluster: &ValidatedCluster,
    name: &str,
    label: Option<(String, String)>,
    available: usize,
    protects_unready: bool,
) -> PodDisruptionBudget {
    let cluster_label = (names::CLUSTER.to_owned(), cluster.name.clone());
    let policy = if protects_unready { "IfHealthyBudget" } else { "AlwaysAllow" };
    let mut labels = names::labels(&cluster.name);
    labels.extend(label.clone());

    PodDisruptionBudget {
        metadata: super::metadata(cluster, name.to_owned(), labels),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(i32::try_from(available).unwrap_or(i32::MAX))),
            selector: Some(LabelSelector {
                match_labels: Some(label.into_iter().chain([cluster_label]).collect()),
                match_expressions: None,
            }),
            unhealthy_pod_eviction_policy: Some(policy.to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}

fn is_recovering(pod: &Pod) -> bool {
    pod::is_container_running(pod) && pod::container(pod).is_some_and(|container| !container.ready)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::{cluster, validated},
        kube_nodes::KubeNodes,
    };
    use serde_json::{Value, json};

    /// The PDBs of a cluster with `nodes` nodes, where the first node's container is in `state`.
    fn build_pdbs(
        nodes: i32,
        state: Value,
        ready: bool,
        kube_nodes: Option<KubeNodes>,
    ) -> Vec<PodDisruptionBudget> {
        let cluster = cluster(|s| s["nodePools"][0]["replicas"] = json!(nodes));
        let cluster = validated(&cluster, &Observed::default()).unwrap();
        let pod = serde_json::from_value(json!({
            "metadata": {"name": "demo-main-0-0"},
            "status": {"containerStatuses": [{
                "name": names::BROKER_CONTAINER, "image": "", "imageID": "", "ready": ready, "restartCount": 0, "state": state
            }]}
        }));
        let observed = Observed { pods: vec![pod.unwrap()], kube_nodes, ..Observed::default() };

        build(&cluster, &observed, &BTreeSet::from([NodeId(1)]))
    }

    fn min_available(budgets: &[PodDisruptionBudget]) -> Vec<IntOrString> {
        budgets.iter().map(|pdb| pdb.spec.clone().unwrap().min_available.unwrap()).collect()
    }

    #[test]
    fn per_node_pdbs_allow_eviction_only_of_evictable_nodes() {
        let pdbs = |nodes, state, ready| build_pdbs(nodes, state, ready, Some(KubeNodes::default()));
        let budgets = pdbs(3, json!({"running": {}}), true);
        assert_eq!(budgets.iter().map(allows_eviction).collect::<Vec<_>>(), [false, true, false]);
        insta::assert_yaml_snapshot!("budgets", budgets[..2]);

        assert!(allows_eviction(&pdbs(1, json!({"running": {}}), true)[0]), "no other node depends on it");
        assert!(!allows_eviction(&pdbs(1, json!({"running": {}}), false)[0]), "it recovers its log");
    }

    #[test]
    fn the_cluster_wide_pdb_allows_one_eviction_except_during_log_recovery() {
        use IntOrString::Int;
        let minimum = |nodes, state, ready| min_available(&build_pdbs(nodes, state, ready, None));
        assert_eq!(minimum(1, json!({"running": {}}), false), [Int(1)]);
        assert_eq!(minimum(1, json!({"running": {}}), true), [Int(0)]);
        assert_eq!(minimum(1, json!({"waiting": {"reason": "CrashLoopBackOff"}}), false), [Int(0)]);
        assert_eq!(minimum(3, json!({"running": {}}), false), [Int(3)]);
        assert_eq!(minimum(3, json!({"running": {}}), true), [Int(2)]);
    }
}
