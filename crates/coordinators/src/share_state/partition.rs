//! One partition as one share group consumes it.
//!
//! ```text
//! Available ─acquire─▶ Acquired ─accept─▶ Acknowledged
//!     ▲                 │    └─reject, or the last delivery has failed─▶ (Archiving ─▶) Archived
//!     └─release, the lock or the session ends
//! ```
//!
//! All records below the start offset are done, and it never falls. A record has one holder at a time.
//! Changes count at once; whoever answers an acknowledgement waits until the [`Update`] with it is stored.

use ottla_common::fault_injection::{Invariant, is_enforced};

use super::spans::Spans;
use super::{DeliveryState, Limits, RecordState, Span};
use crate::group::Str;

/// A record that was delivered, or never will be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Delivery {
    pub(super) delivery_state: DeliveryState,
    /// Who holds it, and until when on the monotonic clock.
    pub(super) lock: Option<(Str, i64)>,
}

/// See the module's documentation.
#[derive(Debug, Clone)]
pub struct SharePartition {
    pub(super) start: i64,
    /// From the start offset on. An offset that is not here was never delivered.
    pub(super) records: Spans<Delivery>,
    /// Delivery states that are not stored yet, each with the version that it came with.
    unstored: Spans<(DeliveryState, u64)>,
    /// Counts the changes that must be stored.
    version: u64,
    stored_version: u64,
}

/// What the share coordinator does not know yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    /// The version that is stored with it.
    pub version: u64,
    /// The start offset.
    pub start: i64,
    /// How many records above it are done.
    pub done: i32,
    /// The delivery states that have changed.
    pub delivery_states: Vec<Span<DeliveryState>>,
}

impl SharePartition {
    /// The partition as it was stored.
    pub fn new(start: i64, delivery_states: &[Span<DeliveryState>]) -> Self {
        let mut records = Spans::default();
        let unstored = Spans::default();
        delivery_states
            .iter()
            .for_each(|span| records.set(&span.with(Delivery { delivery_state: span.value, lock: None })));
        let mut partition = Self { start, records, unstored, version: 0, stored_version: 0 };
        partition.pass_done();
        partition
    }

    /// The first offset that is not done.
    pub fn start(&self) -> i64 {
        self.start
    }

    /// Whether the member holds a record.
    pub fn is_held_by(&self, member: &Str) -> bool {
        self.locks().any(|(holder, _)| holder == member)
    }

    /// When the next lock ends, on the monotonic clock.
    pub fn next_deadline(&self) -> Option<i64> {
        self.locks().map(|(_, until)| *until).min()
    }

    /// Releases the records whose lock has ended.
    pub fn expire(&mut self, limits: &Limits, now: i64) {
        self.release_where(limits, |(_, until)| *until <= now);
    }

    /// Releases all that a member holds: its session has ended.
    pub fn release(&mut self, member: &Str, limits: &Limits) {
        self.release_where(limits, |(holder, _)| holder == member);
    }

    /// Gives up the records that the log has deleted. Their holders may still acknowledge them.
    pub fn follow_log_start(&mut self, log_start: i64) {
        if log_start > self.start {
            (self.start, self.version) = (log_start, self.version + 1);
            self.pass_done();
        }
    }

    /// The records that wait to be sent to the dead letters.
    pub fn dead_letters(&self) -> Vec<Span<i16>> {
        let waiting =
            self.records.all().iter().filter(|it| it.value.delivery_state.state == RecordState::Archiving);
        waiting.map(|span| span.with(span.value.delivery_state.deliveries)).collect()
    }

    /// Notes that records have reached the dead letters.
    pub fn bury(&mut self, sent: Span<i16>) {
        self.decide(sent.with(DeliveryState { deliveries: sent.value, state: RecordState::Archived }));
        self.pass_done();
    }

    /// Has the next update sent even if it has no news. The answer tells whether this state is still valid.
    pub fn touch(&mut self) {
        self.version += 1;
    }

    /// The version with all changes so far, and the one that is stored.
    pub fn versions(&self) -> (u64, u64) {
        (self.version, self.stored_version)
    }

    /// All that is not stored yet.
    pub fn update(&self) -> Update {
        let done: i64 =
            self.records.all().iter().filter(|it| it.value.delivery_state.is_done()).map(Span::size).sum();
        Update {
            version: self.version,
            start: self.start,
            done: i32::try_from(done).unwrap_or(i32::MAX),
            delivery_states: self.unstored.all().iter().map(|span| span.with(span.value.0)).collect(),
        }
    }

    /// Notes that the update of this version is stored.
    pub fn on_stored(&mut self, version: u64) {
        self.stored_version = self.stored_version.max(version);
        self.unstored.change(i64::MIN, i64::MAX, |it| it.copied().filter(|(_, since)| *since > version));
    }

    /// Gives records a delivery state that is to be stored.
    pub(super) fn decide(&mut self, span: Span<DeliveryState>) {
        self.version += 1;
        self.records.set(&span.with(Delivery { delivery_state: span.value, lock: None }));
        self.unstored.set(&span.with((span.value, self.version)));
    }

    /// Moves the start offset over the records that are done.
    pub(super) fn pass_done(&mut self) {
        for span in self.records.all() {
            if span.first <= self.start && (span.last < self.start || span.value.delivery_state.is_done()) {
                self.start = self.start.max(span.last.saturating_add(1));
            } else {
                break;
            }
        }
        self.records.drop_below(self.start);
        self.unstored.drop_below(self.start);
    }

    fn locks(&self) -> impl Iterator<Item = &(Str, i64)> {
        self.records.all().iter().filter_map(|span| span.value.lock.as_ref())
    }

    fn release_where(&mut self, limits: &Limits, is_over: impl Fn(&(Str, i64)) -> bool) {
        let over = self.records.all().iter().filter(|span| span.value.lock.as_ref().is_some_and(&is_over));
        let delivery_states: Vec<_> =
            over.map(|span| span.with(released(span.value.delivery_state.deliveries, limits))).collect();
        if !delivery_states.is_empty() {
            delivery_states.into_iter().for_each(|span| self.decide(span));
            self.pass_done();
        }
    }
}

/// The delivery state of a record whose delivery has failed.
pub(super) fn released(deliveries: i16, limits: &Limits) -> DeliveryState {
    if deliveries >= limits.deliveries && is_enforced(Invariant::LimitDeliveries) {
        rejected(deliveries, limits)
    } else {
        DeliveryState { deliveries, state: RecordState::Available }
    }
}

pub(super) fn rejected(deliveries: i16, limits: &Limits) -> DeliveryState {
    let state = if limits.dead_letters.is_some() { RecordState::Archiving } else { RecordState::Archived };
    DeliveryState { deliveries, state }
}
