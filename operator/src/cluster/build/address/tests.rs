use super::*;
use crate::fixtures::{cluster, validated};
use serde_json::{Value, json};

/// A cluster with two brokers and one listener, the addresses assigned to its Services, and one IPv4 and one
/// IPv6 pod.
struct Fixture {
    cluster: ValidatedCluster,
    addresses: Addresses,
    observed: Observed,
}

fn kube_nodes() -> KubeNodes {
    KubeNodes::from([
        ("m0", &[("InternalIP", "172.18.0.2"), ("Hostname", "m0"), ("ExternalIP", "203.0.113.2")][..]),
        ("m1", &[("InternalIP", "fd00::2"), ("Hostname", "m1")][..]),
    ])
}

fn fixture(listener: Value) -> Fixture {
    let resource = cluster(|s| {
        s["nodePools"][0]["replicas"] = json!(2);
        s["listeners"] = json!([listener]);
    });
    let cluster = validated(&resource, &Observed::default()).unwrap();

    let mut services = super::super::prerequisites(&cluster, &Observed::default()).services;
    for (index, service) in (1..).zip(&mut services) {
        let spec = service.spec.as_mut().unwrap();
        spec.cluster_ip = Some(format!("10.96.0.{index}"));
        if spec.type_.as_deref() == Some("NodePort") {
            spec.ports.as_mut().unwrap()[0].node_port.get_or_insert(31_000 + index);
        }
        if spec.type_.as_deref() == Some("LoadBalancer") {
            let ingress = json!({"loadBalancer": {"ingress": [{"ip": format!("203.0.113.{index}")}]}});
            service.status = Some(serde_json::from_value(ingress).unwrap());
        }
    }

    let pod = |(name, kube_node, host, pod)| {
        serde_json::from_value(json!({
            "metadata": {"name": name, "labels": {names::BROKER: "true"}},
            "spec": {"containers": [], "nodeName": kube_node},
            "status": {"hostIP": host, "podIP": pod},
        }))
        .unwrap()
    };
    let pods =
        [("demo-main-0-0", "m0", "172.18.0.2", "10.244.1.5"), ("demo-main-1-0", "m1", "fd00::2", "fd01::5")];
    let observed = Observed { pods: pods.map(pod).into(), ..Observed::default() };
    Fixture { addresses: Addresses::of(&services, Some(kube_nodes())), cluster, observed }
}

impl Fixture {
    /// The advertised addresses of both brokers at startup, and the bootstrap servers.
    fn at_startup(&self) -> [Option<String>; 3] {
        let [zero, one] = [0, 1].map(|index| self.advertised(index, BrokerPhase::Starting(None)));
        [zero, one, self.addresses.bootstrap(&self.cluster, &self.cluster.listeners[0], &self.observed)]
    }

    /// The advertised addresses of both brokers while they run.
    fn while_running(&self) -> [Option<String>; 2] {
        [0, 1].map(|index| self.advertised(index, BrokerPhase::Running(&self.observed.pods[index])))
    }

    fn advertised(&self, index: usize, phase: BrokerPhase<'_>) -> Option<String> {
        let listener = &self.cluster.listeners[0];
        let node = &self.cluster.nodes[index];
        self.addresses.advertised(&self.cluster, listener, node, phase).map(|address| address.to_string())
    }

    fn pending(&self) -> Vec<String> {
        self.addresses.pending(&self.cluster, &self.cluster.listeners[0])
    }
}

fn listener(type_: &str) -> Value {
    json!({"name": "clients", "port": 9092, "type": type_})
}

const TYPES: [&str; 5] = ["internal", "cluster-ip", "nodeport", "loadbalancer", "pod-ip"];

