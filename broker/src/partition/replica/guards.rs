//! Verification guards for producers whose first batch of a transaction awaits the coordinator's confirmation
//! (KIP-890).
//!
//! A marker may end the transaction between the confirmation and the append. The batch would then start a
//! hanging transaction. To prevent that, each verification gets a guard, a marker invalidates it, and the
//! append must present it.

use std::collections::HashMap;

use ottla_common::clock::Millis;
use ottla_common::transaction::Guard;
use ottla_log::TxnVerification;
use ottla_wire::batch::BatchHeader;

/// A guard that is unused for this long is discarded. No verification takes that long.
const VERIFICATION_TIMEOUT_MS: i64 = 300_000;
/// Fewer guards than this are not worth a sweep.
const MIN_SWEEP_SIZE: usize = 64;

/// A batch that would start a transaction in this partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct FirstBatch {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) sequence: i32,
    pub(super) bumps_epoch: bool,
}

/// The guards of one partition, by producer id.
#[derive(Debug, Default)]
pub(super) struct VerificationGuards {
    waiting: HashMap<i64, PendingVerification>,
    issued: u64,
    sweep_at: usize,
}

#[derive(Debug)]
struct PendingVerification {
    guard: Guard,
    /// The batch with the lowest sequence in the highest producer epoch seen.
    first: FirstBatch,
    requested_at: Millis,
}

impl VerificationGuards {
    /// Returns the producer's guard, and creates one if needed.
    pub(super) fn issue(&mut self, batch: FirstBatch, leader_epoch: i32, now: Millis) -> Guard {
        if self.waiting.len() >= self.sweep_at.max(MIN_SWEEP_SIZE) {
            self.waiting.retain(|_, waiting| now.since(waiting.requested_at) < VERIFICATION_TIMEOUT_MS);
            self.sweep_at = self.waiting.len() * 2;
        }

        self.issued += 1;
        let guard = Guard::new(self.issued, leader_epoch);
        let waiting = self.waiting.entry(batch.producer_id);
        let waiting = waiting.or_insert(PendingVerification { guard, first: batch, requested_at: now });

        let known = waiting.first;
        let comes_earlier = batch.producer_epoch == known.producer_epoch && batch.sequence < known.sequence;
        if comes_earlier || batch.producer_epoch > known.producer_epoch {
            waiting.first = batch;
        }

        waiting.requested_at = now;
        waiting.guard
    }

    /// The verification status of a batch that presents `guard`.
    pub(super) fn status(&self, producer_id: i64, guard: Guard) -> TxnVerification {
        match self.waiting.get(&producer_id).filter(|waiting| waiting.guard == guard) {
            Some(PendingVerification { first, .. }) => {
                TxnVerification::Verified { lowest_sequence: first.sequence, bumps_epoch: first.bumps_epoch }
            }
            None => TxnVerification::Unverified,
        }
    }

    /// Removes the producer's guard after a transactional batch or marker is appended. With transaction
    /// version 2, a guard with the marker's epoch is kept, because it belongs to the next transaction.
    pub(super) fn on_append(&mut self, batch: &BatchHeader) {
        let Some(PendingVerification { first, .. }) = self.waiting.get(&batch.producer_id) else { return };
        let is_for_next_transaction =
            batch.is_control() && first.bumps_epoch && first.producer_epoch == batch.producer_epoch;
        if !is_for_next_transaction {
            self.waiting.remove(&batch.producer_id);
        }
    }

    /// Invalidates all guards, because a follower does not check replicated markers against them.
    pub(super) fn clear(&mut self) {
        self.waiting = HashMap::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(producer_id: i64, producer_epoch: i16, sequence: i32) -> FirstBatch {
        FirstBatch { producer_id, producer_epoch, sequence, bumps_epoch: false }
    }

    #[test]
    fn tracks_the_lowest_sequence_of_the_highest_epoch() {
        let mut guards = VerificationGuards::default();
        for (epoch, sequence, lowest_sequence) in [(1, 5, 5), (1, 9, 5), (1, 3, 3), (2, 7, 7), (1, 0, 7)] {
            let guard = guards.issue(first(7, epoch, sequence), 0, Millis(0));
            assert_eq!(
                guards.status(7, guard),
                TxnVerification::Verified { lowest_sequence, bumps_epoch: false }
            );
            assert_eq!(guards.status(8, guard), TxnVerification::Unverified);
        }
    }

    #[test]
    fn unused_guards_expire() {
        let mut guards = VerificationGuards::default();
        for producer in 0..10_000 {
            guards.issue(first(producer, 0, 0), 0, Millis(producer * VERIFICATION_TIMEOUT_MS / 10));
        }
        assert!((10..=MIN_SWEEP_SIZE).contains(&guards.waiting.len()));
    }
}
