//! Plans rolling restarts. Nodes restart one at a time, except that brokers with no partition in common may
//! restart together.
//!
//! A node's pod template is written only when it is that node's turn, because a pod that is recreated for any
//! other reason uses the current template. A node that is not running may get the template immediately. That
//! costs no availability, and can fix a spec that kept the node from starting. A blocked rollout ([`gate`])
//! blocks this too.
//!
//! Repairs continue while a rollout is blocked: a node's deleted object is immediately recreated as it was
//! (`NodeView::repair_source`).

mod changes;
mod drain;
mod ephemeral;
pub mod gate;
mod leadership;
mod new_nodes;
mod risk;
mod selection;
mod view;

pub use drain::is_in_progress as is_drain_in_progress;

use super::{roles, size_defaults};
use crate::{
    cluster::{
        build::{self, Workload, pinned::RepairSource},
        observe::{KafkaState, Observed, pod},
        spec::ValidatedCluster,
    },
    digest::digest,
    fault_injection::Bug,
};
use gate::RolloutBlocker;
use jiff::Timestamp;
use kube::ResourceExt;
use new_nodes::RunningImage;
use ottla_api::{
    cluster::Mode,
    ids::NodeId,
    names,
    rollout::{PlanStatus, PlannedRestart, RolloutState, RolloutStatus},
};
use ottla_wire::Str;
use selection::{RestartBatch, can_restart, next_to_restart, restart_order};
use std::collections::{BTreeMap, BTreeSet};
use view::{NodeView, TemplateChange, views};

/// The restart actions of one reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestartPlan {
    /// The nodes whose ConfigMap and StatefulSet are written: new, unchanged or cleared to restart.
    pub nodes_to_apply: BTreeSet<NodeId>,
    /// The image for new nodes, if it is not the rendered one.
    pub running_image: Option<RunningImage>,
    /// The nodes to repair without applying the pending change.
    pub repair: BTreeMap<NodeId, RepairSource>,
    /// The pods to delete, so that their StatefulSets recreate them. They can all be down at the same time.
    pub restarts: Vec<Restart>,
    /// The restarts whose turn it is, including those that then give way to an eviction.
    pub due_restarts: Vec<Restart>,
    /// The partitions to move back to their restarted preferred leaders before the next node restarts.
    pub elections: Vec<(Str, i32)>,
    /// A broker has just restarted or is waiting to be evicted, so the cluster must be reconciled again soon.
    pub needs_requeue: bool,
    /// The nodes that are briefly down for a rolling restart, which is not an outage.
    pub restarting: BTreeSet<NodeId>,
    /// The nodes whose PDBs allow eviction.
    pub evictable: BTreeSet<NodeId>,
    /// The nodes that are outdated or need to be evicted, each with its status message.
    pub pending: BTreeMap<NodeId, String>,
    /// A change that the user requested is in progress or queued.
    pub is_requested: bool,
    /// The restart that applies the replication defaults for a new broker count waits until scaling
    /// completes.
    pub awaits_scaling: bool,
    /// The reason why a requested change cannot start.
    pub blocker: Option<RolloutBlocker>,
    /// All remaining restarts, in order.
    pub remaining: Option<PlanStatus>,
    /// The progress of the rollout.
    pub rollout: Option<RolloutStatus>,
    /// The manual restart after which all nodes are ready, if there is one.
    pub completed_restart: Option<String>,
}

impl RestartPlan {
    /// Withdraws a planned restart and records the reason.
    pub fn defer_restart(&mut self, node: NodeId, reason: &str) {
        self.restarts.retain(|restart| restart.node != node);
        self.pending.insert(node, format!("is next to restart; waiting: {reason}"));
        self.rollout = Some(match self.restarts.first() {
            Some(other) => {
                RolloutStatus { state: RolloutState::Restarting, node: Some(other.node.0), reason: None }
            }
            None => RolloutStatus {
                state: RolloutState::Waiting,
                node: Some(node.0),
                reason: Some(reason.to_owned()),
            },
        });
    }
}

/// A pod to delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restart {
    /// The node.
    pub node: NodeId,
    /// The process is running, so stopping it may affect availability.
    pub is_running: bool,
    /// The pod is ready. A running but unready node may be recovering its logs.
    pub is_ready: bool,
    /// The pod is unready only because its kubelet has stopped reporting.
    pub is_kubelet_unreachable: bool,
    /// When the process started, or `None` if it is about to start.
    pub started: Option<Timestamp>,
    /// Name of the pod.
    pub pod: String,
    /// The pod's UID, so that a recreated pod is not deleted by mistake.
    pub uid: String,
}

