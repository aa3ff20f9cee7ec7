//! Tests of repairs during a blocked rollout: nodes that have lost an object, or were broken by a change that
//! has been reverted.

use super::*;
use crate::{cluster::observe::last_served, fixtures::TestRng};

fn blocked_change(s: &mut Value) {
    more_partitions(s);
    s["rollout"] = json!({"approval": "manual", "windows": [{"from": "03:00", "to": "03:01"}]});
}

impl RolloutFixture {
    /// The template digest of each node's StatefulSet.
    fn templates(&self) -> BTreeMap<String, String> {
        let sets = self.observed.stateful_sets.iter();
        sets.map(|set| (set.name_any(), set.annotations()[names::TEMPLATE_DIGEST].clone())).collect()
    }

    /// Deletes a node's StatefulSet, and updates the observed state as the next reconciliation would.
    fn delete_stateful_set(&mut self, node: usize) {
        let name = self.cluster.nodes[node].name.clone();
        self.observed.stateful_sets.retain(|set| set.name_any() != name);
        let maps = &self.observed.config_maps;
        let sets = &self.observed.stateful_sets;
        self.observed.deleted_stateful_sets = last_served::deleted_stateful_sets("uid-demo", maps, sets);
    }

    /// The properties file that the current plan writes for the node.
    fn configuration(&self, node: usize) -> String {
        let plan = self.plan();
        let maps = self.workload.config_maps(&plan.nodes_to_apply, &plan.repair, &self.observed);
        let name = &self.cluster.nodes[node].name;
        let map = maps.into_iter().find(|map| map.name_any() == *name).unwrap();
        map.data.unwrap()[names::CONFIG_FILE].clone()
    }
}

#[test]
fn recreates_a_deleted_stateful_set_unchanged_until_the_plan_is_approved() {
    let mut fixture = cluster_with_change(three_nodes, blocked_change);
    let before = fixture.templates();

    fixture.delete_stateful_set(1);
    let plan = fixture.plan();
    assert_eq!(
        (written_ids(&plan), &plan.repair),
        (vec![], &BTreeMap::from([(NodeId(1), RepairSource::Deployed)]))
    );
    assert!(!plan.is_requested && plan.restarts.is_empty(), "{plan:?}");
    fixture.apply(&plan);
    assert_eq!(fixture.templates(), before);

    fixture.delete_stateful_set(1);
    fixture.cluster.approved_plans.insert(fixture.plan().remaining.unwrap().id);
    assert!(fixture.plan().nodes_to_apply.contains(&NodeId(1)), "it is recreated anyway");
}

#[test]
fn recreates_a_deleted_config_map_unchanged() {
    let mut fixture = cluster_with_change(three_nodes, blocked_change);
    fixture.observed.config_maps.remove(1);
    assert!(!fixture.configuration(1).contains("num.partitions=7"));

    fixture.cluster.approved_plans.insert(fixture.plan().remaining.unwrap().id);
    fixture.make_unready(1);
    fixture.crash(1);
    assert!(fixture.configuration(1).contains("num.partitions=7"));
}

#[test]
fn reverting_a_bad_change_restores_the_node_without_the_blocked_change() {
    let mut fixture = cluster_with_change(three_nodes, blocked_change);
    let before = fixture.templates();
    let wrong = super::cluster_with_change(three_nodes, |s| {
        blocked_change(s);
        s["image"] = json!("missing");
    });
    (fixture.observed.stateful_sets[2].metadata.annotations, fixture.observed.stateful_sets[2].spec) = {
        let set = &wrong.workload.nodes[2].stateful_set;
        (set.metadata.annotations.clone(), set.spec.clone())
    };

    let is_snapshot_key = |key: &&str| [names::LAST_READY_TEMPLATE, names::LAST_READY_REVISION].contains(key);
    let snapshot = fixture.observed.config_maps[2].annotations().clone();
    let snapshot = snapshot.into_iter().filter(|(key, _)| is_snapshot_key(&key.as_str()));
    fixture.observed.stateful_sets[2].annotations_mut().extend(snapshot);

    fixture.set_container_state(2, json!({"waiting": {"reason": "ContainerCreating"}}));
    assert!(fixture.plan().repair.is_empty(), "it may still start");

    fixture.set_container_state(2, json!({"waiting": {"reason": "ImagePullBackOff"}}));
    let plan = fixture.plan();
    assert_eq!(
        (written_ids(&plan), &plan.repair),
        (vec![], &BTreeMap::from([(NodeId(2), RepairSource::LastReady)]))
    );

    fixture.apply(&plan);
    assert_eq!(fixture.templates(), before);
    assert!(!fixture.configuration(2).contains("num.partitions=7"));
    let next = fixture.plan();
    assert_eq!((next.restart().unwrap().node, next.repair.len()), (NodeId(2), 0));
}

