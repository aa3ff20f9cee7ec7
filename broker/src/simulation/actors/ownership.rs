//! Tracks which partitions each member of the consumer group believes it owns, and checks the invariants.
//!
//! A member that the coordinator has removed keeps consuming until it finds out. That is the only case in
//! which two members may own the same partition.

use std::collections::{BTreeMap, BTreeSet};

use ottla_coordinators::group::consumer::{Consumer, ConsumerGroup};
use ottla_coordinators::group::modern::{Partitions, TopicPartition};
use ottla_coordinators::group::shard::Shard;
use ottla_wire::Str;

use crate::simulation::checker::{Checker, Violation, ensure};

pub(super) const GROUP: &str = "mixed";

/// The group's state right after the coordinator handled a request.
#[derive(Debug, Clone, Default)]
pub(super) struct GroupSnapshot {
    /// Increases with each request.
    number: u64,
    coordinator_epoch: i32,
    is_classic: bool,
    /// The members with their epochs.
    members: BTreeMap<Str, i32>,
    violation: Option<String>,
}

/// The state of one client.
#[derive(Debug, Default)]
pub(super) struct ConsumerSlot {
    pub(super) member_id: Str,
    /// All partitions of the subscribed topics.
    pub(super) subscribed: Partitions,
    /// The owned partitions, each with the group's state when it was assigned.
    owned: BTreeMap<TopicPartition, GroupSnapshot>,
}

#[derive(Debug, Default)]
pub(super) struct Ownership {
    pub(super) slots: BTreeMap<usize, ConsumerSlot>,
    pub(super) request_count: u64,
    newest: GroupSnapshot,
    /// For each partition, every slot that has acquired it, with the number of the request that assigned it.
    acquisitions: BTreeMap<TopicPartition, Vec<(usize, u64)>>,
    group_conversions: u64,
    violation: Option<String>,
}

impl GroupSnapshot {
    pub(super) fn of(shard: &Shard, number: u64, coordinator_epoch: i32) -> Self {
        let consumers = shard.groups_of::<Consumer>().find(|group| **group.id() == *GROUP);
        let classic = shard.groups().find(|group| **group.id() == *GROUP);
        let epochs = consumers.iter().flat_map(|group| {
            group.members().keys().map(|id| (id.clone(), group.current_assignment(id).epoch))
        });
        let generations = classic
            .iter()
            .flat_map(|group| group.members().iter().map(|member| (member.id.clone(), group.generation())));
        let duplicate = consumers.and(classic).map(|_| "the group is of both kinds".to_owned());

        Self {
            number,
            coordinator_epoch,
            is_classic: classic.is_some(),
            members: epochs.chain(generations).collect(),
            violation: duplicate.or_else(|| consumers.and_then(epoch_violation)),
        }
    }
}

fn epoch_violation(group: &ConsumerGroup) -> Option<String> {
    let highest = group.members().keys().map(|id| group.current_assignment(id).epoch).max().unwrap_or(0);
    let epochs = [highest, group.target_epoch(), group.epoch()];
    (!epochs.is_sorted()).then(|| format!("the epochs of member, target and group are {epochs:?}"))
}

impl Ownership {
    /// Records a response. Returns `false` if it comes from a stale coordinator and must be treated as lost.
    pub(super) fn record_response(&mut self, snapshot: &GroupSnapshot) -> bool {
        self.violation = self.violation.take().or_else(|| snapshot.violation.clone());

        let is_current = snapshot.coordinator_epoch >= self.newest.coordinator_epoch;
        if is_current && snapshot.number > self.newest.number {
            let has_changed = snapshot.is_classic != self.newest.is_classic && snapshot.members.len() > 1;
            self.group_conversions += u64::from(has_changed);
            self.newest = snapshot.clone();
        }
        is_current
    }

    pub(super) fn owned(&self, slot: usize) -> Partitions {
        self.slots[&slot].owned.keys().copied().collect()
    }

    pub(super) fn retain_owned(&mut self, slot: usize, predicate: impl Fn(&TopicPartition) -> bool) {
        self.slots.get_mut(&slot).unwrap().owned.retain(|partition, _| predicate(partition));
    }

    /// Records that a client starts consuming its newly assigned partitions.
    pub(super) fn acquire(&mut self, slot: usize, assigned: &Partitions, snapshot: &GroupSnapshot) {
        for partition in assigned.difference(&self.owned(slot)) {
            let member_id = &self.slots[&slot].member_id;
            for other in self.slots.values() {
                let Some(other_snapshot) = other.owned.get(partition) else { continue };
                let (later, earlier) = if other_snapshot.number < snapshot.number {
                    (snapshot, &other.member_id)
                } else {
                    (other_snapshot, member_id)
                };
                if later.members.contains_key(earlier) {
                    self.violation =
                        Some(format!("{member_id} and {} both read {partition:?}", other.member_id));
                }
            }

            self.acquisitions.entry(*partition).or_default().push((slot, snapshot.number));
            self.slots.get_mut(&slot).unwrap().owned.insert(*partition, snapshot.clone());
        }
    }

    /// Whether the partition was assigned to another client after the given request.
    pub(super) fn has_moved(&self, slot: usize, partition: &TopicPartition, request_number: u64) -> bool {
        self.acquisitions[partition].iter().any(|(owner, number)| *owner != slot && *number > request_number)
    }

    /// Checks a commit that the coordinator accepted in `epoch`. `has_moved` is true if another member has
    /// owned the partition in the meantime.
    pub(super) fn check_commit(
        &mut self,
        member_id: &Str,
        epoch: i32,
        has_moved: bool,
        snapshot: &GroupSnapshot,
    ) {
        if snapshot.members.get(member_id).is_none_or(|newest| has_moved && epoch < *newest) {
            self.violation =
                Some(format!("{member_id} commits under epoch {epoch} for a partition that it has lost"));
        }
    }

    pub(super) fn report(&self, checker: &mut Checker, is_exempt: bool) -> Result<(), Violation> {
        checker.counters.acquired_partitions = self.acquisitions.values().map(|all| all.len() as u64).sum();
        checker.counters.group_conversions = self.group_conversions;
        ensure(is_exempt || self.violation.is_none(), || self.violation.clone().unwrap_or_default())
    }

    /// Returns the reason if the group has not converged. Each subscribed partition must have exactly one
    /// owner, which subscribes to it.
    pub(super) fn unconverged(&self) -> Option<String> {
        let subscribed: BTreeSet<_> = self.slots.values().flat_map(|slot| &slot.subscribed).collect();
        let mut owned: Vec<_> = self.slots.values().flat_map(|slot| slot.owned.keys()).collect();
        owned.sort_unstable();

        let owns_only_subscribed =
            |slot: &ConsumerSlot| slot.owned.keys().all(|partition| slot.subscribed.contains(partition));
        let has_converged = owned.iter().eq(&subscribed) && self.slots.values().all(owns_only_subscribed);
        (!has_converged)
            .then(|| format!("{GROUP} reads {} partitions and wants {}", owned.len(), subscribed.len()))
    }
}
