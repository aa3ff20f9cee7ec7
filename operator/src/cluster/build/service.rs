//! Builds the Services: one per node, one bootstrap Service per listener, and one per broker for each
//! `nodeport`, `loadbalancer`, `cluster-ip` or `gateway` listener.
//!
//! Per-node Services publish not-ready addresses, because peers must be able to reach a starting broker.
//! Their IPs are stable, whereas a cached DNS record of a pod can go stale. Bootstrap Services route to ready
//! brokers ([`crate::cluster::act::bootstrap`]). A broker is removed from all Services before it stops
//! ([`crate::cluster::act::endpoints`]). Ports follow what the pods serve
//! ([`crate::cluster::spec::listener_changes`]).

use super::adoption;
use super::names;
use crate::cluster::{
    observe::{Observed, pod::any_broker_ready},
    spec::{Node, ValidatedCluster},
};
use k8s_openapi::{
    api::core::v1::{Service, ServicePort, ServiceSpec},
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
};
use kube::ResourceExt;
use ottla_api::{
    cluster::{Advertised, Listener, ListenerType},
    ids::NodeId,
};
use std::collections::BTreeMap;

/// All Services of a cluster.
pub fn build(cluster: &ValidatedCluster, observed: &Observed) -> Vec<Service> {
    let nodes = cluster.nodes.iter().map(|node| node_service(cluster, node));

    // With a single broker, filtering by readiness gains nothing and would rewrite the Service at each
    // restart.
    let publishes_unready = cluster.brokers().count() == 1 || !any_broker_ready(&observed.pods);
    let has_existing_load_balancer = |listener: &Listener| {
        cluster.brokers().any(|node| adoption::has_load_balancer(cluster, listener, node))
    };
    let listeners = cluster.exposed_listeners();
    let bootstraps = listeners
        .iter()
        .filter(|listener| !has_existing_load_balancer(listener))
        .map(|listener| bootstrap(cluster, listener));
    let bootstraps = [replication_bootstrap(cluster)].into_iter().chain(bootstraps).map(|mut service| {
        service.spec.get_or_insert_default().publish_not_ready_addresses = Some(publishes_unready);
        service
    });

    let per_broker = listeners.iter().filter(|listener| listener.type_.has_node_services());
    let per_broker = per_broker.flat_map(|listener| {
        cluster
            .brokers_of(listener)
            .filter(|node| !adoption::has_load_balancer(cluster, listener, node))
            .map(move |node| node_listener(cluster, node, listener))
    });

    nodes.chain(bootstraps).chain(per_broker).collect()
}

/// Whether this is the listener's bootstrap Service, or one of its Services per broker.
pub fn belongs_to(service: &Service, listener: &Listener) -> bool {
    let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.any(|port| port.name.as_ref() == Some(&listener.name))
}

