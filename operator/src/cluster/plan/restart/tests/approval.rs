//! Tests of approvals, paused rollouts and the restart annotation.

use super::*;

#[test]
fn a_blocked_rollout_does_not_even_change_a_crashed_node() {
    let mut fixture = cluster_with_change(three_nodes, |s| {
        more_partitions(s);
        s["rollout"] = json!({"approval": "manual"});
    });
    fixture.crash(2);

    let blocked = fixture.plan();
    assert!(blocked.nodes_to_apply.is_empty() && blocked.restart().is_none() && !blocked.is_requested);
    let id = blocked.remaining.unwrap().id;
    let rollout = blocked.rollout.unwrap();
    assert_eq!(rollout.state, RolloutState::Held);
    assert!(rollout.reason.unwrap().ends_with(&format!("ottla.dev/approve={id}")));

    fixture.cluster.approved_plans.insert("another".to_owned());
    assert!(fixture.plan().nodes_to_apply.is_empty());
    fixture.cluster.approved_plans.insert(id);
    assert_eq!(written_ids(&fixture.plan()), [2]);
}

#[test]
fn rolling_back_a_broken_node_needs_no_approval() {
    for rollout in [json!({"approval": "manual"}), json!({"paused": true})] {
        let mut fixture = cluster_with_change(three_nodes, |s| s["rollout"] = rollout.clone());
        let broken = fixture.observed.stateful_sets[2].annotations_mut();
        for key in [names::TEMPLATE_DIGEST, names::SPEC_DIGEST] {
            broken.insert(key.to_owned(), "what broke it".to_owned());
        }
        fixture.observed.pods[2] = pod(&fixture.observed.stateful_sets[2], true);
        assert_eq!(written_ids(&fixture.plan()), [0, 1], "node 2 is still ready");

        fixture.crash(2);
        let rollback = fixture.plan();
        assert_eq!(written_ids(&rollback), [0, 1, 2]);
        fixture.apply(&rollback);
        assert_eq!(fixture.plan().restart().unwrap().node, NodeId(2));
    }
}

#[test]
fn approval_starts_the_restarts_after_an_operator_upgrade() {
    let mut fixture = cluster_with_change(three_nodes, |_| {});
    fixture.simulate_operator_upgrade();
    let plan = fixture.plan();
    assert!(plan.nodes_to_apply.is_empty() && !plan.is_requested && plan.blocker.is_none());
    assert_eq!(plan.rollout.unwrap().state, RolloutState::Held);

    fixture.cluster.approved_plans.insert(plan.remaining.unwrap().id);
    assert_eq!(written_ids(&fixture.plan()), [1]);
}

#[test]
fn an_annotated_pod_restarts_even_if_the_rollout_is_paused() {
    let mut fixture = cluster_with_change(three_nodes, |s| {
        more_partitions(s);
        s["rollout"] = json!({"paused": true});
    });
    assert_eq!(fixture.plan().restart(), None);

    fixture.observed.pods[1].annotations_mut().insert(names::RESTART.into(), "now".into());
    let plan = fixture.plan();
    assert_eq!(plan.restart().unwrap().node, NodeId(1));
    assert!(plan.nodes_to_apply.is_empty(), "the template is unchanged");

    fixture.make_unready(2);
    fixture.observed.pods[1].annotations_mut().insert(names::RESTART.into(), "now".into());
    assert_eq!(fixture.plan().restart(), None, "not while another node is down");
}

#[test]
fn changing_the_restart_annotation_restarts_all_nodes_but_removing_it_does_not() {
    let mut fixture = cluster_with_change(three_nodes, |_| {});
    let annotate = |fixture: &mut RolloutFixture, value: Option<&str>| {
        let mut resource = cluster(three_nodes);
        resource.metadata.annotations = value.map(|v| [(names::RESTART.to_owned(), v.to_owned())].into());
        fixture.cluster = validated(&resource, &fixture.observed).unwrap();
        fixture.workload = workload(&fixture.cluster, &fixture.observed, &Addresses::default());
        fixture.plan()
    };

    assert_eq!(written_ids(&annotate(&mut fixture, Some("monday"))), [1]);

    fixture.observed.stateful_sets.iter_mut().zip(&fixture.workload.nodes).for_each(|(set, node)| {
        let status = set.status.take();
        *set = StatefulSet { status, ..node.stateful_set.clone() };
    });
    for pod in &mut fixture.observed.pods {
        let set = fixture.observed.stateful_sets.iter().find(|s| names::pod(&s.name_any()) == pod.name_any());
        pod.metadata.annotations =
            set.unwrap().spec.as_ref().unwrap().template.metadata.as_ref().unwrap().annotations.clone();
    }

    let after = annotate(&mut fixture, None);
    assert_eq!((written_ids(&after), after.is_requested, after.remaining), (vec![0, 1, 2], false, None));
    assert!(annotate(&mut fixture, Some("tuesday")).is_requested);
}
