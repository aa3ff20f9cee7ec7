//! Graceful shutdown of a node.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use ottla_common::clock;
use tracing::{info, warn};

use super::Node;

/// How long to wait for the metadata to show that this broker is no longer active.
const METADATA_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for in-flight requests.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Stops the node: moves leadership to other brokers, completes in-flight requests, and flushes all logs
    /// and marks them clean. If partitions still depend on this broker, it stops after
    /// `ottla.stop.patience.ms`.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(self.shut_down())
    }

    async fn shut_down(self) {
        let started_at = Instant::now();
        info!("broker stopping");
        if self.broker.ready.swap(false, Ordering::AcqRel) {
            // Create the backup's final restore point first, because that requires a leader for every
            // partition.
            self.failed.run_until_cancelled(self.broker.backup.prepare_stop()).await;
        }

        // The broker keeps serving until leadership has moved, and then redirects clients to the new leaders.
        self.broker.lifecycle.controlled_shutdown(self.broker.config.max_shutdown_delay, &self.failed).await;
        self.broker.partitions.directories().iter().for_each(|directory| directory.resign());

        // Once that metadata is applied, this broker leads no partitions. That completes the requests waiting
        // for replication, so that they do not keep their connections open.
        let id = self.broker.node_id;
        let inactive = self.broker.wait_for_metadata(|image| image.active_broker(id).is_none());
        if tokio::time::timeout(METADATA_TIMEOUT, inactive).await.is_err() {
            warn!(
                "timed out waiting for the cluster metadata to reflect this broker's shutdown; \
                 shutting down anyway"
            );
        }

        self.broker.resources.stopping.cancel();
        self.broker.share_partitions.close_all();
        self.broker.groups.stop();
        self.broker.transactions.stop();
        self.broker.share_states().stop();
        self.broker.replication.stop();

        self.connections.close();
        if tokio::time::timeout(DRAIN_TIMEOUT, self.connections.wait()).await.is_err() {
            warn!(
                connections = self.connections.len(),
                "timed out waiting for connections to close during shutdown; shutting down anyway"
            );
        }

        self.tasks.close();
        if tokio::time::timeout(DRAIN_TIMEOUT, self.tasks.wait()).await.is_err() {
            warn!("timed out waiting for background tasks during shutdown; shutting down anyway");
        }

        let epoch = self.broker.lifecycle.epoch().load(Ordering::Acquire);
        let partitions = self.broker.partitions.clone();
        let per_directory = usize::try_from(self.broker.current_config().log.recovery_threads).unwrap_or(1);
        let threads = per_directory * partitions.directories().len();
        let cleaner = self.broker.cleaner.clone();
        let close = move || {
            cleaner.stop();
            partitions.close(epoch, threads, clock::now());
        };
        if tokio::task::spawn_blocking(close).await.is_err() {
            warn!(
                "internal error: closing the logs panicked; logs that were not closed will be recovered at \
                 the next start. Please report this bug"
            );
        }

        // Hands over quorum leadership. The listeners stop afterward, so that late requests learn of the
        // change.
        if let Err(error) = self.broker.controller.stop().await {
            warn!(%error, "the controller did not shut down cleanly; shutting down anyway");
        }
        self.server.stop().await;
        info!(took = ?started_at.elapsed(), "broker stopped");
    }
}
