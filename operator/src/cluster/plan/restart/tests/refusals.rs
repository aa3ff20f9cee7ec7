//! Rolling restarts while the API server refuses a node's pod or another of its objects.

use super::*;

fn more_memory(spec: &mut Value) {
    spec["resources"] = json!({"requests": {"memory": "2Gi"}});
}

fn planned(fixture: &RolloutFixture) -> RestartPlan {
    plan(&fixture.cluster, &fixture.workload, &fixture.observed, &fixture.kafka_state)
}

#[test]
fn a_node_whose_new_pod_is_refused_is_not_restarting() {
    let mut fixture = cluster_with_change(three_nodes, more_memory);
    fixture.observed.stateful_sets[1] = fixture.workload.nodes[1].stateful_set.clone();
    let pod = fixture.observed.pods.remove(1).name_any();
    assert_eq!(planned(&fixture).restarting, BTreeSet::from([NodeId(1)]));

    fixture.observed.pod_failures.insert(pod, "exceeded quota".to_owned());
    let plan = planned(&fixture);
    assert!(plan.restarting.is_empty() && plan.restarts.is_empty(), "{plan:?}");
}

#[test]
fn a_node_with_a_refused_object_keeps_its_template_while_the_others_go_on() {
    let mut fixture = cluster_with_change(three_nodes, more_memory);
    assert_eq!(planned(&fixture).nodes_to_apply, BTreeSet::from([NodeId(1)]));

    fixture.workload.blocked.insert(NodeId(1), "Service demo-main-1: denied".to_owned());
    let plan = planned(&fixture);
    assert_eq!(plan.nodes_to_apply, BTreeSet::from([NodeId(2)]));
    assert_eq!(plan.pending[&NodeId(1)], "cannot be changed: Service demo-main-1: denied");
}

#[test]
fn a_new_node_with_a_refused_object_is_not_created_and_delays_no_restart() {
    let mut fixture = cluster_with_change(three_nodes, |spec| {
        more_memory(spec);
        spec["nodePools"][0]["replicas"] = json!(4);
    });
    assert_eq!(planned(&fixture).nodes_to_apply, BTreeSet::from([NodeId(3)]));

    let refused = BTreeMap::from([NodeId(1), NodeId(3)].map(|id| (id, "exceeded quota".to_owned())));
    assert!(fixture.workload.block_new_nodes(refused.clone(), &fixture.observed));
    assert!(!fixture.workload.block_new_nodes(refused, &fixture.observed));
    assert_eq!(planned(&fixture).nodes_to_apply, BTreeSet::from([NodeId(1)]));
}
