//! Decides which node takes a changed spec now. Nodes go one after the other, unless brokers that share no
//! partition may go together.
//!
//! A node's template is written only when its turn has come, because a pod that is made anew for any other
//! reason takes the template that is there. A node whose process does not run may take it at once: nothing is
//! lost by that, and it mends a spec that kept the node from starting. What holds the whole plan ([`gate`])
//! holds that as well.
//!
//! Repairs go on while a change is held: a node that has lost an object gets it again as it was, at once
//! (`View::keeps`).

mod changes;
mod drain;
mod ephemeral;
pub mod gate;
mod leadership;
mod new_nodes;
mod risk;
mod turn;
mod view;

pub use drain::is_wished as is_drain_wished;

use super::{roles, size_defaults};
use crate::{
    cluster::{
        build::{self, Workload, kept::Keeps},
        observe::{KafkaState, Observed, pod},
        spec::ValidatedCluster,
    },
    digest::digest,
    fault_injection::Bug,
};
use gate::Held;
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
use std::collections::{BTreeMap, BTreeSet};
use turn::{RestartBatch, can_restart, next, order};
use view::{Change, View, views};

/// What this pass does about changed nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Nodes whose ConfigMap and StatefulSet are written: new, unchanged, or released.
    pub write: BTreeSet<NodeId>,
    /// The image for new nodes, if it is not the rendered one.
    pub running_image: Option<RunningImage>,
    /// Nodes that are made whole and do not change.
    pub mend: BTreeMap<NodeId, Keeps>,
    /// The pods to delete, so that their StatefulSets make them anew: all of them may be away at once.
    pub restarts: Vec<Restart>,
    /// Partitions that their preferred leaders, back again, are to lead before the next node goes.
    pub lead: Vec<(Str, i32)>,
    /// A broker has just come back, or waits to leave its machine: it is looked after soon.
    pub is_settling: bool,
    /// Nodes that are away, for a moment, to take a change: the others do without them.
    pub away: BTreeSet<NodeId>,
    /// Nodes that may be evicted from their machines.
    pub evictable: BTreeSet<NodeId>,
    /// Nodes that are not as rendered or are to leave their machines, and why they wait.
    pub pending: BTreeMap<NodeId, String>,
    /// A change that was asked for is under way or waits for its turn.
    pub is_asked: bool,
    /// The defaults for a new number of brokers wait for the end of scaling.
    pub awaits_scaling: bool,
    /// Why a change that was asked for does not begin.
    pub held: Option<Held>,
    /// All that is to come, in order.
    pub to_come: Option<PlanStatus>,
    /// How far that is.
    pub rollout: Option<RolloutStatus>,
}

impl Plan {
    /// A restart that was planned may not begin, for this reason.
    pub fn refuse(&mut self, node: NodeId, why: &str) {
        self.restarts.retain(|restart| restart.node != node);
        self.pending.insert(node, format!("is next to restart for the spec change; waiting: {why}"));
        self.rollout = Some(match self.restarts.first() {
            Some(other) => {
                RolloutStatus { state: RolloutState::Restarting, node: Some(other.node.0), reason: None }
            }
            None => RolloutStatus {
                state: RolloutState::Waiting,
                node: Some(node.0),
                reason: Some(why.to_owned()),
            },
        });
    }
}

/// A pod to delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restart {
    /// The node.
    pub node: NodeId,
    /// Its process runs, so that others may have to do without it.
    pub is_running: bool,
    /// It serves. One that runs and does not may be recovering its logs.
    pub is_ready: bool,
    /// It does not, as far as its machine, which is away, has told.
    pub is_silent: bool,
    /// Since when its process runs; none where it is about to be started.
    pub started: Option<Timestamp>,
    /// Name of the pod.
    pub pod: String,
    /// The very pod that was looked at, and no successor of it.
    pub uid: String,
}

/// Whether a running node is to change or to leave its machine, so that others have to be asked before.
pub fn is_due(cluster: &ValidatedCluster, workload: &Workload, observed: &Observed) -> bool {
    let is_due = |v: &View<'_>| v.is_running() && (v.is_released() || v.change != Change::None);
    let is_changed = || views(cluster, workload, observed).iter().any(is_due);
    cluster.mode == Mode::Running && (drain::is_wished(observed) || is_changed())
}

