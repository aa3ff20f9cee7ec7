use super::*;
use crate::{
    cluster::{
        build::{address::Addresses, workload},
        plan::reassignment::world::FakeCluster as Metadata,
    },
    fixtures::{cluster, validated},
    kafka::{PartitionPlacement, Placement, Quorum, quorum::QuorumReplica},
};
use jiff::SignedDuration;
use k8s_openapi::{
    api::{apps::v1::StatefulSet, core::v1::Pod},
    apimachinery::pkg::apis::meta::v1::Time,
};
use serde_json::{Value, json};
use std::sync::Arc;

mod approval;
mod drain;
mod manual;
mod mistakes;
mod parallel_restarts;
mod proptests;
mod refusals;
mod repair;
mod resume;
mod unready_nodes;
mod waiting;

/// A cluster's spec, rendered workload, observed objects and Kafka state.
struct RolloutFixture {
    cluster: ValidatedCluster,
    workload: Workload,
    observed: Observed,
    kafka_state: KafkaState,
}

fn three_nodes(s: &mut Value) {
    s["nodePools"][0]["replicas"] = json!(3);
}

/// Brokers 0 and 1, controllers 2, 3 and 4.
fn dedicated_roles(s: &mut Value) {
    let mut controllers = s["nodePools"][0].clone();
    s["nodePools"][0]["roles"] = json!(["broker"]);
    s["nodePools"][0]["replicas"] = json!(2);
    controllers["name"] = json!("quorum");
    controllers["roles"] = json!(["controller"]);
    controllers["replicas"] = json!(3);
    s["nodePools"].as_array_mut().unwrap().push(controllers);
}

/// A healthy cluster that runs the spec `before` and has just been changed by `after`. The first controller
/// is the leader.
fn cluster_with_change(before: impl Fn(&mut Value), after: impl Fn(&mut Value)) -> RolloutFixture {
    let old = validated(&cluster(&before), &Observed::default()).unwrap();
    let rendered = workload(&old, &Observed::default(), &Addresses::default());
    let mut observed = Observed::default();
    for node in rendered.nodes {
        let mut set = node.stateful_set;
        set.metadata.generation = Some(1);
        set.status = Some(serde_json::from_value(json!({"observedGeneration": 1, "replicas": 1})).unwrap());
        observed.pods.push(pod(&set, true));
        observed.stateful_sets.push(set);
        observed.config_maps.push(node.config_map);
    }
    record_snapshots(&old, &mut observed);

    let mut new = cluster(|s| {
        before(s);
        after(s);
    });
    // Fill in `status.nodes`. Without it, the operator assumes that the resource was restored from a backup.
    let nodes = old
        .nodes
        .iter()
        .map(|node| json!({"id": node.id.0, "name": node.name, "pool": node.pool, "ready": true}));
    new.status.get_or_insert_default().nodes = serde_json::from_value(nodes.collect()).unwrap();
    let cluster = validated(&new, &observed).unwrap();
    let workload = workload(&cluster, &observed, &Addresses::default());

    let voters: Vec<_> = cluster.controllers().map(|n| replica(n.id.0)).collect();
    let quorum = Quorum { leader: voters.first().map(|v| v.id), voters, observers: Vec::new() };
    let brokers: Vec<_> = cluster.brokers().map(|n| n.id.0).collect();
    let partition = PartitionPlacement { name: "orders-0".into(), replicas: brokers.clone(), isr: brokers };
    let kafka_state = KafkaState {
        quorum: Some(quorum),
        placement: Some(Placement(vec![partition])),
        ..KafkaState::default()
    };
    RolloutFixture { cluster, workload, observed, kafka_state }
}

/// Records each ready node's template and config as its last known good revision.
fn record_snapshots(cluster: &ValidatedCluster, observed: &mut Observed) {
    let is_recorded = |set: &StatefulSet| {
        set.annotations().get(names::LAST_READY_TEMPLATE) == set.annotations().get(names::TEMPLATE_DIGEST)
    };
    if observed.stateful_sets.iter().all(is_recorded) {
        return;
    }

    for node in workload(cluster, observed, &Addresses::default()).nodes {
        let name = node.stateful_set.name_any();
        let snapshot = node.stateful_set.annotations().iter().filter(|(key, _)| {
            [names::LAST_READY_TEMPLATE, names::LAST_READY_REVISION].contains(&key.as_str())
        });
        let snapshot: Vec<_> = snapshot.map(|(key, value)| (key.clone(), value.clone())).collect();
        let set = observed.stateful_sets.iter_mut().find(|set| set.name_any() == name);
        if let Some(set) = set {
            set.annotations_mut().extend(snapshot.clone());
        }
        let map = observed.config_maps.iter_mut().find(|map| map.name_any() == name);
        if let Some(map) = map {
            map.annotations_mut().extend(snapshot);
        }
    }
}

