use super::*;
use crate::{
    context::PodIds,
    fixtures::{cluster, initial_pvcs, validated},
};
use k8s_openapi::api::core::v1::PodSpec;
use kube::ResourceExt;
use serde_json::json;
use std::collections::BTreeMap;

fn ports() -> Addresses {
    Addresses::node_ports([("demo-main-0-external", 31001), ("demo-external-bootstrap", 31000)])
}

pub(super) fn build_objects(change: impl FnOnce(&mut serde_json::Value)) -> (Prerequisites, Workload) {
    let cluster = validated(&cluster(change), &Observed::default()).unwrap();
    (prerequisites(&cluster, &Observed::default()), workload(&cluster, &Observed::default(), &ports()))
}

/// Changes the spec to 3 brokers and 3 dedicated controllers.
pub(super) fn dedicated_controllers(spec: &mut serde_json::Value) {
    let mut controllers = spec["nodePools"][0].clone();
    spec["nodePools"][0]["roles"] = json!(["broker"]);
    spec["nodePools"][0]["replicas"] = json!(3);
    controllers["name"] = json!("quorum");
    controllers["roles"] = json!(["controller"]);
    controllers["replicas"] = json!(3);
    spec["nodePools"].as_array_mut().unwrap().push(controllers);
}

pub(super) fn config_maps(workload: &Workload) -> Vec<ConfigMap> {
    workload.nodes.iter().map(|n| n.config_map.clone()).collect()
}

pub(super) fn stateful_sets(workload: &Workload) -> Vec<StatefulSet> {
    workload.nodes.iter().map(|n| n.stateful_set.clone()).collect()
}

fn property(workload: &Workload, node: usize, key: &str) -> Option<String> {
    let text = &workload.nodes[node].config_map.data.as_ref().unwrap()[names::CONFIG_FILE];
    text.lines().find_map(|l| l.strip_prefix(key)?.strip_prefix('=')).map(str::to_owned)
}

fn broker(workload: &Workload) -> k8s_openapi::api::core::v1::Container {
    workload.nodes[0].stateful_set.spec.as_ref().unwrap().template.spec.as_ref().unwrap().containers[0]
        .clone()
}

/// The advertised listeners of the first node at startup.
fn advertised(workload: &Workload) -> &str {
    &workload.nodes[0].config_map.data.as_ref().unwrap()[names::ADDRESSES]
}

#[test]
fn renders_a_single_node_cluster() {
    let (objects, workload) = build_objects(|_| {});
    insta::assert_yaml_snapshot!("claims", objects.pvcs);
    insta::assert_yaml_snapshot!("services", objects.services);
    insta::assert_yaml_snapshot!("config_maps", config_maps(&workload));
    insta::assert_yaml_snapshot!("stateful_sets", stateful_sets(&workload));
}

#[test]
fn the_variables_of_the_rack_file_restart_no_pod() {
    let cluster = validated(&cluster(|spec| spec["rack"] = json!({})), &Observed::default()).unwrap();
    let set = stateful_set::build(&cluster, &cluster.nodes[0], "", Observed::default().pod_ids, None);

    let mut template = set.spec.clone().unwrap().template;
    let env = template.spec.as_mut().unwrap().containers[0].env.as_mut().unwrap();
    let count = env.len();
    env.retain(|variable| !variable.name.starts_with("OTTLA_RACK_"));
    assert_eq!(env.len(), count - 2);

    template.metadata.as_mut().unwrap().annotations = None;
    assert_eq!(set.annotations()[names::TEMPLATE_DIGEST], stateful_set::pod_digest(&template, None, ""));
}

#[test]
fn renders_brokers_and_dedicated_controllers() {
    let (objects, workload) = build_objects(|s| {
        dedicated_controllers(s);
        s["rack"] = json!({});
    });

    let is_node =
        |id: &str, labels: &BTreeMap<String, String>| labels.get(names::NODE).is_some_and(|v| v == id);
    let both = |labels: &BTreeMap<String, String>| is_node("1", labels) || is_node("4", labels);
    let claims: Vec<_> = objects.pvcs.iter().filter(|c| both(c.labels())).collect();
    let services: Vec<_> = objects.services.iter().filter(|s| both(s.labels())).collect();

    insta::assert_yaml_snapshot!("apart_claims", claims);
    insta::assert_yaml_snapshot!("apart_services", services);
    insta::assert_yaml_snapshot!(
        "apart_config_maps",
        [&workload.nodes[1].config_map, &workload.nodes[4].config_map]
    );
    insta::assert_yaml_snapshot!(
        "apart_stateful_sets",
        [&workload.nodes[1].stateful_set, &workload.nodes[4].stateful_set]
    );
}

