//! Reading records, and looking up offsets by timestamp or leader epoch.

use std::fmt::Display;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use ottla_log::{
    AbortedTxn, ActiveProducer, FileAccess, LeaderEpoch, LogError, LogView, Offset, ReadError, ReadLimits,
    TimestampMs, TimestampOffset,
};
use ottla_wire::Records;

use super::bounds::ReadBounds;
use super::waiters::{ChangeFeed, Subscription, Waiter, WakeupCount};
use super::{Partition, RemoteFetch, RemoteSlice};
use crate::partition::PartitionError;

/// The upper bound of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// A consumer: up to the high watermark.
    ReadUncommitted,
    /// A consumer: up to the last stable offset.
    ReadCommitted,
    /// A replica: up to the log end.
    LogEnd,
}

/// The result of a read.
#[derive(Debug)]
pub struct LogRead {
    /// Whole batches: a file region, or bytes from tiered storage.
    pub records: Records,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable_offset: Offset,
    /// The first offset in the log.
    pub log_start_offset: Offset,
    /// Aborted transactions in the range, for [`Isolation::ReadCommitted`].
    pub aborted: Vec<AbortedTxn>,
    /// Whether the size limit or the end of a segment has left readable local records out.
    pub has_more: bool,
}

/// A snapshot of a partition for reading. It holds no lock.
#[derive(Debug)]
pub struct PartitionReader<'a> {
    partition: &'a Partition,
    log: Arc<LogView>,
    readable: ReadBounds,
}

impl PartitionReader<'_> {
    /// As [`Partition::read`].
    ///
    /// # Errors
    /// The offset is out of range, the storage failed, the read needs disk access that `file_access` denies,
    /// or this snapshot is outdated.
    pub fn read(
        &self,
        mut offset: Offset,
        (max_bytes, min_one_batch): (usize, bool),
        isolation: Isolation,
        file_access: FileAccess,
    ) -> Result<LogRead, PartitionError> {
        let Self { log, readable, .. } = self;
        let log_start_offset = log.start_offset();
        if offset < log_start_offset || offset > log.end_offset() {
            return Err(PartitionError::OffsetOutOfRange(offset));
        }

        let up_to = self.end_for(isolation);
        let mut read = LogRead {
            records: Records::default(),
            high_watermark: readable.high_watermark,
            last_stable_offset: readable.last_stable_offset,
            log_start_offset,
            aborted: Vec::new(),
            has_more: false,
        };

        while offset < log.local_start_offset().min(up_to) {
            match self.read_remote(offset..up_to, max_bytes, isolation, min_one_batch)? {
                RemoteSlice::Records(records, aborted) => {
                    return Ok(LogRead { records: records.into(), aborted, ..read });
                }
                RemoteSlice::Gap(end) if end > offset => offset = end,
                RemoteSlice::Gap(_) => return Ok(read),
            }
        }

        if offset < up_to {
            self.read_local(
                &mut read,
                offset,
                ReadLimits { max_bytes, up_to, min_one_batch, file_access },
                isolation,
            )?;
        }
        Ok(read)
    }

    /// Where a fetch from `offset` begins: see [`LogView::skip_emptied_segments`]. A replica skips nothing,
    /// because an empty batch may have a producer's sequence number.
    pub fn fetch_start(&self, offset: Offset, isolation: Isolation) -> Offset {
        if isolation == Isolation::LogEnd {
            return offset;
        }
        self.log.skip_emptied_segments(offset, self.end_for(isolation))
    }

    fn end_for(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.readable.high_watermark,
            Isolation::ReadCommitted => self.readable.last_stable_offset,
            Isolation::LogEnd => self.log.end_offset(),
        }
    }

    fn read_local(
        &self,
        read: &mut LogRead,
        offset: Offset,
        limits: ReadLimits,
        isolation: Isolation,
    ) -> Result<(), PartitionError> {
        let slice = self.log.read(offset, limits).map_err(|error| self.partition.read_failed(error))?;
        if let Some(missing) = &slice.gap_warning {
            self.partition.count_failed_read(missing);
        }

        if isolation == Isolation::ReadCommitted && slice.next_offset > offset {
            let aborted = self.log.aborted_transactions(offset, slice.next_offset, limits.file_access);
            if let Err(ReadError::Log(error)) = &aborted
                && !error.is_out_of_resources()
            {
                self.partition.handle_log_error(error);
            }
            read.aborted = aborted?;
        }

        (read.records, read.has_more) = (slice.records, slice.next_offset < limits.up_to);
        Ok(())
    }

    /// Checks for corruption at the start of a read of `max_bytes`, so that the read reports it. Blocks on
    /// the disk.
    pub fn prepare_read(&self, offset: Offset, max_bytes: usize) {
        if let Ok(Some(lookup)) = self.log.lookup(offset) {
            // An error occurs again in the read, and is reported there.
            drop(lookup.run(max_bytes));
        }
    }

    fn read_remote(
        &self,
        offsets: Range<Offset>,
        max_bytes: usize,
        isolation: Isolation,
        min_one: bool,
    ) -> Result<RemoteSlice, PartitionError> {
        if isolation == Isolation::LogEnd {
            return Err(PartitionError::MovedToTieredStorage(offsets.start));
        }

        let reads_committed = isolation == Isolation::ReadCommitted;
        let generation = self.log.generation();
        self.partition.tier.source_for(&self.log, offsets.start)?.read(RemoteFetch {
            offsets,
            max_bytes,
            min_one,
            reads_committed,
            generation,
        })
    }

    /// As [`Partition::last_stable_offset`].
    pub fn last_stable_offset(&self) -> Offset {
        self.readable.last_stable_offset
    }

    /// The largest epoch at or below `epoch`, and where it ends.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.log.end_offset_for_epoch(epoch)
    }
}

