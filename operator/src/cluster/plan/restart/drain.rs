//! Allows evictions from Kubernetes nodes that `kubectl drain` or an autoscaler is draining. An eviction that
//! a PDB blocks leaves no trace, so the operator watches the Kubernetes nodes instead. It opens the PDB (sets
//! `minAvailable` to 0) of one Kafka node at a time, after the same availability checks as for a restart.

use super::{
    RestartPlan, ephemeral, risk,
    selection::{can_restart, restart_order},
    view::NodeView,
};
use crate::{
    cluster::{
        build::pdb,
        observe::{
            KafkaState, Observed,
            pod::{condition, is_ready},
        },
        spec::ValidatedCluster,
    },
    kafka::PartitionPlacement,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::{ids::NodeId, names};
use std::collections::BTreeSet;

/// Whether any pod is on a Kubernetes node that is being drained.
pub fn is_in_progress(observed: &Observed) -> bool {
    observed.pods.iter().any(|pod| draining_host(pod, observed).is_some())
}

/// Decides which node may be evicted, and records why the others must wait. A planned restart has priority,
/// unless another node's PDB is already open.
pub fn plan_evictions(
    plan: &mut RestartPlan,
    cluster: &ValidatedCluster,
    views: &[NodeView<'_>],
    observed: &Observed,
    kafka_state: &KafkaState,
) {
    if !plan.restarts.is_empty() {
        let is_other = |v: &NodeView<'_>| plan.restarts.iter().any(|restart| restart.node != v.node.id);
        let mut others = views.iter().filter(|v| is_other(v) && v.is_ready());
        if let Some(other) = others.find(|v| may_be_evicted(v, observed)) {
            let why = format!("pod {} may be evicted at any moment by a drain", names::pod(&other.node.name));
            let nodes: Vec<_> = plan.restarts.iter().map(|restart| restart.node).collect();
            nodes.into_iter().rev().for_each(|node| plan.defer_restart(node, &why));
        }
        return;
    }

    if observed.kube_nodes.is_none() && cluster.has_ephemeral_brokers() {
        // Drains cannot be detected, so one PDB covers all pods. It opens only if every pod is safe to evict.
        let is_rebuildable = |v| ephemeral::can_discard_storage(v, views, kafka_state).is_ok();
        if views.iter().all(|v| {
            v.is_ready() && is_rebuildable(v) && risk::blocking_impact(cluster, kafka_state, v.node).is_none()
        }) {
            plan.evictable.extend(views.iter().map(|v| v.node.id));
        }
        return;
    }

    let mut to_evict: Vec<_> =
        views.iter().filter_map(|v| Some((v, draining_kube_node(v, observed)?))).collect();
    to_evict.sort_by_key(|(v, _)| restart_order(v, kafka_state));
    let state = DrainState::of(views, &to_evict, observed);
    let is_waiting = !to_evict.is_empty();

    for (view, kube_node) in to_evict {
        let may_leave = match risk::blocking_impact(cluster, kafka_state, view.node) {
            Some(impact) => Err(impact),
            None => state.can_evict(view, kube_node, kafka_state, observed.at),
        };
        let message = match may_leave {
            Ok(()) if plan.evictable.is_empty() => {
                plan.evictable.insert(view.node.id);
                format!("may be evicted from Kubernetes node {kube_node}")
            }
            Ok(()) => format!("will be evicted from Kubernetes node {kube_node} after another pod"),
            Err(why) => format!("cannot be evicted from Kubernetes node {kube_node} yet: {why}"),
        };
        let pending = plan.pending.entry(view.node.id);
        pending.and_modify(|before| *before = format!("{before}; {message}")).or_insert(message);
    }

    plan.needs_requeue |= is_waiting && plan.evictable.is_empty();
}

/// The state of all nodes, for deciding whether one of them can be evicted.
struct DrainState<'a> {
    /// Nodes whose pod cannot be scheduled, as after an eviction, or is refused. They count as down, but the
    /// drain does not wait for them.
    unschedulable: Vec<NodeView<'a>>,
    others: Vec<NodeView<'a>>,
    /// Nodes whose PDBs are open. They may already have been evicted.
    open_pdbs: BTreeSet<NodeId>,
    /// A Kubernetes node that is partly drained.
    partly_drained: Option<&'a str>,
}

impl<'a> DrainState<'a> {
    fn of(views: &[NodeView<'a>], to_evict: &[(&NodeView<'a>, &str)], observed: &'a Observed) -> Self {
        let open_pdbs = views.iter().filter(|v| may_be_evicted(v, observed)).map(|v| v.node.id).collect();
        let (unschedulable, others): (Vec<_>, Vec<_>) = views.iter().cloned().partition(is_unschedulable);
        let is_draining = |kube_node: &&str| to_evict.iter().any(|(_, host)| host == kube_node);
        let partly_drained =
            unschedulable.iter().filter_map(|v| volume_kube_node(v, observed)).find(is_draining);
        Self { unschedulable, others, open_pdbs, partly_drained }
    }

    fn can_evict(
        &self,
        view: &NodeView<'_>,
        kube_node: &str,
        kafka_state: &KafkaState,
        now: Timestamp,
    ) -> Result<(), String> {
        if let Some(other) = self.open_pdbs.iter().find(|id| **id != view.node.id) {
            return Err(format!("node {other} may be evicted at any moment by a drain"));
        }

        // Finish one drain first. Alternating between two Kubernetes nodes could deadlock, with each keeping
        // a pod whose peer was evicted from the other.
        if let Some(first_kube_node) = self.partly_drained.filter(|first| *first != kube_node) {
            return Err(format!("Kubernetes node {first_kube_node} is being drained first"));
        }

        for other in &self.unschedulable {
            Self::shares_nothing(view, other, kafka_state)?;
        }
        can_restart(view, &self.others, kafka_state, now)
    }

    /// Checks that the two nodes share neither the quorum nor a partition. Kafka's state is not enough,
    /// because a node that has just stopped still appears in sync and caught up.
    fn shares_nothing(
        view: &NodeView<'_>,
        other: &NodeView<'_>,
        kafka_state: &KafkaState,
    ) -> Result<(), String> {
        let pod = names::pod(&other.node.name);
        let state = if other.is_pod_refused { "refused" } else { "still unscheduled" };

        // A new controller becomes a voter only after it has run.
        let quorum = kafka_state.quorum.as_ref();
        let may_vote =
            quorum.is_none_or(|quorum| quorum.voters.iter().any(|voter| voter.id == other.node.id.0));
        if view.node.is_controller() && other.node.is_controller() && may_vote {
            return Err(format!(
                "another controller (pod {pod}) is {state}, so the quorum could lose its majority"
            ));
        }
        if !view.node.is_broker() || !other.node.is_broker() {
            return Ok(());
        }

        let placement = kafka_state.placement.as_ref().ok_or(
            "the controllers do not respond to the operator; check their pods, and that the operator can \
             reach them",
        )?;
        let partition =
            placement.on(view.node.id.0).find(|partition| partition.replicas.contains(&other.node.id.0));
        let message = |shared: &PartitionPlacement| {
            format!("pod {pod} is {state} and also has a replica of partition {}", shared.name)
        };
        partition.map_or(Ok(()), |shared| Err(message(shared)))
    }
}

