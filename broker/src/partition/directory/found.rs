//! Scans a log directory at startup for partitions, checkpoints and leftover directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ottla_log::checkpoint::CleanShutdown;
use ottla_log::{LogError, LogOpenOptions, Offset};
use ottla_wire::Uuid;
use tracing::warn;

use super::partition_dir::{
    DELETED, STRAY, parse_future_dir_name, partition_name, remove, topic_id, unique_suffix,
};
use super::{Checkpoints, LogDirectory};
use crate::partition::TopicPartition;

/// The contents of a log directory at startup.
#[derive(Debug)]
pub(in crate::partition) struct DirectoryScan {
    pub(in crate::partition) directory: Arc<LogDirectory>,
    pub(in crate::partition) checkpoints: Checkpoints,
    pub(in crate::partition) had_clean_shutdown: bool,
    partitions: BTreeMap<TopicPartition, Option<Uuid>>,
    future_dirs: Vec<FutureDir>,
    preserved: Vec<TopicPartition>,
    /// Partitions with a future replica. The last run may not have opened it, so a clean shutdown does not
    /// cover it.
    needs_recovery: BTreeSet<TopicPartition>,
}

/// The directory of a future replica, left by an unfinished move between log directories.
#[derive(Debug)]
struct FutureDir {
    name: TopicPartition,
    topic_id: Option<Uuid>,
    path: PathBuf,
}

impl DirectoryScan {
    /// Lists the partitions with their topic IDs, and removes directories marked for deletion.
    pub(in crate::partition) fn scan(directory: &Arc<LogDirectory>) -> Result<Self, LogError> {
        let disk = directory.disk();
        let path = directory.path();
        let had_clean_shutdown = CleanShutdown::read(&**disk, path)?.is_some();

        let mut partitions = BTreeMap::new();
        let mut future_dirs = Vec::new();
        let list = disk.list(path);
        let list = list.map_err(|source| LogError::Io { action: "list", path: path.to_owned(), source })?;
        for name in list {
            if name.ends_with(DELETED) {
                remove(&**disk, &path.join(&name));
            } else if let Some(partition) = partition_name(&name) {
                partitions.insert(partition, topic_id(&**disk, &path.join(&name))?);
            } else if let Some(partition) = parse_future_dir_name(&name) {
                let path = path.join(&name);
                future_dirs.push(FutureDir { name: partition, topic_id: topic_id(&**disk, &path)?, path });
            }
        }

        let checkpoints = Checkpoints::read(disk, path);
        let needs_recovery = future_dirs.iter().map(|future| future.name.clone()).collect();
        Ok(Self {
            directory: Arc::clone(directory),
            checkpoints,
            had_clean_shutdown,
            partitions,
            future_dirs,
            preserved: Vec::new(),
            needs_recovery,
        })
    }

    /// Removes the partition's directory from the scan result, and returns whether there was one. A directory
    /// of an older topic with the same name remains, and becomes a stray.
    pub(in crate::partition) fn take_partition_dir(&mut self, name: &TopicPartition, topic_id: Uuid) -> bool {
        let is_match = match self.partitions.get(name) {
            None => false,
            Some(Some(id)) => *id == topic_id,
            Some(None) => self.had_clean_shutdown || self.is_empty(name),
        };

        if is_match {
            self.partitions.remove(name);
        }
        is_match
    }

    /// Removes a future replica of the partition from the scan result, and returns its path.
    pub(in crate::partition) fn take_future_dir(
        &mut self,
        name: &TopicPartition,
        topic_id: Uuid,
    ) -> Option<PathBuf> {
        let is_match = |future: &FutureDir| future.name == *name && future.topic_id == Some(topic_id);
        let index = self.future_dirs.iter().position(is_match)?;
        Some(self.future_dirs.swap_remove(index).path)
    }

    /// Whether this directory contains a future replica of the partition.
    pub(in crate::partition) fn has_future_dir(&self, name: &TopicPartition, topic_id: Uuid) -> bool {
        self.future_dirs.iter().any(|future| future.name == *name && future.topic_id == Some(topic_id))
    }

    /// Keeps the partition's future replicas from being renamed as strays, and keeps their checkpoints.
    pub(in crate::partition) fn preserve_future_dirs(&mut self, name: &TopicPartition) {
        let before = self.future_dirs.len();
        self.future_dirs.retain(|future| future.name != *name);
        if self.future_dirs.len() < before {
            self.preserved.push(name.clone());
            self.checkpoints.pin(name);
        }
    }

    /// Takes the list of partitions whose future replicas were preserved.
    pub(in crate::partition) fn take_preserved(&mut self) -> Vec<TopicPartition> {
        std::mem::take(&mut self.preserved)
    }

    /// Whether the partition has no records. After a power failure, `partition.metadata` may be missing if
    /// the partition was never flushed. The directory may then belong to this topic or to an older one with
    /// the same name.
    fn is_empty(&self, name: &TopicPartition) -> bool {
        let disk = self.directory.disk();
        let path = self.directory.path().join(name.to_string());
        let has_records = |file: &String| {
            file.ends_with(".log")
                && disk.len(&path.join(file)).is_ok_and(|len| len.is_some_and(|len| len > 0))
        };
        disk.list(&path).is_ok_and(|files| !files.iter().any(has_records))
    }

    pub(in crate::partition) fn len(&self) -> usize {
        self.partitions.len()
    }

    /// Renames the directories that remain in the scan result, so that their data is kept but not used.
    pub(in crate::partition) fn rename_strays(&mut self) {
        let partitions = std::mem::take(&mut self.partitions).into_keys();
        let partitions = partitions.map(|name| (self.directory.path().join(name.to_string()), name));
        let future_dirs =
            std::mem::take(&mut self.future_dirs).into_iter().map(|future| (future.path, future.name));

        for (from, name) in partitions.chain(future_dirs).collect::<Vec<_>>() {
            let to = self.directory.path().join(format!("{name}.{}{STRAY}", unique_suffix()));
            match self.directory.disk().rename(&from, &to) {
                Ok(()) => {
                    warn!(
                        partition = %name, kept_as = %to.display(),
                        "renamed a stray partition directory that no replica uses; its data is kept: delete \
                         the directory once the partition is online elsewhere or no longer needed"
                    );
                }
                Err(error) => {
                    warn!(partition = %name, %error, "failed to rename a stray partition directory, \
                         which no replica uses; check the disk and its permissions");
                }
            }
        }
    }

    /// The partition's checkpointed state.
    pub(in crate::partition) fn checkpointed_state(&self, name: &TopicPartition) -> CheckpointedState {
        let Checkpoints { recovery_point, log_start, high_watermark, cleaner } = &self.checkpoints;
        CheckpointedState {
            open_options: LogOpenOptions {
                restored_range: None,
                had_clean_shutdown: self.had_clean_shutdown && !self.needs_recovery.contains(name),
                recovery_point: recovery_point.get(name).unwrap_or_default(),
                log_start_offset: log_start.get(name).unwrap_or_default(),
                cleaned_up_to: cleaner.get(name),
                ..LogOpenOptions::default()
            },
            high_watermark: high_watermark.get(name).unwrap_or_default(),
        }
    }
}

/// A partition's state according to the checkpoint files. A new partition uses the default.
#[derive(Debug, Default)]
pub(in crate::partition) struct CheckpointedState {
    /// Options for opening the log.
    pub(in crate::partition) open_options: LogOpenOptions,
    /// The last checkpointed high watermark, or 0 if there is none.
    pub(in crate::partition) high_watermark: Offset,
}
