use super::*;
use crate::{
    cluster::{
        act::addresses::compute_desired,
        build::{self, address::Addresses, certificate_names, network_policy, routes},
        observe::find_by_name,
    },
    fixtures::{cluster, observed_running, validated},
};
use kube::ResourceExt;
use ottla_api::cluster::ListenerType;
use serde_json::{Value, json};

fn plain(name: &str, port: i32) -> Value {
    json!({"name": name, "port": port, "type": "internal"})
}

fn secured(name: &str, port: i32, type_: &str) -> Value {
    json!({"name": name, "port": port, "type": type_, "tls": true,
        "authentication": {"type": "scram-sha-512"}})
}

fn open_node_port(name: &str, port: i32) -> Value {
    json!({"name": name, "port": port, "type": "nodeport", "tls": false, "authentication": {"type": "none"}})
}

/// Three running brokers, and the edits of their listeners.
struct Edits {
    resource: KafkaCluster,
    observed: Observed,
    recorded: Vec<RecordedListener>,
}

fn with_listeners(listeners: &[Value]) -> KafkaCluster {
    cluster(|spec| {
        spec["listeners"] = json!(listeners);
        spec["nodePools"][0]["replicas"] = json!(3);
    })
}

impl Edits {
    fn start(listeners: &[Value]) -> Self {
        let resource = with_listeners(listeners);
        let mut edits = Self { observed: observed_running(&resource), resource, recorded: Vec::new() };
        edits.reconcile();
        edits
    }

    fn edit(&mut self, listeners: &[Value]) -> ValidatedCluster {
        self.resource.spec = with_listeners(listeners).spec;
        self.reconcile()
    }

    fn restart(&mut self, broker: usize) -> ValidatedCluster {
        let restarted = observed_running(&self.resource);
        self.observed.pods[broker] = restarted.pods[broker].clone();
        self.observed.stateful_sets[broker] = restarted.stateful_sets[broker].clone();
        self.reconcile()
    }

    /// Goes through the saved form, as the next reconciliation does.
    fn reconcile(&mut self) -> ValidatedCluster {
        use super::super::last_valid;
        let mut desired = validated(&self.resource, &self.observed).unwrap();
        resolve(&mut desired, &self.resource, &self.recorded, &self.observed);

        let data =
            last_valid::with_listeners(last_valid::data(&self.resource), &desired.listeners_to_record());
        self.recorded = last_valid::listeners(&data, self.resource.spec.clone());
        desired
    }

    fn report_security(&mut self, listener: &str, pending: &[i32]) -> ValidatedCluster {
        self.report_mode(listener, "Enforced", pending)
    }

    fn report_mode(&mut self, listener: &str, mode: &str, pending: &[i32]) -> ValidatedCluster {
        let protections =
            json!({format!("{listener}.tls"): mode, format!("{listener}.authentication"): mode});
        let status = json!({"observedGeneration": self.resource.metadata.generation,
            "security": {"protections": protections, "pendingNodes": pending}});
        self.resource.status = serde_json::from_value(status).unwrap();
        self.reconcile()
    }
}

/// The type of a Service and its client ports, as `PORT>TARGET`. `None` if there is no such Service.
fn service(cluster: &ValidatedCluster, name: &str) -> Option<String> {
    let services = build::service::build(cluster, &Observed::default());
    let spec = find_by_name(&services, name)?.spec.clone().unwrap();
    let ports = spec.ports.unwrap().into_iter().filter(|port| ![9090, 9091, 9405].contains(&port.port));
    let ports = ports.map(|port| format!(" {}>{}", port.port, json!(port.target_port)).replace('"', ""));
    Some(spec.type_.unwrap() + &ports.collect::<String>())
}

/// The first port and the sources of each listener's NetworkPolicy.
fn policies(cluster: &ValidatedCluster) -> Value {
    let all = network_policy::build(cluster, &Observed::default(), Default::default());
    let summaries = all.iter().skip(1).map(|policy| {
        let rule = &json!(policy.spec)["ingress"][0];
        (policy.name_any(), json!([rule["ports"][0]["port"], rule["from"]]))
    });
    Value::Object(summaries.collect())
}

#[test]
fn unchanged_listeners_keep_their_port_numbers() {
    let listeners = [plain("plain", 9092), secured("outside", 9094, "nodeport")];
    let cluster = Edits::start(&listeners).edit(&listeners);
    assert_eq!(service(&cluster, "demo-outside-bootstrap").unwrap(), "NodePort 9094>9094");
    assert_eq!(service(&cluster, "demo-main-0").unwrap(), "ClusterIP 9092>9092");
    assert_eq!(cluster.listener_changes.old, []);
    assert_eq!(cluster.listeners_to_record(), []);
}