/// Whether a running node needs a restart or an eviction, which requires an availability check.
pub fn is_due(cluster: &ValidatedCluster, workload: &Workload, observed: &Observed) -> bool {
    let is_due = |v: &NodeView<'_>| v.is_running() && (v.needs_new_pod() || v.change != TemplateChange::None);
    let is_changed = || views(cluster, workload, observed).iter().any(is_due);
    cluster.mode == Mode::Running && (drain::is_in_progress(observed) || is_changed())
}

/// Plans the restarts of one reconciliation.
pub fn plan(
    cluster: &ValidatedCluster,
    workload: &Workload,
    observed: &Observed,
    kafka_state: &KafkaState,
) -> RestartPlan {
    let mut plan = RestartPlan::default();
    if cluster.mode == Mode::Hibernated {
        return plan;
    }

    let id = plan_id(workload);
    let approved = cluster.approved_plans.get(&id).map(String::as_str);
    let mistake = cluster.likely_mistake.clone().filter(|_| approved.is_none());
    let blocker = gate::find_blocker(&cluster.rollout, approved, &id, observed.at)
        .or_else(|| mistake.map(|message| RolloutBlocker::LikelyMistake { message, id: id.clone() }));

    let mut views = views(cluster, workload, observed);
    let is_scaled = cluster.replication_defaults.pending;
    plan.awaits_scaling = is_scaled && !size_defaults::is_scaling_complete(cluster, observed, kafka_state);
    // The defaults for more brokers would break new topics while Kubernetes refuses to create those brokers.
    let is_scaling_refused = plan.awaits_scaling && !workload.blocked.is_empty();
    let applies_implicit_changes = approved.is_some() && !is_scaling_refused;
    for view in &mut views {
        let refusal =
            workload.blocked.get(&view.node.id).map(|refusal| format!("cannot be changed: {refusal}"));
        view.change_blocker =
            refusal.or_else(|| roles::removal_blocker(view.node, view.stateful_set?, kafka_state));
        // Scaling does not imply approval of an upgrade.
        let only_changes_defaults = || {
            is_scaled
                && !plan.awaits_scaling
                && build::differs_only_in_replication_defaults(cluster, view.node, observed)
        };
        if view.change == TemplateChange::Implicit && (applies_implicit_changes || only_changes_defaults()) {
            view.change = TemplateChange::Requested;
        }
        view.skip_reason = skip_reason(cluster, view, observed, kafka_state);
    }

    for view in &views {
        if let Some(why) = view.pending_message() {
            plan.pending.insert(view.node.id, why);
        }

        let rolls_back = blocker.is_some() && is_rollback(view, &views, observed.at);
        let blocker = blocker.as_ref().filter(|_| !rolls_back);
        let may_begin = view.may_change() && blocker.is_none();
        // A node that restarts anyway gets the newest spec. If it already runs that spec, this cancels the
        // restart.
        let restarts = view.needs_new_pod() || !view.is_running() || view.is_set_deleted || rolls_back;
        if (view.change == TemplateChange::None && !view.is_blocked) || (may_begin && restarts) {
            plan.nodes_to_apply.insert(view.node.id);
        } else if let Some(source) = view.repair_source(!may_begin, observed.at) {
            plan.repair.insert(view.node.id, source);
        }

        let is_requested =
            view.skip_reason.is_none() && (view.is_outdated || view.change == TemplateChange::Requested);
        plan.is_requested |= (view.skip_reason.is_none() && view.has_restart_annotation)
            || (is_requested && blocker.is_none());
        plan.blocker = plan.blocker.or_else(|| blocker.filter(|_| is_requested).cloned());
    }

    plan.running_image = new_nodes::running_image(cluster, &views, blocker.is_some());
    plan.restarting = restarting_nodes(&views, cluster.rollout.max_concurrent_restarts(), observed.at);
    plan.elections = leadership::due_elections(cluster, &views, kafka_state.image.as_deref(), observed.at);
    let mut brokers = views.iter().filter(|v| v.node.is_broker());
    plan.needs_requeue = !plan.elections.is_empty() || brokers.any(|v| v.is_newly_ready(observed.at));

    let current = advance_rollout(
        &mut plan,
        &views,
        kafka_state,
        cluster.rollout.max_concurrent_restarts(),
        observed.at,
    );
    plan.remaining = remaining_restarts(id, cluster, &views, kafka_state);
    plan.rollout = plan.remaining.as_ref().map(|remaining| rollout_status(&plan, &views, remaining, current));
    plan.completed_restart = completed_restart(&views);

    plan.due_restarts = plan.restarts.clone();
    for (node, refusal) in &workload.undeletable {
        plan.defer_restart(*node, refusal);
    }

    drain::plan_evictions(&mut plan, cluster, &views, observed, kafka_state);
    plan
}