impl Partition {
    /// Reads up to `max_bytes` of whole batches, starting with the one that contains `offset`. With
    /// `min_one`, the first batch is returned even if it is larger.
    ///
    /// # Errors
    /// Out of range, or the storage failed.
    pub fn read(
        &self,
        offset: Offset,
        max_bytes: usize,
        isolation: Isolation,
        min_one: bool,
    ) -> Result<LogRead, PartitionError> {
        self.retry_outdated(|| {
            self.reader()?.read(offset, (max_bytes, min_one), isolation, FileAccess::Allowed)
        })
    }

    /// The empty result for a caught-up consumer at `offset`, or `None` if it needs [`Self::reader`].
    /// The caller must have passed [`Self::check_replica`].
    ///
    /// A fetch without a session reads every idle partition, and a snapshot costs several cache misses.
    pub fn read_caught_up(&self, offset: Offset) -> Option<LogRead> {
        // The view's lock keeps the bounds consistent with each other and with the sessions' notifications.
        let log_start_offset =
            self.inspect(|_| self.bounds.is_stable_end(offset).then(|| self.bounds.log_start())).flatten()?;

        Some(LogRead {
            records: Records::default(),
            high_watermark: offset,
            last_stable_offset: offset,
            log_start_offset,
            aborted: Vec::new(),
            has_more: false,
        })
    }

