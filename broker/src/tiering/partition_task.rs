//! The background task of one tiered replica. Each step starts from the current state, so the task can be
//! stopped at any time. A `Lineage` is the replica's leader epoch history and offset range.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::future::BoxFuture;
use ottla_common::clock::Millis;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{Offset, TimestampMs, TimestampOffset};
use ottla_tiering::plan::LeaderView;
use ottla_tiering::{Lineage, PartitionId, RemoteLog};
use ottla_wire::Uuid;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::health::ReplicaHealth;
use super::stats::TopicCounters;
use super::{LeaderStats, TaskError, TieredStorage};
use crate::partition::{Partition, PartitionError, RemoteFetch, RemoteSlice, RemoteTier};

/// How long earlier uploads are distrusted after tiering is re-enabled, in ms.
const REENABLE_GRACE_MS: i64 = 600_000;

/// When the driver calls [`TieredPartition::step`] again, unless the partition is woken before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NextStep {
    /// At once.
    Now,
    /// In about a second: a segment waits for the quota or for the last stable offset.
    Soon,
    /// After `remote.log.manager.task.interval.ms`.
    Later,
    /// The replica is gone.
    Never,
}

/// A replica of a topic that uses or has used tiered storage.
pub struct TieredPartition {
    pub(super) storage: Arc<TieredStorage>,
    pub(super) partition: Arc<Partition>,
    pub(super) id: PartitionId,
    pub(super) counters: TopicCounters,
    pub(super) stats: Mutex<LeaderStats>,
    pub(super) health: Mutex<ReplicaHealth>,
    /// The bytes of the last remote read if its batch exceeded the fetch's limit, or else 0.
    pub(super) oversized_read: AtomicUsize,
    pub(super) woken: Notify,
    needs_bootstrap: AtomicBool,
    /// The newest remote segment seen while tiering was disabled, and when it was last seen in that state.
    last_seen_disabled: Mutex<Option<(Uuid, Millis)>>,
}

impl TieredPartition {
    pub(super) fn new(
        storage: Arc<TieredStorage>,
        partition: Arc<Partition>,
        id: PartitionId,
        counters: TopicCounters,
    ) -> Self {
        Self {
            storage,
            partition,
            id,
            counters,
            stats: Mutex::default(),
            health: Mutex::default(),
            oversized_read: AtomicUsize::new(0),
            woken: Notify::new(),
            needs_bootstrap: AtomicBool::new(false),
            last_seen_disabled: Mutex::default(),
        }
    }

    /// Does the next piece of work.
    ///
    /// # Errors
    /// The store, the disk or another node failed. The driver tries again after a pause.
    pub async fn step(self: &Arc<Self>) -> Result<NextStep, TaskError> {
        let view = match self.refresh_view().await {
            Err(_) if self.partition.directory().is_offline() => return Ok(NextStep::Never),
            Err(TaskError::Partition(PartitionError::NotLeader)) => return Ok(NextStep::Never),
            Err(TaskError::Partition(PartitionError::RemoteNotReady)) => return Ok(NextStep::Later),
            view => view?,
        };

        let needs_bootstrap = self.needs_bootstrap.swap(false, Ordering::AcqRel);
        let Some(view) = view else {
            self.health.lock().clear_store_failures();
            if needs_bootstrap {
                self.bootstrap().await.inspect_err(|_| self.request_bootstrap())?;
            }
            return Ok(NextStep::Later);
        };

        if view.is_stale_leader() || !self.storage.ownership.allows_writes(self.storage.monotonic()) {
            return Ok(NextStep::Later);
        }
        self.run_leader_step(view).await
    }

    /// Runs expiration and upload. A failure of one does not block the other.
    async fn run_leader_step(&self, mut view: LeaderView) -> Result<NextStep, TaskError> {
        let local_time = view.now;
        view.now = self.storage.ownership.deletion_time(local_time);
        let expired = self.expire(&view).await;
        self.health.lock().record_deletion(&expired);

        view.now = local_time;
        let uploaded = self.upload(&view).await;
        self.health.lock().record_upload(&uploaded);

        match (expired, uploaded) {
            (Ok(after_expiry), Ok(after_upload)) => Ok(after_expiry.min(after_upload)),
            (Err(_), Ok(NextStep::Now)) => Ok(NextStep::Now),
            (_, Err(error)) | (Err(error), _) => Err(error),
        }
    }

