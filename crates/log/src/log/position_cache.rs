//! A cache of recently located batch positions. A read can reuse the position from a preceding lookup, and a
//! consumer can continue after its last read without an index search.

use super::tail::BatchLocation;
use crate::segment::CorruptBatch;
use crate::types::Offset;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;

/// Enough for a few consumers per partition. Each read uses two entries, for its start and its end.
const CAPACITY: usize = 16;

/// Batch positions, keyed by segment base offset, oldest first. They are valid until the log is truncated or
/// a segment is replaced.
#[derive(Debug, Default)]
pub(super) struct PositionCache {
    /// Segment base offset, batch position, and the number of reads that started there.
    entries: Mutex<VecDeque<(Offset, BatchLocation, u32)>>,
    corrupt_batches: Mutex<VecDeque<(Offset, CorruptBatch)>>,
}

impl PositionCache {
    /// Caches a batch's position in the segment.
    pub(super) fn insert(&self, segment: Offset, batch: BatchLocation) {
        let mut entries = self.entries.lock();
        if entries.iter().any(|entry| (entry.0, entry.1) == (segment, batch)) {
            return;
        }

        if entries.len() == CAPACITY {
            entries.pop_front();
        }
        entries.push_back((segment, batch, 0));
    }

    /// Counts a read that starts at a cached batch, and returns the new count.
    pub(super) fn count_read(&self, segment: Offset, batch: BatchLocation) -> u32 {
        let mut entries = self.entries.lock();
        let Some((.., reads)) = entries.iter_mut().find(|entry| (entry.0, entry.1) == (segment, batch))
        else {
            return 1;
        };
        *reads = reads.wrapping_add(1);
        *reads
    }

    pub(super) fn record_corrupt_batch(&self, segment: Offset, corrupt_batch: CorruptBatch) {
        let mut batches = self.corrupt_batches.lock();
        batches.retain(|(base, known)| (*base, known.position) != (segment, corrupt_batch.position));
        batches.push_front((segment, corrupt_batch));
        batches.truncate(CAPACITY);
    }

    /// A corrupt batch that contains `offset`, although its header has other offsets.
    pub(super) fn corrupt_batch_containing(&self, segment: Offset, offset: Offset) -> Option<CorruptBatch> {
        let batches = self.corrupt_batches.lock();
        batches
            .iter()
            .find(|(base, batch)| *base == segment && batch.skipped_offsets.contains(&offset))
            .map(|entry| entry.1.clone())
    }

    /// The first known corrupt batch within `positions`.
    pub(super) fn first_corrupt_batch(&self, segment: Offset, positions: Range<u64>) -> Option<CorruptBatch> {
        let batches = self.corrupt_batches.lock();
        let within =
            batches.iter().filter(|(base, batch)| *base == segment && positions.contains(&batch.position));
        within.map(|(_, batch)| batch).min_by_key(|batch| batch.position).cloned()
    }

    /// The cached batch that contains `offset`.
    pub(super) fn find_by_offset(&self, segment: Offset, offset: Offset) -> Option<BatchLocation> {
        self.find(segment, |batch| batch.base_offset <= offset && offset <= batch.last_offset)
    }

    /// The cached batch that spans the byte at `position`.
    pub(super) fn find_by_position(&self, segment: Offset, position: u64) -> Option<BatchLocation> {
        self.find(segment, |batch| batch.position <= position && position < batch.end)
    }

    fn find(&self, segment: Offset, predicate: impl Fn(&BatchLocation) -> bool) -> Option<BatchLocation> {
        let entries = self.entries.lock();
        entries
            .iter()
            .find(|(base, batch, _)| *base == segment && predicate(batch))
            .map(|(_, batch, _)| *batch)
    }
}
