//! Builds the NetworkPolicies: one for the internal ports of all nodes, and one per listener for its clients.
//! They take effect only if the network plugin enforces policies.

use super::names;
use crate::cluster::{
    observe::{Observed, find_by_name},
    spec::ValidatedCluster,
};
use k8s_openapi::{
    api::networking::v1::{
        IPBlock, NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
        NetworkPolicySpec,
    },
    apimachinery::pkg::{
        apis::meta::v1::{LabelSelector, LabelSelectorRequirement},
        util::intstr::IntOrString,
    },
};
use kube::ResourceExt;
use ottla_api::{
    cluster::Listener,
    network::{NetworkPolicies, Peer, Selector},
};
use std::collections::{BTreeMap, BTreeSet};

/// In Istio's ambient mode (no sidecars), all traffic between mesh pods arrives on this port, regardless of
/// its destination port. Outside a mesh, the port is unused.
const MESH_PORT: i32 = 15008;

/// The operator's settings for the policies of all clusters.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrustedNamespaces<'a> {
    /// The operator's namespace. If it is unknown, the ports that the operator needs are open to all sources.
    pub operator: Option<&'a str>,
    /// The namespaces from which Prometheus scrapes the nodes.
    pub prometheus: &'a [String],
}

/// Builds all policies of a cluster.
pub fn build(
    cluster: &ValidatedCluster,
    observed: &Observed,
    trusted: TrustedNamespaces<'_>,
) -> Vec<NetworkPolicy> {
    if cluster.network_policies == NetworkPolicies::Disabled {
        return Vec::new();
    }

    let listeners = cluster.exposed_listeners().into_iter().map(|listener| clients_policy(cluster, listener));
    [nodes_policy(cluster, observed, trusted)].into_iter().chain(listeners).collect()
}

/// Opens the internal ports to the cluster's own pods and to the operator, the HTTP port to those that may
/// read the metrics, and the sidecar ports to all sources.
fn nodes_policy(
    cluster: &ValidatedCluster,
    observed: &Observed,
    trusted: TrustedNamespaces<'_>,
) -> NetworkPolicy {
    let members = [(names::CLUSTER.to_owned(), cluster.name.clone())];
    let cluster_pods =
        NetworkPolicyPeer { pod_selector: Some(labels(members.clone())), ..NetworkPolicyPeer::default() };
    let operator = trusted.operator.map(|namespace| {
        let pods = [("app.kubernetes.io/name".to_owned(), names::FIELD_MANAGER.to_owned())];
        vec![NetworkPolicyPeer { pod_selector: Some(labels(pods)), ..namespace_peer(namespace) }]
    });

    let mut rules = vec![
        rule([names::CONTROLLER_PORT, names::REPLICATION_PORT, MESH_PORT].map(tcp), Some(vec![cluster_pods])),
        rule(
            [names::CONTROLLER_PORT, names::REPLICATION_PORT, names::ADMIN_PORT, MESH_PORT].map(tcp),
            operator,
        ),
    ];

    // The scrapers of a cluster whose metrics were always open are unknown until the operator names them.
    let name = names::nodes_policy(&cluster.name);
    let existing = find_by_name(&observed.network_policies, &name);
    let may_restrict = !trusted.prometheus.is_empty()
        || existing.is_none_or(|policy| policy.annotations().contains_key(names::RESTRICTS_METRICS));
    let mut open_ports = sidecar_ports(cluster);
    match metrics_peers(cluster, trusted).filter(|_| may_restrict) {
        Some(peers) => rules.push(rule([tcp(names::HTTP_PORT)], Some(peers))),
        None => open_ports.insert(0, tcp(names::HTTP_PORT)),
    }
    // A rule without ports would open all of them.
    if !open_ports.is_empty() {
        rules.push(rule(open_ports, None));
    }

    let mut policy = policy(cluster, name, members.into(), rules);
    if may_restrict {
        policy.annotations_mut().insert(names::RESTRICTS_METRICS.to_owned(), "true".to_owned());
    }
    policy
}

/// The metrics name topics and groups, so they are not public if ACLs hide those.
fn metrics_peers(
    cluster: &ValidatedCluster,
    trusted: TrustedNamespaces<'_>,
) -> Option<Vec<NetworkPolicyPeer>> {
    cluster.authorization.as_ref()?;
    let mut namespaces = BTreeSet::from([cluster.namespace.as_str(), trusted.operator?]);
    namespaces.extend(trusted.prometheus.iter().map(String::as_str));
    Some(namespaces.into_iter().map(namespace_peer).collect())
}

fn namespace_peer(name: &str) -> NetworkPolicyPeer {
    let selector = labels([("kubernetes.io/metadata.name".to_owned(), name.to_owned())]);
    NetworkPolicyPeer { namespace_selector: Some(selector), ..NetworkPolicyPeer::default() }
}

