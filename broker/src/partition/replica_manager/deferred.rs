//! Defers metadata changes to partitions whose logs are blocked by a stalled disk, so that the changes to all
//! other partitions go on. Such a partition is like one on a broker whose metadata lags.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_log::LogConfig;
use ottla_quorum::image::MetadataImage;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ReplicaManager;
use super::assignment::{leadership, topic_config};
use crate::partition::{Leadership, Partition, TopicPartition};

#[derive(Debug, Default)]
pub(super) struct DeferredUpdates {
    partitions: Mutex<BTreeSet<TopicPartition>>,
    unblocked: Notify,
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
        let is_configured = config.is_none_or(|config| partition.update_config(config.clone()));
        if !partition.set_leadership(leadership) || !is_configured {
            self.deferred.partitions.lock().insert(partition.name().clone());
        }
    }

    /// Whether the partition has not applied the current metadata. No fetcher or coordinator may start on it.
    pub fn is_deferred(&self, name: &TopicPartition) -> bool {
        self.deferred.partitions.lock().contains(name)
    }

    /// Wakes [`Self::deferred_unblocked`] if there is something to apply. It never waits for a disk.
    pub fn check_deferred(&self) {
        if self.deferred.partitions.lock().iter().any(|name| self.get(name).is_none_or(|it| !it.is_stalled()))
        {
            self.deferred.unblocked.notify_one();
        }
    }

    /// Returns when [`Self::apply_deferred`] is due.
    pub async fn deferred_unblocked(&self) {
        self.deferred.unblocked.notified().await;
    }

    /// Brings the deferred partitions up to `image`, which must be the last one that was applied.
    pub fn apply_deferred(&self, image: &MetadataImage) {
        let deferred = std::mem::take(&mut *self.deferred.partitions.lock());
        for name in deferred {
            if let (Some(partition), Some(state)) =
                (self.get(&name), image.partition(&name.topic, name.partition))
            {
                let config = topic_config(&self.config, image, &name.topic);
                self.update(
                    &partition,
                    Some(&config.log),
                    leadership(&self.config, (name.partition, state), &config),
                );
            }
        }
    }
}
