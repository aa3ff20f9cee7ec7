//! All partitions on this broker, kept in line with the metadata image.
//!
//! [`loading`](self::loading) opens them at startup. After that, only [`ReplicaManager::apply`] creates,
//! reconfigures and deletes them. `placement` chooses a log directory, `alter_log_dirs` moves a replica to
//! another one, and `assigner` reports the directories to the controller. `checkpoints` writes the checkpoint
//! files, and `close` writes them a last time at shutdown. `background_task` schedules `upkeep`, `space`,
//! `new_partitions` and `alter_log_dirs`. `change_queues` keeps a blocked disk from pausing the metadata.

mod alter_log_dirs;
mod applying;
mod assigner;
mod assignment;
mod background_task;
#[expect(clippy::disallowed_methods, reason = "starts the threads that wait for the disks")]
mod change_queues;
mod changes;
mod checkpoints;
mod close;
mod deferred;
mod deleted;
mod loading;
mod new_partitions;
mod placement;
#[expect(clippy::disallowed_methods, reason = "drives the background tasks on tokio")]
mod run;
mod space;
mod upkeep;

pub use alter_log_dirs::{FutureReplica, MoveError, MoveMetrics};
pub(crate) use assigner::DirAssignmentReporter;
pub(crate) use assignment::topic_config;
pub(crate) use background_task::BackgroundTask;
pub use placement::Placement;

#[cfg(test)]
pub(super) use new_partitions::MAX_EAGER_SYNCS;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_controller::MAX_TOPIC_NAME_LENGTH;
use ottla_log::LogConfig;
use ottla_quorum::MetadataImage;
use ottla_wire::Str;
use parking_lot::RwLock;

use super::due::PeriodicTask;
use super::{BrokerContext, LogDirectory, Partition, TopicPartition};
use crate::config::Config;
use crate::configuration::current_config;
use crate::net::SpoolDirectories;
use crate::storage::FileSystem;
use alter_log_dirs::Moves;
use change_queues::ChangeQueues;
use checkpoints::CheckpointFiles;
use deferred::DeferredUpdates;
use deleted::DeletedLogs;
use new_partitions::NewPartitions;
use placement::Misplaced;
use space::SpaceShortage;

/// The partitions hosted on this broker. Only [`ReplicaManager::apply`] adds and removes them.
#[derive(Debug)]
pub struct ReplicaManager {
    config: Arc<Config>,
    context: Arc<BrokerContext>,
    directories: Vec<Arc<LogDirectory>>,
    hosted: RwLock<BTreeMap<Str, BTreeMap<i32, Arc<Partition>>>>,
    checkpoints: CheckpointFiles,
    changes: ChangeQueues,
    deferred: DeferredUpdates,
    deleted: DeletedLogs,
    space_shortage: SpaceShortage,
    new_partitions: NewPartitions,
    moves: Moves,
    misplaced: Misplaced,
}

impl ReplicaManager {
    /// The partition, if it is hosted here.
    pub fn get(&self, name: &TopicPartition) -> Option<Arc<Partition>> {
        self.find(&name.topic, name.partition)
    }

    /// The partition, if it is hosted here.
    pub fn find(&self, topic: &str, partition: i32) -> Option<Arc<Partition>> {
        // The lookup hashes the name, which a request may pair with thousands of partitions.
        if topic.len() > MAX_TOPIC_NAME_LENGTH {
            return None;
        }

        self.hosted.read().get(topic)?.get(&partition).cloned()
    }

    /// All partitions hosted here.
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.hosted.read().values().flat_map(|topic| topic.values().cloned()).collect()
    }

    /// The partitions in one log directory.
    fn hosted_in(&self, directory: &LogDirectory) -> Vec<Arc<Partition>> {
        let hosted = self.hosted.read();
        hosted
            .values()
            .flat_map(BTreeMap::values)
            .filter(|partition| partition.is_stored_in(directory))
            .cloned()
            .collect()
    }

    /// The state shared by all partitions.
    pub fn context(&self) -> &Arc<BrokerContext> {
        &self.context
    }

    /// The log directories.
    pub fn directories(&self) -> &[Arc<LogDirectory>] {
        &self.directories
    }

    /// The partitions that need tiered storage and are not attached to it yet.
    pub fn take_newly_tiered(&self) -> impl Iterator<Item = Arc<Partition>> {
        self.context.due_work.take(PeriodicTask::AttachTier)
    }

    /// Waits until a follower that is not yet attached to tiered storage cannot continue without it.
    pub async fn tier_needed(&self) {
        self.context.due_work.tier_needed.notified().await;
    }

    /// The settings of a topic's logs according to `image`.
    pub fn log_config(&self, image: &MetadataImage, topic: &str) -> LogConfig {
        topic_config(&self.config, image, topic).log
    }

    /// `ottla.remote.allow.gaps` according to `image`.
    pub fn allows_gaps(&self, image: &MetadataImage) -> bool {
        current_config(&self.config, image).remote_storage.allows_gaps
    }

    /// Proposes removing lagging followers from the ISRs of the partitions that this broker leads.
    pub fn shrink_isrs(&self) {
        // This skips leaders on an unresponsive disk: their followers may be unable to fetch, and must stay
        // in the ISR.
        self.context.due_work.take(PeriodicTask::IsrCheck).for_each(|partition| partition.shrink_isr());
    }

    /// Advances the directory's stall detector. When its disk recovers, this wakes the fetches that have
    /// skipped it or failed on it.
    pub fn watch_disk(&self, directory: &LogDirectory, sectors_written: impl FnOnce() -> Option<u64>) {
        let before = directory.stall_detector().state();
        let was_paused = directory.is_paused();
        directory.stall_detector().tick(self.context.stall_timeout(), sectors_written);

        if was_paused && directory.stall_detector().state() < before {
            self.all()
                .iter()
                .filter(|partition| partition.is_stored_in(directory))
                .for_each(|partition| partition.wake_fetches());
        }
    }

    /// Cancels moves to offline directories, and wakes all requests that wait on their partitions.
    pub fn directories_failed(&self) {
        self.cancel_moves_to_offline_dirs();
        for partition in self.all().iter().filter(|partition| partition.directory().is_offline()) {
            partition.notify_changed();
        }
    }
}

impl SpoolDirectories for ReplicaManager {
    fn usable(&self) -> Vec<(PathBuf, Arc<FileSystem>)> {
        let online =
            self.directories.iter().filter(|directory| !directory.is_offline() && !directory.is_paused());
        online.map(|directory| (directory.path().to_owned(), Arc::clone(directory.file_system()))).collect()
    }
}
