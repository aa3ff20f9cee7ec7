//! One compaction run on one log: reads its segments, writes cleaned segments, and swaps them in.

use super::filter::{BatchOutput, RecordFilter};
use super::group::{can_start_at, group};
use super::markers::{BatchKind, OngoingTransactions};
use super::writer::CleanedSegmentWriter;
use super::{CleanError, CleanerBuffers, CompactionJob, IoThrottler, LogAccess, OffsetMap, SourceSegment};
use crate::log::Log;
use crate::types::{Offset, TimestampMs};
use ottla_wire::batch::Batch;

/// Statistics of a compaction run.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CleaningStats {
    /// The end of the clean section, which is the next run's first dirty offset.
    pub end: Offset,
    /// Bytes read. The dirty part is read twice and counted twice.
    pub bytes_read: u64,
    /// Bytes of the segments before they were cleaned.
    pub bytes_before: u64,
    /// Bytes of the replacement segments.
    pub bytes_after: u64,
    /// Records examined.
    pub records_before: u64,
    /// Records retained.
    pub records_after: u64,
    /// Records without a key that were dropped.
    pub keyless: u64,
    /// Fraction of the offset map in use, from 0 to 1.
    pub map_utilization: f64,
    /// Bytes of the offset map.
    pub map_bytes: usize,
}

/// State shared by all segments of one run.
struct RunState<'a> {
    filter: RecordFilter<'a>,
    transactions: OngoingTransactions,
    meter: ReadMeter,
    io_bytes: usize,
}

/// Counts the bytes that are read, and passes them to the [`IoThrottler`].
#[derive(Debug, Default)]
pub(super) struct ReadMeter {
    bytes_read: u64,
}

impl ReadMeter {
    pub(super) fn count(&mut self, batch: &Batch, throttler: &mut dyn IoThrottler) -> Result<(), CleanError> {
        self.bytes_read += u64::try_from(batch.bytes.len()).unwrap_or_default();
        if throttler.maybe_throttle(batch.bytes.len()) { Ok(()) } else { Err(CleanError::Interrupted) }
    }
}

impl CompactionJob {
    /// Prevents this run from removing markers, because another replica may not have them yet.
    pub fn keep_markers(&mut self) {
        self.keeps_markers = true;
    }

    /// Compacts the log. I/O runs without the log's lock, which is acquired through `access` only to swap in
    /// each new segment. `now` determines which tombstones and markers have expired.
    ///
    /// # Errors
    /// See [`CleanError`]. Partially written files are removed. Completed swaps are not undone.
    pub fn run(
        &self,
        buffers: &CleanerBuffers,
        throttler: &mut dyn IoThrottler,
        access: &impl LogAccess,
        now: TimestampMs,
    ) -> Result<CleaningStats, CleanError> {
        let result = self.try_run(buffers, throttler, access, now);
        // Missing files are not a disk failure if the log was deleted or retention removed them.
        match result {
            Err(CleanError::Log(error)) if !self.sources_still_exist(access) => {
                tracing::debug!(dir = %self.dir.display(), %error, "log changed while it was being cleaned");
                Err(CleanError::LogChanged)
            }
            other => other,
        }
    }

