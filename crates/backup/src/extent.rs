//! Index entries for backed-up records. A *pack* is a backup object with record batches, and an *extent* is
//! one partition's part of a pack.

use std::ops::Range;

use ottla_log::{GAP_BATCH_OFFSETS, LeaderEpoch, Offset, TimestampMs};
use ottla_wire::batch::{Batch, crc32c};
use serde::{Deserialize, Serialize};

/// Identifies a pack, which can contain the batches of many partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PackId {
    /// The sequence number of the restore point for which the pack was uploaded.
    pub sequence: u64,
    /// Starts at a random value, and is incremented for each pack of an upload.
    pub nonce: u64,
}

/// Consecutive batches of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The offsets that it covers, including those that compaction has removed.
    pub offsets: Range<Offset>,
    pub(crate) pack: PackId,
    pub(crate) pack_bytes: u64,
    pub(crate) position: u64,
    /// Its length.
    pub bytes: u64,
    pub(crate) crc: u32,
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) max_timestamp: TimestampMs,
    /// Whether compaction has removed records.
    pub(crate) is_compacted: bool,
    /// How often its batches were merged into a larger extent.
    pub(crate) level: u8,
    /// The transactions whose abort marker it contains.
    pub(crate) aborted: Vec<AbortedRange>,
    /// The transactions that are open at its end.
    pub(crate) open: Vec<OpenTransaction>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AbortedRange {
    pub(crate) producer_id: i64,
    pub(crate) first: Offset,
    pub(crate) marker: Offset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenTransaction {
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) first: Offset,
}

impl Extent {
    /// An empty extent at the start of a log.
    pub(crate) fn at(offset: Offset) -> Self {
        let last_epoch = LeaderEpoch::NONE;
        let max_timestamp = TimestampMs::NONE;
        Self { offsets: offset..offset, last_epoch, max_timestamp, ..Self::default() }
    }

    /// An empty extent that continues this one.
    pub(crate) fn next_empty(&self) -> Self {
        Self { last_epoch: self.last_epoch, open: self.open.clone(), ..Self::at(self.offsets.end) }
    }

    pub(crate) fn range(&self) -> Range<u64> {
        self.position..self.position.saturating_add(self.bytes)
    }

    pub(crate) fn matches(&self, content: &[u8]) -> bool {
        content.len() as u64 == self.bytes && crc32c(content) == self.crc
    }

    /// Accounts for the next batch.
    pub(crate) fn push(&mut self, batch: &Batch) {
        let header = &batch.header;
        let base = Offset(header.base_offset);
        let producer_id = header.producer_id;
        let offsets = i64::from(header.last_offset_delta) + 1;
        // The gap after a restore never had records.
        let has_all_records = i64::from(header.record_count) == offsets || offsets == GAP_BATCH_OFFSETS;

        self.is_compacted |= base != self.offsets.end || !has_all_records;
        self.offsets.end = Offset(header.next_offset());
        self.bytes += batch.bytes.len() as u64;
        self.last_epoch = LeaderEpoch(header.partition_leader_epoch);
        self.max_timestamp = self.max_timestamp.max(TimestampMs(header.max_timestamp));

        if !header.is_transactional() {
            return;
        }

        match (
            self.open.binary_search_by_key(&producer_id, |transaction| transaction.producer_id),
            marker_commits(batch),
        ) {
            (Ok(index), Some(commits)) => {
                let first = self.open.remove(index).first;
                self.aborted.extend((!commits).then_some(AbortedRange { producer_id, first, marker: base }));
            }
            (Err(index), None) if !header.is_control() => {
                let producer_epoch = header.producer_epoch;
                self.open.insert(index, OpenTransaction { producer_id, producer_epoch, first: base });
            }
            _ => {}
        }
    }

    /// Accounts for the batches of the next extent.
    pub(crate) fn merge(&mut self, next: &Self) {
        (self.offsets.end, self.last_epoch) = (next.offsets.end, next.last_epoch);
        self.bytes += next.bytes;
        self.max_timestamp = self.max_timestamp.max(next.max_timestamp);
        self.is_compacted |= next.is_compacted;
        self.aborted.extend(&next.aborted);
        self.open.clone_from(&next.open);
    }
}

/// Whether a transaction marker commits. `None` for any other batch.
pub(crate) fn marker_commits(batch: &Batch) -> Option<bool> {
    let record = Some(batch).filter(|batch| batch.header.is_control())?.records().ok()?.next()?.ok()?;
    record.marker_commits()
}

/// The length of all these extents.
pub(crate) fn total_bytes<'a>(extents: impl IntoIterator<Item = &'a Extent>) -> u64 {
    extents.into_iter().fold(0, |sum, extent| sum.saturating_add(extent.bytes))
}
