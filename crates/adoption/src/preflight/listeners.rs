//! Translates the source cluster's client listeners, keeping the addresses that each broker advertises.

use std::collections::BTreeMap;

use ottla_api::cluster::{
    AddressType, Advertised, Authentication, AuthenticationType, ExternalTrafficPolicy, Listener,
    ListenerType, SaslMechanism,
};
use ottla_api::names::{self, MAX_LISTENER_NAME, RESERVED_LISTENERS};
use ottla_api::network::{Peer, Selector};
use serde::Deserialize as _;
use serde_json::Value;

use super::node::{SourceNode, USE_MIRRORMAKER};
use super::services;
use super::snapshot::SourceSnapshot;
use crate::findings::Findings;
use crate::json;

const RESERVED_PORTS: [i32; 4] =
    [names::CONTROLLER_PORT, names::REPLICATION_PORT, names::HTTP_PORT, names::ADMIN_PORT];

pub(super) fn translate_all(snapshot: &SourceSnapshot, findings: &mut Findings) -> Vec<Listener> {
    let listeners = snapshot.client_listeners(&snapshot.broker);
    for node in snapshot.brokers() {
        let has_same_security = |name: &str| {
            node.protocol(name) == snapshot.broker.protocol(name)
                && authentication(node, name) == authentication(&snapshot.broker, name)
        };
        if snapshot.client_listeners(node) != listeners
            || !listeners.iter().all(|listener| has_same_security(&listener.0))
        {
            findings
                .blockers
                .insert("the brokers have different listeners: give all of them the same".to_owned());
        }
    }
    listeners.iter().map(|(name, port)| listener(snapshot, name, *port, findings)).collect()
}

fn listener(snapshot: &SourceSnapshot, name: &str, port: u16, findings: &mut Findings) -> Listener {
    let mut listener = internal_listener(name, port);
    let mut method = None;
    let results = [
        check_name_and_port(&listener),
        authentication(&snapshot.broker, name).map(|auth| method = auth),
        certificate(snapshot, port).map(|secret| listener.certificate_secret = secret),
        allowed_peers(snapshot, port).map(|peers| listener.allow_from = peers),
        set_type_and_addresses(&mut listener, snapshot, name, port),
    ];
    listener.set_security(snapshot.broker.protocol(name).ends_with("SSL"), method);

    let problems = results.into_iter().filter_map(Result::err);
    findings.blockers.extend(problems.map(|why| format!("listener {name} {why}")));

    findings.warnings.extend(match listener.type_ {
        ListenerType::Nodeport => {
            Some(format!("listener {name} keeps its node ports, and the operator opens its own in addition"))
        }
        ListenerType::ClusterIp => Some(format!(
            "listener {name}: a broker that you add later needs its own route, and an entry in `advertised`"
        )),
        _ => None,
    });
    listener
}

fn internal_listener(name: &str, port: u16) -> Listener {
    Listener::new(name.to_lowercase(), port.into(), ListenerType::Internal)
}

/// The migration cannot change the name or the port, because old and new brokers must agree on them.
fn check_name_and_port(listener: &Listener) -> Result<(), String> {
    let name = listener.name.as_str();
    let is_port =
        |text: &str| (4..=5).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    let stem = name.rsplit_once('-').filter(|(_, suffix)| is_port(suffix)).map_or(name, |(stem, _)| stem);
    let is_valid = stem.len() <= MAX_LISTENER_NAME
        && stem.starts_with(|first: char| first.is_ascii_lowercase())
        && stem.bytes().all(|byte| byte.is_ascii_alphanumeric());

    let problem = if !is_valid {
        format!("needs a name of at most {MAX_LISTENER_NAME} letters and digits that starts with a letter")
    } else if RESERVED_LISTENERS.contains(&name) {
        "has a name that the operator reserves".to_owned()
    } else if listener.port < 1024 || RESERVED_PORTS.contains(&listener.port) {
        format!("uses the reserved port {}", listener.port)
    } else {
        return Ok(());
    };
    Err(format!("{problem}: change that first, or {USE_MIRRORMAKER}"))
}

