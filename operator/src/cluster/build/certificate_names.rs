//! The subject alternative names of a node's certificate: every hostname and IP under which the node is
//! advertised.

use super::{
    address::{Addresses, BrokerPhase},
    names,
};
use crate::cluster::{
    observe::Observed,
    spec::{Node, ValidatedCluster},
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::cluster::{Listener, ListenerType};
use std::collections::BTreeSet;

/// The domain of fully qualified Service names. Few Kubernetes clusters use a different one.
const CLUSTER_DOMAIN: &str = "cluster.local";
/// The name of the inter-broker listener in Service names.
const REPLICATION: &str = "replication";

/// The names of the node's own Service and of the replication bootstrap Service, which other nodes and the
/// operator use, plus the names for each TLS listener.
pub fn for_node(
    cluster: &ValidatedCluster,
    node: &Node,
    addresses: &Addresses,
    observed: &Observed,
) -> BTreeSet<String> {
    let node_names = names_of_service(&node.name, &cluster.namespace);
    let bootstrap_names = names_of_service(&names::bootstrap(&cluster.name, REPLICATION), &cluster.namespace);
    let bootstrap_names = bootstrap_names.into_iter().filter(|_| node.is_broker());
    let with_tls =
        cluster.exposed_listeners().into_iter().filter(|listener| listener.tls() && node.is_broker());
    let listener_names =
        with_tls.flat_map(|listener| names_for_listener(cluster, listener, node, addresses, observed));

    node_names
        .into_iter()
        .chain(bootstrap_names)
        .chain(listener_names)
        .chain(super::adoption::certificate_names(cluster, node))
        .collect()
}

fn names_of_service(service: &str, namespace: &str) -> [String; 3] {
    [service.to_owned(), format!("{service}.{namespace}"), names::service_host(service, namespace)]
}

fn names_for_listener(
    cluster: &ValidatedCluster,
    listener: &Listener,
    node: &Node,
    addresses: &Addresses,
    observed: &Observed,
) -> Vec<String> {
    let bootstrap = names::bootstrap(&cluster.name, &listener.name);
    let node_service = if listener.type_.has_node_services() {
        names::node_listener(&node.name, &listener.name)
    } else {
        node.name.clone()
    };

    let mut subject_names = listener.alternative_names.clone();
    // Gateway hostnames are added early, so that the broker has the certificate when the route is accepted.
    subject_names.extend(
        listener
            .hosts
            .iter()
            .flat_map(|hosts| [hosts.bootstrap.clone()].into_iter().chain(listener.host_of(node.id))),
    );
    subject_names.extend(addresses.routes.previous_bootstrap.get(&listener.name).cloned());

    for service in [&bootstrap, &node_service] {
        let names = names_of_service(service, &cluster.namespace);
        subject_names.push(format!("{}.{CLUSTER_DOMAIN}", names[2]));
        subject_names.extend(names);
    }
    subject_names
        .extend([addresses.cluster_ip(&bootstrap), addresses.ingress(&bootstrap)].into_iter().flatten());

    let brokers = || observed.pods.iter().filter(|pod| pod.labels().contains_key(names::BROKER));
    let is_node_pod = |pod: &&Pod| pod.name_any() == names::pod(&node.name);
    let advertised_host =
        |phase| addresses.advertised(cluster, listener, node, phase).map(|address| address.host);
    // The hosts that the broker advertises at startup and while it runs in its current pod.
    subject_names.extend(advertised_host(BrokerPhase::Starting(brokers().find(is_node_pod))));
    subject_names
        .extend(brokers().find(is_node_pod).and_then(|pod| advertised_host(BrokerPhase::Running(pod))));
    if listener.type_ == ListenerType::Nodeport {
        // The bootstrap Service forwards from any Kubernetes node to any broker.
        subject_names.extend(
            brokers().filter_map(|pod| addresses.kube_node_address(listener, BrokerPhase::Running(pod))),
        );
    }

    subject_names.retain(|name| !name.contains('$'));
    subject_names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::build::{properties::advertised_listeners, service},
        fixtures::{cluster, validated},
    };
    use k8s_openapi::api::core::v1::Service;
    use serde_json::{Value, json};

    fn cluster_with_listener(listener: &Value) -> ValidatedCluster {
        let listeners = |spec: &mut Value| spec["listeners"] = json!([listener]);
        validated(&cluster(listeners), &Observed::default()).unwrap()
    }

    /// Every Service with an address, as Kubernetes would assign them.
    fn assign_addresses(cluster: &ValidatedCluster) -> Addresses {
        let assign_address = |service: &mut Service, index: usize| {
            let spec = service.spec.as_mut().unwrap();
            spec.cluster_ip = Some(format!("10.96.0.{index}"));
            spec.ports.iter_mut().flatten().for_each(|port| port.node_port = Some(31_000));
            if spec.type_.as_deref() == Some("LoadBalancer") {
                let status = json!({"loadBalancer": {"ingress": [{"ip": format!("192.0.2.{index}")}]}});
                service.status = serde_json::from_value(status).unwrap();
            }
        };

        let mut services = service::build(cluster, &Observed::default());
        services.iter_mut().enumerate().for_each(|(index, service)| assign_address(service, index));
        Addresses::of(&services, None)
    }

    fn pod() -> Observed {
        let pod = json!({
            "metadata": {"name": "demo-main-0-0", "labels": {names::BROKER: "true"}},
            "spec": {"containers": [], "nodeName": "m0"},
            "status": {"hostIP": "10.0.0.7", "podIP": "10.244.0.9"},
        });
        Observed { pods: vec![serde_json::from_value(pod).unwrap()], ..Observed::default() }
    }

    /// The certificate's names other than Service names.
    fn non_service_names(listener: &Value, observed: &Observed) -> Vec<String> {
        let cluster = cluster_with_listener(listener);
        let all = for_node(&cluster, &cluster.nodes[0], &assign_addresses(&cluster), observed);
        all.into_iter().filter(|name| !name.starts_with("demo-")).collect()
    }

    #[test]
    fn includes_every_advertised_host() {
        let listener = |type_: &str| json!({"name": "out", "port": 9094, "type": type_, "tls": true});
        for (type_, expected) in [
            ("internal", &["10.96.0.2"][..]),
            // The third Service is the bootstrap Service, and the fourth is the per-broker Service.
            ("cluster-ip", &["10.96.0.2", "10.96.0.3"]),
            ("loadbalancer", &["10.96.0.2", "192.0.2.2", "192.0.2.3"]),
            ("nodeport", &["10.0.0.7", "10.96.0.2"]),
            ("pod-ip", &["10.244.0.9", "10.96.0.2"]),
        ] {
            assert_eq!(non_service_names(&listener(type_), &pod()), expected, "{type_}");
        }

        let mut named = listener("loadbalancer");
        named["advertised"] = json!([{"node": 0, "host": "kafka-0.example.org"}]);
        named["alternativeNames"] = json!(["kafka.example.org"]);
        let subject_names = non_service_names(&named, &pod());
        assert_eq!(subject_names, ["10.96.0.2", "192.0.2.2", "kafka-0.example.org", "kafka.example.org"]);
    }

    #[test]
    fn includes_short_and_qualified_service_names() {
        let cluster =
            cluster_with_listener(&json!({"name": "out", "port": 9094, "type": "internal", "tls": true}));
        let all = for_node(&cluster, &cluster.nodes[0], &Addresses::default(), &Observed::default());
        for service in ["demo-main-0", "demo-out-bootstrap"] {
            for suffix in ["", ".shop", ".shop.svc", ".shop.svc.cluster.local"] {
                assert!(all.contains(&format!("{service}{suffix}")), "{service}{suffix}");
            }
        }

        let plain = cluster_with_listener(&json!({"name": "out", "port": 9094, "type": "nodeport"}));
        let internal_names = ["", ".shop", ".shop.svc"]
            .map(|suffix| [format!("demo-main-0{suffix}"), format!("demo-replication-bootstrap{suffix}")])
            .concat();
        assert_eq!(
            for_node(&plain, &plain.nodes[0], &assign_addresses(&plain), &pod()),
            internal_names.into_iter().collect::<BTreeSet<_>>()
        );
    }

    #[test]
    fn a_starting_broker_advertises_no_address_that_its_certificate_may_lack() {
        let advertised = |type_: &str, tls: bool, observed: &Observed| {
            let cluster =
                cluster_with_listener(&json!({"name": "out", "port": 9094, "type": type_, "tls": tls}));
            let text = advertised_listeners(
                &cluster,
                &cluster.nodes[0],
                &assign_addresses(&cluster),
                observed.pods.first(),
            );
            text.split(',').find_map(|entry| entry.strip_prefix("OUT://")).map(str::to_owned)
        };

        let none = Observed::default();
        assert_eq!(advertised("pod-ip", false, &none).unwrap(), "[${env:OTTLA_POD_IP}]:9094");
        assert_eq!(advertised("pod-ip", true, &pod()), None, "the next pod has a different IP");
        assert_eq!(advertised("nodeport", false, &pod()).unwrap(), "[${env:HOST_IP}]:31000");
        assert_eq!(advertised("nodeport", true, &none), None);
        assert_eq!(advertised("nodeport", true, &pod()).unwrap(), "10.0.0.7:31000", "likely the same host");
        assert_eq!(advertised("cluster-ip", true, &none).unwrap(), "10.96.0.3:9094");
    }
}
