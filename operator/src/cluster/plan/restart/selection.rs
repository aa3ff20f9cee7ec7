//! Chooses the next nodes to restart, and checks that the cluster stays available without them.

use super::{ephemeral, view::NodeView};
use crate::{
    cluster::observe::KafkaState,
    fault_injection::Bug,
    kafka::{PartitionPlacement, Placement},
};
use jiff::{SignedDuration, Timestamp};
use ottla_api::names;

/// How long a pod must be ready before the next one restarts. Clients can reach it only once every Kubernetes
/// node knows its new address, and kube-proxy syncs once a second, or later on a busy node. Without this
/// delay, clients would have no working address for a second or two.
pub const MIN_READY: SignedDuration = SignedDuration::from_secs(4);

/// The restart order. Unready or lagging nodes come first, because a restart may fix them and they block the
/// others. Then come nodes whose template is already updated, then controllers with the active one last, then
/// brokers.
pub fn restart_order(view: &NodeView<'_>, kafka_state: &KafkaState) -> impl Ord + use<> {
    let id = view.node.id;
    let leader = kafka_state.quorum.as_ref().and_then(|q| q.leader);
    (
        is_healthy(view, kafka_state),
        !view.needs_new_pod(),
        !view.node.is_controller(),
        leader == Some(id.0),
        id,
    )
}

/// Whether the node is ready and its replicas are in sync.
fn is_healthy(view: &NodeView<'_>, kafka_state: &KafkaState) -> bool {
    let id = view.node.id.0;
    let lags = |placement: &Placement| placement.on(id).any(|p| !p.isr.contains(&id));
    view.is_ready() && !kafka_state.placement.as_ref().is_some_and(lags)
}

/// The next node to restart. Prefers the first unhealthy node that can restart now, because unhealthy nodes
/// may block each other. Otherwise returns the first node in restart order.
pub fn next_to_restart<'a, 'b>(
    views: &'b [NodeView<'a>],
    may_proceed: bool,
    kafka_state: &KafkaState,
    now: Timestamp,
) -> Option<&'b NodeView<'a>> {
    let due = due_for_restart(views, may_proceed, kafka_state);
    let unhealthy =
        due.iter().find(|v| !is_healthy(v, kafka_state) && can_restart(v, views, kafka_state, now).is_ok());
    unhealthy.or(due.first()).copied()
}

/// The nodes that need a restart, in order.
fn due_for_restart<'a, 'b>(
    views: &'b [NodeView<'a>],
    may_proceed: bool,
    kafka_state: &KafkaState,
) -> Vec<&'b NodeView<'a>> {
    let is_changed = |v: &NodeView<'_>| v.is_outdated || (v.may_change() && v.is_running());
    // An unready node restarts with its StatefulSet's template even if the rollout is blocked.
    let needs_repair = |v: &NodeView<'_>| v.is_outdated && !v.is_ready();
    let is_due = |v: &&NodeView<'_>| {
        v.skip_reason.is_none()
            && (v.has_restart_annotation || needs_repair(v) || (may_proceed && is_changed(v)))
    };

    let mut due: Vec<_> = views.iter().filter(is_due).collect();
    due.sort_by_key(|v| restart_order(v, kafka_state));
    due
}

/// Selects the brokers that can restart at the same time.
pub struct RestartBatch<'a, 'b> {
    pub views: &'b [NodeView<'a>],
    /// Whether the rollout may apply a spec change.
    pub may_proceed: bool,
    pub kafka_state: &'b KafkaState,
    /// The maximum number of nodes that are down at once.
    pub max_concurrent: usize,
    pub now: Timestamp,
}

impl<'a, 'b> RestartBatch<'a, 'b> {
    /// The brokers that may join the restarts in progress. Empty if any node is stuck, or is down for another
    /// reason than a restart.
    pub fn additions_to_current_batch(&self) -> Vec<&'b NodeView<'a>> {
        let now = self.now;
        let down: Vec<_> = self.views.iter().filter(|v| !v.is_ready() || v.is_newly_ready(now)).collect();
        let has_begun = |v: &NodeView<'_>| {
            v.is_terminating(now) || (v.pod.is_some() && v.is_up_to_date() && !v.is_stuck(now))
        };
        if !down.is_empty() && down.iter().all(|v| is_dedicated_broker(v) && has_begun(v)) {
            self.select_additions(down)
        } else {
            Vec::new()
        }
    }

    /// The brokers that may restart together with `first`, which is the next node.
    pub fn batched_with(&self, first: &'b NodeView<'a>) -> Vec<&'b NodeView<'a>> {
        if self.may_join(first) { self.select_additions(vec![first]) } else { Vec::new() }
    }

    /// Selects brokers that share no partition with the nodes that are `down`, nor with each other. Prefers
    /// the same rack, because replicas are spread over racks. Selects none without an active controller to
    /// approve the shutdowns.
    fn select_additions(&self, down: Vec<&'b NodeView<'a>>) -> Vec<&'b NodeView<'a>> {
        let has_leader = self.kafka_state.quorum.as_ref().is_some_and(|quorum| quorum.leader.is_some());
        let placement = self.kafka_state.placement.as_ref().filter(|_| has_leader);
        let Some(placement) = placement else { return Vec::new() };

        let mut due = due_for_restart(self.views, self.may_proceed, self.kafka_state);
        due.retain(|v| self.may_join(v) && down.iter().all(|other| other.node.id != v.node.id));
        due.sort_by_key(|v| !down.iter().any(|other| v.is_in_same_rack(other)));

        let mut batch = down;
        let mut joining = Vec::new();
        for view in due {
            let id = view.node.id.0;
            let is_down = |replica: &i32| batch.iter().any(|v| v.node.id.0 == *replica);
            let is_safe = |p: &PartitionPlacement| {
                !p.has_lagging_replica_besides(id) && !p.replicas.iter().any(is_down)
            };
            if batch.len() < self.max_concurrent && placement.on(id).all(is_safe) {
                batch.push(view);
                joining.push(view);
            }
        }
        joining
    }

    /// A broker joins a batch only after a canary with the same requested spec is ready with the change. So a
    /// bad change takes down only one node.
    fn may_join(&self, view: &NodeView<'_>) -> bool {
        let is_stable = |v: &NodeView<'_>| v.is_ready() && !v.is_newly_ready(self.now);
        let is_canary = |v: &NodeView<'_>| {
            is_stable(v) && v.is_up_to_date() && v.node.spec_digest == view.node.spec_digest
        };
        is_dedicated_broker(view)
            && is_stable(view)
            && is_healthy(view, self.kafka_state)
            && self.views.iter().any(is_canary)
    }
}

