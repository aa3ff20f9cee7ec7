//! One partition of `__consumer_offsets`, with its groups and their offsets, as a [`StateMachine`].
//!
//! Offsets, modern (consumer, share and streams) groups and group deletions change state only through
//! records. A classic group changes in memory with every event, and writes its record only when the next
//! coordinator must know of the change. Group IDs are unique across group types.

mod admin;
mod config;
mod consumers;
mod expiry;
mod members;
mod modern;
mod offsets;
mod requests;
mod shares;
mod streams;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_common::clock::Now;
use ottla_wire::EncodeError;

pub use admin::{DescribedGroup, DescribedMember, ListFilter, ListedGroup};
pub use config::ShardConfig;
pub use expiry::deleted_topics;
pub use modern::ShardGroupType;
pub use requests::{
    CommitOffsets, CommitPartition, FetchOffsets, FetchOffsetsTopic, FetchedOffset, FetchedTopic,
    GroupProgress,
};

use super::Str;
use super::classic::{ClassicGroup, GroupSnapshot};
use super::consumer::{BackgroundWork, Consumer};
use super::offsets::{CommittedOffset, OffsetStore, OffsetUpdate};
use super::record::{AnyEntry, GroupRecord};
use super::share::Share;
use super::streams::Streams;
use super::timers::Timers;
use crate::placement::OFFSETS_TOPIC;
use crate::record::{KeyValue, RecordError};
use crate::runtime::{StateMachine, WriteContext};
use modern::Groups;

/// The group coordinator's state for one `__consumer_offsets` partition.
#[derive(Debug)]
pub struct Shard {
    config: ShardConfig,
    classic_groups: BTreeMap<Str, ClassicGroup>,
    consumers: Groups<Consumer>,
    shares: Groups<Share>,
    streams: Groups<Streams>,
    offsets: OffsetStore,
    pending_replies: members::PendingReplies,
    deadlines: Timers<Str>,

    next_retention_check_ms: i64,
}

/// The previous value of something that a record changed, used to undo the record.
#[derive(Debug)]
pub enum GroupUndo {
    /// An offset.
    Offset(OffsetUpdate),
    /// A whole group, or its absence.
    Group(Str, Option<Box<ClassicGroup>>),
    /// A classic group wrote its record. Has a snapshot if the group can be rolled back.
    ClassicWrite(Str, Option<GroupSnapshot>),
    /// An entry (decoded coordinator record) of a consumer, share or streams group.
    Entry(Str, AnyEntry),
}

impl Shard {
    /// The classic groups, by ID.
    pub fn groups(&self) -> impl Iterator<Item = &ClassicGroup> {
        self.classic_groups.values()
    }

    /// The offset that a group has committed for a partition, replicated or not.
    pub fn committed(&self, group: &Str, topic: &Str, partition: i32) -> Option<&CommittedOffset> {
        self.offsets.get(group, topic, partition)
    }

    /// Replaces or removes a classic group. The old group's pending requests fail, so that their clients
    /// retry.
    fn replace_group(&mut self, id: Str, group: Option<ClassicGroup>) -> GroupUndo {
        self.deadlines.set(&id, group.as_ref().and_then(ClassicGroup::next_deadline));
        let previous = match group {
            Some(group) => self.classic_groups.insert(id.clone(), group),
            None => self.classic_groups.remove(&id),
        };
        previous
            .iter()
            .flat_map(ClassicGroup::pending_requests)
            .for_each(|token| self.pending_replies.forget(token));
        GroupUndo::Group(id, previous.map(Box::new))
    }

    /// Creates the group if it is missing. A group that never had members has no record of its own.
    fn ensure_group(&mut self, id: &Str, now: Now) -> Option<GroupUndo> {
        let is_new = !self.has_group(id);
        is_new.then(|| self.replace_group(id.clone(), Some(ClassicGroup::new(id.clone(), now))))
    }
}

impl StateMachine for Shard {
    const TOPIC: &str = OFFSETS_TOPIC;
    type Config = ShardConfig;
    type Record = GroupRecord;
    type Undo = Vec<GroupUndo>;
    type Command = (Str, BackgroundWork);

