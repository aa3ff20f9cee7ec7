//! Plans partition reassignments to drain removed brokers, fill new brokers with their share of replicas,
//! change replication factors and balance the load. The plan depends on the cluster's metadata, the desired
//! brokers and the `ReassignmentStatus`.
//!
//! Ongoing reassignments are always read from the metadata. The operator records each reassignment in the
//! status before starting it, so it can resume after a crash at any point. It treats unrecorded reassignments
//! as a user's, and waits for them.

mod balance;
mod drain;
mod fill;
mod inputs;
mod layout;
mod leaders;
mod ongoing;
mod resize;
pub mod settings;
mod slots;

pub use inputs::ReassignmentInputs;
pub use layout::Move;
pub use resize::target_replica_count;

use crate::{
    cluster::spec::reassignment::Reassignment, context::ReplicationFactors, kafka::ConfigUpdate, metadata,
};
use layout::ReplicaLayout;
use ongoing::OngoingMoves;
use ottla_api::{
    balance::BalanceStatus,
    reassignment::{ReassignmentStatus, Rebalance},
};
use ottla_quorum::{MetadataImage, image::PartitionImage};
use ottla_wire::Str;
use slots::MoveSlots;
use std::collections::BTreeSet;

/// The reassignment actions of one reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReassignmentPlan {
    /// The status to write before any request is sent.
    pub status: ReassignmentStatus,
    /// Configuration changes to apply before replicas move.
    pub config_updates: Vec<ConfigUpdate>,
    /// Reassignments to start.
    pub moves_to_start: Vec<Move>,
    /// Reassignments to cancel.
    pub cancel: Vec<(Str, i32)>,
    /// Partitions that need a preferred leader election.
    pub elect: Vec<(Str, i32)>,
    /// The reason why no broker can be removed.
    pub rejection: Option<String>,
    /// The reason why pending work cannot start now.
    pub wait_reason: Option<String>,
    /// More steps will follow soon.
    pub is_in_progress: bool,
    /// For `status.balance`. It is also written before any request, because it tracks the bytes moved today.
    pub balance: Option<BalanceStatus>,
}

impl ReassignmentPlan {
    /// A plan that does nothing and keeps the existing status.
    pub fn waiting(resource: &Reassignment, reason: impl Into<String>) -> Self {
        let status = resource.status.clone();
        let is_in_progress = !resource.status.is_empty();
        let balance = resource.balance.as_ref().and(resource.balance_status.clone());
        Self { status, wait_reason: Some(reason.into()), is_in_progress, balance, ..Self::default() }
    }

    /// Whether the plan sends any request to the brokers.
    pub fn has_requests(&self) -> bool {
        !(self.config_updates.is_empty()
            && self.moves_to_start.is_empty()
            && self.cancel.is_empty()
            && self.elect.is_empty())
    }

    /// Whether the operator has set a cordon or throttle on a broker. These must be removed before it is
    /// unregistered.
    pub fn has_settings_on(&self, broker: i32) -> bool {
        self.status.cordoned.contains(&broker) || self.status.throttled_brokers.contains(&broker)
    }

    /// Describes the reassignments for users, or returns `None` if there are none.
    pub fn describe(&self, rebalance: Rebalance) -> Option<String> {
        if let Some(status) = self.balance.as_ref().filter(|_| self.status.balancing) {
            let error = self.wait_reason.as_ref().map(|why| format!("; waiting: {why}")).unwrap_or_default();
            return Some(format!("balancing the load; {}{error}", status.message));
        }

        let new: Vec<_> = self.status.filling.iter().map(ToString::to_string).collect();
        if new.is_empty() || rebalance == Rebalance::Never {
            return self.describe_recorded_partitions();
        }

        let new = format!("rebalancing partitions onto new brokers ({})", new.join(", "));
        Some(match (&self.wait_reason, self.status.partitions.len()) {
            (Some(why), _) => format!("{new}; waiting: {why}"),
            (None, 0) => new,
            (None, count) => format!("{new}; {count} partition(s) moving"),
        })
    }

    /// Elections and cancellations can outlast the operation that caused them, so they are named separately.
    fn describe_recorded_partitions(&self) -> Option<String> {
        let recorded = self.status.partitions.len();
        let is_moving = !self.moves_to_start.is_empty() || recorded > self.cancel.len() + self.elect.len();
        let (action, count) = if is_moving {
            ("changing the replication factor", recorded)
        } else if self.cancel.is_empty() {
            ("electing the preferred leader", self.elect.len())
        } else {
            ("canceling the reassignment", self.cancel.len())
        };

        (count > 0).then(|| format!("{action} of {count} partition(s)"))
    }
}

