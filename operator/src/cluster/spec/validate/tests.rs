use super::*;
use crate::{
    cluster::spec::{Invalid, ValidatedCluster},
    fixtures::{cluster, ids, initial_pvcs, validated},
};
use ottla_api::ids::NodeId;
use serde_json::json;

fn rejection(change: impl FnOnce(&mut serde_json::Value)) -> String {
    validated(&cluster(change), &Observed::default()).unwrap_err().to_string()
}

#[test]
fn a_new_cluster_gets_the_lowest_ids() {
    let resolved = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    assert_eq!(
        resolved.nodes.iter().map(|n| (n.id.0, n.name.as_str())).collect::<Vec<_>>(),
        [(0, "demo-main-0")]
    );
    assert_ne!(resolved.cluster_id, resolved.nodes[0].volumes[0].directory.id.into());
    assert_eq!(resolved.image, "ottla-broker:1");
}

#[test]
fn a_retained_pvc_keeps_its_node_cluster_and_directory_ids() {
    let mut retained = initial_pvcs(&cluster(|_| {}));
    let first = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    // Pretend that the PVC belonged to a node with another ID.
    retained[0].metadata.name = Some("data-0-demo-main-7".into());
    retained[0].metadata.annotations.as_mut().unwrap().insert(names::FORMATTED.into(), "true".into());
    let observed = Observed { pvcs: retained, ..Observed::default() };
    let mut other = ids();
    for _ in 0..50 {
        other();
    }

    let again = validate(&cluster(|_| {}), &observed, "image", other).unwrap();
    assert_eq!(again.cluster_id, first.cluster_id);
    assert_eq!(again.nodes[0].id, NodeId(7));
    assert_eq!(
        again.nodes[0].volumes[0].directory,
        Directory { formatted: true, ..first.nodes[0].volumes[0].directory }
    );
}

#[test]
fn rejects_a_pvc_with_another_cluster_id() {
    let two = |spec: &mut serde_json::Value| {
        spec["nodePools"][0]["storage"]["volumes"] =
            json!([{"id": 0, "size": "1Gi"}, {"id": 1, "size": "1Gi"}]);
    };
    let mut pvcs = initial_pvcs(&cluster(two));
    let foreign = Uuid::from_bytes([99; 16]).to_string();
    pvcs[1].metadata.annotations.as_mut().unwrap().insert(names::CLUSTER_ID.into(), foreign.clone());

    let error = validated(&cluster(two), &Observed { pvcs, ..Observed::default() }).unwrap_err();
    assert_eq!(error.reason(), "ClaimConflict");
    assert!(
        error.to_string().contains("data-1-demo-main-0") && error.to_string().contains(&foreign),
        "{error}"
    );
}

#[test]
fn checks_a_single_pvc_against_the_cluster_id_in_the_status() {
    let mut resource = cluster(|_| {});
    let observed = Observed { pvcs: initial_pvcs(&resource), ..Observed::default() };
    resource.status =
        Some(serde_json::from_value(json!({"clusterId": Uuid::from_bytes([42; 16]).to_string()})).unwrap());

    let error = validated(&resource, &observed).unwrap_err();
    assert_eq!(error.reason(), "ClaimConflict");
    assert!(
        error.to_string().starts_with("PVC data-0-demo-main-0: annotation ottla.dev/cluster-id is"),
        "{error}"
    );
}

#[test]
fn a_pvc_is_matched_to_its_node_by_name_not_by_labels() {
    let mut pvcs = initial_pvcs(&cluster(|s| s["nodePools"][0]["replicas"] = json!(2)));
    let labels = pvcs[0].metadata.labels.as_mut().unwrap();
    labels.insert(names::NODE.into(), "7".into());
    labels.insert(names::POOL.into(), "other".into());

    let one = validated(&cluster(|_| {}), &Observed { pvcs, ..Observed::default() }).unwrap();
    assert_eq!(pools(&one), [(0, "main")]);
}

#[test]
fn rejects_a_pvc_without_a_directory_id() {
    let mut pvcs = initial_pvcs(&cluster(|_| {}));
    pvcs[0].metadata.annotations.as_mut().unwrap().remove(names::DIRECTORY_ID);

    let error = validated(&cluster(|_| {}), &Observed { pvcs, ..Observed::default() }).unwrap_err();
    assert_eq!(error.reason(), "ClaimConflict");
    assert!(error.to_string().contains(names::DIRECTORY_ID), "{error}");
}

