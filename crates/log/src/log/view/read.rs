//! Reads complete batches as segment file regions, and lists the aborted transactions among them.

use super::{LogView, unless_outdated};
use crate::empty_batch::GAP_BATCH_OFFSETS;
use crate::error::{LogError, ReadError};
use crate::log::LogSlice;
use crate::log::tail::BatchLocation;
use crate::segment::{EMPTIED_SIZE, Segment};
use crate::types::{AbortedTxn, Offset};
use bytes::Bytes;
use ottla_wire::Records;
use ottla_wire::batch::HEADER_LEN;
use std::ops::ControlFlow;
use std::path::PathBuf;

/// Whether a read may open and read files, and thus block on disk I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileAccess {
    /// The read may block.
    Allowed,
    /// The read fails with [`ReadError::NeedsDisk`] instead of blocking. The newest batches need no file
    /// access.
    Denied,
}

/// The limits of one read.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    /// The maximum size of the result.
    pub max_bytes: usize,
    /// The exclusive upper offset bound.
    pub up_to: Offset,
    /// Whether the first batch is returned even if it exceeds `max_bytes`.
    pub min_one_batch: bool,
    /// Whether the read may block on disk I/O.
    pub file_access: FileAccess,
}

impl FileAccess {
    fn check(self) -> Result<(), ReadError> {
        if self == Self::Allowed { Ok(()) } else { Err(ReadError::NeedsDisk) }
    }
}

impl LogView {
    /// Reads complete batches, starting with the one that contains `offset`. A slice never spans segments. If
    /// there is nothing to read, as at the log end offset, the slice is empty.
    ///
    /// # Errors
    /// See [`ReadError`]. The range of offsets starts at the local start offset.
    pub fn read(&self, offset: Offset, limits: ReadLimits) -> Result<LogSlice, ReadError> {
        if offset < self.local_start {
            return Err(self.out_of_range(offset));
        }
        self.read_ignoring_log_start(offset, limits)
    }

    /// Like [`Self::read`], but also reads below the log start offset while those segments exist. A backup
    /// needs the records that were deleted between sampling the offsets and uploading.
    ///
    /// # Errors
    /// See [`ReadError`]. The range of offsets starts at the first segment.
    pub fn read_ignoring_log_start(&self, offset: Offset, limits: ReadLimits) -> Result<LogSlice, ReadError> {
        let is_deleted = || self.segments_from(offset).next().is_some_and(|first| first.base() > offset);
        if (offset < self.local_start && is_deleted()) || offset > self.end {
            return Err(self.out_of_range(offset));
        }

        let limits = ReadLimits { up_to: limits.up_to.min(self.end), ..limits };
        let can_fit_batch = limits.min_one_batch || limits.max_bytes >= HEADER_LEN;
        if offset >= limits.up_to || !can_fit_batch {
            return Ok(empty_slice(offset));
        }

        let Some((segment, first)) = self.locate(offset, limits.file_access)? else {
            let gap_warning = self.active.as_ref().and_then(|active| self.gap_before(offset, active));
            return Ok(LogSlice { gap_warning, ..empty_slice(offset) });
        };
        unless_outdated(segment, self.slice(segment, &first, offset, limits))
    }

    /// The offset at which a consumer's read from `offset` should start, skipping segments that contain only
    /// an empty batch. Earlier releases left long runs of them, as the gap after a restore does, and
    /// librdkafka fails after about ten such responses.
    ///
    /// The last batch below `up_to` is not skipped, so that the consumer reaches the end. Does no I/O.
    #[must_use]
    pub fn skip_emptied_segments(&self, offset: Offset, up_to: Offset) -> Offset {
        if offset < self.local_start {
            return offset;
        }

        let is_skipped = |(segment, next): &(&Segment, &Segment)| {
            let is_gap = next.base().0.saturating_sub(segment.base().0) == GAP_BATCH_OFFSETS;
            let is_emptied =
                segment.size() == EMPTIED_SIZE && (is_gap || self.was_cleaned_below(next.base()));
            is_emptied && next.size() > 0 && next.base() < up_to
        };
        let pairs = self.segments_from(offset).zip(self.segments_from(offset).skip(1));
        pairs.take_while(is_skipped).last().map_or(offset, |(_, next)| next.base())
    }

