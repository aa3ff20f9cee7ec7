//! Exports a closed segment for tiered storage.
//!
//! Once a segment is uploaded, every replica deletes its copy. So the export checks each batch first, and
//! completes the indexes from the batches instead of trusting their files.

use super::Log;
use super::append::marker_of;
use crate::disk::DiskFile;
use crate::epochs::{self, EpochStart};
use crate::error::LogError;
use crate::index::{Entry as _, OffsetEntry, TimeEntry, txn};
use crate::producer::{ProducerStates, snapshot};
use crate::segment::{OffsetOrder, PositionedBatch};
use crate::types::{AbortedTxn, Offset, TimestampMs};
use bytes::Bytes;
use ottla_wire::batch::{Batch, BatchHeader, HEADER_LEN};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// The number of bytes that verification reads at a time.
const READ_WINDOW_BYTES: usize = 256 << 10;
/// The largest buffer that is kept for the next read.
const MAX_REUSED_BUFFER_BYTES: usize = 2 << 20;
/// A longer batch is treated as corrupt, so that a corrupt length field cannot exhaust memory.
const MAX_BATCH_BYTES: usize = 128 << 20;

/// The files that accompany a segment in tiered storage, in Kafka's formats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentIndexes {
    /// The offset index.
    pub offsets: Vec<u8>,
    /// The time index.
    pub timestamps: Vec<u8>,
    /// The producer snapshot at the segment's end.
    pub producers: Vec<u8>,
    /// The leader epoch checkpoint up to the segment's end.
    pub epochs: Vec<u8>,
    /// The transaction index. It is empty if the segment has no abort marker.
    pub transactions: Vec<u8>,
}

/// A closed segment that can be read without the log's lock. The data is valid only if [`Log::generation`] is
/// unchanged after the read.
#[derive(Debug)]
pub struct SegmentExport {
    /// The segment's offset range, from its base offset to the next segment's.
    pub offsets: Range<Offset>,
    /// Its length in bytes.
    pub size: u64,
    /// Its largest timestamp, or else the modification time of its file.
    pub max_timestamp: TimestampMs,
    /// The leader epochs of its records at or above the log start offset.
    pub epochs: Vec<EpochStart>,
    /// The log's generation at export time, used to detect changes that invalidate the export.
    pub generation: u64,
    /// Whether the segment may end before the next one starts, because the log was once compacted.
    pub allows_gap: bool,
    indexes: SegmentIndexes,
    /// The producer state at the segment's base offset.
    producers: ProducerStates,
    /// Its aborted transactions, by the offset of their marker.
    aborted: BTreeMap<Offset, AbortedTxn>,
    index_interval: u64,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// The result of the last read. Reusing its memory saves page faults, which cost as much as the read.
    reusable_buffer: Mutex<Bytes>,
}

impl Log {
    /// Exports the segment with this base offset. `None` unless it is closed and flushed.
    ///
    /// # Errors
    /// When files cannot be read, or a missing producer snapshot cannot be written.
    pub fn export(&mut self, base: Offset, now: TimestampMs) -> Result<Option<SegmentExport>, LogError> {
        self.check_usable()?;
        let end = self.base_after(base).filter(|end| *end <= self.recovery_point && self.swap.is_none());
        let Some(end) = end else { return Ok(None) };

        let producers_at_base = self.replay_producers(base, now)?;
        let producers_at_end = self.ensure_snapshot(end, now)?;
        let Some(segment) = self.segments.get(&base) else { return Ok(None) };
        let indexes = SegmentIndexes {
            producers: snapshot::encode(&producers_at_end.entries()),
            epochs: epochs::render(&self.epochs.between(self.start, end)).into_bytes(),
            ..SegmentIndexes::default()
        };

        Ok(Some(SegmentExport {
            offsets: base..end,
            size: segment.size(),
            max_timestamp: segment.retention_time()?,
            epochs: self.epochs.between(base, end),
            generation: self.generation,
            allows_gap: self.cleaned_up_to.is_some_and(|cleaned| end <= cleaned),
            indexes,
            producers: producers_at_base,
            aborted: segment.txn_index().read()?.into_iter().map(|txn| (txn.last_offset, txn)).collect(),
            index_interval: self.config.index_interval_bytes.into(),
            path: self.log_file(base),
            file: segment.file()?,
            reusable_buffer: Mutex::default(),
        }))
    }
}

impl SegmentExport {
    /// Reads a byte range of the segment. Blocks on disk I/O.
    ///
    /// # Errors
    /// When the range cannot be read in full.
    pub fn read(&self, range: Range<u64>) -> Result<Bytes, LogError> {
        let length = range.end.min(self.size).saturating_sub(range.start);
        let reusable_buffer = self
            .reusable_buffer
            .lock()
            .ok()
            .and_then(|mut buffer| std::mem::take(&mut *buffer).try_into_mut().ok());
        let mut raw = reusable_buffer.unwrap_or_default();
        raw.resize(usize::try_from(length).unwrap_or(0), 0);

        let read =
            self.file.read_at(&mut raw, range.start).map_err(|e| LogError::io("read", &self.path, e))?;
        if read < raw.len() {
            return Err(self.corrupt(range.start, "the file is truncated"));
        }

        let raw = raw.freeze();
        if raw.len() <= MAX_REUSED_BUFFER_BYTES
            && let Ok(mut reusable_buffer) = self.reusable_buffer.lock()
        {
            *reusable_buffer = raw.clone();
        }
        Ok(raw)
    }

