//! Translates the client listeners, with the addresses that each broker advertises today.

use serde_json::{Value, json};

use super::node::SourceNode;
use super::services;
use super::survey::{Findings, Survey};
use crate::json::{Fields, merged, without_nulls};

pub(super) fn all(survey: &Survey, findings: &mut Findings) -> Vec<Value> {
    let listeners = survey.client_listeners(&survey.broker);
    for node in survey.brokers() {
        let is_alike = |name: &str| security(node, name) == security(&survey.broker, name);
        if survey.client_listeners(node) != listeners || !listeners.iter().all(|it| is_alike(&it.0)) {
            findings
                .refusals
                .insert("the brokers have different listeners: give all of them the same".to_owned());
        }
    }
    let listener = |(name, port): &(String, u16)| {
        let own =
            json!({"name": name.to_lowercase(), "port": port, "allowFrom": allowed_peers(survey, *port)});
        let parts =
            [security(&survey.broker, name), certificate(survey, *port), exposure(survey, name, *port)];
        let mut listener = without_nulls(&own);
        for part in parts {
            match part {
                Ok(part) => listener = merged(&listener, &part),
                Err(why) => drop(findings.refusals.insert(format!("listener {name} {why}"))),
            }
        }
        if listener.at("/type") == "nodeport" {
            findings.notes.insert(format!(
                "listener {name} keeps its node ports, and the operator opens its own in addition"
            ));
        }
        if listener.at("/type") == "cluster-ip" {
            findings.notes.insert(format!(
                "listener {name}: a broker that you add later needs its own route, and an entry in `advertised`"
            ));
        }
        listener
    };
    listeners.iter().map(listener).collect()
}

fn security(node: &SourceNode, name: &str) -> Result<Value, String> {
    let protocol = node.protocol(name);
    let (has_tls, has_sasl) = (protocol.ends_with("SSL"), protocol.starts_with("SASL"));
    let key = node.listener_key(name, "sasl.enabled.mechanisms");
    let mechanisms: Vec<_> = node.list(&key).map(str::to_lowercase).filter(|_| has_sasl).collect();
    if let Some(other) = mechanisms.iter().find(|it| *it != "plain" && !it.starts_with("scram-sha-")) {
        return Err(format!("uses SASL/{}, which cannot be adopted: remove it first", other.to_uppercase()));
    }
    let client_auth = if has_tls { node.get(&node.listener_key(name, "ssl.client.auth")) } else { "" };
    let authentication = match (&mechanisms[..], client_auth) {
        ([], "" | "none") if !has_sasl => Value::Null,
        ([], "required") if !has_sasl => json!({"type": "tls"}),
        ([only], "" | "none") if only != "plain" => json!({"type": only}),
        ([_, ..], "" | "none") => json!({"type": "sasl", "mechanisms": mechanisms}),
        _ => return Err("must use either SASL or required client certificates: change it first".to_owned()),
    };
    Ok(json!({"tls": has_tls.then_some(true), "authentication": authentication}))
}

/// The user's own server certificate on a Strimzi listener.
fn certificate(survey: &Survey, port: u16) -> Result<Value, String> {
    let listener = survey.kafka.items("/spec/kafka/listeners").iter().find(|it| it.at("/port") == port);
    let listener = listener.unwrap_or(&Value::Null);
    if listener.at("/authentication/type") == "custom" {
        return Err("has custom authentication, which cannot be adopted: remove it first".to_owned());
    }
    let own = listener.at("/configuration/brokerCertChainAndKey");
    if !own.is_null() && (own.at("/certificate") != "tls.crt" || own.at("/key") != "tls.key") {
        return Err("needs its certificate under the keys tls.crt and tls.key: rename them first".to_owned());
    }
    Ok(json!({"certificateSecret": own.at("/secretName")}))
}

