//! Builds the offset map from the dirty segments.

use super::round::ReadMeter;
use super::scan::Scanner;
use super::{CleanError, CleanerBuffers, CompactionJob, IoThrottler, OffsetMap};
use crate::compression::CompressionError;
use crate::error::LogError;
use crate::types::Offset;
use ottla_wire::batch::Batch;
use std::ops::ControlFlow;

impl CompactionJob {
    /// Maps each key to its latest offset, starting at the first dirty offset. Stops when the map is full.
    pub(super) fn build_map(
        &self,
        buffers: &CleanerBuffers,
        throttler: &mut dyn IoThrottler,
        meter: &mut ReadMeter,
    ) -> Result<OffsetMap, CleanError> {
        let dirty = self.first_uncleanable.0.saturating_sub(self.first_dirty.0);
        let keys = usize::try_from(dirty).unwrap_or(usize::MAX);
        let mut map = OffsetMap::new(buffers.dedupe_bytes, buffers.load_factor, keys, self.first_dirty);

        for source in self.sources.iter().filter(|source| source.next_base > self.first_dirty) {
            let from = if source.base < self.first_dirty { self.dirty_position } else { 0 };
            let mut reader = source.read(&*self.disk, from, buffers.io_bytes)?;
            while let Some(batch) = reader.next()? {
                meter.count(&batch, throttler)?;
                if !self
                    .add_batch_to_map(&batch, &mut map)
                    .map_err(|reason| self.batch_error(&batch, &reason))?
                {
                    return Ok(map);
                }
            }

            // The segment may end in an offset gap, left by an earlier compaction here or on the leader.
            map.advance_latest(source.next_base.plus(-1));
        }

        Ok(map)
    }

    /// Adds a batch's records to the map. Returns `false` if the map is full.
    fn add_batch_to_map(&self, batch: &Batch, map: &mut OffsetMap) -> Result<bool, CompressionError> {
        let header = &batch.header;
        if !header.is_control() && !self.aborted.contains_batch(header) && header.record_count > 0 {
            let hashing = map.hashing().clone();
            let scanner =
                Scanner { hashing: &hashing, max_decompressed_bytes: self.config.max_decompressed_bytes };

            let mut has_capacity = true;
            scanner.scan(batch, |group| {
                map.prefetch(group.iter().filter_map(|record| record.key));
                let mut dirty = group.iter().filter(|record| record.offset >= self.first_dirty);
                has_capacity = dirty.all(|record| record.key.is_none_or(|key| map.put(key, record.offset)));
                if has_capacity { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if !has_capacity {
                return Ok(false);
            }
        }

        map.advance_latest(Offset(header.last_offset()));
        Ok(true)
    }

    pub(super) fn batch_error(&self, batch: &Batch, cause: &CompressionError) -> CleanError {
        let reason = format!("batch at offset {}: {cause}", batch.header.base_offset);
        match cause {
            CompressionError::NeedsMemory(_) => CleanError::NeedsMemory(reason),
            _ => LogError::Corrupt { path: self.dir.clone(), reason }.into(),
        }
    }
}
