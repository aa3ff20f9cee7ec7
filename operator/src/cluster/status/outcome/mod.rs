//! Reduces the results of a reconciliation to a single outcome for the cluster. If several apply, [`ORDER`]
//! decides which is reported.

use super::{
    StatusInputs, ephemeral,
    health::HealthProblem,
    nodes::{pod_not_ready, volume_not_bound},
};
use crate::cluster::plan::{pause, quorum};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use ottla_api::{
    cluster::Mode,
    conditions::{self, ConditionType, Outcome, State},
    ids::NodeId,
    names,
    reasons::{
        Reason,
        cluster::{
            BACKUP_EXISTS, BACKUP_UNCHECKED, BROKER_UNREACHED, CLAIM_CONFLICT, CONFIGURATION_PENDING, PAUSED,
            PAUSING, POD_UNSCHEDULABLE, QUORUM_CHANGING, QUORUM_LOST, READY, REBALANCING, RESTARTING,
            RESTORE_REFUSED, ROLLOUT_HELD, ROUTE_PENDING, SCALE_DOWN_BLOCKED, SCALING_DOWN,
            SECURITY_NOT_IN_FORCE,
        },
    },
    rollout::{RolloutState, RolloutStatus},
};
use ottla_backup::state::HoldReason;
use std::collections::BTreeSet;

