//! One partition's log: an ordered list of segments, the last of which is appended to.
//!
//! The caller guards each log with one read-write lock. Readers use a [`LogView`] without that lock. The log
//! reads no clock: `now` is passed in.

mod append;
pub(crate) mod cleaning;
mod export;
mod flush;
mod gaps;
mod hold;
mod missing;
mod open;
mod position_cache;
mod producer_recovery;
mod purge;
mod relocate;
mod restore;
mod resume;
mod retain;
mod roll;
mod segments;
mod staging;
mod swap;
mod tail;
mod tiering;
mod transactions;
mod truncate;
mod view;

#[cfg(test)]
mod harness;
#[cfg(test)]
mod tests;

pub use append::ValidatedBatch;
pub use export::{SegmentExport, SegmentIndexes};
pub use flush::{PendingFlush, UnsyncedDirEntries};
pub use purge::PendingPurge;
pub use restore::{InterruptedRestore, RestoredPrefix, SealedPrefix};
pub use staging::StagedSegments;
pub(crate) use swap::swap;
pub use tiering::{LocalSegment, RemotePrefix};
pub use view::{FileAccess, LogView, PositionLookup, ReadLimits};

use crate::config::LogConfig;
use crate::disk::Disk;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::producer::{ProducerEntry, ProducerSnapshots, ProducerStates};
use crate::segment::Segment;
use crate::types::{LeaderEpoch, Offset, TimestampMs};
use ottla_wire::Records;
use position_cache::PositionCache;
use segments::Segments;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tail::TailCache;

/// Checkpointed state and options for opening a log.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogOpenOptions {
    /// The directory was shut down cleanly (`.kafka_cleanshutdown`): only cheap checks are made.
    pub had_clean_shutdown: bool,
    /// From the recovery point checkpoint: everything below is on disk. 0 if unknown.
    pub recovery_point: Offset,
    /// From the log start checkpoint: everything below is deleted. 0 if unknown.
    pub log_start_offset: Offset,
    /// From the cleaner checkpoint: the end offset of the last compaction.
    pub cleaned_up_to: Option<Offset>,
    /// Whether the caller syncs the partition directory and its parent before the first flush. Otherwise that
    /// flush does.
    pub dir_entries_synced: bool,
    /// The start and the end of the offsets that come from a backup. A new log continues after them.
    pub restored_range: Option<(Offset, Offset)>,
}

/// The result of a successful or duplicate append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogAppendInfo {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// Largest timestamp of the batch.
    pub max_timestamp: TimestampMs,
    /// Append time if the topic uses `LogAppendTime`, else -1.
    pub log_append_time: TimestampMs,
    /// Log start offset at that time.
    pub log_start_offset: Offset,
    /// Epoch under which it was appended.
    pub leader_epoch: LeaderEpoch,
    /// The batch is a duplicate (same producer, epoch and sequence), so nothing was written.
    pub duplicate: bool,
    /// Bytes written.
    pub size: usize,
    /// Number of records.
    pub record_count: i32,
}

/// The result of a read: complete batches, starting with the one that contains the requested offset.
#[derive(Clone, Debug)]
pub struct LogSlice {
    /// The batches; empty if there are none yet.
    pub records: Records,
    /// Base offset of the first batch, or the requested offset if there is none.
    pub first_offset: Offset,
    /// Offset after the last batch, or the requested offset if there is none.
    pub next_offset: Offset,
    /// Describes offsets that the read skipped between two segments, if no known compaction explains them.
    pub gap_warning: Option<String>,
}

/// The log's state for one idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// The producer ID.
    pub producer_id: i64,
    /// The latest producer epoch.
    pub epoch: i16,
    /// Sequence of its last record, -1 if none is known.
    pub last_sequence: i32,
    /// Timestamp of its last batch, -1 if none is known.
    pub last_timestamp: TimestampMs,
    /// Epoch of the coordinator that wrote its last marker, -1 if none did.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub txn_start: Option<Offset>,
}