#[test]
fn computes_addresses_for_each_listener_type() {
    for (type_, expected) in [
        (
            "internal",
            [
                "demo-main-0.shop.svc:9092",
                "demo-main-1.shop.svc:9092",
                "demo-clients-bootstrap.shop.svc:9092",
            ],
        ),
        // Order of the Services: one per node, replication, bootstrap, then one per broker for the listener.
        ("cluster-ip", ["10.96.0.5:9092", "10.96.0.6:9092", "10.96.0.4:9092"]),
        ("loadbalancer", ["203.0.113.5:9092", "203.0.113.6:9092", "203.0.113.4:9092"]),
        (
            "nodeport",
            ["[${env:HOST_IP}]:31005", "[${env:HOST_IP}]:31006", "172.18.0.2:31004,[fd00::2]:31004"],
        ),
        (
            "pod-ip",
            ["[${env:OTTLA_POD_IP}]:9092", "[${env:OTTLA_POD_IP}]:9092", "10.244.1.5:9092,[fd01::5]:9092"],
        ),
    ] {
        let setup = fixture(listener(type_));
        assert_eq!(setup.at_startup(), expected.map(|e| Some(e.to_owned())), "{type_}");

        let expected_running = match type_ {
            "nodeport" => ["172.18.0.2:31005", "[fd00::2]:31006"],
            "pod-ip" => ["10.244.1.5:9092", "[fd01::5]:9092"],
            _ => [expected[0], expected[1]],
        };
        assert_eq!(setup.while_running(), expected_running.map(|e| Some(e.to_owned())), "{type_}, running");
        assert!(setup.pending().is_empty(), "{type_}");
    }
}

#[test]
fn overrides_replace_the_assigned_addresses() {
    for type_ in TYPES {
        let mut spec = listener(type_);
        spec["advertised"] =
            json!([{"node": 0, "host": "zero.example", "port": 443}, {"node": 1, "host": "[fd00::1]"}]);
        let setup = fixture(spec);
        let [zero, one, bootstrap] = setup.at_startup();
        assert_eq!(zero.as_deref(), Some("zero.example:443"), "{type_}");
        let port = if type_ == "nodeport" { 31_006 } else { 9092 };
        assert_eq!(one, Some(format!("[fd00::1]:{port}")), "{type_}");
        assert_eq!(bootstrap, Some(format!("zero.example:443,[fd00::1]:{port}")), "{type_}");
        assert_eq!(setup.while_running(), [zero, one], "{type_}, running");
    }

    let mut mapped = listener("cluster-ip");
    mapped["advertised"] = json!([{"node": 0, "port": 443}]);
    let [zero, _, bootstrap] = fixture(mapped).at_startup();
    assert_eq!(zero.as_deref(), Some("10.96.0.5:443"));
    assert_eq!(bootstrap.as_deref(), Some("10.96.0.4:9092"), "a port override does not affect it");
}

#[test]
fn unassigned_addresses_are_reported_as_pending_and_not_advertised() {
    for type_ in TYPES {
        let is_known = matches!(type_, "internal" | "pod-ip");
        let setup = Fixture { addresses: Addresses::default(), ..fixture(listener(type_)) };
        assert_eq!(setup.at_startup()[0].is_some(), is_known, "{type_}");

        let pending = setup.pending();
        assert_eq!(pending.len(), if is_known { 0 } else { 3 }, "{type_}");
        let names = ["demo-clients-bootstrap", "demo-main-0-clients", "demo-main-1-clients"];
        for (message, name) in pending.iter().zip(names) {
            assert!(message.starts_with(&format!("Service {name}: ")), "{message}");
        }
    }

    let mut headless =
        super::super::prerequisites(&fixture(listener("internal")).cluster, &Observed::default()).services;
    headless[0].spec.as_mut().unwrap().cluster_ip = Some("None".to_owned());
    assert_eq!(Addresses::of(&headless[..1], None).cluster_ip("demo-main-0"), None);
}

#[test]
fn a_load_balancer_that_is_not_needed_is_not_waited_for() {
    let mut spec = listener("loadbalancer");
    spec["advertised"] = json!([{"node": 0, "host": "zero.example"}]);
    let setup = Fixture { addresses: Addresses::default(), ..fixture(spec) };

    let pending = setup.pending();
    assert_eq!(pending, ["Service demo-main-1-clients: waiting for a load balancer address"]);
    assert_eq!(setup.at_startup()[2].as_deref(), Some("zero.example:9092"));
}

#[test]
fn truncates_the_list_of_pending_services() {
    let resource = cluster(|s| {
        s["nodePools"][0]["replicas"] = json!(30);
        s["listeners"] = json!([listener("loadbalancer")]);
    });
    let cluster = validated(&resource, &Observed::default()).unwrap();

    let pending = Addresses::default().pending(&cluster, &cluster.listeners[0]);
    assert_eq!((pending.len(), pending[10].as_str()), (11, "21 more Services"));
}

