//! Property tests of rollouts on random clusters, with crashing and lagging nodes, drains, unresponsive
//! brokers, repeated spec changes and operator crashes. Stopping a node must always be safe. Once the faults
//! end, every node must reach the latest spec with at most one restart.

use super::{
    drain::{make_unschedulable, scheduled_on},
    *,
};
use crate::{
    cluster::{build::pdb, observe::pod::is_ready},
    fixtures::TestRng,
    kube_nodes::KubeNodes,
};
use k8s_openapi::api::core::v1::Pod;

/// The specs that the user switches between.
const SPECS: [fn(&mut Value); 3] = [|_| {}, more_partitions, |s| s["image"] = json!("ottla-broker:2")];
/// Pods are placed on them round-robin, and bound to them by their volumes.
const KUBE_NODES: [&str; 3] = ["a", "b", "c"];
/// The number of reconciliations with faults.
const FAULTY_ROUNDS: usize = 60;

struct Simulation {
    fixture: RolloutFixture,
    /// Each spec, validated and rendered.
    specs: Vec<(ValidatedCluster, Workload)>,
    /// The replicas of each partition.
    replicas: Vec<Vec<i32>>,
    /// Ready nodes whose replicas are lagging.
    lagging_nodes: BTreeSet<i32>,
}

impl Simulation {
    fn new(rng: &mut TestRng) -> Self {
        let nodes = 1 + rng.below(5);
        let controllers = rng.below(4);
        let topology = |s: &mut Value| {
            s["nodePools"][0]["replicas"] = json!(nodes);
            if controllers > 0 {
                let mut quorum = s["nodePools"][0].clone();
                s["nodePools"][0]["roles"] = json!(["broker"]);
                quorum["name"] = json!("quorum");
                quorum["roles"] = json!(["controller"]);
                quorum["replicas"] = json!(controllers);
                s["nodePools"].as_array_mut().unwrap().push(quorum);
            }
        };
        let fixture = cluster_with_change(topology, |_| {});

        let max_unavailable = 1 + rng.below(3);
        let specs = SPECS.map(|change| {
            let resource = cluster(|s| {
                topology(s);
                change(s);
                s["rollout"] = json!({"maxUnavailable": max_unavailable});
            });
            let validated = validated(&resource, &fixture.observed).unwrap();
            let rendered = workload(&validated, &fixture.observed, &Addresses::default());
            (validated, rendered)
        });

        let brokers: Vec<i32> = fixture.cluster.brokers().map(|n| n.id.0).collect();
        let replicas = (0..8).map(|_| {
            let first = rng.below(brokers.len());
            let factor = 1 + rng.below(brokers.len().min(3));
            (0..factor).map(|n| brokers[(first + n) % brokers.len()]).collect()
        });
        let replicas = replicas.collect();

        let mut simulation = Self { fixture, specs: specs.into(), replicas, lagging_nodes: BTreeSet::new() };
        for index in 0..simulation.fixture.cluster.nodes.len() {
            simulation.fixture.bind_volume(index, kube_node(index));
            simulation.fixture.observed.pods[index].spec = scheduled_on(kube_node(index));
        }
        simulation.drain(&[]);
        simulation
    }

    fn set_spec(&mut self, spec: usize) {
        (self.fixture.cluster, self.fixture.workload) = self.specs[spec].clone();
    }

    fn id(&self, index: usize) -> i32 {
        self.fixture.cluster.nodes[index].id.0
    }

    /// Whether the node at `index` is ready and in sync.
    fn is_healthy(&self, index: usize) -> bool {
        is_ready(&self.fixture.observed.pods[index]) && !self.lagging_nodes.contains(&self.id(index))
    }

    fn healthy_nodes(&self) -> BTreeSet<i32> {
        (0..self.fixture.cluster.nodes.len()).filter(|i| self.is_healthy(*i)).map(|i| self.id(i)).collect()
    }

    /// Drains these Kubernetes nodes and uncordons all others.
    fn drain(&mut self, kube_nodes: &[&str]) {
        self.fixture.observed.kube_nodes = Some(KubeNodes::draining(kube_nodes));
    }

    fn is_draining(&self, index: usize) -> bool {
        self.fixture.observed.kube_nodes.as_ref().is_some_and(|all| all.is_draining(kube_node(index)))
    }