/// One partition's log. See the module documentation for the rules on locking and time.
#[derive(Debug)]
pub struct Log {
    dir: PathBuf,
    config: Arc<LogConfig>,
    disk: Arc<dyn Disk>,
    /// Never empty. The last segment is the active one.
    segments: Segments,
    start: Offset,
    /// Equals `start`, unless the offsets in between are only in tiered storage or in a backup.
    local_start: Offset,
    /// The end of [`LogOpenOptions::restored_range`], or 0.
    restored_end: Offset,
    /// Local records below this offset are in tiered storage, as last reported by the caller.
    uploaded_end: Offset,
    /// See [`Log::generation`].
    generation: u64,
    end: Offset,
    recovery_point: Offset,
    /// The end offset of the last compaction, if any. Below it, each key has only its latest record.
    cleaned_up_to: Option<Offset>,
    /// The first rolled segment whose indexes could not be written because the disk was full.
    first_unindexed_segment: Option<Offset>,
    last_flush: TimestampMs,
    /// Bytes appended since the last flush was prepared. The initial value is jittered, so that logs with
    /// equal load do not all flush at once.
    unflushed_bytes: u64,
    /// Whether the directory entries of the partition directory, its initial files and `partition.metadata`
    /// are durable. The first flush syncs them at the latest.
    dir_entries_synced: bool,
    /// Base offset of the active segment, if its directory entries may not be durable yet.
    segment_needing_dir_sync: Option<Offset>,
    /// Counts truncations, so that a concurrent flush does not mark truncated offsets as durable.
    truncations: u64,
    /// The end offset after the last truncation, which may lie in a gap instead of at the end of a batch.
    truncated_end: Option<Offset>,
    markers: gaps::GapMarkers,
    /// The number of cleaned segments that were swapped in since the log was opened.
    compaction_swaps: u64,
    epochs: LeaderEpochCache,
    producers: ProducerStates,
    snapshots: ProducerSnapshots,
    resume: resume::ResumeState,
    /// Replaced instead of cleared, because views share it.
    tail_cache: Arc<TailCache>,
    /// Replaced instead of cleared when batches move, because a running lookup may still write to the old
    /// cache.
    position_cache: Arc<PositionCache>,
    pending_deletions: purge::PendingDeletions,
    /// The cleaned segment that is being swapped in.
    swap: Option<swap::Swap>,
    poisoned: Option<String>,
    /// Missing segments that were detected when the log was opened.
    lost_segments: Vec<String>,
}

impl Log {
    /// The partition's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The current configuration.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the configuration. It takes effect at the next append, flush or retention check.
    pub fn update_config(&mut self, config: LogConfig) {
        if self.config.tiering.is_some() != config.tiering.is_some()
            || self.config.is_downloading_backup != config.is_downloading_backup
        {
            self.reset_upload_state();

            let is_in_backup = config.is_downloading_backup && self.local_start <= self.restored_end;
            if config.tiering.is_none() && !is_in_backup {
                self.start = self.local_start;
                self.epochs.truncate_from_start(self.start);
            }
        }

        self.config = Arc::new(config);
    }

