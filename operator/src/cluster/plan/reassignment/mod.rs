//! Plans partition reassignments to drain removed brokers, fill new ones, change replication factors and
//! balance the load. The plan depends on the cluster's metadata, the desired brokers and the operator's
//! record in the status.
//!
//! Ongoing reassignments are always read from the metadata. The operator records each of its own in the
//! status before starting it. It treats all others as a user's, and waits for them. So it can resume after
//! being killed at any point.

mod balance;
mod empty;
mod fill;
mod layout;
mod leading;
mod resize;
mod room;
pub mod settings;
mod situation;
mod under_way;

pub use layout::Move;
pub use resize::headed_for;
pub use situation::Situation;

use crate::{
    cluster::spec::reassignment::Reassignment, context::ReplicationFactors, kafka::Setting, metadata,
};
use layout::Layout;
use ottla_api::{
    balance::BalanceStatus,
    reassignment::{ReassignmentStatus, Rebalance},
};
use ottla_quorum::{MetadataImage, image::PartitionImage};
use ottla_wire::Str;
use room::Room;
use std::collections::BTreeSet;
use under_way::UnderWay;

/// The reassignment actions of one reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The record to write to the status before any request is sent.
    pub record: ReassignmentStatus,
    /// Configuration changes to apply before replicas move.
    pub settings: Vec<Setting>,
    /// Reassignments to start.
    pub begin: Vec<Move>,
    /// Reassignments to cancel.
    pub cancel: Vec<(Str, i32)>,
    /// Partitions that need a preferred leader election.
    pub elect: Vec<(Str, i32)>,
    /// The reason why no broker can be removed.
    pub refused: Option<String>,
    /// The reason why pending work cannot start now.
    pub waits: Option<String>,
    /// More steps will follow soon.
    pub is_under_way: bool,
    /// For `status.balance`. It is written with the record, because it has the spent budget.
    pub balance: Option<BalanceStatus>,
}

impl Plan {
    /// A plan that does nothing and keeps the existing record.
    pub fn waiting(given: &Reassignment, why: impl Into<String>) -> Self {
        let record = given.record.clone();
        let is_under_way = !given.record.is_empty();
        let balance = given.balance.as_ref().and(given.balance_status.clone());
        Self { record, waits: Some(why.into()), is_under_way, balance, ..Self::default() }
    }

    /// Whether the plan sends any request to the brokers.
    pub fn has_requests(&self) -> bool {
        !(self.settings.is_empty()
            && self.begin.is_empty()
            && self.cancel.is_empty()
            && self.elect.is_empty())
    }

    /// Whether the operator has set a cordon or throttle on a broker. These must be removed before it is
    /// unregistered.
    pub fn holds(&self, broker: i32) -> bool {
        self.record.cordoned.contains(&broker) || self.record.throttled_brokers.contains(&broker)
    }

