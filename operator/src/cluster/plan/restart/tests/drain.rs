//! Tests of evictions during Kubernetes node drains.

use super::*;
use crate::{cluster::build::pdb, kube_nodes::KubeNodes};
use k8s_openapi::api::core::v1::{Pod, PodSpec};

/// The spec of a pod that is scheduled on this Kubernetes node.
pub(super) fn scheduled_on(kube_node: &str) -> Option<PodSpec> {
    serde_json::from_value(json!({"nodeName": kube_node, "containers": []})).unwrap()
}

/// Makes the pod unschedulable.
pub(super) fn make_unschedulable(pod: &mut Pod) {
    pod.spec = None;
    let status = pod.status.as_mut().unwrap();
    let unscheduled = json!({"type": "PodScheduled", "status": "False"});
    status.conditions.as_mut().unwrap().push(serde_json::from_value(unscheduled).unwrap());
    status.container_statuses = None;
}

impl RolloutFixture {
    /// Places the pods on `hosts`, in order, and marks the `draining` Kubernetes nodes.
    fn with_drain(mut self, hosts: &[&str], draining: &[&str]) -> Self {
        for (pod, kube_node) in self.observed.pods.iter_mut().zip(hosts) {
            pod.spec = scheduled_on(kube_node);
        }
        self.observed.kube_nodes = Some(KubeNodes::draining(draining));
        self
    }

    /// Binds the node's volume to a Kubernetes node.
    pub(super) fn bind_volume(&mut self, index: usize, kube_node: &str) {
        let claim = names::pvc(&self.cluster.nodes[index].name, 0);
        let annotations = json!({"volume.kubernetes.io/selected-node": kube_node});
        let claim = json!({"metadata": {"name": claim, "annotations": annotations}});
        self.observed.pvcs.push(serde_json::from_value(claim).unwrap());
    }

    /// Simulates a pod that was just evicted and is unschedulable. Kafka still reports it as in sync.
    fn evict_without_rescheduling(&mut self, index: usize) {
        let kube_node = self.observed.pods[index].spec.take().unwrap().node_name.unwrap();
        self.make_unready(index);
        make_unschedulable(&mut self.observed.pods[index]);
        self.bind_volume(index, &kube_node);
    }

    /// Simulates a pod that was just deleted and is refused. Kafka still reports it as in sync.
    fn refuse_pod(&mut self, index: usize) {
        let pod = self.observed.pods.remove(index).name_any();
        self.observed.pod_failures.insert(pod, "exceeded quota".to_owned());
    }

    fn evictable(&self) -> Vec<i32> {
        self.plan().evictable.iter().map(|id| id.0).collect()
    }
}

#[test]
fn evicts_one_node_at_a_time() {
    let mut fixture = cluster_with_change(three_nodes, |_| {}).with_drain(&["a", "b", "c"], &["a", "b"]);
    // Node 0 is the active controller, so it is evicted last.
    assert_eq!(fixture.evictable(), [1]);
    assert!(
        fixture.plan().pending[&NodeId(0)]
            .contains("will be evicted from Kubernetes node a after another pod")
    );

    fixture.evict_without_rescheduling(1);
    assert_eq!(fixture.evictable(), [0; 0]);
    let message = &fixture.plan().pending[&NodeId(0)];
    assert!(message.contains("another controller (pod demo-main-1-0) is still unscheduled"), "{message}");
}

#[test]
fn evicts_a_node_that_shares_nothing_with_an_unschedulable_one() {
    // Brokers 0 and 1, controllers 2, 3 and 4.
    let mut fixture =
        cluster_with_change(dedicated_roles, |_| {}).with_drain(&["a", "b", "a", "b", "c"], &["b"]);
    assert_eq!(fixture.evictable(), [3], "controllers go first");

    fixture.evict_without_rescheduling(3);
    assert_eq!(fixture.evictable(), [1]);
}

#[test]
fn a_refused_pod_blocks_only_the_nodes_that_share_the_quorum_or_a_partition_with_it() {
    // Brokers 0 and 1, controllers 2, 3 and 4.
    for (refused, draining, evictable, message) in [
        (3, "b", vec![1], "may be evicted"),
        (0, "e", vec![4], "may be evicted"),
        (3, "e", vec![], "another controller (pod "),
        (0, "b", vec![], "is refused and also has a replica"),
    ] {
        let mut fixture =
            cluster_with_change(dedicated_roles, |_| {}).with_drain(&["a", "b", "c", "d", "e"], &[draining]);
        fixture.refuse_pod(refused);

        assert_eq!(fixture.evictable(), evictable, "pod {refused}, Kubernetes node {draining}");
        let pending = fixture.plan().pending;
        assert!(pending.values().any(|pending| pending.contains(message)), "{pending:?}");
    }
}