#[test]
fn a_cluster_that_was_never_ready_is_fixed_without_approval() {
    let mut fixture = cluster_with_change(three_nodes, blocked_change);
    for set in &mut fixture.observed.stateful_sets {
        set.annotations_mut().retain(|key, _| {
            ![names::LAST_READY_TEMPLATE, names::LAST_READY_REVISION].contains(&key.as_str())
        });
    }
    fixture.observed.config_maps.iter_mut().for_each(|map| map.metadata.annotations = None);
    (0..3).for_each(|index| fixture.crash(index));
    fixture.kafka_state = KafkaState::default();
    assert_eq!(written_ids(&fixture.plan()), [0, 1, 2]);
}

#[test]
fn formats_a_replaced_disk_while_the_rollout_is_blocked() {
    let mut fixture = cluster_with_change(three_nodes, blocked_change);
    let before = fixture.templates();

    fixture.cluster.nodes[1].volumes[0].directory.id = ottla_api::ids::Uuid::from_bytes([77; 16]);
    fixture.crash(1);
    let plan = fixture.plan();
    assert_eq!(
        (written_ids(&plan), &plan.repair),
        (vec![], &BTreeMap::from([(NodeId(1), RepairSource::Deployed)]))
    );

    fixture.apply(&plan);
    assert_eq!(fixture.templates(), before);
    assert_eq!(fixture.plan().restart().unwrap().node, NodeId(1));
}

/// Deletes objects and crashes nodes at random while a rollout is blocked. In the end all nodes must be as
/// before, and no ready node may have been stopped.
#[test]
fn repairs_never_apply_the_blocked_change() {
    for seed in 0..10 {
        let mut rng = TestRng::new(seed);
        let mut fixture =
            cluster_with_change(if rng.one_in(2) { three_nodes } else { dedicated_roles }, blocked_change);
        let before = fixture.templates();
        let nodes = fixture.cluster.nodes.len();

        for step in 0..60 {
            let index = rng.below(nodes);
            match rng.below(5) {
                _ if step >= 40 => {}
                0 => fixture.delete_stateful_set(index),
                1 => drop(fixture.observed.config_maps.pop()),
                2 => fixture.crash_if_deployed(index),
                _ => {}
            }

            let plan = fixture.plan();
            assert!(plan.nodes_to_apply.is_empty(), "seed {seed}: {plan:?}");
            assert!(plan.restarts.iter().all(|restart| !restart.is_ready), "seed {seed}: {plan:?}");

            fixture.apply(&plan);
            for index in 0..nodes {
                let set = fixture
                    .observed
                    .stateful_sets
                    .iter()
                    .find(|set| set.name_any() == fixture.cluster.nodes[index].name);
                fixture.observed.pods[index] = pod(&set.unwrap().clone(), true);
            }
        }

        assert_eq!(fixture.templates(), before, "seed {seed}");
        assert_eq!(fixture.observed.config_maps.len(), nodes, "seed {seed}");
    }
}

impl RolloutFixture {
    fn crash_if_deployed(&mut self, index: usize) {
        let name = &self.cluster.nodes[index].name;
        if let Some(set) = self.observed.stateful_sets.iter().find(|set| set.name_any() == *name) {
            self.observed.pods[index] = pod(&set.clone(), false);
            let status = self.observed.pods[index].status.as_mut().unwrap();
            let state = json!({"waiting": {"reason": "CrashLoopBackOff"}});
            status.container_statuses.as_mut().unwrap()[0].state = serde_json::from_value(state).unwrap();
        }
    }
}
