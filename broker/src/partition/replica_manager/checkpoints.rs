//! Writes each log directory's checkpoint files: recovery points, log start offsets, high watermarks and
//! cleaner offsets.
//!
//! No checkpoint may be beyond the end of its log. After a truncation, or a recovery that shortens the log,
//! such checkpoints are rewritten before the next append. Otherwise the next startup would treat new records
//! as flushed, committed, deleted or clean.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_log::{LogError, LogView, Offset};
use parking_lot::{Mutex, MutexGuard};
use tracing::{error, warn};

use super::ReplicaManager;
use super::alter_log_dirs::Move;
use crate::partition::directory::checkpoints::{Checkpoint, Checkpoints};
use crate::partition::{LogDirectory, Partition, TopicPartition};

/// The checkpoints of all directories.
#[derive(Debug)]
pub(super) struct CheckpointFiles {
    directories: Vec<DirectoryFiles>,
    /// The logs are being closed, so only the shutdown code can checkpoint their final offsets.
    pub(super) is_closing: AtomicBool,
}

#[derive(Debug)]
struct DirectoryFiles {
    directory: Arc<LogDirectory>,
    /// This lock is held for as long as the disk stalls.
    files: Mutex<Checkpoints>,
    /// The files could not be rewritten after a truncation.
    needs_truncation_retry: AtomicBool,
    are_high_watermarks_due: AtomicBool,
}

impl CheckpointFiles {
    pub(super) fn new(files: Vec<(Arc<LogDirectory>, Checkpoints)>) -> Self {
        let directories = files.into_iter().map(|(directory, files)| DirectoryFiles {
            directory,
            files: Mutex::new(files),
            needs_truncation_retry: AtomicBool::new(false),
            are_high_watermarks_due: AtomicBool::new(false),
        });
        Self { directories: directories.collect(), is_closing: AtomicBool::new(false) }
    }

