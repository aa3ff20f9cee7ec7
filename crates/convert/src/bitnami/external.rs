//! Converts `externalAccess`, which has Service settings for each role, into one listener.

use serde_json::{Value, json};

use super::layout::Chart;
use crate::cluster::{Broker, Cluster, Listener};
use crate::field::Field;
use crate::output::{merge, put};
use crate::{names, pods, services};

pub fn listener(chart: &Chart<'_>, name: &str, cluster: &Cluster) -> Listener {
    let brokers = cluster.brokers();
    let service_of =
        |pool: &str| chart.versioned(&format!("externalAccess.{pool}.service"), &["externalAccess.service"]);
    let all_services = brokers.iter().map(|broker| service_of(&broker.pool.name));
    let primary_service = all_services.reduce(Field::or).unwrap_or_else(|| service_of("controller"));
    let kind = service_type(&primary_service);
    let mut listener =
        cluster.new_listener(&chart.at("externalAccess"), name, kind, service_port(&primary_service));

    let shared = shared_settings(&primary_service, kind);
    merge(&mut listener.spec, shared.clone());

    for pool in brokers.chunk_by(|a, b| a.pool.name == b.pool.name) {
        let Some(service) = pool.first().map(|broker| service_of(&broker.pool.name)) else { continue };
        if service_type(&service) != kind || service_port(&service) != service_port(&primary_service) {
            service
                .report_changed(&format!("all brokers share one type and port: {kind}, {}", listener.port));
        }

        if shared_settings(&service, kind) != shared {
            service.report_unsupported(
                "all brokers share one load balancer class, list of source ranges and IP family: set the same \
                 for each role. Otherwise those of the first role apply",
            );
        }

        put(&mut listener.spec, "metadata", pods::metadata(&service));
        match kind {
            "loadbalancer" => load_balancers(&service, pool, &mut listener),
            "nodeport" => node_ports(&service, pool, &mut listener),
            _ => cluster_ips(&service, pool, &mut listener),
        }
    }

    if kind == "nodeport" && chart.at("service.type").value == "NodePort" {
        put(&mut listener.spec, "nodePort", chart.at("service.nodePorts.external").port());
    }

    for role in ["controller", "broker"]
        .into_iter()
        .filter(|role| brokers.iter().all(|broker| broker.pool.name != *role))
    {
        chart.at("externalAccess").at(role).report_dropped("no broker has these settings");
    }
    listener
}

/// The listener fields that apply to all of its Services.
fn shared_settings(service: &Field<'_>, kind: &str) -> Value {
    let mut spec = json!({});
    if kind == "loadbalancer" {
        let ranges = service.at("loadBalancerSourceRanges");
        services::load_balancer(&service.at("loadBalancerClass"), &ranges, &mut spec);
    }
    services::ip_families(service, &mut spec);
    spec
}

fn service_type(service: &Field<'_>) -> &'static str {
    match service.at("type").one_of(&["LoadBalancer", "NodePort", "ClusterIP"]) {
        Some("NodePort") => "nodeport",
        Some("ClusterIP") => "cluster-ip",
        _ => "loadbalancer",
    }
}

fn service_port(service: &Field<'_>) -> i64 {
    service.at("ports.external").or(service.at("port")).port().unwrap_or(9094)
}

fn host(field: &Field<'_>) -> Option<String> {
    field.text().map(|text| names::host(field, &text))
}

fn load_balancers(service: &Field<'_>, brokers: &[Broker<'_>], listener: &mut Listener) {
    service.at("loadBalancerIPs").report_dropped(
        "request fixed addresses with your provider's annotation in advertised[].annotations",
    );

    for (broker, name) in brokers.iter().zip(service.at("loadBalancerNames").items()) {
        listener.advertise(broker, "host", host(&name));
    }
    for (broker, annotations) in brokers.iter().zip(service.at("loadBalancerAnnotations").items()) {
        listener.advertise(broker, "annotations", pods::labels(&annotations));
    }
}

fn node_ports(service: &Field<'_>, brokers: &[Broker<'_>], listener: &mut Listener) {
    for (broker, port) in brokers.iter().zip(service.at("nodePorts").items()) {
        listener.advertise(broker, "nodePort", port.port());
    }

    let addresses = service.at("externalIPs");
    if let Some(domain) = host(&service.at("domain")) {
        for broker in brokers {
            listener.advertise(broker, "host", domain.as_str());
        }
    } else if service.at("useHostIPs").is_true() || !addresses.is_set() {
        service.report_changed(
            "brokers advertise the internal IP of their Kubernetes node, unless you set \
             preferredAddressTypes",
        );
    } else {
        addresses.report_changed("advertised with the node port, but not set on the Services");
        for (broker, address) in brokers.iter().zip(addresses.items()) {
            listener.advertise(broker, "host", host(&address));
        }
    }
}

/// The chart expects a proxy in front, with either a name or a port for each broker.
fn cluster_ips(service: &Field<'_>, brokers: &[Broker<'_>], listener: &mut Listener) {
    let names = service.at("loadBalancerNames").items();
    let first_port = service_port(service);
    for (broker, name) in brokers.iter().zip(&names) {
        listener.advertise(broker, "host", host(name));
        listener.advertise(broker, "port", first_port);
    }

    if names.is_empty()
        && let Some(domain) = host(&service.at("domain"))
    {
        for (broker, port) in brokers.iter().zip(first_port..=65535) {
            listener.advertise(broker, "host", domain.as_str());
            listener.advertise(broker, "port", port);
        }
    }
}
