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

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_controller::ControllerChannel;
use ottla_coordinators::share_state::{Key, Limits, ShareState};
use ottla_quorum::MetadataImage;
use ottla_wire::{ErrorCode, Str};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub use hosted::Hosted;
pub use persister::Persister;
pub use reading::Fetched;
pub use requests::{StateRequest, decide};
pub use session_partitions::{ActivePartitions, ShareSessionPartitions};
pub use sessions::{CLOSING_EPOCH, OPENING_EPOCH, Session, Sessions};

use crate::cluster_client::inter_broker_sender::{Images, InterBrokerSender};
use crate::config::Config;
use crate::coordinator::Coordinator;
use crate::partition::{Partition, ReplicaManager};
use crate::replication::Connections;

/// How long a request to another broker is retried. Clients wait 30 s for a response.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// The range of the exponential retry backoff.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// The maximum number of share partitions that load at once.
const LOADS: usize = 512;

/// The broker's share group components, other than the group coordinator.
pub struct Sharing {
    /// The members' share sessions.
    pub sessions: Sessions,
    /// The client for share coordinators.
    pub persister: Persister,
    config: Arc<Config>,
    images: Images,
    channel: ControllerChannel,
    partitions: Arc<ReplicaManager>,
    hosted: Mutex<HashMap<Key, Weak<Hosted>>>,
    loads: Semaphore,
    letters: Arc<InterBrokerSender<dead_letters::Parcel, Connections>>,
    ends: Arc<InterBrokerSender<end_offsets::Question, Connections>>,
}

impl Sharing {
    /// Creates a manager without sessions. `states` is this broker's share coordinator.
    pub fn new(
        config: Arc<Config>,
        (images, channel, connections): (Images, ControllerChannel, Connections),
        partitions: Arc<ReplicaManager>,
        states: Coordinator<ShareState>,
    ) -> Arc<Self> {
        Arc::new(Self {
            sessions: Sessions::new(usize::try_from(config.group.share.max_sessions).unwrap_or(1)),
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
            loads: Semaphore::new(LOADS),
            letters: InterBrokerSender::new(connections.clone()),
            ends: InterBrokerSender::new(connections),
        })
    }

    /// The settings of a group.
    pub fn limits(&self, group: &Str) -> Limits {
        Limits::of(group, &self.config, &self.image())
    }

    /// The share partition, if a session has loaded it and it is still valid.
    pub fn find(&self, key: &Key) -> Option<Arc<Hosted>> {
        let found = self.hosted.lock().get(key)?.upgrade();
        found.filter(|hosted| hosted.is_valid())
    }

    /// Returns or loads the share partition, for a session that starts fetching from a local leader.
    pub fn host(self: &Arc<Self>, key: Key, partition: Arc<Partition>) -> Arc<Hosted> {
        let mut all = self.hosted.lock();
        let found = all.get(&key).and_then(Weak::upgrade);
        if let Some(hosted) = found.as_ref().filter(|hosted| hosted.is_valid()) {
            drop(all);
            // An administrator may have reset the group while an abandoned session kept this state alive.
            hosted.verify();
            return Arc::clone(hosted);
        }

        let hosted = Hosted::load(Arc::clone(self), key.clone(), partition);
        all.insert(key, Arc::downgrade(&hosted));
        // Unlock first, because dropping `found` can take the same lock.
        drop(all);
        hosted
    }

    fn forget(&self, key: &Key) {
        let mut all = self.hosted.lock();
        if all.get(key).is_some_and(|hosted| hosted.strong_count() == 0) {
            all.remove(key);
        }
    }

    fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.images.borrow())
    }
}

impl std::fmt::Debug for Sharing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sharing").finish_non_exhaustive()
    }
}

/// Retries `attempt` with exponential backoff while its error `is_retriable`, for up to `RETRY_TIMEOUT`.
async fn patiently<T, A>(
    mut attempt: impl FnMut() -> A,
    is_retriable: impl Fn(ErrorCode) -> bool,
) -> Result<T, ErrorCode>
where
    A: Future<Output = Result<T, ErrorCode>>,
{
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut backoff = FIRST_PAUSE;
    loop {
        match tokio::time::timeout_at(deadline, attempt()).await.unwrap_or(Err(ErrorCode::RequestTimedOut)) {
            Err(error) if is_retriable(error) && Instant::now() + backoff < deadline => {
                tokio::time::sleep(backoff).await;
            }
            outcome => return outcome,
        }
        backoff = (backoff * 2).min(LONGEST_PAUSE);
    }
}
