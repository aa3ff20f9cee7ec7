//! Tracks batches of idempotent producers that arrived while this broker did not lead their partition, such
//! as just before a new topic's logs exist (decision 11).
//!
//! A log accepts any sequence from a producer that it does not know. If the broker becomes the leader between
//! two batches in flight, it would append the second, and then reject every retry of the first as out of
//! order. Unlike `rejected_batches`, this state belongs to the broker, because the partition may not exist.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::mem;

use ottla_common::clock::Millis;
use ottla_wire::Uuid;
use ottla_wire::batch::BatchHeader;

use super::rejected_batches::{RESEND_TIMEOUT_MS, is_sequence_before};

/// At least this many of the latest rejections are tracked, and at most twice as many.
const GENERATION_SIZE: usize = 10_000;

/// The topic of a produce request, which the broker may not know yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestedTopic {
    /// The topic's ID.
    Id(Uuid),
    /// A hash of the name, whose length the client chooses. A collision only delays a batch.
    NameHash(u64),
}

impl RequestedTopic {
    /// A topic whose ID is unknown.
    pub fn named(name: &str) -> Self {
        Self::NameHash(BuildHasherDefault::<DefaultHasher>::new().hash_one(name))
    }
}

/// The producer and the base sequence of an idempotent batch.
#[derive(Debug, Clone, Copy)]
pub struct ProducerSequence {
    producer_id: i64,
    epoch: i16,
    sequence: i32,
}

impl ProducerSequence {
    /// `None` if the batch is not idempotent.
    pub fn of(batch: &BatchHeader) -> Option<Self> {
        batch.has_producer_id().then_some(Self {
            producer_id: batch.producer_id,
            epoch: batch.producer_epoch,
            sequence: batch.base_sequence,
        })
    }
}

/// The earliest rejected batch of each producer and partition.
#[derive(Debug, Default)]
pub struct NotLeaderRejections {
    current: HashMap<RejectionKey, NotLeaderRejection>,
    previous: HashMap<RejectionKey, NotLeaderRejection>,
}

/// The topic, the partition and the producer ID.
type RejectionKey = (RequestedTopic, i32, i64);

#[derive(Debug, Clone, Copy)]
struct NotLeaderRejection {
    batch: ProducerSequence,
    at: Millis,
}

impl NotLeaderRejections {
    /// Records a rejected batch, unless an earlier one must be resent first.
    pub fn record(&mut self, topic: RequestedTopic, partition: i32, batch: ProducerSequence, now: Millis) {
        if self.blocks(topic, partition, batch, now) {
            return;
        }

        if self.current.len() >= GENERATION_SIZE {
            self.previous = mem::take(&mut self.current);
        }
        self.current.insert((topic, partition, batch.producer_id), NotLeaderRejection { batch, at: now });
    }

    /// Forgets the producer's rejection, once the log has state for it.
    pub(super) fn forget(&mut self, topic: RequestedTopic, partition: i32, batch: ProducerSequence) {
        let key = (topic, partition, batch.producer_id);
        self.current.remove(&key);
        self.previous.remove(&key);
    }

    /// Whether an earlier batch must be resent first.
    pub(super) fn blocks(
        &self,
        topic: RequestedTopic,
        partition: i32,
        batch: ProducerSequence,
        now: Millis,
    ) -> bool {
        let key = &(topic, partition, batch.producer_id);
        self.current.get(key).or_else(|| self.previous.get(key)).is_some_and(|rejection| {
            rejection.batch.epoch == batch.epoch
                && is_sequence_before(rejection.batch.sequence, batch.sequence)
                && now.0.saturating_sub(rejection.at.0) < RESEND_TIMEOUT_MS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Millis = Millis(0);
    const TOPIC: RequestedTopic = RequestedTopic::Id(Uuid::from_bytes([1; 16]));

    fn batch(sequence: i32) -> ProducerSequence {
        ProducerSequence { producer_id: 7, epoch: 0, sequence }
    }

    fn with_rejection(sequence: i32) -> NotLeaderRejections {
        let mut rejections = NotLeaderRejections::default();
        rejections.record(TOPIC, 0, batch(sequence), START);
        rejections
    }

    #[test]
    fn later_batches_wait_for_the_earliest_rejected_one() {
        let mut rejections = with_rejection(10);
        rejections.record(TOPIC, 0, batch(5), START);
        rejections.record(TOPIC, 0, batch(15), START);

        assert!(rejections.blocks(TOPIC, 0, batch(10), START));
        assert!(!rejections.blocks(TOPIC, 0, batch(5), START));

        rejections.forget(TOPIC, 0, batch(5));
        assert!(!rejections.blocks(TOPIC, 0, batch(10), START));
    }

    #[test]
    fn other_partitions_producers_and_epochs_do_not_wait() {
        let others = [
            (RequestedTopic::named("other"), 0, batch(1)),
            (TOPIC, 1, batch(1)),
            (TOPIC, 0, ProducerSequence { producer_id: 8, ..batch(1) }),
            (TOPIC, 0, ProducerSequence { epoch: 1, ..batch(1) }),
        ];

        for (topic, partition, batch) in others {
            assert!(!with_rejection(0).blocks(topic, partition, batch, START), "{batch:?}");
        }
    }

    #[test]
    fn only_a_retry_of_the_rejected_batch_extends_the_wait() {
        for (retried, is_blocked) in [(0, true), (1, false)] {
            let mut rejections = with_rejection(0);
            rejections.record(TOPIC, 0, batch(retried), Millis(RESEND_TIMEOUT_MS - 1));

            assert_eq!(rejections.blocks(TOPIC, 0, batch(1), Millis(RESEND_TIMEOUT_MS)), is_blocked);
        }
    }

    #[test]
    fn keeps_the_latest_rejections_within_a_limit() {
        let mut rejections = NotLeaderRejections::default();
        for partition in 0..55_000 {
            rejections.record(TOPIC, partition, batch(0), START);
        }

        assert!(rejections.current.len() + rejections.previous.len() <= 2 * GENERATION_SIZE);
        assert!((45_000..55_000).all(|partition| rejections.blocks(TOPIC, partition, batch(1), START)));
    }
}
