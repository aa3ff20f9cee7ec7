//! Restarts of nodes that are not ready.

use super::*;

#[test]
fn restarts_an_unready_node_first() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    fixture.make_unready(2);
    let update = fixture.plan();
    assert_eq!(written_ids(&update), [2]);

    fixture.apply(&update);
    let restart = fixture.plan().restart().unwrap();
    assert!(restart.is_running && !restart.is_ready && restart.node == NodeId(2), "{restart:?}");
}

#[test]
fn restarts_one_node_at_a_time_even_if_none_is_ready() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    (0..3).for_each(|index| fixture.make_unready(index));
    let kafka_state = std::mem::take(&mut fixture.kafka_state);

    for (index, id) in [0, 1, 2].into_iter().enumerate() {
        let update = fixture.plan();
        assert_eq!(update.nodes_to_apply.last(), Some(&NodeId(id)), "{update:?}");
        fixture.apply(&update);
        assert_eq!(fixture.plan().restart().unwrap().node, NodeId(id));
        fixture.make_unready(index);
        assert_eq!(
            (written_ids(&fixture.plan()).len(), fixture.plan().restart()),
            (index + 1, None),
            "the rollout waits"
        );

        let set = fixture.observed.stateful_sets[index].clone();
        fixture.observed.pods[index] = pod(&set, true);
        fixture.kafka_state = kafka_state.clone();
    }
    assert_eq!(fixture.plan().remaining, None);
}

#[test]
fn stops_waiting_for_nodes_that_can_only_become_ready_together() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    (0..3).for_each(|index| fixture.make_unready(index));
    fixture.kafka_state = KafkaState::default();
    let created: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();

    for id in 0..3 {
        fixture.observed.at = created + SignedDuration::from_secs(61);
        let update = fixture.plan();
        assert_eq!(update.nodes_to_apply.last(), Some(&NodeId(id)), "{update:?}");
        fixture.apply(&update);
        let index = usize::try_from(id).unwrap();
        fixture.make_unready(index);
        fixture.observed.pods[index].metadata.creation_timestamp = Some(Time(created));
        fixture.observed.at = created + SignedDuration::from_secs(59);
        assert!(id == 2 || fixture.plan().pending[&NodeId(id + 1)].contains("is not ready"));
    }
    assert_eq!(fixture.plan().remaining, None);
}

#[test]
fn restarts_stuck_voters_without_an_active_controller() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    for index in [1, 2] {
        fixture.make_unready(index);
    }
    let created: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();
    for pod in &mut fixture.observed.pods {
        pod.metadata.creation_timestamp = Some(Time(created));
    }
    fixture.kafka_state.quorum = None;
    fixture.kafka_state.placement.as_mut().unwrap().0[0].isr = vec![0];

    fixture.observed.at = created + SignedDuration::from_secs(59);
    assert!(fixture.plan().nodes_to_apply.is_empty());
    fixture.observed.at = created + SignedDuration::from_secs(61);
    assert_eq!(written_ids(&fixture.plan()), [1]);
}

#[test]
fn crashed_nodes_get_a_spec_change_immediately() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    (0..3).for_each(|index| fixture.crash(index));
    fixture.kafka_state = KafkaState::default();

    let update = fixture.plan();
    assert_eq!(written_ids(&update), [0, 1, 2], "a spec that kept all of them from starting is fixed");
    fixture.apply(&update);
    assert_eq!(fixture.plan().restart().unwrap().pod, "demo-main-0-0");
}

#[test]
fn restarts_stuck_brokers_if_only_controllers_are_ready() {
    let mut fixture = cluster_with_change(dedicated_roles, more_partitions);
    for index in [0, 1] {
        fixture.make_unready(index);
    }
    fixture.kafka_state = KafkaState::default();
    assert_eq!(written_ids(&fixture.plan()), [0]);
}

#[test]
fn restarts_stuck_controllers_if_only_brokers_are_ready() {
    let mut fixture = cluster_with_change(dedicated_roles, more_partitions);
    (2..5).for_each(|index| fixture.make_unready(index));
    fixture.kafka_state.quorum = None;
    let created: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();
    fixture.observed.at = created + SignedDuration::from_secs(61);

    for (index, id) in [(2, 2), (3, 3), (4, 4)] {
        fixture
            .observed
            .pods
            .iter_mut()
            .for_each(|pod| pod.metadata.creation_timestamp = Some(Time(created)));
        let update = fixture.plan();
        assert_eq!(update.nodes_to_apply.last(), Some(&NodeId(id)), "{update:?}");
        fixture.apply(&update);
        fixture.make_unready(index);
    }
}
