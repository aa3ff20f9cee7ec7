//! The share coordinator: one partition of `__share_group_state` as a [`StateMachine`].
//!
//! A key's state is its latest snapshot plus the updates after it. The topic is not compacted. Instead, the
//! coordinator periodically snapshots all keys and deletes the older records.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_common::clock::Now;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_config::ShareCoordinator;
use ottla_wire::{EncodeError, ErrorCode};

use super::offset_ranges::OffsetRangeMap;
use super::record::{self, StateRecord};
use super::{DeliveryState, OffsetRange, SharePartitionKey, ShareStateUpdate, UNSET_START_OFFSET};
use crate::placement::SHARE_STATE_TOPIC;
use crate::record::{KeyValue, RecordError};
use crate::runtime::{CoordinatorSettings, StateMachine, WriteContext};

/// The persisted state of one share partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredShareState {
    /// The group epoch at initialization. Writers that have read an earlier state are fenced.
    pub state_epoch: i32,
    /// The epoch of the last partition leader that read the state.
    pub leader_epoch: i32,
    /// The start offset, below which delivery is complete. Unset (-1) until a leader has resolved it.
    pub start: i64,
    /// The number of records from the start offset on whose delivery is complete, or -1 if unknown.
    pub completed: i32,
    /// The start offset of the initialization, by which a duplicate of that request is recognized.
    /// Unknown if Apache Kafka or an earlier release wrote the snapshot.
    pub(super) initial_start: Option<i64>,
    pub(super) delivery_states: OffsetRangeMap<DeliveryState>,
    pub(super) snapshot_epoch: i32,
    /// The highest leader epoch seen, which fences earlier leaders. It survives reinitialization.
    pub(super) max_leader_epoch: i32,
    /// Updates since the last snapshot.
    pub(super) updates: i32,
}

impl StoredShareState {
    /// The delivery states of the records from the start offset on.
    pub fn delivery_states(&self) -> &[OffsetRange<DeliveryState>] {
        self.delivery_states.all()
    }

    /// The initial start offset to assume for a snapshot without our tagged field.
    pub(super) fn implied_initial_start(&self) -> Option<i64> {
        (self.delivery_states().is_empty() && self.completed <= 0).then_some(self.start)
    }

    pub(super) fn merge(&mut self, delivery_states: &[OffsetRange<DeliveryState>]) {
        for range in delivery_states {
            self.delivery_states
                .update_range(range.first, range.last, |old| old.copied().max(Some(range.value)));
        }
        self.delivery_states.drop_below(self.start);
    }
}

/// The share coordinator's state for one `__share_group_state` partition.
#[derive(Debug)]
pub struct ShareState {
    config: ShareCoordinator,
    states: BTreeMap<SharePartitionKey, StoredShareState>,
    /// The number of records in the log.
    records: usize,
    next_prune: i64,
}

impl ShareState {
    /// The runtime settings for the share coordinator.
    pub fn settings(config: &ShareCoordinator) -> CoordinatorSettings {
        let load_buffer_bytes = usize::try_from(config.load_buffer_bytes).unwrap_or(0).max(1);
        CoordinatorSettings {
            commit_timeout_ms: config.write_timeout_ms.into(),
            load_buffer_bytes,
            compression: config.compression,
        }
    }

    /// Handles InitializeShareGroupState, which resets the state. A request with the same epoch and start
    /// offset as the previous one is a duplicate, and changes nothing.
    ///
    /// # Errors
    /// The partition does not exist, or has a higher state epoch.
    pub fn initialize(
        &mut self,
        key: &SharePartitionKey,
        state_epoch: i32,
        start: i64,
        context: &mut WriteContext<Self>,
    ) -> Result<(), ErrorCode> {
        check(key.partition >= 0 && state_epoch >= 0, ErrorCode::InvalidRequest)?;
        let old = self.states.get(key);
        check(old.is_none_or(|old| old.state_epoch <= state_epoch), ErrorCode::FencedStateEpoch)?;
        check_partition(key, context)?;

        if old.is_some_and(|old| (old.state_epoch, old.initial_start) == (state_epoch, Some(start))) {
            return Ok(());
        }

        let snapshot_epoch = old.map_or(-1, |old| old.snapshot_epoch);
        let completed = if start == UNSET_START_OFFSET { -1 } else { 0 };
        let state = StoredShareState {
            state_epoch,
            start,
            initial_start: Some(start),
            completed,
            snapshot_epoch,
            ..StoredShareState::default()
        };
        self.snapshot(key, state, context);
        Ok(())
    }

