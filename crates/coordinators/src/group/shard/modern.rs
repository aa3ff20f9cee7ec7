//! Modern (consumer, share and streams) groups in the shard: writes their entries (decoded coordinator
//! records), tracks their deadlines, and reads their replicated state.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use ottla_common::clock::Now;
use ottla_wire::ErrorCode;

use super::{GroupUndo, Shard};
use crate::group::Str;
use crate::group::modern::{BrokerGroupSettings, Entry, Group, GroupContext, GroupError, ModernGroupType};
use crate::group::record::{AnyEntry, GroupRecord};
use crate::group::timers::Timers;
use crate::runtime::WriteContext;

/// More entries than this may not fit into one batch.
const BATCH_SPLIT_THRESHOLD: usize = 500;

/// Gives generic code access to the shard's groups of one type.
pub trait ShardGroupType: ModernGroupType {
    /// The shard's groups of this type.
    fn groups(shard: &Shard) -> &Groups<Self>;

    /// Mutable access to the shard's groups of this type.
    fn groups_mut(shard: &mut Shard) -> &mut Groups<Self>;

    /// Wraps the entry for use in a record.
    fn wrap(entry: Entry<Self>) -> AnyEntry;

    /// The entry, if it belongs to this group type.
    fn unwrap(entry: &AnyEntry) -> Option<&Entry<Self>>;

    /// Applies the type-specific effects of an event in group `id`.
    fn apply_effects(_: &mut Shard, _id: &Str, _: Self::Effects, _: &mut WriteContext<Shard>) {}
}

/// The groups of one type.
#[derive(Debug)]
pub struct Groups<K: ModernGroupType> {
    pub(super) by_id: BTreeMap<Str, Group<K>>,
    pub(super) deadlines: Timers<Str>,
    pub(super) settings: BrokerGroupSettings<K>,
}

impl<K: ModernGroupType> Groups<K> {
    pub(super) fn new(settings: BrokerGroupSettings<K>) -> Self {
        Self { by_id: BTreeMap::new(), deadlines: Timers::default(), settings }
    }

    pub(super) fn get(&self, id: &Str) -> Option<&Group<K>> {
        self.by_id.get(id)
    }

    pub(super) fn empty(&self, id: &Str) -> Group<K> {
        Group::new(id.clone(), self.settings.defaults.session_timeout_ms)
    }

    /// Returns the group, creating it if needed. A new group is dropped again unless an entry is written.
    pub(super) fn get_or_create(&mut self, id: &Str) -> &mut Group<K> {
        let empty = self.empty(id);
        self.by_id.entry(id.clone()).or_insert(empty)
    }

    fn iter_dyn(&self) -> impl Iterator<Item = &dyn AnyGroup> {
        self.by_id.values().map(|group| group as _)
    }

    pub(super) fn get_dyn(&self, id: &Str) -> Option<&dyn AnyGroup> {
        self.get(id).map(|group| group as _)
    }

    /// Updates the group's deadline, or drops the group if it has no entries left.
    fn refresh(&mut self, id: &Str) {
        let group = self.by_id.get(id).filter(|group| group.exists());
        self.deadlines.set(id, group.and_then(Group::next_deadline));
        if group.is_none() {
            self.by_id.remove(id);
        }
    }
}

/// The operations that do not depend on the group type.
pub(super) trait AnyGroup {
    fn id(&self) -> &Str;
    fn size(&self) -> usize;
    fn may_consume(&self, topic: &Str) -> bool;
    fn check_fetch(&self, member_id: Option<&Str>, epoch: i32) -> Result<(), ErrorCode>;
}

impl<K: ModernGroupType> AnyGroup for Group<K> {
    fn id(&self) -> &Str {
        self.id()
    }

    fn size(&self) -> usize {
        self.members().len()
    }

    fn may_consume(&self, topic: &Str) -> bool {
        K::may_consume(self, topic)
    }

