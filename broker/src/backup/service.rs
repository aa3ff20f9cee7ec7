//! The state that a broker's backup and restore tasks share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use ottla_backup::protocol::{BackupStatus, BrokerProbe, ProblemKind, StoreCheckRequest};
use ottla_backup::state::{self, CLUSTER, PlanId};
use ottla_backup::upload::{TaskOutcome, UploadRequest, upload};
use ottla_backup::{BackupError, BackupLocation, Repository};
use ottla_common::clock::{self, Now};
use ottla_quorum::MetadataImage;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::cluster::ClusterNodes;
use super::downloads::DownloadProgress;
use super::leader::HostedLogs;
use super::on_demand::RestorePointRequests;
use super::setup::BackupSetup;
use super::status::{CoordinatorStatus, OUTDATED_ALLOWED, source_in_use};
use crate::cluster_client::ClusterClients;
use crate::partition::{ImportTier, ReplicaManager};

/// Backup and restore on one broker. It always runs, because a restore continues after its config is removed.
pub struct BackupService {
    pub(super) setup: BackupSetup,
    pub(super) cluster: ClusterNodes,
    pub(super) partitions: Arc<ReplicaManager>,
    pub(super) tiering: Option<Arc<dyn ImportTier>>,
    /// The currently applied metadata.
    pub(super) images: watch::Sender<Arc<MetadataImage>>,
    /// The coordinator's part of the status.
    pub(super) coordinator_status: Mutex<CoordinatorStatus>,
    pub(super) restore_point_requests: RestorePointRequests,
    /// The download progress per restore: of its plan, and of internal, other non-tiered, and tiered topics.
    pub(super) downloads: Mutex<BTreeMap<PlanId, [Arc<Mutex<DownloadProgress>>; 4]>>,
    /// The encoded restore plans of a restore drill.
    pub(super) drill_plans: Mutex<BTreeMap<PlanId, Bytes>>,
    tasks: TaskTracker,
    pub(super) stopping: CancellationToken,
}

impl BackupService {
    /// Starts the downloads of unfinished restores. All tasks end with `stopping`.
    pub fn start(
        setup: BackupSetup,
        clients: ClusterClients,
        tiering: Option<Arc<dyn ImportTier>>,
        (partitions, image): (Arc<ReplicaManager>, Arc<MetadataImage>),
        (tasks, stopping): (TaskTracker, CancellationToken),
    ) -> Arc<Self> {
        let (coordinator_status, downloads) = Default::default();
        let cluster = ClusterNodes::new(clients);
        let images = watch::Sender::new(image);
        let service = Arc::new(Self {
            setup,
            cluster,
            partitions,
            tiering,
            images,
            coordinator_status,
            restore_point_requests: RestorePointRequests::default(),
            downloads,
            drill_plans: Mutex::default(),
            tasks,
            stopping,
        });

        service.spawn(Arc::clone(&service).supervise_downloads().boxed());
        service
    }

    /// Publishes a metadata image that the replica manager has applied.
    pub fn apply(&self, image: &Arc<MetadataImage>) {
        self.images.send_replace(Arc::clone(image));
    }

    /// Whether this broker is configured to back up.
    pub fn is_enabled(&self) -> bool {
        self.setup.backup.is_some()
    }

    /// The partitions, for the coordinator's requests.
    pub fn logs(&self) -> HostedLogs {
        let pause = || tokio::time::sleep(Duration::from_millis(5)).boxed();
        HostedLogs {
            partitions: Arc::clone(&self.partitions),
            image: self.image(),
            pause,
            sleep: |duration| tokio::time::sleep(duration).boxed(),
            received_at: self.partitions.context().now(),
        }
    }

    /// Handles `BackupRequest::Upload`.
    ///
    /// # Errors
    /// The store failed, or this broker has no backup store or a different one than the coordinator.
    pub async fn upload(&self, request: UploadRequest) -> Result<Vec<TaskOutcome>, BackupError> {
        let repository = self.repository(&self.image().cluster_id)?;
        let logs = self.logs();
        self.run_blocking(async move { upload(&repository, &logs, request).await }.boxed()).await?
    }

    /// Handles `BackupRequest::CheckStore`.
    ///
    /// # Errors
    /// The store failed, or this broker has no backup store or a different one than the coordinator.
    pub async fn check_store(&self, request: StoreCheckRequest) -> Result<(), BackupError> {
        let repository = self.repository(&self.image().cluster_id)?;
        self.run_blocking(async move { repository.check_store(&request).await }.boxed()).await?
    }

