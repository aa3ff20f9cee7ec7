//! Prepends records downloaded from a backup to a log that is already in use.
//!
//! The records are written to a separate log in a subdirectory. Its segments are then moved into the
//! partition directory, newest first, so that a crash leaves no gap. Producer state is not restored from
//! these records, because their sequence numbers are outdated.
//!
//! A download resumes only if its subdirectory has the progress file, which is removed before any segment.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::batch::batches;

use super::flush::sync_if_exists;
use super::{Log, LogOpenOptions};
use crate::checkpoint;
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::empty_batch::empty_batch;
use crate::epochs::EpochStart;
use crate::error::{AppendError, LogError};
use crate::names;
use crate::segment::Segment;
use crate::types::{LeaderEpoch, Offset, TimestampMs};

const DIRECTORY: &str = "restore";
/// The subdirectory for restored segments that await upload to tiered storage.
pub(super) const STAGING_DIRECTORY: &str = "restore-staging";
/// The file that stores the download's end offset and recovery point on one line.
const PROGRESS_FILE: &str = "progress";
/// Writeback is started after this many bytes, so that disk writes overlap with the download.
const WRITE_BACK_BYTES: usize = 4 << 20;

/// A download in progress: the restored records below a log's local start offset.
#[derive(Debug)]
pub struct RestoredPrefix {
    pub(super) log: Log,
    pub(super) end: Offset,
    pub(super) started_at: TimestampMs,
    /// False for segments staged for tiered storage, which need not survive a restart.
    is_durable: bool,
    /// Bytes appended since the last writeback.
    dirty_bytes: usize,
}

/// A complete and durable [`RestoredPrefix`].
#[derive(Debug)]
pub struct SealedPrefix {
    end: Offset,
    epochs: Vec<EpochStart>,
    /// Base offsets and sizes.
    segments: Vec<(Offset, u64)>,
}

/// A handle to the partial download that an earlier broker process may have left on disk.
#[derive(Debug)]
pub struct InterruptedRestore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    config: LogConfig,
    offsets: Range<Offset>,
}

impl InterruptedRestore {
    /// Recovers the download, if there is a usable one. It reads the last segment, and needs no lock.
    ///
    /// # Errors
    /// The disk failed.
    pub fn resume(self, now: TimestampMs) -> Result<Option<RestoredPrefix>, LogError> {
        let Some(recovery_point) = self.recovery_point() else { return Ok(None) };

        let options = LogOpenOptions {
            log_start_offset: self.offsets.start,
            recovery_point,
            ..LogOpenOptions::default()
        };
        let mut log = Log::open(self.dir, self.config, self.disk, options, now)?;
        // The backup still has everything behind a gap.
        log.truncate_to(log.verified_end(), now)?;

        // The previous process's last writes may be only in the page cache.
        let first_unflushed_base = log.floor_segment_base(recovery_point).unwrap_or_default();
        log.segments.range(first_unflushed_base..).for_each(|(_, segment)| segment.set_dirty());

        let has_start = log.start <= self.offsets.start;
        Ok(has_start.then(|| RestoredPrefix::new(log, self.offsets.end, true, now)))
    }

    fn recovery_point(&self) -> Option<Offset> {
        let text = checkpoint::read_text(&*self.disk, &self.dir.join(PROGRESS_FILE)).ok()??;
        let (end, recovery_point) = text.strip_suffix('\n')?.split_once(' ')?;
        recovery_point.parse().ok().map(Offset).filter(|_| end.parse() == Ok(self.offsets.end.0))
    }
}

impl RestoredPrefix {
    pub(super) fn new(log: Log, end: Offset, is_durable: bool, now: TimestampMs) -> Self {
        Self { log, end, started_at: now, is_durable, dirty_bytes: 0 }
    }

    /// The offsets that are still missing.
    #[must_use]
    pub fn remaining(&self) -> Range<Offset> {
        self.log.end..self.end
    }