#[test]
fn a_port_that_pod_overrides_rename_keeps_its_number() {
    let resource = cluster(|spec| {
        let broker = json!({"name": "broker", "ports": [{"containerPort": 9092, "name": "tcp-kafka"}]});
        spec["nodePools"][0]["podOverrides"] = json!({"spec": {"containers": [broker]}});
    });
    let mut edits = Edits { observed: observed_running(&resource), resource, recorded: Vec::new() };
    assert_eq!(service(&edits.reconcile(), "demo-internal-bootstrap").unwrap(), "ClusterIP 9092>9092");
}

#[test]
fn a_node_port_never_leads_to_the_plaintext_listener_whose_port_it_gets() {
    let mut edits = Edits::start(&[plain("plain", 9092), secured("outside", 9094, "nodeport")]);
    let cluster = edits.edit(&[secured("outside", 9092, "nodeport")]);
    assert_eq!(service(&cluster, "demo-outside-bootstrap").unwrap(), "NodePort 9092>outside");
    assert_eq!(service(&cluster, "demo-plain-bootstrap").unwrap(), "ClusterIP 9092>plain");
    assert_eq!(
        policies(&cluster),
        json!({"demo-outside-clients": ["outside", null], "demo-plain-clients": ["plain", null]})
    );

    let cluster = edits.restart(0);
    assert_eq!(service(&cluster, "demo-main-0-outside").unwrap(), "NodePort 9092>9092");
    assert_eq!(service(&cluster, "demo-main-1-outside").unwrap(), "NodePort 9092>outside");
    assert_eq!(service(&cluster, "demo-main-0").unwrap(), "ClusterIP");
    assert_eq!(service(&cluster, "demo-main-1").unwrap(), "ClusterIP 9092>plain");

    edits.restart(1);
    let cluster = edits.restart(2);
    assert_eq!(service(&cluster, "demo-outside-bootstrap").unwrap(), "NodePort 9092>9092");
    assert_eq!(service(&cluster, "demo-plain-bootstrap"), None);
    assert_eq!(policies(&cluster), json!({"demo-outside-clients": [9092, null]}));
}

#[test]
fn both_ports_of_a_moved_listener_work_until_the_last_restart() {
    let mut edits = Edits::start(&[plain("a", 9092), plain("b", 9093)]);
    let cluster = edits.edit(&[plain("a", 9093), plain("b", 9095)]);
    assert_eq!(service(&cluster, "demo-a-bootstrap").unwrap(), "ClusterIP 9093>a 9092>a");
    assert_eq!(service(&cluster, "demo-main-0").unwrap(), "ClusterIP 9092>a 9093>b 9095>b");

    let cluster = edits.restart(0);
    assert_eq!(service(&cluster, "demo-main-0").unwrap(), "ClusterIP 9093>9093 9095>9095");
    let old = &cluster.listener_changes.old[0];
    assert_eq!((old.listener.port, old.state), (9092, OldState::Moved));
    assert_eq!(old.brokers, [NodeId(1), NodeId(2)].into());
}

#[test]
fn a_broker_advertises_the_port_that_it_binds() {
    let mut edits = Edits::start(&[plain("a", 9092)]);
    edits.edit(&[plain("a", 9095)]);
    let cluster = edits.restart(0);
    for pod in &mut edits.observed.pods {
        let running = json!({"name": "broker", "image": "", "imageID": "", "ready": true, "restartCount": 0,
            "state": {"running": {}}});
        pod.status = serde_json::from_value(json!({"containerStatuses": [running]})).unwrap();
    }

    let desired = compute_desired(&cluster, &edits.observed, &Addresses::default());
    let has_new_port: Vec<_> = desired.iter().map(|broker| format!("{broker:?}").contains("9095")).collect();
    assert_eq!(has_new_port, [true, false, false]);
}

#[test]
fn a_broker_that_awaits_its_restart_starts_again_with_its_own_listeners() {
    let mut edits = Edits::start(&[plain("a", 9092), plain("b", 9093), plain("same", 9096)]);
    let addresses = Addresses::default();
    let before = build::workload(&edits.reconcile(), &edits.observed, &addresses);
    edits.observed.config_maps = before.nodes.iter().map(|node| node.config_map.clone()).collect();

    let mut same = plain("same", 9096);
    same["advertised"] = json!([{"node": 0, "host": "proxy.example"}]);
    let cluster = edits.edit(&[plain("a", 9095), plain("renamed", 9093), same]);
    let workload = build::workload(&cluster, &edits.observed, &addresses);
    let maps = workload.config_maps(&BTreeSet::new(), &BTreeMap::new(), &edits.observed);
    assert_eq!(
        maps[0].data.as_ref().unwrap()[names::ADDRESSES].replace("demo-main-0.shop.svc", ""),
        "A://:9092,B://:9093,SAME://proxy.example:9096,REPLICATION://:9091,CONTROLLER://:9090"
    );
}

