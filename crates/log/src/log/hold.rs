//! The retention hold: after a restore from backup, time-based retention is suspended for the restored
//! records.
//!
//! Segments are deleted oldest first, so the hold also retains all later records. When disk space runs low,
//! retention resumes, but the age of restored records excludes the downtime between the last restored record
//! and the first new one. The log is then as large as before the restore.

use super::Log;
use crate::disk::DiskSpace;
use crate::error::LogError;
use crate::types::{Offset, TimestampMs};

impl Log {
    /// The end offset of the restored records, if the retention hold is active and any of them remain.
    pub(super) fn retention_hold_end(&self) -> Option<Offset> {
        let epoch = self.config.retention_hold_epoch?;
        let first_new = self.epochs.entries().iter().find(|entry| entry.epoch >= epoch);
        Some(first_new.map_or(self.end, |entry| entry.start)).filter(|end| self.start < *end)
    }

    /// Applies `retention.ms` despite the retention hold, if the log has new records and disk space is low.
    pub(super) fn delete_despite_hold(
        &mut self,
        restored_end: Offset,
        high_watermark: Offset,
        now: TimestampMs,
    ) -> Result<usize, LogError> {
        if restored_end == self.end || !self.is_disk_low() {
            return Ok(0);
        }

        let retention_ms = self.config.retention_ms;
        let downtime_ms = self.downtime_ms_at(restored_end)?;
        let has_remote_prefix = self.start < self.local_start;
        let count = self.delete_while(high_watermark, now, |segment, _| {
            let mut write_time_ms = segment.retention_time()?.0;
            if segment.base() < restored_end {
                write_time_ms = write_time_ms.saturating_add(downtime_ms);
            } else if has_remote_prefix {
                // Deleting this segment also deletes the remote records before it, whose age is not checked
                // here. Old timestamps on new records must not trigger that.
                write_time_ms = write_time_ms.max(segment.modified()?.0);
            }
            Ok(now.0.saturating_sub(write_time_ms) > retention_ms)
        })?;

        if count > 0 {
            tracing::warn!(dir = %self.dir.display(), start = %self.start,
                "deleted expired records despite the retention hold, because the disk is over 75% full; to \
                 keep the others, expand the disk or raise retention.ms");
        }
        Ok(count)
    }

    fn is_disk_low(&self) -> bool {
        self.disk.space(&self.dir).is_ok_and(DiskSpace::is_mostly_full)
    }

    /// The time in ms from the last restored segment to the first new records.
    fn downtime_ms_at(&self, restored_end: Offset) -> Result<i64, LogError> {
        let boundary = self.floor_segment_base(restored_end).unwrap_or_default();
        let Some(last_restored_time) = self.last_timestamp_before(boundary)? else { return Ok(0) };

        let first_new_time = match self.segments.get(&boundary) {
            Some(new) if boundary == restored_end => new.first_timestamp()?,
            // A replica that was added later can have restored and new records in one segment.
            Some(mixed) => Some(mixed.retention_time()?),
            None => None,
        };
        Ok(first_new_time.map_or(0, |resumed_at| resumed_at.0.saturating_sub(last_restored_time.0).max(0)))
    }

    /// Skips the segments of a gap in the offsets, which have no timestamps.
    fn last_timestamp_before(&self, base: Offset) -> Result<Option<TimestampMs>, LogError> {
        for (_, segment) in self.segments.range(..base).rev() {
            let timestamp = segment.max_timestamp()?.timestamp;
            if timestamp >= TimestampMs(0) {
                return Ok(Some(timestamp));
            }
        }
        Ok(None)
    }
}
