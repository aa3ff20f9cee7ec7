//! Serves fetches from the backup until a replica has its records. As in tiered storage, a read never waits:
//! it starts a download, which wakes the partition's fetches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use ottla_backup::restore::{BackupSlice, PartitionPlan, ReadPosition};
use ottla_backup::state::LostRange;
use ottla_backup::{BackupError, PartitionKey, Repository};
use ottla_log::{Offset, RestoredPrefix, TimestampMs, TimestampOffset};
use ottla_tiering::RemoteLog;
use ottla_wire::batch::batches;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::sources::RestoreSources;
use crate::partition::{Partition, PartitionError, RemoteFetch, RemoteSlice, RemoteTier};

/// Each read can buffer an entire extent (one partition's batches in one backup object).
const CONCURRENT_READS: usize = 4;
/// Each result is about 1 MiB. At most half as many reads may be pending, so that a result is not evicted
/// before it is fetched.
const MAX_CACHED_RESULTS: usize = 32;
/// Cached read positions per partition, which let a consumer's read resume where its previous read ended.
const MAX_CACHED_POSITIONS: usize = 16;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

type ReadKey = (PartitionKey, Offset);

/// The restored records in one backup, and the state of the reads from it.
pub(super) struct RestoreSource {
    pub(super) repository: Repository,
    pub(super) partitions: BTreeMap<PartitionKey, PartitionPlan>,
    /// Whether this is the cluster's own backup, in place of the one that is restored.
    pub(super) is_fallback: bool,
    sources: Weak<RestoreSources>,
    handle: Handle,
    readers: Semaphore,
    reads: Mutex<Reads>,
}

#[derive(Default)]
struct Reads {
    running: BTreeSet<ReadKey>,
    /// Newest first.
    results: VecDeque<(ReadKey, Result<BackupSlice, PartitionError>)>,
}

/// A replica whose restored records are not all downloaded yet.
pub(super) struct RestoringReplica {
    pub(super) partition: Arc<Partition>,
    /// The segments downloaded so far, which will be prepended to the log.
    pub(super) prefix: Mutex<Option<RestoredPrefix>>,
    pub(super) source: Arc<RestoreSource>,
    positions: Mutex<VecDeque<ReadPosition>>,
}

impl RestoreSource {
    pub(super) fn new(
        sources: &Arc<RestoreSources>,
        repository: Repository,
        partitions: BTreeMap<PartitionKey, PartitionPlan>,
    ) -> Arc<Self> {
        Arc::new(Self {
            is_fallback: repository.cluster_id() != sources.id.source,
            repository,
            partitions,
            sources: Arc::downgrade(sources),
            handle: sources.service.setup.handle.clone(),
            readers: Semaphore::new(CONCURRENT_READS),
            reads: Mutex::default(),
        })
    }

    /// The own backup lacks a partition until all of its restored records are uploaded.
    pub(super) fn covers(&self, partition: &Partition) -> bool {
        let plan = self.partitions.get(&partition.backup_key());
        !self.is_fallback || plan.is_some_and(|plan| plan.offsets.start <= partition.log_start_offset())
    }
}

impl RestoringReplica {
    pub(super) fn attach(source: &Arc<RestoreSource>, partition: Arc<Partition>) -> Arc<Self> {
        let (prefix, positions) = Default::default();
        let replica = Arc::new(Self { partition, prefix, source: Arc::clone(source), positions });
        replica.partition.attach_backup(Arc::downgrade(&replica) as _);
        replica
    }

    pub(super) fn plan(&self) -> Option<&PartitionPlan> {
        self.source.partitions.get(&self.partition.backup_key())
    }

    /// Makes the replica continue from the other backup, if there is one.
    pub(super) fn record_failure(&self) {
        if let Some(sources) = self.source.sources.upgrade() {
            sources.record_failure(self.partition.backup_key(), &self.source);
        }
    }

    /// Gives up damaged records if the user allows it, and the other backup lacks them too.
    pub(super) async fn accept_loss(
        &self,
        offsets: Range<Offset>,
        corruption: BackupError,
    ) -> Result<(), BackupError> {
        let Some(sources) = self.source.sources.upgrade() else { return Err(corruption) };
        match sources.switch_after_damage(&self.partition, &self.source, &offsets).await {
            Ok(false) => {}
            Ok(true) => {
                return Err(BackupError::Unavailable(format!(
                    "{corruption}; continuing from the other backup"
                )));
            }
            Err(error) => {
                return Err(BackupError::Unavailable(format!(
                    "{corruption}, and the other backup cannot be checked for those records: {error}"
                )));
            }
        }

        let name = self.partition.name();
        let lost = LostRange { topic: name.topic.to_string(), partition: name.partition, offsets };
        sources.service.accept_loss(&sources.id, lost, corruption).await
    }