#[test]
fn a_controller_that_the_quorum_needs_stays_even_if_no_broker_is_left() {
    let mut fixture =
        cluster_with_change(dedicated_roles, |_| {}).with_drain(&["a", "a", "b", "c", "d"], &["a", "b"]);
    fixture.evict_without_rescheduling(0);
    fixture.evict_without_rescheduling(1);
    assert_eq!(fixture.evictable(), [2]);

    fixture.kafka_state.quorum.as_mut().unwrap().voters[2].caught_up_ms = -1;
    assert_eq!(fixture.evictable(), [0; 0], "one of the others is behind");
}

#[test]
fn finishes_one_drain_before_starting_another() {
    let mut fixture =
        cluster_with_change(dedicated_roles, |_| {}).with_drain(&["a", "b", "c", "a", "b"], &["a", "b"]);
    assert_eq!(fixture.evictable(), [3]);

    fixture.evict_without_rescheduling(3);
    assert_eq!(fixture.evictable(), [0]);
    for id in [1, 4] {
        assert!(fixture.plan().pending[&NodeId(id)].contains("Kubernetes node a is being drained first"));
    }

    fixture.evict_without_rescheduling(0);
    assert_eq!(fixture.evictable(), [0; 0]);
    for id in [1, 4] {
        assert!(fixture.plan().pending[&NodeId(id)].contains("is still unscheduled"));
    }
}

#[test]
fn allows_no_eviction_without_a_drain() {
    assert_eq!(
        cluster_with_change(three_nodes, |_| {}).with_drain(&["a", "b", "c"], &["d"]).evictable(),
        [0; 0]
    );
    assert_eq!(cluster_with_change(three_nodes, |_| {}).evictable(), [0; 0]);
}

#[test]
fn opens_no_other_pdb_while_one_is_open() {
    let mut fixture = cluster_with_change(three_nodes, |_| {}).with_drain(&["a", "b", "c"], &["a", "b"]);
    fixture.observed.pdbs = pdb::build(&fixture.cluster, &fixture.observed, &BTreeSet::from([NodeId(0)]));
    assert_eq!(fixture.evictable(), [0], "its PDB is already open");

    fixture.make_unready(0);
    assert_eq!(fixture.evictable(), [0; 0]);
}

#[test]
fn does_not_restart_a_pod_on_a_cordoned_kubernetes_node() {
    let fixture = cluster_with_change(three_nodes, more_partitions).with_drain(&["a", "b", "c"], &["b"]);
    let plan = fixture.plan();
    assert!(!plan.nodes_to_apply.contains(&NodeId(1)) && plan.nodes_to_apply.contains(&NodeId(2)));
    assert!(
        plan.pending[&NodeId(1)]
            .contains("is not being restarted: Kubernetes node b is cordoned or being drained")
    );
}

#[test]
fn a_restart_has_priority_but_waits_for_open_pdbs_to_close() {
    let mut fixture = cluster_with_change(three_nodes, more_partitions).with_drain(&["a", "b", "c"], &["c"]);
    let plan = fixture.plan();
    fixture.apply(&plan);

    fixture.observed.pdbs = pdb::build(&fixture.cluster, &fixture.observed, &BTreeSet::from([NodeId(2)]));
    let plan = fixture.plan();
    assert_eq!((plan.restart(), plan.evictable.len()), (None, 0));
    let reason = plan.rollout.unwrap().reason.unwrap();
    assert_eq!(reason, "pod demo-main-2-0 may be evicted at any moment by a drain");

    fixture.observed.pdbs = pdb::build(&fixture.cluster, &fixture.observed, &BTreeSet::new());
    assert!(fixture.plan().restart().is_some());
}

#[test]
fn unprotected_wait_blocks_evictions_that_would_violate_min_isr() {
    let wait = |s: &mut Value| s["rollout"] = json!({"unprotected": "wait"});
    let mut fixture =
        cluster_with_change(dedicated_roles, wait).with_drain(&["a", "b", "a", "b", "c"], &["b"]);
    let mut metadata = Metadata::new(&[(0, None), (1, None)]);
    metadata.topic("audit", &[&[1]]);
    fixture.kafka_state.image = Some(Arc::new(metadata.image));

    assert_eq!(fixture.evictable(), [3]);
    assert!(
        fixture.plan().pending[&NodeId(1)]
            .contains("audit-0 would drop below min.insync.replicas without this node")
    );
}