    /// The file and position at which a read from `offset` starts. Blocks on disk I/O.
    #[must_use]
    pub fn position_of(&self, offset: Offset) -> Option<(PathBuf, u64)> {
        let (segment, first) = self.locate(offset, FileAccess::Allowed).ok()??;
        Some((segment.path().to_owned(), first.position))
    }

    /// Aborted transactions with records in `[from, up_to)`, in the order of their markers.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn aborted_transactions(
        &self,
        from: Offset,
        up_to: Offset,
        files: FileAccess,
    ) -> Result<Vec<AbortedTxn>, ReadError> {
        let mut aborted_txns = Vec::new();
        let mut collect = |txn: AbortedTxn| {
            if txn.first_offset < up_to {
                aborted_txns.push(txn);
            }
            if txn.last_stable_offset >= up_to { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };

        // A transaction is indexed in its marker's segment, which may be a later one.
        for segment in self.segments_from(from) {
            if segment.txn_index().needs_file(from) {
                files.check()?;
            }
            if unless_outdated(segment, segment.txn_index().walk(from, &mut collect))?.is_break() {
                break;
            }
        }
        Ok(aborted_txns)
    }

    fn out_of_range(&self, offset: Offset) -> ReadError {
        ReadError::OffsetOutOfRange { offset, start: self.local_start, end: self.end }
    }

    /// The batch that holds `offset` or the first one above it, and its segment.
    fn locate(
        &self,
        offset: Offset,
        files: FileAccess,
    ) -> Result<Option<(&Segment, BatchLocation)>, ReadError> {
        if let Some(location) =
            self.tail_cache.find(offset).filter(|location| location.base_offset < self.end)
        {
            return Ok(self.active.as_ref().map(|active| (active, location)));
        }

        files.check()?;
        for segment in self.segments_from(offset) {
            if let Some(location) = unless_outdated(segment, self.locate_in(segment, offset))? {
                return Ok(Some((segment, location)));
            }
        }
        Ok(None)
    }

    fn locate_in(&self, segment: &Segment, offset: Offset) -> Result<Option<BatchLocation>, LogError> {
        let base = segment.base();
        if let Some(damage) = self.position_cache.corrupt_batch_containing(base, offset.max(base)) {
            return Err(damage.into());
        }

        let batch = match self.position_cache.find_by_offset(base, offset) {
            Some(location) => Some(location),
            None => segment.find(offset)?.as_ref().map(BatchLocation::from),
        };

        batch.iter().try_for_each(|location| self.check_within(segment, location))?;
        Ok(batch)
    }

    fn check_within(&self, segment: &Segment, batch: &BatchLocation) -> Result<(), LogError> {
        let BatchLocation { base_offset, last_offset, position, .. } = *batch;
        let first = segment.base();
        let last = self.end_of(segment).plus(-1);
        if first <= base_offset && last_offset <= last {
            return Ok(());
        }

        let reason = format!(
            "at position {position}: the batch has offsets {base_offset} to {last_offset}, but must lie \
             within {first} to {last}, so it is corrupt"
        );
        Err(LogError::Corrupt { path: segment.path().to_owned(), reason })
    }

    /// The batches from `first` on, stopping before any known corruption.
    fn slice(
        &self,
        segment: &Segment,
        first: &BatchLocation,
        offset: Offset,
        limits: ReadLimits,
    ) -> Result<LogSlice, ReadError> {
        if first.last_offset >= limits.up_to {
            let damage = self.position_cache.first_corrupt_batch(segment.base(), first.position..first.end);
            return damage
                .map_or_else(|| Ok(empty_slice(offset)), |damage| Err(LogError::from(damage).into()));
        }

        let (end, next_offset) = self.extent(segment, first, limits)?;
        let (end, next_offset) = match self
            .position_cache
            .first_corrupt_batch(segment.base(), first.position..end + 1)
        {
            Some(damage) if damage.position == first.position => return Err(LogError::from(damage).into()),
            Some(damage) => (damage.position, damage.offset),
            None => (end, next_offset),
        };

        // `end` can be smaller if the file changed under an outdated view.
        if end <= first.position {
            return Ok(empty_slice(offset));
        }

        let file = match limits.file_access {
            FileAccess::Allowed => segment.file()?,
            FileAccess::Denied => segment.file_if_open().ok_or(ReadError::NeedsDisk)?,
        };

        let len = usize::try_from(end - first.position).unwrap_or(usize::MAX);
        let records =
            file.records(first.position, len).map_err(|e| LogError::io("read", segment.path(), e))?;
        let gap_warning = self.gap_before(offset, segment);
        Ok(LogSlice { records, first_offset: first.base_offset, next_offset, gap_warning })
    }

    /// Position and offset after the last batch to be read.
    fn extent(
        &self,
        segment: &Segment,
        first: &BatchLocation,
        limits: ReadLimits,
    ) -> Result<(u64, Offset), ReadError> {
        let (bound, next_offset) = self.bound(segment, limits)?;
        let limit = first.position.saturating_add(u64::try_from(limits.max_bytes).unwrap_or(u64::MAX));
        if bound <= limit {
            return Ok((bound, next_offset));
        }
        if limit < first.end {
            let end = if limits.min_one_batch { first.end } else { first.position };
            return Ok((end, first.last_offset.plus(1)));
        }

        match self.end_of_last_complete_batch(segment, limit, limits.file_access) {
            // Corruption further on must not hide the intact batches before it.
            Err(ReadError::Log(LogError::Corrupt { .. })) => Ok((first.end, first.last_offset.plus(1))),
            result => result,
        }
    }

    /// The position and offset after this segment's last batch below `up_to`.
    fn bound(&self, segment: &Segment, limits: ReadLimits) -> Result<(u64, Offset), ReadError> {
        if limits.up_to >= self.end_of(segment) {
            return Ok(self.end_before(segment, None));
        }

        let mut first_excluded = self.tail_cache.find(limits.up_to).filter(|_| self.is_active(segment));
        if first_excluded.is_none() {
            limits.file_access.check()?;
            first_excluded = segment.find(limits.up_to)?.as_ref().map(BatchLocation::from);
        }
        Ok(self.end_before(segment, first_excluded))
    }

    /// Position and offset after the last batch that ends at or before `limit`, a position within the
    /// segment.
    fn end_of_last_complete_batch(
        &self,
        segment: &Segment,
        limit: u64,
        files: FileAccess,
    ) -> Result<(u64, Offset), ReadError> {
        let in_tail = self.tail_cache.find_by_position(limit).filter(|_| self.is_active(segment));
        let mut next = in_tail.or_else(|| self.position_cache.find_by_position(segment.base(), limit));
        if next.is_none() {
            files.check()?;
            next = segment.view()?.find_by_position(limit)?.as_ref().map(BatchLocation::from);
        }
        Ok(self.end_before(segment, next))
    }

    /// The position and offset at which `next` begins, or else at which the segment ends.
    fn end_before(&self, segment: &Segment, next: Option<BatchLocation>) -> (u64, Offset) {
        // A newer view may have found a batch that this one does not have.
        let next = next.filter(|next| next.position < segment.size());
        next.map_or_else(|| (segment.size(), self.end_of(segment)), |next| (next.position, next.base_offset))
    }

    /// Describes the gap that a read from `offset` skips to reach `segment`, unless compaction explains it.
    fn gap_before(&self, offset: Offset, segment: &Segment) -> Option<String> {
        let base = segment.base();
        (offset < base && !self.was_cleaned_below(base)).then(|| {
            format!("offsets {offset} to {} are missing before {}", base.plus(-1), segment.path().display())
        })
    }

    fn was_cleaned_below(&self, base: Offset) -> bool {
        self.config.compact || self.cleaned_up_to.is_some_and(|cleaned| base <= cleaned)
    }
}

fn empty_slice(offset: Offset) -> LogSlice {
    LogSlice {
        records: Records::Bytes(Bytes::new()),
        first_offset: offset,
        next_offset: offset,
        gap_warning: None,
    }
}
