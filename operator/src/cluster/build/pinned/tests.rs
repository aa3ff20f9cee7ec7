use super::*;
use crate::{
    cluster::build::{
        address::Addresses,
        tests::{build_objects, config_maps, dedicated_controllers, stateful_sets},
        workload,
    },
    fixtures::{cluster, observed_running, validated},
};
use serde_json::{Value, json};

/// The observed objects of a ready single-node cluster, and the cluster and workload after `change` to its
/// spec.
fn ready_cluster_with_change(change: impl FnOnce(&mut Value)) -> (Observed, ValidatedCluster, Workload) {
    let mut observed = observed_running(&cluster(|_| {}));
    let render = |observed: &Observed, resource: &ottla_api::KafkaCluster| {
        let cluster = validated(resource, observed).unwrap();
        let workload = workload(&cluster, observed, &Addresses::default());
        (cluster, workload)
    };

    let (_, first) = render(&observed, &cluster(|_| {}));
    observed.config_maps = config_maps(&first);
    observed.stateful_sets = stateful_sets(&first);
    let (cluster, workload) = render(&observed, &cluster(change));
    (observed, cluster, workload)
}

fn more_partitions(s: &mut Value) {
    s["config"]["num.partitions"] = json!(3);
}

fn repair_from(source: RepairSource) -> BTreeMap<NodeId, RepairSource> {
    BTreeMap::from([(NodeId(0), source)])
}

#[test]
fn recreates_deleted_objects_unchanged() {
    let (observed, cluster, workload) = ready_cluster_with_change(more_partitions);
    let map = observed.config_maps[0].clone();
    let set = observed.stateful_sets[0].clone();

    let without_map = Observed { config_maps: Vec::new(), ..observed.clone() };
    let recreated = workload.config_maps(&BTreeSet::new(), &BTreeMap::new(), &without_map).remove(0);
    assert_eq!(recreated.data, map.data);

    let lost = last_served::deleted_stateful_sets("uid-demo", &observed.config_maps, &[]);
    assert!(
        last_served::deleted_stateful_sets("another", &observed.config_maps, &[]).is_empty(),
        "owned by an earlier cluster"
    );

    let without_set = Observed { stateful_sets: Vec::new(), deleted_stateful_sets: lost, ..observed };
    let (recreated, _) =
        workload.repaired_sets(&cluster, &repair_from(RepairSource::Deployed), &without_set).remove(0);
    let spec = |set: &StatefulSet| set.spec.clone().unwrap();
    assert_eq!((recreated.annotations(), spec(&recreated)), (set.annotations(), spec(&set)));
    assert_eq!(
        (&recreated.metadata.labels, &recreated.metadata.owner_references),
        (&set.metadata.labels, &set.metadata.owner_references)
    );
}

#[test]
fn formats_a_volume_with_the_deployed_image() {
    let (mut observed, ..) = ready_cluster_with_change(|_| {});
    // As after a volume loss, the directory is not formatted yet.
    observed.pvcs[0].annotations_mut().remove(names::FORMATTED);
    let resource = cluster(|s| {
        s["image"] = json!("another");
        s["nodePools"][0]["storage"]["volumes"].as_array_mut().unwrap().push(json!({"id": 1, "size": "1Gi"}));
    });
    observed.pods.clear();

    let cluster = validated(&resource, &observed).unwrap();
    let workload = workload(&cluster, &observed, &Addresses::default());
    let (set, _) =
        workload.repaired_sets(&cluster, &repair_from(RepairSource::Deployed), &observed).remove(0);

    let template = set.spec.unwrap().template;
    let first = cluster.nodes[0].volumes[0].directory.id.to_string();
    assert_eq!(
        template.metadata.unwrap().annotations.unwrap()[names::DIRECTORIES_TO_FORMAT],
        first,
        "it has no other volume yet"
    );

    let pod = template.spec.unwrap();
    let format = &pod.init_containers.as_ref().unwrap()[0];
    assert_eq!(format.image, pod.containers[0].image);
    assert_ne!(format.image.as_deref(), Some("another"));
    let mounts: Vec<_> = format.volume_mounts.iter().flatten().map(|mount| mount.name.as_str()).collect();
    assert_eq!(mounts, ["data-0", "config"]);
}

#[test]
fn a_node_awaiting_rollout_keeps_its_config_but_gets_new_addresses() {
    let (_, before) = build_objects(|_| {});
    let observed = Observed { config_maps: config_maps(&before), ..Observed::default() };
    let after =
        validated(&cluster(|s| s["config"]["num.partitions"] = json!(3)), &Observed::default()).unwrap();
    let moved = Addresses::node_ports([("demo-main-0-external", 32_001)]);
    let workload = workload(&after, &observed, &moved);
    let data = |updated: &[NodeId], observed: &Observed| {
        let maps = workload.config_maps(&updated.iter().copied().collect(), &BTreeMap::new(), observed);
        maps.into_iter().next().map(|m| m.data.unwrap())
    };

    let pending_data = data(&[], &observed).unwrap();
    assert_eq!(
        pending_data[names::CONFIG_FILE],
        before.nodes[0].config_map.data.as_ref().unwrap()[names::CONFIG_FILE]
    );
    assert!(pending_data[names::ADDRESSES].contains(":32001"));

    let updated = data(&[NodeId(0)], &observed).unwrap();
    assert!(updated[names::CONFIG_FILE].contains("num.partitions=3"));
    assert_eq!(updated[names::ADDRESSES], pending_data[names::ADDRESSES]);
    assert_eq!(data(&[], &Observed::default()), None, "there is nothing to keep");
}

#[test]
fn a_node_awaiting_rollout_gets_current_controllers_but_no_addresses_for_other_roles() {
    let (_, before) = build_objects(|_| {});
    let observed = Observed { config_maps: config_maps(&before), ..Observed::default() };
    let (_, after) = build_objects(|s| {
        dedicated_controllers(s);
        s["nodePools"][0]["name"] = json!("quorum");
        s["nodePools"][1]["name"] = json!("main");
    });
    let main = NodeWorkload { config_map: before.nodes[0].config_map.clone(), ..after.nodes[0].clone() };
    let rendered = |role: &str| {
        let mut map = main.config_map.clone();
        let data = map.data.as_mut().unwrap();
        let text =
            data[names::CONFIG_FILE].replace("demo-main-0.shop.svc:9090", "demo-quorum-3.shop.svc:9090");
        data.insert(names::CONFIG_FILE.into(), text.replace("process.roles=broker,controller", role));
        data.insert(names::ADDRESSES.into(), "of today".into());
        let nodes = vec![NodeWorkload { config_map: map, ..main.clone() }];
        let maps = Workload {
            nodes,
            awaiting_route: BTreeSet::new(),
            blocked: Default::default(),
            undeletable: Default::default(),
        }
        .config_maps(&BTreeSet::new(), &BTreeMap::new(), &observed);
        maps.into_iter().next().unwrap().data.unwrap()
    };

    let deployed = before.nodes[0].config_map.data.as_ref().unwrap();
    let same = rendered("process.roles=broker,controller");
    assert!(
        same[names::CONFIG_FILE].contains("controller.quorum.bootstrap.servers=demo-quorum-3.shop.svc:9090")
    );
    assert_eq!(same[names::ADDRESSES], "of today");

    let other = rendered("process.roles=broker");
    assert!(other[names::CONFIG_FILE].contains("process.roles=broker,controller"));
    assert_eq!(other[names::ADDRESSES], deployed[names::ADDRESSES]);
}