/// The ports of user-added containers. They stay open, because the user did not ask to restrict them.
fn sidecar_ports(cluster: &ValidatedCluster) -> Vec<(String, IntOrString)> {
    let specs = cluster.nodes.iter().filter_map(|n| n.overrides.as_ref()?.spec.as_ref());
    let containers = specs.flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()));
    let ports = containers.flat_map(|c| c.ports.iter().flatten());
    let declared = ports.map(|p| (p.protocol.clone().unwrap_or_else(|| "TCP".to_owned()), p.container_port));

    let old = cluster.listener_changes.old.iter().map(|old| &old.listener);
    let reserved = cluster.listeners.iter().chain(old).map(|listener| listener.port);
    let internal = [names::CONTROLLER_PORT, names::REPLICATION_PORT, names::ADMIN_PORT, names::HTTP_PORT];
    let reserved: BTreeSet<_> = reserved.chain(internal).collect();
    let open: BTreeSet<_> = declared.filter(|(_, port)| !reserved.contains(port)).collect();
    open.into_iter().map(|(protocol, port)| (protocol, IntOrString::Int(port))).collect()
}

fn clients_policy(cluster: &ValidatedCluster, listener: &Listener) -> NetworkPolicy {
    let brokers = BTreeMap::from([
        (names::CLUSTER.to_owned(), cluster.name.clone()),
        (names::BROKER.to_owned(), "true".to_owned()),
    ]);
    let peers = Some(listener.allow_from.iter().map(peer).collect::<Vec<_>>()).filter(|p| !p.is_empty());
    let port = ("TCP".to_owned(), cluster.listener_changes.target_port(listener, None));
    let rules = vec![rule([port, tcp(MESH_PORT)], peers)];
    policy(cluster, names::clients_policy(&cluster.name, &listener.name), brokers, rules)
}

fn peer(spec: &Peer) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        pod_selector: spec.pod_selector.as_ref().map(selector),
        namespace_selector: spec.namespace_selector.as_ref().map(selector),
        ip_block: spec
            .masked()
            .ip_block
            .map(|block| IPBlock { cidr: block.cidr, except: Some(block.except).filter(|e| !e.is_empty()) }),
    }
}

fn selector(spec: &Selector) -> LabelSelector {
    let expression = |e: &ottla_api::network::Expression| LabelSelectorRequirement {
        key: e.key.clone(),
        operator: format!("{:?}", e.operator),
        values: Some(e.values.clone()).filter(|v| !v.is_empty()),
    };
    let expressions: Vec<_> = spec.match_expressions.iter().map(expression).collect();
    LabelSelector {
        match_labels: Some(spec.match_labels.clone()).filter(|m| !m.is_empty()),
        match_expressions: Some(expressions).filter(|e| !e.is_empty()),
    }
}

fn labels<const N: usize>(labels: [(String, String); N]) -> LabelSelector {
    LabelSelector { match_labels: Some(BTreeMap::from(labels)), match_expressions: None }
}

fn tcp(port: i32) -> (String, IntOrString) {
    ("TCP".to_owned(), IntOrString::Int(port))
}

fn rule(
    ports: impl IntoIterator<Item = (String, IntOrString)>,
    from: Option<Vec<NetworkPolicyPeer>>,
) -> NetworkPolicyIngressRule {
    let port =
        |(protocol, port)| NetworkPolicyPort { port: Some(port), protocol: Some(protocol), end_port: None };
    NetworkPolicyIngressRule { ports: Some(ports.into_iter().map(port).collect()), from }
}

