//! The node's interface to its controller: submits requests and reads the published metadata.

mod broker_requests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Instant;

use arc_swap::{ArcSwap, ArcSwapOption};
use ottla_client::ConnectionOptions;
use ottla_common::random_uuid;
use ottla_log::disk::Disk;
use ottla_quorum::image::SecurityImage;
use ottla_quorum::{
    DiskReserve, MetadataImage, Quorum, QuorumConfig, QuorumError, QuorumRequest, QuorumResponse,
    QuorumStatus,
};
use ottla_security::InterNodeSettings;
use ottla_wire::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterConfigsRequest, AlterConfigsResponse,
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};
use ottla_wire::{ErrorCode, Str, Uuid};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::configs::{legacy_alter, quotas};
use crate::metrics::{MetricsRecorder, RaftMetrics};
use crate::mutation_quota::{MutationLimit, QuotaExceeded};
use crate::network::Network;
use crate::quorum::describe;
use crate::settings::ControllerSettings;
use crate::state::{CommitCallback, Controller};
use crate::task::{ControllerTask, Leadership, Message, Publisher, now};
use crate::topics::{self, CreateTopicsContext};
use crate::{ApiError, ControllerError, configs, features};

/// A handle to this node's controller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ControllerHandle {
    jobs: Sender<Message>,
    current: Arc<ArcSwap<MetadataImage>>,
    stale_security: Arc<ArcSwapOption<SecurityImage>>,
    changes: watch::Receiver<Arc<MetadataImage>>,
    leadership: watch::Receiver<Leadership>,
    metrics: Arc<Mutex<MetricsRecorder>>,
    links: InterNodeSettings,
}

/// The size limit for quorum responses. It must fit a chunk of the log or of a snapshot.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

impl ControllerHandle {
    /// Opens the metadata log, joins the quorum, and starts the controller's thread. If this node is the only
    /// voter, it is the active controller when this returns. Blocks on I/O. `runtime` runs the connections to
    /// other nodes.
    ///
    /// # Errors
    /// The log directory is unusable, in which case nothing was written, or a write failed.
    pub fn start(
        settings: ControllerSettings,
        disk: Arc<dyn Disk>,
        disk_reserve: DiskReserve,
        runtime: Handle,
    ) -> Result<Self, QuorumError> {
        let options = ConnectionOptions {
            client_id: Str::from(format!("raft-client-{}", settings.config.node_id)),
            timeout: settings.config.quorum.request_timeout,
            max_response_bytes: MAX_RESPONSE_BYTES,
            security: settings.links.to_controllers(),
        };
        let config = QuorumConfig { disk_reserve, ..settings.quorum() };
        let quorum = Quorum::open(config, disk, now())?;

        let (mut handle, publisher, messages) = Self::with_channels(settings.identity.cluster_id.clone());
        handle.stale_security.store(Some(Arc::clone(&quorum.local_image().security)));
        handle.links = settings.links.clone();

        let controller = Controller::new(quorum, settings, now())?;
        let network = Network::new(runtime, options, handle.jobs.clone(), Arc::clone(&handle.metrics));
        let task = ControllerTask::start(controller, publisher, network);
        thread::Builder::new()
            .name("controller".to_owned())
            .spawn(move || task.run(&messages))
            .map_err(|cause| QuorumError::Io { path: "controller thread".into(), cause })?;
        Ok(handle)
    }

    /// A handle without a controller behind it.
    #[cfg(feature = "testing")]
    pub fn detached() -> Self {
        Self::with_channels("cluster".into()).0
    }

    /// Creates a handle, along with the controller thread's ends of its channels.
    pub(super) fn with_channels(cluster_id: Str) -> (Self, Publisher, Receiver<Message>) {
        let empty = Arc::new(MetadataImage::empty(cluster_id));
        let current = Arc::new(ArcSwap::new(Arc::clone(&empty)));
        let (sender, changes) = watch::channel(empty);
        let (leaders, leadership) = watch::channel(Leadership::default());
        let stale_security = Arc::default();
        let metrics = Arc::default();
        let publisher = Publisher {
            stale_security: Arc::clone(&stale_security),
            current: Arc::clone(&current),
            changes: sender,
            leadership: leaders,
            metrics: Arc::clone(&metrics),
        };

        let (jobs, messages) = channel();
        (
            Self {
                jobs,
                current,
                stale_security,
                changes,
                leadership,
                metrics,
                links: InterNodeSettings::default(),
            },
            publisher,
            messages,
        )
    }

    /// Sends a message to the controller.
    #[cfg(feature = "testing")]
    pub(super) fn send(&self, message: Message) {
        drop(self.jobs.send(message));
    }

    /// The settings for connections between nodes.
    pub fn links(&self) -> &InterNodeSettings {
        &self.links
    }