#[test]
fn replication_defaults_follow_the_broker_count_unless_overridden() {
    let keys = ["default.replication.factor", "min.insync.replicas", "offsets.topic.replication.factor"];
    for (brokers, expected) in
        [(1, ["1", "1", "1"]), (2, ["2", "1", "2"]), (3, ["3", "2", "3"]), (5, ["3", "2", "3"])]
    {
        let (_, workload) = build_objects(|s| s["nodePools"][0]["replicas"] = json!(brokers));
        assert_eq!(keys.map(|key| property(&workload, 0, key).unwrap()), expected, "{brokers} brokers");
    }

    let (_, workload) = build_objects(|s| {
        s["nodePools"][0]["replicas"] = json!(3);
        s["config"]["default.replication.factor"] = json!(1);
    });
    let text = &workload.nodes[0].config_map.data.as_ref().unwrap()[names::CONFIG_FILE];
    assert_eq!(text.matches("default.replication.factor").count(), 1);
    assert_eq!(property(&workload, 0, "default.replication.factor").as_deref(), Some("1"));
}

#[test]
fn small_clusters_get_transaction_state_defaults() {
    let keys = ["transaction.state.log.replication.factor", "transaction.state.log.min.isr"];
    for (brokers, expected) in [(1, [Some("1"), Some("1")]), (2, [Some("2"), Some("1")]), (3, [None, None])] {
        let (_, workload) = build_objects(|s| s["nodePools"][0]["replicas"] = json!(brokers));
        let values = keys.map(|key| property(&workload, 0, key));
        assert_eq!(values.each_ref().map(Option::as_deref), expected, "{brokers} brokers");
    }
}

#[test]
fn share_state_replication_defaults_to_that_of_transaction_state() {
    let replicas = |config: serde_json::Value| {
        let resource = cluster(|s| {
            s["nodePools"][0]["replicas"] = json!(3);
            s["config"] = config;
        });
        properties::share_state_replicas(&validated(&resource, &Observed::default()).unwrap())
    };

    let mut config = json!({});
    assert_eq!(replicas(config.clone()), 3);
    config["transaction.state.log.replication.factor"] = json!(2);
    assert_eq!(replicas(config.clone()), 2);
    config["share.coordinator.state.topic.replication.factor"] = json!(3);
    assert_eq!(replicas(config), 3);
}

#[test]
fn only_user_set_transaction_replication_causes_a_restart() {
    let digest = |config: serde_json::Value, keeps_line: fn(&&str) -> bool| {
        let cluster = validated(&cluster(|s| s["config"] = config.clone()), &Observed::default()).unwrap();
        let node = &cluster.nodes[0];
        let properties: String =
            properties::build(&cluster, node).split_inclusive('\n').filter(keeps_line).collect();
        stateful_set::build(&cluster, node, &properties, PodIds::Image, None).annotations()
            [names::TEMPLATE_DIGEST]
            .clone()
    };

    let earlier = digest(json!({}), |line| !line.starts_with("transaction."));
    assert_eq!(digest(json!({}), |_| true), earlier);
    assert_ne!(digest(json!({"transaction.state.log.min.isr": 1}), |_| true), earlier);
}

#[test]
fn user_spread_constraints_replace_the_default() {
    let spread = |overrides: serde_json::Value| {
        let (_, workload) = build_objects(|s| s["nodePools"][0]["podOverrides"] = json!({"spec": overrides}));
        let pod = workload.nodes[0].stateful_set.spec.clone().unwrap().template.spec.unwrap();
        let keys = pod.topology_spread_constraints.unwrap_or_default().into_iter().map(|c| c.topology_key);
        keys.collect::<Vec<_>>()
    };

    assert_eq!(spread(json!({})), ["kubernetes.io/hostname"]);
    let user_constraints =
        json!([{"maxSkew": 1, "topologyKey": "rack.example", "whenUnsatisfiable": "DoNotSchedule"}]);
    assert_eq!(spread(json!({"topologySpreadConstraints": user_constraints})), ["rack.example"]);
    assert!(spread(json!({"topologySpreadConstraints": []})).is_empty());
}

