//! Locates an offset ahead of a read, and checks for corruption there. Both block on disk I/O.

use super::LogView;
use crate::error::LogError;
use crate::log::position_cache::PositionCache;
use crate::log::tail::BatchLocation;
use crate::segment::{PositionedBatch, Segment, SegmentView};
use crate::types::Offset;
use std::sync::Arc;

/// Finds the start and end positions of an upcoming [`LogView::read`], and caches them for that read.
#[derive(Debug)]
pub struct PositionLookup {
    offset: Offset,
    segment: SegmentView,
    /// The offset after the segment.
    end: Offset,
    position_cache: Arc<PositionCache>,
}

impl LogView {
    /// The lookup to run before a read from `offset`. Returns `None` if the read needs no file search: at the
    /// log end, among the newest batches, or out of range.
    ///
    /// # Errors
    /// Files cannot be opened.
    pub fn lookup(&self, offset: Offset) -> Result<Option<PositionLookup>, LogError> {
        if offset < self.local_start || offset >= self.end || self.tail_cache.find(offset).is_some() {
            return Ok(None);
        }
        self.segments_from(offset).next().map(|segment| self.lookup_in(segment, offset)).transpose()
    }

    /// Checks the base offset of every batch that a read of `max_bytes` from `offset` would return. The read
    /// then stops before a corrupt batch, or fails if it starts there. Blocks on disk I/O.
    ///
    /// # Errors
    /// When files cannot be read. The read itself will report it.
    pub fn check_offsets(&self, offset: Offset, max_bytes: usize) -> Result<(), LogError> {
        for segment in self.segments_from(offset) {
            let lookup = self.lookup_in(segment, offset)?;
            let first = segment.find(offset)?;
            lookup.check_offsets(
                first.map_or(segment.size(), |batch| limit(batch.position, max_bytes).max(batch.end())),
            );
            if first.is_some() {
                break;
            }
        }
        Ok(())
    }

    fn lookup_in(&self, segment: &Segment, offset: Offset) -> Result<PositionLookup, LogError> {
        let end = self.end_of(segment);
        let position_cache = Arc::clone(&self.position_cache);
        Ok(PositionLookup { offset, segment: segment.view()?, end, position_cache })
    }
}

impl PositionLookup {
    /// Caches the positions for a read of `max_bytes`, and returns the approximate size of that read. May
    /// block on disk I/O.
    ///
    /// # Errors
    /// When files cannot be read, or have changed meanwhile. The read itself will report it.
    pub fn run(&self, max_bytes: usize) -> Result<usize, LogError> {
        let base = self.segment.base();
        let cached = self.position_cache.find_by_offset(base, self.offset);
        let location = match cached {
            Some(cached) => Some(cached),
            None => self.segment.find(self.offset)?.map(|batch| self.cache_position(&batch)),
        };
        let Some(first) = location else {
            self.check_offsets(self.segment.size());
            return Ok(0);
        };

        let limit = limit(first.position, max_bytes);
        self.verify(first, cached.is_none(), limit);

        if limit < self.segment.size()
            && self.position_cache.find_by_position(base, limit).is_none()
            && let Some(batch) = self.segment.find_by_position(limit)?
        {
            self.cache_position(&batch);
        }

        let read_len = limit.min(self.segment.size()) - first.position;
        Ok(usize::try_from(read_len).unwrap_or(usize::MAX))
    }

    /// Records are sent zero-copy, so CRCs are checked only when the fetch pattern suggests corruption: a
    /// consumer seeks to exactly that batch, and a follower repeats its request.
    fn verify(&self, first: BatchLocation, is_seek: bool, limit: u64) {
        let reads = self.position_cache.count_read(self.segment.base(), first);
        let crcs_end = match reads {
            4.. if reads.is_power_of_two() => limit.max(first.end),
            _ if is_seek => first.end,
            _ => first.position,
        };
        if let Some(damage) = self.segment.find_corrupt_batch(first.position, first.base_offset, crcs_end) {
            self.position_cache.record_corrupt_batch(self.segment.base(), damage);
        }

        // Clients cannot detect a wrong base offset. Finding one requires reading the whole response, so this
        // is done only for data written before the last restart and for the first response from a segment.
        if first.position <= self.segment.size_at_open() {
            self.check_offsets(limit.max(first.end));
        } else if crcs_end > first.position {
            self.check_offsets(crcs_end);
        }
    }

    fn check_offsets(&self, until: u64) {
        if let Some(damage) = self.segment.find_out_of_order_batch(self.offset, self.end, until) {
            self.position_cache.record_corrupt_batch(self.segment.base(), damage);
        }
    }

    fn cache_position(&self, batch: &PositionedBatch) -> BatchLocation {
        let location = BatchLocation::from(batch);
        self.position_cache.insert(self.segment.base(), location);
        location
    }
}

fn limit(position: u64, max_bytes: usize) -> u64 {
    position.saturating_add(u64::try_from(max_bytes).unwrap_or(u64::MAX))
}