fn replica(id: i32) -> QuorumReplica {
    QuorumReplica { id, directory: ottla_api::ids::Uuid::from_bytes([1; 16]), caught_up_ms: 0, fetched_ms: 0 }
}

fn pod(set: &StatefulSet, ready: bool) -> Pod {
    let name = names::pod(&set.name_any());
    let template = set.spec.as_ref().unwrap().template.metadata.as_ref().unwrap();
    let mut annotations = template.annotations.clone().unwrap();
    annotations.insert(names::TEMPLATE_DIGEST.to_owned(), set.annotations()[names::TEMPLATE_DIGEST].clone());
    let ready = if ready { "True" } else { "False" };
    serde_json::from_value(json!({
        "metadata": {"uid": format!("uid-{name}"), "name": name, "annotations": annotations},
        "status": {
            "conditions": [{"type": "Ready", "status": ready}],
            "containerStatuses": [{
                "name": names::BROKER_CONTAINER, "image": "", "imageID": "", "ready": ready == "True", "restartCount": 0,
                "state": {"running": {}}
            }],
        }
    }))
    .unwrap()
}

fn more_partitions(s: &mut Value) {
    s["config"]["num.partitions"] = json!(7);
}

impl RolloutFixture {
    fn plan(&self) -> RestartPlan {
        plan(&self.cluster, &self.workload, &self.observed, &self.kafka_state)
    }

    /// Applies the plan's writes, as already observed by the StatefulSet controller.
    fn apply(&mut self, plan: &RestartPlan) {
        let chosen = self.workload.nodes.iter().filter(|n| plan.nodes_to_apply.contains(&n.id));
        let chosen = chosen.map(|node| node.stateful_set.clone());
        let repaired = self.workload.repaired_sets(&self.cluster, &plan.repair, &self.observed);
        let repaired = repaired.into_iter().map(|(set, _)| set);
        for new in chosen.chain(repaired).collect::<Vec<_>>() {
            let sets = &mut self.observed.stateful_sets;
            match sets.iter_mut().find(|set| set.name_any() == new.name_any()) {
                Some(set) => (set.metadata.annotations, set.spec) = (new.metadata.annotations, new.spec),
                None => sets.push(new),
            }
        }

        self.observed.config_maps =
            self.workload.config_maps(&plan.nodes_to_apply, &plan.repair, &self.observed);
        self.observed.deleted_stateful_sets.clear();
        record_snapshots(&self.cluster, &mut self.observed);
    }

    /// Plans at this many seconds after the pod became ready.
    fn plan_after_ready(&mut self, index: usize, seconds: i64) -> RestartPlan {
        let ready_at: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();
        let status = self.observed.pods[index].status.as_mut().unwrap();
        status.conditions.as_mut().unwrap()[0].last_transition_time = Some(Time(ready_at));
        self.observed.at = ready_at + SignedDuration::from_secs(seconds);
        self.plan()
    }

    fn simulate_operator_upgrade(&mut self) {
        let sets = &mut self.observed.stateful_sets;
        let pods = &mut self.observed.pods;
        let sets = sets.iter_mut().map(ResourceExt::annotations_mut);
        for annotations in sets.chain(pods.iter_mut().map(ResourceExt::annotations_mut)) {
            annotations.insert(names::TEMPLATE_DIGEST.into(), "as before".into());
            annotations.insert(names::CONTENT_DIGEST.into(), "as before".into());
        }
    }

    fn make_unready(&mut self, index: usize) {
        let set = self.observed.stateful_sets[index].clone();
        self.observed.pods[index] = pod(&set, false);
    }

    /// Puts the pod into `CrashLoopBackOff`.
    fn crash(&mut self, index: usize) {
        self.set_container_state(index, json!({"waiting": {"reason": "CrashLoopBackOff"}}));
    }

    fn set_container_state(&mut self, index: usize, state: Value) {
        self.make_unready(index);
        let status = self.observed.pods[index].status.as_mut().unwrap();
        let containers = status.container_statuses.as_mut().unwrap();
        containers[0].state = serde_json::from_value(state).unwrap();
    }
}

impl RestartPlan {
    /// The planned restart, of which there must be at most one.
    fn restart(&self) -> Option<Restart> {
        assert!(self.restarts.len() <= 1, "{:?}", self.restarts);
        self.restarts.first().cloned()
    }
}

fn written_ids(plan: &RestartPlan) -> Vec<i32> {
    plan.nodes_to_apply.iter().map(|id| id.0).collect()
}

