//! Downloads records for fetches, within limits on concurrency and memory.
//!
//! A download is not tied to a request, so it survives a fetch timeout. Its result is cached for the next
//! fetch of that offset, and holds a memory permit until the response is sent. An unsent response releases
//! the permit after a second, so that stalled clients block no other reader. The network memory limit still
//! bounds such responses.
//!
//! A fetch can always start one download. Further downloads start only if all results fit in the cache, and
//! only in proportion to the free memory, so that slow consumers cannot use it all.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::{Either, select};
use ottla_common::clock::Millis;
use ottla_log::{AbortedTxn, Offset, TimestampMs, TimestampOffset};
use ottla_tiering::{PartitionId, ReadRequest, RemoteReader, TieringError};
use ottla_wire::batch::BatchHeader;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tracing::error;

use super::limit::ConcurrencyLimit;
use super::{TaskError, TieredPartition, TieredStorage, TieringCounter};
use crate::partition::{
    MAX_REMOTE_BYTES, Partition, PartitionError, RemoteFetch, RemoteSlice, RemoteTier as _,
};
use crate::request::ConnectionState;

/// How long a result is always cached, in ms. After a failure, this is the retry backoff.
const RESULT_TTL_MS: i64 = 1000;
/// How much longer a result is cached for a slow consumer, unless memory is low or the consumer disconnects.
const IDLE_RESULT_TTL_MS: i64 = 300_000;
/// The maximum bytes to prefetch for one consumer.
const MAX_PREFETCH_BYTES: usize = 4 * MAX_REMOTE_BYTES;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ReadKey {
    partition: PartitionId,
    leader_epoch: i32,
    generation: u64,
    offset: Offset,
    reads_committed: bool,
}

impl ReadKey {
    fn of(partition: &Partition, fetch: &RemoteFetch) -> Self {
        Self {
            partition: PartitionId { topic_id: partition.topic_id(), partition: partition.name().partition },
            leader_epoch: partition.leadership().epoch,
            generation: fetch.generation,
            offset: fetch.offsets.start,
            reads_committed: fetch.reads_committed,
        }
    }
}

enum ReadState {
    /// In progress, with the expected size in bytes.
    Running(usize),
    Ready(Arc<DownloadedBatches>),
    /// Still reachable, because a fetch can read a partition several times before it responds.
    Delivered(Weak<DownloadedBatches>),
    Gap(Offset),
    Failed(PartitionError),
}

struct DownloadedBatches {
    batches: Vec<u8>,
    aborted: Vec<AbortedTxn>,
    memory: Mutex<Option<OwnedSemaphorePermit>>,
}

impl DownloadedBatches {
    fn held_bytes(&self) -> usize {
        self.memory.lock().as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }
}

struct SharedBatches(Arc<DownloadedBatches>);

impl AsRef<[u8]> for SharedBatches {
    fn as_ref(&self) -> &[u8] {
        &self.0.batches
    }
}

pub(super) struct PendingReads {
    /// Each read's state and expiry time.
    states: Mutex<BTreeMap<ReadKey, (ReadState, Millis)>>,
    /// The connection that started each read. Lock it after `states`.
    owners: Mutex<BTreeMap<ReadKey, Weak<ConnectionState>>>,
    running: AtomicUsize,
    /// The expected bytes of the running reads.
    running_bytes: AtomicUsize,
    readers: ConcurrencyLimit,
    timestamp_lookups: ConcurrencyLimit,
    memory: Arc<Semaphore>,
    budget: usize,
}

impl PendingReads {
    pub(super) fn new(budget: usize) -> Self {
        let budget = budget.min(Semaphore::MAX_PERMITS);
        Self {
            states: Mutex::default(),
            owners: Mutex::default(),
            running: AtomicUsize::new(0),
            running_bytes: AtomicUsize::new(0),
            readers: ConcurrencyLimit::default(),
            timestamp_lookups: ConcurrencyLimit::default(),
            memory: Arc::new(Semaphore::new(budget)),
            budget,
        }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.budget - self.memory.available_permits()
    }

    fn max_read_bytes(&self) -> usize {
        MAX_REMOTE_BYTES.min(self.budget / 4)
    }

    /// The memory limit for idle results. The remainder is enough for any single read.
    fn idle_budget(&self) -> usize {
        self.budget - self.budget / 4
    }

