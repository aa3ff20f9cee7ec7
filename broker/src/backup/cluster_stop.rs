//! The last restore point of a broker that stops, and that of a cluster whose brokers all stop together.
//!
//! A stopping backup coordinator asks the other brokers whether they are stopping too. If all are, they
//! refuse writes, so that its last point has every acknowledged record. The deletion of a Kubernetes
//! namespace removes the Services first, so these steps need no new connection and no controller.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use ottla_backup::coordinator::{call_each, for_all};
use ottla_backup::protocol::ClusterStopStep;
use ottla_backup::{BackupError, state};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::cluster::StopPhase;
use super::on_demand::LAST_POINT_TIMEOUT;
use super::points::RestorePointCreator;
use super::service::BackupService;

/// Brokers that get their signal within this time stop together.
const SAME_STOP_WINDOW: Duration = Duration::from_secs(3);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a leader waits for its followers to fetch the last records.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for the last uploads to a store that has answered so far.
const LAST_UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

impl BackupService {
    /// Waits a limited time for a last restore point, if backup is enabled. A failure is only logged.
    pub async fn prepare_stop(&self) {
        if !self.is_enabled() {
            return;
        }

        self.cluster.advance_to(StopPhase::Stopping);
        let stop_alone = async {
            sleep(SAME_STOP_WINDOW).await;
            self.create_final_restore_point("the shutdown", LAST_POINT_TIMEOUT).await;
        };
        tokio::select! {
            () = stop_alone => return,
            () = self.cluster.wait_for_phase(StopPhase::RefusingWrites) => {}
        }

        let limit = REPLICATION_TIMEOUT + LAST_UPLOAD_TIMEOUT + LAST_POINT_TIMEOUT;
        if timeout(limit, self.cluster.wait_for_phase(StopPhase::Ended)).await.is_err() {
            warn!("timed out waiting for the cluster's last restore point; shutting down anyway");
        }
    }

    /// Whether all brokers are stopping, so that a write would be missing from the backup.
    pub fn refuses_writes(&self) -> bool {
        self.partitions.context().refuses_writes.load(Ordering::Acquire)
    }

    /// Handles `BackupRequest::ClusterStop`.
    pub async fn follow_cluster_stop(&self, step: ClusterStopStep) -> bool {
        if self.cluster.stop_phase() == StopPhase::Running {
            return false;
        }

        match step {
            ClusterStopStep::Ask => true,
            ClusterStopStep::RefuseWrites => {
                self.partitions.context().refuses_writes.store(true, Ordering::Release);
                self.cluster.advance_to(StopPhase::RefusingWrites);
                timeout(REPLICATION_TIMEOUT, self.wait_until_replicated()).await == Ok(Ok(()))
            }
            ClusterStopStep::End => {
                self.cluster.advance_to(StopPhase::Ended);
                true
            }
        }
    }

    pub(super) async fn are_all_brokers_stopping(&self) -> bool {
        self.cluster.stop_phase() != StopPhase::Running
            && self.tell(&state::active_brokers(&self.image()), ClusterStopStep::Ask).await
    }

    /// Between rare points, the brokers would close the idle connections that the last point needs.
    pub(super) async fn keep_connections_open(&self) {
        if self.is_enabled() {
            self.tell(&state::active_brokers(&self.image()), ClusterStopStep::Ask).await;
        }
    }

    /// Takes the cluster's last point.
    pub(super) async fn end_backup(&self, creator: &mut RestorePointCreator<'_>) {
        // A broker that began its shutdown earlier may still lead partitions.
        let image = self.image();
        let brokers = Vec::from_iter(image.cluster.brokers.values().filter(|it| !it.fenced).map(|it| it.id));
        let have_writes_ended = self.tell(&brokers, ClusterStopStep::RefuseWrites).await;

        let limit = if creator.is_store_answering() { LAST_UPLOAD_TIMEOUT } else { LAST_POINT_TIMEOUT };
        let timed_out = |_| BackupError::Unavailable(format!("timed out after {} s", limit.as_secs()));
        match timeout(limit, creator.create_last_point(have_writes_ended)).await.map_err(timed_out).flatten()
        {
            Ok(()) => info!("all brokers are stopping; took the last restore point"),
            Err(error) => warn!(
                %error,
                "all brokers are stopping, but the last restore point failed; the newest records may be only \
                 on the disks"
            ),
        }

        self.tell(&brokers, ClusterStopStep::End).await;
        self.cluster.advance_to(StopPhase::Ended);
    }

    /// Returns whether all these brokers confirm the step.
    async fn tell(&self, brokers: &[i32], step: ClusterStopStep) -> bool {
        let requests = for_all(brokers, &step);
        call_each(&self.cluster, requests).await.into_iter().all(|(_, result)| result == Ok(true))
    }

    /// Waits until the records that this broker has appended as a leader are committed.
    async fn wait_until_replicated(&self) -> Result<(), BackupError> {
        let all = self.partitions.all();
        let read_ends = async move {
            Vec::from_iter(
                all.into_iter().filter_map(|partition| Some((partition.settled_end_offset()?, partition))),
            )
        };

        for (end, partition) in self.run_blocking(read_ends.boxed()).await? {
            while partition.high_watermark() < end {
                sleep(POLL_INTERVAL / 10).await;
            }
        }
        Ok(())
    }
}