#[test]
fn waits_for_terminating_pvcs() {
    let mut pvcs = initial_pvcs(&cluster(|_| {}));
    pvcs[0].metadata.deletion_timestamp =
        Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());

    let error = validated(&cluster(|_| {}), &Observed { pvcs, ..Observed::default() }).unwrap_err();
    assert_eq!(error, Invalid::ClaimTerminating("data-0-demo-main-0".into()));
}

#[test]
fn a_cluster_that_lost_its_pvcs_keeps_its_id() {
    let mut resource = cluster(|_| {});
    let id = Uuid::from_bytes([42; 16]);
    resource.status = Some(serde_json::from_value(json!({"clusterId": id.to_string()})).unwrap());
    assert_eq!(validated(&resource, &Observed::default()).unwrap().cluster_id, id.into());
}

#[test]
fn an_existing_pvc_keeps_its_size() {
    let observed = Observed {
        pvcs: initial_pvcs(&cluster(|s| s["nodePools"][0]["storage"]["volumes"][0]["size"] = json!("9Gi"))),
        ..Observed::default()
    };

    let resolved = validated(&cluster(|_| {}), &observed).unwrap();
    assert_eq!(resolved.nodes[0].volumes[0].size.0, "9Gi");

    let expanded = validated(
        &cluster(|s| s["nodePools"][0]["storage"]["volumes"][0]["size"] = json!("10Gi")),
        &observed,
    )
    .unwrap();
    assert_eq!(expanded.nodes[0].volumes[0].size.0, "9Gi", "until it is expanded");
}

#[test]
fn a_directory_is_formatted_once_its_format_container_succeeds() {
    let directory_id =
        validated(&cluster(|_| {}), &Observed::default()).unwrap().nodes[0].volumes[0].directory.id;
    let pod = |exit: i32, formats: String| {
        let annotations = json!({names::DIRECTORIES_TO_FORMAT: formats});
        serde_json::from_value(json!({
            "metadata": {"name": "demo-main-0-0", "labels": {names::NODE: "0"}, "annotations": annotations},
            "status": {"initContainerStatuses": [{
                "name": names::FORMAT_CONTAINER, "image": "", "imageID": "", "ready": exit == 0, "restartCount": 0,
                "state": {"terminated": {"exitCode": exit}}
            }]}
        }))
        .unwrap()
    };

    let other = Uuid::from_bytes([99; 16]);
    for (exit, formats, formatted) in [
        (0, directory_id.to_string(), true),
        (0, format!("{other},{directory_id}"), true),
        (1, directory_id.to_string(), false),
        (0, other.to_string(), false),
        (0, String::new(), false),
    ] {
        let pods = vec![pod(exit, formats)];
        let observed = Observed { pvcs: initial_pvcs(&cluster(|_| {})), pods, ..Observed::default() };
        assert_eq!(
            validated(&cluster(|_| {}), &observed).unwrap().nodes[0].volumes[0].directory.formatted,
            formatted
        );
    }
}