fn name(topic: &str, partition: i32) -> String {
    format!("{topic}-{partition}")
}

/// The inverse of [`name`].
fn parse_name(name: &str) -> Option<(&str, i32)> {
    let (topic, partition) = name.rsplit_once('-')?;
    Some((topic, partition.parse().ok()?))
}

/// A partition's replicas once its reassignment is complete.
fn target_replicas(partition: &PartitionImage) -> Vec<i32> {
    partition.replicas.iter().copied().filter(|id| !partition.removing_replicas.contains(id)).collect()
}

/// Plans the reassignments of one reconciliation.
pub fn plan(inputs: &ReassignmentInputs<'_>) -> ReassignmentPlan {
    let ReassignmentInputs { image, resource, .. } = inputs;
    let status = &resource.status;
    let is_resized = resize::is_due(image, &inputs.replication_factors(&inputs.leaving));
    if status.is_empty() && inputs.leaving.is_empty() && !is_resized && resource.balance.is_none() {
        return ReassignmentPlan::default();
    }
    if !metadata::has_reached(image, status.metadata_offset) {
        return ReassignmentPlan::waiting(
            resource,
            "the operator's metadata does not show its latest reassignments yet",
        );
    }

    let rejection = check_remaining_brokers(inputs);
    let leaving = if rejection.is_some() { BTreeSet::new() } else { inputs.leaving.clone() };
    let factors = inputs.replication_factors(&leaving);
    let mut filling: BTreeSet<i32> =
        status.filling.iter().copied().filter(|id| inputs.desired_brokers.contains(id)).collect();

    let is_filling = |filling: &BTreeSet<i32>| !filling.is_empty() && resource.rebalance == Rebalance::Auto;
    let is_shrinking_or_resized = is_resized || !inputs.leaving.is_empty();
    let is_balancing = balance::is_active(inputs, is_shrinking_or_resized || is_filling(&filling));
    // Load-balancing moves do not count as filling, even if their target is a new broker.
    let fill_targets = if status.balancing { &BTreeSet::new() } else { &filling };
    let ongoing =
        OngoingMoves::new(image, &status.partitions, &leaving, fill_targets, &factors, is_balancing);
    let elect = elections(image, &status.partitions);
    let mut next = plan_next_moves(inputs, &leaving, &filling, &factors, &ongoing, elect.is_empty());
    if next.are_new_brokers_populated {
        filling.clear();
    }

    let is_filling = is_filling(&filling);
    let is_scaling = is_filling || is_shrinking_or_resized || !next.moves_to_start.is_empty();
    let balance = balance::plan(inputs, &ongoing, !elect.is_empty(), is_scaling);
    next.moves_to_start.extend(balance.moves_to_start);

    let moves = [ongoing.active, next.moves_to_start.clone()].concat();
    let moving_partitions = moves.iter().map(|planned| name(&planned.topic, planned.partition));
    let others = ongoing.obsolete.iter().chain(&elect).map(|(topic, index)| name(topic, *index));
    let mut plan = ReassignmentPlan {
        status: ReassignmentStatus {
            filling: filling.into_iter().collect(),
            partitions: moving_partitions.chain(others).collect::<BTreeSet<_>>().into_iter().collect(),
            metadata_offset: status.metadata_offset,
            balancing: balance.is_active,
            ..ReassignmentStatus::default()
        },
        moves_to_start: next.moves_to_start,
        cancel: ongoing.obsolete,
        elect,
        rejection,
        wait_reason: next.wait_reason,
        balance: balance.status,
        ..ReassignmentPlan::default()
    };

    plan_settings(inputs, &leaving, &moves, &mut plan);
    if plan.status.is_empty() {
        plan.status.metadata_offset = 0;
    }

    let rest = ReassignmentStatus { filling: Vec::new(), ..plan.status.clone() };
    plan.is_in_progress = is_filling || !rest.is_empty();
    plan
}

/// The reassignments to start in addition to the ongoing ones.
#[derive(Default)]
struct NextMoves {
    moves_to_start: Vec<Move>,
    wait_reason: Option<String>,
    /// The new brokers have received their share.
    are_new_brokers_populated: bool,
}

