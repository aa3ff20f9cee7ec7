//! A replica's access to its remote records, which are in tiered storage or, during a restore, in a backup.
//!
//! A remote read never blocks. It starts a download and fails with [`PartitionError::RemotePending`]. The
//! download then wakes the partition's waiting fetches, which read again.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_log::{
    AbortedTxn, EpochStart, FileAccess, LeaderEpoch, Log, LogError, LogView, Offset, SegmentExport,
    TimestampMs, TimestampOffset,
};
use ottla_quorum::MIN_RESTORED_EPOCH;
use ottla_tiering::plan::LeaderView;
use ottla_tiering::{Lineage, RemoteLog};
use parking_lot::Mutex;

use super::Partition;
use super::waiters::WakeUp;
use crate::blocking;
use crate::partition::due::PeriodicTask;
use crate::partition::{Isolation, PartitionError};

/// The maximum remote bytes in one response, so that a client that stops reading holds little memory.
pub const MAX_REMOTE_BYTES: usize = 4 << 20;

/// The remote storage of one partition. No method blocks or locks the log.
pub trait RemoteTier: Send + Sync {
    /// Returns downloaded records, or starts to download them.
    ///
    /// # Errors
    /// The download is still running, or has failed.
    fn read(self: Arc<Self>, request: RemoteFetch) -> Result<RemoteSlice, PartitionError>;

    /// The bytes of the running or finished download for this read. `None` if it needs
    /// [`Self::start_download`]. By default, [`Self::read`] starts all downloads.
    fn download_size(&self, _request: &RemoteFetch) -> Option<usize> {
        Some(0)
    }

    /// Starts a download for a fetch whose other downloads total `reserved_bytes`. Returns its expected size,
    /// or `None` if a limit is reached.
    fn start_download(self: Arc<Self>, _request: RemoteFetch, _reserved_bytes: usize) -> Option<usize> {
        Some(0)
    }

    /// Keeps the result of this read available, because the caller will not send it and the client will fetch
    /// it again.
    fn keep_unsent(&self, _request: &RemoteFetch) {}

    /// The first remote record with this timestamp or a later one.
    fn find_timestamp(
        self: Arc<Self>,
        at: TimestampMs,
    ) -> BoxFuture<'static, Result<Option<TimestampOffset>, PartitionError>>;

    /// The largest timestamp of the remote records, if it is known.
    fn max_timestamp(&self) -> Option<TimestampMs> {
        None
    }

    /// The partition's remote segments, once their metadata is loaded.
    fn remote_log(&self) -> Option<Arc<RemoteLog>>;

    /// Requests that this follower rebuild its state from tiered storage, because the leader no longer has
    /// its next records on local disk.
    fn request_bootstrap(&self);

    /// Signals that the leadership, the config, the log start offset or the segments have changed.
    fn wake(&self);
}

/// A read below the local log start offset.
#[derive(Debug, Clone)]
pub struct RemoteFetch {
    /// From the fetch offset to the end of what the reader may see.
    pub offsets: Range<Offset>,
    /// The size limit in bytes.
    pub max_bytes: usize,
    /// Whether a larger first batch is returned too.
    pub min_one: bool,
    /// Whether the reader needs the aborted transactions.
    pub reads_committed: bool,
    /// [`Log::generation`], which changes when the log is truncated or replaced, or tiering is toggled.
    pub generation: u64,
}

/// The result of a [`RemoteFetch`].
#[derive(Debug)]
pub enum RemoteSlice {
    /// Whole batches, and the aborted transactions that may have records among them.
    Records(Bytes, Vec<AbortedTxn>),
    /// Compaction has left no batch below this offset.
    Gap(Offset),
}

#[derive(Debug, Default)]
pub(super) struct TierLink {
    tier: OnceLock<Weak<dyn RemoteTier>>,
    /// Serves the offsets below [`Log::backup_end`].
    backup: Mutex<Option<Weak<dyn RemoteTier>>>,
    local_start: AtomicI64,
    segments: AtomicUsize,
}

