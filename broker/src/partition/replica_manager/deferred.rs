//! Remembers the partitions whose metadata update waits for a blocked log. Such a partition is like one on a
//! broker whose metadata lags: its fetcher or coordinator starts once the update is applied.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_log::LogConfig;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ReplicaManager;
use crate::partition::{Leadership, Partition, TopicPartition};

#[derive(Debug, Default)]
pub(super) struct DeferredUpdates {
    partitions: Mutex<BTreeSet<TopicPartition>>,
    unblocked: Notify,
}

impl DeferredUpdates {
    pub(super) fn wake(&self) {
        self.unblocked.notify_one();
    }
}

impl ReplicaManager {
    /// Gives a partition its new configuration, if any, and its leadership: now, or when its log is
    /// unblocked.
    pub(super) fn update(
        &self,
        partition: &Arc<Partition>,
        config: Option<&LogConfig>,
        leadership: Leadership,
    ) {
        if !partition.update(config, leadership) {
            self.deferred.partitions.lock().insert(partition.name().clone());
        }
    }

    /// Whether the partition has not applied the current metadata. No fetcher or coordinator may start on it.
    pub fn has_deferred_update(&self, name: &TopicPartition) -> bool {
        self.deferred.partitions.lock().contains(name)
    }

    /// Wakes [`Self::wait_for_deferred_update`] if an update, a creation or a deletion has finished. The disk
    /// watchdog calls this at every tick. It never waits for a disk.
    pub fn check_deferred(&self) {
        self.changes.tick();

        let is_updated = self.deferred.partitions.lock().iter().any(|name| !self.has_pending_update(name));
        if is_updated || self.changes.has_finished() {
            self.deferred.wake();
        }
    }

    /// Returns when [`Self::create_missing_replicas`] and [`Self::forget_applied_updates`] are due.
    pub async fn wait_for_deferred_update(&self) {
        self.deferred.unblocked.notified().await;
    }

    /// Ends the deferral of the partitions that are up to date. The caller starts their fetchers and
    /// coordinators.
    pub fn forget_applied_updates(&self) {
        self.deferred.partitions.lock().retain(|name| self.has_pending_update(name));
    }

    fn has_pending_update(&self, name: &TopicPartition) -> bool {
        self.get(name).is_some_and(|partition| partition.has_pending_update())
    }
}