/// The Kubernetes node of a ready pod, if it is being drained.
pub fn draining_kube_node<'a>(view: &NodeView<'a>, observed: &Observed) -> Option<&'a str> {
    view.pod.filter(|pod| is_ready(pod)).and_then(|pod| draining_host(pod, observed))
}

fn draining_host<'a>(pod: &'a Pod, observed: &Observed) -> Option<&'a str> {
    let kube_node = pod.spec.as_ref()?.node_name.as_deref()?;
    observed.kube_nodes.as_ref()?.is_draining(kube_node).then_some(kube_node)
}

/// The Kubernetes node for which a node's volume was provisioned.
fn volume_kube_node<'a>(view: &NodeView<'_>, observed: &'a Observed) -> Option<&'a str> {
    const SELECTED: &str = "volume.kubernetes.io/selected-node";
    let mut volumes = view.node.volumes.iter().map(|volume| volume.pvc_name.clone());
    let claim = volumes.find_map(|name| observed.pvcs.iter().find(|claim| claim.name_any() == name))?;
    claim.annotations().get(SELECTED).map(String::as_str)
}

fn may_be_evicted(view: &NodeView<'_>, observed: &Observed) -> bool {
    observed.pdbs.iter().any(|budget| budget.name_any() == view.node.name && pdb::allows_eviction(budget))
}

fn is_unschedulable(view: &NodeView<'_>) -> bool {
    let scheduled = view.pod.and_then(|pod| condition(pod, "PodScheduled"));
    view.is_pod_refused || scheduled.is_some_and(|scheduled| scheduled.status == "False")
}
