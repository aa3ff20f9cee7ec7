//! Tracks batches of idempotent producers that were rejected with a transient error: too few in-sync
//! replicas, a full or stalled disk, or an unavailable transaction coordinator.
//!
//! A producer has several batches in flight. If the first is rejected and the error clears before the second
//! arrives, the second is out of order. Or it is accepted as the producer's first batch, and the rejected one
//! can never be appended.
//!
//! Clients recover from OUT_OF_ORDER_SEQUENCE_NUMBER by bumping their epoch. librdkafka then also resends its
//! batches for other partitions with new sequences, which duplicates those already written. So all later
//! batches are rejected with the same error until the first one is resent.

use std::collections::HashMap;

use ottla_common::clock::Millis;
use ottla_wire::batch::BatchHeader;

use crate::partition::ProduceError;

/// A producer that has not resent a rejected batch within this time has abandoned it.
pub(super) const RESEND_TIMEOUT_MS: i64 = 30_000;
/// Producers beyond this limit are not tracked, and get the same response as from Kafka.
const MAX_PRODUCERS: usize = 1000;

/// The earliest rejected batch of each producer, by producer ID.
#[derive(Debug, Default)]
pub(super) struct RejectedBatches(HashMap<i64, Rejection>);

#[derive(Debug, Clone, Copy)]
struct Rejection {
    epoch: i16,
    sequence: i32,
    leader_epoch: i32,
    reason: RejectionReason,
    at: Millis,
}

#[derive(Debug, Clone, Copy)]
enum RejectionReason {
    NotEnoughReplicas { isr: usize, min: usize },
    NoSpace { reserve: i64 },
    Stalled,
    Unverified,
}

impl RejectionReason {
    fn from_error(error: &ProduceError) -> Option<Self> {
        match error {
            ProduceError::NotEnoughReplicas { isr, min } => {
                Some(Self::NotEnoughReplicas { isr: *isr, min: *min })
            }
            ProduceError::NoSpace { reserve } => Some(Self::NoSpace { reserve: *reserve }),
            ProduceError::Stalled => Some(Self::Stalled),
            ProduceError::Unverified => Some(Self::Unverified),
            error if error.is_no_space() => Some(Self::NoSpace { reserve: 0 }),
            _ => None,
        }
    }

    fn error(self) -> ProduceError {
        match self {
            Self::NotEnoughReplicas { isr, min } => ProduceError::NotEnoughReplicas { isr, min },
            Self::NoSpace { reserve } => ProduceError::NoSpace { reserve },
            Self::Stalled => ProduceError::Stalled,
            Self::Unverified => ProduceError::Unverified,
        }
    }
}

impl RejectedBatches {
    /// # Errors
    /// The error of an earlier batch of this producer that was rejected in this leader epoch and has not been
    /// resent.
    pub(super) fn check(
        &self,
        batch: &BatchHeader,
        leader_epoch: i32,
        now: Millis,
    ) -> Result<(), ProduceError> {
        let Some(rejection) = self.0.get(&batch.producer_id) else { return Ok(()) };
        let applies = rejection.leader_epoch == leader_epoch && !rejection.is_expired(now);
        if applies && rejection.comes_before(batch) { Err(rejection.reason.error()) } else { Ok(()) }
    }

    /// Records the outcome of an append.
    pub(super) fn record<T>(
        &mut self,
        batch: &BatchHeader,
        outcome: &Result<T, ProduceError>,
        leader_epoch: i32,
        now: Millis,
    ) {
        let producer = batch.producer_id;
        match outcome {
            _ if producer < 0 => {}
            Ok(_) => self.0.retain(|id, rejection| *id != producer || !rejection.is_resolved_by(batch)),
            Err(error) => {
                let Some(reason) = RejectionReason::from_error(error) else { return };
                let epoch = batch.producer_epoch;
                let sequence = batch.base_sequence;
                self.remember(batch, Rejection { epoch, sequence, leader_epoch, reason, at: now });
            }
        }
    }

    fn remember(&mut self, batch: &BatchHeader, rejection: Rejection) {
        if self.0.len() >= MAX_PRODUCERS {
            self.0.retain(|_, other| !other.is_expired(rejection.at));
        }

        let has_room = self.0.len() < MAX_PRODUCERS;
        match self.0.get_mut(&batch.producer_id) {
            Some(first) if first.leader_epoch == rejection.leader_epoch && first.comes_before(batch) => {
                first.at = rejection.at;
            }
            Some(other) => *other = rejection,
            None if has_room => drop(self.0.insert(batch.producer_id, rejection)),
            None => {}
        }
    }

