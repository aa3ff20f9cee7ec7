//! Decides which records of a batch are retained, and rewrites the batch.

use super::markers::BatchKind;
use super::raw_record::RawRecord;
use super::{AbortedTxnRanges, OffsetMap};
use crate::compression::{self, CompressionError};
use crate::config::CompressionLevels;
use crate::producer::LastProducerBatch;
use crate::types::{Offset, TimestampMs};
use bytes::Bytes;
use ottla_wire::batch::{
    Batch, BatchError, BatchHeader, Compression, HEADER_LEN, LOG_OVERHEAD, NO_TIMESTAMP, TimestampType,
};
use std::collections::HashMap;

/// The retention rules of one compaction run.
#[derive(Debug)]
pub(super) struct RecordFilter<'a> {
    pub map: &'a OffsetMap,
    pub aborted: &'a AbortedTxnRanges,
    /// The last batch or marker of each active producer, which must be retained.
    pub producers: &'a HashMap<i64, LastProducerBatch>,
    pub keeps_markers: bool,
    pub now: TimestampMs,
    pub delete_retention_ms: i64,
    pub max_decompressed_bytes: usize,
    pub levels: CompressionLevels,
}

/// The result of filtering one batch.
#[derive(Debug)]
pub(super) struct FilteredBatch {
    /// The header and bytes to write, or `None` if the whole batch is discarded.
    pub batch: Option<(BatchHeader, Bytes)>,
    pub records: u64,
    pub retained_records: u64,
    /// Records that were dropped because they have no key, which a compacted topic should not have.
    pub keyless: u64,
}

impl FilteredBatch {
    fn unchanged(batch: &Batch) -> Self {
        let records = record_count_of(&batch.header);
        Self {
            batch: Some((batch.header, batch.bytes.clone())),
            records,
            retained_records: records,
            keyless: 0,
        }
    }

    fn without_records(header: &BatchHeader, keep_offsets: bool) -> Self {
        Self {
            batch: keep_offsets.then(|| strip_records(header)),
            records: record_count_of(header),
            retained_records: 0,
            keyless: 0,
        }
    }
}

/// Statistics over the records of one batch.
#[derive(Debug, Default)]
struct RecordStats {
    retained_records: i32,
    dropped: i32,
    keyless: u64,
    /// Whether a tombstone within the offset map's range is retained.
    has_tombstone: bool,
    max_timestamp: i64,
}