#[test]
fn added_controllers_do_not_bootstrap_a_new_quorum() {
    let three = cluster(|s| s["nodePools"][0]["replicas"] = json!(3));
    let mut pvcs = initial_pvcs(&three);
    pvcs[0].annotations_mut().insert(names::FORMATTED.into(), "true".into());
    let observed = Observed { pvcs, ..Observed::default() };
    let five = cluster(|s| s["nodePools"][0]["replicas"] = json!(5));
    let five = validated(&five, &observed).unwrap();

    let workload = workload(&five, &observed, &ports());
    let formats: Vec<_> = workload
        .nodes
        .iter()
        .map(|n| {
            let pod = n.stateful_set.spec.as_ref().unwrap().template.spec.as_ref().unwrap();
            pod.init_containers.as_ref()?.first()?;
            n.config_map.data.as_ref()?.get(names::INITIAL_CONTROLLERS_ENV).cloned()
        })
        .collect();

    let voter = |id: i32, directory: u8| {
        format!("{id}@demo-main-{id}.shop.svc:9090:{}", ottla_api::ids::Uuid::from_bytes([directory; 16]))
    };
    let initial = format!("--initial-controllers={},{},{}", voter(0, 2), voter(1, 3), voter(2, 4));
    let later = "--no-initial-controllers".to_owned();
    assert_eq!(
        formats,
        [None, Some(initial.clone()), Some(initial), Some(later.clone()), Some(later)],
        "initial voters that format late still list all three"
    );

    let bootstrap = property(&workload, 4, "controller.quorum.bootstrap.servers").unwrap();
    assert_eq!(bootstrap.split(',').count(), 5);
}

#[test]
fn the_cluster_owns_pvcs_only_under_the_delete_policy() {
    let owners = |policy: &str| {
        let (objects, _) = build_objects(|s| s["nodePools"][0]["storage"]["deletionPolicy"] = json!(policy));
        objects.pvcs[0].owner_references().len()
    };
    assert_eq!((owners("Retain"), owners("Delete")), (0, 1));
}

#[test]
fn a_formatted_node_is_not_formatted_again_and_that_restarts_nothing() {
    let cluster = cluster(|_| {});
    let mut pvcs = initial_pvcs(&cluster);
    let new = validated(&cluster, &Observed { pvcs: pvcs.clone(), ..Observed::default() }).unwrap();
    pvcs[0].annotations_mut().insert(names::FORMATTED.into(), "true".into());
    let old = validated(&cluster, &Observed { pvcs, ..Observed::default() }).unwrap();

    let sets = [new, old].map(|c| workload(&c, &Observed::default(), &ports()).nodes.remove(0).stateful_set);
    let inits = sets
        .each_ref()
        .map(|s| s.spec.as_ref().unwrap().template.spec.as_ref().unwrap().init_containers.is_some());
    assert_eq!(inits, [true, false]);
    assert_eq!(sets[0].annotations(), sets[1].annotations());
}

#[test]
fn advertises_the_override_or_the_assigned_node_port() {
    let (_, workload) = build_objects(|s| {
        s["listeners"][1]["advertised"] = json!([{"node": 0, "host": "127.0.0.1", "nodePort": 32093}]);
    });
    assert!(
        advertised(&workload).contains("EXTERNAL://127.0.0.1:31001"),
        "the port that Kubernetes assigned"
    );

    let (_, workload) = build_objects(|s| {
        s["listeners"][1]["advertised"] = json!([{"node": 0, "host": "kafka.example", "port": 443}]);
    });
    assert!(advertised(&workload).contains("EXTERNAL://kafka.example:443"));

    let (_, workload) =
        build_objects(|s| s["listeners"][1]["advertised"] = json!([{"node": 5, "host": "other"}]));
    assert!(advertised(&workload).contains("EXTERNAL://[${env:HOST_IP}]:31001"));
}

