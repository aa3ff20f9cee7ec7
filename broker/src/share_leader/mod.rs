//! The partition leader's side of share groups (KIP-932), like Kafka's `SharePartitionManager`. It drives the
//! state machines in [`ottla_coordinators::share_state`].
//!
//! ```text
//! api ─▶ sessions ─▶ hosted ─▶ reading: finds batches in the log, and acquires their records
//!                      ├─▶ persister: the share coordinator, here or on another broker
//!                      └─▶ dead_letters
//! ```
//!
//! A share partition stays loaded while a session uses it or while it has updates that are not persisted.

mod dead_letters;
mod end_offsets;
mod hosted;
mod key_locks;
mod persister;
mod reading;
mod requests;
mod session_partitions;
mod sessions;
mod source_records;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_controller::ControllerChannel;
use ottla_coordinators::share_state::{DeliverySettings, SharePartitionKey, ShareState};
use ottla_quorum::MetadataImage;
use ottla_wire::{ErrorCode, Str};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use hosted::HostedSharePartition;
pub use persister::Persister;
pub use reading::ShareFetchResult;
pub use requests::{StateRequest, execute_locally};
pub use session_partitions::{ActivePartitions, ShareSessionPartitions};
pub use sessions::{CLOSING_EPOCH, OPENING_EPOCH, ShareSession, ShareSessionCache};

use crate::cluster_client::inter_broker_sender::{Images, InterBrokerSender};
use crate::config::Config;
use crate::coordinator::Coordinator;
use crate::partition::{Partition, ReplicaManager};
use crate::replication::Connections;

/// How long a request to another broker is retried. Clients wait 30 s for a response.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// The range of the exponential retry backoff.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(250);
/// The maximum number of share partitions that load at once.
const MAX_CONCURRENT_LOADS: usize = 512;

/// The broker's share group components, other than the group coordinator.
pub struct SharePartitionManager {
    /// The members' share sessions.
    pub sessions: ShareSessionCache,
    /// The client for share coordinators.
    pub persister: Persister,
    config: Arc<Config>,
    images: Images,
    channel: ControllerChannel,
    partitions: Arc<ReplicaManager>,
    hosted: Mutex<HashMap<SharePartitionKey, Weak<HostedSharePartition>>>,
    load_permits: Semaphore,
    dlq_sender: Arc<InterBrokerSender<dead_letters::DlqBatch, Connections>>,
    end_offset_sender: Arc<InterBrokerSender<end_offsets::EndOffsetQuery, Connections>>,
}

impl SharePartitionManager {
    /// Creates a manager without sessions. `states` is this broker's share coordinator.
    pub fn new(
        config: Arc<Config>,
        (images, channel, connections): (Images, ControllerChannel, Connections),
        partitions: Arc<ReplicaManager>,
        states: Coordinator<ShareState>,
    ) -> Arc<Self> {
        Arc::new(Self {
            sessions: ShareSessionCache::new(usize::try_from(config.group.share.max_sessions).unwrap_or(1)),
            persister: Persister::new(
                Arc::clone(&config),
                images.clone(),
                channel.clone(),
                &connections,
                Arc::new(states),
            ),
            config,
            images,
            channel,
            partitions,
            hosted: Mutex::default(),
            load_permits: Semaphore::new(MAX_CONCURRENT_LOADS),
            dlq_sender: InterBrokerSender::new(connections.clone()),
            end_offset_sender: InterBrokerSender::new(connections),
        })
    }

    /// The settings of a group.
    pub fn delivery_settings(&self, group: &Str) -> DeliverySettings {
        DeliverySettings::for_group(group, &self.config, &self.image())
    }

    /// The share partition, if a session has loaded it and it is still valid.
    pub fn find(&self, key: &SharePartitionKey) -> Option<Arc<HostedSharePartition>> {
        let existing = self.hosted.lock().get(key)?.upgrade();
        existing.filter(|hosted| hosted.is_valid())
    }

    /// Returns or loads the share partition, for a session that starts fetching from a local leader.
    pub fn get_or_load(
        self: &Arc<Self>,
        key: SharePartitionKey,
        partition: Arc<Partition>,
    ) -> Arc<HostedSharePartition> {
        let mut all = self.hosted.lock();
        let existing = all.get(&key).and_then(Weak::upgrade);
        if let Some(hosted) = existing.as_ref().filter(|hosted| hosted.is_valid()) {
            drop(all);
            // An administrator may have reset the group while an abandoned session kept this state alive.
            hosted.verify();
            return Arc::clone(hosted);
        }

        let hosted = HostedSharePartition::load(Arc::clone(self), key.clone(), partition);
        all.insert(key, Arc::downgrade(&hosted));
        // Unlock first, because dropping `existing` can take the same lock.
        drop(all);
        hosted
    }

    fn remove_if_unused(&self, key: &SharePartitionKey) {
        let mut all = self.hosted.lock();
        if all.get(key).is_some_and(|hosted| hosted.strong_count() == 0) {
            all.remove(key);
        }
    }

    fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.images.borrow())
    }
}

impl std::fmt::Debug for SharePartitionManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sharing").finish_non_exhaustive()
    }
}

/// Retries `attempt` with exponential backoff while its error `is_retriable`, for up to `RETRY_TIMEOUT`.
async fn retry_with_backoff<T, A>(
    mut attempt: impl FnMut() -> A,
    is_retriable: impl Fn(ErrorCode) -> bool,
) -> Result<T, ErrorCode>
where
    A: Future<Output = Result<T, ErrorCode>>,
{
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut backoff = INITIAL_BACKOFF;
    loop {
        match tokio::time::timeout_at(deadline, attempt()).await.unwrap_or(Err(ErrorCode::RequestTimedOut)) {
            Err(error) if is_retriable(error) && Instant::now() + backoff < deadline => {
                tokio::time::sleep(backoff).await;
            }
            outcome => return outcome,
        }
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}