type OutcomeCheck = fn(&StatusInputs<'_>) -> Option<Outcome>;

/// In order of priority, from total outages to changes in a cluster that keeps serving.
const ORDER: [OutcomeCheck; 17] = [
    paused,
    held,
    ephemeral::quorum_lost,
    quorum_lost,
    volume_not_bound,
    pod_not_ready,
    route_pending,
    foreign_pvc,
    scale_down_blocked,
    quorum_changing,
    scaling_down,
    restarting,
    rebalancing,
    defaults_pending,
    configuration_pending,
    unhealthy,
    store_not_applied,
];

/// The outcome of a reconciliation. If no other outcome applies, the cluster is ready.
pub fn outcome(inputs: &StatusInputs<'_>) -> Outcome {
    let outcome = ORDER.iter().find_map(|check| check(inputs)).unwrap_or_else(|| ready(inputs));
    let hint = missing_controllers_hint(inputs).or_else(|| ephemeral::hint(inputs));
    let outcome = match hint.filter(|_| outcome.state == State::Progressing) {
        Some(hint) => Outcome { message: format!("{}; {hint}", outcome.message), ..outcome },
        None => outcome,
    };

    match inputs.actions.refusals.summary() {
        Some(refusal) => with_refusal(outcome, refusal),
        None => outcome,
    }
}

/// A refused object sets `Degraded` whatever else is reported. It does not change `Ready`.
fn with_refusal(outcome: Outcome, (reason, refusal): (Reason, String)) -> Outcome {
    let also = conditions::REASON_SEPARATOR;
    match outcome.state {
        State::Ready | State::ReadyProgressing | State::ReadyWithWarning => {
            Outcome::degraded(reason, refusal, true)
        }
        State::Progressing | State::Stopped => Outcome::degraded(
            reason,
            format!("{refusal}{also}{}: {}", outcome.reason, outcome.message),
            false,
        ),
        State::ReadyDegraded | State::Degraded => {
            Outcome { message: format!("{}{also}{reason}: {refusal}", outcome.message), ..outcome }
        }
    }
}

/// A change is in progress while the cluster stays ready.
fn progressing(reason: Reason, message: String) -> Outcome {
    Outcome { reason, message, state: State::ReadyProgressing }
}

fn paused(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    if inputs.cluster.mode != Mode::Hibernated {
        return None;
    }

    let pods: Vec<_> = inputs.observed.pods.iter().map(ResourceExt::name_any).collect();
    if pods.is_empty() && inputs.observed.stateful_sets.iter().all(|set| pause::replicas(set) == 0) {
        let message =
            "hibernated by spec.mode: all nodes are stopped; volumes, IDs and addresses are kept".to_owned();
        return Some(Outcome { reason: PAUSED, message, state: State::Stopped });
    }

    Some(Outcome::progressing(
        PAUSING,
        format!("hibernating because of spec.mode: waiting for {} to stop", pods.join(", ")),
    ))
}

/// The brokers of a new cluster serve no client until the user has decided about its restore.
pub fn held(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let (reason, cause) = inputs.observed.hold.as_ref()?;
    let message = format!("the cluster serves no client: {cause}");
    Some(match reason {
        HoldReason::BackupRefused | HoldReason::WeakerSettings => {
            Outcome::degraded(RESTORE_REFUSED, message, false)
        }
        HoldReason::BackupExists => Outcome::degraded(BACKUP_EXISTS, message, false),
        HoldReason::StoreUnanswered => Outcome::degraded(BACKUP_UNCHECKED, message, false),
    })
}

/// Too many controllers have failed, and the quorum no longer responds. The first node's problem is reported
/// as the cause. A cluster that is merely starting does not count.
fn quorum_lost(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let (ready_count, majority) =
        inputs.ready_voters_below_majority().filter(|_| inputs.actions.voters.is_none())?;
    let cause = volume_not_bound(inputs).or_else(|| pod_not_ready(inputs))?;
    let is_failure = cause.state == State::Degraded || cause.reason == POD_UNSCHEDULABLE;

    let message = format!(
        "{ready_count} of {} controllers are ready, but {majority} are needed to elect leaders and change \
         topics: {}",
        inputs.voters.len(),
        cause.message
    );
    is_failure.then(|| Outcome::degraded(QUORUM_LOST, message, false))
}

fn route_pending(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let (id, problem) = inputs.actions.addresses.routes.blocked_brokers.iter().next()?;
    let message = format!("broker {id} starts once its route is accepted: {}", problem.message());
    Some(match problem.reason {
        ROUTE_PENDING => progressing(problem.reason, message),
        reason => Outcome::degraded(reason, message, true),
    })
}

fn foreign_pvc(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let claim = inputs.observed.foreign_pvcs.first()?;
    let label = names::CLUSTER;
    let message = format!(
        "PVC {claim} has this cluster's label {label}, but its name matches none of the cluster's nodes, \
         so it is ignored; remove the label"
    );
    Some(Outcome::degraded(CLAIM_CONFLICT, message, true))
}

fn scale_down_blocked(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let actions = inputs.actions;
    let (id, reason) =
        actions.scale_down.pending.iter().find(|(id, _)| actions.scale_down.blocked.contains(id))?;
    let pool = actions.leaving.iter().find(|n| n.id == *id).map(|n| n.pool.as_str()).unwrap_or_default();

    let message = format!(
        "spec.nodePools[{pool}].replicas: node {id} {reason}; lower the topic's replication factor, or \
         set the pool back to its previous number of nodes"
    );
    Some(Outcome::degraded(SCALE_DOWN_BLOCKED, message, true))
}

fn quorum_changing(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let message = match inputs.actions.quorum.as_ref()? {
        quorum::QuorumPlan::UpToDate => return None,
        quorum::QuorumPlan::Blocked(reason) => format!("waiting to change the controller quorum: {reason}"),
        quorum::QuorumPlan::Step(quorum::VoterChange::Add { id, .. }) => {
            format!("added controller {id} to the voters")
        }
        quorum::QuorumPlan::Step(quorum::VoterChange::Remove { id, .. }) => {
            format!("removed controller {id} from the voters")
        }
    };
    Some(progressing(QUORUM_CHANGING, message))
}

fn scaling_down(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let (id, reason) = inputs.actions.scale_down.pending.iter().next()?;
    Some(progressing(SCALING_DOWN, format!("node {id} {reason}")))
}

fn restarting(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let restart = &inputs.actions.restart;
    let starting = restart.restarting.iter().filter(|id| !restart.pending.contains_key(id));
    let starting = starting.map(|id| format!("node {id} is starting after its restart"));
    let message = || starting.chain(pending_restart_reasons(inputs)).collect::<Vec<_>>().join("; ");

    let is_in_progress = restart.is_requested || !restart.restarting.is_empty();
    is_in_progress.then(|| progressing(RESTARTING, message()))
}

fn rebalancing(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let moves = inputs.actions.moves.describe(inputs.cluster.reassignment.rebalance);
    moves.map(|message| progressing(REBALANCING, message))
}

/// Between the last replica move and the restart that follows, the spec is not in effect yet.
fn defaults_pending(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let restart = &inputs.actions.restart;
    let message =
        "a rolling restart will follow, to apply the replication defaults for the new number of brokers";
    let is_next =
        inputs.cluster.replication_defaults.pending && restart.awaits_scaling && restart.remaining.is_some();
    is_next.then(|| progressing(RESTARTING, message.to_owned()))
}

/// The reason why each pending node has not restarted yet.
fn pending_restart_reasons(inputs: &StatusInputs<'_>) -> impl Iterator<Item = String> {
    let pending = |(id, reason): (&NodeId, &String)| format!("node {id} {reason}");
    inputs.actions.restart.pending.iter().map(pending)
}

/// A new cluster is not ready until its dynamic config has been applied once, so that no topic is created
/// with the wrong defaults. After a later spec change, it is progressing until the config is applied.
fn configuration_pending(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let (reason, message) = inputs.actions.not_in_effect()?;
    let before = inputs.conditions();
    let was_applied = conditions::is_true(ConditionType::ConfigurationApplied, before);

    match reason {
        CONFIGURATION_PENDING | BROKER_UNREACHED if !was_applied && !conditions::is_ready(before) => {
            Some(Outcome::progressing(reason, message))
        }
        CONFIGURATION_PENDING | BROKER_UNREACHED
            if conditions::applied_generation(before) != inputs.resource.metadata.generation =>
        {
            Some(progressing(reason, message))
        }
        SECURITY_NOT_IN_FORCE => Some(Outcome::degraded(reason, message, true)),
        _ => None,
    }
}

fn unhealthy(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    match inputs.health_problem.as_ref()? {
        HealthProblem::Persistent(outcome) => Some(outcome.clone()),
        HealthProblem::Transient { last_reported } => last_reported.clone(),
    }
}

fn store_not_applied(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let problem = inputs.cluster.store_problem.as_ref()?;
    Some(Outcome::degraded(
        problem.reason(),
        format!("brokers keep their previous store settings: {problem}"),
        true,
    ))
}

fn ready(inputs: &StatusInputs<'_>) -> Outcome {
    let restart = &inputs.actions.restart;
    let is_blocked = |rollout: &RolloutStatus| rollout.state == RolloutState::Held && rollout.node.is_some();
    let is_manual = restart.remaining.as_ref().is_some_and(|plan| plan.restart.is_some());
    let (details, is_rollout_blocked) = match &restart.blocker {
        Some(blocker) if is_manual => {
            (vec![format!("the manual restart is not complete yet: {blocker}")], true)
        }
        Some(blocker) => (vec![format!("the spec change is not applied yet: {blocker}")], true),
        None => (pending_restart_reasons(inputs).collect(), restart.rollout.as_ref().is_some_and(is_blocked)),
    };

    let message = [vec!["all nodes are ready".to_owned()], details].concat().join("; ");
    Outcome { reason: if is_rollout_blocked { ROLLOUT_HELD } else { READY }, message, state: State::Ready }
}

/// A cluster that is recreated from retained PVCs with different nodes may wait forever for its old
/// controllers. This hint names them while no voter is known.
fn missing_controllers_hint(inputs: &StatusInputs<'_>) -> Option<String> {
    let cluster = inputs.cluster;
    let is_initial_voter = |claim: &&PersistentVolumeClaim| {
        claim.annotations().get(names::IS_INITIAL_VOTER).is_some_and(|value| value == "true")
    };
    let pvc_names = inputs.observed.pvcs.iter().filter(is_initial_voter).map(ResourceExt::name_any);
    let nodes = pvc_names.filter_map(|claim| names::parse_pvc_name(&cluster.name, &claim));
    let initial: BTreeSet<_> = nodes.map(|(_, pool, id)| names::node(&cluster.name, &pool, id)).collect();

    let is_missing = |node: &&String| cluster.controllers().all(|controller| controller.name != **node);
    let missing: Vec<_> = initial.iter().filter(is_missing).map(String::as_str).collect();
    let blocks_quorum = inputs.voters.is_empty() && !missing.is_empty() && missing.len() * 2 >= initial.len();
    blocks_quorum.then(|| {
        format!(
            "retained PVCs belong to controllers {}, which are missing from spec.nodePools; if the cluster \
             does not start, add them back by restoring their pool with its previous name and the \
             controller role",
            missing.join(", ")
        )
    })
}

#[cfg(test)]
mod tests;