    /// Whether no rejection is tracked, which is the common case.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Rejection {
    fn comes_before(&self, batch: &BatchHeader) -> bool {
        self.epoch == batch.producer_epoch && is_sequence_before(self.sequence, batch.base_sequence)
    }

    /// Whether `written` contains the rejected sequence or has a new producer epoch.
    fn is_resolved_by(&self, written: &BatchHeader) -> bool {
        let delta = self.sequence.wrapping_sub(written.base_sequence) & i32::MAX;
        self.epoch != written.producer_epoch || delta <= written.last_offset_delta
    }

    fn is_expired(&self, now: Millis) -> bool {
        now.since(self.at) >= RESEND_TIMEOUT_MS
    }
}

/// Sequences wrap around after `i32::MAX`.
pub(super) fn is_sequence_before(first: i32, second: i32) -> bool {
    let ahead = second.wrapping_sub(first) & i32::MAX;
    (1..=i32::MAX / 2).contains(&ahead)
}

#[cfg(test)]
mod tests {
    use ottla_wire::ErrorCode;
    use ottla_wire::batch::{BatchBuilder, Record};

    use super::*;

    const NOW: Millis = Millis(1_000);
    const LEADER_EPOCH: i32 = 3;

    fn batch(epoch: i16, sequence: i32) -> BatchHeader {
        let mut batch = BatchBuilder::new(0).producer(7, epoch, sequence);
        batch.push(Record::default());
        BatchHeader::parse(&batch.build()).expect("it was just built")
    }

    fn with_rejection(sequence: i32) -> RejectedBatches {
        let mut rejected = RejectedBatches::default();
        let outcome: Result<(), _> = Err(ProduceError::NotEnoughReplicas { isr: 1, min: 2 });
        rejected.record(&batch(0, sequence), &outcome, LEADER_EPOCH, NOW);
        rejected
    }

    #[test]
    fn rejects_later_batches_until_the_rejected_one_is_written() {
        let mut rejected = with_rejection(10);
        let error = rejected.check(&batch(0, 15), LEADER_EPOCH, NOW).expect_err("10 is missing");
        assert_eq!(error.code(), ErrorCode::NotEnoughReplicas);
        for sequence in [5, 10] {
            assert!(rejected.check(&batch(0, sequence), LEADER_EPOCH, NOW).is_ok());
        }

        rejected.record(&batch(0, 15), &Err::<(), _>(error), LEADER_EPOCH, NOW);
        rejected.record(&batch(0, 5), &Ok(()), LEADER_EPOCH, NOW);
        assert!(rejected.check(&batch(0, 11), LEADER_EPOCH, NOW).is_err(), "10 has not been resent yet");

        rejected.record(&batch(0, 10), &Ok(()), LEADER_EPOCH, NOW);
        assert!(rejected.is_empty());
    }

    #[test]
    fn a_rejection_ends_with_a_timeout_or_a_new_leader_or_producer_epoch() {
        let mut rejected = with_rejection(10);
        assert!(rejected.check(&batch(0, 15), LEADER_EPOCH, Millis(NOW.0 + RESEND_TIMEOUT_MS)).is_ok());
        assert!(
            rejected.check(&batch(0, 15), LEADER_EPOCH + 2, NOW).is_ok(),
            "another leader may have written it"
        );
        assert!(rejected.check(&batch(1, 0), LEADER_EPOCH, NOW).is_ok());

        rejected.record(&batch(1, 0), &Ok(()), LEADER_EPOCH, NOW);
        assert!(rejected.is_empty());
    }

    #[test]
    fn sequences_wrap_around() {
        assert!(with_rejection(i32::MAX - 1).check(&batch(0, 3), LEADER_EPOCH, NOW).is_err());
        assert!(with_rejection(3).check(&batch(0, i32::MAX - 1), LEADER_EPOCH, NOW).is_ok());
    }

    #[test]
    fn ignores_other_errors_and_other_producers() {
        let mut rejected = RejectedBatches::default();
        rejected.record(&batch(0, 1), &Err::<(), _>(ProduceError::NotLeader), LEADER_EPOCH, NOW);
        let non_idempotent = BatchHeader { producer_id: -1, ..batch(-1, -1) };
        rejected.record(
            &non_idempotent,
            &Err::<(), _>(ProduceError::NoSpace { reserve: 1 }),
            LEADER_EPOCH,
            NOW,
        );

        assert!(rejected.is_empty());
        assert!(
            with_rejection(1)
                .check(&BatchHeader { producer_id: 8, ..batch(0, 9) }, LEADER_EPOCH, NOW)
                .is_ok()
        );
    }
}
