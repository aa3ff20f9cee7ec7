//! Balancing by load: first leaders by traffic, then replicas by disk usage. It starts one batch of steps at
//! a time, and only when nothing else changes the cluster.

mod model;
mod report;
mod search;

use super::{
    Move, ReassignmentInputs, name, ongoing::OngoingMoves, parse_name, slots::MoveSlots, target_replica_count,
};
use crate::cluster::spec::reassignment::BalanceSettings;
use model::{BalanceStep, Goal, LoadModel};
use ottla_api::balance::{BalanceMode, BalanceStatus};
use search::{BalanceSearch, BatchLimits};
use std::collections::BTreeSet;

/// The balancing actions of one reconciliation.
#[derive(Debug, Default)]
pub struct BalancePlan {
    /// The moves that start now.
    pub moves_to_start: Vec<Move>,
    /// For `status.balance`. `None` if balancing is off.
    pub status: Option<BalanceStatus>,
    /// Whether balancing has started and is not complete.
    pub is_active: bool,
}

/// Whether the reassignments recorded in the status are balancing moves that should continue. A replica move
/// blocks restarts of the partition's brokers, so every other operation takes priority. `is_scaling` means
/// that replicas must move for another reason.
pub fn is_active(inputs: &ReassignmentInputs<'_>, is_scaling: bool) -> bool {
    let settings = &inputs.resource;
    let exceeds_throttle = |name: &String| {
        let (topic, index) = parse_name(name)?;
        let partition =
            inputs.image.partition(topic, index).filter(|partition| partition.is_reassigning())?;
        let load = inputs.load.as_ref()?.partitions.get(topic)?.get(&index)?;
        Some(load.rate_in.saturating_mul(target_replica_count(partition) as u64) >= settings.throttle)
    };

    settings.status.balancing
        && settings.balance.as_ref().is_some_and(|balance| balance.mode == BalanceMode::Auto)
        && !(is_scaling || inputs.is_draining || inputs.blocker.is_some())
        && !settings.status.partitions.iter().filter_map(exceeds_throttle).any(|too_fast| too_fast)
}

/// Plans the balancing. `is_electing` means that moved partitions still await a preferred leader election.
pub fn plan(
    inputs: &ReassignmentInputs<'_>,
    ongoing: &OngoingMoves,
    is_electing: bool,
    is_scaling: bool,
) -> BalancePlan {
    let Some(settings) = &inputs.resource.balance else { return BalancePlan::default() };

    let was_active = is_active(inputs, is_scaling);
    let is_running = was_active && (is_electing || !ongoing.active.is_empty());
    let mut plan = BalancePlan { is_active: is_running, ..BalancePlan::default() };
    let mut status = report::initial_status(inputs);
    let model = inputs.load.as_ref().and_then(|load| LoadModel::new(inputs, settings, load));
    let Some(model) = model else {
        report::set_measuring(&mut status, settings);
        return BalancePlan { status: Some(status), ..plan };
    };

    let search = || BalanceSearch::new(model.clone(), settings.tolerance(), inputs.resource.throttle);
    let mut proposal = search();
    let goals = Vec::from_iter(
        [Goal::Traffic, Goal::Disk].into_iter().filter(|goal| was_active || proposal.needs_balancing(*goal)),
    );
    let mut steps: Vec<_> = goals.iter().flat_map(|goal| proposal.run(*goal)).collect();
    if steps.iter().any(|step| step.goal == Goal::Disk) {
        // Moved replicas allow further leader changes.
        steps.extend(proposal.run(Goal::Traffic));
    }

    let in_progress = if was_active { ongoing.active.as_slice() } else { &[] };
    report::describe(&mut status, (&model, &proposal.model), &steps, in_progress);
    let blocker = find_blocker(inputs, ongoing, is_electing, is_scaling);
    if !is_running && !steps.is_empty() && settings.mode == BalanceMode::Auto && blocker.is_none() {
        plan.moves_to_start = batch(search(), &goals, settings, &mut status);
        plan.is_active = !plan.moves_to_start.is_empty();
    }

    let (state, message) = match settings.mode {
        _ if plan.is_active => ("Moving", report::remaining_message(&status)),
        _ if steps.is_empty() => report::idle_state(&proposal, settings, inputs.resource.throttle),
        BalanceMode::Propose => ("Proposed", report::remaining_message(&status)),
        BalanceMode::Auto => {
            ("Waiting", blocker.unwrap_or_else(|| report::daily_limit_message(&status, settings)))
        }
    };
    BalancePlan { status: Some(BalanceStatus { state: state.to_owned(), message, ..status }), ..plan }
}

/// Why no step may start now.
fn find_blocker(
    inputs: &ReassignmentInputs<'_>,
    ongoing: &OngoingMoves,
    is_electing: bool,
    is_scaling: bool,
) -> Option<String> {
    let draining = || inputs.is_draining.then(|| "a Kubernetes node is being drained".to_owned());
    let scaling = || {
        let is_moving = is_scaling || !ongoing.active.is_empty();
        is_moving.then(|| "scaling or a replication factor change must finish first".to_owned())
    };
    let canceling =
        || (!ongoing.obsolete.is_empty()).then(|| "earlier reassignments are being canceled".to_owned());
    let electing = || is_electing.then(|| "a preferred leader election must finish first".to_owned());
    let unreachable = || {
        let (id, listener) = inputs.unreachable.first_key_value()?;
        Some(format!("clients cannot reach broker {id} on listener {listener}"))
    };
    let external_move = || {
        let partition = ongoing.external.as_ref()?;
        Some(format!("partition {partition} has a reassignment in progress that the operator did not start"))
    };
    let under_replicated = || {
        inputs.image.topics.iter().find_map(|topic| {
            let (index, _) = topic
                .partitions
                .iter()
                .find(|(_, partition)| partition.isr.len() < partition.replicas.len())?;
            Some(format!("partition {} is under-replicated", name(&topic.name, *index)))
        })
    };

    inputs
        .wait_reason()
        .or_else(draining)
        .or_else(scaling)
        .or_else(canceling)
        .or_else(electing)
        .or_else(unreachable)
        .or_else(external_move)
        .or_else(under_replicated)
}

/// The moves that start now. Their size is charged to the daily data budget in `status`.
fn batch(
    mut search: BalanceSearch,
    goals: &[Goal],
    settings: &BalanceSettings,
    status: &mut BalanceStatus,
) -> Vec<Move> {
    let bytes_left_today = settings.max_moved_per_day.saturating_sub(status.moved_bytes.unsigned_abs());
    search.batch = Some(BatchLimits {
        slots: MoveSlots::remaining(0, std::iter::empty()),
        bytes_left_today,
        planned_partitions: BTreeSet::new(),
    });

    let before = search.model.clone();
    let steps =
        goals.iter().map(|goal| search.run(*goal)).find(|steps| !steps.is_empty()).unwrap_or_default();
    report::record_moved_bytes(status, &before, &steps);

    let as_move = |step: &BalanceStep| {
        let old = before.partitions.get(step.partition)?;
        let new = search.model.partitions.get(step.partition)?;
        Some(Move {
            topic: old.topic.clone(),
            partition: old.index,
            from: old.replicas.clone(),
            to: new.replicas.clone(),
        })
    };
    steps.iter().filter_map(as_move).collect()
}

#[cfg(test)]
mod tests;
