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

use ottla_log::TimestampMs;
use ottla_wire::batch::BatchHeader;

use crate::partition::ProduceError;

/// A producer that has not resent a rejected batch within this time has abandoned it.
const RESEND_TIMEOUT_MS: i64 = 30_000;
/// Producers beyond this limit are not tracked, and get the same response as from Kafka.
const MOST: usize = 1000;

/// The earliest rejected batch of each producer, by producer ID.
#[derive(Debug, Default)]
pub(super) struct Refusals(HashMap<i64, Refused>);

#[derive(Debug, Clone, Copy)]
struct Refused {
    epoch: i16,
    sequence: i32,
    leader_epoch: i32,
    why: Why,
    at: TimestampMs,
}

#[derive(Debug, Clone, Copy)]
enum Why {
    NotEnoughReplicas { isr: usize, min: usize },
    NoSpace { reserve: i64 },
    Stalled,
    Unverified,
}

impl Why {
    fn of(error: &ProduceError) -> Option<Self> {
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

impl Refusals {
    /// # Errors
    /// The error of an earlier batch of this producer that was rejected in this leader epoch and has not been
    /// resent.
    pub(super) fn check(
        &self,
        batch: &BatchHeader,
        leader_epoch: i32,
        now: TimestampMs,
    ) -> Result<(), ProduceError> {
        let Some(refused) = self.0.get(&batch.producer_id) else { return Ok(()) };
        let counts = refused.leader_epoch == leader_epoch && !refused.is_over(now);
        if counts && refused.comes_before(batch) { Err(refused.why.error()) } else { Ok(()) }
    }

    /// Records the outcome of an append.
    pub(super) fn note<T>(
        &mut self,
        batch: &BatchHeader,
        outcome: &Result<T, ProduceError>,
        leader_epoch: i32,
        now: TimestampMs,
    ) {
        let producer = batch.producer_id;
        match outcome {
            _ if producer < 0 => {}
            Ok(_) => self.0.retain(|id, refused| *id != producer || !refused.is_done_with(batch)),
            Err(error) => {
                let Some(why) = Why::of(error) else { return };
                let epoch = batch.producer_epoch;
                let sequence = batch.base_sequence;
                self.remember(batch, Refused { epoch, sequence, leader_epoch, why, at: now });
            }
        }
    }

    fn remember(&mut self, batch: &BatchHeader, refused: Refused) {
        if self.0.len() >= MOST {
            self.0.retain(|_, other| !other.is_over(refused.at));
        }

        let has_room = self.0.len() < MOST;
        match self.0.get_mut(&batch.producer_id) {
            Some(first) if first.leader_epoch == refused.leader_epoch && first.comes_before(batch) => {
                first.at = refused.at;
            }
            Some(other) => *other = refused,
            None if has_room => drop(self.0.insert(batch.producer_id, refused)),
            None => {}
        }
    }

    /// Whether no rejection is tracked, which is the common case.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Refused {
    /// Sequences wrap around after `i32::MAX`.
    fn comes_before(&self, batch: &BatchHeader) -> bool {
        let ahead = batch.base_sequence.wrapping_sub(self.sequence) & i32::MAX;
        self.epoch == batch.producer_epoch && (1..=i32::MAX / 2).contains(&ahead)
    }

    /// Whether `written` contains the rejected sequence or has a new producer epoch.
    fn is_done_with(&self, written: &BatchHeader) -> bool {
        let at = self.sequence.wrapping_sub(written.base_sequence) & i32::MAX;
        self.epoch != written.producer_epoch || at <= written.last_offset_delta
    }

    fn is_over(&self, now: TimestampMs) -> bool {
        now.0.saturating_sub(self.at.0) >= RESEND_TIMEOUT_MS
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::ErrorCode;
    use ottla_wire::batch::{BatchBuilder, Record};

    use super::*;

    const NOW: TimestampMs = TimestampMs(1_000);
    const LED: i32 = 3;

    fn batch(epoch: i16, sequence: i32) -> BatchHeader {
        let mut batch = BatchBuilder::new(0).producer(7, epoch, sequence);
        batch.push(Record::default());
        BatchHeader::parse(&batch.build()).expect("it was just built")
    }

    fn refused(sequence: i32) -> Refusals {
        let mut refusals = Refusals::default();
        let few: Result<(), _> = Err(ProduceError::NotEnoughReplicas { isr: 1, min: 2 });
        refusals.note(&batch(0, sequence), &few, LED, NOW);
        refusals
    }

    #[test]
    fn what_follows_a_refused_batch_is_refused_until_that_one_is_written() {
        let mut refusals = refused(10);
        let refusal = refusals.check(&batch(0, 15), LED, NOW).expect_err("10 is missing");
        assert_eq!(refusal.code(), ErrorCode::NotEnoughReplicas);
        for at_most in [5, 10] {
            assert!(refusals.check(&batch(0, at_most), LED, NOW).is_ok());
        }

        refusals.note(&batch(0, 15), &Err::<(), _>(refusal), LED, NOW);
        refusals.note(&batch(0, 5), &Ok(()), LED, NOW);
        assert!(refusals.check(&batch(0, 11), LED, NOW).is_err(), "10 has still not come again");

        refusals.note(&batch(0, 10), &Ok(()), LED, NOW);
        assert!(refusals.is_empty());
    }

    #[test]
    fn a_new_epoch_of_either_or_patience_ends_it() {
        let mut refusals = refused(10);
        assert!(refusals.check(&batch(0, 15), LED, TimestampMs(NOW.0 + RESEND_TIMEOUT_MS)).is_ok());
        assert!(refusals.check(&batch(0, 15), LED + 2, NOW).is_ok(), "another leader may have written it");
        assert!(refusals.check(&batch(1, 0), LED, NOW).is_ok());

        refusals.note(&batch(1, 0), &Ok(()), LED, NOW);
        assert!(refusals.is_empty());
    }

    #[test]
    fn after_the_largest_sequence_comes_the_first() {
        assert!(refused(i32::MAX - 1).check(&batch(0, 3), LED, NOW).is_err());
        assert!(refused(3).check(&batch(0, i32::MAX - 1), LED, NOW).is_ok());
    }

    #[test]
    fn other_refusals_and_other_producers_are_not_remembered() {
        let mut refusals = Refusals::default();
        refusals.note(&batch(0, 1), &Err::<(), _>(ProduceError::NotLeader), LED, NOW);
        let nobody = BatchHeader { producer_id: -1, ..batch(-1, -1) };
        refusals.note(&nobody, &Err::<(), _>(ProduceError::NoSpace { reserve: 1 }), LED, NOW);

        assert!(refusals.is_empty());
        assert!(refused(1).check(&BatchHeader { producer_id: 8, ..batch(0, 9) }, LED, NOW).is_ok());
    }
}