fn completed_restart(views: &[NodeView<'_>]) -> Option<String> {
    let value = views.first()?.applied_manual_restart()?;
    let has_restarted = |view: &NodeView<'_>| view.is_ready() && view.applied_manual_restart() == Some(value);
    views.iter().all(has_restarted).then(|| value.clone())
}

/// The nodes that are down for a rolling restart, which is not an outage. If more are down than a rolling
/// restart allows, as after a pause, or if no broker is ready, it is an outage and the result is empty.
fn restarting_nodes(views: &[NodeView<'_>], max_concurrent: usize, now: Timestamp) -> BTreeSet<NodeId> {
    let down: Vec<_> = views.iter().filter(|view| view.is_restarting(now)).map(|view| view.node).collect();
    let is_rolling =
        down.len() <= max_concurrent && down.iter().filter(|node| node.is_controller()).count() <= 1;
    let has_ready_broker = views.iter().any(|view| view.node.is_broker() && view.is_ready());
    let is_planned = (is_rolling && has_ready_broker) || Bug::ReadyWithoutBrokers.is_injected();
    down.iter().filter(|_| is_planned).map(|node| node.id).collect()
}

/// Whether the node's new template is a rollback, which needs no approval. That is the case if:
/// - its pod still has this template, so that the restart is canceled;
/// - it is failing with another template, and was either last ready with this one or never ready at all;
/// - it is down, and all ready nodes of its pool have this template.
fn is_rollback(view: &NodeView<'_>, views: &[NodeView<'_>], now: Timestamp) -> bool {
    let desired_digest = view.rendered.stateful_set.annotations().get(names::TEMPLATE_DIGEST);
    let pod_digest = view.pod.and_then(|pod| pod.annotations().get(names::TEMPLATE_DIGEST));
    if view.change == TemplateChange::Requested && pod_digest == desired_digest {
        return true;
    }

    if view.is_broken_by_change(now)
        && (view.last_ready_template.is_none() || view.last_ready_template == desired_digest)
    {
        return true;
    }

    let mut others =
        views.iter().filter(|other| other.node.pool == view.node.pool && other.is_ready()).peekable();
    !view.is_running() && others.peek().is_some() && others.all(NodeView::is_up_to_date)
}

/// The plan's ID: a digest of all desired templates, which is stable throughout a rollout.
fn plan_id(workload: &Workload) -> String {
    let template = |node: &crate::cluster::build::NodeWorkload| {
        node.stateful_set.annotations().get(names::TEMPLATE_DIGEST).cloned()
    };
    let mut id = digest(&serde_json::json!(workload.nodes.iter().map(template).collect::<Vec<_>>()));
    id.truncate(8);
    id
}

/// The reason to skip a ready node that needs a restart. Either the restart would cost availability and the
/// user prefers to wait, or the pod could not be scheduled on its Kubernetes node again.
fn skip_reason(
    cluster: &ValidatedCluster,
    view: &NodeView<'_>,
    observed: &Observed,
    kafka_state: &KafkaState,
) -> Option<String> {
    if !view.is_ready() || !(view.needs_new_pod() || view.change == TemplateChange::Requested) {
        return None;
    }

    let draining = drain::draining_kube_node(view, observed)
        .map(|kube_node| format!("Kubernetes node {kube_node} is cordoned or being drained"));
    draining.or_else(|| risk::blocking_impact(cluster, kafka_state, view.node))
}

/// Advances the restart of the next node. Returns its ID and, if it must wait, the reason.
fn advance_rollout(
    plan: &mut RestartPlan,
    views: &[NodeView<'_>],
    kafka_state: &KafkaState,
    max_concurrent: usize,
    now: Timestamp,
) -> Option<(NodeId, Option<String>)> {
    let may_proceed = plan.blocker.is_none();
    let batch = RestartBatch { views, may_proceed, kafka_state, max_concurrent, now };
    let joining = batch.additions_to_current_batch();
    if let Some(first) = joining.first() {
        for view in joining.iter() {
            advance_node(plan, view);
        }
        return Some((first.node.id, None));
    }

    let mut stopped = views.iter().filter(|v| v.needs_new_pod() && !v.is_running());
    if let Some(down) = stopped.find(|v| ephemeral::can_discard_storage(v, views, kafka_state).is_ok()) {
        plan.restarts.extend(pod_to_delete(down, &plan.nodes_to_apply));
        return Some((down.node.id, None));
    }

    let next = next_to_restart(views, may_proceed, kafka_state, now)?;
    let id = next.node.id;
    let can_restart = match plan.elections.first() {
        Some((topic, index)) => {
            Err(format!("partition {topic}-{index} is moving back to its preferred leader"))
        }
        None => can_restart(next, views, kafka_state, now),
    };
    if let Err(why) = can_restart {
        plan.pending.insert(id, format!("is next to restart {}; waiting: {why}", next.restart_cause()));
        return Some((id, Some(why)));
    }

    advance_node(plan, next);
    batch.batched_with(next).into_iter().for_each(|view| advance_node(plan, view));
    Some((id, None))
}

/// Writes the template first, and deletes the pod in a later reconciliation.
fn advance_node(plan: &mut RestartPlan, view: &NodeView<'_>) {
    if view.needs_new_pod() {
        plan.restarts.extend(pod_to_delete(view, &plan.nodes_to_apply));
    } else {
        plan.nodes_to_apply.insert(view.node.id);
    }
}

/// The pod to delete, once the StatefulSet controller has observed the template, unless it is already
/// terminating.
fn pod_to_delete(view: &NodeView<'_>, nodes_to_apply: &BTreeSet<NodeId>) -> Option<Restart> {
    if view.is_set_deleted || (view.change != TemplateChange::None && nodes_to_apply.contains(&view.node.id))
    {
        return None;
    }

    let set = view.stateful_set?;
    let pod = view.pod?;
    let observed = set.status.as_ref().and_then(|s| s.observed_generation);
    let can_delete = observed == set.metadata.generation && pod.metadata.deletion_timestamp.is_none();
    can_delete.then_some(Restart {
        node: view.node.id,
        is_running: view.is_running(),
        is_ready: view.is_ready(),
        is_kubelet_unreachable: view.is_kubelet_unreachable(),
        started: pod::started(pod),
        pod: pod.name_any(),
        uid: pod.uid()?,
    })
}

/// Lists all outdated nodes in restart order.
fn remaining_restarts(
    id: String,
    cluster: &ValidatedCluster,
    views: &[NodeView<'_>],
    kafka_state: &KafkaState,
) -> Option<PlanStatus> {
    let mut due: Vec<_> =
        views.iter().filter(|v| v.needs_new_pod() || v.change != TemplateChange::None).collect();
    due.sort_by_key(|v| restart_order(v, kafka_state));

    let planned = |view: &&NodeView<'_>| PlannedRestart {
        node: view.node.id.0,
        changes: match (view.change, view.stateful_set, view.pod) {
            (TemplateChange::None, _, Some(pod)) if view.is_outdated => changes::of_pod(pod, view.rendered),
            (TemplateChange::None, ..) | (_, None, _) => Vec::new(),
            (_, Some(set), _) => changes::of_stateful_set(set, view.config_map, view.rendered),
        },
        at_risk: risk::impact(cluster, kafka_state, view.node),
    };
    let is_manual_restart_pending = due.iter().any(|v| {
        v.change != TemplateChange::None && v.template_annotation(names::RESTART) != cluster.restart.as_ref()
    });

    (!due.is_empty()).then(|| PlanStatus {
        nodes: due.iter().map(planned).collect(),
        approved: cluster.approved_plans.contains(&id),
        restart: cluster.restart.clone().filter(|_| is_manual_restart_pending),
        id,
    })
}

/// The rollout's current state, with the reason if it is not progressing.
fn rollout_status(
    plan: &RestartPlan,
    views: &[NodeView<'_>],
    remaining: &PlanStatus,
    current_node: Option<(NodeId, Option<String>)>,
) -> RolloutStatus {
    let status =
        |state, node: Option<NodeId>, reason| RolloutStatus { state, node: node.map(|id| id.0), reason };
    let updating_node =
        views.iter().find(|v| v.change != TemplateChange::None && plan.nodes_to_apply.contains(&v.node.id));
    let restarting =
        plan.restarts.first().map(|restart| restart.node).or_else(|| updating_node.map(|v| v.node.id));
    let waiting = |reason_of: fn(&NodeView<'_>) -> Option<String>| {
        views.iter().find_map(|v| Some((v.node.id, reason_of(v)?)))
    };

    if let Some((node, Some(why))) = current_node {
        return status(RolloutState::Waiting, Some(node), Some(why));
    }
    if let Some(node) = restarting.or(current_node.map(|(node, _)| node)) {
        return status(RolloutState::Restarting, Some(node), None);
    }
    if let Some(blocker) = &plan.blocker {
        return status(RolloutState::Held, None, Some(blocker.to_string()));
    }
    if let Some((node, why)) = waiting(|v| v.change_blocker.clone()) {
        return status(RolloutState::Waiting, Some(node), Some(why));
    }
    if let Some((node, why)) = waiting(|v| v.skip_reason.clone()) {
        return status(RolloutState::Held, Some(node), Some(why));
    }

    let needs_approval = format!(
        "the spec is unchanged, so the restart needs approval: annotate the KafkaCluster with \
         ottla.dev/approve={}",
        remaining.id
    );
    status(RolloutState::Held, None, Some(needs_approval))
}

#[cfg(test)]
mod tests;
