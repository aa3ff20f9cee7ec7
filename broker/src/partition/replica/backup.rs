//! Backup and restore operations on a replica. A restored log reads its older records, the prefix, from the
//! backup until they are downloaded.

use std::ops::Range;

use bytes::Bytes;
use ottla_backup::PartitionKey;
use ottla_backup::protocol::PartitionSample;
use ottla_backup::restore::RestoreChunk;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{
    FileAccess, LeaderEpoch, LogSlice, LogView, Offset, ReadError, ReadLimits, RestoredPrefix, SealedPrefix,
    TimestampMs,
};

use super::{Isolation, Partition};
use crate::partition::PartitionError;

const READ_BYTES: usize = 1 << 20;

impl Partition {
    /// The partition's key in a backup.
    pub fn backup_key(&self) -> PartitionKey {
        PartitionKey::new(self.topic_id, self.name.partition)
    }

    /// The partition's epoch and committed offset range, for a restore point. `None` unless this broker
    /// leads, with a high watermark that covers what former leaders committed.
    pub fn backup_sample(&self) -> Option<PartitionSample> {
        self.check_leader(-1).ok()?;
        self.inspect(|log| self.sample(log))?
    }

    fn sample(&self, log: &LogView) -> Option<PartitionSample> {
        let leadership = self.leadership();
        let is_high_watermark_current =
            self.is_high_watermark_current() || !is_enforced(Invariant::AwaitHighWatermarkInEpoch);
        (leadership.is_leader && is_high_watermark_current).then(|| PartitionSample {
            key: self.backup_key(),
            epoch: LeaderEpoch(leadership.epoch),
            start: log.start_offset(),
            end: self.high_watermark().max(log.start_offset()),
            compacted_bytes: (log.config().compact && !log.is_restoring()).then(|| log.size()),
        })
    }

    /// The log end offset of a leader, once an append in progress has ended. Waits for the disk.
    pub fn settled_end_offset(&self) -> Option<Offset> {
        self.check_leader(-1).ok()?;
        Some(self.log.read().ok()?.end_offset())
    }

    /// See [`ottla_backup::upload::LeaderLogs::read`]. Waits for the disk.
    ///
    /// # Errors
    /// The leader has changed, the records are deleted or still being downloaded, or the disk failed.
    pub fn read_for_backup(
        &self,
        epoch: LeaderEpoch,
        offsets: &Range<Offset>,
        allows_gaps: &dyn Fn() -> bool,
    ) -> Result<(Bytes, u64), PartitionError> {
        let limits = ReadLimits {
            max_bytes: READ_BYTES,
            up_to: offsets.end,
            min_one_batch: true,
            file_access: FileAccess::Allowed,
        };
        let (read, compaction_count) = self.retry_outdated(|| {
            self.check_offsets(offsets.start, READ_BYTES);
            let log = self.log.view()?;
            match log.read_ignoring_log_start(offsets.start, limits) {
                Err(ReadError::StaleView) => Err(PartitionError::Outdated),
                read => Ok((read, log.compaction_swaps())),
            }
        })?;

        let records = match read {
            Err(ReadError::OffsetOutOfRange { .. }) => {
                self.read(offsets.start, READ_BYTES, Isolation::ReadUncommitted, true)?.records
            }
            Ok(LogSlice { gap_warning: Some(gap), .. }) if !allows_gaps() => {
                let fix = "move the leadership to another replica, or set ottla.remote.allow.gaps=true";
                return Err(PartitionError::Corrupt(format!("{gap}: {fix}")));
            }
            read => read?.records,
        };
        let bytes = records.read().map_err(|error| PartitionError::Storage(error.to_string()))?;
        // Check the leadership after the read, because a replica that became a follower may have truncated
        // the file.
        self.check_leader(epoch.0).map(|()| (bytes, compaction_count))
    }

    /// Whether some offsets from the log start offset on are not on this broker's disk.
    pub fn has_remote_prefix(&self) -> bool {
        // The local start offset is updated first. A brief false positive is harmless, but a false negative
        // is not.
        self.log_start_offset() < self.local_start_offset()
    }

    /// The offsets that are read from a backup. There are none once the partition is closed.
    pub fn offsets_in_backup(&self) -> Range<Offset> {
        self.inspect(|log| log.start_offset()..log.backup_end()).unwrap_or_default()
    }

    /// Whether the log is open, and reads records from a backup.
    pub fn is_restoring(&self) -> bool {
        !self.offsets_in_backup().is_empty()
    }

    /// Whether the prefix must still be downloaded to the local disk.
    pub fn needs_prefix_download(&self) -> bool {
        self.is_restoring() && self.is_tiered() == Some(false)
    }

    /// Resumes an interrupted download, or else begins one. `None` if no records are missing.
    ///
    /// # Errors
    /// The partition is closed, or the disk failed.
    pub fn begin_restore(&self, now: TimestampMs) -> Result<Option<RestoredPrefix>, PartitionError> {
        let Some(interrupted) = self.log.read()?.interrupted_restore() else { return Ok(None) };
        match interrupted.resume(now) {
            Ok(None) => {}
            Ok(resumed) => return Ok(resumed),
            Err(error) => {
                tracing::warn!(partition = %self.name, %error, "failed to resume a download; restarting it");
            }
        }
        Ok(self.log.read()?.begin_restore(now)?)
    }

    /// Frees the space of an unfinished download. If this fails, the next startup or download frees it.
    pub fn discard_restore(&self) {
        drop(self.log.read().map(|log| log.discard_restore()));
    }

    /// See [`ottla_log::Log::begin_staging`].
    ///
    /// # Errors
    /// The partition is closed, or the disk failed.
    pub fn begin_staging(
        &self,
        chunk: &RestoreChunk,
        now: TimestampMs,
    ) -> Result<RestoredPrefix, PartitionError> {
        Ok(self.log.read()?.begin_staging(&chunk.offsets, &chunk.open_transactions, now)?)
    }

    /// As [`Self::discard_restore`], for staged segments.
    pub fn discard_staging(&self) {
        drop(self.log.read().map(|log| log.discard_staging()));
    }

    /// See [`ottla_log::Log::finish_restore`].
    ///
    /// # Errors
    /// The partition is closed, or the disk failed.
    pub fn finish_restore(&self, prefix: SealedPrefix, now: TimestampMs) -> Result<(), PartitionError> {
        let finished =
            self.with_log(|log| log.finish_restore(prefix, now)).ok_or(PartitionError::NotLeader)?;
        self.wake_consumers();
        Ok(finished.inspect_err(|error| self.handle_log_error(error))?)
    }
}
