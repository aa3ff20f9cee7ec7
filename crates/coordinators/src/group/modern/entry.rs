//! The entries that make up a group's persistent state. An entry is a decoded coordinator record: one key of
//! `__consumer_offsets` and its value.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::Arc;

use ottla_common::clock::Now;

use super::{CurrentAssignment, Group, GroupContext, ModernGroupType, TopicsImageRef};
use crate::group::Str;

/// A key and its value. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum Entry<K: ModernGroupType> {
    /// The group's epoch.
    Epoch(Option<GroupEpoch<K::EpochInputs>>),
    /// A member.
    Member(Str, Option<Arc<K::Member>>),
    /// The epoch of the target assignment.
    TargetEpoch(Option<TargetEpoch>),
    /// A member's target assignment.
    TargetAssignment(Str, Option<Arc<BTreeSet<K::Unit>>>),
    /// A member's current assignment.
    CurrentAssignment(Str, Option<Arc<CurrentAssignment<K::Unit>>>),
    /// An entry specific to the group type.
    TypeSpecific(K::Entry),
}

/// The group epoch, and the inputs that it was based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEpoch<B> {
    /// The epoch.
    pub epoch: i32,
    /// The hash of the group's topics.
    pub metadata_hash: i64,
    /// Additional inputs, specific to the group type.
    pub inputs: B,
}

/// The epoch and time of the last target assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetEpoch {
    /// The epoch.
    pub epoch: i32,
    /// Milliseconds since the Unix epoch; 0 if the next run need not wait.
    pub timestamp_ms: i64,
}

impl<K: ModernGroupType> Group<K> {
    /// Applies an entry, for a request or during replay. Returns the entry that undoes it.
    pub fn apply(&mut self, entry: Entry<K>, now: Now) -> Entry<K> {
        match entry {
            Entry::Epoch(new) => {
                self.hashed_topics = TopicsImageRef::default();
                Entry::Epoch(replace(&mut self.epoch, new))
            }
            Entry::Member(id, new) => {
                let old = put(&mut self.members, &id, new.clone());
                K::on_member_changed(&mut self.type_specific, &id, old.as_deref(), new.as_deref());
                self.update_instance_index(&id, old.as_deref(), new.as_deref());
                self.update_session_timer(&id, old.is_none(), now);
                Entry::Member(id, old)
            }
            Entry::TargetEpoch(new) => Entry::TargetEpoch(replace(&mut self.target_epoch, new)),
            Entry::TargetAssignment(id, new) => {
                Entry::TargetAssignment(id.clone(), put(&mut self.targets, &id, new))
            }
            Entry::CurrentAssignment(id, new) => {
                let old = put(&mut self.assignments, &id, new.clone());
                let none = CurrentAssignment::default();
                let before = old.as_deref().unwrap_or(&none);
                let after = new.as_deref().unwrap_or(&none);
                K::on_assignment_changed(&mut self.type_specific, &id, before, after);
                self.update_revocation_timer(&id, now);
                Entry::CurrentAssignment(id, old)
            }
            Entry::TypeSpecific(new) => Entry::TypeSpecific(K::apply(&mut self.type_specific, new)),
        }
    }

    /// Whether the log has any entry of this group.
    pub fn exists(&self) -> bool {
        let has_members =
            !(self.members.is_empty() && self.targets.is_empty() && self.assignments.is_empty());
        has_members
            || self.epoch.is_some()
            || self.target_epoch.is_some()
            || K::has_entries(&self.type_specific)
    }

    /// Returns all entries of the group.
    #[cfg(any(test, feature = "testing"))]
    pub fn entries(&self) -> Vec<Entry<K>> {
        let mut copy = self.clone();
        let now = Now { monotonic_ms: 0, wall_ms: 0 };
        let entries = self.tombstones().into_iter().map(|tombstone| copy.apply(tombstone, now)).collect();
        assert!(!copy.exists(), "entries without a member: {copy:?}");
        entries
    }

    /// Writes the tombstones of all entries.
    pub fn write_tombstones(&mut self, context: &mut GroupContext<'_, K>) {
        self.tombstones().into_iter().for_each(|entry| self.write(entry, context));
    }

    /// Writes a member's tombstones, in the order that Apache Kafka requires on load.
    pub(super) fn remove_member(&mut self, id: &Str, context: &mut GroupContext<'_, K>) {
        self.write(Entry::CurrentAssignment(id.clone(), None), context);
        self.write(Entry::TargetAssignment(id.clone(), None), context);
        self.write(Entry::Member(id.clone(), None), context);
    }

    pub(in crate::group) fn write(&mut self, entry: Entry<K>, context: &mut GroupContext<'_, K>) {
        let undo = self.apply(entry.clone(), context.now);
        self.changed_at = Some(context.now.monotonic_ms);
        context.applied_entries.push((entry, undo));
    }

    /// Writes a member's current assignment if it has changed.
    pub(in crate::group) fn update_assignment(
        &mut self,
        id: &Str,
        next: CurrentAssignment<K::Unit>,
        context: &mut GroupContext<'_, K>,
    ) {
        if next != *self.current_assignment(id) {
            self.write(Entry::CurrentAssignment(id.clone(), Some(Arc::new(next))), context);
        }
    }

    /// The tombstones of all entries, in the order that Apache Kafka requires on load.
    fn tombstones(&self) -> Vec<Entry<K>> {
        let currents = self.members.keys().map(|id| Entry::CurrentAssignment(id.clone(), None));
        let targets = self.members.keys().map(|id| Entry::TargetAssignment(id.clone(), None));
        let members = self.members.keys().map(|id| Entry::Member(id.clone(), None));
        let specific = K::tombstones(&self.type_specific).into_iter().map(Entry::TypeSpecific);

        let all = currents.chain(targets).chain([Entry::TargetEpoch(None)]).chain(members).chain(specific);
        all.chain([Entry::Epoch(None)]).collect()
    }

    fn update_instance_index(&mut self, id: &Str, old: Option<&K::Member>, new: Option<&K::Member>) {
        if let Some(instance_id) = old.and_then(|member| K::member_info(member).instance_id)
            && self.static_members.get(instance_id) == Some(id)
        {
            self.static_members.remove(instance_id);
        }
        if let Some(instance_id) = new.and_then(|member| K::member_info(member).instance_id) {
            self.static_members.insert(instance_id.clone(), id.clone());
        }
    }
}

/// Sets or removes a value, and returns the previous value.
pub(in crate::group) fn put<V>(map: &mut BTreeMap<Str, V>, key: &Str, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key.clone(), value),
        None => map.remove(key),
    }
}