    fn check_fetch(&self, member_id: Option<&Str>, epoch: i32) -> Result<(), ErrorCode> {
        self.check_fetch(member_id, epoch)
    }
}

impl Shard {
    /// The groups of one type, by ID.
    pub fn groups_of<K: ShardGroupType>(&self) -> impl Iterator<Item = &Group<K>> {
        K::groups(self).by_id.values()
    }

    /// Returns a copy of a group's replicated state, for describe requests.
    ///
    /// # Errors
    /// There is no such group of this type.
    pub fn describe_modern<K: ShardGroupType>(
        &self,
        id: &Str,
        context: &WriteContext<Self>,
    ) -> Result<Group<K>, GroupError> {
        self.replicated_group(id, context).map(Cow::into_owned).ok_or_else(|| self.group_not_found::<K>(id))
    }

    /// Returns a group with its unreplicated entries rolled back.
    pub fn replicated_group<K: ShardGroupType>(
        &self,
        id: &Str,
        context: &WriteContext<Self>,
    ) -> Option<Cow<'_, Group<K>>> {
        let groups = K::groups(self);
        let mut group = groups.get(id).map_or_else(|| Cow::Owned(groups.empty(id)), Cow::Borrowed);
        for (_, undo) in unreplicated_entries::<K>(context).rev().filter(|(changed, _)| *changed == id) {
            group.to_mut().apply(undo.clone(), context.now);
        }
        group.exists().then_some(group)
    }

    /// The replicated state of all groups of a type.
    pub(super) fn all_replicated_groups<K: ShardGroupType>(
        &self,
        context: &WriteContext<Self>,
    ) -> Vec<Cow<'_, Group<K>>> {
        let changed: BTreeSet<&Str> = unreplicated_entries::<K>(context).map(|(id, _)| id).collect();
        let unchanged = self.groups_of().filter(|group| !changed.contains(group.id())).map(Cow::Borrowed);
        unchanged.chain(changed.iter().filter_map(|id| self.replicated_group(id, context))).collect()
    }

    /// Whether a group of any type has this ID.
    pub fn has_group(&self, id: &Str) -> bool {
        self.classic_groups.contains_key(id)
            || self.consumer_or_streams_group(id).is_some()
            || self.shares.get(id).is_some()
    }

    /// The consumer or streams group with this ID. Unlike share groups, these commit offsets.
    pub(super) fn consumer_or_streams_group(&self, id: &Str) -> Option<&dyn AnyGroup> {
        self.consumers.get_dyn(id).or_else(|| self.streams.get_dyn(id))
    }

    pub(super) fn consumer_and_streams_groups(&self) -> impl Iterator<Item = &dyn AnyGroup> {
        self.consumers.iter_dyn().chain(self.streams.iter_dyn())
    }

    /// Passes an event to a group, then updates its deadline, writes its entries and applies its effects.
    pub(super) fn with_modern_group<K: ShardGroupType, R>(
        &mut self,
        id: &Str,
        context: &mut WriteContext<Self>,
        event: impl FnOnce(&mut Group<K>, &mut GroupContext<'_, K>) -> R,
    ) -> Option<R> {
        let groups = K::groups_mut(self);
        let image = context.image();
        let group = groups.by_id.get_mut(id)?;
        let settings = groups.settings.for_group(id, &image);

        let mut group_context = GroupContext {
            image: &image,
            settings,
            now: context.now,
            applied_entries: Vec::new(),
            effects: Default::default(),
        };
        let result = event(group, &mut group_context);

        groups.refresh(id);
        write(id, group_context.applied_entries, context);
        K::apply_effects(self, id, group_context.effects, context);
        Some(result)
    }

    /// Passes an event to each group of a type.
    pub(super) fn for_each_group<K: ShardGroupType>(
        &mut self,
        context: &mut WriteContext<Self>,
        event: fn(&mut Group<K>, &mut GroupContext<'_, K>),
    ) {
        for id in K::groups(self).by_id.keys().cloned().collect::<Vec<_>>() {
            self.with_modern_group(&id, context, event);
            context.allow_batch_split();
        }
    }

    /// Fences the members that have missed a deadline, in all groups of this type.
    pub(super) fn fence_timed_out_members<K: ShardGroupType>(&mut self, context: &mut WriteContext<Self>) {
        while let Some(id) = K::groups_mut(self).deadlines.pop_due(context.now.monotonic_ms) {
            self.with_modern_group::<K, _>(&id, context, Group::on_deadline);
            context.allow_batch_split();
        }
    }

    /// Applies an entry from the log, or an undo entry.
    pub(super) fn apply_entry(&mut self, id: Str, entry: AnyEntry, now: Now) -> Vec<GroupUndo> {
        match entry {
            AnyEntry::Consumer(entry) => self.apply_to(id, entry, now),
            AnyEntry::Share(entry) => self.apply_to(id, entry, now),
            AnyEntry::Streams(entry) => self.apply_to(id, entry, now),
        }
    }

    /// A cluster restored from a backup has no group members. Clients that are still running get
    /// `UNKNOWN_MEMBER_ID`, because `GROUP_ID_NOT_FOUND` would be fatal to them.
    pub(super) fn check_member_after_restore<K: ShardGroupType>(
        &self,
        id: &Str,
        epoch: i32,
        context: &WriteContext<Self>,
    ) -> Result<(), GroupError> {
        if epoch > 0 && K::groups(self).get(id).is_none() && context.image().configs.is_restored() {
            return Err(GroupError(ErrorCode::UnknownMemberId, format!("Group {id} has no such member.")));
        }
        Ok(())
    }

    pub(super) fn group_not_found<K: ModernGroupType>(&self, id: &Str) -> GroupError {
        let reason =
            if self.has_group(id) { format!("is not a {} group", K::NAME) } else { "not found".to_owned() };
        GroupError(ErrorCode::GroupIdNotFound, format!("Group {id} {reason}."))
    }

    /// Applies an entry. Its group replaces a classic group that was created only to store offsets.
    fn apply_to<K: ShardGroupType>(&mut self, id: Str, entry: Entry<K>, now: Now) -> Vec<GroupUndo> {
        let groups = K::groups_mut(self);
        let undo = groups.get_or_create(&id).apply(entry, now);
        groups.refresh(&id);

        let displaces = groups.get(&id).is_some() && self.classic_groups.contains_key(&id);
        let displaced = displaces.then(|| self.replace_group(id.clone(), None));
        displaced.into_iter().chain([GroupUndo::Entry(id, K::wrap(undo))]).collect()
    }
}

/// The undo entries of this group type's unreplicated writes, oldest first.
fn unreplicated_entries<K: ShardGroupType>(
    context: &WriteContext<Shard>,
) -> impl DoubleEndedIterator<Item = (&Str, &Entry<K>)> {
    context.unreplicated().flatten().filter_map(|change| match change {
        GroupUndo::Entry(id, undo) => Some((id, K::unwrap(undo)?)),
        _ => None,
    })
}

fn write<K: ShardGroupType>(id: &Str, entries: Vec<(Entry<K>, Entry<K>)>, context: &mut WriteContext<Shard>) {
    // Only target assignments may be split across batches: a partial write of them cannot give a partition
    // two owners.
    let is_target = |(entry, _): &(_, _)| {
        matches!(entry, &Entry::TargetAssignment(_, Some(_)) | &Entry::TargetEpoch(Some(_)))
    };
    let is_large = entries.len() > BATCH_SPLIT_THRESHOLD && entries.iter().all(is_target);

    for (entry, undo) in entries {
        let record = GroupRecord::Modern { group: id.clone(), entry: K::wrap(entry) };
        context.write_applied(&record, vec![GroupUndo::Entry(id.clone(), K::wrap(undo))]);
        if is_large {
            context.allow_batch_split();
        }
    }
}