    fn try_run(
        &self,
        buffers: &CleanerBuffers,
        throttler: &mut dyn IoThrottler,
        access: &impl LogAccess,
        now: TimestampMs,
    ) -> Result<CleaningStats, CleanError> {
        let mut meter = ReadMeter::default();
        let map = self.build_map(buffers, throttler, &mut meter)?;
        let end = map.latest().plus(1);
        let mut stats = CleaningStats {
            end,
            map_utilization: map.utilization(),
            map_bytes: map.bytes(),
            ..CleaningStats::default()
        };

        let source_count = self.sources.partition_point(|source| source.base < end);
        let sources = self.sources.get(..source_count).unwrap_or_default();
        let mut state = RunState {
            filter: self.filter(&map, now),
            transactions: OngoingTransactions::default(),
            meter,
            io_bytes: buffers.io_bytes,
        };

        let mut emptied_base = None;
        for group in group(sources, &self.config, self.first_uncleanable) {
            let merged_base = emptied_base.filter(|base| can_start_at(group, *base));
            let mut writer = CleanedSegmentWriter::new(self, merged_base, group, buffers.io_bytes, now)?;
            if let Err(error) = self.clean_group(group, &mut state, &mut writer, throttler, &mut stats) {
                writer.discard();
                return Err(error);
            }

            // An emptied segment is swapped in too, so its space is freed even if the next group fails.
            emptied_base = writer.base_if_emptied(&state.filter);
            writer.swap_in(access, now, &mut stats)?;
        }

        stats.bytes_read = state.meter.bytes_read;
        // After a truncation, new records may occupy the offsets that were cleaned.
        match access.with_log(|log| log.record_compaction_end(end, self.truncations)) {
            Some(true) => Ok(stats),
            _ => Err(CleanError::LogChanged),
        }
    }

    fn sources_still_exist(&self, access: &impl LogAccess) -> bool {
        let first = self.sources.first().map(|source| source.base);
        let exists = |log: &mut Log| *log.dir() == self.dir && log.has_segment_since(self.truncations, first);
        access.with_log(exists).unwrap_or(false)
    }

    fn filter<'a>(&'a self, map: &'a OffsetMap, now: TimestampMs) -> RecordFilter<'a> {
        RecordFilter {
            map,
            aborted: &self.aborted,
            producers: &self.producers,
            keeps_markers: self.keeps_markers,
            now,
            delete_retention_ms: self.config.delete_retention_ms,
            max_decompressed_bytes: self.config.max_decompressed_bytes,
        }
    }

    fn clean_group(
        &self,
        group: &[SourceSegment],
        state: &mut RunState<'_>,
        writer: &mut CleanedSegmentWriter<'_>,
        throttler: &mut dyn IoThrottler,
        stats: &mut CleaningStats,
    ) -> Result<(), CleanError> {
        for (at, source) in group.iter().enumerate() {
            let mut reader = source.read(&*self.disk, 0, state.io_bytes)?;
            while let Some(batch) = reader.next()? {
                state.meter.count(&batch, throttler)?;
                let kind = state.transactions.classify(&batch);
                let is_last = at + 1 == group.len() && reader.at_end();
                let filtered = state.filter.apply(&batch, kind, is_last);
                let filtered = filtered.map_err(|reason| self.batch_error(&batch, &reason))?;

                stats.records_before += filtered.records;
                stats.records_after += filtered.retained_records;
                stats.keyless += filtered.keyless;

                self.write_output(&batch, filtered.output, writer, throttler)?;

                // An index entry must not outlive its marker, or consumers would skip the producer's later
                // transactions.
                if kind == BatchKind::Marker
                    && let Some(txn) = source.aborted_at(Offset(batch.header.base_offset))
                {
                    writer.index_aborted_txn(txn)?;
                }
            }
        }

        writer.finish(throttler)
    }

    fn write_output(
        &self,
        batch: &Batch,
        output: BatchOutput,
        writer: &mut CleanedSegmentWriter<'_>,
        throttler: &mut dyn IoThrottler,
    ) -> Result<(), CleanError> {
        match output {
            BatchOutput::Nothing => writer.skip_batch(&batch.header),
            BatchOutput::Unchanged => writer.push(&batch.header, &batch.body(), batch, throttler)?,
            BatchOutput::Emptied(header) => writer.push(&header, &[], batch, throttler)?,
            BatchOutput::Rewritten(mut rewrite) => {
                let map_error = |reason| self.batch_error(batch, &reason);
                while let Some((header, body)) = rewrite.next_batch(&self.config).map_err(map_error)? {
                    writer.push(&header, &body, batch, throttler)?;
                }
            }
        }
        Ok(())
    }
}