#[test]
fn an_unchanged_cluster_is_left_alone() {
    let plan = cluster_with_change(three_nodes, |_| {}).plan();
    assert_eq!((written_ids(&plan), plan.restart(), plan.pending.len()), (vec![0, 1, 2], None, 0));
}

#[test]
fn restarts_one_node_at_a_time_and_the_active_controller_last() {
    for (topology, order) in
        [(three_nodes as fn(&mut Value), vec![1, 2, 0]), (dedicated_roles, vec![3, 4, 2, 0, 1])]
    {
        let mut fixture = cluster_with_change(topology, more_partitions);
        let mut restarted = Vec::new();
        for _ in 0..order.len() {
            let update = fixture.plan();
            assert_eq!(update.restart(), None, "first the template, then the pod");
            fixture.apply(&update);

            let restart = fixture.plan().restart().expect("an updated node restarts");
            let index = fixture.observed.pods.iter().position(|p| p.name_any() == restart.pod).unwrap();
            assert_eq!(restart.uid, format!("uid-{}", restart.pod));
            restarted.push(fixture.cluster.nodes[index].id.0);

            // No other node restarts until this one is ready again.
            let set = fixture.observed.stateful_sets[index].clone();
            fixture.observed.pods[index] = pod(&set, false);
            let meanwhile = fixture.plan();
            assert_eq!(meanwhile.restart(), None);
            assert_eq!(meanwhile.restarting, BTreeSet::from([restart.node]), "this is not an outage");
            assert!(meanwhile.nodes_to_apply.len() <= restarted.len(), "{:?}", meanwhile.nodes_to_apply);
            fixture.observed.pods[index] = pod(&set, true);
        }

        assert_eq!(restarted, order);
        assert_eq!(fixture.plan().pending.len(), 0);
    }
}

#[test]
fn reports_the_waiting_node_and_the_reason() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    let update = fixture.plan();
    fixture.apply(&update);
    fixture.make_unready(1);

    let plan = fixture.plan();
    assert!(plan.is_requested && plan.restart().is_none() && written_ids(&plan) == [1]);
    assert_eq!(plan.pending.len(), 2);
    let why = "pod demo-main-1-0 is not ready";
    assert!(plan.pending[&NodeId(2)].contains(why), "{plan:?}");
    let rollout = RolloutStatus { state: RolloutState::Waiting, node: Some(2), reason: Some(why.to_owned()) };
    assert_eq!(plan.rollout, Some(rollout));
}

#[test]
fn a_skipped_node_does_not_block_the_others() {
    let wait = |s: &mut Value| {
        more_partitions(s);
        s["rollout"] = json!({"unprotected": "wait"});
    };
    let mut fixture = cluster_with_change(three_nodes, wait);
    let mut metadata = Metadata::new(&[(0, None), (1, None), (2, None)]);
    metadata.topic("audit", &[&[1]]);
    fixture.kafka_state.image = Some(Arc::new(metadata.image));

    for id in [2, 0] {
        let update = fixture.plan();
        assert!(update.is_requested && update.nodes_to_apply.contains(&NodeId(id)), "{update:?}");
        fixture.apply(&update);
        let index = usize::try_from(id).unwrap();
        fixture.observed.pods[index] = pod(&fixture.observed.stateful_sets[index].clone(), true);
    }

    let rest = fixture.plan();
    assert!(!rest.is_requested && !rest.nodes_to_apply.contains(&NodeId(1)));
    let expected = "is not being restarted: partition audit-0 would drop below min.insync.replicas without \
        this node, and spec.rollout.unprotected is set to wait";
    assert_eq!(rest.pending[&NodeId(1)], expected);
    assert_eq!(rest.rollout.unwrap().state, RolloutState::Held);
}

#[test]
fn the_plan_lists_the_order_changes_and_risks() {
    let mut fixture = cluster_with_change(dedicated_roles, more_partitions);
    let plan = fixture.plan().remaining.unwrap();
    let order: Vec<_> = plan.nodes.iter().map(|planned| planned.node).collect();
    assert_eq!(order, [3, 4, 2, 0, 1]);
    assert_eq!(plan.nodes[0].changes, ["config num.partitions"]);
    assert_eq!(plan.nodes[0].at_risk, None);

    fixture.kafka_state.quorum.as_mut().unwrap().voters.truncate(2);
    let risk = fixture.plan().remaining.unwrap().nodes[1].at_risk.clone();
    assert_eq!(risk, None, "4 does not vote");
    let risk = fixture.plan().remaining.unwrap().nodes[0].at_risk.clone();
    assert!(risk.unwrap().contains("no majority"));
}

