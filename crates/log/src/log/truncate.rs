//! Removes records from either end of the log: truncation to the leader's log, and DeleteRecords.

use super::Log;
use crate::config::LogConfig;
use crate::error::LogError;
use crate::producer::ProducerStates;
use crate::segment::Segment;
use crate::testing::{LogInvariant, is_enforced};
use crate::types::{Offset, TimestampMs};
use std::sync::Arc;

impl Log {
    /// Durably removes everything at and above `offset`. A batch or an unverified gap that straddles it is
    /// removed entirely.
    ///
    /// This can lower the recovery point, the log start offset and the cleaner offset. Their checkpoints must
    /// be written before the next append.
    ///
    /// # Errors
    /// I/O errors poison the log.
    pub fn truncate_to(&mut self, offset: Offset, now: TimestampMs) -> Result<(), LogError> {
        self.check_usable()?;
        let offset = self.before_unverified_gaps(offset);
        if offset >= self.end {
            return Ok(());
        }
        if self.segments.first_key_value().is_some_and(|(first, _)| offset < *first) {
            // Starting at `offset` would discard the remote records below it.
            let start = if self.start < self.local_start { self.start.min(offset) } else { offset };
            return self.truncate_fully_and_start_at(start, now);
        }

        let truncated = self.try_truncate_to(offset, now);
        if let Err(LogError::Corrupt { .. }) = truncated {
            // Force the next recovery to scan the entire active segment, so that it finds the corruption.
            drop(self.discard_resume_point());
        }
        self.poison_on_error(truncated)
    }

    fn try_truncate_to(&mut self, offset: Offset, now: TimestampMs) -> Result<(), LogError> {
        self.truncations += 1;
        self.reset_upload_state();
        self.abandon_swap()?;
        self.tail_cache = Arc::default();
        self.position_cache = Arc::default();
        self.remove_resume_point_above(offset)?;

        // The log shrinks from its end, so that a crash leaves no gap with truncated records behind it.
        let removed = self.segments.split_off(&offset.plus(1));
        if !removed.is_empty() {
            self.discard(removed.into_values().rev())?;
            self.remove_obsolete_markers()?;
            self.sync_dir()?;
        }
        let end = self.active_segment_mut()?.truncate_to(offset, now)?;
        self.active_segment()?.preload_first_timestamp();

        self.end = end;
        self.truncated_end = Some(end);
        self.start = self.start.min(end);
        self.local_start = self.local_start.min(end);
        self.recovery_point = self.recovery_point.min(end);
        if is_enforced(LogInvariant::ResetCleanerOffset) {
            self.cleaned_up_to = self.cleaned_up_to.map(|cleaned| cleaned.min(end));
        }

        self.epochs.truncate_from_end(end);
        self.snapshots.remove_above(end)?;
        self.producers = self.replay_producers(end, now)?;

        self.sync_truncation()?;
        self.epochs.save_unless_disk_full()
    }

    /// Renames the segments' files to `.deleted`. [`Log::prepare_purge`] removes them later, without the
    /// log's lock.
    fn discard(&mut self, segments: impl Iterator<Item = Box<Segment>>) -> Result<(), LogError> {
        for mut segment in segments {
            self.pending_deletions.add(segment.rename_to_deleted()?, 0);
        }
        Ok(())
    }

    /// Makes the truncation durable. Otherwise a crash could resurrect truncated records alongside newer
    /// ones.
    pub(super) fn sync_truncation(&mut self) -> Result<(), LogError> {
        self.active_segment_mut()?.sync()?;
        self.sync_dir()
    }

    /// Durably removes all records. The next append starts at `offset`.
    ///
    /// # Errors
    /// I/O errors poison the log.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset, now: TimestampMs) -> Result<(), LogError> {
        self.check_usable()?;
        let truncated = self.try_start_at(offset, now);
        self.poison_on_error(truncated)
    }

    pub(super) fn try_start_at(&mut self, offset: Offset, now: TimestampMs) -> Result<(), LogError> {
        self.discard_all()?;
        if self.config.tiering.is_some() {
            // After a crash, the old epochs would seem to describe remote records.
            self.epochs.remove_file()?;
        }

        self.create_first_segment(offset, now)?;
        self.epochs.truncate_from_end(Offset(i64::MIN));
        self.sync_truncation()?;
        self.epochs.save_unless_disk_full()
    }

    pub(super) fn discard_all(&mut self) -> Result<(), LogError> {
        self.truncations += 1;
        self.reset_upload_state();
        self.abandon_swap()?;
        self.tail_cache = Arc::default();
        self.position_cache = Arc::default();
        self.remove_resume_point_above(Offset::ZERO)?;

        let all = std::mem::take(&mut *self.segments);
        self.discard(all.into_values())?;
        self.remove_obsolete_markers()?;
        self.snapshots.remove_above(Offset(-1))
    }

    pub(super) fn create_first_segment(&mut self, offset: Offset, now: TimestampMs) -> Result<(), LogError> {
        // No preallocation: on a full disk it would fail and leave the log without a segment.
        let config = LogConfig { preallocate: false, ..self.config().clone() };
        let segment = Segment::create(&self.disk, &self.dir, offset, &config, now)?;
        self.segments.insert(offset, Box::new(segment));

        self.producers = ProducerStates::empty(offset);
        (self.start, self.local_start, self.end, self.recovery_point) = (offset, offset, offset, offset);
        if is_enforced(LogInvariant::ResetCleanerOffset) {
            self.cleaned_up_to = None;
        }
        Ok(())
    }

    /// Advances the log start offset to `offset`, and returns whether it changed. The next
    /// [`Log::apply_retention`] deletes the segments below it.
    ///
    /// The caller bounds it by the high watermark and writes the log start checkpoint.
    ///
    /// # Errors
    /// [`LogError::OutOfBounds`] above the log's end.
    pub fn advance_start_offset(&mut self, offset: Offset) -> Result<bool, LogError> {
        self.check_usable()?;
        if offset > self.end {
            return Err(LogError::OutOfBounds { offset, start: self.start, end: self.end });
        }
        if offset <= self.start {
            return Ok(false);
        }

        self.start = offset;
        self.local_start = self.local_start.max(offset);
        // In memory only, because reopening the log drops the same epochs based on its start offset.
        self.epochs.truncate_from_start(offset);
        Ok(true)
    }
}
