//! Tracks which partitions each member of the consumer group believes it owns, and checks the invariants.
//!
//! A member that the coordinator has removed keeps consuming until it finds out. That is the only case in
//! which two members may own the same partition.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinators::group::consumer::{Consumer, ConsumerGroup};
use ottla_coordinators::group::modern::{Partitions, TopicPartition};
use ottla_coordinators::group::shard::Shard;
use ottla_wire::Str;

use crate::simulation::books::{Books, Violation, ensure};

pub(super) const GROUP: &str = "mixed";

/// The group's state right after the coordinator handled a request.
#[derive(Debug, Clone, Default)]
pub(super) struct Sight {
    /// Increases with each request.
    number: u64,
    coordinator_epoch: i32,
    is_classic: bool,
    /// The members with their epochs.
    members: BTreeMap<Str, i32>,
    fault: Option<String>,
}

/// The state of one client.
#[derive(Debug, Default)]
pub(super) struct Seat {
    pub(super) member_id: Str,
    /// All partitions of the subscribed topics.
    pub(super) wanted: Partitions,
    /// The owned partitions, each with the group's state when it was assigned.
    held: BTreeMap<TopicPartition, Sight>,
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    pub(super) seats: BTreeMap<usize, Seat>,
    pub(super) decisions: u64,
    newest: Sight,
    /// For each partition, every slot that has acquired it, with the number of the request that assigned it.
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
    /// Records a response. Returns `false` if it comes from a stale coordinator and must be treated as lost.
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

    /// Records that a client starts consuming its newly assigned partitions.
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

    /// Whether the partition was assigned to another client after the given request.
    pub(super) fn has_moved(&self, seat: usize, partition: &TopicPartition, decision: u64) -> bool {
        self.takings[partition].iter().any(|(taker, number)| *taker != seat && *number > decision)
    }

    /// Checks a commit that the coordinator accepted in `epoch`. `has_moved` is true if another member has
    /// owned the partition in the meantime.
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

    /// Returns the reason if the group has not converged. Each subscribed partition must have exactly one
    /// owner, which subscribes to it.
    pub(super) fn lack(&self) -> Option<String> {
        let wanted: BTreeSet<_> = self.seats.values().flat_map(|seat| &seat.wanted).collect();
        let mut held: Vec<_> = self.seats.values().flat_map(|seat| seat.held.keys()).collect();
        held.sort_unstable();

        let is_own = |seat: &Seat| seat.held.keys().all(|partition| seat.wanted.contains(partition));
        let is_whole = held.iter().eq(&wanted) && self.seats.values().all(is_own);
        (!is_whole).then(|| format!("{GROUP} reads {} partitions and wants {}", held.len(), wanted.len()))
    }
}
