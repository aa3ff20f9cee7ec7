//! Tracks the partitions for which the share coordinator has state of this group. The group records an
//! initialization or deletion before it sends the request, so no state is leaked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_quorum::MetadataImage;
use ottla_wire::{ErrorCode, Uuid};

use super::{Entry, GroupContext, ShareGroup};
use crate::group::Str;
use crate::group::modern::{Partitions, TopicPartition};

/// An unset start offset, which `share.auto.offset.reset` resolves later.
const UNSET_START_OFFSET: i64 = -1;
/// An initialization request is considered lost after this time.
const INITIALIZE_TIMEOUT_MS: i64 = 30_000;
/// The backoff after a failed initialization.
const RETRY_BACKOFF_MS: i64 = 1_000;

/// Topics by ID, with their names and some of their partitions.
pub(super) type Topics = BTreeMap<Uuid, (Str, BTreeSet<i32>)>;

/// The partitions that have, or may have, state in the share coordinator.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StatePartitions {
    pub(super) initializing: Topics,
    pub(super) initialized: Topics,
    pub(super) deleting: BTreeMap<Uuid, Str>,
}

/// A request to the share coordinator to initialize or reset the state of partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareInitialization {
    /// The group epoch. It fences partition leaders that have read an earlier state.
    pub state_epoch: i32,
    /// The start offset of each partition.
    pub start_offsets: BTreeMap<TopicPartition, i64>,
}

impl ShareGroup {
    /// The partitions whose share state is initialized.
    pub fn initialized_partitions(&self) -> Partitions {
        let topics = self.type_specific.states.iter().flat_map(|states| &states.initialized);
        topics.flat_map(|(id, (_, partitions))| partitions.iter().map(|index| (*id, *index))).collect()
    }

    /// Records the result of an initialization. Returns false if a newer initialization may be in flight for
    /// any of the partitions. Such a partition stays unassigned, because the newer request would erase its
    /// progress.
    pub fn on_initialized(
        &mut self,
        request: &ShareInitialization,
        succeeded: bool,
        context: &mut GroupContext<'_>,
    ) -> bool {
        let is_completed = |key: &TopicPartition, epoch: &mut i32| {
            *epoch == request.state_epoch && request.start_offsets.contains_key(key)
        };
        let completed_partitions: Vec<_> =
            self.type_specific.pending_init_epochs.extract_if(.., is_completed).map(|(key, _)| key).collect();
        if !completed_partitions.is_empty() {
            self.type_specific.next_init_at =
                (!succeeded).then_some(context.now.monotonic_ms + RETRY_BACKOFF_MS);
        }

        let mut states = self.state_partitions();
        for (id, partition) in completed_partitions.iter().filter(|_| succeeded) {
            // A partition that is no longer initializing was deleted in the meantime.
            if let Some((name, pending_partitions)) = states.initializing.get_mut(id)
                && pending_partitions.remove(partition)
            {
                add(&mut states.initialized, (*id, *partition), name);
            }
        }

        states.initializing.retain(|_, (_, partitions)| !partitions.is_empty());
        self.write_state_partitions(states, context);
        completed_partitions.len() == request.start_offsets.len()
    }

    /// Starts AlterShareGroupOffsets. The partitions must exist.
    ///
    /// # Errors
    /// The group has members.
    pub fn reset(
        &mut self,
        start_offsets: BTreeMap<TopicPartition, i64>,
        context: &mut GroupContext<'_>,
    ) -> Result<ShareInitialization, ErrorCode> {
        self.check_empty()?;
        if self.needs_new_epoch(&start_offsets) {
            self.bump_epoch(context);
        }
        Ok(self.begin_initialization(start_offsets, context))
    }

    /// Starts deleting the share state of the topics in `only`, or of all topics. Returns the partitions of
    /// the topics that have state.
    ///
    /// # Errors
    /// The group has members.
    pub fn begin_deletion(
        &mut self,
        only: Option<&BTreeSet<Uuid>>,
        context: &mut GroupContext<'_>,
    ) -> Result<Partitions, ErrorCode> {
        self.check_empty()?;

        let mut states = self.state_partitions();
        let is_selected = |id: &Uuid| only.is_none_or(|ids| ids.contains(id));
        for topics in [&mut states.initializing, &mut states.initialized] {
            states
                .deleting
                .extend(topics.extract_if(.., |id, _| is_selected(id)).map(|(id, (name, _))| (id, name)));
        }

        let topics = states
            .deleting
            .keys()
            .filter(|id| is_selected(id))
            .filter_map(|id| context.image.topics.by_id(id));
        let partitions =
            topics.flat_map(|topic| topic.partitions.keys().map(|index| (topic.id, *index))).collect();

        self.write_state_partitions(states, context);
        Ok(partitions)
    }

    /// Records that the share state of these topics has been deleted.
    pub fn on_deleted(&mut self, topics: &BTreeSet<Uuid>, context: &mut GroupContext<'_>) {
        let mut states = self.state_partitions();
        states.deleting.retain(|id, _| !topics.contains(id));
        if let Some(last_init) = &mut self.type_specific.last_init {
            last_init.start_offsets.retain(|(id, _), _| !topics.contains(id));
        }
        self.write_state_partitions(states, context);
    }

    /// Removes topics that no longer exist. The share coordinators delete their state independently.
    pub fn forget_deleted_topics(&mut self, context: &mut GroupContext<'_>) {
        let mut states = self.state_partitions();
        let exists = |id: &Uuid| context.image.topics.by_id(id).is_some();
        states.initializing.retain(|id, _| exists(id));
        states.initialized.retain(|id, _| exists(id));
        states.deleting.retain(|id, _| exists(id));
        self.write_state_partitions(states, context);
    }