#[test]
fn prefers_the_load_balancer_hostname_to_its_ip() {
    let ingress_of = |ingress: Value| {
        let service = json!({"metadata": {"name": "a"}, "status": {"loadBalancer": {"ingress": ingress}}});
        Addresses::of(&[serde_json::from_value(service).unwrap()], None).ingress("a")
    };

    assert_eq!(ingress_of(json!([])), None);
    assert_eq!(ingress_of(json!([{"ip": ""}])), None);
    assert_eq!(ingress_of(json!([{"ip": "fd00::7"}])).as_deref(), Some("fd00::7"));
    assert_eq!(
        ingress_of(json!([{"ip": "10.0.0.1", "hostname": "lb.example"}])).as_deref(),
        Some("lb.example")
    );
}

#[test]
fn advertises_the_first_preferred_address_of_the_kubernetes_node() {
    let prefers = |types: Value| {
        let mut spec = listener("nodeport");
        spec["preferredAddressTypes"] = types;
        fixture(spec)
    };

    let setup = prefers(json!(["ExternalDNS", "ExternalIP", "Hostname"]));
    let unwrap_all = |now: [Option<String>; 2]| now.map(Option::unwrap);
    assert_eq!(unwrap_all(setup.while_running()), ["203.0.113.2:31005", "m1:31006"]);
    assert_eq!(
        setup.advertised(0, BrokerPhase::Starting(Some(&setup.observed.pods[0]))).as_deref(),
        Some("203.0.113.2:31005")
    );
    assert_eq!(setup.at_startup()[2].as_deref(), Some("203.0.113.2:31004,m1:31004"));
    assert!(setup.addresses.warnings(&setup.cluster, &setup.observed).is_empty());

    let setup = prefers(json!(["ExternalIP"]));
    assert_eq!(unwrap_all(setup.while_running()), ["203.0.113.2:31005", "[fd00::2]:31006"]);
    let warnings = setup.addresses.warnings(&setup.cluster, &setup.observed);
    assert!(
        warnings.len() == 1 && warnings[0].contains("Kubernetes node m1 has no address of these types"),
        "{warnings:?}"
    );

    let without_node_access = Addresses { kube_nodes: None, ..setup.addresses.clone() };
    let setup = Fixture { addresses: without_node_access, ..setup };
    assert_eq!(unwrap_all(setup.while_running()), ["172.18.0.2:31005", "[fd00::2]:31006"]);
    let warnings = setup.addresses.warnings(&setup.cluster, &setup.observed);
    assert!(warnings.len() == 1 && warnings[0].contains("no permission to read Nodes"), "{warnings:?}");
}

#[test]
fn a_nodeport_listener_advertises_an_address_in_the_ip_family_of_its_service() {
    let pod = json!({"metadata": {"name": "demo-main-0-0"}, "spec": {"containers": [], "nodeName": "m0"},
        "status": {"hostIP": "10.0.0.7", "hostIPs": [{"ip": "10.0.0.7"}, {"ip": "fd00::7"}]}});
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let external: &[(&str, &str)] = &[("ExternalIP", "192.0.2.7"), ("ExternalIP", "2001:db8::7")];
    let host = |cluster_ip: &str, types: &[&str]| {
        let service = json!({"metadata": {"name": "demo-main-0-a"}, "spec": {"clusterIP": cluster_ip}});
        let services = [serde_json::from_value(service).unwrap()];
        let listener = json!({"name": "a", "port": 9094, "type": "nodeport", "ipFamilies": ["IPv6"],
            "preferredAddressTypes": types});
        Addresses::of(&services, Some(KubeNodes::from([("m0", external)])))
            .kube_node_address(&serde_json::from_value(listener).unwrap(), BrokerPhase::Running(&pod))
            .unwrap()
    };

    let cluster_ips = ["10.96.0.9", "fd00:96::9"];
    assert_eq!(cluster_ips.map(|ip| host(ip, &[])), ["10.0.0.7", "fd00::7"]);
    assert_eq!(cluster_ips.map(|ip| host(ip, &["ExternalIP"])), ["192.0.2.7", "2001:db8::7"]);
}
