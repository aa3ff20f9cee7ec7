//! Replaces a log with its copy in another log directory (KIP-113): compares the two, transfers the state
//! that is not in the batches, and renames the directory.

use super::Log;
use crate::error::LogError;
use crate::types::{Offset, TimestampMs};
use std::path::{Path, PathBuf};

impl Log {
    /// Renames the log's directory within its parent. The log stays usable. The rename is durable once the
    /// caller has synced the parent.
    ///
    /// # Errors
    /// When the directory cannot be renamed. The log is then unchanged.
    pub fn rename(&mut self, to: &Path) -> Result<(), LogError> {
        self.segments.values_mut().for_each(|segment| segment.invalidate_snapshots());
        self.disk.rename(&self.dir, to).map_err(|e| LogError::io("rename", &self.dir, e))?;

        self.segments.values_mut().for_each(|segment| segment.set_dir(to));
        self.epochs.set_dir(to);
        self.snapshots.set_dir(to);
        self.pending_deletions.set_dir(to);
        self.dir = PathBuf::from(to);
        Ok(())
    }

    /// The offset up to which this copy and `other` have the same records. They are compared by leader
    /// epochs, as a follower compares itself with its leader (KIP-101).
    #[must_use]
    pub fn common_end(&self, other: &Self) -> Offset {
        let mut end = self.end.min(other.end);
        for entry in self.epochs.entries().iter().rev() {
            if entry.start >= end {
                continue;
            }
            match other.epochs.end_of(entry.epoch, other.end) {
                Some((epoch, other_end)) if epoch == entry.epoch => return end.min(other_end),
                _ => end = entry.start,
            }
        }
        end
    }

    /// The offset to which this copy must be truncated or reset to match `original`, or `None` if it matches.
    /// Records from `below` or an unverified gap on count as diverged regardless of their epochs.
    #[must_use]
    pub fn diverging_offset(&self, original: &Self, below: Offset) -> Option<Offset> {
        if self.end < original.local_start {
            return Some(original.local_start);
        }
        Some(self.common_end(original).min(below).min(self.verified_end())).filter(|end| *end < self.end)
    }

    /// Truncates the log to `offset`. A log that ends below it is reset to an empty log at `offset`. The
    /// caller must checkpoint the recovery point before the next append.
    ///
    /// # Errors
    /// I/O errors poison the log.
    pub fn truncate_or_reset_to(&mut self, offset: Offset, now: TimestampMs) -> Result<(), LogError> {
        if offset > self.end {
            self.truncate_fully_and_start_at(offset, now)
        } else {
            self.truncate_to(offset, now)
        }
    }

    /// Copies from `original` the state that is not in the batches: producers whose batches were deleted,
    /// epochs without batches, the log start offset and the configuration. This copy must have every record
    /// of `original`.
    ///
    /// # Errors
    /// [`LogError::OutOfBounds`] if the log end offsets differ. Nothing is changed in that case.
    pub fn inherit_state_from(&mut self, original: &Self) -> Result<(), LogError> {
        self.check_usable()?;
        if self.end != original.end {
            return Err(LogError::OutOfBounds { offset: original.end, start: self.start, end: self.end });
        }

        self.update_config(original.config().clone());
        (self.generation, self.uploaded_end) = (original.generation + 1, Offset::ZERO);
        self.producers = original.producers.clone();
        self.epochs.copy_from(&original.epochs);
        self.advance_start_offset(original.start)?;
        self.last_flush = self.last_flush.max(original.last_flush);
        Ok(())
    }
}