fn is_dedicated_broker(view: &NodeView<'_>) -> bool {
    view.node.is_broker() && !view.node.is_controller()
}

/// Checks that the cluster stays available while this node restarts. The error is the reason to wait.
pub fn can_restart(
    view: &NodeView<'_>,
    views: &[NodeView<'_>],
    kafka_state: &KafkaState,
    now: Timestamp,
) -> Result<(), String> {
    if Bug::UncheckedRestart.is_injected() {
        return Ok(());
    }

    let mut others = views.iter().filter(|v| v.node.id != view.node.id);
    let has_ready_broker = views.iter().any(|v| v.node.is_broker() && v.is_ready());
    let has_leader = kafka_state.quorum.as_ref().is_some_and(|quorum| quorum.leader.is_some());
    // Several unready nodes may all need the change. So an unready node does not wait for another that lacks
    // the change, nor indefinitely for one that cannot become ready alone.
    let may_become_ready = |v: &NodeView<'_>| (has_ready_broker && has_leader) || !v.is_stuck(now);
    let must_wait_for = |v: &&NodeView<'_>| {
        view.is_ready() || (!(v.needs_new_pod() || v.may_change()) && may_become_ready(v))
    };
    if let Some(other) = others.clone().find(|v| !v.is_ready() && must_wait_for(v)) {
        let pod = names::pod(&other.node.name);
        return Err(match other.pending_readiness_gate() {
            Some(gate) => format!("pod {pod} is waiting for its readiness gate {gate}"),
            None => format!("pod {pod} is not ready"),
        });
    }

    if let Some(other) = others.clone().find(|v| v.is_newly_ready(now)) {
        let pod = names::pod(&other.node.name);
        return Err(format!("pod {pod} has been ready for less than {} s", MIN_READY.as_secs()));
    }

    ephemeral::can_discard_storage(view, views, kafka_state)?;
    if !has_ready_broker && !view.is_ready() {
        // No broker is ready, so there is no availability to protect and no broker to query.
        return Ok(());
    }

    let id = view.node.id.0;
    if view.node.is_broker() && others.clone().any(|v| v.node.is_broker()) {
        let placement = kafka_state.placement.as_ref().ok_or(
            "the controllers do not respond to the operator; check their pods, and that the operator can \
             reach them",
        )?;
        // Do not block an unready node that is the last in-sync replica. The others cannot catch up until it
        // is ready.
        let is_affected =
            |p: &&PartitionPlacement| view.is_ready() || (p.isr.contains(&id) && p.isr.len() > 1);
        if let Some(partition) =
            placement.on(id).filter(is_affected).find(|p| p.has_lagging_replica_besides(id))
        {
            return Err(format!("partition {} has out-of-sync replicas on other brokers", partition.name));
        }
    }

    if view.node.is_controller() && others.any(|v| v.node.is_controller()) {
        check_quorum_without(view, views, kafka_state, now)?;
    }
    Ok(())
}

/// Checks that the quorum stays available without this controller.
fn check_quorum_without(
    view: &NodeView<'_>,
    views: &[NodeView<'_>],
    kafka_state: &KafkaState,
    now: Timestamp,
) -> Result<(), String> {
    let quorum = kafka_state.quorum.as_ref().filter(|quorum| quorum.leader.is_some());
    let Some(quorum) = quorum else {
        // If too many controllers are unready, there is no quorum until they restart with the fix.
        return if view.is_stuck(now) {
            Ok(())
        } else {
            Err("the active controller is unknown; check the controller pods".to_owned())
        };
    };

    let id = view.node.id.0;
    let (caught_up_voters, majority) = quorum.other_caught_up_voters_and_majority(id);
    // With two controllers, any restart loses the majority. It is enough that the other one has caught up.
    let controllers = views.iter().filter(|v| v.node.is_controller()).count().max(quorum.voters.len());
    let counts_toward_majority =
        quorum.voters.iter().any(|v| v.id == id) && (view.is_ready() || quorum.is_voter_caught_up(id));
    if counts_toward_majority && caught_up_voters < majority.min(controllers.saturating_sub(1)) {
        return Err("too few of the other controllers have caught up to keep a majority".to_owned());
    }
    Ok(())
}