    /// Simulates one eviction request of `kubectl drain`. A PDB blocks it only for a ready pod.
    fn evict(&mut self, rng: &mut TestRng) {
        let index = rng.below(self.fixture.cluster.nodes.len());
        let is_draining = self.is_draining(index);
        let observed = &mut self.fixture.observed;
        let name = &self.fixture.cluster.nodes[index].name;
        let is_evictable =
            observed.pdbs.iter().any(|budget| budget.name_any() == *name && pdb::allows_eviction(budget));

        let pod = &mut observed.pods[index];
        let is_scheduled = pod.spec.is_some() && pod.metadata.deletion_timestamp.is_none();
        if is_draining && is_scheduled && (is_evictable || !is_ready(pod)) {
            pod.metadata.deletion_timestamp = Some(Time(observed.at));
        }
    }

    /// Recreates the pod, which is unschedulable if its Kubernetes node is being drained.
    fn recreate_pod(&mut self, index: usize) {
        let mut new = pod(&self.fixture.observed.stateful_sets[index], false);
        new.metadata.creation_timestamp = Some(Time(self.fixture.observed.at));
        if self.is_draining(index) {
            make_unschedulable(&mut new);
        } else {
            new.spec = scheduled_on(kube_node(index));
        }
        self.fixture.observed.pods[index] = new;
    }

    /// The state that Kafka would report now.
    fn kafka_state(&self) -> KafkaState {
        let healthy = self.healthy_nodes();
        let controllers = self.fixture.cluster.controllers().map(|n| n.id.0);
        let voters: Vec<_> = controllers
            .map(|id| QuorumReplica {
                caught_up_ms: if healthy.contains(&id) { 0 } else { -1 },
                ..replica(id)
            })
            .collect();
        let leader = voters.iter().find(|v| v.caught_up_ms == 0).map(|v| v.id);

        let partitions = self.replicas.iter().enumerate().map(|(index, replicas)| PartitionPlacement {
            name: format!("orders-{index}"),
            replicas: replicas.clone(),
            isr: replicas.iter().copied().filter(|id| healthy.contains(id)).collect(),
        });
        let placement = Some(Placement(partitions.collect()));
        KafkaState { quorum: Some(Quorum { leader, voters, observers: Vec::new() }), placement, image: None }
    }

    /// Advances a random node: it is recreated, becomes ready, catches up or fails.
    fn step_node(&mut self, rng: &mut TestRng, has_faults: bool) {
        let index = rng.below(self.fixture.cluster.nodes.len());
        let id = self.id(index);
        let set = self.fixture.observed.stateful_sets[index].clone();
        let is_draining = self.is_draining(index);
        let current = &mut self.fixture.observed.pods[index];

        if current.metadata.deletion_timestamp.is_some() || (current.spec.is_none() && !is_draining) {
            self.recreate_pod(index);
        } else if current.spec.is_none() {
            // The pod is still unschedulable.
        } else if !is_ready(current) {
            current.status = pod(&set, true).status;
            let conditions = current.status.as_mut().unwrap().conditions.as_mut().unwrap();
            conditions[0].last_transition_time = Some(Time(self.fixture.observed.at));
        } else if !self.lagging_nodes.remove(&id) && has_faults {
            match rng.below(4) {
                0 => {
                    let before = current.clone();
                    self.fixture.crash(index);
                    let after = &mut self.fixture.observed.pods[index];
                    (after.metadata, after.spec) = (before.metadata, before.spec);
                }
                1 => drop(self.lagging_nodes.insert(id)),
                _ => {}
            }
        }
    }

    /// Runs one reconciliation and returns the restarted nodes.
    fn reconcile(&mut self, rng: &mut TestRng, has_faults: bool) -> Vec<i32> {
        let mut fails = |odds| has_faults && rng.one_in(odds);
        self.fixture.observed.at += SignedDuration::from_secs(2);
        self.fixture.kafka_state = if fails(6) { KafkaState::default() } else { self.kafka_state() };

        let plan = self.fixture.plan();
        plan.evictable.iter().for_each(|id| self.assert_safe_to_stop(id.0));
        if fails(8) {
            return Vec::new();
        }

        self.fixture.apply(&plan);
        let budgets = pdb::build(&self.fixture.cluster, &self.fixture.observed, &plan.evictable);
        let started_restarts = plan.restarts.iter().take_while(|_| !fails(8));
        let restarted = started_restarts.map(|restart| self.stop(restart)).collect();
        self.fixture.observed.pdbs = budgets;
        restarted
    }

