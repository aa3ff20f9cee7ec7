//! Writes one cleaned segment and swaps it in for its sources.

use super::filter::RecordFilter;
use super::{
    CleanError, CleaningStats, CompactionJob, IoThrottler, LogAccess, ReplacementSegment, SourceSegment,
};
use crate::error::LogError;
use crate::segment::{self, BatchInfo, EMPTIED_SIZE, Segment};
use crate::types::{AbortedTxn, Offset, TimestampMs};
use ottla_wire::batch::{Batch, BatchHeader};
use std::io::IoSlice;

/// A cleaned segment that is being written.
pub(super) struct CleanedSegmentWriter<'a> {
    job: &'a CompactionJob,
    /// The base offset of the segment right before `group`, if compaction emptied it. The new segment
    /// replaces that segment too.
    merged_base: Option<Offset>,
    group: &'a [SourceSegment],
    segment: Segment,
    last_batch: Option<BatchHeader>,
    now: TimestampMs,
    io_bytes: usize,
    buffer: Vec<u8>,
    infos: Vec<BatchInfo>,
    /// Whether the new segment differs from its sources.
    changed: bool,
    dropped_markers: bool,
}

impl<'a> CleanedSegmentWriter<'a> {
    pub(super) fn new(
        job: &'a CompactionJob,
        merged_base: Option<Offset>,
        group: &'a [SourceSegment],
        io_bytes: usize,
        now: TimestampMs,
    ) -> Result<Self, LogError> {
        let base = merged_base.or(group.first().map(|source| source.base)).unwrap_or(Offset::ZERO);
        Ok(Self {
            segment: Segment::create_cleaned(&job.disk, &job.dir, base, now)?,
            job,
            merged_base,
            group,
            last_batch: None,
            now,
            io_bytes,
            buffer: Vec::new(),
            infos: Vec::new(),
            changed: group.len() > 1 || merged_base.is_some(),
            dropped_markers: false,
        })
    }

    pub(super) fn push(
        &mut self,
        header: &BatchHeader,
        body: &[u8],
        original: &Batch,
        throttler: &mut dyn IoThrottler,
    ) -> Result<(), CleanError> {
        self.changed |= *header != original.header;
        self.last_batch = Some(*header);
        self.buffer.extend_from_slice(&header.to_bytes());
        self.infos.push(segment::info(header));
        if self.buffer.len() + body.len() >= self.io_bytes {
            return self.write(body, throttler);
        }

        self.buffer.extend_from_slice(body);
        Ok(())
    }

    /// Records that a whole batch was discarded.
    pub(super) fn skip_batch(&mut self, header: &BatchHeader) {
        self.changed = true;
        self.dropped_markers |= header.is_control();
    }

    /// Adds an aborted transaction to the index. Its marker must be the last batch pushed.
    pub(super) fn index_aborted_txn(&mut self, txn: &AbortedTxn) -> Result<(), LogError> {
        self.segment.txn_index_mut().push(txn)
    }

    /// Writes the buffer and then `tail`, which may be too large to copy into it.
    fn write(&mut self, tail: &[u8], throttler: &mut dyn IoThrottler) -> Result<(), CleanError> {
        if !throttler.maybe_throttle(self.buffer.len() + tail.len()) {
            return Err(CleanError::Interrupted);
        }

        let parts = [IoSlice::new(&self.buffer), IoSlice::new(tail)];
        self.segment.append(&parts, &self.infos, &self.job.config)?;

        self.buffer.clear();
        self.infos.clear();
        Ok(())
    }

    /// Writes the remaining buffer and the indexes, and syncs the segment if it will be swapped in.
    pub(super) fn finish(&mut self, throttler: &mut dyn IoThrottler) -> Result<(), CleanError> {
        if !self.infos.is_empty() {
            self.write(&[], throttler)?;
        }
        self.segment.finish()?;
        if !self.changed {
            return Ok(());
        }

        self.segment.sync().map_err(LogError::for_rebuildable_file)?;

        let disk = &self.job.disk;
        let [path, ..] = self.segment.paths();
        let modified = self.group.last().map_or(self.now, |source| source.modified);
        Ok(disk.set_modified_ms(&path, modified.0).map_err(|e| LogError::io("set the time of", &path, e))?)
    }

    /// The base offset of the finished segment, if it contains only the empty batch that marks its end.
    pub(super) fn base_if_emptied(&self, filter: &RecordFilter<'_>) -> Option<Offset> {
        let only_batch = self.last_batch.filter(|_| self.segment.size() == EMPTIED_SIZE)?;
        (!only_batch.is_control() && !filter.is_last_of_producer(&only_batch)).then(|| self.segment.base())
    }

    pub(super) fn swap_in(
        mut self,
        access: &impl LogAccess,
        now: TimestampMs,
        stats: &mut CleaningStats,
    ) -> Result<(), CleanError> {
        stats.bytes_before += self.group.iter().map(|source| source.size).sum::<u64>();
        stats.bytes_after += self.segment.size();
        if !self.changed {
            return Ok(self.segment.remove()?);
        }

        let mut sources: Vec<_> = self.group.iter().map(|source| (source.base, source.size)).collect();
        if let Some(base) = self.merged_base {
            sources.insert(0, (base, EMPTIED_SIZE));
            stats.bytes_after -= EMPTIED_SIZE;
        }

        let replacement = ReplacementSegment {
            segment: self.segment,
            sources,
            truncations: self.job.truncations,
            dropped_markers: self.dropped_markers,
        };
        crate::log::swap(access, &*self.job.disk, &self.job.dir, replacement, now)
    }

    /// Removes the partially written segment. If that fails, it is removed when the log is next opened.
    pub(super) fn discard(mut self) {
        if let Err(error) = self.segment.remove() {
            tracing::warn!(%error, "failed to delete a partially written cleaned segment; \
                 it is removed when the log is next opened");
        }
    }
}
