//! The conditions that delay the next restart.

use super::*;

#[test]
fn waits_until_the_previous_node_has_been_ready_for_a_while() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    for settling in [-1, 0, 3] {
        let plan = fixture.plan_after_ready(2, settling);
        assert!(plan.nodes_to_apply.is_empty() && plan.restart().is_none());
        assert!(plan.pending[&NodeId(1)].contains("demo-main-2-0 has been ready for less than"), "{plan:?}");
    }

    for settled in [4, 3600, -3600] {
        assert_eq!(
            written_ids(&fixture.plan_after_ready(2, settled)),
            vec![1],
            "a clock that is far off does not block"
        );
    }
}

#[test]
fn restores_preferred_leaders_before_the_next_restart() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    let mut metadata = Metadata::new(&[(0, None), (1, None), (2, None)]);
    metadata.topic("orders", &[&[2, 0, 1], &[0, 1, 2], &[1, 2, 0]]);
    metadata.set_leader("orders", 0, 1);
    metadata.set_leader("orders", 1, 2);
    fixture.kafka_state.image = Some(Arc::new(metadata.image));

    let settling = fixture.plan_after_ready(2, 3);
    assert!(settling.elections.is_empty() && settling.needs_requeue);

    let plan = fixture.plan_after_ready(2, 4);
    assert_eq!(plan.elections, [("orders".into(), 0)], "the preferred leader of orders-1 has not restarted");
    assert!(plan.needs_requeue && plan.nodes_to_apply.is_empty());
    assert!(plan.pending[&NodeId(1)].contains("partition orders-0 is moving back"), "{plan:?}");
    assert_eq!(fixture.plan_after_ready(2, 299).elections, plan.elections, "catching up may take long");
    let later = fixture.plan_after_ready(2, 300);
    assert!(
        later.elections.is_empty() && !later.needs_requeue && written_ids(&later) == [1],
        "left to Kafka"
    );

    fixture.cluster.config.insert("auto.leader.rebalance.enable".into(), "false".into());
    assert!(fixture.plan_after_ready(2, 4).elections.is_empty());
}

#[test]
fn waits_while_another_replica_is_out_of_sync() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    fixture.kafka_state.placement.as_mut().unwrap().0[0].isr = vec![0, 1];
    let first = fixture.plan();
    assert_eq!(written_ids(&first), [2], "its own restart may fix that");

    fixture.apply(&first);
    fixture.observed.pods[2] = pod(&fixture.observed.stateful_sets[2].clone(), true);
    let plan = fixture.plan();
    assert_eq!(written_ids(&plan), [2]);
    assert!(plan.pending[&NodeId(1)].contains("orders-0"), "{plan:?}");
}

#[test]
fn waits_while_the_placement_or_quorum_is_unknown() {
    for clear in [|a: &mut KafkaState| a.placement = None, |a: &mut KafkaState| a.quorum = None] {
        let mut fixture = cluster_with_change(three_nodes, more_partitions);
        clear(&mut fixture.kafka_state);
        assert!(fixture.plan().nodes_to_apply.is_empty());
    }
}

#[test]
fn does_not_restart_a_voter_that_the_quorum_needs() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    fixture.kafka_state.quorum.as_mut().unwrap().voters[2].caught_up_ms = -1;
    let plan = fixture.plan();
    assert!(plan.nodes_to_apply.is_empty() && plan.pending[&NodeId(1)].contains("controllers"), "{plan:?}");
}

#[test]
fn restarts_one_of_two_controllers_only_if_the_other_has_caught_up() {
    let mut fixture = cluster_with_change(|s| s["nodePools"][0]["replicas"] = json!(2), more_partitions);
    assert_eq!(written_ids(&fixture.plan()), [1]);

    let update = fixture.plan();
    fixture.apply(&update);
    fixture.observed.pods[1] = pod(&fixture.observed.stateful_sets[1], true);
    fixture.kafka_state.quorum.as_mut().unwrap().voters[1].caught_up_ms = -1;
    let plan = fixture.plan();
    assert!(written_ids(&plan) == [1] && plan.pending[&NodeId(0)].contains("controllers"), "{plan:?}");
}

#[test]
fn waits_indefinitely_for_a_readiness_gate() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    let update = fixture.plan();
    fixture.apply(&update);
    fixture.make_unready(1);

    let pod = &mut fixture.observed.pods[1];
    pod.spec = serde_json::from_value(
        json!({"containers": [], "readinessGates": [{"conditionType": "balancer/target"}]}),
    )
    .unwrap();
    let conditions = pod.status.as_mut().unwrap().conditions.as_mut().unwrap();
    conditions[0].last_transition_time = Some(Time("2026-03-01T12:00:00Z".parse().unwrap()));
    conditions.push(serde_json::from_value(json!({"type": "ContainersReady", "status": "True"})).unwrap());
    fixture.observed.at = "2026-03-01T12:30:00Z".parse().unwrap();

    let plan = fixture.plan();
    assert!(plan.restarts.is_empty() && plan.restarting.contains(&NodeId(1)), "{plan:?}");
    assert!(
        plan.pending[&NodeId(2)].contains("demo-main-1-0 is waiting for its readiness gate balancer/target"),
        "{plan:?}"
    );
}

#[test]
fn waits_until_the_statefulset_controller_has_observed_the_template() {
    let mut fixture = cluster_with_change(|_| {}, more_partitions);
    let update = fixture.plan();
    fixture.apply(&update);

    fixture.observed.stateful_sets[0].metadata.generation = Some(2);
    assert_eq!(fixture.plan().restart(), None);
    fixture.observed.stateful_sets[0].status.as_mut().unwrap().observed_generation = Some(2);
    assert!(fixture.plan().restart().is_some());
}

#[test]
fn a_terminating_pod_is_not_deleted_again() {
    let mut fixture = cluster_with_change(|_| {}, more_partitions);
    let update = fixture.plan();
    fixture.apply(&update);
    fixture.observed.pods[0].metadata.deletion_timestamp =
        Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
    assert_eq!(fixture.plan().restart(), None);
}