/// Plans the pass.
pub fn plan(
    cluster: &ValidatedCluster,
    workload: &Workload,
    observed: &Observed,
    answers: &KafkaState,
) -> Plan {
    let mut plan = Plan::default();
    if cluster.mode == Mode::Paused {
        return plan;
    }
    let id = id(workload);
    let approved = cluster.approved.get(&id).map(String::as_str);
    let held = gate::held(&cluster.rollout, approved, &id, observed.at);
    let mut views = views(cluster, workload, observed);
    let is_scaled = cluster.replication_defaults.pending;
    plan.awaits_scaling = is_scaled && !size_defaults::is_scaling_complete(cluster, observed, answers);
    for view in &mut views {
        view.held = view.set.and_then(|set| roles::held(view.node, set, answers));
        // Scaling is no approval of an upgrade.
        let is_resized =
            || is_scaled && !plan.awaits_scaling && build::differs_only_in_size(cluster, view.node, observed);
        if view.change == Change::Unasked && (approved.is_some() || is_resized()) {
            view.change = Change::Asked;
        }
        view.kept = kept(cluster, view, observed, answers);
    }
    for view in &views {
        if let Some(why) = view.pending() {
            plan.pending.insert(view.node.id, why);
        }
        let is_taken_back = held.is_some() && is_taken_back(view, &views, observed.at);
        let held = held.as_ref().filter(|_| !is_taken_back);
        let may_begin = view.may_change() && held.is_none();
        // Who is to restart in any case takes the newest spec with that, or is spared it where that is what
        // it runs with.
        let restarts = view.is_released() || !view.is_running() || view.is_lost || is_taken_back;
        if view.change == Change::None || (may_begin && restarts) {
            plan.write.insert(view.node.id);
        } else if let Some(keeps) = view.keeps(!may_begin, observed.at) {
            plan.mend.insert(view.node.id, keeps);
        }
        let is_asked = view.kept.is_none() && (view.is_behind || view.change == Change::Asked);
        plan.is_asked |= (view.kept.is_none() && view.is_told) || (is_asked && held.is_none());
        plan.held = plan.held.or_else(|| held.filter(|_| is_asked).cloned());
    }
    plan.running_image = new_nodes::running_image(cluster, &views, held.is_some());
    plan.away = away(&views, cluster.rollout.at_a_time(), observed.at);
    plan.lead = leadership::due(cluster, &views, answers.image.as_deref(), observed.at);
    let mut brokers = views.iter().filter(|v| v.node.is_broker());
    plan.is_settling = !plan.lead.is_empty() || brokers.any(|v| v.is_settling(observed.at));
    let waits = take_turn(&mut plan, &views, answers, cluster.rollout.at_a_time(), observed.at);
    plan.to_come = to_come(id, cluster, &views, answers);
    plan.rollout = plan.to_come.as_ref().map(|to_come| rollout(&plan, &views, to_come, waits));
    drain::take_part(&mut plan, cluster, &views, observed, answers);
    plan
}

/// The nodes that are down for a rolling restart, which is no outage. If more are down than a rolling restart
/// takes at once, as after a pause, or if no broker is ready, it is an outage and no node counts.
fn away(views: &[View<'_>], at_a_time: usize, now: Timestamp) -> BTreeSet<NodeId> {
    let away: Vec<_> = views.iter().filter(|view| view.is_restarting(now)).map(|view| view.node).collect();
    let is_rolling = away.len() <= at_a_time && away.iter().filter(|node| node.is_controller()).count() <= 1;
    let serves = views.iter().any(|view| view.node.is_broker() && view.is_ready());
    let counts = (is_rolling && serves) || Bug::ReadyWithoutBrokers.is_injected();
    away.iter().filter(|_| counts).map(|node| node.id).collect()
}

/// Whether a node may take its template without anybody's consent. It may where all nodes of its pool that
/// serve have that template. It also may where it fails with another one, and either served with this one
/// before or has never served at all.
fn is_taken_back(view: &View<'_>, views: &[View<'_>], now: Timestamp) -> bool {
    let wanted = view.rendered.stateful_set.annotations().get(names::TEMPLATE);
    if view.is_broken_by_change(now) && (view.served.is_none() || view.served == wanted) {
        return true;
    }
    let mut others = views.iter().filter(|it| it.node.pool == view.node.pool && it.is_ready()).peekable();
    !view.is_running() && others.peek().is_some() && others.all(View::is_done)
}

/// Stands for what all nodes are to be: the same until they are.
fn id(workload: &Workload) -> String {
    let template = |node: &crate::cluster::build::NodeWorkload| {
        node.stateful_set.annotations().get(names::TEMPLATE).cloned()
    };
    let mut id = digest(&serde_json::json!(workload.nodes.iter().map(template).collect::<Vec<_>>()));
    id.truncate(8);
    id
}

/// Why a node that serves keeps what it has although it is to change. Either something cannot do without it
/// and the user would rather wait, or its machine would not take it back.
fn kept(
    cluster: &ValidatedCluster,
    view: &View<'_>,
    observed: &Observed,
    answers: &KafkaState,
) -> Option<String> {
    if !view.is_ready() || !(view.is_released() || view.change == Change::Asked) {
        return None;
    }
    let machine = drain::machine(view, observed)
        .map(|machine| format!("Kubernetes node {machine} is cordoned or being drained"));
    machine.or_else(|| risk::unwanted(cluster, answers, view.node))
}

