//! Restarts of several brokers at a time.

use super::*;

#[test]
fn brokers_that_share_no_partition_restart_together_once_one_has_come_back() {
    let topology = |s: &mut Value| {
        dedicated_roles(s);
        s["nodePools"][0]["replicas"] = json!(4);
        s["nodePools"][1]["replicas"] = json!(1);
    };
    let mut fixture = cluster_with_change(topology, |s| {
        more_partitions(s);
        s["rollout"] = json!({"maxUnavailable": 2});
    });
    let pairs = [vec![0, 1], vec![2, 3]];
    let partition =
        |replicas: Vec<i32>| PartitionPlacement { name: "pairs".into(), isr: replicas.clone(), replicas };
    fixture.kafka_state.placement = Some(Placement(pairs.map(partition).into()));

    let expect_restarts = |fixture: &mut RolloutFixture, together: &[usize]| {
        let update = fixture.plan();
        fixture.apply(&update);
        let restarts: Vec<_> = fixture.plan().restarts.iter().map(|restart| restart.node.0).collect();
        assert_eq!(restarts, together.iter().map(|id| i32::try_from(*id).unwrap()).collect::<Vec<_>>());
        for id in together.iter() {
            fixture.make_unready(*id);
        }
    };
    let make_ready = |fixture: &mut RolloutFixture, id: usize| {
        fixture.observed.pods[id] = pod(&fixture.observed.stateful_sets[id].clone(), true);
    };

    for first in [4, 0] {
        expect_restarts(&mut fixture, &[first]);
        let meanwhile = fixture.plan();
        assert!(
            meanwhile.restarts.is_empty() && !meanwhile.nodes_to_apply.contains(&NodeId(2)),
            "{meanwhile:?}"
        );
        make_ready(&mut fixture, first);
    }

    expect_restarts(&mut fixture, &[1, 2]);
    let third = fixture.plan();
    assert!(third.restarts.is_empty() && !third.nodes_to_apply.contains(&NodeId(3)), "{third:?}");
    make_ready(&mut fixture, 2);
    assert!(
        fixture.plan().nodes_to_apply.contains(&NodeId(3)),
        "it shares no partition with the restarting node"
    );
}

#[test]
fn prefers_brokers_of_the_same_rack_for_a_batch() {
    const ZONE: &str = "topology.kubernetes.io/zone";
    let topology = |s: &mut Value| {
        dedicated_roles(s);
        s["nodePools"][0]["replicas"] = json!(4);
        s["nodePools"][1]["replicas"] = json!(1);
        s["rack"] = json!({"topologyKey": ZONE});
    };
    let mut fixture = cluster_with_change(topology, |s| {
        more_partitions(s);
        s["rollout"] = json!({"maxUnavailable": 2});
    });
    fixture.kafka_state.placement = Some(Placement(Vec::new()));

    for node in [4, 0] {
        let update = fixture.plan();
        fixture.apply(&update);
        fixture.observed.pods[node] = pod(&fixture.observed.stateful_sets[node].clone(), true);
    }

    for (pod, rack) in fixture.observed.pods.iter_mut().zip(["b", "a", "b", "a"]) {
        let labels = [(names::BROKER, "true"), (ZONE, rack)];
        pod.labels_mut().extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    assert_eq!(written_ids(&fixture.plan()), [0, 1, 3, 4]);
}

#[test]
fn unaffected_brokers_do_not_count_as_canaries() {
    let topology = |s: &mut Value| {
        dedicated_roles(s);
        let mut other = s["nodePools"][0].clone();
        other["name"] = json!("other");
        s["nodePools"].as_array_mut().unwrap().push(other);
        s["rollout"] = json!({"maxUnavailable": 2});
    };
    let mut fixture =
        cluster_with_change(topology, |s| s["nodePools"][0]["config"] = json!({"num.partitions": 7}));
    fixture.kafka_state.placement = Some(Placement(Vec::new()));

    let update = fixture.plan();
    fixture.apply(&update);
    assert_eq!(fixture.plan().restart().unwrap().node, NodeId(0));
    fixture.make_unready(0);
    assert!(!fixture.plan().nodes_to_apply.contains(&NodeId(1)));
}
