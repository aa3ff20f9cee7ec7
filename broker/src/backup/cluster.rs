//! The production [`BackupCluster`]. It calls all brokers, including this one, on the inter-broker listener.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use ottla_backup::BackupError;
use ottla_backup::coordinator::{BackupCluster, BackupFuture};
use ottla_backup::protocol::{BackupCall as _, BackupRequest, MetadataChange};
use ottla_common::clock::Millis;
use ottla_common::peer::{Connect, Peer as _};
use ottla_common::{clock, random_uuid};
use ottla_log::TimestampMs;
use ottla_quorum::MetadataImage;
use ottla_wire::messages::DescribeClusterResponse;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::changes;
use crate::cluster_client::{ClusterClients, ReadMetadata as _};
use crate::replication::Connections;

/// The timeout for a broker's uploads for one restore point.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout for any other request, and for the retries of a metadata change.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A stopping broker waits only this long for the controllers, which may have stopped before it.
const STOPPING_TIMEOUT: Duration = Duration::from_secs(1);

/// How far the shutdown of this broker has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StopPhase {
    Running,
    Stopping,
    /// All brokers are stopping.
    RefusingWrites,
    /// The backup has ended.
    Ended,
}

pub(super) struct ClusterNodes {
    pub(super) clients: ClusterClients,
    stop_phase: watch::Sender<StopPhase>,
    idle_connections: Mutex<BTreeMap<i32, <Connections as Connect>::Peer>>,
}

impl ClusterNodes {
    pub(super) fn new(clients: ClusterClients) -> Self {
        Self {
            clients,
            stop_phase: watch::Sender::new(StopPhase::Running),
            idle_connections: Mutex::default(),
        }
    }

    pub(super) fn stop_phase(&self) -> StopPhase {
        *self.stop_phase.borrow()
    }

    pub(super) fn advance_to(&self, phase: StopPhase) {
        self.stop_phase.send_modify(|current| *current = phase.max(*current));
    }

    pub(super) async fn wait_for_phase(&self, phase: StopPhase) {
        // This cannot fail, because `self` has the sender.
        drop(self.stop_phase.subscribe().wait_for(|current| *current >= phase).await);
    }

    /// Runs a request to the controllers, unless this broker stops and they do not respond.
    async fn unless_abandoned<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        let abandoned = async {
            self.wait_for_phase(StopPhase::Stopping).await;
            sleep(STOPPING_TIMEOUT).await;
        };
        tokio::select! {
            result = request => Some(result),
            () = abandoned => None,
        }
    }

    async fn change_with_retries(&self, change: MetadataChange) -> Result<(), BackupError> {
        let began = Instant::now();
        loop {
            match self.try_change(change.clone()).await {
                Err(BackupError::Unavailable(_)) if began.elapsed() < TIMEOUT => {
                    self.clients.channel.back_off(TIMEOUT / 50).await;
                }
                result => return result,
            }
        }
    }

    async fn try_change(&self, change: MetadataChange) -> Result<(), BackupError> {
        if self.clients.controller.is_active() {
            return changes::commit(&self.clients.controller, change).await;
        }
        let response = self.clients.channel.clone().call_remote(|_| change.into_kafka()).await;
        MetadataChange::result_of(
            &response
                .map_err(|error| BackupError::Unavailable(format!("cannot reach the controller: {error}")))?,
        )
    }
}

impl BackupCluster for ClusterNodes {
    fn now(&self) -> TimestampMs {
        clock::now()
    }

    fn monotonic(&self) -> Millis {
        clock::monotonic()
    }

    fn nonce(&self) -> u64 {
        // The hasher's keys are random too, so this needs no error case.
        RandomState::new().hash_one(random_uuid().ok())
    }

    fn fresh_image(&self) -> BackupFuture<'_, Arc<MetadataImage>> {
        Box::pin(async move {
            let image = self.unless_abandoned(self.clients.metadata_reader.read()).await.flatten();
            // Once no broker accepts writes, the last known metadata is as good as any later one.
            let last_known =
                || (self.stop_phase() == StopPhase::RefusingWrites).then(|| self.clients.controller.image());
            image.or_else(last_known).ok_or_else(quorum_unavailable)
        })
    }

    fn call(&self, broker: i32, request: BackupRequest) -> BackupFuture<'_, DescribeClusterResponse> {
        Box::pin(async move {
            let limit = if matches!(request, BackupRequest::Upload(_)) { UPLOAD_TIMEOUT } else { TIMEOUT };
            let mut peer = self
                .idle_connections
                .lock()
                .remove(&broker)
                .unwrap_or_else(|| self.clients.connections.peer(broker));

            let mut images = self.clients.controller.image_changes();
            let fenced = async {
                images
                    .wait_for(|image| image.broker(broker).is_none_or(|registration| registration.fenced))
                    .await
                    .is_ok()
            };
            let response = tokio::select! {
                response = peer.call(|_| request.wrap()) => response.map_err(BackupError::unavailable)?,
                _ = fenced => return Err(BackupError::unavailable("it was fenced")),
                () = sleep(limit) => return Err(BackupError::unavailable("it does not respond")),
            };

            self.idle_connections.lock().insert(broker, peer);
            Ok(response)
        })
    }

    fn commit_change(&self, change: MetadataChange) -> BackupFuture<'_, ()> {
        Box::pin(async move {
            self.unless_abandoned(self.change_with_retries(change)).await.ok_or_else(quorum_unavailable)?
        })
    }
}

pub(super) fn quorum_unavailable() -> BackupError {
    BackupError::unavailable("the controller quorum is not available")
}
