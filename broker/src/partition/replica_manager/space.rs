//! Handles a full disk: runs retention immediately, and creates missing partitions once there is space.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_common::clock::Millis;
use ottla_log::TimestampMs;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ReplicaManager;
use crate::partition::LogDirectory;

/// The retention interval while a disk is full, regardless of `log.retention.check.interval.ms`.
const RETENTION_MS: i64 = 2_000;

/// Tracks whether a full disk has prevented creating partitions.
#[derive(Debug, Default)]
pub(super) struct SpaceShortage {
    has_missing_partitions: AtomicBool,
    space_available: Notify,
    /// When retention last ran in each full log directory.
    last_retention: Mutex<BTreeMap<PathBuf, Millis>>,
}

impl SpaceShortage {
    pub(super) fn record_missing(&self) {
        self.has_missing_partitions.store(true, Ordering::Release);
    }

    /// Returns and clears the flag for missing partitions.
    pub(super) fn take(&self) -> bool {
        self.has_missing_partitions.swap(false, Ordering::AcqRel)
    }
}

impl ReplicaManager {
    /// Whether a full disk has prevented creating partitions.
    pub fn lacks_space(&self) -> bool {
        self.space_shortage.has_missing_partitions.load(Ordering::Acquire)
    }

    /// Waits until there is enough space to call [`ReplicaManager::create_missing_replicas`].
    pub async fn wait_for_free_space(&self) {
        self.space_shortage.space_available.notified().await;
    }

    /// Runs after each free space check. Frees space if it is low, or signals that it is available again.
    pub(in crate::partition) fn after_space_check(&self, directory: &LogDirectory, now: TimestampMs) {
        if directory.is_offline() {
            return;
        }

        self.retry_truncation_checkpoints(directory);
        if directory.file_system().is_low() {
            self.reclaim_space(directory, now);
        } else if self.lacks_space() {
            self.space_shortage.space_available.notify_one();
        }
    }

    /// Removes deleted files now instead of after `file.delete.delay.ms`, and runs retention more often.
    fn reclaim_space(&self, directory: &LogDirectory, now: TimestampMs) {
        let monotonic_now = self.context.now();
        let last = self.space_shortage.last_retention.lock().get(directory.path()).copied();
        if last.is_none_or(|last| monotonic_now.since(last) >= RETENTION_MS) {
            self.space_shortage.last_retention.lock().insert(directory.path().to_owned(), monotonic_now);
            self.enforce_retention_in(directory, now);
        }

        self.purge_now(directory);
    }
}
