//! A paused cluster that is resumed with a changed spec starts all nodes at once.

use super::*;

/// Every node has the new template and is starting.
fn resumed(shape: impl Fn(&mut Value)) -> RolloutFixture {
    let mut fixture = cluster_with_change(shape, more_partitions);
    fixture.observed.pods.clear();
    fixture.apply(&fixture.plan());
    assert!(fixture.plan().restarting.is_empty(), "there are no pods");
    fixture.observed.pods = fixture.observed.stateful_sets.iter().map(|set| pod(set, false)).collect();
    fixture
}

impl RolloutFixture {
    /// Makes the pod at `index` ready, and returns the nodes that count as restarting instead of failed.
    fn restarting_after_ready(&mut self, index: usize) -> Vec<i32> {
        self.observed.pods[index] = pod(&self.observed.stateful_sets[index], true);
        self.plan().restarting.iter().map(|id| id.0).collect()
    }
}

#[test]
fn nodes_that_start_together_are_an_outage() {
    for max_unavailable in [1, 5] {
        let mut fixture = resumed(|spec| {
            three_nodes(spec);
            spec["rollout"] = json!({"maxUnavailable": max_unavailable});
        });

        assert!(fixture.plan().restarting.is_empty(), "no pod is ready");
        assert!(fixture.restarting_after_ready(0).is_empty(), "there is no quorum");
        assert_eq!(fixture.restarting_after_ready(1), [2]);
    }
}

#[test]
fn ready_controllers_without_a_broker_are_an_outage() {
    let mut fixture = resumed(|spec| {
        dedicated_roles(spec);
        spec["rollout"] = json!({"maxUnavailable": 2});
    });
    for controller in 2..5 {
        assert!(fixture.restarting_after_ready(controller).is_empty());
    }
    assert_eq!(fixture.restarting_after_ready(0), [1]);
}

#[test]
fn a_long_running_pod_that_terminates_for_a_restart_is_not_an_outage() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    fixture.apply(&fixture.plan());
    assert_eq!(fixture.plan_after_ready(1, 3600).restart().unwrap().node, NodeId(1));

    let grace_ends = fixture.observed.at + SignedDuration::from_secs(120);
    fixture.observed.pods[1].metadata.deletion_timestamp = Some(Time(grace_ends));
    assert_eq!(fixture.plan().restarting, [NodeId(1)].into());

    fixture.observed.at = grace_ends + SignedDuration::from_secs(60);
    assert!(fixture.plan().restarting.is_empty(), "it is stuck in termination");
}

#[test]
fn nodes_restart_with_new_replication_defaults_after_scaling() {
    let mut fixture = cluster_with_change(|_| {}, three_nodes);
    fixture.apply(&fixture.plan());
    fixture.observed.pods.extend(fixture.observed.stateful_sets[1..].iter().map(|set| pod(set, true)));
    fixture.cluster.reassignment.previous_node_ids = [0, 1, 2].into();
    assert!(
        !fixture.plan().is_requested,
        "an earlier release has scaled it, and an upgrade restarts no node"
    );

    fixture.cluster.replication_defaults.pending = true;
    fixture.cluster.reassignment.status.filling = vec![1, 2];
    assert!(fixture.plan().awaits_scaling && !fixture.plan().is_requested, "replicas move first");

    fixture.cluster.reassignment.status.filling.clear();
    fixture.apply(&fixture.plan());
    assert_eq!(fixture.plan().restart().unwrap().node, NodeId(0));
}

/// A single node that still runs the previous operator release's broker image, with a spec scaled to three.
fn scaled_after_an_upgrade(change: impl Fn(&mut Value)) -> RolloutFixture {
    let mut fixture = cluster_with_change(
        |_| {},
        |spec| {
            three_nodes(spec);
            change(spec);
        },
    );
    fixture.cluster.image = "ottla-broker:2".to_owned();
    fixture.workload = workload(&fixture.cluster, &fixture.observed, &Addresses::default());
    fixture
}

/// Creates the new nodes as a reconciliation would, and returns their images.
fn add_nodes(fixture: &mut RolloutFixture) -> Vec<String> {
    let plan = fixture.plan();
    let no_addresses = Addresses::default();
    if let Some(running) = &plan.running_image {
        let image = (running.image.as_str(), running.is_requested);
        fixture.workload.start_new_nodes_with(image, &fixture.cluster, &fixture.observed, &no_addresses);
    }

    fixture.apply(&plan);
    fixture.observed.pods.extend(fixture.observed.stateful_sets[1..].iter().map(|set| pod(set, true)));
    fixture.workload = workload(&fixture.cluster, &fixture.observed, &no_addresses);
    fixture.cluster.reassignment.previous_node_ids = [0, 1, 2].into();
    fixture.cluster.replication_defaults.pending = true;

    let pods = fixture.observed.stateful_sets[1..].iter().map(|set| set.spec.clone().unwrap().template.spec);
    pods.map(|spec| spec.unwrap().containers[0].image.clone().unwrap()).collect()
}

#[test]
fn scaling_does_not_begin_an_upgrade_that_awaits_approval() {
    let mut fixture = scaled_after_an_upgrade(|_| {});
    assert_eq!(add_nodes(&mut fixture), ["ottla-broker:1"; 2]);

    let plan = fixture.plan();
    assert!(!plan.awaits_scaling && !plan.is_requested && plan.nodes_to_apply.is_empty(), "{plan:?}");
    let remaining = plan.remaining.unwrap();
    assert_eq!(remaining.nodes.len(), 3);

    fixture.cluster.approved_plans.insert(remaining.id);
    assert!(fixture.plan().is_requested && !fixture.plan().nodes_to_apply.is_empty());
}

#[test]
fn new_nodes_use_the_new_image_unless_the_rollout_is_paused() {
    let upgrade = |spec: &mut Value| spec["image"] = json!("ottla-broker:2");
    assert_eq!(add_nodes(&mut scaled_after_an_upgrade(upgrade)), ["ottla-broker:2"; 2]);

    let mut fixture = scaled_after_an_upgrade(upgrade);
    fixture.cluster.rollout.paused = true;
    assert_eq!(add_nodes(&mut fixture), ["ottla-broker:1"; 2]);
    let views = views(&fixture.cluster, &fixture.workload, &fixture.observed);
    assert!(
        views.iter().all(|view| view.change == TemplateChange::Requested),
        "no node needs an approval afterwards"
    );
}