    /// Appends the batches that overlap the remaining offset range, and skips the others.
    ///
    /// # Errors
    /// A batch is corrupt, or the disk failed.
    pub fn push(&mut self, records: &Bytes) -> Result<(), AppendError> {
        let mut byte_range = 0..0;
        let mut first = None;
        for batch in batches(records) {
            let header = batch.map_err(|reason| AppendError::Corrupt(reason.to_string()))?.header;
            if header.base_offset >= self.end.0 {
                break;
            }
            byte_range.end += header.size_in_bytes();
            if header.next_offset() <= self.log.end.0 {
                byte_range.start = byte_range.end;
            } else {
                first.get_or_insert(Offset(header.base_offset));
            }
        }
        // The log start offset can lie within a batch.
        if let Some(base) = first.filter(|base| *base < self.log.end && self.log.size() == 0) {
            self.log.truncate_fully_and_start_at(base, self.started_at)?;
        }

        let segments = self.log.segment_count();
        self.log.append_as_follower(records.slice(byte_range), self.started_at)?;
        self.log.prune_replicated_txns(self.log.end);
        if !self.is_durable {
            return Ok(());
        }

        if self.log.segment_count() > segments {
            self.log.flush(self.started_at)?;
            self.write_progress(self.log.recovery_checkpoint())?;
        }
        self.dirty_bytes += records.len();
        if self.dirty_bytes >= WRITE_BACK_BYTES {
            self.dirty_bytes = 0;
            self.log.active_segment()?.file()?.start_write_back();
        }
        Ok(())
    }

    /// Writes the progress file. It is synced only after the first segment is complete, when resuming saves
    /// enough work.
    fn write_progress(&self, recovery_point: Offset) -> Result<(), LogError> {
        let disk = &*self.log.disk;
        let path = self.log.dir.join(PROGRESS_FILE);
        let line = format!("{} {recovery_point}\n", self.end);
        if self.log.segment_count() > 1 {
            return checkpoint::replace(disk, &path, line.as_bytes());
        }

        checkpoint::stage(disk, &path, line.as_bytes())?;
        checkpoint::publish(disk, &path)
    }

    /// Makes the files durable. It needs no lock on the log.
    ///
    /// # Errors
    /// The disk failed.
    pub fn seal(mut self) -> Result<SealedPrefix, AppendError> {
        // Compaction may have removed the last offsets. A follower could never fetch up to the end then.
        if self.log.end < self.end {
            let epoch = self.log.leader_epochs().last().map_or(LeaderEpoch(0), |entry| entry.epoch);
            self.push(&empty_batch(self.end.plus(-1)..self.end, epoch, TimestampMs::NONE).into())?;
        }

        let segments =
            self.log.segments.range(..self.end).map(|(base, segment)| (*base, segment.size())).collect();
        let epochs = self.log.leader_epochs().to_vec();
        self.log.close_clean(self.started_at)?;
        Ok(SealedPrefix { end: self.end, epochs, segments })
    }
}

impl Log {
    /// The end of the offset range, beginning at the log start offset, that is served from a backup.
    #[must_use]
    pub fn backup_end(&self) -> Offset {
        match self.config.tiering {
            None => self.local_start,
            Some(_) if self.config.is_downloading_backup => self.local_start.min(self.restored_end),
            Some(_) => Offset::ZERO,
        }
    }