impl TierLink {
    pub(super) fn get(&self) -> Result<Arc<dyn RemoteTier>, PartitionError> {
        self.tier.get().and_then(Weak::upgrade).ok_or(PartitionError::RemoteNotReady)
    }

    fn backup(&self) -> Result<Arc<dyn RemoteTier>, PartitionError> {
        self.backup.lock().as_ref().and_then(Weak::upgrade).ok_or(PartitionError::RemoteNotReady)
    }

    /// Selects the backup or tiered storage for `offset`. This uses the local log's state, because tiered
    /// storage would report offsets that are not yet restored as expired.
    pub(super) fn source_for(
        &self,
        log: &LogView,
        offset: Offset,
    ) -> Result<Arc<dyn RemoteTier>, PartitionError> {
        if offset < log.backup_end() { self.backup() } else { self.get() }
    }

    pub(super) fn wake(&self) {
        self.get().into_iter().for_each(|tier| tier.wake());
    }
}

impl Partition {
    /// Connects the partition to tiered storage. Returns false if it is connected already.
    pub fn attach_tier(&self, tier: Weak<dyn RemoteTier>) -> bool {
        self.tier.tier.set(tier).is_ok()
    }

    /// Connects the backup that serves the offsets below [`Log::backup_end`].
    pub fn attach_backup(&self, backup: Weak<dyn RemoteTier>) {
        *self.tier.backup.lock() = Some(backup);
    }

    /// Notifies tiered storage of a change to the log. It must run before the bounds are updated.
    pub(super) fn update_tier(&self, log: &Log) {
        self.tier.local_start.store(log.local_start_offset().0, Ordering::Release);
        if log.config().tiering.is_none() && !log.config().delete_remote_on_disable {
            return;
        }

        let segments = self.tier.segments.swap(log.segment_count(), Ordering::Relaxed);
        if self.tier.tier.get().is_none() {
            self.mark_due(PeriodicTask::AttachTier);
        } else if segments != log.segment_count() || log.start_offset() != self.log_start_offset() {
            self.tier.wake();
        }
    }

    /// The first offset on this broker's disk.
    pub fn local_start_offset(&self) -> Offset {
        Offset(self.tier.local_start.load(Ordering::Acquire))
    }

    /// Whether the offset is only in tiered storage.
    pub fn is_remote(&self, offset: Offset) -> bool {
        offset < self.local_start_offset() && offset >= self.log_start_offset()
    }

    /// The remote storage for an offset below the local log start offset, once it is attached.
    pub fn remote_tier(&self, offset: Offset) -> Option<Arc<dyn RemoteTier>> {
        self.tier.source_for(&*self.log.view().ok()?, offset).ok()
    }

    /// Builds a consumer's remote read from `offset`. `None` unless that offset is remote and visible to it.
    pub fn remote_fetch(
        &self,
        offset: Offset,
        max_bytes: usize,
        isolation: Isolation,
    ) -> Option<RemoteFetch> {
        if !self.is_remote(offset) {
            return None;
        }

        let log = self.log.view().ok()?;
        let readable = self.bounds.read_limits(&log);
        let end = match isolation {
            Isolation::ReadUncommitted => readable.high_watermark,
            Isolation::ReadCommitted => readable.last_stable_offset,
            Isolation::LogEnd => return None,
        };
        (offset < end).then(|| RemoteFetch {
            offsets: offset..end,
            max_bytes,
            min_one: true,
            reads_committed: isolation == Isolation::ReadCommitted,
            generation: log.generation(),
        })
    }

    /// Where a consumer's fetch from `offset` begins: after any remote segments with only an empty batch.
    pub fn remote_fetch_start(&self, offset: Offset, isolation: Isolation) -> Offset {
        let skipped = self.remote_fetch(offset, 0, isolation).and_then(|fetch| {
            let lineage = self.lineage().ok()?;
            let remote = self.remote_tier(offset)?.remote_log()?;
            Some(remote.skip_emptied_segments(&lineage, offset, fetch.offsets.end))
        });
        skipped.unwrap_or(offset)
    }

    /// Whether the topic uses tiered storage. `None` once the partition is closed.
    pub fn is_tiered(&self) -> Option<bool> {
        self.inspect(|log| log.config().tiering.is_some())
    }