    /// The newest committed metadata.
    #[inline]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.current.load_full()
    }

    /// The possibly stale ACLs that the local log had at startup. `None` once [`Self::has_caught_up`].
    #[inline]
    pub fn stale_security(&self) -> Option<Arc<SecurityImage>> {
        self.stale_security.load_full()
    }

    /// Whether [`Self::image`] includes everything that the quorum had committed when this node started.
    pub fn has_caught_up(&self) -> bool {
        self.stale_security.load().is_none()
    }

    /// Subscribes to new images. A slow receiver sees only the latest.
    pub fn image_changes(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.changes.clone()
    }

    /// Subscribes to the quorum's leadership.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// The quorum's metrics. Does not wait for the controller thread.
    pub fn metrics(&self) -> RaftMetrics {
        self.metrics.lock().read(now().monotonic)
    }

    /// Whether this node is the active controller.
    pub fn is_active(&self) -> bool {
        // The last published value is stale once the controller thread has exited.
        self.leadership.has_changed().is_ok() && self.leadership.borrow().is_active_here
    }

    /// Passes another node's request to the quorum. A fetch may block for up to its maximum wait time.
    ///
    /// # Errors
    /// The controller has stopped.
    pub async fn quorum_request(&self, request: QuorumRequest) -> Result<QuorumResponse, ControllerError> {
        let (sender, receiver) = oneshot::channel();
        self.jobs.send(Message::Request(request, sender)).map_err(|_| ControllerError::Stopped)?;
        receiver.await.map_err(|_| ControllerError::Stopped)
    }

    /// Returns when the controller has stopped, on request or because its log has failed.
    pub async fn stopped(&self) {
        let mut changes = self.changes.clone();
        while changes.changed().await.is_ok() {}
    }

    /// Handles CreateTopics, charging `quota` for the partitions. The created topics are in the image when
    /// this returns.
    pub async fn create_topics(
        &self,
        request: CreateTopicsRequest,
        quota: impl MutationLimit,
    ) -> CreateTopicsResponse {
        if request.timeout_ms <= 0 {
            return topics::create_topics_error(&request, &ApiError::timed_out());
        }

        let job = move |controller: &mut Controller, request: &CreateTopicsRequest| {
            let mut context = CreateTopicsContext {
                config: &controller.settings.config,
                generate_id: &mut generate_topic_id,
                record_mutations: &mut |partitions| record_quota_usage(&quota, partitions),
            };
            let decision = topics::create_topics(controller.quorum.image(), request, &mut context);
            Ok(controller.write(decision)?)
        };
        self.submit_request(request, topics::create_topics_error, job).await
    }

    /// Handles DeleteTopics, charging `quota` for the partitions.
    pub async fn delete_topics(
        &self,
        request: DeleteTopicsRequest,
        quota: impl MutationLimit,
    ) -> DeleteTopicsResponse {
        if request.timeout_ms <= 0 {
            return topics::delete_topics_error(&request, &ApiError::timed_out());
        }

        let job = move |controller: &mut Controller, request: &DeleteTopicsRequest| {
            let enabled = controller.settings.config.topics.delete_enable;
            let mut charge = |partitions| record_quota_usage(&quota, partitions);
            let decision = topics::delete_topics(controller.image(), request, enabled, &mut charge);
            Ok(controller.write(decision)?)
        };
        self.submit_request(request, topics::delete_topics_error, job).await
    }

    /// Handles CreatePartitions, charging `quota` for the partitions.
    pub async fn create_partitions(
        &self,
        request: CreatePartitionsRequest,
        quota: impl MutationLimit,
    ) -> CreatePartitionsResponse {
        let job = move |controller: &mut Controller, request: &CreatePartitionsRequest| {
            let mut charge = |partitions| record_quota_usage(&quota, partitions);
            let config = &controller.settings.config;
            let decision = topics::create_partitions(controller.image(), request, config, &mut charge);
            Ok(controller.write(decision)?)
        };
        self.submit_request(request, topics::create_partitions_error, job).await
    }

    /// Handles IncrementalAlterConfigs.
    pub async fn incremental_alter_configs(
        &self,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let job = |controller: &mut Controller, request: &IncrementalAlterConfigsRequest| {
            let decision =
                configs::incremental_alter_configs(controller.image(), request, &controller.settings.config);
            Ok(controller.write(decision)?)
        };
        self.submit_request(request, configs::error_response, job).await
    }

    /// Handles AlterConfigs.
    pub async fn alter_configs(&self, request: AlterConfigsRequest) -> AlterConfigsResponse {
        let job = |controller: &mut Controller, request: &AlterConfigsRequest| {
            let decision =
                legacy_alter::alter_configs(controller.image(), request, &controller.settings.config);
            Ok(controller.write(decision)?)
        };
        self.submit_request(request, legacy_alter::error_response, job).await
    }

    /// Handles AlterClientQuotas. `unknown_hosts` are the request's host names that did not resolve.
    pub async fn alter_client_quotas(
        &self,
        request: AlterClientQuotasRequest,
        unknown_hosts: BTreeSet<Str>,
    ) -> AlterClientQuotasResponse {
        let job = move |controller: &mut Controller, request: &AlterClientQuotasRequest| {
            let decision = quotas::alter_client_quotas(controller.image(), request, &unknown_hosts);
            Ok(controller.write(decision)?)
        };
        self.submit_request(request, quotas::error_response, job).await
    }

    /// Handles an UpdateFeatures request with the API version `version`.
    pub async fn update_features(
        &self,
        request: UpdateFeaturesRequest,
        version: i16,
    ) -> UpdateFeaturesResponse {
        let result = self.submit(move |task| task.update_features(&request, version)).await;
        result.unwrap_or_else(|error| features::error_response(&to_topic_error(&error)))
    }

    /// Handles DescribeQuorum.
    pub async fn describe_quorum(&self, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
        match self.quorum_status().await {
            Ok(status) => describe::describe_quorum(&request, &status),
            Err(error) => describe::error_response(error.code()),
        }
    }

    /// The quorum's leader and voters, with their replication progress.
    ///
    /// # Errors
    /// The controller has stopped.
    pub async fn quorum_status(&self) -> Result<QuorumStatus, ControllerError> {
        self.inspect(|task| Ok(task.quorum.status())).await
    }

    /// Writes a snapshot of the metadata now, if there is anything new.
    ///
    /// # Errors
    /// The snapshot cannot be written.
    pub async fn snapshot(&self) -> Result<(), ControllerError> {
        self.inspect(|task| {
            task.quorum.snapshot(task.now.wall)?;
            Ok(())
        })
        .await
    }

    /// Closes the metadata log and stops the controller thread.
    ///
    /// # Errors
    /// The log cannot be closed cleanly, or the controller had stopped before.
    pub async fn stop(&self) -> Result<(), ControllerError> {
        let (done, stopped) = oneshot::channel();
        let message = Message::Stop(Box::new(move |result| {
            // The caller may have dropped the receiver.
            let _ = done.send(result);
        }));

        self.jobs.send(message).map_err(|_| ControllerError::Stopped)?;
        stopped.await.map_err(|_| ControllerError::Stopped)?
    }

    /// Runs `job` for a request on the active controller, and returns the response once its records are
    /// committed. `error_response` builds the response if the job fails, or if this node is not the active
    /// controller or loses that role before the commit.
    pub async fn submit_request<Q: Send + Sync + 'static, R: Send + 'static>(
        &self,
        request: Q,
        error_response: impl FnOnce(&Q, &ApiError) -> R,
        job: impl FnOnce(&mut Controller, &Q) -> Result<R, ControllerError> + Send + 'static,
    ) -> R {
        let request = Arc::new(request);
        let job_request = Arc::clone(&request);
        let result = self.submit(move |controller| job(controller, &job_request)).await;
        result.unwrap_or_else(|error| error_response(&request, &to_topic_error(&error)))
    }

    /// Runs a job on the active controller, and returns its result once all records written so far are
    /// committed.
    ///
    /// # Errors
    /// The job's own error is returned immediately. Also fails if this node is not the active controller, or
    /// loses that role before the commit.
    pub(super) async fn submit<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Controller) -> Result<T, ControllerError> + Send + 'static,
    ) -> Result<T, ControllerError> {
        let (sender, receiver) = oneshot::channel();
        // Send errors are ignored, because the caller may have dropped the receiver.
        let run =
            move |controller: &mut Controller| match controller.check_active().and_then(|()| job(controller))
            {
                Ok(result) => Some(Box::new(move |committed: Result<(), ControllerError>| {
                    let _ = sender.send(committed.map(|()| result));
                }) as CommitCallback),
                Err(error) => {
                    let _ = sender.send(Err(error));
                    None
                }
            };

        self.jobs.send(Message::Run(Box::new(run))).map_err(|_| ControllerError::Stopped)?;
        receiver.await.map_err(|_| ControllerError::Stopped)?
    }

    /// Runs a job that writes no records, and so does not need the active controller.
    async fn inspect<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Controller) -> Result<T, ControllerError> + Send + 'static,
    ) -> Result<T, ControllerError> {
        let (sender, receiver) = oneshot::channel();
        let run = move |controller: &mut Controller| {
            // The caller may have dropped the receiver.
            let _ = sender.send(job(controller));
            None
        };

        self.jobs.send(Message::Run(Box::new(run))).map_err(|_| ControllerError::Stopped)?;
        receiver.await.map_err(|_| ControllerError::Stopped)?
    }
}

fn generate_topic_id() -> Result<Uuid, ApiError> {
    random_uuid().map_err(|error| ApiError::new(ErrorCode::UnknownServerError, error.to_string()))
}

fn record_quota_usage(quota: &impl MutationLimit, partitions: usize) -> Result<(), ApiError> {
    let throttled =
        |error: QuotaExceeded| ApiError::new(ErrorCode::ThrottlingQuotaExceeded, error.to_string());
    quota.record_mutations(partitions, Instant::now()).map_err(throttled)
}

fn to_topic_error(error: &ControllerError) -> ApiError {
    ApiError::new(error.code(), error.to_string())
}
