//! The old Services. They stay, with their cluster IPs, node ports and load balancers, and get new selectors.

use serde_json::{Value, json};

use super::node::SourceNode;
use super::snapshot::{SourceSnapshot, selects};
use crate::findings::Findings;
use crate::json::{self, merged};
use crate::kinds::SERVICES;
use crate::plan::{
    ADOPTED_BY, CONTROLLER_PORT, REPLICATION_PORT, ReversibleChange, never_prune_patch, pod_selector,
};

const POD_LABELS: [&str; 3] =
    ["strimzi.io/pod-name", "statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"];

fn is_for_one_pod(service: &Value) -> bool {
    POD_LABELS.iter().any(|label| json::at(service, "/spec/selector").get(label).is_some())
}

fn is_governing_service(snapshot: &SourceSnapshot, service: &Value) -> bool {
    snapshot.nodes.iter().any(|node| json::text(&node.pod, "/spec/subdomain") == json::name(service))
}

/// The Service port that targets a listener's port.
pub(super) fn port_targeting<'a>(service: &'a Value, node: &SourceNode, port: u16) -> Option<&'a Value> {
    json::items(service, "/spec/ports")
        .iter()
        .find(|service_port| node.port_number(json::at(service_port, "/targetPort")) == Some(port))
}

pub(super) fn of_node<'a>(
    snapshot: &'a SourceSnapshot,
    node: &'a SourceNode,
) -> impl Iterator<Item = &'a Value> {
    snapshot.services.iter().filter(|service| is_for_one_pod(service) && selects(service, node))
}

/// The bootstrap Services.
pub(super) fn bootstrap(snapshot: &SourceSnapshot) -> impl Iterator<Item = &Value> {
    let has_kafka_port = |service: &Value| {
        let mut selected = snapshot.brokers().filter(|node| selects(service, node));
        selected.any(|node| {
            node.addresses("listeners").any(|address| port_targeting(service, node, address.2).is_some())
        })
    };
    snapshot.services.iter().filter(move |service| {
        !is_for_one_pod(service) && !is_governing_service(snapshot, service) && has_kafka_port(service)
    })
}

/// Points a Service at Ottla's brokers, or at one node. Target ports become numeric, because the port names
/// differ.
pub(super) fn redirect(
    snapshot: &SourceSnapshot,
    service: &Value,
    node: Option<&SourceNode>,
) -> ReversibleChange {
    let mut selector = json::entries(service, "/spec/selector");
    selector.values_mut().for_each(|value| *value = Value::Null);
    selector.extend(json::entries(&pod_selector(&snapshot.name, node.map(|node| node.id)), ""));

    let port = |port: &Value| {
        let number = snapshot.nodes.iter().find_map(|node| node.port_number(json::at(port, "/targetPort")));
        let target = match number {
            Some(old) if old == snapshot.controller_listener.port => CONTROLLER_PORT,
            Some(old) if old == snapshot.replication_listener.port => REPLICATION_PORT,
            Some(same) => same,
            None => return port.clone(),
        };
        merged(port, &json!({"targetPort": target}))
    };
    let ports: Vec<_> = json::items(service, "/spec/ports").iter().map(port).collect();

    ReversibleChange::new(SERVICES, service, json!({"spec": {"selector": selector, "ports": ports}}))
}

/// Keeps the Services from being pruned, and lets the operator add the old pods' DNS names.
pub(super) fn ownership_patches(snapshot: &SourceSnapshot, findings: &mut Findings) -> Vec<ReversibleChange> {
    for node in &snapshot.nodes {
        if !snapshot
            .services
            .iter()
            .any(|service| json::name(service) == json::text(&node.pod, "/spec/subdomain"))
        {
            findings
                .blockers
                .insert(format!("pod {} has no headless Service: restore it", json::name(&node.pod)));
        }
    }
    let patch =
        merged(&never_prune_patch(), &json!({"metadata": {"annotations": {ADOPTED_BY: snapshot.name}}}));
    snapshot.services.iter().map(|service| ReversibleChange::new(SERVICES, service, patch.clone())).collect()
}
