//! Makes appended batches durable. A failed fsync is never retried, and poisons the log.

use super::Log;
use super::resume::PendingResumePoint;
use crate::checkpoint::PartitionMetadata;
#[cfg(doc)]
use crate::disk::DiskTree;
use crate::disk::{Disk, OpenMode};
use crate::error::LogError;
use crate::names;
use crate::segment::DirtyFile;
use crate::types::{Offset, TimestampMs};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The files to sync to make the log durable up to an offset. [`PendingFlush::run`] needs no lock on the log.
#[derive(Debug)]
#[must_use = "run it and hand the result to `Log::complete_flush`"]
pub struct PendingFlush {
    files: Vec<DirtyFile>,
    snapshots: Vec<PathBuf>,
    dir_entries: Option<UnsyncedDirEntries>,
    segment_needing_dir_sync: Option<Offset>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    up_to: Offset,
    first_unindexed_segment: Option<Offset>,
    truncations: u64,
    resume_point: Option<Box<PendingResumePoint>>,
}

/// The directory entries that must be durable for the log to survive a power loss: the partition directory,
/// its initial files, and `partition.metadata`.
#[derive(Debug)]
pub struct UnsyncedDirEntries {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl UnsyncedDirEntries {
    /// Syncs the entries. Needs no lock on the log.
    ///
    /// # Errors
    /// When fsync fails.
    pub fn sync(&self) -> Result<(), LogError> {
        sync_if_exists(&*self.disk, &self.dir.join(PartitionMetadata::FILE))?;
        sync_dir(&*self.disk, &self.dir)?;
        match self.dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            Some(parent) => sync_dir(&*self.disk, parent),
            None => Ok(()),
        }
    }
}

impl PendingFlush {
    /// Syncs the files.
    ///
    /// # Errors
    /// When fsync fails. Pass the error to [`Log::complete_flush`], and do not retry.
    pub fn run(&self) -> Result<(), LogError> {
        for (path, file) in &self.files {
            file.sync().map_err(|e| LogError::sync(path, e))?;
        }
        // A snapshot may have been deleted with its segment meanwhile.
        self.snapshots.iter().try_for_each(|path| sync_if_exists(&*self.disk, path))?;
        if let Some(pending) = &self.resume_point {
            pending.stage(&*self.disk, &self.dir)?;
        }

        match &self.dir_entries {
            Some(entries) => entries.sync(),
            None if self.needs_dir_sync() => sync_dir(&*self.disk, &self.dir),
            None => Ok(()),
        }
    }

    pub(super) fn with_resume_point(self, pending: PendingResumePoint) -> Self {
        Self { resume_point: Some(Box::new(pending)), ..self }
    }

    fn needs_dir_sync(&self) -> bool {
        !self.snapshots.is_empty()
            || self.segment_needing_dir_sync.is_some()
            || self.files.iter().any(is_txn_index)
    }

    /// Offset up to which the log is durable once this has run.
    #[must_use]
    pub fn up_to(&self) -> Offset {
        self.up_to
    }
}

/// A transaction index is created on the first abort, after the segment's other files, so it may need its own
/// directory sync.
fn is_txn_index((path, _): &DirtyFile) -> bool {
    path.extension().is_some_and(|extension| extension == names::TXN_INDEX)
}

pub(super) fn sync_if_exists(disk: &dyn Disk, path: &Path) -> Result<(), LogError> {
    let Ok(file) = disk.open(path, OpenMode::Read) else { return Ok(()) };
    file.sync().map_err(|e| LogError::sync(path, e))
}

fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    disk.sync_dir(dir).map_err(|e| LogError::sync(dir, e))
}

impl Log {
    /// The directory entries that the log needs to survive a power loss, or `None` if they are durable. The
    /// first flush syncs them if the caller does not.
    #[must_use]
    pub fn unsynced_dir_entries(&self) -> Option<UnsyncedDirEntries> {
        (!self.dir_entries_synced)
            .then(|| UnsyncedDirEntries { disk: Arc::clone(&self.disk), dir: self.dir.clone() })
    }

    /// Records that the caller has synced the log's directory entries.
    pub fn mark_dir_entries_synced(&mut self) {
        self.dir_entries_synced = true;
    }

    /// Whether `flush.messages`, `flush.ms` or `ottla.log.flush.bytes` is reached, or a rolled segment is not
    /// durable yet.
    #[must_use]
    pub fn should_flush(&self, now: TimestampMs) -> bool {
        let unflushed = self.end.0 - self.recovery_point.0;
        // The last flush lies in the future after the wall clock has stepped back.
        let elapsed_ms = now.0.saturating_sub(self.last_flush.0).saturating_abs();
        unflushed > 0
            && (unflushed >= self.config.flush_messages
                || self.unflushed_bytes >= self.config.flush_bytes
                || elapsed_ms >= self.config.flush_ms
                || self.segments.last_key_value().is_some_and(|(active, _)| self.recovery_point < *active))
    }

    /// Makes everything appended durable and moves the recovery point to the log's end.
    ///
    /// # Errors
    /// After a failed fsync the log is poisoned.
    pub fn flush(&mut self, now: TimestampMs) -> Result<(), LogError> {
        let flush = self.prepare_flush()?;
        let result = flush.run();
        self.complete_flush(&flush, result, now)
    }

    /// Collects the files to sync. The caller runs the flush, with or without the log's lock, and passes the
    /// result to [`Log::complete_flush`]. It must do so before preparing another flush, which would omit the
    /// files that this one collected.
    ///
    /// # Errors
    /// When buffered index entries cannot be written.
    pub fn prepare_flush(&mut self) -> Result<PendingFlush, LogError> {
        self.check_usable()?;
        let flush = self.collect_dirty_files();
        self.poison_on_error(flush)
    }