/// The advertised listeners of node 0 at startup, in a cluster that prefers external IPs. Its pod is
/// scheduled on `kube_node`, and its ConfigMap has the addresses `before`.
fn advertised_on(kube_node: Option<&str>, before: Option<&str>) -> String {
    let resource = cluster(|s| s["listeners"][1]["preferredAddressTypes"] = json!(["ExternalIP"]));
    let cluster = validated(&resource, &Observed::default()).unwrap();
    let pod =
        json!({"metadata": {"name": "demo-main-0-0"}, "spec": {"containers": [], "nodeName": kube_node}});
    let map =
        json!({"metadata": {"name": "demo-main-0"}, "data": {names::ADDRESSES: before.unwrap_or_default()}});
    let observed = Observed {
        pods: vec![serde_json::from_value(pod).unwrap()],
        config_maps: before.map(|_| serde_json::from_value(map).unwrap()).into_iter().collect(),
        ..Observed::default()
    };

    let kube_nodes = crate::kube_nodes::KubeNodes::from([("m0", &[("ExternalIP", "203.0.113.2")][..])]);
    let mut services = prerequisites(&cluster, &Observed::default()).services;
    for service in &mut services {
        service.spec.as_mut().unwrap().ports.as_mut().unwrap()[0].node_port = Some(31_001);
    }
    let addresses = Addresses::of(&services, Some(kube_nodes));
    advertised(&workload(&cluster, &observed, &addresses)).to_owned()
}

#[test]
fn a_pod_starts_with_the_address_of_its_likely_kubernetes_node() {
    assert!(advertised_on(Some("m0"), None).contains("EXTERNAL://203.0.113.2:31001"));
    assert!(advertised_on(None, None).contains("EXTERNAL://[${env:HOST_IP}]:31001"));
    assert_eq!(advertised_on(None, Some("EXTERNAL://198.51.100.9:31001")), "EXTERNAL://198.51.100.9:31001");
    assert!(advertised_on(Some("m0"), Some("EXTERNAL://198.51.100.9:31001")).contains("203.0.113.2"));
}

#[test]
fn a_change_of_address_changes_no_pod() {
    let sets = |change: &dyn Fn(&mut serde_json::Value), addresses: Addresses| {
        let cluster = validated(&cluster(change), &Observed::default()).unwrap();
        let workload = workload(&cluster, &Observed::default(), &addresses);
        let template = |set: &StatefulSet| set.spec.as_ref().unwrap().template.clone();
        (advertised(&workload).to_owned(), stateful_sets(&workload).iter().map(template).collect::<Vec<_>>())
    };

    let (original, before) = sets(&|_| {}, ports());
    let moved = Addresses::node_ports([("demo-main-0-external", 32_001)]);
    let overridden = json!([{"node": 0, "host": "a", "annotations": {"dns": "a"}}]);
    for (new_addresses, after) in [
        sets(&|_| {}, moved),
        sets(&|_| {}, Addresses::default()),
        sets(&|s| s["listeners"][1]["advertised"] = overridden.clone(), ports()),
    ] {
        assert_ne!(original, new_addresses);
        assert_eq!(before, after);
    }
}

#[test]
fn new_controllers_bootstrap_from_the_controllers_they_replace() {
    let (_, before) = build_objects(|s| s["nodePools"][0]["name"] = json!("old"));
    let after = validated(&cluster(dedicated_controllers), &Observed::default()).unwrap();
    let observed = Observed { stateful_sets: stateful_sets(&before), ..Observed::default() };
    let [with, without] =
        [observed, Observed::default()].map(|observed| workload(&after, &observed, &ports()));

    let line = |workload: &Workload| property(workload, 0, "controller.quorum.bootstrap.servers").unwrap();
    assert_eq!(line(&with), format!("{},demo-old-0.shop.svc:9090", line(&without)));
    assert_eq!(stateful_sets(&with), stateful_sets(&without), "no pod template changes");
}

#[test]
fn services_get_the_configured_metadata_and_traffic_policy() {
    let (objects, _) = build_objects(|s| {
        s["listeners"][1] = json!({
            "name": "external", "port": 9094, "type": "loadbalancer", "externalTrafficPolicy": "Local",
            "metadata": {"labels": {"team": "shop"}, "annotations": {"class": "a", "dns": "all"}},
            "advertised": [{"node": 0, "annotations": {"dns": "zero"}}],
        });
    });

    let service = |name: &str| objects.services.iter().find(|s| s.name_any() == name).unwrap();
    for (name, dns) in [("demo-main-0-external", "zero"), ("demo-external-bootstrap", "all")] {
        let service = service(name);
        assert_eq!((&*service.annotations()["class"], &*service.annotations()["dns"]), ("a", dns));
        assert_eq!(service.labels()["team"], "shop");
        let spec = service.spec.as_ref().unwrap();
        let actual = (spec.type_.as_deref(), spec.external_traffic_policy.as_deref());
        assert_eq!(actual, (Some("LoadBalancer"), Some("Local")));
    }
}