#[test]
fn the_plan_id_is_stable_during_a_rollout_and_depends_on_the_spec() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    let id = |fixture: &RolloutFixture| fixture.plan().remaining.unwrap().id;
    let first = id(&fixture);

    let update = fixture.plan();
    fixture.apply(&update);
    assert_eq!(id(&fixture), first);
    assert_ne!(
        id(&crate::cluster::plan::restart::tests::cluster_with_change(three_nodes, |s| s["image"] =
            json!("another"))),
        first
    );
}

#[test]
fn a_pending_restart_picks_up_the_newest_spec_or_is_canceled() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    let update = fixture.plan();
    fixture.apply(&update);

    let change_spec = |fixture: &mut RolloutFixture, change: fn(&mut Value)| {
        let resource = cluster(|s| {
            three_nodes(s);
            change(s);
        });
        fixture.cluster = validated(&resource, &fixture.observed).unwrap();
        fixture.workload = workload(&fixture.cluster, &fixture.observed, &Addresses::default());
        fixture.plan()
    };

    let again = change_spec(&mut fixture, |s| s["image"] = json!("ottla-broker:2"));
    assert_eq!((written_ids(&again), again.restart()), (vec![1], None), "the template first");

    let reverted = change_spec(&mut fixture, |_| {});
    fixture.apply(&reverted);
    assert_eq!((written_ids(&reverted), reverted.restart()), (vec![0, 1, 2], None));
    assert_eq!(fixture.plan().remaining, None, "no node had to restart");
}

#[test]
fn a_broker_that_is_killed_during_another_restart_keeps_its_template() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions);
    let first = fixture.plan();
    fixture.apply(&first);
    fixture.make_unready(1);

    fixture.crash(2);
    assert!(fixture.plan().nodes_to_apply.contains(&NodeId(2)), "it does not come up by itself");
    fixture.set_container_state(2, json!({"terminated": {"exitCode": 137}}));
    assert!(!fixture.plan().nodes_to_apply.contains(&NodeId(2)));
}

#[test]
fn a_single_node_restarts_without_availability_checks() {
    let mut fixture = cluster_with_change(|_| {}, more_partitions);
    fixture.kafka_state = KafkaState::default();
    fixture.make_unready(0);

    let update = fixture.plan();
    assert_eq!(written_ids(&update), [0]);
    fixture.apply(&update);
    assert_eq!(fixture.plan().restart().unwrap().pod, "demo-main-0-0");
}

#[test]
fn scaling_up_creates_new_nodes_without_restarting_existing_ones() {
    let fixture = cluster_with_change(|_| {}, three_nodes);
    let plan = fixture.plan();
    assert_eq!(written_ids(&plan), [1, 2], "updating node 0 with the new nodes can wait");
    assert!(!plan.is_requested && plan.pending[&NodeId(0)].contains("number of nodes"), "{plan:?}");
}

#[test]
fn adding_a_pool_restarts_no_node() {
    let fixture = cluster_with_change(three_nodes, |s| {
        let mut other = s["nodePools"][0].clone();
        other["name"] = json!("other");
        other["roles"] = json!(["broker"]);
        s["nodePools"].as_array_mut().unwrap().push(other);
    });
    assert!(!fixture.plan().is_requested);
}

#[test]
fn an_operator_upgrade_alone_restarts_no_node() {
    let mut fixture = cluster_with_change(three_nodes, |_| {});
    fixture.simulate_operator_upgrade();
    let waiting = fixture.plan();
    assert!(waiting.nodes_to_apply.is_empty() && waiting.restart().is_none() && !waiting.is_requested);
    assert_eq!(waiting.pending.len(), 3);

    fixture.observed.stateful_sets[1].annotations_mut().insert(names::SPEC_DIGEST.into(), "another".into());
    assert_eq!(written_ids(&fixture.plan()), [1]);
}

#[test]
fn an_address_change_restarts_no_node() {
    for (field, value) in [
        ("advertised", json!([{"node": 1, "host": "kafka-1.example", "port": 443}])),
        ("nodePort", json!(32_000)),
        ("preferredAddressTypes", json!(["ExternalIP"])),
        ("metadata", json!({"annotations": {"a": "b"}})),
    ] {
        let fixture = cluster_with_change(three_nodes, |s| s["listeners"][1][field] = value.clone());
        let plan = plan(&fixture.cluster, &fixture.workload, &fixture.observed, &fixture.kafka_state);
        assert_eq!((plan.restart(), plan.is_requested), (None, false), "{field}");
        assert!(plan.pending.is_empty() && plan.nodes_to_apply.len() == 3, "{field}");
    }
}