    /// Passes the uploaded end offset to the log, and updates the metrics. Returns a view if this broker
    /// leads.
    pub(super) async fn refresh_view(self: &Arc<Self>) -> Result<Option<LeaderView>, TaskError> {
        let this = Arc::clone(self);
        let view = self.storage.blocking(move || Ok(this.synchronize()?)).await?;
        *self.stats.lock() =
            view.as_ref().map(|view| LeaderStats::of(view, self.partition.size())).unwrap_or_default();
        Ok(view)
    }

    /// Whether the leader may still delete finished segments because tiering was disabled a moment ago.
    pub(super) fn may_be_deleted(&self, remote: &RemoteLog) -> bool {
        let is_tiered = self.partition.is_tiered();
        let now = self.storage.monotonic();
        let mut disabled = self.last_seen_disabled.lock();
        if is_tiered != Some(true) {
            *disabled = remote.finished().next_back().map(|segment| (segment.id, now));
        }
        disabled.is_some_and(|(id, at)| now.since(at) < REENABLE_GRACE_MS && remote.get(id).is_some())
    }

    fn synchronize(&self) -> Result<Option<LeaderView>, PartitionError> {
        let lineage = self.partition.lineage()?;
        let remote = self.remote_log();
        let is_store_trusted = self.storage.ownership.is_confirmed() && self.storage.check_shared().is_ok();
        let trusted_remote = remote.as_ref().filter(|log| !self.may_be_deleted(log) && is_store_trusted);
        let is_leader = self.partition.leadership().is_leader;
        let uploaded_end = match trusted_remote {
            Some(remote) if is_leader => remote.uploaded_end(&lineage),
            Some(remote) => remote.covered_end(&lineage),
            None => Offset::ZERO,
        };
        let uploaded_end = if is_enforced(Invariant::AwaitUpload) { uploaded_end } else { lineage.end };
        let missing_epochs = remote.as_ref().map(|log| log.missing_epochs(&lineage)).unwrap_or_default();
        self.partition.apply_remote_state(lineage.generation, &missing_epochs, uploaded_end);
        if !missing_epochs.is_empty() {
            self.wake();
        }

        let blocked =
            if is_leader { 0 } else { self.undeletable_bytes(&lineage, remote.as_deref(), uploaded_end)? };
        let now = self.storage.monotonic();
        self.health.lock().set_blocked(blocked, now);

        let remote = remote.filter(|_| missing_epochs.is_empty()).ok_or(PartitionError::RemoteNotReady)?;
        self.partition.leader_view(lineage, remote, self.storage.environment.now())
    }

    /// The local bytes below the leader's newest upload that this follower may not delete yet. If the remote
    /// metadata is not loaded, all closed segments count.
    fn undeletable_bytes(
        &self,
        lineage: &Lineage,
        remote: Option<&RemoteLog>,
        deletable_end: Offset,
    ) -> Result<u64, PartitionError> {
        let newest_end = remote.map_or(lineage.end, |remote| {
            remote
                .finished()
                .rfind(|segment| lineage.contains(segment))
                .map_or(Offset::ZERO, |segment| segment.offsets.end)
        });
        self.partition.bytes_awaiting_upload(deletable_end..newest_end)
    }
}

impl RemoteTier for TieredPartition {
    fn read(self: Arc<Self>, request: RemoteFetch) -> Result<RemoteSlice, PartitionError> {
        self.poll_read(request)
    }

    fn download_size(&self, request: &RemoteFetch) -> Option<usize> {
        self.read_size(request)
    }

    fn start_download(self: Arc<Self>, request: RemoteFetch, reserved_bytes: usize) -> Option<usize> {
        self.start_read(request, reserved_bytes)
    }

    fn keep_unsent(&self, request: &RemoteFetch) {
        self.undo_delivery(request);
    }

    fn find_timestamp(
        self: Arc<Self>,
        at: TimestampMs,
    ) -> BoxFuture<'static, Result<Option<TimestampOffset>, PartitionError>> {
        Box::pin(self.search_by_timestamp(at))
    }

    fn max_timestamp(&self) -> Option<TimestampMs> {
        self.reader().ok().map(|reader| reader.max_timestamp())
    }

    fn remote_log(&self) -> Option<Arc<RemoteLog>> {
        self.storage.state.remote_log(self.storage.metadata_partition_of(self.id), self.id)
    }

    fn request_bootstrap(&self) {
        self.needs_bootstrap.store(true, Ordering::Release);
        self.wake();
    }

    fn wake(&self) {
        self.woken.notify_one();
    }
}
