//! Writes each log directory's checkpoint files: recovery points, log start offsets, high watermarks and
//! cleaner offsets.
//!
//! No checkpoint may be beyond the end of its log. After a truncation, or a recovery that shortens the log,
//! such checkpoints are rewritten before the next append. Otherwise the next startup would treat new records
//! as flushed, committed, deleted or clean.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_log::{LogError, Offset};
use parking_lot::{Mutex, MutexGuard};
use tracing::{error, warn};

use super::ReplicaManager;
use super::alter_log_dirs::Move;
use crate::partition::directory::checkpoints::{Checkpoint, Checkpoints};
use crate::partition::{LogDirectory, Partition, TopicPartition};

/// The checkpoints of all directories.
#[derive(Debug)]
pub(super) struct CheckpointFiles {
    files: Mutex<Vec<(Arc<LogDirectory>, Checkpoints)>>,
    /// Some of them say more than the logs have, and could not be written.
    are_outdated: AtomicBool,
}

impl CheckpointFiles {
    pub(super) fn new(files: Vec<(Arc<LogDirectory>, Checkpoints)>) -> Self {
        Self { files: Mutex::new(files), are_outdated: AtomicBool::new(false) }
    }

    /// The files of each directory, for whoever writes them.
    pub(super) fn lock(&self) -> MutexGuard<'_, Vec<(Arc<LogDirectory>, Checkpoints)>> {
        self.files.lock()
    }
}

/// The checkpoint files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    RecoveryPoint,
    LogStart,
    HighWatermark,
    Cleaner,
}

impl Kind {
    const ALL: [Self; 4] = [Self::RecoveryPoint, Self::LogStart, Self::HighWatermark, Self::Cleaner];

    fn of(self, partition: &Partition) -> Option<Offset> {
        match self {
            Self::RecoveryPoint => partition.look(|log| log.recovery_checkpoint()),
            // Only a start that does not follow from the first segment needs to be written down.
            Self::LogStart => Some(partition.log_start_offset()).filter(|offset| *offset > Offset::ZERO),
            Self::HighWatermark => Some(partition.high_watermark()),
            Self::Cleaner => partition.cleaned_up_to(),
        }
    }

    /// The same of a copy that is being filled. Its log start is the original's, which clients may have been
    /// told.
    fn of_copy(self, moving: &Move) -> Option<Offset> {
        match self {
            Self::RecoveryPoint => Some(moving.recovery_point()),
            Self::LogStart => self.of(moving.partition()),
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
    /// Writes the log starts down now; whether every directory in good health took them.
    pub fn checkpoint_log_starts(&self) -> bool {
        self.checkpoint(Kind::LogStart).is_ok()
    }

    /// Writes down what cuts have lowered, so that records can be appended again to these logs; whether it
    /// worked.
    pub fn note_cuts(&self) -> bool {
        let unnoted = |partition: Arc<Partition>| partition.unnoted_cuts().map(|cuts| (partition, cuts));
        let cut: Vec<_> = self.all().into_iter().filter_map(unnoted).collect();
        if cut.is_empty() {
            return true;
        }
        let logs = || cut.iter().map(|(partition, _)| &**partition);
        let mut noted = Kind::ALL.into_iter().filter(|kind| self.tells_too_much(*kind, logs()));
        let noted = noted.try_for_each(|kind| self.checkpoint(kind)).is_ok();
        if noted {
            cut.iter().for_each(|(partition, cuts)| partition.cuts_are_noted(*cuts));
        }
        self.checkpoints.are_outdated.store(!noted, Ordering::Release);
        noted
    }

    /// Does that again if it did not work before: leaders of these partitions cannot append until then.
    pub(super) fn note_cuts_again(&self) {
        if self.checkpoints.are_outdated.load(Ordering::Acquire) {
            self.note_cuts();
        }
    }

    /// If a recovery has ended a log before what is noted of it, that counts as a cut.
    pub(super) fn note_recoveries(&self) {
        let all = self.all();
        let is_cut = |partition: &&Arc<Partition>| {
            Kind::ALL.into_iter().any(|kind| self.tells_too_much(kind, std::iter::once(&***partition)))
        };
        let cut: Vec<_> = all.iter().filter(is_cut).collect();
        if !cut.is_empty() {
            cut.iter().for_each(|partition| partition.was_cut_by_recovery());
            self.note_cuts();
        }
    }

    /// Whether the file on disk says more of one of the partitions than its log has.
    fn tells_too_much<'a>(&self, kind: Kind, mut partitions: impl Iterator<Item = &'a Partition>) -> bool {
        let mut all = self.checkpoints.lock();
        partitions.any(|partition| {
            let mine = all.iter_mut().find(|(of, _)| partition.lies_in(of));
            mine.is_some_and(|(_, files)| kind.file(files).get(partition.name()) > kind.of(partition))
        })
    }

    /// Writes down how far each log was cleaned. Where that fails, more is cleaned again after a restart.
    pub fn checkpoint_cleaning(&self) {
        drop(self.checkpoint(Kind::Cleaner));
    }

    /// Writes all checkpoints now.
    pub(crate) fn checkpoint_all(&self) -> Result<(), LogError> {
        let written = Kind::ALL.map(|kind| self.checkpoint(kind));
        written.into_iter().collect()
    }

    /// Writes one of the files in every directory.
    ///
    /// # Errors
    /// Where the last of them that failed did.
    pub(super) fn checkpoint(&self, kind: Kind) -> Result<(), LogError> {
        // The moves come first: one that ends in between is noted in both directories, never in none.
        let moves = self.moves.all();
        let all = self.all();
        let mut written = Ok(());
        for (directory, checkpoints) in self.checkpoints.lock().iter_mut() {
            if directory.is_offline() {
                continue;
            }
            let mine = all.iter().filter(|partition| partition.lies_in(directory));
            let copies = moves.iter().filter(|moving| Arc::ptr_eq(moving.target(), directory));
            let copies = copies.filter_map(|moving| Some((moving.partition(), kind.of_copy(moving)?)));
            let mine = mine.filter_map(|partition| Some((partition, kind.of(partition)?)));
            let offsets = copies.chain(mine).map(|(partition, offset)| {
                let name = partition.name();
                ((name.topic.to_string(), name.partition), offset)
            });
            if let Err(error) = kind.file(checkpoints).write(offsets.collect::<BTreeMap<_, _>>()) {
                warn!(
                    directory = %directory.path().display(), ?kind, %error,
                    "failed to write checkpoint file; check the disk's health and free space"
                );
                written = Err(error);
            }
        }
        written
    }
    /// Removes what the checkpoints say of an older topic's partition of the same name, before a new one is
    /// created. Otherwise the new records would seem to lie before the old log start after a crash. Returns
    /// false if the checkpoints cannot be written now.
    pub(super) fn forget_older(&self, directory: &Arc<LogDirectory>, name: &TopicPartition) -> bool {
        let tell = || {
            let all = self.checkpoints.lock();
            all.iter().any(|(of, checkpoints)| Arc::ptr_eq(of, directory) && checkpoints.tell_of(name))
        };
        if !tell() {
            return true;
        }
        let written = self.checkpoint_all();
        if !tell() {
            return true;
        }
        match written {
            Err(error) if error.is_no_space() => {
                error!(partition = %name, %error, "failed to create partition: the disk is full. \
                     Free space or expand the disk (see docs/operations/disks.md)");
                self.shortage.note();
            }
            _ => directory
                .fence(&format!("failed to replace the checkpoints of a previous partition named {name}")),
        }
        false
    }
}
