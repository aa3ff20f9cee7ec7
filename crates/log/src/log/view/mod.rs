//! A point-in-time snapshot of a log, for readers that do not hold its lock (`docs/dev/decisions/0034`).
//!
//! Appends and rolls never invalidate a view, and never block its readers during I/O. After a truncation,
//! retention, compaction or a rename, a read of an affected segment fails with [`ReadError::StaleView`].

mod lookup;
mod read;
#[cfg(test)]
mod tests;
mod time_search;

pub use lookup::PositionLookup;
pub use read::{FileAccess, ReadLimits};

use super::position_cache::PositionCache;
use super::tail::TailCache;
use super::{Log, LogSlice};
use crate::config::LogConfig;
use crate::epochs::{self, EpochStart};
use crate::error::ReadError;
use crate::producer::UnstableOffsets;
use crate::segment::Segment;
use crate::types::{LeaderEpoch, Offset, TimestampMs};
use std::sync::Arc;

/// A read-only snapshot of a [`Log`]. Its methods behave like the log's methods of the same name.
#[derive(Debug)]
pub struct LogView {
    config: Arc<LogConfig>,
    rolled_segments: Arc<[Segment]>,
    /// `None` only after a failed truncation.
    active: Option<Segment>,
    start: Offset,
    local_start: Offset,
    backup_end: Offset,
    end: Offset,
    verified_end: Offset,
    recovery_point: Offset,
    recovery_checkpoint: Offset,
    cleaned_up_to: Option<Offset>,
    generation: u64,
    compaction_swaps: u64,
    epochs: Arc<Vec<EpochStart>>,
    unstable: UnstableOffsets,
    oldest_transaction_time: Option<TimestampMs>,
    /// Shared with the log, so it may also have batches beyond `end`.
    tail_cache: Arc<TailCache>,
    position_cache: Arc<PositionCache>,
}

impl Log {
    /// Takes a snapshot of the log. Does no I/O, and runs in constant time unless the segment list has
    /// changed.
    #[must_use]
    pub fn view(&self) -> LogView {
        LogView {
            config: Arc::clone(&self.config),
            rolled_segments: self.segments.rolled_segments(),
            active: self.active_segment().ok().map(Segment::snapshot),
            start: self.start,
            local_start: self.local_start,
            backup_end: self.backup_end(),
            end: self.end,
            verified_end: self.verified_end(),
            recovery_point: self.recovery_point,
            recovery_checkpoint: self.recovery_checkpoint(),
            cleaned_up_to: self.cleaned_up_to(),
            generation: self.generation,
            compaction_swaps: self.compaction_swaps,
            epochs: self.epochs.shared_entries(),
            unstable: self.producers.unstable_offsets(),
            oldest_transaction_time: self.oldest_transaction_time(),
            tail_cache: Arc::clone(&self.tail_cache),
            position_cache: Arc::clone(&self.position_cache),
        }
    }

    /// [`LogView::read`] for a caller that holds the log's lock and may block on disk I/O.
    ///
    /// # Errors
    /// The offset is out of range, or files cannot be read.
    pub fn read(
        &self,
        offset: Offset,
        max_bytes: usize,
        up_to: Offset,
        min_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        self.view()
            .read(offset, ReadLimits { max_bytes, up_to, min_one_batch, file_access: FileAccess::Allowed })
    }
}

impl LogView {
    /// The log's configuration.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// First offset that clients can read.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.start
    }

    /// First offset in the segments.
    #[must_use]
    pub fn local_start_offset(&self) -> Offset {
        self.local_start
    }

    /// Offset of the next record.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.end
    }

    /// See [`Log::verified_end`].
    #[must_use]
    pub fn verified_end(&self) -> Offset {
        self.verified_end
    }

    /// The offset below which all records are durable.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// See [`Log::recovery_checkpoint`].
    #[must_use]
    pub fn recovery_checkpoint(&self) -> Offset {
        self.recovery_checkpoint
    }

    /// See [`Log::cleaned_up_to`].
    #[must_use]
    pub fn cleaned_up_to(&self) -> Option<Offset> {
        self.cleaned_up_to
    }

    /// See [`Log::generation`].
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The number of cleaned segments that were swapped in since the log was opened.
    #[must_use]
    pub fn compaction_swaps(&self) -> u64 {
        self.compaction_swaps
    }

    /// See [`Log::is_restoring`].
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.start < self.backup_end
    }

    /// See [`Log::backup_end`].
    #[must_use]
    pub fn backup_end(&self) -> Offset {
        self.backup_end
    }

    /// Bytes of all segments.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.segments_from(Offset::ZERO).map(Segment::size).sum()
    }

    /// Number of segments.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.rolled_segments.len() + usize::from(self.active.is_some())
    }

    /// The start offset of each leader epoch, oldest first.
    #[must_use]
    pub fn leader_epochs(&self) -> &[EpochStart] {
        &self.epochs
    }

    /// See [`Log::end_offset_for_epoch`].
    #[must_use]
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        epochs::end_of(&self.epochs, epoch, self.end)
    }

    /// Epoch under which the batch at `offset` was written.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        epochs::at(&self.epochs, offset)
    }

    /// See [`Log::first_unstable_offset`]. Read the high watermark after taking the view, because the log
    /// drops the state of transactions that ended below the high watermark.
    #[must_use]
    pub fn first_unstable_offset(&self, high_watermark: Offset) -> Option<Offset> {
        self.unstable.first(high_watermark).map(|first| first.max(self.start))
    }

    /// The last write time of the producer with the oldest open transaction.
    #[must_use]
    pub fn oldest_transaction_time(&self) -> Option<TimestampMs> {
        self.oldest_transaction_time
    }

    /// The segment that holds `offset`, or else the first one, and all later ones.
    fn segments_from(&self, offset: Offset) -> impl Iterator<Item = &Segment> {
        let first = match &self.active {
            Some(active) if active.base() <= offset => self.rolled_segments.len(),
            _ => self.rolled_segments.partition_point(|segment| segment.base() <= offset).saturating_sub(1),
        };
        self.rolled_segments.iter().skip(first).chain(&self.active)
    }

    /// The next segment's base offset, or the log end offset.
    fn end_of(&self, segment: &Segment) -> Offset {
        self.segments_from(segment.base()).nth(1).map_or(self.end, Segment::base)
    }

    fn is_active(&self, segment: &Segment) -> bool {
        self.active.as_ref().is_some_and(|active| active.base() == segment.base())
    }
}

/// The result of a read from `segment`, unless its files changed before the read ended.
fn unless_outdated<T>(segment: &Segment, read: Result<T, impl Into<ReadError>>) -> Result<T, ReadError> {
    if segment.is_outdated() { Err(ReadError::StaleView) } else { read.map_err(Into::into) }
}
