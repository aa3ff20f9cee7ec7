//! The names and addresses that a node's certificate is for: all under which somebody is told to find it.

use super::{
    address::{Addresses, When},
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

/// Where clients in pods look for Services that they name in full; the domain is another one in few clusters.
const CLUSTER_DOMAIN: &str = "cluster.local";
/// The listener of the nodes among themselves, as its Service is named.
const REPLICATION: &str = "replication";

/// Those of the node's Service and of the one for all brokers, which nodes and the operator use, and of each
/// listener with TLS.
pub fn of(
    cluster: &ValidatedCluster,
    node: &Node,
    addresses: &Addresses,
    observed: &Observed,
) -> BTreeSet<String> {
    let own = names_of_service(&node.name, &cluster.namespace);
    let all = names_of_service(&names::bootstrap(&cluster.name, REPLICATION), &cluster.namespace);
    let all = all.into_iter().filter(|_| node.is_broker());
    let with_tls = cluster.listeners.iter().filter(|listener| listener.tls && node.is_broker());
    let of_listeners =
        with_tls.flat_map(|listener| of_listener(cluster, listener, node, addresses, observed));
    own.into_iter()
        .chain(all)
        .chain(of_listeners)
        .chain(super::adoption::certificate_names(cluster, node))
        .collect()
}

fn names_of_service(service: &str, namespace: &str) -> [String; 3] {
    [service.to_owned(), format!("{service}.{namespace}"), names::service_host(service, namespace)]
}

fn of_listener(
    cluster: &ValidatedCluster,
    listener: &Listener,
    node: &Node,
    addresses: &Addresses,
    observed: &Observed,
) -> Vec<String> {
    let bootstrap = names::bootstrap(&cluster.name, &listener.name);
    let own = match listener.type_.has_node_services() {
        true => names::node_listener(&node.name, &listener.name),
        false => node.name.clone(),
    };
    let mut all = listener.alternative_names.clone();
    // Before the route is accepted, so that the broker has the certificate by then.
    all.extend(
        listener
            .hosts
            .iter()
            .flat_map(|it| [it.bootstrap.clone()].into_iter().chain(listener.host_of(node.id))),
    );
    all.extend(addresses.routes.previous_bootstrap.get(&listener.name).cloned());
    for service in [&bootstrap, &own] {
        let names = names_of_service(service, &cluster.namespace);
        all.push(format!("{}.{CLUSTER_DOMAIN}", names[2]));
        all.extend(names);
    }
    all.extend([addresses.cluster_ip(&bootstrap), addresses.ingress(&bootstrap)].into_iter().flatten());

    let brokers = || observed.pods.iter().filter(|pod| pod.labels().contains_key(names::BROKER));
    let is_own = |pod: &&Pod| pod.name_any() == names::pod(&node.name);
    let told = |when| addresses.told(cluster, listener, node, when).map(|address| address.host);
    // What it tells when it starts, and while it runs in the pod that there is.
    all.extend(told(When::Start(brokers().find(is_own))));
    all.extend(brokers().find(is_own).and_then(|pod| told(When::Now(pod))));
    if listener.type_ == ListenerType::Nodeport {
        // The bootstrap Service leads from any machine to any broker.
        all.extend(brokers().filter_map(|pod| addresses.machine(listener, When::Now(pod))));
    }
    all.retain(|name| !name.contains('$'));
    all
}

#[cfg(test)]
#[path = "certificate_names_tests.rs"]
mod tests;