    /// Whether a fetch whose downloads total `reserved_bytes` may start another of `size` bytes.
    fn has_memory(&self, reserved_bytes: usize, size: usize) -> bool {
        let used = self.held_bytes() + self.running_bytes.load(Ordering::Relaxed) + size;
        let free = self.idle_budget().saturating_sub(used);
        reserved_bytes == 0 || reserved_bytes + size <= MAX_PREFETCH_BYTES.min(2 * free)
    }

    fn drop_expired(&self, now: Millis) {
        self.states.lock().retain(|_, (state, until)| match state {
            _ if *until > now => true,
            ReadState::Ready(_) | ReadState::Gap(_) => until.plus(IDLE_RESULT_TTL_MS) > now,
            ReadState::Delivered(downloaded) => {
                drop(downloaded.upgrade().and_then(|download| download.memory.lock().take()));
                false
            }
            ReadState::Running(_) | ReadState::Failed(_) => false,
        });
    }

    /// Drops the idle results of closed connections.
    fn drop_abandoned(&self, now: Millis) {
        let mut states = self.states.lock();
        self.owners.lock().retain(|key, owner| {
            let is_idle = matches!(states.get(key), Some((ReadState::Ready(_), until)) if *until <= now);
            if is_idle && owner.strong_count() == 0 {
                states.remove(key);
            }
            states.contains_key(key)
        });
    }

    /// Drops the oldest idle results until the others fit into their budget.
    fn drop_excess(&self, now: Millis) {
        let mut states = self.states.lock();
        let idle = states.iter().filter_map(|(key, (state, until))| match state {
            ReadState::Ready(downloaded) if *until <= now => Some((*until, *key, downloaded.held_bytes())),
            _ => None,
        });
        let mut idle: Vec<_> = idle.collect();
        idle.sort_unstable();

        let mut total = 0;
        for (_, key, bytes) in idle.into_iter().rev() {
            total += bytes;
            if total > self.idle_budget() {
                states.remove(&key);
            }
        }
    }
}

impl TieredStorage {
    /// The remote reads that are running or queued.
    pub fn pending_reads(&self) -> usize {
        self.reads.running.load(Ordering::Relaxed)
    }

    /// The memory of the results that wait for a fetch or are being sent.
    pub fn undelivered_bytes(&self) -> usize {
        self.reads.held_bytes()
    }

    /// Drops the results that no fetch has taken. Call it several times per second.
    pub fn drop_stale_reads(&self) {
        let now = self.monotonic();
        self.reads.drop_expired(now);
        self.reads.drop_abandoned(now);
        self.reads.drop_excess(now);
    }

    /// Ties the result of a started read to a connection, so that it is dropped when the consumer leaves.
    pub(crate) fn set_read_owner(
        &self,
        partition: &Partition,
        fetch: &RemoteFetch,
        owner: &Arc<ConnectionState>,
    ) {
        let key = ReadKey::of(partition, fetch);
        self.reads.owners.lock().insert(key, Arc::downgrade(owner));
    }

    fn admits_read(&self, reserved_bytes: usize, size: usize) -> bool {
        let config = self.config.load();
        let has_capacity = self.pending_reads() < config.reader_threads + config.max_pending_reads;

        // A read is charged to the quota when it ends, so limit the reads in flight to one second of quota.
        let running = self.reads.running_bytes.load(Ordering::Relaxed);
        let per_second = usize::try_from(config.fetch_bytes_per_second).unwrap_or(usize::MAX);
        let has_quota =
            (running == 0 || running + size <= per_second) && !self.fetch_quota.is_exceeded(self.monotonic());

        has_capacity && has_quota && self.reads.has_memory(reserved_bytes, size)
    }
}

impl ReadState {
    /// `None` if the records must be read again.
    fn size(&self) -> Option<usize> {
        match self {
            Self::Running(expected) => Some(*expected),
            Self::Ready(downloaded) => Some(downloaded.batches.len()),
            Self::Delivered(downloaded) => Some(downloaded.upgrade()?.batches.len()),
            Self::Gap(_) | Self::Failed(_) => Some(0),
        }
    }