    /// Checks the CRC and the offsets of every batch, and returns the indexes. Blocks on disk I/O.
    ///
    /// # Errors
    /// When the segment is damaged or cannot be read.
    pub fn verify(&mut self) -> Result<SegmentIndexes, LogError> {
        let mut sparse = SparseIndexes::new(self.indexes.clone());
        let mut order = OffsetOrder::new(self.offsets.clone(), self.offsets.start);
        let mut producers = self.producers.clone();
        let mut window = Bytes::new();
        let mut position = 0;
        let mut end = self.offsets.start;
        let mut records = 0;

        while position < self.size {
            let batch = self.next_batch(position, &mut window)?;
            let at = PositionedBatch { header: batch.header, position };
            order.check(at).map_err(|error| self.corrupt(position, error))?;
            sparse.add(self, &at).map_err(|error| self.corrupt(position, error))?;

            let completed = producers.apply(&at.header, marker_of(&at.header, || batch.body()));
            if let Some(txn) = completed.filter(|txn| txn.aborted) {
                self.aborted.entry(txn.last_offset).or_insert(producers.aborted_index_entry(&txn));
            }
            producers.prune_replicated_txns(Offset::MAX);

            (position, end) = (at.end(), Offset(at.header.next_offset()));
            records += i64::from(at.header.record_count);
        }

        // A gap at the segment's end is expected if gaps inside it show that it was compacted. Otherwise a
        // file may have been lost or truncated.
        if end < self.offsets.end && self.offsets.start.plus(records) == end && !self.allows_gap {
            return Err(
                self.corrupt(position, format!("offsets {end} to {} are missing", self.offsets.end.plus(-1)))
            );
        }

        if sparse.newest.timestamp >= 0 {
            self.max_timestamp = TimestampMs(sparse.newest.timestamp);
        }
        Ok(SegmentIndexes {
            transactions: self.aborted.values().flat_map(txn::encode).collect(),
            ..sparse.indexes
        })
    }

    /// Splits the batch at `position` off `window`, a read buffer that starts at that position.
    fn next_batch(&self, position: u64, window: &mut Bytes) -> Result<Batch, LogError> {
        let fill = |window: &mut Bytes, length: usize| {
            if window.len() < length {
                *window = Bytes::new();
                // Batches tend to have the same length, so reading a multiple of it rarely splits a batch.
                let read_len = READ_WINDOW_BYTES.next_multiple_of(length).min(MAX_BATCH_BYTES) + HEADER_LEN;
                *window = self.read(position..position + read_len as u64)?;
            }
            Ok::<_, LogError>(())
        };

        fill(window, HEADER_LEN)?;
        let header = BatchHeader::parse(window).map_err(|error| self.corrupt(position, error))?;
        fill(window, header.size_in_bytes())?;

        let raw = window.split_to(header.size_in_bytes().min(window.len()));
        let batch = Batch::parse(&raw)
            .and_then(|batch| batch.verify_crc().map(|()| batch))
            .map_err(|error| self.corrupt(position, error))?;

        let epoch = self.epochs.iter().rfind(|entry| entry.start.0 <= header.last_offset());
        if epoch.is_some_and(|entry| entry.epoch.0 != header.partition_leader_epoch) {
            return Err(self.corrupt(position, "the batch's leader epoch differs from the log's"));
        }
        Ok(batch)
    }

    fn corrupt(&self, position: u64, reason: impl std::fmt::Display) -> LogError {
        LogError::Corrupt { path: self.path.clone(), reason: format!("at position {position}: {reason}") }
    }
}

/// Builds the offset index and the time index.
struct SparseIndexes {
    indexes: SegmentIndexes,
    newest: TimeEntry,
    indexed_position: u64,
    indexed_time: i64,
}

impl SparseIndexes {
    fn new(indexes: SegmentIndexes) -> Self {
        let newest = TimeEntry { timestamp: TimestampMs::NONE.0, relative_offset: 0 };
        Self { indexes, newest, indexed_position: 0, indexed_time: newest.timestamp }
    }

    fn add(
        &mut self,
        segment: &SegmentExport,
        batch: &PositionedBatch,
    ) -> Result<(), std::num::TryFromIntError> {
        let relative_offset =
            batch.header.last_offset().saturating_sub(segment.offsets.start.0).try_into()?;
        if batch.header.max_timestamp > self.newest.timestamp {
            self.newest = TimeEntry { timestamp: batch.header.max_timestamp, relative_offset };
        }

        let is_indexed = batch.position - self.indexed_position > segment.index_interval;
        if is_indexed {
            OffsetEntry { relative_offset, position: batch.position.try_into()? }
                .write(&mut self.indexes.offsets);
            self.indexed_position = batch.position;
        }

        if (is_indexed || batch.end() == segment.size) && self.newest.timestamp > self.indexed_time {
            self.newest.write(&mut self.indexes.timestamps);
            self.indexed_time = self.newest.timestamp;
        }
        Ok(())
    }
}
