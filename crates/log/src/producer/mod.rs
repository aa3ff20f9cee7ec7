//! Producer state (KIP-98): the last five batches of each producer, and the open transactions.
//!
//! The state is derived from the log below [`ProducerStates::end`]. Snapshots only avoid replaying it.

mod entry;
mod lossless;
mod rules;
pub(crate) mod snapshot;
mod snapshots;
mod unreplicated;

#[cfg(test)]
mod tests;

pub(crate) use entry::{BatchMeta, ProducerEntry};
pub use rules::TxnVerification;
pub(crate) use snapshots::ProducerSnapshots;
pub(crate) use unreplicated::UnstableOffsets;

use crate::error::AppendError;
use crate::types::{AbortedTxn, AppendOrigin, Offset, TimestampMs};
use bytes::Bytes;
use ottla_wire::batch::{BatchHeader, RecordIter};
use std::collections::{BTreeMap, HashMap, HashSet};
use unreplicated::UnreplicatedTxns;

/// Content of a control batch that ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Marker {
    pub commit: bool,
    pub coordinator_epoch: i32,
    pub timestamp: i64,
}

impl Marker {
    /// The marker in a control batch's body; `None` if its first record is something else.
    pub(crate) fn parse(header: &BatchHeader, body: Bytes) -> Option<Self> {
        let record = RecordIter::new(header, body).next()?.ok()?;
        let commit = record.marker_commits()?;

        let (_version, epoch) = record.value.as_deref()?.split_first_chunk::<2>()?;
        let coordinator_epoch = i32::from_be_bytes(*epoch.first_chunk()?);
        Some(Self { commit, coordinator_epoch, timestamp: record.timestamp })
    }
}

/// A transaction whose marker was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CompletedTxn {
    pub producer_id: i64,
    pub first_offset: Offset,
    pub last_offset: Offset,
    pub aborted: bool,
}

/// The batch from which a replay recovers a producer's epoch. Compaction must retain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastProducerBatch {
    /// The last data batch of the current epoch, identified by its last offset.
    Batch(Offset),
    /// The marker that set the epoch, if the producer has written no data in it.
    Marker { epoch: i16 },
}

/// The result of validating a batch against the producer state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchCheck {
    /// The batch may be appended.
    New,
    /// The batch is already in the log.
    Duplicate(BatchMeta),
}

/// The producers of one log up to [`ProducerStates::end`].
#[derive(Clone, Debug, Default)]
pub(crate) struct ProducerStates {
    producers: HashMap<i64, ProducerEntry>,
    /// Producers that come from a snapshot, which has only the last batch of each.
    from_snapshot: HashSet<i64>,
    /// First offset of each open transaction.
    ongoing: BTreeMap<Offset, i64>,
    unreplicated: UnreplicatedTxns,
    end: Offset,
}

impl ProducerStates {
    /// An empty state that covers the log up to `end`.
    pub(crate) fn empty(end: Offset) -> Self {
        Self { end, ..Self::default() }
    }

    /// Builds the state from a snapshot's entries, skipping expired producers.
    pub(crate) fn from_entries(
        entries: Vec<ProducerEntry>,
        end: Offset,
        now: TimestampMs,
        expiration_ms: i64,
    ) -> Self {
        let mut states = Self::empty(end);
        for entry in entries.into_iter().filter(|entry| !entry.is_expired(now.0, expiration_ms)) {
            if let Some(first) = entry.current_txn_first_offset {
                states.ongoing.insert(Offset(first), entry.producer_id);
            }
            states.from_snapshot.insert(entry.producer_id);
            states.producers.insert(entry.producer_id, entry);
        }
        states
    }

    /// Whether the producer was loaded from a snapshot, so that duplicate detection may lack its earlier
    /// batches.
    pub(crate) fn has_partial_history(&self, producer_id: i64) -> bool {
        self.from_snapshot.contains(&producer_id)
    }

    /// Completes a snapshot-loaded producer with the batches found in the log.
    pub(crate) fn restore_batches(&mut self, from_log: &ProducerEntry) {
        self.from_snapshot.remove(&from_log.producer_id);
        if let Some(entry) = self.producers.get_mut(&from_log.producer_id) {
            entry.restore_batches(from_log);
        }
    }

    /// The state covers the log up to this offset.
    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    /// Records that the log was replayed or appended up to `end`.
    pub(crate) fn set_end(&mut self, end: Offset) {
        self.end = end;
    }

    pub(crate) fn contains(&self, producer_id: i64) -> bool {
        self.producers.contains_key(&producer_id)
    }

    /// Entries in the order of their ids, for a snapshot.
    pub(crate) fn entries(&self) -> Vec<ProducerEntry> {
        let mut entries: Vec<_> = self.producers.values().copied().collect();
        entries.sort_unstable_by_key(|entry| entry.producer_id);
        entries
    }