fn mechanism(name: &str) -> Result<SaslMechanism, String> {
    let known = [SaslMechanism::Plain, SaslMechanism::ScramSha256, SaslMechanism::ScramSha512];
    let matching_mechanism =
        known.into_iter().find(|candidate| candidate.as_str().eq_ignore_ascii_case(name));
    matching_mechanism
        .ok_or_else(|| format!("uses SASL/{}, which cannot be adopted: remove it first", name.to_uppercase()))
}

fn authentication(node: &SourceNode, name: &str) -> Result<Option<Authentication>, String> {
    let protocol = node.protocol(name);
    let has_tls = protocol.ends_with("SSL");
    let has_sasl = protocol.starts_with("SASL");
    let key = node.listener_key(name, "sasl.enabled.mechanisms");
    let mut mechanisms =
        node.list(&key).filter(|_| has_sasl).map(mechanism).collect::<Result<Vec<_>, _>>()?;
    let client_auth = if has_tls { node.get(&node.listener_key(name, "ssl.client.auth")) } else { "" };

    let type_ = match (&mechanisms[..], client_auth) {
        ([], "" | "none") if !has_sasl => return Ok(None),
        ([], "required") if !has_sasl => AuthenticationType::Tls,
        ([SaslMechanism::ScramSha256], "" | "none") => AuthenticationType::ScramSha256,
        ([SaslMechanism::ScramSha512], "" | "none") => AuthenticationType::ScramSha512,
        ([_, ..], "" | "none") => AuthenticationType::Sasl,
        _ => return Err("must use either SASL or required client certificates: change it first".to_owned()),
    };
    if type_ != AuthenticationType::Sasl {
        mechanisms.clear();
    }
    Ok(Some(Authentication { type_, mechanisms, trust_secret: None, oauth: None }))
}

/// The user's own server certificate on a Strimzi listener.
fn certificate(snapshot: &SourceSnapshot, port: u16) -> Result<Option<String>, String> {
    let listener = json::items(&snapshot.kafka, "/spec/kafka/listeners")
        .iter()
        .find(|listener| json::at(listener, "/port") == port);
    let listener = listener.unwrap_or(&Value::Null);
    if json::at(listener, "/authentication/type") == "custom" {
        return Err("has custom authentication, which cannot be adopted: remove it first".to_owned());
    }

    let custom_cert = json::at(listener, "/configuration/brokerCertChainAndKey");
    if !custom_cert.is_null()
        && (json::at(custom_cert, "/certificate") != "tls.crt" || json::at(custom_cert, "/key") != "tls.key")
    {
        return Err("needs its certificate under the keys tls.crt and tls.key: rename them first".to_owned());
    }
    Ok(json::at(custom_cert, "/secretName").as_str().map(str::to_owned))
}

fn set_type_and_addresses(
    listener: &mut Listener,
    snapshot: &SourceSnapshot,
    name: &str,
    port: u16,
) -> Result<(), String> {
    let service_of = |node| {
        services::of_node(snapshot, node)
            .find(|service| services::port_targeting(service, node, port).is_some())
    };
    let per_broker_services: Vec<_> = snapshot.brokers().filter_map(service_of).collect();
    let service = per_broker_services.first().copied().unwrap_or(&Value::Null);
    let type_ = match json::text(service, "/spec/type") {
        "NodePort" => ListenerType::Nodeport,
        // The class is not copied, and the default load balancer may be a public one.
        "LoadBalancer" if json::at(service, "/spec/loadBalancerClass").is_null() => {
            ListenerType::Loadbalancer
        }
        "" => ListenerType::Internal,
        _ => ListenerType::ClusterIp,
    };
    listener.type_ = type_;
    if type_ != ListenerType::ClusterIp {
        listener.external_traffic_policy =
            ExternalTrafficPolicy::deserialize(json::at(service, "/spec/externalTrafficPolicy")).ok();
    }
    if type_ == ListenerType::Loadbalancer {
        listener.metadata.annotations = load_balancer_annotations(service, &per_broker_services);
    }

    for node in snapshot.brokers() {
        let advertised_address = node.addresses("advertised.listeners").find(|address| address.0 == name);
        let (_, host, port) =
            advertised_address.ok_or("is not advertised by every broker: advertise it first")?;
        let node_address = json::items(&node.kube_node, "/status/addresses")
            .iter()
            .find(|address| json::at(address, "/address") == host);
        if json::at(&node.pod, "/status/podIP") == host
            || (node_address.is_some() && type_ == ListenerType::Internal)
        {
            return Err("advertises pod or host ports, which cannot be kept: use a Service first".to_owned());
        }
        // A Kubernetes node address is not pinned, because it changes when the pod is rescheduled.
        let node_address = node_address
            .filter(|_| type_ == ListenerType::Nodeport)
            .map(|address| json::at(address, "/type"));
        if let Some(address_type) = node_address.and_then(|value| AddressType::deserialize(value).ok())
            && !listener.preferred_address_types.contains(&address_type)
        {
            listener.preferred_address_types.push(address_type);
        }
        listener.advertised.push(Advertised {
            node: node.id,
            host: node_address.is_none().then(|| host.to_owned()),
            port: Some(port.into()),
            node_port: None,
            annotations: BTreeMap::new(),
        });
    }
    listener.advertised.sort_by_key(|address| address.node);
    Ok(())
}

