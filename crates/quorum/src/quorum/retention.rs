//! Writes snapshots when they are due, and removes old ones with the log that they cover.

use ottla_log::{Offset, TimestampMs};

use super::{Now, Quorum, QuorumError};
use crate::file;
use crate::snapshot::{self, SnapshotId};

impl Quorum {
    /// Writes a snapshot if enough bytes or time have accumulated since the last one. Returns its ID.
    ///
    /// # Errors
    /// The snapshot cannot be written. The log is unaffected, and the next call retries.
    pub fn maybe_snapshot(&mut self, now: Now) -> Result<Option<SnapshotId>, QuorumError> {
        let size_reached = self.bytes_since_snapshot >= self.config.snapshot_bytes;
        let interval = self.config.snapshot_interval_ms;
        let since = *self.no_snapshot_since_ms.get_or_insert(now.monotonic);
        let interval_elapsed = interval > 0 && now.monotonic.saturating_sub(since) >= interval;
        if self.bytes_since_snapshot == 0 || !(size_reached || interval_elapsed) {
            return Ok(None);
        }

        self.snapshot(now.wall)
    }

    /// Writes a snapshot of the committed image, if there is not one already.
    ///
    /// # Errors
    /// See [`Quorum::maybe_snapshot`].
    pub fn snapshot(&mut self, now: i64) -> Result<Option<SnapshotId>, QuorumError> {
        let image = self.committed.image();
        let end_offset = image.offset() + 1;
        if self.snapshots.last().is_some_and(|newest| newest.end_offset >= end_offset) {
            return Ok(None);
        }

        let id = snapshot::write(&*self.disk, &self.dir, image, self.committed.voters(), now)?;
        self.snapshots.insert(id);
        self.bytes_since_snapshot = 0;
        self.no_snapshot_since_ms = None;
        Ok(Some(id))
    }

    /// Deletes the oldest snapshot, and the log up to the next snapshot, until the size and age limits are
    /// met. Always keeps the latest snapshot. Returns the number of deleted snapshots.
    ///
    /// # Errors
    /// An I/O operation fails. Earlier deletions are not undone.
    pub fn apply_retention(&mut self, now: Now) -> Result<usize, QuorumError> {
        let mut removed = 0;
        while let Some((oldest, next)) = self.oldest_two() {
            if !self.exceeds_retention(oldest, now.wall)? {
                break;
            }
            self.remove_before(oldest, next, now.wall)?;
            removed += 1;
        }

        self.log.purge(now.monotonic)?;
        Ok(removed)
    }

    fn oldest_two(&self) -> Option<(SnapshotId, SnapshotId)> {
        let mut ids = self.snapshots.iter().copied();
        ids.next().zip(ids.next())
    }

    fn exceeds_retention(&self, oldest: SnapshotId, now: i64) -> Result<bool, QuorumError> {
        let io = |cause| QuorumError::Io { path: self.snapshot_path(oldest), cause };
        let retention_ms = self.config.retention_ms;
        if retention_ms >= 0 {
            let modified_ms = self.disk.modified_ms(&self.snapshot_path(oldest)).map_err(io)?;
            if now.saturating_sub(modified_ms) > retention_ms {
                return Ok(true);
            }
        }

        let Ok(limit) = u64::try_from(self.config.retention_bytes) else { return Ok(false) };
        let mut size = self.log.size();
        for id in &self.snapshots {
            size += self.disk.len(&self.snapshot_path(*id)).map_err(io)?.unwrap_or(0);
        }
        Ok(size > limit)
    }

    /// Advances the log start offset before deleting the snapshot, so that the log always starts at the end
    /// offset of an existing snapshot.
    fn remove_before(&mut self, oldest: SnapshotId, next: SnapshotId, now: i64) -> Result<(), QuorumError> {
        let path = self.snapshot_path(oldest);
        self.log.advance_start_offset(Offset(next.end_offset))?;
        self.log.apply_retention(TimestampMs(now), Offset(next.end_offset))?;

        let io = |cause| QuorumError::Io { path: path.clone(), cause };
        self.disk.remove_file(&path).map_err(io)?;
        file::sync_parent(&*self.disk, &path).map_err(io)?;
        self.snapshots.remove(&oldest);
        Ok(())
    }
}