#[test]
fn errors_name_the_invalid_field() {
    let cases = [
        (rejection(|s| s["config"]["retention"] = json!([1])), "spec.config[retention]: the value must be"),
        (rejection(|s| s["config"]["node.id"] = json!(3)), "spec.config[node.id]: is set by the operator"),
        (
            rejection(|s| s["config"]["listener.name.controller.ssl.x"] = json!("y")),
            "spec.config[listener.name.controller.ssl.x]",
        ),
        (
            rejection(|s| {
                s["listeners"][1]["nodePort"] = json!(31000);
                s["listeners"].as_array_mut().unwrap().push(json!({
                    "name": "more", "port": 9095, "type": "nodeport", "advertised": [{"node": 0, "nodePort": 31000}]
                }));
            }),
            "spec.listeners[more].advertised[0].nodePort: port 31000 is used more than once",
        ),
        (
            rejection(|s| s["nodePools"][0]["storage"]["volumes"][0]["size"] = json!("0")),
            "spec.nodePools[main].storage.volumes[0].size: must be greater than zero",
        ),
        (
            rejection(|s| s["nodePools"][0]["podOverrides"] = json!({"spec": {"priority": "high"}})),
            "spec.nodePools[main].podOverrides: ",
        ),
    ];

    for (message, expected) in cases {
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn the_spec_digest_covers_only_settings_that_affect_the_pod() {
    let spec_digest = |change: &dyn Fn(&mut serde_json::Value)| {
        validated(&cluster(change), &Observed::default()).unwrap().nodes[0].spec_digest.clone()
    };

    let same = spec_digest(&|_| {});
    assert_eq!(same, spec_digest(&|s| s["nodePools"][0]["storage"]["volumes"][0]["size"] = json!("6Gi")));
    assert_eq!(same, spec_digest(&|s| s["nodePools"][0]["storage"]["deletionPolicy"] = json!("Delete")));
    assert_ne!(same, spec_digest(&|s| s["config"]["num.partitions"] = json!(3)));
    assert_ne!(same, spec_digest(&|s| s["image"] = json!("other")));

    let mut restarted = cluster(|_| {});
    restarted.annotations_mut().insert(names::RESTART.into(), "2026-01-01".into());
    assert_ne!(same, validated(&restarted, &Observed::default()).unwrap().nodes[0].spec_digest);
    assert_eq!(same, spec_digest(&|s| s["nodePools"][0]["replicas"] = json!(3)), "node count is ignored");
    assert_ne!(same, spec_digest(&|s| s["rack"] = json!({})));
    assert_eq!(same, "4160979b50b8b990", "must match earlier releases, or all nodes restart");
}

/// The ID and pool of each node.
fn pools(resolved: &ValidatedCluster) -> Vec<(i32, &str)> {
    resolved.nodes.iter().map(|n| (n.id.0, n.pool.as_str())).collect()
}

fn two_pools(first: i32, second: i32) -> ottla_api::KafkaCluster {
    cluster(|s| {
        let mut other = s["nodePools"][0].clone();
        s["nodePools"][0]["replicas"] = json!(first);
        other["name"] = json!("other");
        other["roles"] = json!(["broker"]);
        other["replicas"] = json!(second);
        s["nodePools"].as_array_mut().unwrap().push(other);
    })
}

#[test]
fn ids_are_the_lowest_free_over_all_pools_and_stay_with_their_pool() {
    let mut observed = Observed::default();
    let first = validated(&two_pools(2, 1), &observed).unwrap();
    assert_eq!(pools(&first), [(0, "main"), (1, "main"), (2, "other")]);

    observed.pvcs = initial_pvcs(&two_pools(2, 1));
    let more = validated(&two_pools(3, 2), &observed).unwrap();
    assert_eq!(pools(&more), [(0, "main"), (1, "main"), (2, "other"), (3, "main"), (4, "other")]);

    let fewer = validated(&two_pools(1, 1), &observed).unwrap();
    assert_eq!(pools(&fewer), [(0, "main"), (2, "other")], "the highest ID is removed but stays reserved");

    let again = validated(&two_pools(2, 2), &observed).unwrap();
    assert_eq!(pools(&again), [(0, "main"), (1, "main"), (2, "other"), (3, "other")]);
}

#[test]
fn a_node_that_lost_its_pvc_keeps_its_id_while_its_stateful_set_exists() {
    let three = cluster(|s| s["nodePools"][0]["replicas"] = json!(3));
    let initial = validated(&three, &Observed::default()).unwrap();
    let initial = crate::cluster::build::workload(&initial, &Observed::default(), &Default::default());
    let mut observed = Observed { pvcs: initial_pvcs(&two_pools(3, 1)), ..Observed::default() };
    observed.stateful_sets = initial.nodes.into_iter().map(|n| n.stateful_set).collect();
    observed.pvcs.retain(|c| c.name_any() != "data-0-demo-main-1");

    let resolved = validated(&two_pools(3, 2), &observed).unwrap();
    assert_eq!(pools(&resolved), [(0, "main"), (1, "main"), (2, "main"), (3, "other"), (4, "other")]);
    assert!(!resolved.nodes[1].is_initial_voter, "with a new volume, it must be added to the quorum again");
    assert!(resolved.nodes[0].is_initial_voter && resolved.nodes[2].is_initial_voter);
}

#[test]
fn the_initial_voters_are_final_once_a_pod_has_run() {
    let voters = |resolved: &ValidatedCluster| resolved.initial_voters.split(',').count();
    let sized = |n: i32| cluster(move |s| s["nodePools"][0]["replicas"] = json!(n));
    let mut observed = Observed { pvcs: initial_pvcs(&sized(3)), ..Observed::default() };
    assert_eq!(voters(&validated(&sized(5), &observed).unwrap()), 5, "no pod has run yet");

    observed.pvcs[2].metadata.annotations.as_mut().unwrap().insert(names::FORMATTED.into(), "true".into());
    let five = validated(&sized(5), &observed).unwrap();
    assert_eq!(voters(&five), 3);
    assert_eq!(
        five.nodes.iter().map(|n| n.is_initial_voter).collect::<Vec<_>>(),
        [true, true, true, false, false]
    );

    let one = validated(&sized(1), &observed).unwrap();
    assert_eq!((one.nodes.len(), voters(&one)), (1, 3), "unformatted nodes get the same list");
}

#[test]
fn the_initial_voters_survive_a_role_change_or_removal_of_their_pool() {
    let mut observed = Observed { pvcs: initial_pvcs(&two_pools(3, 1)), ..Observed::default() };
    observed.pvcs[0].metadata.annotations.as_mut().unwrap().insert(names::FORMATTED.into(), "true".into());
    let before = validated(&two_pools(3, 1), &observed).unwrap();

    let dedicated = cluster(|s| {
        s["nodePools"][0]["replicas"] = json!(3);
        s["nodePools"][0]["roles"] = json!(["broker"]);
        let mut quorum = s["nodePools"][0].clone();
        quorum["name"] = json!("quorum");
        quorum["roles"] = json!(["controller"]);
        s["nodePools"].as_array_mut().unwrap().push(quorum);
    });
    let after = validated(&dedicated, &observed).unwrap();
    assert_eq!(after.initial_voters, before.initial_voters);
    assert!(after.nodes[0].is_initial_voter && after.controllers().all(|n| !n.is_initial_voter));

    let gone = cluster(|s| s["nodePools"][0]["name"] = json!("another"));
    assert_eq!(validated(&gone, &observed).unwrap().initial_voters, before.initial_voters);
}

#[test]
fn approval_and_restart_annotations_stay_in_effect_during_the_rollout() {
    let mut cluster = cluster(|_| {});
    let approvals_and_restart = |cluster: &KafkaCluster| {
        let resolved = validated(cluster, &Observed::default()).unwrap();
        (resolved.approved_plans.into_iter().collect::<Vec<_>>(), resolved.restart)
    };
    assert_eq!(approvals_and_restart(&cluster), (vec![], None));

    let plan = |approved: bool, restart: Option<&str>| {
        let plan = json!({"id": "a1", "nodes": [], "approved": approved, "restart": restart});
        let plan = Some(serde_json::from_value(plan).unwrap());
        Some(ottla_api::KafkaClusterStatus { plan, ..Default::default() })
    };
    cluster.status = plan(true, Some("monday"));
    assert_eq!(
        approvals_and_restart(&cluster),
        (vec!["a1".to_owned()], Some("monday".to_owned())),
        "a GitOps tool removed the annotations"
    );

    cluster.annotations_mut().insert(names::RESTART.into(), "tuesday".into());
    cluster.annotations_mut().insert(names::APPROVE.into(), "b2".into());
    cluster.status = plan(false, Some("monday"));
    assert_eq!(approvals_and_restart(&cluster), (vec!["b2".to_owned()], Some("tuesday".to_owned())));
}

#[test]
fn a_pool_name_can_be_as_long_as_the_derived_names_allow() {
    let problem = |replicas: i32, listener: &str| {
        let cluster = cluster(|spec| {
            spec["nodePools"][0]["name"] = json!("p".repeat(45));
            spec["nodePools"][0]["replicas"] = json!(replicas);
            spec["listeners"][0]["name"] = json!("hasnoservice");
            spec["listeners"][1]["name"] = json!(listener);
        });
        validated(&cluster, &Observed::default()).err().map(|error| error.to_string())
    };

    assert_eq!(problem(10, "tenletters"), None);
    assert!(problem(11, "a").unwrap().contains("p-10 would have 53 characters, but Kubernetes allows 52"));
    assert!(problem(1, "tenletters1").unwrap().contains("p-0-tenletters1 would have 64 characters"));
}
