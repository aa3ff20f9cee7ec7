//! Tracks which partitions each member of the consumer group believes it owns, and checks the invariants.
//!
//! A member that the coordinator has removed keeps consuming until it finds out. That is the only case in
//! which two members may own the same partition.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinators::group::consumer::{Consumer, ConsumerGroup};
use ottla_coordinators::group::modern::{Partitions, TopicPartition};
use ottla_coordinators::group::shard::Shard;
use ottla_wire::Str;

use crate::simulation::checker::{Books, Violation, ensure};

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
        let epochs = consumers
            .iter()
            .flat_map(|group| group.members().keys().map(|id| (id.clone(), group.current(id).epoch)));
        let generations = classic
            .iter()
            .flat_map(|group| group.roster().iter().map(|member| (member.id.clone(), group.generation())));
        let duplicate = consumers.and(classic).map(|_| "the group is of both kinds".to_owned());

        Self {
            number,
            coordinator_epoch,
            is_classic: classic.is_some(),
            members: epochs.chain(generations).collect(),
            fault: duplicate.or_else(|| consumers.and_then(epoch_fault)),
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
    pub(super) fn hears(&mut self, snapshot: &Sight) -> bool {
        self.fault = self.fault.take().or_else(|| snapshot.fault.clone());

        let is_current = snapshot.coordinator_epoch >= self.newest.coordinator_epoch;
        if is_current && snapshot.number > self.newest.number {
            let has_changed = snapshot.is_classic != self.newest.is_classic && snapshot.members.len() > 1;
            self.changes_of_kind += u64::from(has_changed);
            self.newest = snapshot.clone();
        }
        is_current
    }

    pub(super) fn held(&self, slot: usize) -> Partitions {
        self.seats[&slot].held.keys().copied().collect()
    }

    pub(super) fn give_up(&mut self, slot: usize, keeps: impl Fn(&TopicPartition) -> bool) {
        self.seats.get_mut(&slot).unwrap().held.retain(|partition, _| keeps(partition));
    }

    /// Records that a client starts consuming its newly assigned partitions.
    pub(super) fn take_up(&mut self, slot: usize, assigned: &Partitions, snapshot: &Sight) {
        for partition in assigned.difference(&self.held(slot)) {
            let own = &self.seats[&slot].member_id;
            for other in self.seats.values() {
                let Some(theirs) = other.held.get(partition) else { continue };
                let (later, earlier) = if theirs.number < snapshot.number {
                    (snapshot, &other.member_id)
                } else {
                    (theirs, own)
                };
                if later.members.contains_key(earlier) {
                    self.fault = Some(format!("{own} and {} both read {partition:?}", other.member_id));
                }
            }

            self.takings.entry(*partition).or_default().push((slot, snapshot.number));
            self.seats.get_mut(&slot).unwrap().held.insert(*partition, snapshot.clone());
        }
    }

    /// Whether the partition was assigned to another client after the given request.
    pub(super) fn has_moved(&self, slot: usize, partition: &TopicPartition, request_number: u64) -> bool {
        self.takings[partition].iter().any(|(owner, number)| *owner != slot && *number > request_number)
    }

    /// Checks a commit that the coordinator accepted in `epoch`. `has_moved` is true if another member has
    /// owned the partition in the meantime.
    pub(super) fn committed(&mut self, member_id: &Str, epoch: i32, has_moved: bool, snapshot: &Sight) {
        if snapshot.members.get(member_id).is_none_or(|newest| has_moved && epoch < *newest) {
            self.fault =
                Some(format!("{member_id} commits under epoch {epoch} for a partition that it has lost"));
        }
    }

    pub(super) fn report(&self, checker: &mut Books, is_exempt: bool) -> Result<(), Violation> {
        checker.counters.acquired_partitions = self.takings.values().map(|all| all.len() as u64).sum();
        checker.counters.group_conversions = self.changes_of_kind;
        ensure(is_exempt || self.fault.is_none(), || self.fault.clone().unwrap_or_default())
    }

    /// Returns the reason if the group has not converged. Each subscribed partition must have exactly one
    /// owner, which subscribes to it.
    pub(super) fn lack(&self) -> Option<String> {
        let subscribed: BTreeSet<_> = self.seats.values().flat_map(|slot| &slot.wanted).collect();
        let mut owned: Vec<_> = self.seats.values().flat_map(|slot| slot.held.keys()).collect();
        owned.sort_unstable();

        let owns_only_subscribed =
            |slot: &Seat| slot.held.keys().all(|partition| slot.wanted.contains(partition));
        let has_converged = owned.iter().eq(&subscribed) && self.seats.values().all(owns_only_subscribed);
        (!has_converged)
            .then(|| format!("{GROUP} reads {} partitions and wants {}", owned.len(), subscribed.len()))
    }
}