    /// Whether any partition is initializing or initialized.
    pub fn has_share_state(&self) -> bool {
        self.type_specific
            .states
            .as_ref()
            .is_some_and(|states| !(states.initializing.is_empty() && states.initialized.is_empty()))
    }

    /// The initialized partitions of these topics.
    pub(super) fn assignable_partitions<'a>(
        &self,
        names: impl Iterator<Item = &'a Str>,
        image: &MetadataImage,
    ) -> Partitions {
        let topics = names.filter_map(|name| image.topics.by_name(name));
        let initialized_topics = topics
            .filter_map(|topic| self.type_specific.states.as_ref()?.initialized.get_key_value(&topic.id));
        initialized_topics
            .flat_map(|(id, (_, partitions))| partitions.iter().map(|index| (*id, *index)))
            .collect()
    }

    /// Starts initializing the subscribed partitions that have no share state yet.
    pub(super) fn initialize_new_partitions(
        &mut self,
        context: &mut GroupContext<'_>,
    ) -> Option<ShareInitialization> {
        let states = self.type_specific.states.clone().unwrap_or_default();
        let mut start_offsets = BTreeMap::new();
        for topic in
            self.type_specific.subscribed_names.keys().filter_map(|name| context.image.topics.by_name(name))
        {
            let initialized_partitions = states.initialized.get(&topic.id).map(|(_, partitions)| partitions);
            // A partition added to a topic that is already in use starts at 0, so that the group skips no
            // records.
            let start = if initialized_partitions.is_some() { 0 } else { UNSET_START_OFFSET };
            let new = topic.partitions.keys().filter(|index| {
                initialized_partitions
                    .is_none_or(|initialized_partitions| !initialized_partitions.contains(index))
            });
            start_offsets.extend(new.map(|partition| ((topic.id, *partition), start)));
        }

        if start_offsets.is_empty() {
            self.type_specific.fully_assigned_topics = context.image.into();
            return None;
        }
        if self.type_specific.next_init_at.is_some_and(|until| context.now.monotonic_ms < until) {
            return None;
        }

        // A delayed earlier request could arrive when the partition is already in use. Bump the epoch to
        // fence it.
        if start_offsets.keys().any(|(id, _)| states.initializing.contains_key(id)) {
            self.bump_epoch(context);
        }

        self.type_specific.next_init_at = Some(context.now.monotonic_ms + INITIALIZE_TIMEOUT_MS);
        Some(self.begin_initialization(start_offsets, context))
    }

    /// Whether the share coordinator could confuse a reset at the current epoch with an earlier request: one
    /// with the same start offset, or one that may still arrive. Otherwise the epoch stays, as in Kafka.
    fn needs_new_epoch(&self, start_offsets: &BTreeMap<TopicPartition, i64>) -> bool {
        let Some(states) = &self.type_specific.states else { return false };
        let Some(last_init) = &self.type_specific.last_init else {
            return **states != StatePartitions::default();
        };

        let is_pending = |(id, partition): &TopicPartition| {
            states.initializing.get(id).is_some_and(|(_, partitions)| partitions.contains(partition))
        };
        let conflicts = |(key, start): (&TopicPartition, &i64)| {
            last_init.start_offsets.get(key).is_some_and(|earlier| earlier == start || is_pending(key))
        };

        // The last initialization's epoch is ahead if the epoch bump was rolled back.
        last_init.state_epoch > self.epoch()
            || (last_init.state_epoch == self.epoch() && start_offsets.iter().any(conflicts))
    }

    fn begin_initialization(
        &mut self,
        start_offsets: BTreeMap<TopicPartition, i64>,
        context: &mut GroupContext<'_>,
    ) -> ShareInitialization {
        let mut states = self.state_partitions();
        for partition in start_offsets.keys() {
            if let Some(topic) = context.image.topics.by_id(&partition.0) {
                add(&mut states.initializing, *partition, &topic.name);
                states.deleting.remove(&topic.id);
            }
        }
        self.write_state_partitions(states, context);

        let state_epoch = self.epoch();
        self.type_specific.pending_init_epochs.extend(start_offsets.keys().map(|key| (*key, state_epoch)));

        let earlier = self.type_specific.last_init.take().filter(|init| init.state_epoch == state_epoch);
        let mut merged_offsets = earlier.map(|init| init.start_offsets).unwrap_or_default();
        merged_offsets.extend(&start_offsets);
        self.type_specific.last_init =
            Some(ShareInitialization { state_epoch, start_offsets: merged_offsets });
        ShareInitialization { state_epoch, start_offsets }
    }

    fn check_empty(&self) -> Result<(), ErrorCode> {
        if self.members.is_empty() { Ok(()) } else { Err(ErrorCode::NonEmptyGroup) }
    }

    fn state_partitions(&self) -> StatePartitions {
        self.type_specific.states.as_deref().cloned().unwrap_or_default()
    }

    fn write_state_partitions(&mut self, states: StatePartitions, context: &mut GroupContext<'_>) {
        if states != *self.type_specific.states.clone().unwrap_or_default() {
            self.write(Entry::TypeSpecific(Some(Arc::new(states))), context);
        }
    }
}

fn add(topics: &mut Topics, (id, partition): TopicPartition, name: &Str) {
    topics.entry(id).or_insert_with(|| (name.clone(), BTreeSet::new())).1.insert(partition);
}
