//! The state shared by a broker's tiered partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use ottla_client::admin::{StoreState, TieringReport};
use ottla_common::clock::Millis;
use ottla_log::TimestampMs;
use ottla_quorum::MetadataImage;
use ottla_store::Store;
use ottla_tiering::{PartitionId, RemoteSegment, SegmentState, SegmentStore, metadata};
use ottla_wire::Str;
use ottla_wire::batch::{BatchBuilder, Record};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::health::StoreFailure;
use super::limit::ConcurrencyLimit;
use super::ownership::Ownership;
use super::reads::PendingReads;
use super::state::{Position, StateView};
use super::{Environment, StatePartition, TaskError, TieredPartition, TopicStats};
use crate::config::RemoteStorageConfig;
use crate::partition::{Partition, RemoteTier as _, ReplicaManager};
use crate::quota::ReplicationQuota;

/// Tiered storage on one broker.
#[doc(alias = "RemoteLogManager")]
pub struct TieredStorage {
    pub(super) environment: Arc<dyn Environment>,
    pub(super) config: ArcSwap<RemoteStorageConfig>,
    pub(super) partitions: Arc<ReplicaManager>,
    pub(super) segments: SegmentStore,
    pub(super) state: Arc<StateView>,
    pub(super) ownership: Ownership,
    pub(super) reads: PendingReads,
    pub(super) copiers: ConcurrencyLimit,
    pub(super) deleters: ConcurrencyLimit,
    pub(super) copy_quota: ReplicationQuota,
    pub(super) fetch_quota: ReplicationQuota,
    /// The failures of deletions that are not tied to a replica, such as those of deleted topics.
    pub(super) cleanup_failures: Mutex<BTreeMap<StatePartition, StoreFailure>>,
    hosted: Mutex<BTreeMap<PartitionId, Weak<TieredPartition>>>,
}

impl fmt::Debug for TieredStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TieredStorage").finish_non_exhaustive()
    }
}

impl TieredStorage {
    /// Creates the service without starting any task. `environment` must use the same `state`.
    pub fn new(
        (environment, state): (Arc<dyn Environment>, Arc<StateView>),
        (store, prefix): (Arc<dyn Store>, String),
        config: &RemoteStorageConfig,
        partitions: Arc<ReplicaManager>,
    ) -> Arc<Self> {
        let spawner = Arc::clone(&environment);
        let response_bytes = config.cache_bytes / 4;
        let spawn = Box::new(move |task| spawner.spawn(task));
        state.subscribe(StatePartition::Claims);

        let storage = Self {
            ownership: Ownership::new(Arc::clone(&store), &prefix),
            segments: SegmentStore::new(store, prefix, config.cache_bytes - response_bytes, spawn),
            reads: PendingReads::new(response_bytes),
            copiers: ConcurrencyLimit::default(),
            deleters: ConcurrencyLimit::default(),
            copy_quota: ReplicationQuota::with_window(config.copy_quota_window, config.copy_quota_windows),
            fetch_quota: ReplicationQuota::with_window(config.fetch_quota_window, config.fetch_quota_windows),
            config: ArcSwap::from_pointee(config.clone()),
            cleanup_failures: Mutex::default(),
            hosted: Mutex::default(),
            environment,
            partitions,
            state,
        };

        storage.configure(config);
        Arc::new(storage)
    }

    /// Applies the dynamic properties.
    pub fn configure(&self, config: &RemoteStorageConfig) {
        self.copy_quota.set_limit(config.copy_bytes_per_second);
        self.fetch_quota.set_limit(config.fetch_bytes_per_second);
        self.config.store(Arc::new(config.clone()));
    }

    /// The properties in effect.
    pub fn config(&self) -> Arc<RemoteStorageConfig> {
        self.config.load_full()
    }

    /// Attaches the partitions that newly need tiered storage. The caller runs their tasks.
    pub fn attach_new(self: &Arc<Self>) -> Vec<Arc<TieredPartition>> {
        self.partitions.take_newly_tiered().filter_map(|partition| self.attach(partition)).collect()
    }

    fn attach(self: &Arc<Self>, partition: Arc<Partition>) -> Option<Arc<TieredPartition>> {
        let id = PartitionId { topic_id: partition.topic_id(), partition: partition.name().partition };
        let mut hosted = self.hosted.lock();
        let mut siblings =
            hosted.range(PartitionId { partition: 0, ..id }..=PartitionId { partition: i32::MAX, ..id });
        let counters =
            siblings.find_map(|(_, sibling)| Some(sibling.upgrade()?.counters.clone())).unwrap_or_default();

        let tiered = Arc::new(TieredPartition::new(Arc::clone(self), partition, id, counters));
        tiered.partition.attach_tier(Arc::downgrade(&tiered) as _).then(|| {
            self.state.subscribe(self.metadata_partition_of(id));
            hosted.insert(id, Arc::downgrade(&tiered));
            tiered
        })
    }

    /// The tiered part of a replica, once it is attached.
    pub fn replica(&self, partition: &Arc<Partition>) -> Option<Arc<TieredPartition>> {
        let id = PartitionId { topic_id: partition.topic_id(), partition: partition.name().partition };
        self.hosted.lock().get(&id)?.upgrade().filter(|tiered| Arc::ptr_eq(&tiered.partition, partition))
    }