/// Releases or restarts the node whose turn it is; who that is and what it waits for.
fn take_turn(
    plan: &mut Plan,
    views: &[View<'_>],
    answers: &KafkaState,
    at_a_time: usize,
    now: Timestamp,
) -> Option<(NodeId, Option<String>)> {
    let is_open = plan.held.is_none();
    let batch = RestartBatch { views, is_open, answers, at_a_time, now };
    let joining = batch.beside();
    if let Some(first) = joining.first() {
        joining.iter().for_each(|view| release(plan, view));
        return Some((first.node.id, None));
    }
    let mut stopped = views.iter().filter(|v| v.is_released() && !v.is_running());
    if let Some(down) = stopped.find(|v| ephemeral::can_discard(v, views, answers).is_ok()) {
        plan.restarts.extend(restart(down, &plan.write));
        return Some((down.node.id, None));
    }
    let next = next(views, is_open, answers, now)?;
    let id = next.node.id;
    let can_restart = match plan.lead.first() {
        Some((topic, index)) => {
            Err(format!("partition {topic}-{index} is moving back to its preferred leader"))
        }
        None => can_restart(next, views, answers, now),
    };
    if let Err(why) = can_restart {
        plan.pending.insert(id, format!("is next to apply the spec change; waiting: {why}"));
        return Some((id, Some(why)));
    }
    release(plan, next);
    batch.along_with(next).into_iter().for_each(|view| release(plan, view));
    Some((id, None))
}

/// First the template, then, in another pass, the pod.
fn release(plan: &mut Plan, view: &View<'_>) {
    if view.is_released() {
        plan.restarts.extend(restart(view, &plan.write));
    } else {
        plan.write.insert(view.node.id);
    }
}

/// Its pod, once the StatefulSet controller knows the template, and unless it is going already.
fn restart(view: &View<'_>, written: &BTreeSet<NodeId>) -> Option<Restart> {
    if view.is_lost || (view.change != Change::None && written.contains(&view.node.id)) {
        return None;
    }
    let set = view.set?;
    let pod = view.pod?;
    let observed = set.status.as_ref().and_then(|s| s.observed_generation);
    let is_known = observed == set.metadata.generation && pod.metadata.deletion_timestamp.is_none();
    is_known.then_some(Restart {
        node: view.node.id,
        is_running: view.is_running(),
        is_ready: view.is_ready(),
        is_silent: view.is_silent(),
        started: pod::started(pod),
        pod: pod.name_any(),
        uid: pod.uid()?,
    })
}

/// Everybody who is not as rendered, in order.
fn to_come(
    id: String,
    cluster: &ValidatedCluster,
    views: &[View<'_>],
    answers: &KafkaState,
) -> Option<PlanStatus> {
    let mut due: Vec<_> = views.iter().filter(|v| v.is_released() || v.change != Change::None).collect();
    due.sort_by_key(|v| order(v, answers));
    let planned = |view: &&View<'_>| PlannedRestart {
        node: view.node.id.0,
        changes: match (view.change, view.set, view.pod) {
            (Change::None, _, Some(pod)) if view.is_behind => changes::of_pod(pod, view.rendered),
            (Change::None, ..) | (_, None, _) => Vec::new(),
            (_, Some(set), _) => changes::of_set(set, view.map, view.rendered),
        },
        at_risk: risk::at_risk(cluster, answers, view.node),
    };
    let lacks_restart = due
        .iter()
        .any(|v| v.change != Change::None && v.of_template(names::RESTART) != cluster.restart.as_ref());
    (!due.is_empty()).then(|| PlanStatus {
        nodes: due.iter().map(planned).collect(),
        approved: cluster.approved.contains(&id),
        restart: cluster.restart.clone().filter(|_| lacks_restart),
        id,
    })
}

/// What happens at the moment, or why nothing does.
fn rollout(
    plan: &Plan,
    views: &[View<'_>],
    to_come: &PlanStatus,
    turn: Option<(NodeId, Option<String>)>,
) -> RolloutStatus {
    let status =
        |state, node: Option<NodeId>, reason| RolloutStatus { state, node: node.map(|id| id.0), reason };
    let begun = views.iter().find(|v| v.change != Change::None && plan.write.contains(&v.node.id));
    let restarting = plan.restarts.first().map(|it| it.node).or_else(|| begun.map(|v| v.node.id));
    let waiting = |of: fn(&View<'_>) -> Option<String>| views.iter().find_map(|v| Some((v.node.id, of(v)?)));
    if let Some((node, Some(why))) = turn {
        return status(RolloutState::Waiting, Some(node), Some(why));
    }
    if let Some(node) = restarting.or(turn.map(|(node, _)| node)) {
        return status(RolloutState::Restarting, Some(node), None);
    }
    if let Some(held) = &plan.held {
        return status(RolloutState::Held, None, Some(held.to_string()));
    }
    if let Some((node, why)) = waiting(|v| v.held.clone()) {
        return status(RolloutState::Waiting, Some(node), Some(why));
    }
    if let Some((node, why)) = waiting(|v| v.kept.clone()) {
        return status(RolloutState::Held, Some(node), Some(why));
    }
    let unasked = format!(
        "the spec is unchanged, so the restart needs approval: annotate the KafkaCluster with \
         ottla.dev/approve={}",
        to_come.id
    );
    status(RolloutState::Held, None, Some(unasked))
}

#[cfg(test)]
mod tests;