    /// Whether any records are still read from a backup.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.start < self.backup_end()
    }

    /// Whether the records in the backup must be prepended to the local log rather than uploaded to tiered
    /// storage.
    #[must_use]
    pub fn needs_local_restore(&self) -> bool {
        self.is_restoring() && self.config.tiering.is_none()
    }

    /// Returns a handle for resuming a partial download, or `None` if no records are missing. Try it before
    /// [`Log::begin_restore`].
    #[must_use]
    pub fn interrupted_restore(&self) -> Option<InterruptedRestore> {
        self.needs_local_restore().then(|| InterruptedRestore {
            disk: Arc::clone(&self.disk),
            dir: self.dir.join(DIRECTORY),
            config: self.prefix_config(),
            offsets: self.start..self.local_start,
        })
    }

    /// Starts to write the missing records, if there are any. It discards an earlier attempt.
    ///
    /// # Errors
    /// The disk failed. The log itself is unchanged.
    pub fn begin_restore(&self, now: TimestampMs) -> Result<Option<RestoredPrefix>, LogError> {
        self.discard_restore()?;
        if !self.needs_local_restore() {
            return Ok(None);
        }

        let log = self.open_subdirectory(DIRECTORY, self.start, now)?;
        let prefix = RestoredPrefix::new(log, self.local_start, true, now);
        // Use 0 rather than the start offset: the first batch can begin below the start offset, and would
        // then be treated as flushed.
        prefix.write_progress(Offset::ZERO)?;
        Ok(Some(prefix))
    }

    /// Removes the files of an unfinished download.
    ///
    /// # Errors
    /// The disk failed.
    pub fn discard_restore(&self) -> Result<(), LogError> {
        let dir = self.dir.join(DIRECTORY);
        if self.disk.list(&dir).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(());
        }

        // A killed process may have moved a segment out of the subdirectory without a sync.
        self.sync_moves()?;
        self.remove_progress()?;
        self.remove_subdirectory(DIRECTORY)
    }

    /// Prepends the downloaded segments to this log, unless their records were deleted in the meantime.
    ///
    /// # Errors
    /// The disk failed. The log has no gap then, and the rest can be restored again.
    pub fn finish_restore(&mut self, prefix: SealedPrefix, now: TimestampMs) -> Result<(), LogError> {
        self.check_usable()?;
        if !self.needs_local_restore() || self.local_start != prefix.end {
            return self.discard_restore();
        }

        self.remove_progress()?;
        // Producer state must not be replayed from the restored records.
        self.ensure_snapshot(prefix.end, now)?;
        sync_if_exists(&*self.disk, &self.snapshots.path(prefix.end))?;
        self.prepend_epochs(self.generation, &prefix.epochs);
        self.epochs.save()?;

        for (base, _) in &prefix.segments {
            [names::INDEX, names::TIME_INDEX, names::TXN_INDEX]
                .into_iter()
                .try_for_each(|extension| self.move_to_partition_dir(*base, extension))?;
        }
        self.sync_moves()?;

        for (base, size) in prefix.segments.into_iter().rev() {
            self.move_to_partition_dir(base, names::LOG)?;
            self.sync_moves()?;
            self.segments.insert(base, Box::new(Segment::existing(&self.disk, &self.dir, base, size, now)));
            self.local_start = base.max(self.start);
        }
        self.local_start = self.start;
        self.remove_subdirectory(DIRECTORY)
    }

    /// Adjusts the start offsets when opening a log whose offsets from `start` to `end` come from a backup.
    pub(super) fn apply_restored_range(
        &mut self,
        (start, end): (Offset, Offset),
        checkpointed_start: Offset,
    ) {
        // Otherwise DeleteRecords or retention has already deleted the restored range.
        if self.local_start <= end || self.config.tiering.is_some() {
            self.start = start.max(checkpointed_start);
            self.local_start = self.local_start.max(self.start);
        }
    }

    /// A rename between two directories is durable once both are synced.
    fn sync_moves(&self) -> Result<(), LogError> {
        let sync = |dir: &Path| self.disk.sync_dir(dir).map_err(|error| LogError::sync(dir, error));
        sync(&self.dir)?;
        sync(&self.dir.join(DIRECTORY))
    }

    fn move_to_partition_dir(&self, base: Offset, extension: &str) -> Result<(), LogError> {
        let name = names::file_name(base, extension);
        let from = self.dir.join(DIRECTORY).join(&name);
        match self.disk.rename(&from, &self.dir.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound && extension == names::TXN_INDEX => Ok(()),
            moved => moved.map_err(|error| LogError::io("rename", &from, error)),
        }
    }

    /// Disables `compact`, with which recovery would accept a gap that it cannot explain.
    fn prefix_config(&self) -> LogConfig {
        LogConfig { preallocate: false, compact: false, tiering: None, ..self.config().clone() }
    }

    pub(super) fn open_subdirectory(
        &self,
        name: &str,
        start: Offset,
        now: TimestampMs,
    ) -> Result<Self, LogError> {
        let options = LogOpenOptions { log_start_offset: start, ..LogOpenOptions::default() };
        Self::open(self.dir.join(name), self.prefix_config(), Arc::clone(&self.disk), options, now)
    }

    /// `names` are the entries of the log's directory.
    pub(super) fn remove_unused_downloads(&self, names: &[String]) -> Result<(), LogError> {
        names.iter().try_for_each(|name| match name.as_str() {
            DIRECTORY if !self.needs_local_restore() => self.discard_restore(),
            STAGING_DIRECTORY => self.remove_subdirectory(name),
            _ => Ok(()),
        })
    }

    fn remove_progress(&self) -> Result<(), LogError> {
        let dir = self.dir.join(DIRECTORY);
        let path = dir.join(PROGRESS_FILE);
        if self.disk.len(&path).map_err(|error| LogError::io("stat", &path, error))?.is_none() {
            return Ok(());
        }

        self.disk.remove_file(&path).map_err(|error| LogError::io("remove", &path, error))?;
        self.disk.sync_dir(&dir).map_err(|error| LogError::sync(&dir, error))
    }

    pub(super) fn remove_subdirectory(&self, name: &str) -> Result<(), LogError> {
        let dir = self.dir.join(name);
        match self.disk.remove_dir_all(&dir) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(LogError::io("remove", &dir, error)),
            _ => Ok(()),
        }
    }
}
