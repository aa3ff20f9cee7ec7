//! Producers whose first batch of a transaction waits for the coordinator's word (KIP-890).
//!
//! Between that word and the append a marker may end the transaction. The batch would then open one that
//! nobody ends. So whoever asks takes a guard along, a marker voids it, and the append must present it.

use std::collections::HashMap;

use ottla_common::transaction::Guard;
use ottla_log::{Standing, TimestampMs};
use ottla_wire::batch::BatchHeader;

/// A guard that is unused for this long is discarded. No verification takes that long.
const VERIFICATION_TIMEOUT_MS: i64 = 300_000;
/// Fewer guards than this are not worth a sweep.
const FEW: usize = 64;

/// A batch that is to begin a transaction here.
#[derive(Debug, Clone, Copy)]
pub(super) struct FirstBatch {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) sequence: i32,
    pub(super) bumps_epoch: bool,
}

/// The guards of one partition, by producer id.
#[derive(Debug, Default)]
pub(super) struct Guards {
    waiting: HashMap<i64, Waiting>,
    issued: u64,
    sweep_at: usize,
}

#[derive(Debug)]
struct Waiting {
    guard: Guard,
    /// Of the highest epoch that has asked, the batch with the lowest sequence.
    first: FirstBatch,
    asked: TimestampMs,
}

impl Guards {
    /// The producer's guard; a new one if it has none.
    pub(super) fn issue(&mut self, batch: FirstBatch, leader_epoch: i32, now: TimestampMs) -> Guard {
        if self.waiting.len() >= self.sweep_at.max(FEW) {
            self.waiting.retain(|_, waiting| now.0.saturating_sub(waiting.asked.0) < VERIFICATION_TIMEOUT_MS);
            self.sweep_at = self.waiting.len() * 2;
        }
        self.issued += 1;
        let guard = Guard::new(self.issued, leader_epoch);
        let waiting = self.waiting.entry(batch.producer_id);
        let waiting = waiting.or_insert(Waiting { guard, first: batch, asked: now });
        let known = waiting.first;
        let comes_earlier = batch.producer_epoch == known.producer_epoch && batch.sequence < known.sequence;
        if comes_earlier || batch.producer_epoch > known.producer_epoch {
            waiting.first = batch;
        }
        waiting.asked = now;
        waiting.guard
    }

    /// What a batch of the producer may do that presents `guard`.
    pub(super) fn standing(&self, producer_id: i64, guard: Guard) -> Standing {
        match self.waiting.get(&producer_id).filter(|waiting| waiting.guard == guard) {
            Some(Waiting { first, .. }) => {
                Standing::Verified { lowest_sequence: first.sequence, bumps_epoch: first.bumps_epoch }
            }
            None => Standing::Unverified,
        }
    }

    /// A batch of a transaction was appended: the transaction is open now, or over. The guard of a batch that
    /// has the epoch of a marker of version 2 stays: it belongs to the next transaction.
    pub(super) fn appended(&mut self, batch: &BatchHeader) {
        let Some(Waiting { first, .. }) = self.waiting.get(&batch.producer_id) else { return };
        let is_of_next =
            batch.is_control() && first.bumps_epoch && first.producer_epoch == batch.producer_epoch;
        if !is_of_next {
            self.waiting.remove(&batch.producer_id);
        }
    }

    /// Voids all guards: a follower does not see whom the leader's markers concern.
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
    fn a_guard_knows_the_lowest_sequence_of_the_highest_epoch() {
        let mut guards = Guards::default();
        for (epoch, sequence, lowest_sequence) in [(1, 5, 5), (1, 9, 5), (1, 3, 3), (2, 7, 7), (1, 0, 7)] {
            let guard = guards.issue(first(7, epoch, sequence), 0, TimestampMs(0));
            assert_eq!(guards.standing(7, guard), Standing::Verified { lowest_sequence, bumps_epoch: false });
            assert_eq!(guards.standing(8, guard), Standing::Unverified);
        }
    }

    #[test]
    fn guards_that_nobody_presents_are_swept() {
        let mut guards = Guards::default();
        for producer in 0..10_000 {
            guards.issue(first(producer, 0, 0), 0, TimestampMs(producer * VERIFICATION_TIMEOUT_MS / 10));
        }
        assert!((10..=FEW).contains(&guards.waiting.len()));
    }
}