#[test]
fn a_listener_without_an_address_is_bound_and_not_registered() {
    let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    let workload = workload(&cluster, &Observed::default(), &Addresses::default());
    assert!(!advertised(&workload).contains("EXTERNAL"));
    let properties = &workload.nodes[0].config_map.data.as_ref().unwrap()[names::CONFIG_FILE];
    assert!(properties.contains("EXTERNAL://:9094"));
}

#[test]
fn services_request_the_configured_node_ports() {
    let (objects, _) = build_objects(|s| {
        s["listeners"][1]["nodePort"] = json!(32092);
        s["listeners"][1]["advertised"] = json!([{"node": 0, "nodePort": 32093}]);
    });

    let ports = Addresses::of(&objects.services, None);
    assert_eq!(ports.node_port("demo-external-bootstrap"), Some(32092));
    assert_eq!(ports.node_port("demo-main-0-external"), Some(32093));
}

#[test]
fn overrides_merge_by_name() {
    let (_, workload) = build_objects(|s| {
        s["nodePools"][0]["podOverrides"] = json!({
            "metadata": {"annotations": {"team": "shop"}},
            "spec": {
                "nodeSelector": {"disk": "fast"},
                "containers": [{"name": "broker", "env": [{"name": "RUST_LOG", "value": "debug"}]}],
            }
        });
    });

    let template = &workload.nodes[0].stateful_set.spec.as_ref().unwrap().template;
    assert_eq!(template.metadata.as_ref().unwrap().annotations.as_ref().unwrap()["team"], "shop");
    let spec = template.spec.as_ref().unwrap();
    assert_eq!(spec.containers.len(), 1);
    assert_eq!(spec.node_selector.as_ref().unwrap()["disk"], "fast");

    let names: Vec<_> = broker(&workload).env.unwrap().into_iter().map(|e| e.name).collect();
    let operator_variables = [
        "HOST_IP",
        "OTTLA_CLUSTER_ID",
        "KAFKA_ADVERTISED_LISTENERS",
        names::SECURITY_PATH,
        "KAFKA_LISTENERS",
        "KAFKA_OTTLA_STOP_PATIENCE_MS",
    ];
    assert_eq!(names, [&operator_variables[..], &["RUST_LOG"]].concat());
}

#[test]
fn user_ids_are_omitted_if_the_platform_assigns_them() {
    let pod = |pod_ids: PodIds| {
        let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
        let observed = Observed { pod_ids, ..Observed::default() };
        workload(&cluster, &observed, &ports()).nodes[0]
            .stateful_set
            .spec
            .clone()
            .unwrap()
            .template
            .spec
            .unwrap()
    };

    for (source, expected) in [(PodIds::Image, Some(65532)), (PodIds::Platform, None)] {
        let security = pod(source).security_context.unwrap();
        assert_eq!([security.run_as_user, security.run_as_group, security.fs_group], [expected; 3]);
        assert_eq!(security.run_as_non_root, Some(true), "the image's user is numeric");
    }

    let containers = |pod: PodSpec| pod.containers.into_iter().chain(pod.init_containers.unwrap_or_default());
    let fixed = containers(pod(PodIds::Platform))
        .filter(|container| container.security_context.as_ref().unwrap().run_as_user.is_some());
    assert_eq!(fixed.count(), 0);
}

#[test]
fn ephemeral_brokers_turn_off_eligible_leader_replicas_without_a_restart() {
    let templates = |is_ephemeral: bool| {
        let (_, workload) = build_objects(|spec| {
            dedicated_controllers(spec);
            if is_ephemeral {
                spec["nodePools"][0]["storage"] = json!({"type": "ephemeral"});
            }
        });
        Vec::from_iter(workload.nodes.iter().map(|node| node.stateful_set.spec.clone().unwrap().template))
    };
    let is_off = |template: &_| json!(template).to_string().contains("eligible.leader.replicas.version=0");
    assert!(!templates(false).iter().any(is_off));

    for template in templates(true) {
        assert!(is_off(&template), "also on the persistent controllers, which create the cluster");
        let mut earlier = template.clone();
        earlier.spec.as_mut().unwrap().init_containers.as_mut().unwrap()[0].args.as_mut().unwrap().pop();
        assert!(!is_off(&earlier));
        assert_eq!(
            stateful_set::pod_digest(&earlier, None, ""),
            stateful_set::pod_digest(&template, None, "")
        );
    }
}

