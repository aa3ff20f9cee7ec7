//! Makes new partitions durable.
//!
//! After a power loss, the broker finds a partition by its directory entries and by `partition.metadata`,
//! which holds the topic ID. Creating a partition does not wait for the disk: a background task syncs these
//! entries right afterward. Kafka syncs them before the first append to each partition.
//!
//! When many partitions are created at once, the kernel writes them back within about 30 s. Syncing each of
//! them, or the whole file system, would delay other writes for longer. A log's first flush always syncs its
//! entries.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_log::{Log, LogError};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::ReplicaManager;
use crate::partition::{LogDirectory, Partition};

/// More new partitions than this at once in a log directory are left to the kernel.
pub(in crate::partition) const MAX_EAGER_SYNCS: usize = 32;

/// New partitions whose directory entries are not synced yet.
#[derive(Debug, Default)]
pub(super) struct NewPartitions {
    /// By the log directory in which they were created.
    unsynced: Mutex<BTreeMap<PathBuf, Vec<Arc<Partition>>>>,
    /// Wakes the background tasks that sync them.
    pub(super) added: watch::Sender<()>,
}

impl NewPartitions {
    pub(super) fn add(&self, partition: Arc<Partition>) {
        self.unsynced.lock().entry(partition.directory().path().to_owned()).or_default().push(partition);
        self.added.send_replace(());
    }
}

impl ReplicaManager {
    /// Syncs the partitions created since the last call, unless there are too many. Blocks on the disk. A
    /// failure takes the directory offline.
    pub(crate) fn sync_new_partitions(&self, directory: &LogDirectory) {
        let new = self.new_partitions.unsynced.lock().remove(directory.path()).unwrap_or_default();
        if new.len() <= MAX_EAGER_SYNCS {
            for partition in new.iter() {
                sync(&partition.directory(), partition);
            }
        }
    }
}

fn sync(directory: &LogDirectory, partition: &Partition) {
    let Some(Some(dir_entries)) = partition.read_log(Log::unsynced_dir_entries) else { return };
    match dir_entries.sync() {
        Ok(()) => {
            partition.with_log(Log::mark_dir_entries_synced);
        }
        // The partition has since been renamed for deletion.
        Err(LogError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => directory.take_offline(&format!("{}: {error}", partition.name())),
    }
}
