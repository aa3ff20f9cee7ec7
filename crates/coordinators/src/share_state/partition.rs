//! The partition leader's delivery state for one share group and partition.
//!
//! ```text
//! Available ─acquire─▶ Acquired ─accept─▶ Acknowledged
//!     ▲                 │    └─reject, or the last delivery has failed─▶ (Archiving ─▶) Archived
//!     └─release, the lock or the session ends
//! ```
//!
//! Delivery is complete for all records below the start offset, which never decreases. A record is acquired
//! by at most one member at a time. Changes take effect immediately, but the response to an acknowledgment
//! must wait until the [`ShareStateUpdate`] that contains it is persisted.

use ottla_common::fault_injection::{Invariant, is_enforced};

use super::offset_ranges::OffsetRangeMap;
use super::{DeliverySettings, DeliveryState, OffsetRange, RecordState};
use crate::group::Str;

/// The state of a record that has been delivered or archived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Delivery {
    pub(super) delivery_state: DeliveryState,
    /// The acquisition lock: the member, and the expiry time on the monotonic clock.
    pub(super) lock: Option<(Str, i64)>,
}

/// The in-flight records of one share group in one partition.
#[derive(Debug, Clone)]
pub struct SharePartition {
    pub(super) start: i64,
    /// The records from the start offset on. Missing offsets have never been delivered.
    pub(super) records: OffsetRangeMap<Delivery>,
    /// The delivery states that are not persisted yet, each with the version at which it changed.
    dirty_states: OffsetRangeMap<(DeliveryState, u64)>,
    /// Incremented by each change that must be persisted.
    version: u64,
    stored_version: u64,
}

/// The changes to send to the share coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareStateUpdate {
    /// The partition version that this update persists.
    pub version: u64,
    /// The start offset.
    pub start: i64,
    /// The number of records from the start offset on whose delivery is complete.
    pub completed: i32,
    /// The delivery states that have changed.
    pub delivery_states: Vec<OffsetRange<DeliveryState>>,
}

impl SharePartition {
    /// Creates the partition from its persisted state.
    pub fn new(start: i64, delivery_states: &[OffsetRange<DeliveryState>]) -> Self {
        let mut records = OffsetRangeMap::default();
        let dirty_states = OffsetRangeMap::default();
        for range in delivery_states.iter() {
            records.set(&range.with_value(Delivery { delivery_state: range.value, lock: None }));
        }

        let mut partition = Self { start, records, dirty_states, version: 0, stored_version: 0 };
        partition.advance_start();
        partition
    }

    /// The start offset: the first offset whose delivery is not complete.
    pub fn start(&self) -> i64 {
        self.start
    }

    /// Whether the member holds the lock on any record.
    pub fn is_held_by(&self, member: &Str) -> bool {
        self.locks().any(|(holder, _)| holder == member)
    }

    /// The next lock expiry, on the monotonic clock.
    pub fn next_deadline(&self) -> Option<i64> {
        self.locks().map(|(_, until)| *until).min()
    }

    /// Releases the records whose locks have expired.
    pub fn expire_locks(&mut self, settings: &DeliverySettings, now: i64) {
        self.release_where(settings, |(_, until)| *until <= now);
    }

    /// Releases all records of a member whose share session has ended.
    pub fn release(&mut self, member: &Str, settings: &DeliverySettings) {
        self.release_where(settings, |(holder, _)| holder == member);
    }

    /// Advances the start offset past records that were deleted from the log. Members that have acquired them
    /// may still acknowledge them.
    pub fn advance_to_log_start(&mut self, log_start: i64) {
        if log_start > self.start {
            (self.start, self.version) = (log_start, self.version + 1);
            self.advance_start();
        }
    }

    /// The records waiting to be written to the dead-letter queue.
    pub fn pending_dlq_records(&self) -> Vec<OffsetRange<i16>> {
        let waiting = self
            .records
            .all()
            .iter()
            .filter(|range| range.value.delivery_state.state == RecordState::Archiving);
        waiting.map(|range| range.with_value(range.value.delivery_state.delivery_count)).collect()
    }

    /// Archives records that have been written to the dead-letter queue.
    pub fn on_dlq_written(&mut self, range: OffsetRange<i16>) {
        self.transition(
            range.with_value(DeliveryState { delivery_count: range.value, state: RecordState::Archived }),
        );
        self.advance_start();
    }

    /// Forces an update even without changes. The coordinator's response shows whether this state is still
    /// valid.
    pub fn force_update(&mut self) {
        self.version += 1;
    }

    /// The current version and the last persisted version.
    pub fn versions(&self) -> (u64, u64) {
        (self.version, self.stored_version)
    }

    /// Returns all changes that are not persisted yet.
    pub fn pending_update(&self) -> ShareStateUpdate {
        let completed: i64 = self
            .records
            .all()
            .iter()
            .filter(|range| range.value.delivery_state.is_done())
            .map(OffsetRange::size)
            .sum();
        ShareStateUpdate {
            version: self.version,
            start: self.start,
            completed: i32::try_from(completed).unwrap_or(i32::MAX),
            delivery_states: self
                .dirty_states
                .all()
                .iter()
                .map(|range| range.with_value(range.value.0))
                .collect(),
        }
    }

    /// Records that the update with this version has been persisted.
    pub fn on_stored(&mut self, version: u64) {
        self.stored_version = self.stored_version.max(version);
        self.dirty_states
            .update_range(i64::MIN, i64::MAX, |entry| entry.copied().filter(|(_, since)| *since > version));
    }

    /// Sets the delivery state of records, and marks it to be persisted.
    pub(super) fn transition(&mut self, range: OffsetRange<DeliveryState>) {
        self.version += 1;
        self.records.set(&range.with_value(Delivery { delivery_state: range.value, lock: None }));
        self.dirty_states.set(&range.with_value((range.value, self.version)));
    }

    /// Advances the start offset past completed records.
    pub(super) fn advance_start(&mut self) {
        for range in self.records.all() {
            if range.first <= self.start && (range.last < self.start || range.value.delivery_state.is_done())
            {
                self.start = self.start.max(range.last.saturating_add(1));
            } else {
                break;
            }
        }

        self.records.drop_below(self.start);
        self.dirty_states.drop_below(self.start);
    }

    fn locks(&self) -> impl Iterator<Item = &(Str, i64)> {
        self.records.all().iter().filter_map(|range| range.value.lock.as_ref())
    }

    fn release_where(&mut self, settings: &DeliverySettings, should_release: impl Fn(&(Str, i64)) -> bool) {
        let matching =
            self.records.all().iter().filter(|range| range.value.lock.as_ref().is_some_and(&should_release));
        let delivery_states: Vec<_> = matching
            .map(|range| {
                range.with_value(state_after_release(range.value.delivery_state.delivery_count, settings))
            })
            .collect();
        if !delivery_states.is_empty() {
            for range in delivery_states {
                self.transition(range);
            }
            self.advance_start();
        }
    }
}

/// The delivery state of a record whose delivery has failed.
pub(super) fn state_after_release(delivery_count: i16, settings: &DeliverySettings) -> DeliveryState {
    if delivery_count >= settings.delivery_count_limit && is_enforced(Invariant::LimitDeliveries) {
        state_after_reject(delivery_count, settings)
    } else {
        DeliveryState { delivery_count, state: RecordState::Available }
    }
}

pub(super) fn state_after_reject(delivery_count: i16, settings: &DeliverySettings) -> DeliveryState {
    let state = if settings.dlq_topic.is_some() { RecordState::Archiving } else { RecordState::Archived };
    DeliveryState { delivery_count, state }
}