    /// Handles ReadShareGroupState. From now on, earlier leaders cannot write.
    ///
    /// # Errors
    /// There is no state, or a later leader has read it.
    pub fn read(
        &mut self,
        key: &SharePartitionKey,
        leader_epoch: i32,
        context: &mut WriteContext<Self>,
    ) -> Result<StoredShareState, ErrorCode> {
        let state = self.for_leader(key, leader_epoch)?.clone();
        check_partition(key, context)?;

        if state.leader_epoch != leader_epoch {
            self.write_change(
                key,
                StoredShareState { leader_epoch, delivery_states: OffsetRangeMap::default(), ..state },
                context,
            );
        }
        Ok(state)
    }

    /// Handles WriteShareGroupState. A delayed update never reverts progress.
    ///
    /// # Errors
    /// There is no state, or the writer is fenced.
    pub fn write(
        &mut self,
        key: &SharePartitionKey,
        (leader_epoch, state_epoch): (i32, i32),
        update: &ShareStateUpdate,
        context: &mut WriteContext<Self>,
    ) -> Result<(), ErrorCode> {
        check(state_epoch >= 0, ErrorCode::InvalidRequest)?;
        let state = self.for_leader(key, leader_epoch)?;
        check(state.state_epoch <= state_epoch, ErrorCode::FencedStateEpoch)?;
        check_partition(key, context)?;

        let (start, completed) = (update.start, update.completed).max((state.start, state.completed));
        let mut change =
            StoredShareState { start, completed, delivery_states: OffsetRangeMap::default(), ..*state };
        change.merge(&update.delivery_states);
        self.write_change(key, change, context);
        Ok(())
    }

    /// Handles ReadShareGroupStateSummary; `None` if there is no state.
    ///
    /// # Errors
    /// The partition does not exist.
    pub fn summary(
        &self,
        key: &SharePartitionKey,
        context: &WriteContext<Self>,
    ) -> Result<Option<&StoredShareState>, ErrorCode> {
        check_partition(key, context).map(|()| self.states.get(key))
    }

    /// For up to `limit` share partitions, the start offset plus the number of completed records above it.
    pub fn progress(&self, limit: usize) -> Vec<(SharePartitionKey, i64)> {
        let resolved_states = self
            .states
            .iter()
            .filter(|(_, state)| state.start != UNSET_START_OFFSET && state.completed >= 0)
            .take(limit);
        resolved_states
            .map(|(key, state)| (key.clone(), state.start.saturating_add(state.completed.into())))
            .collect()
    }

    /// Handles DeleteShareGroupState.
    ///
    /// # Errors
    /// The partition does not exist.
    pub fn delete(
        &mut self,
        key: &SharePartitionKey,
        context: &mut WriteContext<Self>,
    ) -> Result<(), ErrorCode> {
        if self.summary(key, context)?.is_some() {
            context.write(self, StateRecord::Deleted(key.clone()));
        }
        Ok(())
    }

    /// Deletes the states of topics that no longer exist.
    pub fn forget_deleted_topics(&mut self, context: &mut WriteContext<Self>) {
        let image = context.image();
        let deleted = self.states.keys().filter(|key| image.topics.by_id(&key.topic_id).is_none());
        for key in deleted.cloned().collect::<Vec<_>>() {
            context.write(self, StateRecord::Deleted(key));
            context.allow_batch_split();
        }
    }

    fn for_leader(&self, key: &SharePartitionKey, leader_epoch: i32) -> Result<&StoredShareState, ErrorCode> {
        let state = self.states.get(key).filter(|_| leader_epoch >= 0).ok_or(ErrorCode::InvalidRequest)?;
        check(
            state.max_leader_epoch <= leader_epoch || !is_enforced(Invariant::FenceShareLeader),
            ErrorCode::FencedLeaderEpoch,
        )?;
        Ok(state)
    }