fn exposure(survey: &Survey, name: &str, port: u16) -> Result<Value, String> {
    let service_of =
        |node| services::of_node(survey, node).find(|it| services::port_to(it, node, port).is_some());
    let own_services: Vec<_> = survey.brokers().filter_map(service_of).collect();
    let service = own_services.first().copied().unwrap_or(&Value::Null);
    let type_ = match service.text("/spec/type") {
        "NodePort" => "nodeport",
        // The operator sets no class, and the default load balancer may be a public one.
        "LoadBalancer" if service.at("/spec/loadBalancerClass").is_null() => "loadbalancer",
        "" => "internal",
        _ => "cluster-ip",
    };
    let (mut advertised, mut address_types) = (Vec::new(), Vec::new());
    for node in survey.brokers() {
        let found = node.addresses("advertised.listeners").find(|it| it.0 == name);
        let (_, host, port) = found.ok_or("is not advertised by every broker: advertise it first")?;
        let of_machine = node.machine.items("/status/addresses").iter().find(|it| it.at("/address") == host);
        if node.pod.at("/status/podIP") == host || (of_machine.is_some() && type_ == "internal") {
            return Err("advertises pod or host ports, which cannot be kept: use a Service first".to_owned());
        }
        // An address of the Kubernetes node follows the pod.
        let of_machine = of_machine.filter(|_| type_ == "nodeport").map(|it| it.at("/type"));
        address_types.extend(of_machine.filter(|it| !address_types.contains(it)));
        advertised.push(without_nulls(
            &json!({"node": node.id, "host": of_machine.is_none().then_some(host), "port": port}),
        ));
    }
    advertised.sort_by_key(|it| it.at("/node").as_i64());
    Ok(json!({
        "type": type_,
        "advertised": advertised,
        "preferredAddressTypes": (!address_types.is_empty()).then_some(address_types),
        "externalTrafficPolicy": (type_ != "cluster-ip").then(|| service.at("/spec/externalTrafficPolicy")),
        "metadata": (type_ == "loadbalancer").then(|| load_balancer_metadata(service, &own_services)),
    }))
}

/// The load balancer of a new broker must be as private as the others.
fn load_balancer_metadata(service: &Value, all: &[&Value]) -> Value {
    let mut annotations = service.entries("/metadata/annotations");
    annotations.retain(|key, value| {
        let is_specific =
            ["helm.sh/", "kubectl.", "external-dns.", "argocd."].iter().any(|it| key.contains(it));
        !is_specific && all.iter().all(|it| it.annotation(key) == value.as_str())
    });
    let ranges: Vec<_> =
        service.items("/spec/loadBalancerSourceRanges").iter().filter_map(Value::as_str).collect();
    if !ranges.is_empty() {
        annotations.insert(
            "service.beta.kubernetes.io/load-balancer-source-ranges".to_owned(),
            ranges.join(",").into(),
        );
    }
    json!({"annotations": annotations})
}

/// The sources that today's NetworkPolicies admit to a port. `None` stands for all.
fn allowed_peers(survey: &Survey, port: u16) -> Option<Vec<Value>> {
    let node = &survey.broker;
    let covers = |it: &Value| {
        let (first, last) = (node.port_number(it.at("/port")), node.port_number(it.at("/endPort")));
        it.at("/port").is_null() || first.is_some_and(|first| (first..=last.unwrap_or(first)).contains(&port))
    };
    survey.policies_of(node, "Ingress").next()?;
    // Kafka's own pods, because an empty list would admit all sources.
    let mut peers = vec![json!({"podSelector": {"matchLabels": {crate::plan::CLUSTER_LABEL: survey.name}}})];
    for rule in survey.policies_of(node, "Ingress").flat_map(|it| it.items("/spec/ingress")) {
        if rule.items("/ports").is_empty() || rule.items("/ports").iter().any(covers) {
            rule.items("/from").first()?;
            peers.extend_from_slice(rule.items("/from"));
        }
    }
    Some(peers)
}
