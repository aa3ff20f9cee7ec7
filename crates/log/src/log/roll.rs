//! Rolls a new active segment.

use super::Log;
use crate::error::LogError;
use crate::segment::{BatchInfo, Segment};
use crate::testing::{LogInvariant, is_enforced};
use crate::types::{Offset, TimestampMs};
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

impl Log {
    /// Rolls a new segment at the log end offset, unless the active segment is empty.
    ///
    /// # Errors
    /// When the files cannot be created. The log is then unchanged.
    pub fn roll(&mut self, now: TimestampMs) -> Result<(), LogError> {
        self.check_usable()?;
        self.roll_to(self.end, now)
    }

    /// Rolls if the active segment cannot accept the batches from `first` to offset `last`, which total
    /// `size` bytes. The new segment starts at the log end offset even if compaction has removed the offsets
    /// up to `first`, because a gap between two segments looks like a lost file.
    pub(super) fn maybe_roll(
        &mut self,
        first: &BatchInfo,
        last: Offset,
        max_timestamp: TimestampMs,
        size: usize,
        now: TimestampMs,
    ) -> Result<(), LogError> {
        if self.must_roll(last, max_timestamp, size, now)? {
            let fits_index = i32::try_from(last.0.saturating_sub(self.end.0)).is_ok();
            let starts_at_end = fits_index && is_enforced(LogInvariant::RollAtLogEnd);
            let base = if starts_at_end { self.end } else { first.base_offset };
            self.roll_to(base, now)?;
        }
        Ok(())
    }

    pub(super) fn must_roll(
        &self,
        last: Offset,
        max_timestamp: TimestampMs,
        size: usize,
        now: TimestampMs,
    ) -> Result<bool, LogError> {
        let active = self.active_segment()?;
        if !active.fits(last) {
            return Ok(true);
        }
        if active.size() == 0 {
            return Ok(false);
        }

        let size = u64::try_from(size).unwrap_or(u64::MAX);
        if active.size().saturating_add(size) > u64::from(self.config.segment_bytes) {
            return Ok(true);
        }

        let age_ms = match active.first_timestamp()? {
            Some(first) => max_timestamp.0.saturating_sub(first.0),
            None => now.0.saturating_sub(active.created().0),
        };
        Ok(age_ms > self.config.max_segment_ms() - self.jitter(active.base())
            || active.indexes_are_full(&self.config)?)
    }

    /// A jitter of up to `segment.jitter.ms` that is deterministic per segment.
    fn jitter(&self, base: Offset) -> i64 {
        let bound = self.config.segment_jitter_ms.min(self.config.max_segment_ms());
        if bound <= 0 {
            return 0;
        }

        let jitter = hashed_jitter((self.dir.file_name(), base), u64::try_from(bound).unwrap_or_default());
        i64::try_from(jitter).unwrap_or_default()
    }

    pub(super) fn roll_to(&mut self, base: Offset, now: TimestampMs) -> Result<(), LogError> {
        let rolled = self.try_roll_to(base.max(self.end), now);
        self.poison_on_error(rolled)
    }

    fn try_roll_to(&mut self, base: Offset, now: TimestampMs) -> Result<(), LogError> {
        let empty = self.active_segment()?.size() == 0;
        if empty && self.active_segment()?.base() == base {
            return Ok(());
        }

        // Recovery cannot tell a lost tail from a gap that the roll leaves, so it must be durable first.
        // Apache Kafka ignores the marker of an unflushed roll, and accepts every gap in a compacted log.
        let may_leave_gap = base > self.end || self.truncated_end == Some(self.end);
        if may_leave_gap || self.config.compact {
            self.force_flush(now)?;
        }

        self.finish_active()?;
        self.producers.set_end(base);
        self.snapshots.write_snapshot(&self.producers)?;

        // A crash must not lose this segment's files but keep the next segment's. A flush has almost always
        // synced the directory by now.
        if self.segment_needing_dir_sync.is_some() || !self.dir_entries_synced {
            self.sync_dir()?;
        }
        self.remove_resume_point_above(Offset::ZERO)?;

        let segment = match self.create_next_segment(base, now) {
            Ok(segment) => segment,
            Err(error) => {
                self.remove_partial_segment(base)?;
                return Err(error);
            }
        };

        let old = self.active_segment()?.base();
        self.segments.insert(base, Box::new(segment));
        self.segment_needing_dir_sync = Some(base);
        self.tail_cache = Arc::default();

        if empty && let Some(mut old) = self.segments.remove(&old) {
            self.sync_dir()?;
            old.remove()?;
        }
        Ok(())
    }

    fn create_next_segment(&mut self, base: Offset, now: TimestampMs) -> Result<Segment, LogError> {
        if self.recovery_point < self.end {
            self.mark_unflushed_roll(base)?;
        }
        Segment::create(&self.disk, &self.dir, base, &self.config, now)
    }

    /// Like [`Log::flush`], but also syncs files that a concurrent flush has collected. These are already
    /// marked as synced, although that flush may still be running.
    fn force_flush(&mut self, now: TimestampMs) -> Result<(), LogError> {
        let first = self.floor_segment_base(self.recovery_checkpoint()).unwrap_or_default();
        self.segments.range(first..).for_each(|(_, segment)| segment.set_dirty());
        self.flush(now)
    }

    /// Completes the active segment's indexes and the leader epoch checkpoint, because recovery may never
    /// scan this segment again. Syncs the segment if all its records are durable, because later flushes then
    /// skip it.
    fn finish_active(&mut self) -> Result<(), LogError> {
        self.epochs.save()?;

        let flushed = self.recovery_point >= self.end;
        let is_preallocated = self.config.preallocate;
        let active = self.active_segment_mut()?;
        active.finish()?;
        if is_preallocated {
            active.release_unused_space()?;
        }

        let base = active.base();
        if flushed { self.sync_rolled_segment(base) } else { Ok(()) }
    }

    fn remove_partial_segment(&mut self, base: Offset) -> Result<(), LogError> {
        Segment::existing(&self.disk, &self.dir, base, 0, TimestampMs::NONE).remove()?;
        self.remove_obsolete_markers()?;
        self.producers.set_end(self.end);
        self.snapshots.remove(base)
    }
}

/// A deterministic jitter below `bound`, derived from `key`. Keeps logs from doing their periodic work at the
/// same time.
pub(super) fn hashed_jitter(key: impl Hash, bound: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish().checked_rem(bound).unwrap_or_default()
}
