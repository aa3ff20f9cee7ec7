//! Handles a full disk: runs retention immediately, and creates missing partitions once there is space.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_log::TimestampMs;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ReplicaManager;
use crate::partition::LogDirectory;

/// How often retention runs while a disk is full, whatever `log.retention.check.interval.ms` says.
const RETENTION_MS: i64 = 2_000;

/// Whether partitions are missing because there was no room for them.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    missing: AtomicBool,
    over: Notify,
    /// When retention last ran in each full log directory.
    retained: Mutex<BTreeMap<PathBuf, TimestampMs>>,
}

impl Shortage {
    /// A partition is missing.
    pub(super) fn note(&self) {
        self.missing.store(true, Ordering::Release);
    }

    /// Whether any was noted since this was last asked.
    pub(super) fn take(&self) -> bool {
        self.missing.swap(false, Ordering::AcqRel)
    }
}

impl ReplicaManager {
    /// Whether partitions are missing because there was no room for them.
    pub fn lack_space(&self) -> bool {
        self.shortage.missing.load(Ordering::Acquire)
    }

    /// Returns when there is room for missing partitions: [`ReplicaManager::create_missing`].
    pub async fn space_returned(&self) {
        self.shortage.over.notified().await;
    }

    /// After a check of the directory's free space: frees some, or reports that there is some again.
    pub(in crate::partition) fn on_space(&self, directory: &LogDirectory, now: TimestampMs) {
        if directory.is_offline() {
            return;
        }

        self.note_cuts_again(directory);
        if directory.file_system().is_low() {
            self.make_room(directory, now);
        } else if self.lack_space() {
            self.shortage.over.notify_one();
        }
    }

    /// Removes deleted files now instead of after `file.delete.delay.ms`, and runs retention more often.
    fn make_room(&self, directory: &LogDirectory, now: TimestampMs) {
        let last = self.shortage.retained.lock().get(directory.path()).copied().unwrap_or_default();
        if now.0.saturating_sub(last.0) >= RETENTION_MS {
            self.shortage.retained.lock().insert(directory.path().to_owned(), now);
            self.retain_in(directory, now);
        }
        self.purge_now(directory);
    }
}