    /// Writes the changed delivery states as an update, or writes a snapshot after many updates.
    fn write_change(
        &mut self,
        key: &SharePartitionKey,
        mut change: StoredShareState,
        context: &mut WriteContext<Self>,
    ) {
        match self.states.get(key).filter(|state| state.updates >= self.config.updates_per_snapshot) {
            Some(state) => {
                change.merge(state.delivery_states());
                self.snapshot(key, change, context);
            }
            None => context.write(self, StateRecord::Update(key.clone(), change)),
        }
    }

    fn snapshot(
        &mut self,
        key: &SharePartitionKey,
        state: StoredShareState,
        context: &mut WriteContext<Self>,
    ) {
        let state =
            StoredShareState { snapshot_epoch: state.snapshot_epoch.wrapping_add(1), updates: 0, ..state };
        context.write(self, StateRecord::Snapshot(key.clone(), state, context.now.wall_ms));
    }

    fn put(
        &mut self,
        key: SharePartitionKey,
        state: Option<StoredShareState>,
    ) -> <Self as StateMachine>::Undo {
        let old = match state {
            Some(state) => self.states.insert(key.clone(), state),
            None => self.states.remove(&key),
        };
        (key, old)
    }
}

fn check(condition: bool, error: ErrorCode) -> Result<(), ErrorCode> {
    if condition { Ok(()) } else { Err(error) }
}

fn check_partition(key: &SharePartitionKey, context: &WriteContext<ShareState>) -> Result<(), ErrorCode> {
    check(key.partition >= 0, ErrorCode::InvalidRequest)?;
    let exists = context
        .image()
        .topics
        .by_id(&key.topic_id)
        .is_some_and(|topic| topic.partitions.contains_key(&key.partition));
    check(exists, ErrorCode::UnknownTopicOrPartition)
}

impl StateMachine for ShareState {
    const TOPIC: &str = SHARE_STATE_TOPIC;
    type Config = ShareCoordinator;
    type Record = StateRecord;
    type Undo = (SharePartitionKey, Option<StoredShareState>);
    type Command = std::convert::Infallible;

    fn new(config: ShareCoordinator, now: Now) -> Self {
        let next_prune = now.monotonic_ms + i64::from(config.prune_interval_ms);
        Self { config, states: BTreeMap::new(), records: 0, next_prune }
    }

    fn encode(record: &StateRecord) -> Result<KeyValue, EncodeError> {
        record::encode(record)
    }

    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<StateRecord>, RecordError> {
        record::decode(key, value)
    }

    fn apply(&mut self, record: StateRecord, _: Option<i64>, _: Now) -> Self::Undo {
        self.records += 1;
        match record {
            StateRecord::Deleted(key) => self.put(key, None),
            StateRecord::Snapshot(key, state, _) => {
                let max_leader_epoch =
                    self.states.get(&key).map_or(0, |old| old.max_leader_epoch).max(state.leader_epoch);
                self.put(key, Some(StoredShareState { max_leader_epoch, ..state }))
            }
            StateRecord::Update(key, change) => {
                // An update without a snapshot is ignored: its snapshot was pruned, and a newer one follows.
                let state = self.states.get(&key).cloned().map(|mut state| {
                    state.start = if change.start == UNSET_START_OFFSET { state.start } else { change.start };
                    state.leader_epoch = state.leader_epoch.max(change.leader_epoch);
                    state.max_leader_epoch = state.max_leader_epoch.max(change.leader_epoch);
                    (state.completed, state.updates) = (change.completed, state.updates.saturating_add(1));
                    state.merge(change.delivery_states());
                    state
                });
                self.put(key, state)
            }
        }
    }

    fn undo(&mut self, (key, old): Self::Undo, _: Now) {
        self.put(key, old);
    }

    fn on_loaded(&mut self, context: &mut WriteContext<Self>) {
        self.forget_deleted_topics(context);
    }

    fn next_deadline(&self) -> i64 {
        self.next_prune
    }

    /// Snapshots all keys if that frees more records than it writes.
    fn on_deadline(&mut self, context: &mut WriteContext<Self>) {
        self.next_prune = context.now.monotonic_ms + i64::from(self.config.prune_interval_ms);
        if self.records > 2 * self.states.len() {
            self.records = 0;
            for (key, state) in self.states.clone() {
                self.snapshot(&key, state, context);
                context.allow_batch_split();
            }
            context.mark_full_snapshot();
        }
    }
}
