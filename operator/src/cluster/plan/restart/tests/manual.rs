//! Tests of manual restarts: `kubectl rollout restart`, and how restarts are reported.

use super::*;

fn template_annotations(set: &mut StatefulSet) -> &mut BTreeMap<String, String> {
    set.spec.as_mut().unwrap().template.metadata.as_mut().unwrap().annotations.as_mut().unwrap()
}

impl RolloutFixture {
    fn rollout_restart(&mut self, index: usize, time: &str) {
        let annotations = template_annotations(&mut self.observed.stateful_sets[index]);
        annotations.insert(names::RESTARTED_AT.into(), time.into());
    }

    fn recreate_pod(&mut self, index: usize) {
        self.observed.pods[index] = pod(&self.observed.stateful_sets[index], true);
    }

    fn render(&mut self) {
        self.workload = workload(&self.cluster, &self.observed, &Addresses::default());
    }
}

#[test]
fn kubectl_rollout_restart_restarts_that_node_once_when_it_is_safe() {
    let mut fixture = cluster_with_change(three_nodes, |spec| spec["rollout"] = json!({"paused": true}));
    fixture.rollout_restart(1, "monday");
    fixture.make_unready(2);
    let plan = fixture.plan();
    assert_eq!(plan.restart(), None, "another node is down");
    assert!(plan.pending[&NodeId(1)].contains("as requested by kubectl rollout restart; waiting"));

    fixture.recreate_pod(2);
    assert_eq!(fixture.plan().restart().unwrap().node, NodeId(1));

    fixture.recreate_pod(1);
    assert_eq!(fixture.plan().remaining, None);

    fixture.rollout_restart(1, "tuesday");
    assert_eq!(fixture.plan().restart().unwrap().node, NodeId(1));
}

#[test]
fn a_repair_does_not_bring_back_an_earlier_request() {
    let mut fixture = cluster_with_change(three_nodes, |_| {});
    fixture.rollout_restart(1, "monday");
    fixture.observed.stateful_sets[1].annotations_mut().remove(names::LAST_READY_REVISION);
    fixture.observed.config_maps[1].annotations_mut().remove(names::LAST_READY_REVISION);
    fixture.render();

    let repairs = [(NodeId(1), RepairSource::Deployed)].into();
    let (mut set, _) =
        fixture.workload.repaired_sets(&fixture.cluster, &repairs, &fixture.observed).remove(0);
    assert_eq!(template_annotations(&mut set).get(names::RESTARTED_AT), None);
    assert_eq!(set.annotations()[names::IGNORED_RESTART], "");
}

#[test]
fn a_stateful_set_gets_the_default_container_without_a_plan_and_keeps_its_ignored_restart() {
    let mut fixture = cluster_with_change(three_nodes, |_| {});
    for index in 0..3 {
        let set = &mut fixture.observed.stateful_sets[index];
        set.annotations_mut().insert(names::IGNORED_RESTART.into(), "last year".into());
        template_annotations(set).remove(names::DEFAULT_CONTAINER);
        fixture.recreate_pod(index);
        fixture.rollout_restart(index, "last year");
    }
    fixture.render();

    let plan = fixture.plan();
    assert_eq!((written_ids(&plan), plan.restart(), plan.remaining), (vec![0, 1, 2], None, None));
    let set = &mut fixture.workload.nodes[0].stateful_set;
    assert_eq!(template_annotations(set)[names::DEFAULT_CONTAINER], "broker");
    assert_eq!(set.annotations()[names::IGNORED_RESTART], "last year");
}

#[test]
fn the_spec_can_name_another_default_container() {
    let mut fixture = cluster_with_change(three_nodes, |spec| {
        spec["pods"] = json!({"metadata": {"annotations": {names::DEFAULT_CONTAINER: "sidecar"}}});
    });
    let set = &mut fixture.workload.nodes[0].stateful_set;
    assert_eq!(template_annotations(set)[names::DEFAULT_CONTAINER], "sidecar");
}

#[test]
fn a_manual_restart_is_reported_as_such_until_all_nodes_are_ready() {
    let mut fixture = cluster_with_change(three_nodes, |_| {});
    let mut resource = cluster(three_nodes);
    resource.annotations_mut().insert(names::RESTART.into(), "monday".into());
    fixture.cluster = validated(&resource, &fixture.observed).unwrap();
    fixture.render();

    for index in [1, 2, 0] {
        // The first plan writes the template, and the second deletes the pod.
        for _ in 0..2 {
            let plan = fixture.plan();
            for message in plan.pending.values() {
                assert!(message.ends_with("as requested by the cluster's annotation ottla.dev/restart"));
            }
            assert_eq!(plan.remaining.as_ref().unwrap().nodes.last().unwrap().changes[0], "manual restart");
            assert_eq!(plan.completed_restart, None);
            fixture.apply(&plan);
        }

        fixture.make_unready(index);
        assert_eq!(fixture.plan().completed_restart, None);
        fixture.recreate_pod(index);
    }
    assert_eq!(fixture.plan().completed_restart.as_deref(), Some("monday"));
}