#[test]
fn a_renamed_listener_keeps_its_services_routes_and_certificate_names() {
    let gateway = |name: &str| {
        let mut listener = secured(name, 9094, "gateway");
        listener["hosts"] = json!({"bootstrap": format!("{name}.example"), "broker": "b{id}.example"});
        listener["parentRefs"] = json!([{"name": "edge"}]);
        listener
    };
    let mut edits = Edits::start(&[gateway("old")]);
    let cluster = edits.edit(&[gateway("new")]);
    assert!(cluster.listener_changes.is_unserved(&cluster.listeners[0]));

    let cluster = edits.restart(0);
    assert!(!cluster.listener_changes.is_unserved(&cluster.listeners[0]));
    assert_eq!(cluster.listener_changes.brokers_without(&cluster.listeners[0]), [NodeId(1), NodeId(2)]);
    assert_eq!(service(&cluster, "demo-main-0-old"), None);
    assert_eq!(service(&cluster, "demo-main-1-old").unwrap(), "ClusterIP 9094>old");

    let mut kept = routes::of_removed_listeners(&cluster);
    kept.retain(|name| !name.ends_with(routes::PREVIOUS));
    assert_eq!(kept, ["demo-old-bootstrap", "demo-main-1-old", "demo-main-2-old"]);
    let names =
        certificate_names::for_node(&cluster, &cluster.nodes[1], &Addresses::default(), &edits.observed);
    assert!(names.contains("old.example") && names.contains("new.example"), "{names:?}");
}

#[test]
fn a_narrower_allow_from_applies_to_the_old_port_at_once() {
    let mut edits = Edits::start(&[plain("a", 9092)]);
    let mut moved = plain("a", 9095);
    moved["allowFrom"] = json!([{"ipBlock": {"cidr": "10.0.0.0/8"}}]);
    assert_eq!(policies(&edits.edit(&[moved.clone()])), json!({"demo-a-clients": ["a", moved["allowFrom"]]}));
}

#[test]
fn a_removed_open_node_port_is_closed_at_once_and_returns_only_when_it_is_secured() {
    let mut edits = Edits::start(&[plain("plain", 9092), open_node_port("outside", 9094)]);
    for _ in 0..2 {
        let cluster = edits.edit(&[plain("plain", 9092)]);
        assert_eq!(cluster.listener_changes.old[0].state, OldState::Closed);
        assert_eq!(service(&cluster, "demo-outside-bootstrap"), None);
        assert_eq!(service(&cluster, "demo-main-0-outside"), None);
        assert_eq!(policies(&cluster), json!({"demo-plain-clients": [9092, null]}));
    }

    let cluster = edits.edit(&[plain("plain", 9092), secured("outside", 9094, "nodeport")]);
    assert_eq!(service(&cluster, "demo-outside-bootstrap").unwrap(), "ClusterIP 9094>9094");
    let cluster = edits.report_security("outside", &[]);
    assert_eq!(service(&cluster, "demo-outside-bootstrap").unwrap(), "NodePort 9094>9094");
}

#[test]
fn a_removed_node_port_in_permissive_mode_is_closed_at_once() {
    let mut edits = Edits::start(&[plain("plain", 9092), secured("outside", 9094, "nodeport")]);
    let status = json!({"security": {"protections": {"outside.authentication": "Trial"}}});
    edits.resource.status = serde_json::from_value(status).unwrap();
    assert_eq!(service(&edits.edit(&[plain("plain", 9092)]), "demo-outside-bootstrap"), None);

    edits.resource.status = None;
    assert_eq!(service(&edits.reconcile(), "demo-outside-bootstrap"), None, "it stays closed");
}

#[test]
fn a_listener_becomes_external_only_when_all_nodes_protect_it() {
    let mut edits = Edits::start(&[plain("a", 9092)]);
    let cluster = edits.edit(&[secured("a", 9092, "loadbalancer")]);
    assert_eq!(service(&cluster, "demo-a-bootstrap").unwrap(), "ClusterIP 9092>9092");
    assert!(cluster.listeners[0].authentication().is_some(), "the nodes get the new settings meanwhile");

    let type_with_pending =
        |edits: &mut Edits, pending| edits.report_security("a", pending).listeners[0].type_;
    assert_eq!(type_with_pending(&mut edits, &[1]), ListenerType::Internal);
    assert_eq!(type_with_pending(&mut edits, &[]), ListenerType::Loadbalancer);
    assert_eq!(type_with_pending(&mut edits, &[1]), ListenerType::Loadbalancer, "a renewal closes nothing");
}