/// The load balancers of brokers that are being removed, by name, with the source ranges that they lack.
/// [`build`] no longer renders them, but a removal can take long.
pub fn outdated_source_ranges(
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> Vec<(String, Option<Vec<String>>)> {
    let mut outdated = Vec::new();
    for listener in cluster.listeners.iter().filter(|listener| listener.type_ == ListenerType::Loadbalancer) {
        let ranges = source_ranges(listener);
        for service in observed.services.iter().filter(|service| belongs_to(service, listener)) {
            let is_leaving = names::pool_and_id(service)
                .is_some_and(|(_, id)| cluster.brokers().all(|broker| broker.id != id));
            let is_outdated = service.spec.as_ref().is_some_and(|spec| {
                spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_source_ranges != ranges
            });
            if is_leaving && is_outdated {
                outdated.push((service.name_any(), ranges.clone()));
            }
        }
    }
    outdated
}

/// Warns about listener fields that do not reach the load balancers of an adopted cluster.
pub fn warnings(cluster: &ValidatedCluster) -> Vec<String> {
    let is_affected = |listener: &&Listener| {
        let has_settings = listener.load_balancer_class.is_some()
            || !listener.load_balancer_source_ranges.is_empty()
            || listener.ip_family_policy.is_some()
            || !listener.ip_families.is_empty();
        has_settings && cluster.brokers().any(|node| adoption::has_load_balancer(cluster, listener, node))
    };
    let warning = |listener: &Listener| {
        format!(
            "spec.listeners[{}]: loadBalancerSourceRanges, loadBalancerClass and the IP family do not apply to \
             the adopted load balancers; edit their Services",
            listener.name
        )
    };
    cluster.listeners.iter().filter(is_affected).map(warning).collect()
}

fn node_service(cluster: &ValidatedCluster, node: &Node) -> Service {
    let mut ports = Vec::new();
    if node.is_broker() {
        ports.extend(internal_ports(cluster, node));
        ports.push(port("replication", names::REPLICATION_PORT, None));
    }

    // Exposed regardless of roles: a node that loses the controller role keeps voting until the quorum has
    // removed it.
    ports.push(port("controller", names::CONTROLLER_PORT, None));
    ports.push(port(names::ADMIN, names::ADMIN_PORT, None));
    if let Some(old) = adoption::old_controller_port(cluster, node)
        .filter(|old| ports.iter().all(|existing| existing.port != *old))
    {
        ports.push(ServicePort { port: old, ..port("old-controller", names::CONTROLLER_PORT, None) });
    }

    service(super::node_metadata(cluster, node), node_selector(cluster, node), "ClusterIP", ports)
}

/// The ports of a broker's `internal` listeners. If two have the same number, the running one gets it.
fn internal_ports(cluster: &ValidatedCluster, node: &Node) -> Vec<ServicePort> {
    let changes = &cluster.listener_changes;
    let current = cluster.listeners.iter().map(|listener| (listener, listener.name.clone()));
    let old = changes.reachable(Some(node.id)).map(|listener| (listener, previous_port_name(listener)));
    let mut listeners: Vec<_> =
        current.chain(old).filter(|(listener, _)| listener.type_ == ListenerType::Internal).collect();
    listeners.sort_by_key(|(listener, _)| !changes.serves(node.id, listener));

    let mut ports: Vec<ServicePort> = Vec::new();
    for (listener, name) in listeners {
        if ports.iter().all(|taken| taken.port != listener.port) {
            let target_port = Some(changes.target_port(listener, Some(node.id)));
            ports.push(ServicePort { target_port, ..port(&name, listener.port, None) });
        }
    }
    ports
}

/// The ports of a listener's own Service, for one broker or for bootstrapping. A previous port number stays,
/// unless clients connect to a node port, which is the same for both.
fn listener_ports(
    cluster: &ValidatedCluster,
    listener: &Listener,
    broker: Option<NodeId>,
    node_port: Option<i32>,
) -> Vec<ServicePort> {
    let changes = &cluster.listener_changes;
    let mut ports = vec![port(&listener.name, listener.port, node_port)];
    for old in changes.reachable(broker) {
        if old.name == listener.name && old.port != listener.port && listener.type_ != ListenerType::Nodeport
        {
            ports.push(port(&previous_port_name(old), old.port, None));
        }
    }

    for port in &mut ports {
        port.target_port = Some(changes.target_port(listener, broker));
    }
    ports
}

/// No listener can have such a name.
fn previous_port_name(listener: &Listener) -> String {
    format!("{}-previous-{}", listener.name, listener.port)
}

/// The bootstrap Service that the operator uses.
fn replication_bootstrap(cluster: &ValidatedCluster) -> Service {
    let metadata = super::metadata(
        cluster,
        names::bootstrap(&cluster.name, "replication"),
        names::labels(&cluster.name),
    );
    let ports = vec![port("replication", names::REPLICATION_PORT, None)];
    service(metadata, broker_selector(cluster), "ClusterIP", ports)
}

fn broker_selector(cluster: &ValidatedCluster) -> BTreeMap<String, String> {
    BTreeMap::from([
        (names::CLUSTER.to_owned(), cluster.name.clone()),
        (names::BROKER.to_owned(), "true".to_owned()),
        (names::IN_SERVICE.to_owned(), "true".to_owned()),
    ])
}

fn bootstrap(cluster: &ValidatedCluster, listener: &Listener) -> Service {
    let name = names::bootstrap(&cluster.name, &listener.name);
    let metadata =
        with_user_metadata(super::metadata(cluster, name, names::labels(&cluster.name)), listener, None);
    let ports = listener_ports(cluster, listener, None, listener.node_port);
    listener_service(listener, metadata, broker_selector(cluster), ports)
}

fn node_listener(cluster: &ValidatedCluster, node: &Node, listener: &Listener) -> Service {
    let labels = names::node_labels(&cluster.name, &node.pool, node.id);
    let name = names::node_listener(&node.name, &listener.name);
    let advertised = listener.broker_overrides(node.id);
    let metadata = with_user_metadata(super::metadata(cluster, name, labels), listener, advertised);
    let ports = listener_ports(cluster, listener, Some(node.id), advertised.and_then(|a| a.node_port));
    listener_service(listener, metadata, node_selector(cluster, node), ports)
}

fn listener_service(
    listener: &Listener,
    metadata: ObjectMeta,
    selector: BTreeMap<String, String>,
    ports: Vec<ServicePort>,
) -> Service {
    let mut service = service(metadata, selector, service_type(listener), ports);
    if let Some(spec) = &mut service.spec {
        spec.external_traffic_policy =
            listener.external_traffic_policy.map(|policy| policy.as_str().to_owned());
        spec.load_balancer_class.clone_from(&listener.load_balancer_class);
        spec.load_balancer_source_ranges = source_ranges(listener);
        spec.ip_family_policy = listener.ip_family_policy.map(|policy| policy.as_str().to_owned());
        let families: Vec<_> = listener.ip_families.iter().map(|family| family.as_str().to_owned()).collect();
        spec.ip_families = Some(families).filter(|families| !families.is_empty());
    }
    service
}

fn source_ranges(listener: &Listener) -> Option<Vec<String>> {
    let ranges = listener.load_balancer_source_ranges.iter().map(|range| ottla_api::network::masked(range));
    Some(Vec::from_iter(ranges)).filter(|ranges| !ranges.is_empty())
}

fn service_type(listener: &Listener) -> &'static str {
    match listener.type_ {
        ListenerType::Internal | ListenerType::ClusterIp | ListenerType::Gateway | ListenerType::PodIp => {
            "ClusterIP"
        }
        ListenerType::Nodeport => "NodePort",
        ListenerType::Loadbalancer => "LoadBalancer",
    }
}

