//! Converts Strimzi listeners, with their Services and advertised addresses.

use serde_json::Value;

use super::{authentication, hosts};
use crate::cluster::{Broker, Cluster, Listener};
use crate::field::Field;
use crate::output::put;
use crate::{pods, services};

const TYPES: [&str; 7] =
    ["internal", "cluster-ip", "nodeport", "loadbalancer", "ingress", "route", "tlsroute"];
const ADDRESS_TYPES: [&str; 5] = ["ExternalDNS", "ExternalIP", "InternalDNS", "InternalIP", "Hostname"];
pub const ROUTED_PORT: i64 = 443;

pub fn convert(kafka: &Field<'_>, cluster: &mut Cluster) {
    let listeners = kafka.at("listeners");
    if listeners.value.is_object() {
        return listeners.report_invalid(
            "has the format from before v1beta2: rewrite it as a list with name, port, type and tls",
        );
    }
    for source in listeners.items() {
        cluster.listeners.extend(listener(&source, &kafka.at("template"), cluster));
    }
}

/// Whether the listener type needs an Ingress, Route or TLSRoute.
fn is_routed(kind: &str) -> bool {
    matches!(kind, "ingress" | "route" | "tlsroute")
}

fn listener(source: &Field<'_>, template: &Field<'_>, cluster: &Cluster) -> Option<Listener> {
    let tls = source.at("tls").is_true();
    let authentication = match authentication::convert(&source.at("authentication"), tls) {
        Ok(authentication) => authentication,
        Err(reason) => {
            source.report_unsupported(&format!("{reason}. Otherwise the whole listener is omitted"));
            return None;
        }
    };

    let name = source.at("name").required().text().unwrap_or_default();
    let port = source.at("port").required().port().unwrap_or(9092);
    let kind = source.at("type").required().one_of(&TYPES).unwrap_or("internal");
    let mut listener =
        cluster.new_listener(source, &name, if is_routed(kind) { "cluster-ip" } else { kind }, port);
    listener.source_name = format!("{name}-{port}");
    put(&mut listener.spec, "authentication", authentication);
    put(
        &mut listener.spec,
        "allowFrom",
        source.at("networkPolicyPeers").items().iter().map(peer).collect::<Value>(),
    );

    let configuration = source.at("configuration");
    if tls {
        certificate(source, kind, &mut listener.spec);
    }
    exposure(&configuration, kind, &mut listener.spec);
    bootstrap_metadata(&configuration, template, kind, &mut listener.spec);

    for broker in cluster.brokers() {
        broker_defaults(&configuration, kind, &broker, &mut listener);
    }
    broker_overrides(&configuration, kind, cluster, &mut listener);
    if is_routed(kind) {
        hosts::convert(source, kind, cluster, &mut listener);
    }
    Some(listener)
}

/// Copies field by field, because a misspelled selector that is pruned would select everything.
fn peer(source: &Field<'_>) -> Value {
    let mut peer = serde_json::Map::new();
    for (key, field) in source.entries().into_iter().filter(|(_, field)| field.exists()) {
        let parts = match key {
            "podSelector" | "namespaceSelector" => ["matchLabels", "matchExpressions"],
            "ipBlock" => ["cidr", "except"],
            _ => continue,
        };
        let parts = parts.map(|part| (part, field.at(part)));
        for (_, child) in parts.iter() {
            child.consume();
        }
        peer.insert(
            key.to_owned(),
            parts
                .iter()
                .filter(|(_, child)| child.is_set())
                .map(|(part, child)| (*part, child.value.clone()))
                .collect(),
        );
    }

    if peer.is_empty() {
        source.report_invalid("needs podSelector, namespaceSelector or ipBlock");
    }
    peer.into()
}

fn certificate(source: &Field<'_>, kind: &str, spec: &mut Value) {
    put(spec, "tls", true);
    let bootstrap = source.at("configuration.bootstrap");
    let mut names = bootstrap.at("alternativeNames").texts();
    if is_routed(kind) {
        names.extend(bootstrap.at("host").text());
    }
    names.sort();
    names.dedup();
    put(spec, "alternativeNames", names);

    let custom_certificate = source.at("configuration.brokerCertChainAndKey");
    if !custom_certificate.is_set() {
        source.at("tls").report_changed("certificates come from a new cluster CA, which clients must trust");
    } else if [("certificate", "tls.crt"), ("key", "tls.key")]
        .iter()
        .all(|(key, name)| custom_certificate.at(key).text().as_deref() == Some(name))
    {
        custom_certificate
            .report_changed("the certificate must be valid for the new cluster's advertised hosts");
        put(spec, "certificateSecret", custom_certificate.at("secretName").required().text());
    } else {
        custom_certificate.report_unsupported(
            "the Secret's keys must be tls.crt and tls.key: rename them there and here. Otherwise the \
             cluster CA issues the certificates",
        );
    }
}

fn exposure(configuration: &Field<'_>, kind: &str, spec: &mut Value) {
    if matches!(kind, "nodeport" | "loadbalancer") {
        put(
            spec,
            "externalTrafficPolicy",
            configuration.at("externalTrafficPolicy").one_of(&["Cluster", "Local"]),
        );
    }

    if kind == "nodeport" {
        put(spec, "nodePort", configuration.at("bootstrap.nodePort").port());
        // Strimzi prefers external addresses, while our default is the internal IP.
        let preferred = configuration.at("preferredNodePortAddressType").one_of(&ADDRESS_TYPES);
        let mut types = ADDRESS_TYPES;
        types.sort_by_key(|type_| Some(*type_) != preferred);
        put(spec, "preferredAddressTypes", types.to_vec());
    }

    if kind == "loadbalancer" {
        let ranges = configuration.at("loadBalancerSourceRanges");
        services::load_balancer(&configuration.at("class"), &ranges, spec);
    }
    if kind != "internal" {
        services::ip_families(configuration, spec);
    }

    configuration.report_all_dropped(
        &["maxConnections", "maxConnectionCreationRate"],
        "limits apply per broker: set max.connections in spec.config",
    );
}