    /// The log's offsets and leader epochs.
    ///
    /// # Errors
    /// The partition is closed, or its directory has failed.
    pub fn lineage(&self) -> Result<Lineage, PartitionError> {
        Ok(Lineage::of(&*self.log.view()?))
    }

    /// The last offset in tiered storage, if there is one.
    ///
    /// # Errors
    /// As [`Self::lineage`], or the remote log metadata is not loaded.
    pub fn highest_remote_offset(&self) -> Result<Option<Offset>, PartitionError> {
        let lineage = self.lineage()?;
        Ok(self.tier.get()?.remote_log().ok_or(PartitionError::RemoteNotReady)?.highest_offset(&lineage))
    }

    /// The first record at `at` or later, whether it is remote or local.
    ///
    /// # Errors
    /// The disk or the store failed.
    pub async fn find_timestamp(
        self: &Arc<Self>,
        at: TimestampMs,
    ) -> Result<Option<TimestampOffset>, PartitionError> {
        loop {
            let log = self.log.view()?;
            let local_start = log.local_start_offset();
            let has_tiered = log.start_offset().max(log.backup_end()) < local_start;
            let backup = log.is_restoring().then(|| self.tier.backup());
            let tier = has_tiered.then(|| self.tier.get());
            drop(log);

            for source in [backup, tier] {
                let Some(source) = source else { continue };
                let search = source?.find_timestamp(at);
                if let Some(found) = search.await? {
                    return Ok(Some(found));
                }
            }
            let partition = Arc::clone(self);
            let found =
                blocking::disk_read(self.device(), move || Ok(partition.offset_for_timestamp(at))).await;
            // Retry if a local segment was deleted between the remote and the local search.
            if !self.is_remote(local_start) {
                return found.map_err(|error| PartitionError::Storage(error.to_string()))?;
            }
        }
    }

    /// The first record with the largest timestamp, on the disk or in a backup.
    ///
    /// # Errors
    /// The disk or the store failed.
    pub async fn find_max_timestamp(self: &Arc<Self>) -> Result<Option<TimestampOffset>, PartitionError> {
        // Get the backup first. Otherwise, if the restore finishes in between, both searches could miss
        // records.
        let backup = self.is_restoring().then(|| self.tier.backup()).transpose()?;

        let partition = Arc::clone(self);
        let search = blocking::disk_read(self.device(), move || Ok(partition.offset_of_max_timestamp()));
        let local = search.await.map_err(|error| PartitionError::Storage(error.to_string()))??;

        let Some(backup) = backup else {
            return if local.is_some() { Ok(local) } else { self.find_restored_max_timestamp().await };
        };
        match backup.max_timestamp().filter(|max| local.is_none_or(|found| found.timestamp <= *max)) {
            Some(max) => Ok(backup.find_timestamp(max).await?.or(local)),
            None => Ok(local),
        }
    }

    /// Searches tiered storage, for restored partitions only. Kafka searches only the local log, but after a
    /// restore even the newest records may be only remote.
    async fn find_restored_max_timestamp(&self) -> Result<Option<TimestampOffset>, PartitionError> {
        if self.leadership().epoch < MIN_RESTORED_EPOCH || !self.is_remote(self.log_start_offset()) {
            return Ok(None);
        }

        let tier = self.tier.get()?;
        let max = tier.max_timestamp().ok_or(PartitionError::RemoteNotReady)?;
        tier.find_timestamp(max).await
    }

    /// Wakes the fetches that wait for remote records.
    pub fn wake_consumers(&self) {
        self.waiters.uncommitted.notify(WakeUp::Changed);
        self.waiters.committed.notify(WakeUp::Changed);
    }

    /// The aborted transactions that start below `up_to` and whose markers are at or above `from`. `None` if
    /// that offset is no longer local. Waits for the disk.
    ///
    /// # Errors
    /// The storage failed, or the partition is closed.
    pub fn local_aborted_txns(
        &self,
        from: Offset,
        up_to: Offset,
    ) -> Result<Option<Vec<AbortedTxn>>, PartitionError> {
        self.retry_outdated(|| {
            let log = self.log.view()?;
            let is_local = from >= log.local_start_offset();
            Ok(is_local.then(|| log.aborted_transactions(from, up_to, FileAccess::Allowed)).transpose()?)
        })
    }