#[test]
fn the_format_container_inherits_the_broker_resources() {
    let resources_of = |resources: serde_json::Value, overrides: serde_json::Value| {
        let (_, workload) = build_objects(|s| {
            s["resources"] = resources;
            s["nodePools"][0]["podOverrides"] = overrides;
        });
        let pod = workload.nodes[0].stateful_set.spec.clone().unwrap().template.spec.unwrap();
        let all = pod.init_containers.unwrap().into_iter().chain(pod.containers);
        all.map(|container| json!(container.resources)).collect::<Vec<_>>()
    };

    let minimum = json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
    assert_eq!(resources_of(json!({}), json!({})), [minimum.clone(), minimum]);

    let broker_resources = json!({"requests": {"cpu": "1"}, "limits": {"memory": "1Gi"}});
    let broker_override =
        json!({"spec": {"containers": [{"name": "broker", "resources": broker_resources}]}});
    assert_eq!(
        resources_of(json!({}), broker_override),
        [broker_resources.clone(), broker_resources.clone()]
    );

    let format_resources = json!({"requests": {"cpu": "10m"}});
    let format_override =
        json!({"spec": {"initContainers": [{"name": "format", "resources": format_resources}]}});
    let merged = json!({"requests": {"cpu": "10m"}, "limits": {"memory": "1Gi"}});
    assert_eq!(resources_of(broker_resources.clone(), format_override), [merged, broker_resources]);
}

#[test]
fn scaling_up_keeps_the_digests_of_existing_nodes() {
    let sized = |replicas: i32| cluster(|s| s["nodePools"][0]["replicas"] = json!(replicas));
    let render = |replicas: i32, observed: &Observed| {
        let cluster = validated(&sized(replicas), &Observed::default()).unwrap();
        stateful_sets(&workload(&cluster, observed, &ports()))
    };
    let three = Observed { stateful_sets: render(3, &Observed::default()), ..Observed::default() };

    let digests =
        |sets: &[StatefulSet]| sets.iter().take(3).map(|set| set.annotations().clone()).collect::<Vec<_>>();
    assert_eq!(digests(&render(4, &three)), digests(&three.stateful_sets));
    assert_eq!(digests(&render(4, &Observed::default())), digests(&three.stateful_sets));
}

#[test]
fn keeps_a_stored_template_digest_while_the_content_is_the_same() {
    let cluster =
        validated(&cluster(|s| s["nodePools"][0]["replicas"] = json!(3)), &Observed::default()).unwrap();
    let node = &cluster.nodes[0];
    let properties = properties::build(&cluster, node);
    let build = |before: Option<&StatefulSet>| {
        stateful_set::build(&cluster, node, &properties, PodIds::Image, before)
    };

    let mut stored = build(None);
    let content = stored.annotations()[names::CONTENT_DIGEST].clone();
    stored.annotations_mut().insert(names::TEMPLATE_DIGEST.into(), "stored".into());
    assert_eq!(build(Some(&stored)).annotations(), stored.annotations());

    stored.annotations_mut().insert(names::CONTENT_DIGEST.into(), "another".into());
    assert_eq!(build(Some(&stored)).annotations()[names::TEMPLATE_DIGEST], content);
}

#[test]
fn only_changes_to_the_running_pod_change_its_digest() {
    let digest = |change: &dyn Fn(&mut serde_json::Value)| {
        build_objects(change).1.nodes[0].stateful_set.annotations()[names::TEMPLATE_DIGEST].clone()
    };

    let same = digest(&|_| {});
    assert_eq!(same, digest(&|s| s["nodePools"][0]["storage"]["volumes"][0]["size"] = json!("6Gi")));
    assert_eq!(same, digest(&|s| s["listeners"][1]["advertised"] = json!([{"node": 0, "host": "a"}])));
    assert_ne!(same, digest(&|s| s["config"]["num.partitions"] = json!(3)));
    assert_ne!(same, digest(&|s| s["nodePools"][0]["resources"] = json!({"limits": {"memory": "1Gi"}})));
}

#[test]
fn a_stored_source_range_is_rendered_without_its_host_bits() {
    let resource = cluster(|spec| {
        spec["listeners"][1]["type"] = json!("loadbalancer");
        spec["listeners"][1]["loadBalancerSourceRanges"] = json!(["10.1.2.3/16"]);
    });
    let observed = Observed::default();
    let services = prerequisites(&validated(&resource, &observed).unwrap(), &observed).services;

    let ranges = services.into_iter().filter_map(|service| service.spec?.load_balancer_source_ranges);
    assert_eq!(ranges.flatten().collect::<Vec<_>>(), ["10.1.0.0/16"; 2]);
}