fn bootstrap_metadata(configuration: &Field<'_>, template: &Field<'_>, kind: &str, spec: &mut Value) {
    let bootstrap = configuration.at("bootstrap");
    let sources = match kind {
        "internal" => vec![template.at("bootstrapService.metadata")],
        _ if is_routed(kind) => return report_route_metadata(&bootstrap),
        _ => vec![template.at("externalBootstrapService.metadata"), bootstrap],
    };

    for source in sources {
        let mut metadata = pods::metadata(&source);
        if let Some(Value::Object(annotations)) =
            metadata.get_mut("annotations").filter(|_| kind != "internal")
        {
            source.at("annotations").report_changed("they apply to all Services of the listener");
            let is_service_specific = |key: &str| {
                ["name", "ip", "ips", "ipv4", "ipv6", "allocations"]
                    .iter()
                    .any(|suffix| key.to_ascii_lowercase().ends_with(suffix))
            };
            for key in annotations.keys().filter(|key| is_service_specific(key)) {
                source
                    .at("annotations")
                    .key(key)
                    .report_dropped("names a single Service: annotate the bootstrap Service yourself");
            }
            annotations.retain(|key, _| !is_service_specific(key));
        }
        put(spec, "metadata", metadata);
    }
}

fn report_route_metadata(source: &Field<'_>) {
    source.report_all_dropped(
        &["annotations", "labels"],
        "set them on your Ingress or Route, or for TLSRoutes in the listener's metadata",
    );
}

/// Applies the templates that cover all brokers.
fn broker_defaults(configuration: &Field<'_>, kind: &str, broker: &Broker<'_>, listener: &mut Listener) {
    let pod = format!("{}-{}-{}", configuration.document.name(), broker.pool.name, broker.source_id);
    let expand =
        |text: &str| text.replace("{nodeId}", &broker.source_id.to_string()).replace("{nodePodName}", &pod);

    let host = configuration.at("advertisedHostTemplate").or(configuration.at("hostTemplate"));
    if let Some(text) = host.text() {
        if !is_routed(kind) {
            host.report_changed(
                "expanded for the current brokers. Add an entry to advertised for each new broker",
            );
        }
        listener.advertise(broker, "host", advertised_host(&host, &expand(&text)));
        listener.advertise(broker, "port", is_routed(kind).then_some(ROUTED_PORT));
    }

    let problem = "must give a port using only +, - and *. Otherwise set advertisedPort for each broker";
    listener.advertise(
        broker,
        "port",
        configuration.at("advertisedPortTemplate").parsed(problem, |text| evaluate(&expand(text))),
    );

    if kind != "internal" && !is_routed(kind) {
        listener.advertise(broker, "annotations", broker.pool.service.get("annotations").cloned());
        put(&mut listener.spec, "metadata.labels", broker.pool.service.get("labels").cloned());
        let annotations = pods::labels(&configuration.at("perBrokerAnnotationsTemplate"));
        let expanded = annotations.iter().map(|(key, value)| (key, value.as_str().map(expand)));
        listener.advertise(broker, "annotations", expanded.collect::<Value>());
    }
}

/// Evaluates a sum of products, such as `9000 + 2 * 10`.
fn evaluate(formula: &str) -> Option<i64> {
    let product = |term: &str| {
        term.split('*').try_fold(1_i64, |product, factor| product.checked_mul(factor.parse().ok()?))
    };
    let terms = formula.replace(' ', "").replace('-', "+-");
    terms
        .split('+')
        .try_fold(0_i64, |sum, term| sum.checked_add(product(term)?))
        .filter(|port| (1..=65535).contains(port))
}

fn broker_overrides(configuration: &Field<'_>, kind: &str, cluster: &Cluster, listener: &mut Listener) {
    let brokers = cluster.brokers();
    for source in configuration.at("brokers").items() {
        let id = source.at("broker").required().number(0..=i64::MAX);
        let Some(broker) = brokers.iter().find(|broker| Some(broker.source_id) == id) else {
            source.report_dropped(
                "no broker has this ID. If one does, export the KafkaNodePools with their status",
            );
            continue;
        };

        let mut host = source.at("advertisedHost");
        if is_routed(kind) {
            host = host.or(source.at("host"));
            listener.advertise(broker, "port", host.is_set().then_some(ROUTED_PORT));
            report_route_metadata(&source);
        } else if kind != "internal" {
            listener.advertise(broker, "annotations", pods::labels(&source.at("annotations")));
        }
        if kind == "nodeport" {
            listener.advertise(broker, "nodePort", source.at("nodePort").port());
        }

        listener.advertise(broker, "host", host.text().and_then(|text| advertised_host(&host, &text)));
        listener.advertise(broker, "port", source.at("advertisedPort").port());
    }
}

fn advertised_host(source: &Field<'_>, host: &str) -> Option<String> {
    if ["brokers", "bootstrap"].iter().any(|suffix| {
        host.split('.').any(|label| label == format!("{}-kafka-{suffix}", source.document.name()))
    }) && (host.contains(".svc") || host.matches('.').count() < 2)
    {
        source.report_dropped("names a Service of Strimzi, so the broker advertises its own address instead");
        return None;
    }
    Some(crate::names::host(source, host))
}