impl RecordFilter<'_> {
    /// Filters a batch. With `keep_offsets`, at least its header is retained.
    pub(super) fn apply(
        &self,
        batch: &Batch,
        kind: BatchKind,
        keep_offsets: bool,
    ) -> Result<FilteredBatch, CompressionError> {
        let header = &batch.header;
        let keep_offsets = keep_offsets || self.is_last_of_producer(header);
        let is_covered = Offset(header.last_offset()) <= self.map.latest();

        match kind {
            BatchKind::Data if !self.aborted.contains_batch(header) => {
                self.filter_records(batch, keep_offsets)
            }
            BatchKind::Data if is_covered => Ok(FilteredBatch::without_records(header, keep_offsets)),
            BatchKind::OrphanMarker if is_covered => self.filter_orphan_marker(batch, keep_offsets),
            _ => Ok(FilteredBatch::unchanged(batch)),
        }
    }

    /// With `keep_offsets` the whole marker is retained, because a replay cannot recover the producer epoch
    /// from an empty control batch.
    fn filter_orphan_marker(
        &self,
        batch: &Batch,
        keep_offsets: bool,
    ) -> Result<FilteredBatch, CompressionError> {
        let header = &batch.header;
        match header.delete_horizon_ms() {
            None => {
                let stats = RecordStats {
                    retained_records: header.record_count,
                    max_timestamp: header.max_timestamp,
                    ..RecordStats::default()
                };
                let with_horizon =
                    self.rewrite(header, Compression::None, &batch.body(), &stats, Some(self.horizon()))?;
                Ok(FilteredBatch { batch: Some(with_horizon), ..FilteredBatch::unchanged(batch) })
            }
            Some(until) if self.now.0 < until || keep_offsets || self.keeps_markers => {
                Ok(FilteredBatch::unchanged(batch))
            }
            Some(_) => Ok(FilteredBatch::without_records(header, false)),
        }
    }

    fn filter_records(&self, batch: &Batch, keep_offsets: bool) -> Result<FilteredBatch, CompressionError> {
        let header = &batch.header;
        let codec = header.compression()?;
        let body = compression::decompress_bounded(codec, &batch.body(), self.max_decompressed_bytes)?;

        let stats = self.collect_stats(header, &body)?;
        let horizon = self.new_horizon(header, &stats);
        let rewritten = if stats.retained_records == 0 {
            keep_offsets.then(|| strip_records(header))
        } else if stats.dropped == 0 && horizon.is_none() {
            Some((*header, batch.bytes.clone()))
        } else {
            Some(self.rewrite(header, codec, &body, &stats, horizon)?)
        };

        Ok(FilteredBatch {
            batch: rewritten,
            records: record_count_of(header),
            retained_records: u64::try_from(stats.retained_records).unwrap_or_default(),
            keyless: stats.keyless,
        })
    }

    /// Whether a replay needs this batch to recover its producer's epoch and sequence numbers.
    pub(super) fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        match self.producers.get(&header.producer_id) {
            Some(LastProducerBatch::Batch(last_offset)) => last_offset.0 == header.last_offset(),
            Some(LastProducerBatch::Marker { epoch }) => {
                header.is_control() && header.producer_epoch == *epoch
            }
            None => false,
        }
    }

    fn collect_stats(&self, header: &BatchHeader, body: &[u8]) -> Result<RecordStats, BatchError> {
        let mut stats = RecordStats { max_timestamp: NO_TIMESTAMP, ..RecordStats::default() };
        for_each_record(header, body, |record| {
            if self.should_retain(header, record) {
                stats.retained_records += 1;
                stats.has_tombstone |= !record.has_value && offset(header, record) <= self.map.latest();
                let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
                stats.max_timestamp = stats.max_timestamp.max(timestamp);
            } else {
                stats.dropped += 1;
                stats.keyless += u64::from(record.key.is_none());
            }
        })?;
        Ok(stats)
    }

    fn should_retain(&self, header: &BatchHeader, record: &RawRecord<'_>) -> bool {
        let offset = offset(header, record);
        if offset > self.map.latest() || header.is_control() {
            return true;
        }

        let Some(key) = record.key else { return false };
        let superseded = self.map.get(key).is_some_and(|latest| offset < latest);
        !superseded && (record.has_value || header.delete_horizon_ms().is_none_or(|until| self.now.0 < until))
    }

    /// The delete horizon (KIP-534) for a batch that has tombstones but no horizon yet.
    fn new_horizon(&self, header: &BatchHeader, stats: &RecordStats) -> Option<i64> {
        (stats.has_tombstone && header.delete_horizon_ms().is_none()).then(|| self.horizon())
    }

    fn horizon(&self) -> i64 {
        self.now.0.saturating_add(self.delete_retention_ms.max(0))
    }

    /// Rewrites the batch with only the retained records. Their offsets, the batch's last offset and its
    /// sequence numbers do not change.
    fn rewrite(
        &self,
        original: &BatchHeader,
        codec: Compression,
        body: &[u8],
        stats: &RecordStats,
        horizon: Option<i64>,
    ) -> Result<(BatchHeader, Bytes), CompressionError> {
        let mut header = *original;
        let mut records = Vec::with_capacity(body.len());
        for_each_record(original, body, |record| match horizon {
            _ if !self.should_retain(original, record) => {}
            None => record.copy(&mut records),
            Some(horizon) => {
                let timestamp = original.base_timestamp.wrapping_add(record.timestamp_delta);
                record.copy_with_timestamp(timestamp.wrapping_sub(horizon), &mut records);
            }
        })?;

        if let Some(horizon) = horizon {
            header.set_delete_horizon_ms(horizon);
        }
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = stats.max_timestamp;
        }
        header.record_count = stats.retained_records;

        let records = if codec == Compression::None {
            records
        } else {
            compression::compress(codec, self.levels, &records)?
        };

        let length = HEADER_LEN - LOG_OVERHEAD + records.len();
        header.batch_length =
            i32::try_from(length).map_err(|_| BatchError::Build("the compacted batch exceeds 2 GiB"))?;
        header.seal(&records);
        Ok((header, [&header.to_bytes()[..], &records].concat().into()))
    }
}

/// The batch without its records. It still covers the same offsets and sequence numbers.
fn strip_records(original: &BatchHeader) -> (BatchHeader, Bytes) {
    let mut header = *original;
    header.clear_records();
    header.seal(&[]);
    (header, Bytes::copy_from_slice(&header.to_bytes()))
}

fn record_count_of(header: &BatchHeader) -> u64 {
    u64::try_from(header.record_count).unwrap_or_default()
}

pub(super) fn offset(header: &BatchHeader, record: &RawRecord<'_>) -> Offset {
    Offset(header.base_offset).plus(i64::from(record.offset_delta))
}

/// Walks over the records of a decompressed body.
pub(super) fn for_each_record(
    header: &BatchHeader,
    body: &[u8],
    mut each: impl FnMut(&RawRecord<'_>),
) -> Result<(), BatchError> {
    let mut rest = body;
    for _ in 0..header.record_count {
        let record;
        (record, rest) = RawRecord::parse(rest)?;
        each(&record);
    }

    if rest.is_empty() { Ok(()) } else { Err(BatchError::Record("unexpected bytes after the last record")) }
}