    /// Takes a snapshot for reading. This never waits for a writer's I/O.
    ///
    /// # Errors
    /// The partition is closed, or its directory has failed.
    pub fn reader(&self) -> Result<PartitionReader<'_>, PartitionError> {
        let log = self.log.view()?;
        Ok(PartitionReader { partition: self, readable: self.bounds.read_limits(&log), log })
    }

    /// Repeats `read` while it meets a segment that is being truncated, replaced or deleted. Only then does a
    /// reader wait for the log's lock.
    ///
    /// # Errors
    /// Those of `read`, except [`PartitionError::Outdated`].
    pub fn retry_outdated<T>(
        &self,
        read: impl Fn() -> Result<T, PartitionError>,
    ) -> Result<T, PartitionError> {
        loop {
            let before = self.log.view()?;
            match read() {
                Err(PartitionError::Outdated) if !Arc::ptr_eq(&before, &self.log.view()?) => {}
                // A writer that failed has not published its changes.
                Err(PartitionError::Outdated) => self.log.publish(&*self.log.read()?, || ()),
                other => return other,
            }
        }
    }

    /// Number of reads that hit corrupt or missing records or an I/O error.
    pub fn failed_reads(&self) -> u64 {
        self.failed_reads.load(Ordering::Relaxed)
    }

    /// Logs and counts corruption that was found outside of [`Partition::read`].
    pub fn report_corruption(&self, error: &dyn Display) {
        self.log_corruption(error, self.failed_reads.fetch_add(1, Ordering::Relaxed) + 1);
    }

    /// Verifies the base offsets of the batches from `offset` on, so that the next [`Partition::read`] stops
    /// at a corrupt batch. Blocks on the disk.
    pub fn check_offsets(&self, offset: Offset, max_bytes: usize) {
        // An error here occurs again in the read, and is reported there.
        drop(self.log.view().map(|log| log.check_offsets(offset, max_bytes)));
    }

    /// The file and the position at which a read from `offset` on begins. Waits for the disk.
    pub fn position_of(&self, offset: Offset) -> Option<(PathBuf, u64)> {
        self.log.view().ok()?.position_of(offset)
    }

    fn count_failed_read(&self, error: &dyn Display) {
        let count = self.failed_reads.fetch_add(1, Ordering::Relaxed) + 1;
        // Limit the log rate, because clients retry immediately.
        if count.is_power_of_two() {
            self.log_corruption(error, count);
        }
    }

    fn log_corruption(&self, error: &dyn Display, count: u64) {
        tracing::error!(partition = %self.name, %error, count, "failed to read the log: restore this replica from another broker (see docs/operations/disks.md)");
    }

    fn read_failed(&self, error: ReadError) -> PartitionError {
        let ReadError::Log(error) = error else { return error.into() };

        self.count_failed_read(&error);
        match error {
            LogError::Corrupt { .. } => PartitionError::Corrupt(error.to_string()),
            other => other.into(),
        }
    }

    /// Handles a failed timestamp search. Unlike an I/O error, a corrupt batch does not take the directory
    /// offline.
    fn search_failed(&self, error: ReadError) -> PartitionError {
        if let ReadError::Log(error) = &error
            && !matches!(error, LogError::Corrupt { .. })
            && !error.is_out_of_resources()
        {
            self.handle_log_error(error);
        }
        self.read_failed(error)
    }

    /// The wakeup count for this isolation level. Get it before reading, and pass it to [`Self::watch`].
    pub fn wakeup_count(&self, isolation: Isolation) -> WakeupCount {
        self.waiters.of(isolation).wakeup_count()
    }

    /// Registers a long poll for a fetch that read the partition after `since`. Records that become readable
    /// from now on count toward its minimum. Returns `false` if there may already be more to read.
    pub fn watch(&self, waiter: Weak<Waiter>, isolation: Isolation, since: WakeupCount) -> bool {
        self.waiters.of(isolation).add(waiter, since)
    }

    /// Reports to `feed`, as `id`, every later change that a reader at the high watermark would see.
    pub fn subscribe(&self, feed: &Arc<ChangeFeed>, id: u64, isolation: Isolation) -> Arc<Subscription> {
        self.waiters.of(isolation).subscribe(feed, id)
    }

    /// First record at `at` or later. Waits for the disk.
    ///
    /// # Errors
    /// The storage failed.
    pub fn offset_for_timestamp(&self, at: TimestampMs) -> Result<Option<TimestampOffset>, PartitionError> {
        self.retry_outdated(|| {
            self.log.view()?.offset_for_timestamp(at).map_err(|error| self.search_failed(error))
        })
    }

    /// First record with the largest timestamp.
    ///
    /// # Errors
    /// The storage failed.
    pub fn offset_of_max_timestamp(&self) -> Result<Option<TimestampOffset>, PartitionError> {
        self.retry_outdated(|| {
            self.log.view()?.offset_of_max_timestamp().map_err(|error| self.search_failed(error))
        })
    }

    /// The leader epoch of the batch at the log's end, or of its start when it is empty.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.inspect(|log| log.leader_epochs().last().map(|last| last.epoch)).flatten()
    }

    /// The leader epoch of the batch with `offset`.
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.inspect(|log| log.epoch_at(offset)).flatten()
    }

    /// Largest epoch at or below `epoch`, and where it ends.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.inspect(|log| log.end_offset_for_epoch(epoch)).flatten()
    }

    /// The log's producer state. It is also available on followers, because `kafka-transactions find-hanging`
    /// queries all replicas of a broker. Waits for the log's lock.
    ///
    /// # Errors
    /// The directory failed.
    pub fn active_producers(&self) -> Result<Vec<ActiveProducer>, PartitionError> {
        Ok(self.log.read()?.active_producers())
    }
}