    /// Describes the reassignments for users, or returns `None` if there are none.
    pub fn told(&self, wish: Rebalance) -> Option<String> {
        if let Some(status) = self.balance.as_ref().filter(|_| self.record.balancing) {
            let error = self.waits.as_ref().map(|why| format!("; waiting: {why}")).unwrap_or_default();
            return Some(format!("balancing the load; {}{error}", status.message));
        }

        let new: Vec<_> = self.record.filling.iter().map(ToString::to_string).collect();
        if new.is_empty() || wish == Rebalance::Never {
            let count = self.record.partitions.len();
            return (count > 0).then(|| format!("changing the replication factor of {count} partition(s)"));
        }

        let new = format!("rebalancing partitions onto new brokers ({})", new.join(", "));
        Some(match (&self.waits, self.record.partitions.len()) {
            (Some(why), _) => format!("{new}; waiting: {why}"),
            (None, 0) => new,
            (None, count) => format!("{new}; {count} partition(s) moving"),
        })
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
pub fn plan(situation: &Situation<'_>) -> Plan {
    let Situation { image, given, .. } = situation;
    let record = &given.record;
    let is_resized = resize::is_due(image, &situation.sizes(&situation.leaving));
    if record.is_empty() && situation.leaving.is_empty() && !is_resized && given.balance.is_none() {
        return Plan::default();
    }
    if image.offset().saturating_add(1) < record.metadata_offset {
        return Plan::waiting(given, "the operator's metadata does not show its latest reassignments yet");
    }

    let refused = misfit(situation);
    let leaving = if refused.is_some() { BTreeSet::new() } else { situation.leaving.clone() };
    let sizes = situation.sizes(&leaving);
    let mut filling: BTreeSet<i32> =
        record.filling.iter().copied().filter(|id| situation.staying.contains(id)).collect();

    let is_filling = |filling: &BTreeSet<i32>| !filling.is_empty() && given.rebalance == Rebalance::Auto;
    let is_shrinking_or_resized = is_resized || !situation.leaving.is_empty();
    let is_balancing = balance::is_active(situation, is_shrinking_or_resized || is_filling(&filling));
    // A balancing move to a new broker is not one that fills it.
    let filled = if record.balancing { &BTreeSet::new() } else { &filling };
    let under_way = UnderWay::new(image, &record.partitions, &leaving, filled, &sizes, is_balancing);
    let elect = elections(image, &record.partitions);
    let mut next = next(situation, &leaving, &filling, &sizes, &under_way, elect.is_empty());
    if next.is_filled {
        filling.clear();
    }

    let is_filling = is_filling(&filling);
    let is_scaling = is_filling || is_shrinking_or_resized || !next.begin.is_empty();
    let balance = balance::plan(situation, &under_way, !elect.is_empty(), is_scaling);
    next.begin.extend(balance.begin);

    let moves = [under_way.going, next.begin.clone()].concat();
    let named = moves.iter().map(|it| name(&it.topic, it.partition));
    let others = under_way.obsolete.iter().chain(&elect).map(|(topic, index)| name(topic, *index));
    let mut plan = Plan {
        record: ReassignmentStatus {
            filling: filling.into_iter().collect(),
            partitions: named.chain(others).collect::<BTreeSet<_>>().into_iter().collect(),
            metadata_offset: record.metadata_offset,
            balancing: balance.is_active,
            ..ReassignmentStatus::default()
        },
        begin: next.begin,
        cancel: under_way.obsolete,
        elect,
        refused,
        waits: next.waits,
        balance: balance.status,
        ..Plan::default()
    };

    set(situation, &leaving, &moves, &mut plan);
    if plan.record.is_empty() {
        plan.record.metadata_offset = 0;
    }

    let rest = ReassignmentStatus { filling: Vec::new(), ..plan.record.clone() };
    plan.is_under_way = is_filling || !rest.is_empty();
    plan
}

/// The reassignments to start in addition to the ongoing ones.
#[derive(Default)]
struct Next {
    begin: Vec<Move>,
    waits: Option<String>,
    /// The new brokers are as full as possible.
    is_filled: bool,
}

/// Replication factors change first, because a decrease leaves less to move. Then removed brokers are
/// drained. New brokers are filled when nothing else is moving.
fn next(
    situation: &Situation<'_>,
    leaving: &BTreeSet<i32>,
    filling: &BTreeSet<i32>,
    sizes: &ReplicationFactors,
    under_way: &UnderWay,
    is_led: bool,
) -> Next {
    let is_resized = resize::is_due(situation.image, sizes);
    let is_due = !leaving.is_empty() || !filling.is_empty() || is_resized;
    let waits = situation.waits().filter(|_| is_due);
    if waits.is_some() || !under_way.obsolete.is_empty() {
        return Next { waits, ..Next::default() };
    }

    let mut layout = Layout::new(situation.image, &situation.takers());
    let mut room = Room::beside(under_way.going.len(), under_way.going.iter().flat_map(Move::added));
    let mut begin = resize::moves(&mut layout, sizes, &mut room);
    begin.extend(empty::moves(&mut layout, leaving, &mut room));

    let is_at_rest = begin.is_empty() && situation.leaving.is_empty() && is_led;
    if !is_at_rest || filling.is_empty() || situation.given.rebalance == Rebalance::Never {
        return Next { begin, ..Next::default() };
    }
    if let Some(other) = &under_way.other {
        let waits =
            Some(format!("partition {other} has a reassignment in progress that the operator did not start"));
        return Next { waits, ..Next::default() };
    }

    let begin = fill::moves(&mut layout, filling, &mut room);
    let is_filled = begin.is_empty() && under_way.going.is_empty();
    Next { begin, waits: None, is_filled }
}

/// Plans the cordons and throttles for these moves.
fn set(situation: &Situation<'_>, leaving: &BTreeSet<i32>, moves: &[Move], plan: &mut Plan) {
    let Situation { image, given, stopped, .. } = situation;
    let record = &given.record;
    let cordoned = leaving.difference(stopped).copied().collect();
    let copying: BTreeSet<i32> = moves
        .iter()
        .filter(|it| it.added().next().is_some())
        .flat_map(|it| it.from.iter().copied().chain(it.added()))
        .collect();

    let ids = |names: &[Str]| names.iter().filter_map(|name| name.parse().ok()).collect();
    let cordons = settings::cordons(image, &cordoned, &record.cordoned);
    plan.record.cordoned = ids(&cordons.noted);
    let rates = settings::rates(image, &copying, given.throttle, &record.throttled_brokers);
    plan.record.throttled_brokers = ids(&rates.noted);
    let throttled = settings::throttled(image, moves.iter(), &record.throttled_topics);
    plan.record.throttled_topics = throttled.noted.iter().map(ToString::to_string).collect();
    plan.settings = [cordons.changes, rates.changes, throttled.changes].concat();
}

/// Reports a topic whose replication factor exceeds the number of remaining brokers.
fn misfit(situation: &Situation<'_>) -> Option<String> {
    let able = situation.takers().len();
    let sizes = situation.sizes(&situation.leaving);

    // Count the target replicas, so that ongoing reassignments do not inflate the number.
    let replicas = |partition: &PartitionImage| {
        let replicas = target_replicas(partition);
        replicas.iter().any(|id| situation.leaving.contains(id)).then_some(replicas.len())
    };
    let topics = situation.image.topics.iter();
    let mut most = topics.filter_map(|topic| {
        let has = topic.partitions.values().filter_map(|it| replicas(it)).max()?;
        Some((topic, sizes.get(&topic.name).copied().unwrap_or(has)))
    });
    let (topic, replicas) = most.find(|(_, replicas)| *replicas > able)?;

    let brokers = match able {
        1 => "only 1 eligible broker would remain".to_owned(),
        _ => format!("only {able} eligible brokers would remain"),
    };
    Some(format!("topic {} has replication factor {replicas}, but {brokers}", topic.name))
}

/// The partitions whose reassignment by the operator has finished, and whose preferred leader could lead but
/// does not.
fn elections(image: &MetadataImage, noted: &[String]) -> Vec<(Str, i32)> {
    let partition = |name: &String| {
        let (topic, index) = parse_name(name)?;
        let topic = image.topics.by_name(topic)?;
        Some((topic.name.clone(), index, topic.partitions.get(&index)?))
    };

    let moved = noted.iter().filter_map(partition);
    let is_due = |it| metadata::claimant(image, it).is_some();
    moved.filter(|(_, _, it)| is_due(it)).map(|(topic, index, _)| (topic, index)).collect()
}

#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) mod world;
