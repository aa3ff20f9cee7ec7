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
