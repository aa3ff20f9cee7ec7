use super::*;
use crate::{
    cluster::{
        build::{address::Addresses, workload},
        plan::{
            quorum::{self, VoterChange},
            restart,
        },
        spec::ValidatedCluster,
    },
    fixtures::{cluster, validated},
    kafka::{PartitionPlacement, Placement},
};
use k8s_openapi::api::core::v1::Pod;
use ottla_api::ids::NodeId;
use serde_json::{Value, json};
use std::collections::BTreeSet;

type Pools<'a> = &'a [(&'a str, &'a [&'a str], i32)];

const BOTH: &[&str] = &["broker", "controller"];
const BROKER: &[&str] = &["broker"];
const CONTROLLER: &[&str] = &["controller"];

/// A simulated cluster in which every plan takes effect immediately.
struct FakeCluster {
    cluster: ValidatedCluster,
    observed: Observed,
    kafka_state: KafkaState,
}

fn spec(pools: Pools<'_>) -> impl FnOnce(&mut Value) {
    let volumes = json!({"volumes": [{"id": 0, "size": "1Gi"}]});
    let pool = |(name, roles, replicas): &(&str, &[&str], i32)| json!({"name": name, "roles": roles, "replicas": replicas, "storage": volumes});
    let pools: Value = pools.iter().map(pool).collect();
    move |s| s["nodePools"] = pools
}

fn replica(id: i32) -> QuorumReplica {
    QuorumReplica { id, directory: ottla_api::ids::Uuid::from_bytes([1; 16]), caught_up_ms: 0, fetched_ms: 0 }
}

fn pod(set: &StatefulSet) -> Pod {
    let running = json!([{"name": "broker", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {}}}]);
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": running});
    let template = set.spec.as_ref().unwrap().template.metadata.clone().unwrap();
    let mut pod: Pod = serde_json::from_value(json!({"status": status})).unwrap();
    pod.metadata = template;
    pod.metadata.name = Some(names::pod(&set.name_any()));
    pod.metadata.uid = Some("uid".to_owned());
    pod
}

impl FakeCluster {
    /// All nodes are running, and all controllers are voters.
    fn new(pools: Pools<'_>) -> Self {
        let cluster = validated(&cluster(spec(pools)), &Observed::default()).unwrap();
        let voters: Vec<_> = cluster.controllers().map(|n| replica(n.id.0)).collect();
        let leader = voters.first().map(|v| v.id);
        let quorum = Quorum { leader, voters, observers: Vec::new() };
        let kafka_state = KafkaState {
            quorum: Some(quorum),
            placement: Some(Placement::default()),
            ..KafkaState::default()
        };

        let mut fixture = Self { cluster, observed: Observed::default(), kafka_state };
        fixture.restart();
        fixture
    }

    fn set_pools(&mut self, pools: Pools<'_>) {
        self.cluster = validated(&cluster(spec(pools)), &self.observed).unwrap();
    }

    /// Applies the restart plan, recreates the pods whose template has changed, and returns their nodes'
    /// names.
    fn restart(&mut self) -> Vec<String> {
        let workload = workload(&self.cluster, &self.observed, &Addresses::default());
        let plan = restart::plan(&self.cluster, &workload, &self.observed, &self.kafka_state);

        let mut restarted = Vec::new();
        for node in workload.nodes.into_iter().filter(|n| plan.nodes_to_apply.contains(&n.id)) {
            let set = node.stateful_set;
            let name = names::pod(&node.config_map.name_any());
            let known = self.observed.stateful_sets.iter().position(|s| s.name_any() == set.name_any());
            let before = known.map(|index| self.observed.stateful_sets.remove(index));
            let template = |set: &StatefulSet| set.annotations().get(names::TEMPLATE_DIGEST).cloned();
            if before.as_ref().and_then(template) != template(&set) {
                self.observed.pods.retain(|pod| pod.name_any() != name);
                self.observed.pods.push(pod(&set));
                restarted.push(set.name_any());
            }
            self.observed.stateful_sets.push(set);
        }
        restarted
    }

    /// Applies the next voter change, if any. All other running nodes are observers.
    fn change_voters(&mut self) -> quorum::QuorumPlan {
        let desired_voters: BTreeSet<i32> = self.cluster.controllers().map(|n| n.id.0).collect();
        let quorum = self.kafka_state.quorum.as_mut().unwrap();
        let ids = self.observed.pods.iter().map(|p| p.labels()[names::NODE].parse::<i32>().unwrap());
        let observers = ids.filter(|id| quorum.voters.iter().all(|v| v.id != *id));
        quorum.observers = observers.map(replica).collect();

        let plan = quorum::plan(&desired_voters, &without_broker_observers(quorum, &self.observed));
        match plan {
            quorum::QuorumPlan::Step(VoterChange::Add { id, .. }) => quorum.voters.push(replica(id)),
            quorum::QuorumPlan::Step(VoterChange::Remove { id, .. }) => quorum.voters.retain(|v| v.id != id),
            _ => {}
        }
        quorum.leader = quorum.voters.first().map(|v| v.id);
        plan
    }

    fn voters(&self) -> BTreeSet<i32> {
        self.kafka_state.quorum.iter().flat_map(|q| q.voters.iter().map(|v| v.id)).collect()
    }

    fn has_role(&self, id: i32, role: &str) -> bool {
        let id = id.to_string();
        self.observed.pods.iter().any(|p| p.labels()[names::NODE] == id && p.labels().contains_key(role))
    }
}

/// Every voter runs as a controller at all times, and the number of voters never drops below the initial one.
#[test]
fn voters_move_to_other_nodes_and_are_always_controllers() {
    for (before, after) in [
        (&[("a", BOTH, 3)][..], &[("a", BROKER, 3), ("b", CONTROLLER, 3)][..]),
        (&[("a", BROKER, 3), ("b", CONTROLLER, 3)], &[("a", BOTH, 3), ("b", CONTROLLER, 3)]),
        (&[("a", BROKER, 3), ("b", BOTH, 3)], &[("a", BOTH, 3), ("b", BROKER, 3)]),
        (&[("a", BOTH, 1)], &[("a", BROKER, 1), ("b", CONTROLLER, 1)]),
    ] {
        let mut fixture = FakeCluster::new(before);
        let min_voters = fixture.voters().len();
        fixture.set_pools(after);
        let desired_voters: BTreeSet<i32> = fixture.cluster.controllers().map(|n| n.id.0).collect();

        let mut rounds = 0;
        loop {
            let restarted = fixture.restart();
            assert!(restarted.iter().filter(|name| !name.contains("-b-")).count() <= 1, "{restarted:?}");
            let settled = fixture.change_voters() == quorum::QuorumPlan::UpToDate;
            let voters = fixture.voters();
            assert!(voters.iter().all(|id| fixture.has_role(*id, names::CONTROLLER)), "{voters:?}");
            assert!(voters.len() >= min_voters);
            if settled && restarted.is_empty() {
                break;
            }
            rounds += 1;
            assert!(rounds < 30, "{before:?} to {after:?} does not end: {voters:?}");
        }

        assert_eq!(fixture.voters(), desired_voters);
        for node in &fixture.cluster.nodes {
            assert_eq!(fixture.has_role(node.id.0, names::CONTROLLER), node.is_controller());
        }
    }
}

#[test]
fn a_role_is_kept_until_the_cluster_no_longer_depends_on_it() {
    let mut fixture = FakeCluster::new(&[("a", BOTH, 3), ("b", CONTROLLER, 1)]);
    fixture.set_pools(&[("a", BROKER, 3), ("b", CONTROLLER, 1)]);
    let set = fixture.observed.stateful_sets[0].clone();
    let blocker =
        |fixture: &FakeCluster| removal_blocker(&fixture.cluster.nodes[0], &set, &fixture.kafka_state);

    assert!(blocker(&fixture).unwrap().contains("removed from the voters"));
    fixture.kafka_state.quorum.as_mut().unwrap().voters.remove(0);
    assert_eq!(blocker(&fixture), None);
    fixture.kafka_state.quorum = None;
    assert!(blocker(&fixture).unwrap().contains("until the active controller is known"));

    fixture.set_pools(&[("a", CONTROLLER, 3), ("b", BOTH, 1)]);
    assert_eq!(blocker(&fixture), None);
    let partition = PartitionPlacement { name: "orders-0".into(), replicas: vec![0], isr: vec![0] };
    fixture.kafka_state.placement = Some(Placement(vec![partition]));
    assert!(blocker(&fixture).unwrap().contains("still has a replica of partition orders-0"));
    fixture.kafka_state.placement = None;
    assert!(blocker(&fixture).unwrap().contains("until the operator can confirm"));
}

#[test]
fn a_node_that_must_keep_a_role_keeps_its_template_even_while_it_is_down() {
    let mut fixture = FakeCluster::new(&[("a", BOTH, 3), ("b", CONTROLLER, 1)]);
    fixture.set_pools(&[("a", BROKER, 3), ("b", CONTROLLER, 1)]);
    fixture.observed.pods.clear();

    let workload = workload(&fixture.cluster, &fixture.observed, &Addresses::default());
    let plan = restart::plan(&fixture.cluster, &workload, &fixture.observed, &fixture.kafka_state);
    assert_eq!(
        plan.nodes_to_apply,
        BTreeSet::from([NodeId(3)]),
        "node 3 does not change with the other voters"
    );
    assert!(plan.pending[&NodeId(0)].contains("removed from the voters"), "{plan:?}");
}
