//! Recovers interrupted log directory moves at startup. A scan may find a partition's original log, its copy
//! (Kafka's future replica), or both.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_log::checkpoint::CleanShutdown;
use ottla_log::{Log, LogConfig, LogError, TimestampMs};
use ottla_wire::Uuid;
use tracing::{error, info, warn};

use crate::partition::directory::found::{CheckpointedState, DirectoryScan};
use crate::partition::directory::partition_dir;
use crate::partition::{LogDirectory, TopicPartition};

/// Takes the partition's log from the scan results and returns the index of its directory, preferring the one
/// in the metadata. A copy without an original is promoted if all directories are readable.
pub(in crate::partition::replica_manager) fn take_current_log(
    scans: &mut [DirectoryScan],
    name: &TopicPartition,
    topic_id: Uuid,
    assigned: Option<Uuid>,
    all_readable: bool,
) -> Option<usize> {
    let assigned_index = scans.iter().position(|scan| Some(scan.directory.id()) == assigned);
    if let Some(index) = assigned_index
        && scans.get_mut(index).is_some_and(|scan| scan.take_partition_dir(name, topic_id))
    {
        return Some(index);
    }

    let other = scans.iter_mut().position(|scan| scan.take_partition_dir(name, topic_id));
    if other.is_some() || !all_readable {
        return other;
    }

    // Promote the copy in the assigned directory, or else any other. The original is gone, because both
    // directories failed during the move.
    let assigned_index = assigned_index?;
    let copy = (0..scans.len())
        .find(|index| scans.get(*index).is_some_and(|scan| scan.has_future_dir(name, topic_id)));
    let assigned_copy = scans
        .get(assigned_index)
        .is_some_and(|scan| scan.has_future_dir(name, topic_id))
        .then_some(assigned_index);
    let index = assigned_copy.or(copy)?;
    scans.get_mut(index)?.promote(name, topic_id).then_some(index)
}

/// The copy of an interrupted move that will be resumed.
#[derive(Debug)]
pub(in crate::partition::replica_manager) struct ResumableCopy {
    directory: Arc<LogDirectory>,
    path: PathBuf,
    checkpointed: CheckpointedState,
}

/// Takes from the scan results the copy of a partition whose original is in the directory with index
/// `current`. Prefers the copy in the assigned directory, and removes all others.
pub(in crate::partition::replica_manager) fn take_resumable_copy(
    scans: &mut [DirectoryScan],
    name: &TopicPartition,
    topic_id: Uuid,
    current: usize,
    assigned: Option<Uuid>,
) -> Option<ResumableCopy> {
    let mut copies = Vec::new();
    for (index, scan) in scans.iter_mut().enumerate() {
        let Some(path) = scan.take_future_dir(name, topic_id) else { continue };
        let directory = Arc::clone(&scan.directory);
        let rank = (index == current, Some(directory.id()) != assigned);
        copies.push((rank, ResumableCopy { checkpointed: scan.checkpointed_state(name), directory, path }));
    }

    copies.sort_by_key(|(rank, _)| *rank);
    let mut copies = copies.into_iter();
    let first = copies.next();
    let (best, others) = match first {
        Some((rank, copy)) if !rank.0 => (Some(copy), None),
        other => (None, other),
    };

    for (_, copy) in others.into_iter().chain(copies) {
        discard_copy(&copy.directory, &copy.path);
    }
    best
}

/// Deletes a copy. It is renamed first if possible, so that a crash leaves no part of it to be resumed.
fn discard_copy(directory: &LogDirectory, path: &Path) {
    let disk = directory.disk();
    let deleted = partition_dir::deleted_path(path, &partition_dir::unique_suffix());
    let is_renamed = disk.rename(path, &deleted).is_ok();
    directory.sync_entries();

    partition_dir::remove(&**disk, if is_renamed { &deleted } else { path });
}

impl DirectoryScan {
    /// Renames a copy to the partition's name. Returns whether that succeeded.
    fn promote(&mut self, name: &TopicPartition, topic_id: Uuid) -> bool {
        let Some(from) = self.take_future_dir(name, topic_id) else { return false };
        let disk = self.directory.disk();
        let to = self.directory.path().join(name.to_string());

        // If this start is interrupted, the next one must still recover the log.
        let unmarked = CleanShutdown::remove(&**disk, self.directory.path()).map_err(std::io::Error::other);
        let renamed = unmarked.and_then(|()| disk.rename(&from, &to));

        match renamed.and_then(|()| disk.sync_dir(self.directory.path())) {
            Ok(()) => {
                info!(partition = %name, directory = %self.directory.path().display(), "completed an interrupted log directory move");
                true
            }
            Err(error) => {
                error!(
                    partition = %name, %error,
                    "failed to rename the future replica to complete a log directory move; taking the log \
                     directory offline (see docs/operations/disks.md)"
                );
                self.directory.take_offline(&error.to_string());
                false
            }
        }
    }
}

impl ResumableCopy {
    /// Opens the copy. A full disk cancels the move, and any other failure takes the directory offline.
    pub(in crate::partition::replica_manager) fn open(
        self,
        name: &TopicPartition,
        topic_id: Uuid,
        config: LogConfig,
        now: TimestampMs,
    ) -> Option<(Arc<LogDirectory>, Box<Log>)> {
        let Self { directory, path, checkpointed } = self;
        if directory.is_offline() {
            return None;
        }

        let options = checkpointed.open_options;
        match partition_dir::open_at(&directory, path.clone(), topic_id, config, options, now) {
            Ok(log) => Some((directory, Box::new(log))),
            Err(error @ LogError::NoSpace { .. }) => {
                warn!(partition = %name, %error, "failed to resume log directory move: the disk is full. \
                     Free space or expand the disk, and start the move again");
                // The next move's copy would otherwise share its checkpoints with this one.
                discard_copy(&directory, &path);
                None
            }
            Err(error) => {
                directory.take_offline(&error.to_string());
                None
            }
        }
    }
}