    /// Handles `BackupRequest::Name`.
    ///
    /// # Errors
    /// The name is invalid, the store failed, or this broker has no backup store.
    pub async fn record_name(&self, name: &str) -> Result<(), BackupError> {
        let repository = self.repository(&self.image().cluster_id)?;
        let name = name.to_owned();
        self.run_blocking(async move { repository.record_name(&name).await }.boxed()).await?
    }

    /// Handles `BackupRequest::Probe`: reports this broker's clock and memory limit.
    pub fn probe(&self) -> BrokerProbe {
        BrokerProbe { now: clock::now(), memory_bytes: self.setup.memory_bytes }
    }

    /// Handles `BackupRequest::Status`.
    pub fn status(&self) -> BackupStatus {
        let image = self.image();
        let source = state::get::<PlanId>(&image, CLUSTER, state::PLAN).map(|plan| plan.source);
        let mut status = self.coordinator_status.lock().report(source.as_deref(), Now::read());
        status.is_enabled = self.is_enabled();
        status.lost = state::lost_ranges(&image);
        status.holds = state::retention_holds(&image);
        status.problems.extend(source_in_use(&image).map(|text| (ProblemKind::SourceInUse, text)));
        let allows_outdated = self.setup.restore.as_ref().is_some_and(|(request, _)| request.allows_outdated);
        if allows_outdated && state::restored_point(&image).is_some() {
            status.problems.insert(ProblemKind::OutdatedAllowed, OUTDATED_ALLOWED.to_owned());
        }

        let downloads = self.downloads.lock();
        let revoked: String = state::get(&image, CLUSTER, state::REVOKED).unwrap_or_default();
        BackupStatus {
            restored_point: state::restored_point(&image),
            revoked: revoked.lines().map(str::to_owned).collect(),
            downloading: state::topics_with::<PlanId>(&image, state::PLAN)
                .iter()
                .map(|(name, _)| name.to_string())
                .collect(),
            remaining_bytes: downloads
                .values()
                .flatten()
                .map(|progress| progress.lock().remaining_bytes)
                .sum(),
            download_problem: downloads
                .values()
                .flatten()
                .find_map(|progress| progress.lock().last_error.clone()),
            ..status
        }
    }

    /// How many missing or corrupt objects this broker has found since it became the backup coordinator.
    pub fn damaged_objects(&self) -> u64 {
        self.coordinator_status.lock().damaged_objects
    }

    pub(super) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.images.borrow())
    }

    /// Waits for a metadata image that satisfies `predicate`.
    pub(super) async fn wait_for_image(
        &self,
        predicate: &(dyn Fn(&MetadataImage) -> bool + Sync),
    ) -> Arc<MetadataImage> {
        self.images
            .subscribe()
            .wait_for(|image| predicate(image))
            .await
            .map_or_else(|_| self.image(), |image| Arc::clone(&image))
    }

    pub(super) fn is_coordinator(&self, image: &MetadataImage) -> bool {
        state::coordinator(image) == Some(self.partitions.context().node_id)
    }

    /// Returns the location of a cluster's backup. `None` means any cluster other than this one.
    pub(super) fn location(&self, cluster_id: Option<&str>) -> Result<&BackupLocation, BackupError> {
        let restore_location =
            self.setup.restore_location.as_ref().filter(|_| cluster_id != Some(&*self.image().cluster_id));
        restore_location.or(self.setup.backup_location.as_ref()).ok_or_else(|| {
            let id = self.partitions.context().node_id;
            BackupError::Refused(format!(
                "broker {id} has no store for this backup: set ottla.backup.store.* on all brokers, \
                 or name another cluster with --cluster-id"
            ))
        })
    }

    pub(super) fn repository(&self, cluster_id: &str) -> Result<Repository, BackupError> {
        Ok(self.location(Some(cluster_id))?.repository(cluster_id))
    }

    pub(super) fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.spawn_on(self.stopping.clone().run_until_cancelled_owned(task), &self.setup.handle);
    }

    /// Runs a disk-bound or CPU-bound task on a blocking thread.
    pub(super) async fn run_blocking<T: Send + 'static>(
        &self,
        task: BoxFuture<'static, T>,
    ) -> Result<T, BackupError> {
        let handle = self.setup.handle.clone();
        let cancel = self.stopping.child_token();
        let _guard = cancel.clone().drop_guard();
        let run = move || handle.block_on(cancel.run_until_cancelled_owned(task));
        let result = self.tasks.spawn_blocking_on(run, &self.setup.handle).await;
        result.ok().flatten().ok_or_else(|| BackupError::unavailable("the broker is shutting down"))
    }
}

impl std::fmt::Debug for BackupService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupService").finish_non_exhaustive()
    }
}