    /// Locks the files of a directory. One that was offline at the start may have none.
    pub(super) fn lock(&self, directory: &LogDirectory) -> Option<MutexGuard<'_, Checkpoints>> {
        self.of(directory).map(|entry| entry.files.lock())
    }

    fn of(&self, directory: &LogDirectory) -> Option<&DirectoryFiles> {
        self.directories.iter().find(|entry| std::ptr::eq(Arc::as_ptr(&entry.directory), directory))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckpointKind {
    RecoveryPoint,
    LogStart,
    HighWatermark,
    Cleaner,
}

impl CheckpointKind {
    const ALL: [Self; 4] = [Self::RecoveryPoint, Self::LogStart, Self::HighWatermark, Self::Cleaner];

    fn offset_of(self, partition: &Partition) -> Option<Offset> {
        match self {
            Self::RecoveryPoint => partition.inspect(LogView::recovery_checkpoint),
            // A start offset of 0 is the default and needs no entry.
            Self::LogStart => Some(partition.log_start_offset()).filter(|offset| *offset > Offset::ZERO),
            Self::HighWatermark => Some(partition.high_watermark()),
            Self::Cleaner => partition.cleaned_up_to(),
        }
    }

    /// The offset to checkpoint for a future replica. It uses the original's log start offset, which clients
    /// may have seen.
    fn offset_of_future_replica(self, moving: &Move) -> Option<Offset> {
        match self {
            Self::RecoveryPoint => Some(moving.recovery_point()),
            Self::LogStart => self.offset_of(moving.partition()),
            Self::HighWatermark => Some(moving.high_watermark()),
            Self::Cleaner => None,
        }
    }

    fn file(self, checkpoints: &mut Checkpoints) -> &mut Checkpoint {
        match self {
            Self::RecoveryPoint => &mut checkpoints.recovery_point,
            Self::LogStart => &mut checkpoints.log_start,
            Self::HighWatermark => &mut checkpoints.high_watermark,
            Self::Cleaner => &mut checkpoints.cleaner,
        }
    }
}

impl ReplicaManager {
    /// Writes the log start offsets of these partitions now, and returns whether that worked.
    pub fn checkpoint_log_starts(&self, partitions: &[Arc<Partition>]) -> bool {
        // Read the moves first, as in `checkpoint_in`.
        let moves = self.moves.all();
        let mut directories: Vec<_> = partitions.iter().map(|partition| partition.directory()).collect();
        let moving = moves
            .iter()
            .filter(|moving| partitions.iter().any(|partition| Arc::ptr_eq(partition, moving.partition())));
        directories.extend(moving.map(|moving| Arc::clone(moving.target())));

        let mut affected = self
            .directories
            .iter()
            .filter(|directory| directories.iter().any(|other| Arc::ptr_eq(other, directory)));
        affected.all(|directory| self.checkpoint_in(directory, CheckpointKind::LogStart).is_ok())
    }

    /// Checkpoints the offsets of restored partitions, which the metadata drops once their download ends.
    ///
    /// # Errors
    /// A disk failed.
    pub fn checkpoint_restored(&self, partitions: &[Arc<Partition>]) -> Result<(), LogError> {
        let mut affected = self
            .directories
            .iter()
            .filter(|directory| partitions.iter().any(|partition| partition.is_stored_in(directory)));
        affected.try_for_each(|directory| {
            self.checkpoint_in(directory, CheckpointKind::RecoveryPoint)
                .and(self.checkpoint_in(directory, CheckpointKind::LogStart))
        })
    }

    /// Checkpoints a tiered log's start offset once it has passed the remote records. The segments below it
    /// may not be uploaded, so an older start offset after a crash would expose a gap.
    pub(super) fn persist_tiered_start(&self, partition: &Arc<Partition>) -> bool {
        let is_needed = partition.is_tiered() == Some(true)
            && partition.log_start_offset() >= partition.local_start_offset()
            && self.checkpoint_exceeds_log(CheckpointKind::LogStart, partition);
        !is_needed || self.checkpoint_log_starts(std::slice::from_ref(partition))
    }

    /// Checkpoints the offsets that truncations have lowered, which unblocks appends to those logs. Returns
    /// whether that succeeded.
    pub fn checkpoint_truncations(&self) -> bool {
        self.checkpoint_truncations_of(self.all())
    }

    /// Like [`Self::checkpoint_truncations`], but waits only for the disks of these partitions.
    pub fn checkpoint_truncations_of(&self, partitions: impl IntoIterator<Item = Arc<Partition>>) -> bool {
        let pending = |partition: Arc<Partition>| {
            partition.uncheckpointed_truncations().map(|count| (partition, count))
        };
        let truncated: Vec<_> = partitions.into_iter().filter_map(pending).collect();

        // A truncation is counted before its view is published. It holds the log's lock until then.
        for (partition, _) in &truncated {
            partition.read_log(|_| ());
        }

        let mut succeeded = true;
        for DirectoryFiles { directory, needs_truncation_retry, .. } in &self.checkpoints.directories {
            let in_directory: Vec<_> =
                truncated.iter().filter(|(partition, _)| partition.is_stored_in(directory)).collect();
            let is_outdated = |kind: &CheckpointKind| {
                in_directory.iter().any(|(partition, _)| self.checkpoint_exceeds_log(*kind, partition))
            };
            let mut outdated = CheckpointKind::ALL.into_iter().filter(is_outdated);

            if outdated.all(|kind| self.checkpoint_in(directory, kind).is_ok()) {
                for (partition, count) in in_directory.iter() {
                    partition.mark_truncations_checkpointed(*count);
                }
            } else {
                needs_truncation_retry.store(true, Ordering::Release);
                succeeded = false;
            }
        }

        succeeded
    }

    /// Retries a failed checkpoint of truncations. The affected leaders cannot append until it succeeds.
    pub(super) fn retry_truncation_checkpoints(&self, directory: &LogDirectory) {
        if self
            .checkpoints
            .of(directory)
            .is_some_and(|files| files.needs_truncation_retry.swap(false, Ordering::AcqRel))
        {
            self.checkpoint_truncations_of(self.hosted_in(directory));
        }
    }

    /// Treats each log that recovery has ended below its checkpointed offsets as truncated.
    pub(super) fn checkpoint_recovered_logs(&self) {
        let all = self.all();
        let is_truncated = |partition: &&Arc<Partition>| {
            CheckpointKind::ALL.into_iter().any(|kind| self.checkpoint_exceeds_log(kind, partition))
        };
        let truncated: Vec<_> = all.iter().filter(is_truncated).collect();

        if !truncated.is_empty() {
            for partition in truncated.iter() {
                partition.record_recovery_truncation();
            }
            self.checkpoint_truncations();
        }
    }

    /// Whether the checkpoint on disk claims records that the partition's log does not have.
    fn checkpoint_exceeds_log(&self, kind: CheckpointKind, partition: &Partition) -> bool {
        let files = self.checkpoints.lock(&partition.directory());
        files.is_some_and(|mut files| {
            let checkpointed = kind.file(&mut files).get(partition.name());
            let actual = kind.offset_of(partition);
            // In a tiered log, a lower checkpointed start offset would imply that those remote records exist.
            checkpointed > actual
                || (kind == CheckpointKind::LogStart
                    && checkpointed < actual
                    && partition.is_tiered() == Some(true))
        })
    }

    /// Checkpoints the cleaner offsets. A failure only causes extra cleaning after a restart.
    pub fn checkpoint_cleaning(&self, directory: &LogDirectory) {
        drop(self.checkpoint_in(directory, CheckpointKind::Cleaner));
    }

    /// Writes a directory's high watermarks, unless none on the broker has changed.
    pub(in crate::partition) fn checkpoint_high_watermarks(&self, directory: &LogDirectory) {
        if self.context.due_work.take_high_watermarks_dirty() {
            for files in &self.checkpoints.directories {
                files.are_high_watermarks_due.store(true, Ordering::SeqCst);
            }
        }

        let Some(files) = self.checkpoints.of(directory) else { return };
        // Future replicas do not set the dirty flag, so always write during a move.
        let is_moving = !self.moves.all().is_empty();
        if files.are_high_watermarks_due.swap(false, Ordering::SeqCst) || is_moving {
            let has_failed = self.checkpoint_in(directory, CheckpointKind::HighWatermark).is_err();
            files.are_high_watermarks_due.fetch_or(has_failed || is_moving, Ordering::SeqCst);
        }
    }

    /// Writes all checkpoints now.
    #[cfg(test)]
    pub(crate) fn checkpoint_all(&self) -> Result<(), LogError> {
        let write = |kind| self.directories.iter().map(move |directory| self.checkpoint_in(directory, kind));
        let written: Vec<_> = CheckpointKind::ALL.into_iter().flat_map(write).collect();
        written.into_iter().collect()
    }

    /// Writes one of the files in one directory, unless that is offline.
    pub(super) fn checkpoint_in(
        &self,
        directory: &LogDirectory,
        kind: CheckpointKind,
    ) -> Result<(), LogError> {
        if directory.is_offline() {
            return Ok(());
        }
        let Some(mut files) = self.checkpoints.lock(directory) else { return Ok(()) };

        // Read the moves first, so that a partition whose move ends concurrently is checkpointed in both
        // directories rather than in neither.
        let moves = self.moves.all();
        let hosted = self.hosted_in(directory);
        let future_offsets =
            moves.iter().filter(|moving| std::ptr::eq(Arc::as_ptr(moving.target()), directory));
        let future_offsets = future_offsets
            .filter_map(|moving| Some((moving.partition(), kind.offset_of_future_replica(moving)?)));
        let current_offsets =
            hosted.iter().filter_map(|partition| Some((partition, kind.offset_of(partition)?)));
        let offsets = future_offsets.chain(current_offsets).map(|(partition, offset)| {
            let name = partition.name();
            ((name.topic.to_string(), name.partition), offset)
        });
        let offsets: BTreeMap<_, _> = offsets.collect();

        if self.checkpoints.is_closing.load(Ordering::SeqCst)
            && matches!(kind, CheckpointKind::RecoveryPoint | CheckpointKind::Cleaner)
        {
            let source = std::io::Error::other("the broker is shutting down");
            return Err(LogError::Io { action: "checkpoint", path: directory.path().to_owned(), source });
        }

        kind.file(&mut files).write(offsets).inspect_err(|error| {
            warn!(
                directory = %directory.path().display(), ?kind, %error,
                "failed to write checkpoint file; check the disk's health and free space"
            );
        })
    }

    /// Removes the checkpoint entries of an older topic's partition before one with the same name is created.
    /// Otherwise the old log start offset would hide the new records after a crash. Returns false if the
    /// checkpoints cannot be written now.
    pub(super) fn remove_stale_checkpoints(
        &self,
        directory: &Arc<LogDirectory>,
        name: &TopicPartition,
    ) -> bool {
        let has_entry =
            || self.checkpoints.lock(directory).is_some_and(|files| files.has_nonzero_offset(name));
        if !has_entry() {
            return true;
        }

        if let Some(mut files) = self.checkpoints.lock(directory) {
            files.unpin(name);
        }

        let result: Result<(), _> =
            CheckpointKind::ALL.map(|kind| self.checkpoint_in(directory, kind)).into_iter().collect();
        if !has_entry() {
            return true;
        }

        match result {
            Err(error) if error.is_no_space() => {
                error!(partition = %name, %error, "failed to create partition: the disk is full. \
                     Free space or expand the disk (see docs/operations/disks.md)");
                self.space_shortage.record_missing();
            }
            _ => directory.take_offline(&format!(
                "failed to replace the checkpoints of a previous partition named {name}"
            )),
        }
        false
    }
}