/// Replication factors change first, because a decrease leaves less to move. Then removed brokers are
/// drained. New brokers are filled when nothing else is moving.
fn plan_next_moves(
    inputs: &ReassignmentInputs<'_>,
    leaving: &BTreeSet<i32>,
    new_brokers: &BTreeSet<i32>,
    factors: &ReplicationFactors,
    ongoing: &OngoingMoves,
    are_leaders_elected: bool,
) -> NextMoves {
    let is_resized = resize::is_due(inputs.image, factors);
    let is_due = !leaving.is_empty() || !new_brokers.is_empty() || is_resized;
    let wait_reason = inputs.wait_reason().filter(|_| is_due);
    if wait_reason.is_some() || !ongoing.obsolete.is_empty() {
        return NextMoves { wait_reason, ..NextMoves::default() };
    }

    let mut layout = ReplicaLayout::new(inputs.image, &inputs.eligible_brokers());
    let mut slots = MoveSlots::remaining(ongoing.active.len(), ongoing.active.iter().flat_map(Move::added));
    let mut moves_to_start = resize::moves(&mut layout, factors, &mut slots);
    moves_to_start.extend(drain::moves(&mut layout, leaving, &mut slots));

    let is_idle = moves_to_start.is_empty() && inputs.leaving.is_empty() && are_leaders_elected;
    if !is_idle || new_brokers.is_empty() || inputs.resource.rebalance == Rebalance::Never {
        return NextMoves { moves_to_start, ..NextMoves::default() };
    }
    if let Some(other) = &ongoing.external {
        let wait_reason =
            Some(format!("partition {other} has a reassignment in progress that the operator did not start"));
        return NextMoves { wait_reason, ..NextMoves::default() };
    }

    let moves_to_start = fill::moves(&mut layout, new_brokers, &mut slots);
    let are_new_brokers_populated = moves_to_start.is_empty() && ongoing.active.is_empty();
    NextMoves { moves_to_start, wait_reason: None, are_new_brokers_populated }
}

/// Plans the cordons and throttles for these moves.
fn plan_settings(
    inputs: &ReassignmentInputs<'_>,
    leaving: &BTreeSet<i32>,
    moves: &[Move],
    plan: &mut ReassignmentPlan,
) {
    let ReassignmentInputs { image, resource, stopped, .. } = inputs;
    let status = &resource.status;
    let cordoned = leaving.difference(stopped).copied().collect();
    let copying: BTreeSet<i32> = moves
        .iter()
        .filter(|planned| planned.added().next().is_some())
        .flat_map(|planned| planned.from.iter().copied().chain(planned.added()))
        .collect();

    let ids = |names: &[Str]| names.iter().filter_map(|name| name.parse().ok()).collect();
    let cordons = settings::cordons(image, &cordoned, &status.cordoned);
    plan.status.cordoned = ids(&cordons.owned);
    let rates = settings::rates(image, &copying, resource.throttle, &status.throttled_brokers);
    plan.status.throttled_brokers = ids(&rates.owned);
    let throttled = settings::throttled(image, moves.iter(), &status.throttled_topics);
    plan.status.throttled_topics = throttled.owned.iter().map(ToString::to_string).collect();
    plan.config_updates = [cordons.changes, rates.changes, throttled.changes].concat();
}

/// Reports a topic whose replication factor exceeds the number of remaining brokers.
fn check_remaining_brokers(inputs: &ReassignmentInputs<'_>) -> Option<String> {
    let eligible = inputs.eligible_brokers().len();
    let sizes = inputs.replication_factors(&inputs.leaving);

    // Count the target replicas, so that ongoing reassignments do not inflate the number.
    let replicas = |partition: &PartitionImage| {
        let replicas = target_replicas(partition);
        replicas.iter().any(|id| inputs.leaving.contains(id)).then_some(replicas.len())
    };
    let topics = inputs.image.topics.iter();
    let mut topic_factors = topics.filter_map(|topic| {
        let current = topic.partitions.values().filter_map(|partition| replicas(partition)).max()?;
        Some((topic, sizes.get(&topic.name).copied().unwrap_or(current)))
    });
    let (topic, replicas) = topic_factors.find(|(_, replicas)| *replicas > eligible)?;

    let brokers = match eligible {
        1 => "only 1 eligible broker would remain".to_owned(),
        _ => format!("only {eligible} eligible brokers would remain"),
    };
    Some(format!("topic {} has replication factor {replicas}, but {brokers}", topic.name))
}

/// The partitions whose reassignment by the operator has finished, and whose preferred leader could lead but
/// does not.
fn elections(image: &MetadataImage, recorded: &[String]) -> Vec<(Str, i32)> {
    let partition = |name: &String| {
        let (topic, index) = parse_name(name)?;
        let topic = image.topics.by_name(topic)?;
        Some((topic.name.clone(), index, topic.partitions.get(&index)?))
    };

    let moved = recorded.iter().filter_map(partition);
    let is_due = |state| metadata::electable_preferred_leader(image, state).is_some();
    moved.filter(|(_, _, state)| is_due(state)).map(|(topic, index, _)| (topic, index)).collect()
}

#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) mod world;