fn policy(
    cluster: &ValidatedCluster,
    name: String,
    pods: BTreeMap<String, String>,
    rules: Vec<NetworkPolicyIngressRule>,
) -> NetworkPolicy {
    NetworkPolicy {
        metadata: super::metadata(cluster, name, names::labels(&cluster.name)),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(LabelSelector { match_labels: Some(pods), match_expressions: None }),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(rules),
            egress: None,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, validated};
    use serde_json::{Value, json};

    fn build_policies(change: impl FnOnce(&mut Value), operator: Option<&str>) -> Vec<NetworkPolicy> {
        let observed = Observed::default();
        let trusted = TrustedNamespaces { operator, prometheus: &[] };
        build(&validated(&cluster(change), &observed).unwrap(), &observed, trusted)
    }

    /// The peers that the policies together allow on `port`. `None` denies all, and an empty list allows all.
    fn allowed_peers(policies: &[NetworkPolicy], port: i32) -> Option<Vec<NetworkPolicyPeer>> {
        let rules = policies.iter().flat_map(|p| p.spec.as_ref().unwrap().ingress.as_ref().unwrap());
        let covers_port = |r: &&NetworkPolicyIngressRule| {
            r.ports.iter().flatten().any(|p| p.port == Some(IntOrString::Int(port)))
        };
        let rules: Vec<_> = rules.filter(covers_port).collect();

        if rules.iter().any(|r| r.from.is_none()) {
            return Some(Vec::new());
        }
        Some(rules.iter().flat_map(|r| r.from.clone().unwrap()).collect::<Vec<_>>()).filter(|p| !p.is_empty())
    }

    #[test]
    fn the_policies_of_a_cluster() {
        let from = json!([
            {"podSelector": {"matchLabels": {"app": "shop"}}},
            {"namespaceSelector": {"matchExpressions": [{"key": "env", "operator": "In", "values": ["a", "b"]}]}},
            {"ipBlock": {"cidr": "10.0.0.1/8", "except": ["10.1.2.3/16"]}}, // stored by an earlier release
        ]);
        insta::assert_yaml_snapshot!(
            "policies",
            build_policies(|s| s["listeners"][0]["allowFrom"] = from, Some("ottla-system"))
        );
    }

    #[test]
    fn internal_ports_are_closed_to_clients() {
        let policies = build_policies(|_| {}, Some("ottla-system"));
        let peers = |port| allowed_peers(&policies, port).unwrap().len();
        assert_eq!((peers(9090), peers(9091), peers(9405)), (2, 2, 1));
        for open in [9404, 9092, 9094] {
            assert_eq!(allowed_peers(&policies, open), Some(Vec::new()), "{open}");
        }
        assert_eq!(allowed_peers(&policies, 9999), None);
    }

    #[test]
    fn the_mesh_port_admits_only_allowed_peers() {
        let allow_from = json!([{"podSelector": {"matchLabels": {"app": "shop"}}}]);
        let restrict_clients = |s: &mut Value| {
            s["listeners"] =
                json!([{"name": "internal", "port": 9092, "type": "internal", "allowFrom": allow_from}]);
        };

        let policies = build_policies(restrict_clients, Some("ottla-system"));
        let peers = allowed_peers(&policies, MESH_PORT).unwrap();
        assert_eq!(peers.len(), 3, "the cluster's own pods, the operator, and the shop: {peers:?}");
        assert_eq!(allowed_peers(&build_policies(|_| {}, Some("ottla-system")), MESH_PORT), Some(Vec::new()));
    }

    #[test]
    fn operator_ports_are_open_if_its_namespace_is_unknown() {
        let policies = build_policies(|_| {}, None);
        for port in [9090, 9091, 9405] {
            assert_eq!(allowed_peers(&policies, port), Some(Vec::new()), "{port}");
        }
    }

    #[test]
    fn ports_of_other_containers_stay_open() {
        let sidecar = json!({"spec": {"containers": [
            {"name": "broker", "ports": [{"containerPort": 9090}]},
            {"name": "exporter", "ports": [{"containerPort": 5556}, {"containerPort": 53, "protocol": "UDP"}]},
        ]}});
        let policies = build_policies(|s| s["nodePools"][0]["podOverrides"] = sidecar, Some("ottla-system"));
        assert_eq!(
            (allowed_peers(&policies, 5556), allowed_peers(&policies, 53)),
            (Some(Vec::new()), Some(Vec::new()))
        );
        assert_eq!(allowed_peers(&policies, 9090).unwrap().len(), 2, "an override opens no internal port");
    }

    /// The namespaces that can reach the metrics of a cluster with authorization. Empty means all.
    fn metrics_readers(existing: Vec<NetworkPolicy>, prometheus: &[String]) -> Vec<String> {
        let secured = cluster(|spec| spec["authorization"] = json!({"type": "simple"}));
        let observed = Observed { network_policies: existing, ..Observed::default() };
        let trusted = TrustedNamespaces { operator: Some("ottla-system"), prometheus };
        let policies = build(&validated(&secured, &observed).unwrap(), &observed, trusted);

        let rules = policies.iter().flat_map(|policy| policy.spec.as_ref().unwrap().ingress.iter().flatten());
        assert!(rules.into_iter().all(|rule| !rule.ports.as_ref().unwrap().is_empty()), "all ports are open");
        let peers = allowed_peers(&policies, names::HTTP_PORT).unwrap().into_iter();
        peers.flat_map(|peer| peer.namespace_selector.unwrap().match_labels.unwrap().into_values()).collect()
    }

    #[test]
    fn with_authorization_only_named_namespaces_reach_the_metrics() {
        let prometheus = ["monitoring".to_owned()];
        assert_eq!(metrics_readers(Vec::new(), &[]), ["ottla-system", "shop"]);
        assert_eq!(metrics_readers(Vec::new(), &prometheus), ["monitoring", "ottla-system", "shop"]);

        let secured_later = build_policies(|_| {}, Some("ottla-system"));
        assert_eq!(metrics_readers(secured_later, &[]), ["ottla-system", "shop"]);
    }

    #[test]
    fn the_metrics_of_an_upgraded_cluster_stay_open_until_prometheus_is_named() {
        let mut released = build_policies(|_| {}, Some("ottla-system"));
        released[0].metadata.annotations = None;
        assert_eq!(metrics_readers(released.clone(), &[]), Vec::<String>::new());
        assert_eq!(metrics_readers(released, &["monitoring".to_owned()]).len(), 3);
    }

    #[test]
    fn builds_no_policies_when_disabled() {
        assert!(build_policies(|s| s["networkPolicies"] = json!("Disabled"), Some("x")).is_empty());
        let names: Vec<_> = build_policies(|_| {}, Some("x")).iter().map(ResourceExt::name_any).collect();
        assert_eq!(names, ["demo-nodes", "demo-internal-clients", "demo-external-clients"]);
    }
}