    /// Restores lost leader epochs, and lets local retention delete what is below `uploaded_end`.
    pub fn apply_remote_state(&self, generation: u64, missing_epochs: &[EpochStart], uploaded_end: Offset) {
        if let Some(log) = self.log.write().as_mut() {
            log.prepend_epochs(generation, missing_epochs);
            log.set_uploaded_end(generation, uploaded_end);
            self.log.publish(log, || ());
        }
    }

    /// The bytes of the closed segments whose last offset is in `offsets`, if local retention waits for their
    /// upload. Waits for the disk.
    ///
    /// # Errors
    /// The storage failed, or the partition is closed.
    pub fn bytes_awaiting_upload(&self, offsets: Range<Offset>) -> Result<u64, PartitionError> {
        if offsets.is_empty() {
            return Ok(0);
        }
        let log = self.log.read()?;
        if log.config().tiering.is_none_or(|tiering| tiering.is_copy_disabled) {
            return Ok(0);
        }

        let mut closed = log.local_segments(offsets.start)?;
        closed.pop();
        Ok(closed
            .iter()
            .filter(|segment| offsets.contains(&segment.offsets.end.plus(-1)))
            .map(|segment| segment.size)
            .sum())
    }

    /// A snapshot for planning uploads and remote retention. `None` unless this broker leads and `lineage` is
    /// still current. Blocks on the disk.
    ///
    /// # Errors
    /// The storage failed, or the partition is closed.
    pub fn leader_view(
        &self,
        lineage: Lineage,
        remote: Arc<RemoteLog>,
        now: TimestampMs,
    ) -> Result<Option<LeaderView>, PartitionError> {
        let uploaded_end = remote.uploaded_end(&lineage);
        let log = self.log.read()?;
        if self.check_leader(-1).is_err() || log.generation() != lineage.generation {
            return Ok(None);
        }

        let readable = self.bounds.read_limits(&log.view());
        Ok(Some(LeaderView {
            lineage,
            remote,
            config: log.config().clone(),
            leader_epoch: LeaderEpoch(self.leadership().epoch),
            high_watermark: readable.high_watermark,
            last_stable_offset: readable.last_stable_offset,
            pending: log.local_segments(uploaded_end)?,
            now,
        }))
    }

    /// Flushes and exports a closed segment, if this broker still leads in `epoch`. Waits for the disk.
    ///
    /// # Errors
    /// The storage failed, or the leader has changed.
    pub fn export_segment(
        &self,
        epoch: LeaderEpoch,
        base: Offset,
        now: TimestampMs,
    ) -> Result<Option<SegmentExport>, PartitionError> {
        self.flush(now).inspect_err(|error| self.handle_log_error(error))?;
        self.as_leader(epoch, |log| log.export(base, now))
    }

    /// Raises the log start offset, if this broker still leads in `epoch`.
    ///
    /// # Errors
    /// The storage failed, or the leader has changed.
    pub fn advance_log_start_offset(
        &self,
        epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<bool, PartitionError> {
        self.as_leader(epoch, |log| log.advance_start_offset(start))
    }

    fn as_leader<R>(
        &self,
        epoch: LeaderEpoch,
        work: impl FnOnce(&mut Log) -> Result<R, LogError>,
    ) -> Result<R, PartitionError> {
        let result = self.with_log(|log| self.check_leader(epoch.0).map(|()| work(log)));
        Ok(result.ok_or(PartitionError::NotLeader)??.inspect_err(|error| {
            if matches!(error, LogError::Io { .. }) {
                self.handle_log_error(error);
            }
        })?)
    }

    /// Requests that this follower's log restart after the remote segments. The fetcher repeats the call
    /// until that has happened.
    pub fn request_bootstrap(&self) {
        match self.tier.get() {
            Ok(tier) => tier.request_bootstrap(),
            Err(_) => self.context().due_work.tier_needed.notify_one(),
        }
    }
}