    /// `None` if the records must be read again.
    fn deliver(&mut self, fetch: &RemoteFetch) -> Option<Result<RemoteSlice, PartitionError>> {
        let downloaded = match self {
            Self::Running(_) => return Some(Err(PartitionError::RemotePending)),
            Self::Failed(error) => return Some(Err(error.clone())),
            Self::Gap(end) => return Some(Ok(RemoteSlice::Gap(*end))),
            Self::Ready(downloaded) => Arc::clone(downloaded),
            Self::Delivered(downloaded) => downloaded.upgrade()?,
        };

        let mut length = 0;
        while let Some(Ok(header)) = downloaded.batches.get(length..).map(BatchHeader::parse)
            && (length + header.size_in_bytes() <= fetch.max_bytes || (length == 0 && fetch.min_one))
        {
            length += header.size_in_bytes();
        }
        if length == 0 {
            return Some(Err(PartitionError::RemotePending));
        }

        *self = Self::Delivered(Arc::downgrade(&downloaded));
        let aborted = downloaded.aborted.clone();
        Some(Ok(RemoteSlice::Records(Bytes::from_owner(SharedBatches(downloaded)).slice(..length), aborted)))
    }
}

impl TieredPartition {
    pub(super) fn poll_read(self: &Arc<Self>, fetch: RemoteFetch) -> Result<RemoteSlice, PartitionError> {
        self.remote_log().ok_or(PartitionError::RemoteNotReady)?;
        let key = self.read_key(&fetch);
        let result =
            self.storage.reads.states.lock().get_mut(&key).and_then(|(state, _)| state.deliver(&fetch));

        if result.is_none() && (fetch.min_one || fetch.max_bytes > 0) {
            self.start_read(fetch, 0);
        }
        result.unwrap_or(Err(PartitionError::RemotePending))
    }

    pub(super) fn read_size(&self, fetch: &RemoteFetch) -> Option<usize> {
        let key = self.read_key(fetch);
        self.storage.reads.states.lock().get(&key).and_then(|(state, _)| state.size())
    }

    /// Returns the expected bytes, or `None` if a limit is reached.
    pub(super) fn start_read(self: &Arc<Self>, fetch: RemoteFetch, reserved_bytes: usize) -> Option<usize> {
        let reads = &self.storage.reads;
        let key = self.read_key(&fetch);
        let oversized = self.oversized_read.load(Ordering::Relaxed);
        let size = fetch.max_bytes.min(reads.max_read_bytes()).max(oversized).max(1);

        let mut states = reads.states.lock();
        if let Some(started) = states.get(&key).and_then(|(state, _)| state.size()) {
            return Some(started);
        }
        if !self.storage.admits_read(reserved_bytes, size) {
            return None;
        }
        states.insert(key, (ReadState::Running(size), Millis(i64::MAX)));
        reads.running.fetch_add(1, Ordering::Relaxed);
        reads.running_bytes.fetch_add(size, Ordering::Relaxed);
        drop(states);

        self.storage.environment.spawn(Box::pin(Arc::clone(self).complete_read(key, fetch, size)));
        Some(size)
    }

    pub(super) fn undo_delivery(&self, fetch: &RemoteFetch) {
        let key = self.read_key(fetch);
        if let Some((state, _)) = self.storage.reads.states.lock().get_mut(&key)
            && let ReadState::Delivered(downloaded) = &*state
            && let Some(downloaded) = downloaded.upgrade()
        {
            *state = ReadState::Ready(downloaded);
        }
    }

    fn read_key(&self, fetch: &RemoteFetch) -> ReadKey {
        ReadKey::of(&self.partition, fetch)
    }

    async fn complete_read(self: Arc<Self>, key: ReadKey, fetch: RemoteFetch, expected_bytes: usize) {
        let reads = &self.storage.reads;
        self.counters.add(TieringCounter::FetchRequests, 1);
        let state = self
            .download(fetch)
            .await
            .unwrap_or_else(|error| ReadState::Failed(self.record_read_error(error)));

        reads.running_bytes.fetch_sub(expected_bytes, Ordering::Relaxed);
        reads.states.lock().insert(key, (state, self.storage.monotonic().plus(RESULT_TTL_MS)));
        reads.running.fetch_sub(1, Ordering::Relaxed);
        self.partition.wake_consumers();
    }

