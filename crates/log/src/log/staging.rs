//! Stages records from a backup as segments for upload to tiered storage. They are never added to the local
//! log.

use std::ops::Range;

use super::restore::STAGING_DIRECTORY;
use super::{Log, RestoredPrefix, SegmentExport, SegmentIndexes};
use crate::checkpoint::corrupt;
use crate::epochs::EpochStart;
use crate::error::LogError;
use crate::producer::{ProducerEntry, ProducerStates, snapshot};
use crate::types::{Offset, TimestampMs};

/// Closed segments that wait for their upload.
#[derive(Debug)]
pub struct StagedSegments {
    log: Log,
    /// Segments at or above this offset have already been exported.
    exported_from: Offset,
    started_at: TimestampMs,
}

impl Log {
    /// Starts staging the records at `offsets`, and discards any earlier staged files. `open_transactions`
    /// lists the producer ID and first offset of each transaction that is open at the start of the range.
    ///
    /// # Errors
    /// The disk failed. The log itself is unchanged.
    pub fn begin_staging(
        &self,
        offsets: &Range<Offset>,
        open_transactions: &[(i64, Offset)],
        now: TimestampMs,
    ) -> Result<RestoredPrefix, LogError> {
        self.discard_staging()?;
        let mut log = self.open_subdirectory(STAGING_DIRECTORY, offsets.start, now)?;

        let entries = open_transactions.iter().map(|(producer_id, first)| {
            let mut entry = ProducerEntry::new(*producer_id, 0);
            entry.current_txn_first_offset = Some(first.0);
            entry
        });
        log.producers = ProducerStates::from_entries(entries.collect(), offsets.start, now, i64::MAX);
        Ok(RestoredPrefix::new(log, offsets.end, false, now))
    }

    /// Removes the staged files, if there are any.
    ///
    /// # Errors
    /// The disk failed.
    pub fn discard_staging(&self) -> Result<(), LogError> {
        self.remove_subdirectory(STAGING_DIRECTORY)
    }
}

impl RestoredPrefix {
    /// Finishes a download started by [`Log::begin_staging`], and closes its last segment.
    ///
    /// # Errors
    /// The disk failed.
    pub fn into_staged(self) -> Result<StagedSegments, LogError> {
        let Self { mut log, end, started_at, .. } = self;
        // Replicas read leader epochs from the remote segments, so the first epoch must also cover leading
        // offsets that compaction removed.
        if let Some(first) = log.epochs.entries().first().copied() {
            log.epochs.prepend(&[EpochStart { start: log.start, ..first }]);
        }

        log.roll_to(end, started_at)?;
        // No sync is needed, because a restart discards the files.
        log.recovery_point = end;
        Ok(StagedSegments { log, exported_from: end, started_at })
    }
}

impl StagedSegments {
    /// Whether compaction has left no batch in the range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.log.size() == 0
    }

    /// Exports and verifies the next segment, newest first.
    ///
    /// # Errors
    /// The disk failed, or the segment is damaged.
    pub fn export_next(&mut self) -> Result<Option<(SegmentExport, SegmentIndexes)>, LogError> {
        let next = self.log.segments.range(..self.exported_from).next_back().map(|(base, _)| *base);
        let Some(base) = next else { return Ok(None) };
        let path = self.log.log_file(base);
        let Some(mut export) = self.log.export(base, self.started_at)? else {
            return Err(corrupt(&path, "its last batch ends beyond the restored offsets"));
        };
        if export.epochs.is_empty() {
            return Err(corrupt(&path, "its batches have no leader epoch, which tiered storage needs"));
        }
        self.exported_from = base;

        // The backup's checksums have shown that no batch is missing.
        export.allows_gap = true;
        let indexes = export.verify()?;
        // A replica that starts after this segment must not expect the old sequence numbers.
        Ok(Some((export, SegmentIndexes { producers: snapshot::encode(&[]), ..indexes })))
    }

    /// Removes the files. It needs no lock on the log.
    ///
    /// # Errors
    /// The disk failed.
    pub fn delete(self) -> Result<(), LogError> {
        self.log.delete()
    }
}