    /// Skips the active segment's indexes. They are synced when the segment rolls. Until then, recovery
    /// rebuilds them from the resume point, a recovery checkpoint within the active segment.
    fn collect_dirty_files(&mut self) -> Result<PendingFlush, LogError> {
        let first = self.floor_segment_base(self.recovery_checkpoint()).unwrap_or_default();
        let active = self.active_segment()?.base();
        self.unflushed_bytes = 0;

        let mut files = Vec::new();
        let mut first_unindexed_segment = None;
        for (base, segment) in self.segments.for_flush(first) {
            if *base == active {
                files.extend(segment.take_dirty_log()?);
            } else {
                files.append(&mut segment.take_dirty()?);
                if segment.has_unwritten_indexes() {
                    first_unindexed_segment.get_or_insert(*base);
                }
            }
        }

        Ok(PendingFlush {
            files,
            snapshots: self.snapshots.take_unsynced(),
            dir_entries: self.unsynced_dir_entries(),
            segment_needing_dir_sync: self.segment_needing_dir_sync,
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            up_to: self.end,
            first_unindexed_segment,
            truncations: self.truncations,
            resume_point: None,
        })
    }

    /// Applies the result of a flush: advances the recovery point, or poisons the log.
    ///
    /// # Errors
    /// Returns the flush's error.
    pub fn complete_flush(
        &mut self,
        flush: &PendingFlush,
        result: Result<(), LogError>,
        now: TimestampMs,
    ) -> Result<(), LogError> {
        if let Err(error) = &result {
            // Even a full disk is fatal here, because the kernel may have dropped the dirty pages.
            self.poisoned.get_or_insert(error.to_string());
            return result;
        }

        self.dir_entries_synced |= flush.dir_entries.is_some();
        if flush.truncations == self.truncations {
            if self.segment_needing_dir_sync == flush.segment_needing_dir_sync {
                self.segment_needing_dir_sync = None;
            }
            self.sync_rolled_segments_below(flush.up_to)?;
            self.first_unindexed_segment = flush.first_unindexed_segment;
            self.recovery_point = self.recovery_point.max(flush.up_to);
            self.last_flush = now;

            let removed = self.remove_obsolete_markers();
            self.poison_on_error(removed)?;
            if let Some(pending) = &flush.resume_point {
                self.publish_resume_point(pending);
            }
        }
        Ok(())
    }

    /// Syncs segments that rolled while a flush was running. Once the recovery point passes them, later
    /// flushes skip them and recovery does not rebuild their indexes.
    fn sync_rolled_segments_below(&mut self, end: Offset) -> Result<(), LogError> {
        let first = self.floor_segment_base(self.recovery_point).unwrap_or_default();
        let last = self.floor_segment_base(end).unwrap_or_default();
        if last <= first {
            return Ok(());
        }

        let bases: Vec<_> = self.segments.range(first..last).map(|(base, _)| *base).collect();
        let synced = bases.into_iter().try_for_each(|base| self.sync_rolled_segment(base));
        self.poison_on_error(synced)
    }

    /// Syncs a rolled segment and its directory entries, because recovery may never scan it again.
    pub(super) fn sync_rolled_segment(&mut self, base: Offset) -> Result<(), LogError> {
        let Some(segment) = self.segments.get_mut(&base) else { return Ok(()) };
        let needs_dir_sync = segment.txn_index().is_dirty();
        segment.sync()?;
        if needs_dir_sync { self.sync_dir() } else { Ok(()) }
    }

    /// Makes everything durable, writes a producer snapshot and closes all files.
    ///
    /// # Errors
    /// When a write fails. The shutdown is then unclean.
    pub fn close_clean(mut self, now: TimestampMs) -> Result<(), LogError> {
        self.write_buffered()?;
        self.epochs.save()?;
        self.active_segment_mut()?.sync()?;
        self.flush(now)
    }

    /// Like [`Log::close_clean`], but without syncing, so that many logs can be closed together. The caller
    /// then runs [`DiskTree::sync`] once, and [`Log::finish_close`] on each log. If any of these calls
    /// returns `true`, it syncs once more.
    ///
    /// # Errors
    /// See [`Log::close_clean`].
    pub fn stage_close(&mut self) -> Result<(), LogError> {
        self.write_buffered()?;
        self.epochs.stage()
    }

    /// Renames the file staged by [`Log::stage_close`] into place. Returns whether there was one.
    ///
    /// # Errors
    /// When a file cannot be renamed.
    pub fn finish_close(mut self) -> Result<bool, LogError> {
        self.recovery_point = self.end;
        self.remove_obsolete_markers()?;
        self.epochs.publish()
    }

    /// Whether closing the log requires a sync.
    #[must_use]
    pub fn is_unsynced(&self) -> bool {
        self.end > self.recovery_point || self.segments.values().any(|segment| segment.is_dirty())
    }

    /// Writes the gap markers, the in-memory producer state and the buffered index entries.
    fn write_buffered(&mut self) -> Result<(), LogError> {
        self.check_usable()?;
        self.settle_gap_markers()?;

        self.producers.set_end(self.end);
        self.snapshots.write_snapshot(&self.producers)?;
        self.epochs.truncate_from_end(self.end);

        for segment in self.segments.values_mut().rev().skip(1) {
            segment.write_buffered_indexes()?;
        }
        self.active_segment_mut()?.finish()
    }
}