    /// First offset that clients can read, from the segments or from tiered storage.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.start
    }

    /// Offset of the next record.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.end
    }

    /// The offset below which all records are durable.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// The recovery point to checkpoint. Recovery rebuilds indexes from this offset's segment on, and trusts
    /// earlier ones. It therefore does not pass a segment whose indexes a full disk left unwritten, even
    /// though the records are durable. Nor does it pass an unverified gap that has no marker file.
    #[must_use]
    pub fn recovery_checkpoint(&self) -> Offset {
        let indexed =
            self.first_unindexed_segment.map_or(self.recovery_point, |base| base.min(self.recovery_point));
        if self.markers.has_unwritten_gaps { indexed.min(self.verified_end()) } else { indexed }
    }

    /// The end offset of the last compaction, if it is still within the log.
    #[must_use]
    pub fn cleaned_up_to(&self) -> Option<Offset> {
        self.cleaned_up_to.filter(|end| (self.local_start..=self.end).contains(end))
    }

    /// How often the cleaner has replaced segments since the log was opened.
    #[must_use]
    pub fn compaction_swaps(&self) -> u64 {
        self.compaction_swaps
    }

    /// Bytes of all segments.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.segments.values().map(|segment| segment.size()).sum()
    }

    /// Number of segments.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Whether the log has state for the producer. Without it, any sequence number is accepted.
    #[must_use]
    pub fn has_producer(&self, producer_id: i64) -> bool {
        self.producers.contains(producer_id)
    }

    /// The active producers, sorted by ID.
    #[must_use]
    pub fn active_producers(&self) -> Vec<ActiveProducer> {
        let active = |entry: ProducerEntry| ActiveProducer {
            producer_id: entry.producer_id,
            epoch: entry.epoch,
            last_sequence: entry.last_sequence(),
            last_timestamp: TimestampMs(entry.last_timestamp),
            coordinator_epoch: entry.coordinator_epoch,
            txn_start: entry.current_txn_first_offset.map(Offset),
        };
        self.producers.entries().into_iter().map(active).collect()
    }

    /// The latest leader epoch.
    #[must_use]
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|last| last.epoch)
    }

    /// The largest epoch at or below `epoch`, and its end offset. Returns `None` if `epoch` is newer than the
    /// latest epoch.
    #[must_use]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.end_of(epoch, self.end)
    }

    /// First offset that was written under exactly this epoch.
    #[must_use]
    pub fn epoch_start_offset(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.epochs.start_of(epoch)
    }

    /// Records that this broker is the leader in `epoch`, starting at the log end offset. This is not
    /// persisted, because recovery reads the epoch from its batches. As in Kafka, an epoch without batches is
    /// dropped when the log is reopened.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) {
        self.epochs.assign(epoch, self.end);
    }

    /// Epoch under which the batch at `offset` was written.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.at(offset)
    }

    /// Expires producers that have been inactive for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: TimestampMs) {
        self.producers.expire(now, self.config.producer_id_expiration_ms);
    }

    /// The reason the log rejects writes, if it does: an earlier write or fsync failed, or the log was
    /// deleted.
    #[must_use]
    pub fn poisoned(&self) -> Option<&str> {
        self.poisoned.as_deref()
    }

    #[cfg(test)]
    pub(crate) fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    fn check_usable(&self) -> Result<(), LogError> {
        match &self.poisoned {
            Some(reason) => Err(LogError::Poisoned(reason.clone())),
            None => Ok(()),
        }
    }

    /// Poisons the log after an error that leaves the state of the files unknown. A full disk does not.
    fn poison_on_error<T>(&mut self, result: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &result
            && !matches!(error, LogError::NoSpace { .. })
            && self.poisoned.is_none()
        {
            self.poisoned = Some(error.to_string());
        }
        result
    }

    fn active_segment(&self) -> Result<&Segment, LogError> {
        self.segments.values().next_back().map(|active| &**active).ok_or_else(|| no_segment(&self.dir))
    }

    fn active_segment_mut(&mut self) -> Result<&mut Segment, LogError> {
        let dir = &self.dir;
        self.segments.active_mut().ok_or_else(|| no_segment(dir))
    }

    /// Base offset of the segment that contains `offset`, or of the first segment.
    fn floor_segment_base(&self, offset: Offset) -> Option<Offset> {
        let below = self.segments.range(..=offset).next_back();
        below.or_else(|| self.segments.first_key_value()).map(|(base, _)| *base)
    }

    /// Syncs the partition directory.
    fn sync_dir(&mut self) -> Result<(), LogError> {
        self.segment_needing_dir_sync = None;
        self.disk.sync_dir(&self.dir).map_err(|e| LogError::sync(&self.dir, e))
    }
}

fn no_segment(dir: &Path) -> LogError {
    LogError::Corrupt { path: dir.to_path_buf(), reason: "the log unexpectedly has no segment".into() }
}
