//! Offset lookups by timestamp. They block on disk I/O.

use super::{LogView, unless_outdated};
use crate::error::{LogError, ReadError};
use crate::segment::{PositionedBatch, Segment};
use crate::segment_bytes::find_record;
use crate::types::{Offset, TimestampMs, TimestampOffset};
use ottla_wire::batch::Batch;

impl LogView {
    /// First record with this timestamp or a later one, at or above the log's start.
    ///
    /// # Errors
    /// Files cannot be read, or the view is outdated.
    pub fn offset_for_timestamp(&self, at: TimestampMs) -> Result<Option<TimestampOffset>, ReadError> {
        for segment in self.segments_from(Offset::ZERO) {
            if let Some(found) = unless_outdated(segment, self.find_by_timestamp(segment, at))? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The first record with the largest timestamp of the log, which is -1 if no record has one. `None` if
    /// the log is empty.
    ///
    /// # Errors
    /// Files cannot be read, or the view is outdated.
    pub fn offset_of_max_timestamp(&self) -> Result<Option<TimestampOffset>, ReadError> {
        let mut best: Option<(TimestampMs, &Segment)> = None;
        for segment in self.segments_from(Offset::ZERO) {
            let max = unless_outdated(segment, segment.max_timestamp())?.timestamp;
            if segment.size() > 0 && best.is_none_or(|(best_max, _)| max > best_max) {
                best = Some((max, segment));
            }
        }

        let Some((max, segment)) = best else { return Ok(None) };
        unless_outdated(segment, self.find_by_timestamp(segment, max))
    }

    fn find_by_timestamp(
        &self,
        segment: &Segment,
        at: TimestampMs,
    ) -> Result<Option<TimestampOffset>, LogError> {
        if segment.max_timestamp()?.timestamp < at {
            return Ok(None);
        }

        let mut from = self.start;
        while let Some(batch) = segment.find_by_timestamp(at, from)? {
            if let Some(found) = self.find_record(segment, &batch, at)? {
                return Ok(Some(found));
            }
            from = Offset(batch.header.next_offset());
        }
        Ok(None)
    }

    /// The first record of a batch, not below the log's start, with a timestamp of `at` or later.
    fn find_record(
        &self,
        segment: &Segment,
        batch: &PositionedBatch,
        at: TimestampMs,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let corrupt = |reason: String| LogError::Corrupt { path: segment.path().to_owned(), reason };
        let parsed =
            Batch::parse(&segment.read_batch(batch)?).map_err(|reason| corrupt(reason.to_string()))?;
        find_record(&parsed, self.start, self.config.max_decompressed_bytes, |timestamp| timestamp >= at)
            .map_err(corrupt)
    }
}