    pub(super) fn hosted(&self) -> Vec<Arc<TieredPartition>> {
        let mut hosted = self.hosted.lock();
        hosted.retain(|_, tiered| tiered.strong_count() > 0);
        hosted.values().filter_map(Weak::upgrade).collect()
    }

    /// The statistics of each tiered topic with a local replica.
    pub fn topic_stats(&self) -> BTreeMap<Str, TopicStats> {
        let mut stats_by_topic = BTreeMap::<_, TopicStats>::new();
        for tiered in self.hosted() {
            let stats = stats_by_topic.entry(tiered.partition.name().topic.clone()).or_default();
            stats.counters = tiered.counters.clone();
            stats.blocked_bytes += tiered.health.lock().blocked_bytes;
            stats.partitions.extend(
                tiered.partition.leadership().is_leader.then(|| (tiered.id.partition, *tiered.stats.lock())),
            );
        }
        stats_by_topic
    }

    /// The state for the admin port.
    pub fn report(&self, image: &MetadataImage) -> TieringReport {
        let mut report = self.ownership.report(self.monotonic());
        if report.state == StoreState::Ready
            && let Some(message) = self.write_failure()
        {
            report.state = StoreState::Unreachable;
            report.message = message;
        }
        report.warning = self.sharing_warning().or_else(|| self.blocked_follower());

        for stats in self.topic_stats().values().flat_map(|topic| topic.partitions.values()) {
            report.copy_lag_segments += stats.copy_lag.0;
            report.copy_lag_bytes += stats.copy_lag.1;
            report.remote_bytes += stats.remote.1;
        }
        // The operator removes a store only once nothing is left to delete.
        for state_partition in (0..self.config().metadata_partitions).map(StatePartition::Metadata) {
            let name = state_partition.name();
            if image
                .partition(&name.topic, name.partition)
                .is_some_and(|state| state.leader == self.node_id())
            {
                report.remote_bytes += self.undeleted_bytes(state_partition, image);
            }
        }
        report
    }

    /// The bytes of downloads in memory.
    pub fn cached_bytes(&self) -> usize {
        self.segments.cached_bytes() + self.reads.held_bytes()
    }

    /// Applies fetched records of an internal topic, and wakes the affected partitions.
    ///
    /// # Errors
    /// A batch is corrupt. Earlier batches are applied.
    pub fn consume(
        &self,
        state_partition: StatePartition,
        from: Position,
        records: &Bytes,
    ) -> Result<(), TaskError> {
        let mut changed = BTreeSet::new();
        let applied = self.state.apply(state_partition, from, records, &mut changed);
        if self.state.is_loaded(state_partition) {
            let hosted = self.hosted.lock();
            changed.iter().filter_map(|id| hosted.get(id)?.upgrade()).for_each(|tiered| tiered.wake());
        }
        applied
    }

    /// Catches up with a partition of `__remote_log_metadata`, unless that has happened before.
    ///
    /// # Errors
    /// Its leader or the controller is not available.
    pub async fn load(&self, state_partition: StatePartition) -> Result<(), TaskError> {
        if self.state.is_loaded(state_partition) {
            return Ok(());
        }

        self.state.subscribe(state_partition);
        self.environment.catch_up(state_partition).await?;
        self.state.set_loaded(state_partition);

        for tiered in
            self.hosted().iter().filter(|tiered| self.metadata_partition_of(tiered.id) == state_partition)
        {
            tiered.wake();
            tiered.partition.wake_consumers();
        }
        Ok(())
    }

    pub(super) fn metadata_partition_of(&self, partition: PartitionId) -> StatePartition {
        StatePartition::Metadata(metadata::partition_for(partition, self.config.load().metadata_partitions))
    }

    pub(super) fn node_id(&self) -> i32 {
        self.partitions.context().node_id
    }

    pub(super) fn monotonic(&self) -> Millis {
        self.partitions.context().now()
    }

    /// The wall clock, capped if it is far ahead of the object store's. A future timestamp would delay
    /// cleanup.
    pub(super) fn capped_now(&self) -> TimestampMs {
        self.ownership.deletion_time(self.environment.now())
    }

    /// Appends records in one batch, and waits until they are in this broker's view.
    pub(super) async fn publish(
        &self,
        state_partition: StatePartition,
        values: Vec<Bytes>,
    ) -> Result<(), TaskError> {
        let mut batch = BatchBuilder::new(0);
        let timestamp = self.environment.now().0;
        for value in values {
            batch.push(Record { timestamp, value: Some(value), ..Record::default() });
        }
        self.environment.append(state_partition, batch.build()).await
    }

    /// Publishes a state transition for segments of one partition.
    pub(super) async fn set_state(
        &self,
        segments: &[Arc<RemoteSegment>],
        state: SegmentState,
    ) -> Result<(), TaskError> {
        let Some(first) = segments.first() else { return Ok(()) };
        let node_id = self.node_id();
        let now = self.capped_now();
        let values: Result<_, _> =
            segments.iter().map(|segment| metadata::encode_change(segment, state, node_id, now)).collect();
        self.publish(self.metadata_partition_of(first.partition), values?).await
    }

    /// Runs blocking disk I/O.
    pub(super) async fn blocking<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<R, TaskError> + Send + 'static,
    ) -> Result<R, TaskError> {
        let (sender, result) = oneshot::channel();
        self.environment.spawn_blocking(Box::new(move || drop(sender.send(work()))));
        result.await.map_err(|_| TaskError::Unavailable("the broker is shutting down".into()))?
    }
}
