//! Checks that nodes and clients can still reach each other once the pods have other labels.

use serde_json::{Value, json};

use super::node::SourceNode;
use super::snapshot::{SourceSnapshot, matches};
use crate::findings::Findings;
use crate::json::{self, merged};
use crate::kinds::{NETWORK_POLICIES, PODS};
use crate::plan::{CLUSTER_LABEL, operator_labels, pod_selector};
use crate::platform::Platform;

pub(super) fn check(platform: &dyn Platform, snapshot: &SourceSnapshot, findings: &mut Findings) {
    findings.blockers.extend(snapshot.nodes.iter().filter_map(|node| node_problem(snapshot, node)));

    let policies = platform.list_all_namespaces(NETWORK_POLICIES, "").unwrap_or_else(|error| {
        findings
            .warnings
            .insert(format!("the NetworkPolicies of other namespaces were not checked: {error}"));
        snapshot.network_policies.clone()
    });
    let cluster = &snapshot.name;
    for policy in policies
        .iter()
        .filter(|policy| snapshot.brokers().any(|node| blocks_new_pod(policy, &node.pod, cluster)))
    {
        findings.blockers.insert(format!(
            "NetworkPolicy {}/{} allows egress only to the old pods' labels: add a peer with \
             {CLUSTER_LABEL}={cluster} to that rule",
            json::text(policy, "/metadata/namespace"),
            json::name(policy)
        ));
    }

    findings.warnings.insert(format!(
        "the old pods' labels and annotations are dropped: PodMonitors and the policies of your CNI or \
         service mesh must select {CLUSTER_LABEL}={cluster}"
    ));

    let dns = platform.list_all_namespaces(PODS, "k8s-app=kube-dns").unwrap_or_default();
    if dns
        .iter()
        .flat_map(|pod| json::items(pod, "/spec/containers"))
        .any(|container| json::at(container, "/name") == "kubedns")
    {
        findings.blockers.insert(
            "kube-dns runs in this Kubernetes cluster, and cannot serve the old broker names from \
             EndpointSlices: switch to another DNS server, and scale kube-dns to zero"
                .to_owned(),
        );
    }
}

/// Whether an egress rule allows traffic to the old pod, but not to its replacement.
fn blocks_new_pod(policy: &Value, old: &Value, cluster: &str) -> bool {
    let new =
        json!({"metadata": {"labels": merged(&operator_labels(cluster), &pod_selector(cluster, None))}});
    let is_local = json::at(policy, "/metadata/namespace") == json::at(old, "/metadata/namespace");
    let admits = |rule: &Value, pod| {
        json::items(rule, "/to").iter().any(|peer| {
            let selected_namespace =
                json::at(peer, "/namespaceSelector/matchLabels").get("kubernetes.io/metadata.name");
            let may_match_namespace = match peer.get("namespaceSelector") {
                None => is_local && peer.get("ipBlock").is_none(),
                Some(_) => selected_namespace
                    .is_none_or(|namespace| namespace == json::at(old, "/metadata/namespace")),
            };
            may_match_namespace && matches(json::at(peer, "/podSelector"), pod)
        })
    };

    json::items(policy, "/spec/egress").iter().any(|rule| admits(rule, old) && !admits(rule, &new))
}

fn node_problem(snapshot: &SourceSnapshot, node: &SourceNode) -> Option<String> {
    let is_isolated = |node| snapshot.policies_of(node, "Ingress").next().is_some();
    if is_isolated(node) != is_isolated(&snapshot.broker) {
        return Some(
            "NetworkPolicies select only some of the nodes: make them select all or none".to_owned(),
        );
    }

    let policy = json::name(snapshot.policies_of(node, "Egress").next()?);
    let mut rules =
        snapshot.policies_of(node, "Egress").flat_map(|policy| json::items(policy, "/spec/egress"));
    (!rules.any(|rule| json::items(rule, "/to").is_empty() && json::items(rule, "/ports").is_empty())).then(|| {
        format!(
            "NetworkPolicy {policy} restricts the nodes' egress: allow all egress of old and new pods first"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_egress_rules_that_match_only_old_pods() {
        let pod = json!({"metadata": {"namespace": "kafka", "labels": {"app": "kafka"}}});
        let old = json!({"podSelector": {"matchLabels": {"app": "kafka"}}});
        let new = json!({"podSelector": {"matchLabels": {CLUSTER_LABEL: "demo"}}});
        let within = |name| {
            merged(
                &old,
                &json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}),
            )
        };

        for (namespace, to, expected) in [
            ("kafka", json!([old]), true),
            ("kafka", json!([old, new]), false),
            ("kafka", json!([old, {"ipBlock": {"cidr": "192.0.2.0/24"}}]), true),
            ("shop", json!([old]), false),
            ("shop", json!([within("kafka")]), true),
            ("shop", json!([within("other")]), false),
            ("shop", json!([{"namespaceSelector": {}}]), false),
        ] {
            let policy = json!({"metadata": {"namespace": namespace}, "spec": {"egress": [{"to": to}]}});
            assert_eq!(blocks_new_pod(&policy, &pod, "demo"), expected, "{policy}");
        }
    }
}