#[test]
fn allow_from_is_lifted_only_when_all_nodes_protect_the_listener() {
    let mut restricted = open_node_port("a", 9094);
    restricted["allowFrom"] = json!([{"ipBlock": {"cidr": "10.0.0.0/8"}}]);
    let mut edits = Edits::start(&[restricted.clone()]);

    let cluster = edits.edit(&[secured("a", 9094, "nodeport")]);
    assert_eq!(policies(&cluster), json!({"demo-a-clients": [9094, restricted["allowFrom"]]}));
    assert_eq!(policies(&edits.report_security("a", &[])), json!({"demo-a-clients": [9094, null]}));
}

#[test]
fn a_listener_becomes_internal_at_once_even_if_its_allow_from_is_lifted() {
    let mut restricted = open_node_port("a", 9094);
    restricted["allowFrom"] = json!([{"ipBlock": {"cidr": "10.0.0.0/8"}}]);
    let mut edits = Edits::start(&[restricted.clone()]);

    let cluster = edits.edit(&[secured("a", 9094, "internal")]);
    assert_eq!(service(&cluster, "demo-a-bootstrap").unwrap(), "ClusterIP 9094>9094");
    assert_eq!(service(&cluster, "demo-main-0-a"), None);
    assert_eq!(policies(&cluster), json!({"demo-a-clients": [9094, restricted["allowFrom"]]}));
    assert_eq!(policies(&edits.report_security("a", &[])), json!({"demo-a-clients": [9094, null]}));
}

#[test]
fn a_listener_in_permissive_mode_does_not_become_external() {
    let mut edits = Edits::start(&[plain("a", 9092)]);
    edits.edit(&[secured("a", 9092, "nodeport")]);
    assert_eq!(edits.report_mode("a", "Trial", &[]).listeners[0].type_, ListenerType::Internal);

    edits.resource.spec.security = serde_json::from_value(json!({"target": "open"})).unwrap();
    assert_eq!(edits.reconcile().listeners[0].type_, ListenerType::Nodeport);
}

fn with_ranges(mut listener: Value, ranges: &[&str]) -> Value {
    listener["type"] = json!("loadbalancer");
    listener["loadBalancerSourceRanges"] = json!(ranges);
    listener["allowFrom"] = ranges.iter().map(|range| json!({"ipBlock": {"cidr": range}})).collect();
    listener
}

/// The source ranges of the first listener, which its `allowFrom` must have too.
fn ranges(cluster: &ValidatedCluster) -> Vec<String> {
    let listener = &cluster.listeners[0];
    let peers = listener.allow_from.iter().map(|peer| peer.ip_block.clone().unwrap().cidr);
    assert_eq!(Vec::from_iter(peers), listener.load_balancer_source_ranges);
    listener.load_balancer_source_ranges.clone()
}

#[test]
fn a_listener_that_gains_security_loses_sources_at_once_and_gets_new_ones_later() {
    for (wanted, meanwhile) in [
        (&["0.0.0.0/0"][..], &["10.0.0.0/8", "192.0.2.0/24"][..]),
        (&["10.1.0.0/16", "198.51.100.0/24"], &["10.1.0.0/16"]),
        (&["192.0.2.0/25"], &["192.0.2.0/25"]),
    ] {
        let mut edits =
            Edits::start(&[with_ranges(open_node_port("a", 9094), &["10.0.0.0/8", "192.0.2.0/24"])]);
        assert_eq!(ranges(&edits.edit(&[with_ranges(secured("a", 9094, ""), wanted)])), meanwhile);
        assert_eq!(ranges(&edits.report_security("a", &[1])), meanwhile);
        assert_eq!(ranges(&edits.report_security("a", &[])), wanted);
    }
}

#[test]
fn the_sources_of_a_secured_listener_are_replaced_while_a_node_is_down() {
    let mut edits = Edits::start(&[with_ranges(secured("a", 9094, ""), &["10.0.0.0/8"])]);
    edits.report_security("a", &[1]);
    let cluster = edits.edit(&[with_ranges(secured("a", 9094, ""), &["192.0.2.0/24"])]);
    assert_eq!(ranges(&cluster), ["192.0.2.0/24"]);
}

#[test]
fn the_load_balancer_of_a_leaving_broker_gets_narrower_ranges() {
    let wide = [with_ranges(secured("a", 9094, ""), &["10.0.0.0/8"])];
    let mut edits = Edits::start(&wide);
    edits.report_security("a", &[]);
    edits.observed.services = build::service::build(&edits.edit(&wide), &edits.observed);

    let mut cluster = edits.edit(&[with_ranges(secured("a", 9094, ""), &["10.1.0.0/16"])]);
    assert_eq!(build::service::outdated_source_ranges(&cluster, &edits.observed), []);

    cluster.nodes.pop();
    assert_eq!(
        build::service::outdated_source_ranges(&cluster, &edits.observed),
        [("demo-main-2-a".to_owned(), Some(vec!["10.1.0.0/16".to_owned()]))]
    );
}
