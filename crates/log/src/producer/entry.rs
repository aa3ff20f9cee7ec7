//! The state of one producer (Kafka's `ProducerStateEntry`).

use super::Marker;
use ottla_wire::batch::{BatchHeader, NO_SEQUENCE, NO_TIMESTAMP};

/// The number of batches retained for duplicate detection. Clients have at most this many in flight.
const RETAINED_BATCHES: usize = 5;

/// The batch metadata that duplicate detection needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchMeta {
    pub last_sequence: i32,
    pub last_offset: i64,
    pub offset_delta: i32,
    pub timestamp: i64,
}

impl BatchMeta {
    const NONE: Self =
        Self { last_sequence: NO_SEQUENCE, last_offset: -1, offset_delta: 0, timestamp: NO_TIMESTAMP };

    /// Sequence of the first record. Sequences wrap from `i32::MAX` to 0.
    fn first_sequence(&self) -> i32 {
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        i32::try_from(first.rem_euclid(i64::from(i32::MAX) + 1)).unwrap_or_default()
    }

    /// Offset of its first record.
    pub(crate) fn first_offset(&self) -> i64 {
        self.last_offset - i64::from(self.offset_delta)
    }
}

/// One producer. Plain data of fixed size, so that checks and copies do not allocate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerEntry {
    pub producer_id: i64,
    pub epoch: i16,
    pub coordinator_epoch: i32,
    pub last_timestamp: i64,
    pub current_txn_first_offset: Option<i64>,
    /// Oldest first; the first `count` are in use.
    batches: [BatchMeta; RETAINED_BATCHES],
    count: usize,
}

impl ProducerEntry {
    pub(crate) fn new(producer_id: i64, epoch: i16) -> Self {
        Self {
            producer_id,
            epoch,
            coordinator_epoch: -1,
            last_timestamp: NO_TIMESTAMP,
            current_txn_first_offset: None,
            batches: [BatchMeta::NONE; RETAINED_BATCHES],
            count: 0,
        }
    }

    /// Sequence of the producer's last record, or -1 if no batch is retained.
    pub(crate) fn last_sequence(&self) -> i32 {
        self.batches().last().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    pub(super) fn batches(&self) -> &[BatchMeta] {
        self.batches.get(..self.count).unwrap_or_default()
    }

    /// The newest batch of the current epoch.
    pub(crate) fn last_batch(&self) -> Option<&BatchMeta> {
        self.batches().last()
    }

    /// The retained batch with the same epoch and sequences.
    pub(crate) fn find_duplicate(&self, batch: &BatchHeader) -> Option<BatchMeta> {
        if batch.producer_epoch != self.epoch {
            return None;
        }

        let same = |known: &&BatchMeta| {
            known.first_sequence() == batch.base_sequence && known.last_sequence == batch.last_sequence()
        };
        self.batches().iter().find(same).copied()
    }

    /// Whether `batch` starts at the sequence of a retained batch from before the producer's last marker.
    ///
    /// Only batches of the open transaction are after that marker. So this follows from the fields in Kafka's
    /// snapshot format.
    pub(crate) fn repeats_ended_transaction(&self, batch: &BatchHeader) -> bool {
        let has_ended =
            |known: &BatchMeta| self.current_txn_first_offset.is_none_or(|first| known.last_offset < first);
        let is_repeated =
            |known: &BatchMeta| known.first_sequence() == batch.base_sequence && has_ended(known);
        batch.producer_epoch == self.epoch && self.batches().iter().any(is_repeated)
    }

    /// Applies an appended data batch.
    pub(crate) fn add_batch(&mut self, batch: &BatchHeader) {
        self.set_epoch(batch.producer_epoch);
        self.push(BatchMeta {
            last_sequence: batch.last_sequence(),
            last_offset: batch.last_offset(),
            offset_delta: batch.last_offset_delta,
            timestamp: batch.max_timestamp,
        });
        self.last_timestamp = batch.max_timestamp;
    }

    /// Adds a batch, evicting the oldest if necessary.
    pub(crate) fn push(&mut self, batch: BatchMeta) {
        if self.count == RETAINED_BATCHES {
            self.batches.rotate_left(1);
            self.count -= 1;
        }

        if let Some(slot) = self.batches.get_mut(self.count) {
            *slot = batch;
            self.count += 1;
        }
    }

    /// Copies the batches of `from_log`, if it has more of them and ends with the same batch.
    pub(crate) fn restore_batches(&mut self, from_log: &Self) {
        let end = |entry: &Self| (entry.epoch, entry.last_batch().map(|last| last.last_offset));
        if end(self) == end(from_log) && from_log.count > self.count {
            (self.batches, self.count) = (from_log.batches, from_log.count);
        }
    }

    /// Applies a marker. Returns the first offset of the open transaction, if there was one.
    pub(crate) fn end_transaction(&mut self, epoch: i16, marker: Marker) -> Option<i64> {
        self.set_epoch(epoch);
        self.coordinator_epoch = marker.coordinator_epoch;
        self.last_timestamp = marker.timestamp;
        self.current_txn_first_offset.take()
    }

    /// Whether it has a transaction open under this epoch.
    pub(crate) fn is_in_transaction(&self, epoch: i16) -> bool {
        self.current_txn_first_offset.is_some() && self.epoch == epoch
    }

    /// Whether the producer has no open transaction and has been inactive for `expiration_ms`.
    pub(crate) fn is_expired(&self, now: i64, expiration_ms: i64) -> bool {
        self.current_txn_first_offset.is_none() && now.saturating_sub(self.last_timestamp) >= expiration_ms
    }

    fn set_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.count = 0;
            self.epoch = epoch;
        }
    }
}