    fn new(config: ShardConfig, now: Now) -> Self {
        Self {
            classic_groups: BTreeMap::new(),
            consumers: Groups::new(config.consumer.clone()),
            shares: Groups::new(config.share.clone()),
            streams: Groups::new(config.streams.clone()),
            offsets: OffsetStore::default(),
            pending_replies: members::PendingReplies::default(),
            deadlines: Timers::default(),
            next_retention_check_ms: now.monotonic_ms + config.retention_check_interval_ms,
            config,
        }
    }

    fn encode(record: &GroupRecord) -> Result<KeyValue, EncodeError> {
        record.encode()
    }

    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<GroupRecord>, RecordError> {
        GroupRecord::decode(key, value)
    }

    fn marker(producer_id: i64, commit: bool) -> Option<GroupRecord> {
        Some(GroupRecord::Marker { producer_id, commit })
    }

    fn apply(&mut self, record: GroupRecord, transaction: Option<i64>, now: Now) -> Vec<GroupUndo> {
        let changes = |replaced: Vec<OffsetUpdate>| replaced.into_iter().map(GroupUndo::Offset).collect();
        match record {
            GroupRecord::Offset { group, index, offset: Some(offset) } => {
                let created = self.ensure_group(&group, now);
                let replaced = self.offsets.put(group, index, offset, transaction);
                created.into_iter().chain([GroupUndo::Offset(replaced)]).collect()
            }
            GroupRecord::Offset { group, index, offset: None } => changes(self.offsets.remove(group, index)),
            GroupRecord::Marker { producer_id, commit } => {
                changes(self.offsets.end_transaction(producer_id, commit))
            }
            GroupRecord::Modern { group, entry } => self.apply_entry(group, entry, now),
            GroupRecord::Group { group, snapshot } => {
                let loaded = snapshot.map(|snapshot| ClassicGroup::from_snapshot(group.clone(), snapshot));
                vec![self.replace_group(group, loaded)]
            }
        }
    }

    fn undo(&mut self, changes: Vec<GroupUndo>, now: Now) {
        for change in changes.into_iter().rev() {
            match change {
                GroupUndo::Offset(replaced) => drop(self.offsets.set(replaced)),
                GroupUndo::Group(id, previous) => drop(self.replace_group(id, previous.map(|group| *group))),
                GroupUndo::ClassicWrite(id, before) => self.undo_group_write(id, before, now),
                GroupUndo::Entry(id, earlier) => drop(self.apply_entry(id, earlier, now)),
            }
        }
    }

    fn on_loaded(&mut self, context: &mut WriteContext<Self>) {
        // Offsets may have outlived the record of their group.
        for id in self.offsets.groups().cloned().collect::<Vec<_>>() {
            self.ensure_group(&id, context.now);
        }

        // A group at generation 0 exists only to store offsets.
        let offsets = &self.offsets;
        self.classic_groups.retain(|id, group| group.generation() != 0 || offsets.has_any(id));

        let limits = self.config.limits;
        let now = context.now;
        for id in self.classic_groups.keys().cloned().collect::<Vec<_>>() {
            self.with_classic_group(&id, context, |group, effects| group.on_loaded(&limits, now, effects));
            context.allow_batch_split();
        }

        self.for_each_group::<Consumer>(context, |group, group_context| group.on_loaded(group_context));
        self.for_each_group::<Streams>(context, |group, group_context| group.on_loaded(group_context));
        self.for_each_group::<Share>(context, |group, group_context| group.on_loaded(group_context));
    }

    fn next_deadline(&self) -> i64 {
        let all =
            [&self.deadlines, &self.consumers.deadlines, &self.shares.deadlines, &self.streams.deadlines];
        all.into_iter().filter_map(Timers::next).fold(self.next_retention_check_ms, i64::min)
    }

    fn on_deadline(&mut self, context: &mut WriteContext<Self>) {
        let limits = self.config.limits;
        let now = context.now;
        while let Some(id) = self.deadlines.pop_due(now.monotonic_ms) {
            self.with_classic_group(&id, context, |group, effects| group.on_deadline(&limits, now, effects));
            context.allow_batch_split();
        }

        self.fence_timed_out_members::<Consumer>(context);
        self.fence_timed_out_members::<Share>(context);
        self.fence_timed_out_members::<Streams>(context);

        if now.monotonic_ms >= self.next_retention_check_ms {
            self.next_retention_check_ms = now.monotonic_ms + self.config.retention_check_interval_ms;
            self.expire_offsets_and_groups(context);
        }
    }
}
