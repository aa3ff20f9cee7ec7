//! Handles a full disk: runs retention immediately, and creates missing partitions once there is space.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use ottla_log::TimestampMs;
use tokio::sync::Notify;

use super::ReplicaManager;

/// How often retention runs while a disk is full, whatever `log.retention.check.interval.ms` says.
const RETENTION_MS: i64 = 2_000;

/// Whether partitions are missing because there was no room for them.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    missing: AtomicBool,
    over: Notify,
    retained: AtomicI64,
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

    /// After a look at the file systems: makes room where there is none, or says that there is some again.
    pub(in crate::partition) fn on_space(&self, now: TimestampMs) {
        self.note_cuts_again();
        let mut online = self.directories().iter().filter(|directory| !directory.is_offline());
        if self.lack_space() && online.clone().any(|directory| !directory.file_system().is_low()) {
            self.shortage.over.notify_one();
        }
        if online.any(|directory| directory.file_system().is_low()) {
            self.make_room(now);
        }
    }

    /// Removes deleted files now instead of after `file.delete.delay.ms`, and runs retention more often.
    fn make_room(&self, now: TimestampMs) {
        let last = self.shortage.retained.load(Ordering::Relaxed);
        if now.0.saturating_sub(last) >= RETENTION_MS {
            self.shortage.retained.store(now.0, Ordering::Relaxed);
            self.retain(now);
        }
        self.purge_now();
    }
}
