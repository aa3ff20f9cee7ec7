//! What the members of the consumer group read, by their own account, and what must be true of that.
//!
//! A member that the coordinator has removed reads on until it hears of it. Only then may two members hold
//! one partition.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinators::group::consumer::{Consumer, ConsumerGroup};
use ottla_coordinators::group::modern::{Partitions, TopicPartition};
use ottla_coordinators::group::shard::Shard;
use ottla_wire::Str;

use crate::simulation::books::{Books, Violation, ensure};

pub(super) const GROUP: &str = "mixed";

/// The group right after a decision.
#[derive(Debug, Clone, Default)]
pub(super) struct Sight {
    /// Rises with each decision.
    number: u64,
    coordinator_epoch: i32,
    is_classic: bool,
    /// The members with their epochs.
    members: BTreeMap<Str, i32>,
    fault: Option<String>,
}

/// What one client does.
#[derive(Debug, Default)]
pub(super) struct Seat {
    pub(super) member_id: Str,
    /// The partitions of its topics.
    pub(super) wanted: Partitions,
    /// Each with the decision that gave it.
    held: BTreeMap<TopicPartition, Sight>,
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    pub(super) seats: BTreeMap<usize, Seat>,
    pub(super) decisions: u64,
    newest: Sight,
    /// Who has taken up each partition, and by which decision.
    takings: BTreeMap<TopicPartition, Vec<(usize, u64)>>,
    changes_of_kind: u64,
    fault: Option<String>,
}

impl Sight {
    pub(super) fn of(shard: &Shard, number: u64, coordinator_epoch: i32) -> Self {
        let consumers = shard.groups_of::<Consumer>().find(|group| **group.id() == *GROUP);
        let classic = shard.groups().find(|group| **group.id() == *GROUP);
        let epochs =
            consumers.iter().flat_map(|it| it.members().keys().map(|id| (id.clone(), it.current(id).epoch)));
        let generations =
            classic.iter().flat_map(|it| it.roster().iter().map(|one| (one.id.clone(), it.generation())));
        let twice = consumers.and(classic).map(|_| "the group is of both kinds".to_owned());
        Self {
            number,
            coordinator_epoch,
            is_classic: classic.is_some(),
            members: epochs.chain(generations).collect(),
            fault: twice.or_else(|| consumers.and_then(epoch_fault)),
        }
    }
}

fn epoch_fault(group: &ConsumerGroup) -> Option<String> {
    let highest = group.members().keys().map(|id| group.current(id).epoch).max().unwrap_or(0);
    let epochs = [highest, group.target_epoch(), group.epoch()];
    (!epochs.is_sorted()).then(|| format!("the epochs of member, target and group are {epochs:?}"))
}

impl Holdings {
    /// Whether an answer counts. One from a coordinator that has a successor is taken for lost.
    pub(super) fn hears(&mut self, sight: &Sight) -> bool {
        self.fault = self.fault.take().or_else(|| sight.fault.clone());
        let counts = sight.coordinator_epoch >= self.newest.coordinator_epoch;
        if counts && sight.number > self.newest.number {
            let has_changed = sight.is_classic != self.newest.is_classic && sight.members.len() > 1;
            self.changes_of_kind += u64::from(has_changed);
            self.newest = sight.clone();
        }
        counts
    }

    pub(super) fn held(&self, seat: usize) -> Partitions {
        self.seats[&seat].held.keys().copied().collect()
    }

    pub(super) fn give_up(&mut self, seat: usize, keeps: impl Fn(&TopicPartition) -> bool) {
        self.seats.get_mut(&seat).unwrap().held.retain(|partition, _| keeps(partition));
    }

    /// A client begins to read what a decision has given it.
    pub(super) fn take_up(&mut self, seat: usize, given: &Partitions, sight: &Sight) {
        for partition in given.difference(&self.held(seat)) {
            let own = &self.seats[&seat].member_id;
            for other in self.seats.values() {
                let Some(theirs) = other.held.get(partition) else { continue };
                let (later, earlier) =
                    if theirs.number < sight.number { (sight, &other.member_id) } else { (theirs, own) };
                if later.members.contains_key(earlier) {
                    self.fault = Some(format!("{own} and {} both read {partition:?}", other.member_id));
                }
            }
            self.takings.entry(*partition).or_default().push((seat, sight.number));
            self.seats.get_mut(&seat).unwrap().held.insert(*partition, sight.clone());
        }
    }

    /// Whether another client was given the partition after a decision.
    pub(super) fn has_moved(&self, seat: usize, partition: &TopicPartition, decision: u64) -> bool {
        self.takings[partition].iter().any(|(taker, number)| *taker != seat && *number > decision)
    }

    /// A commit under `epoch` was taken. `has_moved` if another has had the partition meanwhile.
    pub(super) fn committed(&mut self, member_id: &Str, epoch: i32, has_moved: bool, sight: &Sight) {
        if sight.members.get(member_id).is_none_or(|newest| has_moved && epoch < *newest) {
            self.fault =
                Some(format!("{member_id} commits under epoch {epoch} for a partition that it has lost"));
        }
    }

    pub(super) fn report(&self, books: &mut Books, is_void: bool) -> Result<(), Violation> {
        books.counters.taken_partitions = self.takings.values().map(|all| all.len() as u64).sum();
        books.counters.changes_of_kind = self.changes_of_kind;
        ensure(is_void || self.fault.is_none(), || self.fault.clone().unwrap_or_default())
    }

    /// What keeps the group from being at rest: each wanted partition has one reader, who wants it.
    pub(super) fn lack(&self) -> Option<String> {
        let wanted: BTreeSet<_> = self.seats.values().flat_map(|seat| &seat.wanted).collect();
        let mut held: Vec<_> = self.seats.values().flat_map(|seat| seat.held.keys()).collect();
        held.sort_unstable();
        let is_own = |seat: &Seat| seat.held.keys().all(|partition| seat.wanted.contains(partition));
        let is_whole = held.iter().eq(&wanted) && self.seats.values().all(is_own);
        (!is_whole).then(|| format!("{GROUP} reads {} partitions and wants {}", held.len(), wanted.len()))
    }
}