    fn stop(&mut self, restart: &Restart) -> i32 {
        if restart.is_ready {
            self.assert_safe_restart(restart);
        }

        let pods = &mut self.fixture.observed.pods;
        let deleted = pods.iter_mut().find(|pod| pod.name_any() == restart.pod).unwrap();
        deleted.metadata.deletion_timestamp = Some(Time(self.fixture.observed.at));
        restart.node.0
    }

    /// Asserts that the restart respects `maxUnavailable`, and that no other ready node can be evicted
    /// meanwhile.
    fn assert_safe_restart(&self, restart: &Restart) {
        let id = restart.node.0;
        let observed = &self.fixture.observed;
        let down = observed.pods.iter().filter(|pod| !is_ready(pod)).count();
        assert!(down < self.fixture.cluster.rollout.max_concurrent_restarts(), "{id} stops, {down} are down");

        let nodes = self.fixture.cluster.nodes.iter().zip(&observed.pods);
        let mut others = nodes.filter(|(node, pod)| node.id != restart.node && is_ready(pod));
        let is_evictable = |name: &str| {
            observed.pdbs.iter().any(|budget| budget.name_any() == name && pdb::allows_eviction(budget))
        };
        assert!(!others.any(|(node, _)| is_evictable(&node.name)), "{id} stops, another one may be evicted");
        self.assert_safe_to_stop(id);
    }

    /// Asserts that the partitions and the quorum stay available without this node.
    fn assert_safe_to_stop(&self, id: i32) {
        let healthy = self.healthy_nodes();
        let are_healthy = |others: &mut dyn Iterator<Item = i32>| {
            others.filter(|other| *other != id).all(|other| healthy.contains(&other))
        };
        for replicas in self.replicas.iter().filter(|replicas| replicas.contains(&id)) {
            assert!(
                are_healthy(&mut replicas.iter().copied()),
                "{id} stops, {replicas:?} are not all in sync"
            );
        }

        let voters: Vec<i32> = self.fixture.cluster.controllers().map(|n| n.id.0).collect();
        let up = voters.iter().filter(|voter| **voter != id && healthy.contains(*voter)).count();
        let is_enough = up > voters.len() / 2 || are_healthy(&mut voters.iter().copied());
        assert!(!voters.contains(&id) || is_enough, "{id} stops, {up} of {} controllers stay", voters.len());
    }

    fn has_converged(&self) -> bool {
        let template = |pod: &Pod| pod.annotations().get(names::TEMPLATE_DIGEST).cloned();
        let desired = self
            .fixture
            .workload
            .nodes
            .iter()
            .map(|n| n.stateful_set.annotations().get(names::TEMPLATE_DIGEST));
        let actual = self.fixture.observed.pods.iter().map(template);
        actual.zip(desired).all(|(actual, desired)| actual.as_ref() == desired)
            && self.healthy_nodes().len() == self.specs[0].0.nodes.len()
    }
}

fn kube_node(index: usize) -> &'static str {
    KUBE_NODES[index % KUBE_NODES.len()]
}

fn run(seed: u64) {
    let mut rng = TestRng::new(seed);
    let mut simulation = Simulation::new(&mut rng);

    for _ in 0..FAULTY_ROUNDS {
        if rng.one_in(12) {
            simulation.set_spec(rng.below(SPECS.len()));
        }
        if rng.one_in(12) {
            let drained: Vec<_> = KUBE_NODES.into_iter().filter(|_| rng.one_in(3)).collect();
            simulation.drain(&drained);
        }
        simulation.step_node(&mut rng, true);
        simulation.evict(&mut rng);
        simulation.reconcile(&mut rng, true);
    }

    simulation.drain(&[]);
    let mut restarted = Vec::new();
    for round in 0.. {
        if simulation.has_converged() {
            break;
        }
        assert!(round < 500, "seed {seed}: does not converge: {:?}", simulation.fixture.plan());
        simulation.step_node(&mut rng, false);
        restarted.extend(simulation.reconcile(&mut rng, false));
    }

    let distinct: BTreeSet<_> = restarted.iter().collect();
    assert_eq!(distinct.len(), restarted.len(), "seed {seed}: {restarted:?}");
}

#[test]
fn every_stop_is_safe_and_all_nodes_reach_the_latest_spec() {
    let seeds = std::env::var("OTTLA_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(50);
    (0..seeds).for_each(run);
}
