//! Retention, and deletion of the whole log.

use super::Log;
use super::purge::PendingDeletions;
use crate::error::LogError;
use crate::segment::{Segment, rename_to_deleted};
use crate::types::{Offset, TimestampMs};
use std::path::PathBuf;

impl Log {
    /// Deletes segments by log start, `retention.bytes` and `retention.ms`, never beyond the high watermark.
    /// A tiered log applies its local retention instead, and only to uploaded segments.
    ///
    /// Files are renamed to `.deleted`, and removed by a later [`Log::purge`]. Returns the number of deleted
    /// segments.
    ///
    /// # Errors
    /// I/O errors poison the log.
    pub fn apply_retention(&mut self, now: TimestampMs, high_watermark: Offset) -> Result<usize, LogError> {
        self.check_usable()?;
        if self.swap.is_some() {
            // Segments that the cleaner is replacing must not be deleted concurrently.
            return Ok(0);
        }

        self.producers.prune_replicated_txns(high_watermark);

        let mut count = self.delete_below_start(high_watermark, now)?;
        if let Some(tiering) = self.tiering_if_copy_enabled() {
            count += self.delete_uploaded(tiering, high_watermark, now)?;
        } else if self.config.delete {
            count += self.delete_over_size(self.config.retention_bytes, high_watermark, now)?;
            count += self.delete_over_age(high_watermark, now)?;
        }
        Ok(count)
    }

    /// Like [`Log::apply_retention`], but deletes only the segments below the log start offset. Returns their
    /// number.
    ///
    /// # Errors
    /// I/O errors poison the log.
    pub fn drop_below_start(&mut self, now: TimestampMs) -> Result<usize, LogError> {
        self.check_usable()?;
        self.delete_below_start(self.end, now)
    }

    fn delete_below_start(&mut self, high_watermark: Offset, now: TimestampMs) -> Result<usize, LogError> {
        let start = self.start;
        self.delete_while(high_watermark, now, |_, next| Ok(next.is_some_and(|next| next <= start)))
    }

    pub(super) fn delete_over_size(
        &mut self,
        retention_bytes: i64,
        high_watermark: Offset,
        now: TimestampMs,
    ) -> Result<usize, LogError> {
        let Ok(retention_bytes) = u64::try_from(retention_bytes) else { return Ok(0) };
        let mut excess = self.size().saturating_sub(retention_bytes);
        self.delete_while(high_watermark, now, |segment, _| match excess.checked_sub(segment.size()) {
            Some(remaining) if excess > 0 => {
                excess = remaining;
                Ok(true)
            }
            _ => Ok(false),
        })
    }

    fn delete_over_age(&mut self, high_watermark: Offset, now: TimestampMs) -> Result<usize, LogError> {
        let retention_ms = self.config.retention_ms;
        if retention_ms < 0 {
            return Ok(0);
        }
        // After a restore from backup, a retention hold protects the restored records from expiring.
        if let Some(restored_end) = self.retention_hold_end() {
            return self.delete_despite_hold(restored_end, high_watermark, now);
        }
        // Advancing the log start offset here would also delete the remote segments. The leader expires those
        // separately, using the object store's clock.
        if self.config.tiering.is_some() && self.start < self.local_start.max(self.uploaded_end) {
            return Ok(0);
        }

        self.delete_while(high_watermark, now, |segment, _| {
            Ok(now.0.saturating_sub(segment.retention_time()?.0) > retention_ms)
        })
    }

    /// Deletes the oldest segments while `expired` returns `true`. It receives a segment and the next
    /// segment's base offset.
    pub(super) fn delete_while(
        &mut self,
        high_watermark: Offset,
        now: TimestampMs,
        mut expired: impl FnMut(&Segment, Option<Offset>) -> Result<bool, LogError>,
    ) -> Result<usize, LogError> {
        let mut bases = Vec::new();
        let mut segments = self.segments.values().peekable();
        while let Some(segment) = segments.next() {
            let next = segments.peek().map(|next| next.base());
            let is_empty_active = next.is_none() && segment.size() == 0;
            if is_empty_active || next.unwrap_or(self.end) > high_watermark || !expired(segment, next)? {
                break;
            }
            bases.push(segment.base());
        }
        if bases.is_empty() {
            return Ok(0);
        }

        if bases.len() == self.segments.len() {
            self.roll_to(self.end, now)?;
            // Otherwise a crash could lose both the new segment and the old ones.
            let synced = self.sync_dir();
            self.poison_on_error(synced)?;
        }

        let deleted = self.delete_segments(&bases, now);
        self.poison_on_error(deleted)?;
        Ok(bases.len())
    }

    fn delete_segments(&mut self, bases: &[Offset], now: TimestampMs) -> Result<(), LogError> {
        // Readers check the start offset first, so it must advance before the files are renamed.
        let last = bases.last().copied().unwrap_or_default();
        match self.base_after(last) {
            Some(first_kept) if self.tiering_if_copy_enabled().is_some() => {
                self.advance_local_start(first_kept, now)?;
            }
            Some(first_kept) => drop(self.advance_start_offset(first_kept)?),
            None => {}
        }

        for base in bases {
            let Some(mut segment) = self.segments.remove(base) else { continue };
            self.pending_deletions.add(segment.rename_to_deleted()?, self.config.file_delete_delay_ms);
            self.delete_snapshot(*base)?;
        }
        Ok(())
    }

    pub(super) fn delete_snapshot(&mut self, offset: Offset) -> Result<(), LogError> {
        let Some(snapshot) = self.snapshots.untrack(offset) else { return Ok(()) };
        self.pending_deletions
            .add(rename_to_deleted(&*self.disk, &snapshot)?, self.config.file_delete_delay_ms);
        Ok(())
    }

    /// Renames the directory to `<topic>-<partition>.<unique>-delete`, so that the topic can be recreated
    /// immediately.
    ///
    /// Reads still work, but appends fail. Returns the new path. The caller must sync the parent directory to
    /// make the rename durable before it creates a log with the old name.
    ///
    /// # Errors
    /// When the directory cannot be renamed.
    pub fn rename_for_delete(&mut self, unique: &str) -> Result<PathBuf, LogError> {
        let name = self.dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let suffix = format!(".{unique}-delete");
        // A file name has at most 255 bytes; topic names are ASCII.
        let truncated_name =
            name.get(..name.len().min(255_usize.saturating_sub(suffix.len()))).unwrap_or(&name);
        let to = self.dir.with_file_name(format!("{truncated_name}{suffix}"));

        self.rename(&to)?;
        self.pending_deletions = PendingDeletions::default();
        self.poisoned = Some("it was deleted".into());
        Ok(to)
    }

    /// Removes the directory recursively. File regions returned by earlier reads stay readable.
    ///
    /// # Errors
    /// When something cannot be removed.
    pub fn delete(self) -> Result<(), LogError> {
        self.disk.remove_dir_all(&self.dir).map_err(|e| LogError::io("remove", &self.dir, e))
    }
}