    async fn download(&self, fetch: RemoteFetch) -> Result<ReadState, TaskError> {
        let storage = &self.storage;
        let reads = &self.storage.reads;
        let max_bytes = fetch.max_bytes.min(reads.max_read_bytes());
        let _permit = reads.readers.acquire(|| storage.config().reader_threads).await;

        let from = fetch.offsets.start;
        let readers = storage.pending_reads();
        let mut records =
            self.reader()?.records(&ReadRequest { offsets: fetch.offsets, max_bytes, readers }).await?;
        if records.batches.is_empty() {
            return Ok(ReadState::Gap(records.next_offset));
        }

        let mut aborted = Vec::new();
        if fetch.reads_committed && records.is_transactional {
            aborted = self.aborted_transactions(from..records.next_offset).await?;
        }

        records.batches.shrink_to_fit();
        let bytes = records.batches.len();
        self.oversized_read.store(if bytes > max_bytes { bytes } else { 0 }, Ordering::Relaxed);
        storage.fetch_quota.record(bytes, storage.monotonic());
        self.counters.add(TieringCounter::FetchBytes, bytes as u64);

        let permits = u32::try_from(bytes.min(reads.max_read_bytes())).unwrap_or(u32::MAX);
        let memory = Arc::clone(&reads.memory).acquire_many_owned(permits).await.ok();
        Ok(ReadState::Ready(Arc::new(DownloadedBatches {
            batches: records.batches,
            aborted,
            memory: memory.into(),
        })))
    }

    /// Finds aborted transactions in the remote segments and then in the local ones. Repeats the search if
    /// local segments were deleted meanwhile.
    async fn aborted_transactions(&self, range: Range<Offset>) -> Result<Vec<AbortedTxn>, TaskError> {
        let mut transactions = Vec::new();
        let mut from = range.start;
        let end = range.end;

        loop {
            let ControlFlow::Continue(next) = self.reader()?.aborted(&range, from, &mut transactions).await?
            else {
                return Ok(transactions);
            };
            let partition = Arc::clone(&self.partition);
            match self.storage.blocking(move || Ok(partition.local_aborted_txns(next, end)?)).await? {
                Some(local) => return Ok([transactions, local].concat()),
                None => from = next,
            }
        }
    }

    /// Looks up an offset by timestamp. Dropping the future cancels the lookup.
    pub(super) async fn search_by_timestamp(
        self: Arc<Self>,
        at: TimestampMs,
    ) -> Result<Option<TimestampOffset>, PartitionError> {
        let environment = Arc::clone(&self.storage.environment);
        let (mut sender, result) = oneshot::channel();

        environment.spawn(Box::pin(async move {
            let search = async {
                let _permit = self
                    .storage
                    .reads
                    .timestamp_lookups
                    .acquire(|| self.storage.config().reader_threads)
                    .await;
                self.reader()?.find_timestamp(at).await.map_err(|error| self.record_read_error(error.into()))
            };
            let Either::Left((outcome, _)) = select(pin!(search), pin!(sender.closed())).await else {
                return;
            };
            drop(sender.send(outcome));
        }));

        result.await.unwrap_or(Err(PartitionError::NotLeader))
    }

    pub(super) fn reader(&self) -> Result<RemoteReader<'_>, PartitionError> {
        let backup_end = self.partition.offsets_in_backup().end;
        let mut lineage = self.partition.lineage()?;
        lineage.start = lineage.start.max(backup_end);

        let remote = self.remote_log().filter(|log| log.missing_epochs(&lineage).is_empty());
        Ok(RemoteReader {
            store: &self.storage.segments,
            remote: remote.ok_or(PartitionError::RemoteNotReady)?,
            lineage,
        })
    }

    fn record_read_error(&self, error: TaskError) -> PartitionError {
        let client_error = match &error {
            TaskError::Partition(error) => return error.clone(),
            TaskError::Remote(TieringError::Expired(offset)) => {
                return PartitionError::OffsetOutOfRange(*offset);
            }
            TaskError::Remote(error) if error.is_corruption() => PartitionError::Corrupt(error.to_string()),
            _ => PartitionError::Storage(error.to_string()),
        };

        let count = self.counters.add(TieringCounter::FetchErrors, 1);
        if count.is_power_of_two() || count.is_multiple_of(64) {
            error!(partition = %self.partition.name(), %error, count, "failed to read from tiered storage");
        }
        client_error
    }
}
