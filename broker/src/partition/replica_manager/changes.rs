//! The file I/O that creates or deletes one replica. `change_queues` schedules it.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_log::{Log, LogConfig, Offset, TimestampMs};
use ottla_wire::Uuid;

use super::ReplicaManager;
use crate::partition::directory::partition_dir;
use crate::partition::{LogDirectory, Partition, TopicPartition};

#[derive(Debug)]
pub(super) enum Change {
    Create(Box<Creation>),
    /// Deletes a replica that is no longer hosted.
    Delete {
        partition: Arc<Partition>,
        /// The log directory to which it is being moved.
        move_target: Option<PathBuf>,
    },
    /// Deletes a log whose replica left the metadata while it was being created.
    Discard(Box<NewLog>),
}

/// A log to create. It is already in its directory's partition count, so that placement stays balanced.
#[derive(Debug)]
pub(super) struct Creation {
    pub(super) directory: Arc<LogDirectory>,
    pub(super) topic_id: Uuid,
    pub(super) config: LogConfig,
    pub(super) restored_range: Option<(Offset, Offset)>,
}

/// A log that is not hosted yet.
#[derive(Debug)]
pub(super) struct NewLog {
    pub(super) directory: Arc<LogDirectory>,
    pub(super) topic_id: Uuid,
    pub(super) log: Log,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Created(Box<NewLog>),
    /// The directory failed before the creation began, so another one can take the replica.
    Skipped,
    /// The replica was deleted, or its creation failed.
    Absent,
}

impl Change {
    pub(super) fn directory(&self) -> Arc<LogDirectory> {
        match self {
            Self::Create(creation) => Arc::clone(&creation.directory),
            Self::Delete { partition, .. } => partition.directory(),
            Self::Discard(new) => Arc::clone(&new.directory),
        }
    }

    /// The path of the locked log or move target that a deletion must wait for. Such a deletion gets its own
    /// queue, so that it does not delay other changes in its directory.
    pub(super) fn also_waits_for(&self) -> Option<PathBuf> {
        let Self::Delete { partition, move_target } = self else { return None };
        let log = || partition.directory().path().join(partition.name().to_string());
        partition.is_write_blocked().then(log).or_else(|| move_target.clone())
    }
}

impl ReplicaManager {
    /// Makes a change. A deletion is durable once the directories that it adds to `renamed` are synced.
    pub(super) fn execute(
        &self,
        name: &TopicPartition,
        change: Change,
        renamed: &mut Vec<Arc<LogDirectory>>,
        now: TimestampMs,
    ) -> Outcome {
        let (log, directory) = match change {
            Change::Create(creation) => return self.create_log(name, *creation, now),
            Change::Delete { partition, .. } => {
                renamed.extend(self.cancel_move(name));
                (partition.close(), partition.directory())
            }
            Change::Discard(new) => (Some(new.log), new.directory),
        };

        directory.decrement_partition_count();
        if log.is_some_and(|log| self.schedule_deletion(log, &directory, name)) {
            renamed.push(directory);
        }
        Outcome::Absent
    }

    fn create_log(&self, name: &TopicPartition, creation: Creation, now: TimestampMs) -> Outcome {
        let Creation { directory, topic_id, config, restored_range } = creation;
        if directory.is_offline() {
            directory.decrement_partition_count();
            return Outcome::Skipped;
        }

        if self.remove_stale_checkpoints(&directory, name) {
            match partition_dir::create(&directory, name, topic_id, config, restored_range, now) {
                Ok(log) => return Outcome::Created(Box::new(NewLog { directory, topic_id, log })),
                Err(error) => {
                    if error.is_no_space() {
                        self.space_shortage.record_missing();
                    }
                    directory.handle_log_error(name, &error);
                }
            }
        }

        directory.decrement_partition_count();
        Outcome::Absent
    }
}
