//! Handles the backup coordinator's requests for the partitions and transaction coordinators that this broker
//! leads.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use ottla_backup::protocol::{EpochHistory, PartitionSample, PausedCoordinator, SampleScope};
use ottla_backup::upload::LeaderLogs;
use ottla_backup::{BackupError, PartitionKey, state};
use ottla_common::clock::Millis;
use ottla_coordinators::runtime::{StateMachine as _, WriteContext};
use ottla_coordinators::transaction::Transactions;
use ottla_log::{LeaderEpoch, Offset};
use ottla_quorum::MetadataImage;

use crate::coordinator::Coordinator;
use crate::partition::{Partition, PartitionError, ReplicaManager};

/// The maximum time for which a request can pause the transaction coordinators.
const MAX_PAUSE_MS: i64 = 1000;
/// After this time an upload starts no further read.
const UPLOAD_TIME_LIMIT_MS: i64 = 30_000;
/// After this time an upload reports the packs that it has finished, before the coordinator stops waiting.
const TRANSFER_TIME_LIMIT_MS: i64 = 540_000;
/// How long an upload waits for the plan of a restore.
const PLAN_LOAD_TIMEOUT_MS: i64 = 2000;

/// This broker's partitions, looked up by topic ID and partition index.
pub struct HostedLogs {
    /// The partitions.
    pub partitions: Arc<ReplicaManager>,
    /// The currently applied metadata.
    pub image: Arc<MetadataImage>,
    /// The pause between two polls of a remote read.
    pub pause: fn() -> BoxFuture<'static, ()>,
    /// The timer for the deadline of an upload.
    pub sleep: fn(Duration) -> BoxFuture<'static, ()>,
    /// When the request arrived.
    pub received_at: Millis,
}

impl HostedLogs {
    pub(super) fn find(&self, key: PartitionKey) -> Option<Arc<Partition>> {
        let topic = self.image.topics.by_id(&key.topic_id())?;
        self.partitions.find(&topic.name, key.index).filter(|partition| partition.topic_id() == topic.id)
    }

    /// Handles `BackupRequest::Sample`: returns the current offsets of the partitions in `scope`.
    pub fn sample(&self, scope: SampleScope) -> Vec<PartitionSample> {
        let all = self.partitions.all();
        all.iter()
            .filter(|partition| scope.includes(&partition.name().topic))
            .filter_map(|partition| partition.backup_sample())
            .collect()
    }

    /// Handles `BackupRequest::Epochs`.
    pub fn epochs(&self, partitions: &[(PartitionKey, LeaderEpoch)]) -> Vec<Option<EpochHistory>> {
        let history = |(key, epoch): &(PartitionKey, LeaderEpoch)| {
            let partition = self.find(*key)?;
            let epochs = partition.lineage().ok()?.epochs;
            partition.check_leader(epoch.0).ok()?;
            Some(epochs.iter().map(|entry| (entry.epoch, entry.start)).collect())
        };
        partitions.iter().map(history).collect()
    }
}

impl LeaderLogs for HostedLogs {
    fn read(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
    ) -> BoxFuture<'_, Result<(Bytes, u64), BackupError>> {
        Box::pin(async move {
            let partition =
                self.find(key).ok_or_else(|| BackupError::unavailable(PartitionError::NotLeader))?;
            loop {
                match partition.read_for_backup(epoch, &offsets, &|| self.partitions.allows_gaps(&self.image))
                {
                    Err(PartitionError::RemotePending) if self.elapsed_ms() < 2 * UPLOAD_TIME_LIMIT_MS => {
                        (self.pause)().await;
                    }
                    // A restored replica loads its plan first.
                    Err(PartitionError::RemoteNotReady)
                        if partition.is_restoring() && self.elapsed_ms() < PLAN_LOAD_TIMEOUT_MS =>
                    {
                        (self.pause)().await;
                    }
                    read => return read.map_err(BackupError::unavailable),
                }
            }
        })
    }

    fn limit_cleaner(&self, key: PartitionKey, limit: Offset, position: Option<Offset>) {
        self.find(key).into_iter().for_each(|partition| partition.limit_cleaning(limit, position));
    }

    fn is_out_of_time(&self) -> bool {
        self.elapsed_ms() >= UPLOAD_TIME_LIMIT_MS
    }

    fn transfer_deadline(&self) -> BoxFuture<'_, ()> {
        let left_ms = u64::try_from(TRANSFER_TIME_LIMIT_MS - self.elapsed_ms()).unwrap_or(0);
        (self.sleep)(Duration::from_millis(left_ms))
    }

    fn elapsed_ms(&self) -> i64 {
        self.partitions.context().now().since(self.received_at)
    }

    fn is_restoring(&self, key: PartitionKey, offset: Offset) -> bool {
        self.find(key)
            .filter(|partition| partition.is_restoring())
            .and_then(|partition| state::restored_offsets(&self.image, &partition.name().topic, key.index))
            .is_some_and(|(_, end)| offset < end)
    }
}

/// Handles `BackupRequest::Hold`: pauses the transaction coordinators while offsets are sampled, and returns
/// the transactions that are being committed.
pub async fn pause_transactions(
    coordinator: &Coordinator<Transactions>,
    nonce: u64,
    duration_ms: i64,
) -> Vec<PausedCoordinator> {
    run_on_all_shards(coordinator, move |index, transactions, context| {
        let epoch = LeaderEpoch(context.image().partition(Transactions::TOPIC, index)?.leader_epoch);
        context.pause(nonce, duration_ms.min(MAX_PAUSE_MS));
        let committing = transactions.committing(context).into_iter().flat_map(|transaction| {
            transaction
                .partitions
                .iter()
                .map(|(topic, index)| (topic.to_string(), *index, transaction.producer.id))
        });
        Some(PausedCoordinator { index, epoch, committing: committing.collect() })
    })
    .await
}

/// Handles `BackupRequest::Release`: resumes the transaction coordinators.
pub async fn resume_transactions(coordinator: &Coordinator<Transactions>, nonce: u64) -> Vec<i32> {
    run_on_all_shards(coordinator, move |index, _, context| context.resume(nonce).then_some(index)).await
}

async fn run_on_all_shards<T: Send + 'static>(
    coordinator: &Coordinator<Transactions>,
    job: impl FnOnce(i32, &Transactions, &mut WriteContext<Transactions>) -> Option<T> + Copy + Send + 'static,
) -> Vec<T> {
    let submit = |index| {
        coordinator.submit_to_partition(index, move |shard, context, reply| {
            reply.send(Ok(job(index, shard, context)));
        })
    };
    let results = join_all(coordinator.hosted_partitions().into_iter().map(submit)).await;
    results.into_iter().flatten().flatten().collect()
}