fn node_selector(cluster: &ValidatedCluster, node: &Node) -> BTreeMap<String, String> {
    BTreeMap::from([
        (names::CLUSTER.to_owned(), cluster.name.clone()),
        (names::NODE.to_owned(), node.id.to_string()),
        (names::IN_SERVICE.to_owned(), "true".to_owned()),
    ])
}

/// Adds the listener's labels and annotations. Per-node annotations take precedence.
fn with_user_metadata(
    mut metadata: ObjectMeta,
    listener: &Listener,
    node: Option<&Advertised>,
) -> ObjectMeta {
    let mut annotations = listener.metadata.annotations.clone();
    annotations.extend(node.map(|advertised| advertised.annotations.clone()).unwrap_or_default());
    metadata.labels.get_or_insert_default().extend(listener.metadata.labels.clone());
    metadata.annotations = Some(annotations).filter(|a| !a.is_empty());
    metadata
}

fn port(name: &str, number: i32, node_port: Option<i32>) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: number,
        target_port: Some(IntOrString::Int(number)),
        protocol: Some("TCP".to_owned()),
        node_port,
        ..ServicePort::default()
    }
}

fn service(
    metadata: ObjectMeta,
    selector: BTreeMap<String, String>,
    type_: &str,
    ports: Vec<ServicePort>,
) -> Service {
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(type_.to_owned()),
            selector: Some(selector),
            ports: Some(ports),
            publish_not_ready_addresses: Some(true),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}