    /// Validates a batch that the leader is about to append.
    pub(crate) fn check(
        &self,
        batch: &BatchHeader,
        marker: Option<Marker>,
        origin: AppendOrigin,
        verification: TxnVerification,
    ) -> Result<BatchCheck, AppendError> {
        if !batch.has_producer_id() {
            return Ok(BatchCheck::New);
        }
        rules::check(self.producers.get(&batch.producer_id), batch, marker, origin, verification)
    }

    /// Whether the producer has an open transaction under this epoch.
    pub(crate) fn is_in_transaction(&self, producer_id: i64, epoch: i16) -> Result<bool, AppendError> {
        let Some(entry) = self.producers.get(&producer_id) else { return Ok(false) };
        rules::check_epoch(entry, epoch)?;
        Ok(entry.is_in_transaction(epoch))
    }

    /// Updates the state after an append. It rejects nothing, because the leader has already validated the
    /// batch.
    pub(crate) fn apply(&mut self, batch: &BatchHeader, marker: Option<Marker>) -> Option<CompletedTxn> {
        self.end = self.end.max(Offset(batch.next_offset()));
        if !batch.has_producer_id() || (batch.is_control() && marker.is_none()) {
            return None;
        }

        let entry = self
            .producers
            .entry(batch.producer_id)
            .or_insert_with(|| ProducerEntry::new(batch.producer_id, batch.producer_epoch));

        if let Some(marker) = marker {
            let first = entry.end_transaction(batch.producer_epoch, marker)?;
            let last_offset = Offset(batch.base_offset);
            self.ongoing.remove(&Offset(first));
            self.unreplicated.push(Offset(first), last_offset);
            return Some(CompletedTxn {
                producer_id: batch.producer_id,
                first_offset: Offset(first),
                last_offset,
                aborted: !marker.commit,
            });
        }

        entry.add_batch(batch);
        if batch.is_transactional() && entry.current_txn_first_offset.is_none() {
            entry.current_txn_first_offset = Some(batch.base_offset);
            self.ongoing.insert(Offset(batch.base_offset), batch.producer_id);
        }
        None
    }

    /// The index entry for an aborted transaction. Call it right after [`ProducerStates::apply`].
    pub(crate) fn aborted_index_entry(&self, txn: &CompletedTxn) -> AbortedTxn {
        let stable = self.ongoing.first_key_value().map_or(txn.last_offset.plus(1), |(first, _)| *first);
        AbortedTxn {
            producer_id: txn.producer_id,
            first_offset: txn.first_offset,
            last_offset: txn.last_offset,
            last_stable_offset: stable,
        }
    }

    /// First offset of an open transaction, or of one whose marker is not below the high watermark.
    pub(crate) fn first_unstable_offset(&self, high_watermark: Offset) -> Option<Offset> {
        self.unstable_offsets().first(high_watermark)
    }

    pub(crate) fn unstable_offsets(&self) -> UnstableOffsets {
        UnstableOffsets {
            first_open: self.ongoing.keys().next().copied(),
            unreplicated: self.unreplicated.clone(),
        }
    }

    /// Offset of the last marker that ended a transaction, until `prune_replicated_txns` drops it.
    pub(crate) fn last_marker(&self) -> Option<Offset> {
        self.unreplicated.last_marker()
    }

    /// The last write time of the producer with the oldest open transaction.
    pub(crate) fn oldest_transaction_time(&self) -> Option<TimestampMs> {
        let oldest = self.producers.get(self.ongoing.values().next()?)?;
        Some(TimestampMs(oldest.last_timestamp))
    }

    /// Drops the transactions whose marker is replicated.
    pub(crate) fn prune_replicated_txns(&mut self, high_watermark: Offset) {
        self.unreplicated.prune_replicated(high_watermark);
    }

    /// Removes producers that have no open transaction and have been inactive for `expiration_ms`.
    pub(crate) fn expire(&mut self, now: TimestampMs, expiration_ms: i64) {
        self.producers.retain(|_, entry| !entry.is_expired(now.0, expiration_ms));
        self.from_snapshot.retain(|id| self.producers.contains_key(id));
    }

    /// The batch or marker that compaction must retain for each producer.
    pub(crate) fn last_batches(&self) -> HashMap<i64, LastProducerBatch> {
        let last_batch = |entry: &ProducerEntry| match entry.last_batch() {
            Some(last) => LastProducerBatch::Batch(Offset(last.last_offset)),
            None => LastProducerBatch::Marker { epoch: entry.epoch },
        };
        self.producers.iter().map(|(id, entry)| (*id, last_batch(entry))).collect()
    }

    /// Number of producers known.
    pub(crate) fn len(&self) -> usize {
        self.producers.len()
    }
}
