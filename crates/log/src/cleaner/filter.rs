//! Decides which records of a batch are retained.

use super::markers::BatchKind;
use super::rewrite::{BatchRewrite, RetainedRecords};
use super::scan::{ScannedRecord, Scanner};
use super::{AbortedTxnRanges, OffsetMap};
use crate::compression::CompressionError;
use crate::producer::LastProducerBatch;
use crate::types::{Offset, TimestampMs};
use ottla_wire::batch::{Batch, BatchHeader};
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
}

/// The result of filtering one batch.
#[derive(Debug)]
pub(super) struct FilteredBatch {
    pub output: BatchOutput,
    pub records: u64,
    pub retained_records: u64,
    /// Records that were dropped because they have no key, which a compacted topic should not have.
    pub keyless: u64,
}

/// What to write for a batch.
#[derive(Debug)]
pub(super) enum BatchOutput {
    Nothing,
    Unchanged,
    /// Only this header, which still covers the same offsets and sequence numbers.
    Emptied(BatchHeader),
    Rewritten(BatchRewrite),
}

impl FilteredBatch {
    fn unchanged(header: &BatchHeader) -> Self {
        let records = record_count_of(header);
        Self { output: BatchOutput::Unchanged, records, retained_records: records, keyless: 0 }
    }

    fn without_records(header: &BatchHeader, keep_offsets: bool) -> Self {
        Self {
            output: if keep_offsets {
                BatchOutput::Emptied(strip_records(header))
            } else {
                BatchOutput::Nothing
            },
            records: record_count_of(header),
            retained_records: 0,
            keyless: 0,
        }
    }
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
        let is_beyond_map = Offset(header.base_offset) > self.map.latest();

        match kind {
            BatchKind::Data if is_beyond_map && header.record_count > 0 => {
                Ok(FilteredBatch::unchanged(header))
            }
            BatchKind::Data if !self.aborted.contains_batch(header) => {
                self.filter_records(batch, keep_offsets)
            }
            BatchKind::Data if is_covered => Ok(FilteredBatch::without_records(header, keep_offsets)),
            BatchKind::OrphanMarker if is_covered => self.filter_orphan_marker(batch, keep_offsets),
            _ => Ok(FilteredBatch::unchanged(header)),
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
                let mut retained = RetainedRecords::default();
                let body = self.scanner().scan_for_rewrite(batch, |group| {
                    for _ in group.iter() {
                        retained.push(true);
                    }
                })?;
                let rewrite = BatchRewrite::new(*header, body, retained, Some(self.horizon()));
                Ok(FilteredBatch {
                    output: BatchOutput::Rewritten(rewrite),
                    ..FilteredBatch::unchanged(header)
                })
            }
            Some(until) if self.now.0 < until || keep_offsets || self.keeps_markers => {
                Ok(FilteredBatch::unchanged(header))
            }
            Some(_) => Ok(FilteredBatch::without_records(header, false)),
        }
    }

    fn filter_records(&self, batch: &Batch, keep_offsets: bool) -> Result<FilteredBatch, CompressionError> {
        let header = &batch.header;
        let mut retained = RetainedRecords::default();
        let mut has_tombstone = false;
        let mut keyless = 0;
        let body = self.scanner().scan_for_rewrite(batch, |group| {
            self.map.prefetch(group.iter().filter_map(|record| record.key));
            for &record in group {
                let is_retained = self.should_retain(header, record);
                retained.push(is_retained);
                has_tombstone |= is_retained && !record.has_value && record.offset <= self.map.latest();
                keyless += u64::from(!is_retained && record.key.is_none());
            }
        })?;

        // The delete horizon (KIP-534) is set once, by the first run that covers a tombstone of the batch.
        let horizon = (has_tombstone && header.delete_horizon_ms().is_none()).then(|| self.horizon());
        if retained.count() == 0 {
            return Ok(FilteredBatch { keyless, ..FilteredBatch::without_records(header, keep_offsets) });
        }
        if retained.count() == header.record_count && horizon.is_none() {
            return Ok(FilteredBatch::unchanged(header));
        }

        Ok(FilteredBatch {
            records: record_count_of(header),
            retained_records: u64::try_from(retained.count()).unwrap_or_default(),
            keyless,
            output: BatchOutput::Rewritten(BatchRewrite::new(*header, body, retained, horizon)),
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

    fn scanner(&self) -> Scanner<'_> {
        Scanner { hashing: self.map.hashing(), max_decompressed_bytes: self.max_decompressed_bytes }
    }

    fn should_retain(&self, header: &BatchHeader, record: ScannedRecord) -> bool {
        if record.offset > self.map.latest() || header.is_control() {
            return true;
        }

        let Some(key) = record.key else { return false };
        let superseded = self.map.get(key).is_some_and(|latest| record.offset < latest);
        !superseded && (record.has_value || header.delete_horizon_ms().is_none_or(|until| self.now.0 < until))
    }

    fn horizon(&self) -> i64 {
        self.now.0.saturating_add(self.delete_retention_ms.max(0))
    }
}

fn strip_records(original: &BatchHeader) -> BatchHeader {
    let mut header = *original;
    header.clear_records();
    header.seal(&[]);
    header
}

fn record_count_of(header: &BatchHeader) -> u64 {
    u64::try_from(header.record_count).unwrap_or_default()
}