/// Copies the shared annotations and source ranges, so that a new broker's load balancer is equally
/// restricted.
fn load_balancer_annotations(service: &Value, all: &[&Value]) -> BTreeMap<String, String> {
    let mut annotations = json::entries(service, "/metadata/annotations");
    annotations.retain(|key, value| {
        let is_tool_annotation =
            ["helm.sh/", "kubectl.", "external-dns.", "argocd."].iter().any(|marker| key.contains(marker));
        !is_tool_annotation && all.iter().all(|other| json::annotation(other, key) == value.as_str())
    });

    let ranges: Vec<_> =
        json::items(service, "/spec/loadBalancerSourceRanges").iter().filter_map(Value::as_str).collect();
    if !ranges.is_empty() {
        annotations.insert(
            "service.beta.kubernetes.io/load-balancer-source-ranges".to_owned(),
            ranges.join(",").into(),
        );
    }

    annotations.into_iter().map(|(key, value)| (key, json::text(&value, "").to_owned())).collect()
}

/// The peers that the existing NetworkPolicies allow to reach a port. An empty list allows all.
fn allowed_peers(snapshot: &SourceSnapshot, port: u16) -> Result<Vec<Peer>, String> {
    let node = &snapshot.broker;
    let covers = |rule_port: &Value| {
        let first = node.port_number(json::at(rule_port, "/port"));
        let last = node.port_number(json::at(rule_port, "/endPort"));
        json::at(rule_port, "/port").is_null()
            || first.is_some_and(|first| (first..=last.unwrap_or(first)).contains(&port))
    };
    let rules = snapshot.policies_of(node, "Ingress").flat_map(|policy| json::items(policy, "/spec/ingress"));
    let rules: Vec<_> = rules
        .filter(|rule| {
            json::items(rule, "/ports").is_empty() || json::items(rule, "/ports").iter().any(covers)
        })
        .collect();
    if snapshot.policies_of(node, "Ingress").next().is_none()
        || rules.iter().any(|rule| json::items(rule, "/from").is_empty())
    {
        return Ok(Vec::new());
    }

    // Kafka's own pods, so that the list is never empty.
    let match_labels = [(names::CLUSTER.to_owned(), snapshot.name.clone())].into();
    let kafka_pods = Selector { match_labels, ..Selector::default() };
    let mut peers = vec![Peer { pod_selector: Some(kafka_pods), ..Peer::default() }];
    for peer in rules.iter().flat_map(|rule| json::items(rule, "/from")) {
        let unreadable = |error| format!("has an unsupported peer in a NetworkPolicy; remove it: {error}");
        peers.push(Peer::deserialize(peer).map_err(unreadable)?.masked());
    }
    Ok(peers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_or_port_that_the_crd_rejects_is_explained() {
        let check = |name: &str, port| check_name_and_port(&internal_listener(name, port));
        assert_eq!(check("CLIENT", 9092), Ok(()));
        assert_eq!(check("EXTERNALTLS1-9094", 9094), Ok(()));
        for name in ["SASL_CLIENT", "EXTERNALCLIENT", "MY-APPS", "1ST"] {
            assert!(check(name, 9092).unwrap_err().contains("at most 12 letters and digits"), "{name}");
        }
        assert!(check("ADMIN", 9092).unwrap_err().contains("reserves"));
        assert!(check("CLIENT", 9091).unwrap_err().contains("reserved port 9091"));
    }
}