    async fn download(&self, offset: Offset) -> Result<BackupSlice, PartitionError> {
        let _permit = self.source.readers.acquire().await;
        let plan = self.plan().ok_or(PartitionError::RemoteNotReady)?;
        let hint = self.positions.lock().iter().find(|position| position.offset == offset).cloned();
        let read = match plan.read(&self.source.repository, offset, hint).await {
            Err(corruption @ BackupError::Damaged(_)) => {
                self.read_past_corruption(plan, offset, corruption).await
            }
            read => read.inspect_err(|_| self.record_failure()),
        };
        let slice = read.map_err(partition_error)?;

        let mut positions = self.positions.lock();
        positions.push_front(slice.next.clone());
        positions.truncate(MAX_CACHED_POSITIONS);
        Ok(slice)
    }

    async fn read_past_corruption(
        &self,
        plan: &PartitionPlan,
        offset: Offset,
        corruption: BackupError,
    ) -> Result<BackupSlice, BackupError> {
        // Unless the user has allowed data loss, this fails before the following extents are read.
        self.accept_loss(plan.extent_offsets_at(offset), corruption.clone()).await?;

        let (slice, lost) = plan.read_past_corruption(&self.source.repository, offset).await?;
        self.accept_loss(lost, corruption).await?;
        Ok(slice)
    }

    async fn complete_read(self: Arc<Self>, key: ReadKey) {
        let result = self.download(key.1).await;
        let has_failed = result.is_err();

        {
            let mut reads = self.source.reads.lock();
            reads.running.remove(&key);
            reads.results.push_front((key, result));
            reads.results.truncate(MAX_CACHED_RESULTS);
        }
        self.partition.wake_consumers();

        if has_failed {
            tokio::time::sleep(RETRY_BACKOFF).await;
            self.source.reads.lock().results.retain(|(other, _)| *other != key);
        }
    }
}

impl RemoteTier for RestoringReplica {
    fn read(self: Arc<Self>, fetch: RemoteFetch) -> Result<RemoteSlice, PartitionError> {
        let key @ (partition_key, offset) = (self.partition.backup_key(), fetch.offsets.start);
        let mut reads = self.source.reads.lock();
        let cached = reads.results.iter().find(|((partition, from), result)| {
            *partition == partition_key
                && (*from..result.as_ref().map_or(from.plus(1), |slice| slice.next.offset)).contains(&offset)
        });
        if let Some((_, result)) = cached {
            return trim_to_fetch(result.clone()?, &fetch);
        }

        if (fetch.min_one || fetch.max_bytes > 0)
            && reads.running.len() < MAX_CACHED_RESULTS / 2
            && reads.running.insert(key)
        {
            self.source.handle.spawn(Arc::clone(&self).complete_read(key));
        }
        Err(PartitionError::RemotePending)
    }

    fn find_timestamp(
        self: Arc<Self>,
        at: TimestampMs,
    ) -> BoxFuture<'static, Result<Option<TimestampOffset>, PartitionError>> {
        let search = self.source.handle.clone().spawn(async move {
            let _permit = self.source.readers.acquire().await;
            let plan = self.plan().ok_or(PartitionError::RemoteNotReady)?;
            plan.find_timestamp(&self.source.repository, self.partition.log_start_offset(), at)
                .await
                .inspect_err(|_| self.record_failure())
                .map_err(partition_error)
        });
        Box::pin(async move { search.await.unwrap_or(Err(PartitionError::NotLeader)) })
    }

    fn max_timestamp(&self) -> Option<TimestampMs> {
        self.plan()?.max_timestamp(self.partition.log_start_offset())
    }

    fn remote_log(&self) -> Option<Arc<RemoteLog>> {
        None
    }

    /// Does nothing: followers bootstrap only from tiered storage.
    fn request_bootstrap(&self) {}

    fn wake(&self) {}
}

/// Trims a slice to the fetch's start offset and size limit.
fn trim_to_fetch(mut slice: BackupSlice, fetch: &RemoteFetch) -> Result<RemoteSlice, PartitionError> {
    if slice.batches.is_empty() {
        return Ok(RemoteSlice::Gap(slice.next.offset));
    }

    let mut range = 0..0;
    for batch in batches(&slice.batches).map_while(Result::ok) {
        if batch.header.next_offset() <= fetch.offsets.start.0 {
            range.start += batch.bytes.len();
        } else if range.len() + batch.bytes.len() > fetch.max_bytes && !(range.is_empty() && fetch.min_one) {
            break;
        }
        range.end += batch.bytes.len();
    }

    if range.is_empty() {
        return Err(PartitionError::RemotePending);
    }

    // A consumer that never sees the marker would drop the producer's later records too.
    slice.aborted.retain(|txn| fetch.reads_committed && txn.last_offset >= fetch.offsets.start);
    Ok(RemoteSlice::Records(slice.batches.slice(range), slice.aborted))
}

fn partition_error(error: BackupError) -> PartitionError {
    match error {
        BackupError::Damaged(cause) => PartitionError::Corrupt(cause),
        other => PartitionError::Storage(other.to_string()),
    }
}
