//! Searches a segment for batches, without needing the log's lock.

use super::{HeaderWalk, OffsetOrder, OutOfOrderBatch, PositionedBatch, Segment};
use crate::disk::DiskFile;
use crate::error::LogError;
use crate::index::{IndexView, OffsetEntry};
use crate::types::Offset;
use ottla_wire::batch::Batch;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The largest batch whose CRC a read checks, in bytes.
const MAX_CRC_CHECK_BYTES: usize = 16 << 20;

/// The largest batch that a check of base offsets reads through to reach the next header, in bytes.
const MAX_READ_THROUGH_BYTES: usize = 128 << 10;

/// A batch with an invalid header, CRC or base offset.
#[derive(Clone, Debug)]
pub(crate) struct CorruptBatch {
    pub position: u64,
    /// The offset after the last intact batch.
    pub offset: Offset,
    /// Offsets for which a search skips the batch, because its base offset is too small.
    pub skipped_offsets: Range<Offset>,
    path: PathBuf,
    reason: String,
}

impl From<CorruptBatch> for LogError {
    fn from(CorruptBatch { path, reason, .. }: CorruptBatch) -> Self {
        Self::Corrupt { path, reason }
    }
}

/// A snapshot of a segment's files and size. Later appends are invisible. Batches that are truncated or
/// deleted later appear corrupt or missing.
#[derive(Debug)]
pub(crate) struct SegmentView {
    base: Offset,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    size: u64,
    size_at_open: u64,
    /// `None` if the index is damaged. Then every search begins at the first batch, which is only slower.
    index: Option<IndexView<OffsetEntry>>,
    is_outdated: Arc<AtomicBool>,
}

impl Segment {
    /// Takes a view. Opens files if necessary, but reads little or nothing.
    pub(crate) fn view(&self) -> Result<SegmentView, LogError> {
        let index = none_if_index_unusable(self.offset_index.view(), &self.is_outdated)?;
        Ok(SegmentView {
            base: self.base,
            path: self.path().to_owned(),
            file: self.file()?,
            size: self.size,
            size_at_open: self.size_at_open,
            index,
            is_outdated: Arc::clone(&self.is_outdated),
        })
    }
}

impl SegmentView {
    pub(crate) fn base(&self) -> Offset {
        self.base
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// The first batch whose last offset is `offset` or above.
    pub(crate) fn find(&self, offset: Offset) -> Result<Option<PositionedBatch>, LogError> {
        self.walk_before(offset)?.find(|batch| batch.header.last_offset() >= offset.0)
    }

    /// The first batch that ends after `position`.
    pub(crate) fn find_by_position(&self, position: u64) -> Result<Option<PositionedBatch>, LogError> {
        let below = |entry: &OffsetEntry| u64::try_from(entry.position).is_ok_and(|at| at <= position);
        self.walk_from((position, self.size), below)?.find(|batch| batch.end() > position)
    }

    /// Checks the header at `position`, where `offset` starts, and the CRCs of the batches that end by
    /// `crcs_end`.
    pub(crate) fn find_corrupt_batch(
        &self,
        mut position: u64,
        mut offset: Offset,
        crcs_end: u64,
    ) -> Option<CorruptBatch> {
        let mut walk = HeaderWalk::new(self.path.clone(), Arc::clone(&self.file), position, self.size);
        let reason = loop {
            let batch = match walk.next() {
                Err(LogError::Corrupt { reason, .. }) => break reason,
                other => other.ok()??,
            };

            // A corrupt length must not cause a huge allocation.
            let size = Some(batch.header.size_in_bytes()).filter(|size| *size <= MAX_CRC_CHECK_BYTES);
            let mut raw = vec![0; size.filter(|_| batch.end() <= crcs_end)?];
            self.file.read_at(&mut raw, position).ok()?;
            if let Err(error) = Batch::parse(&raw.into()).and_then(|batch| batch.verify_crc()) {
                break format!("at position {position}: {error}");
            }
            (position, offset) = (batch.end(), Offset(batch.header.next_offset()));
        };

        Some(CorruptBatch {
            position,
            offset,
            skipped_offsets: offset..offset,
            path: self.path.clone(),
            reason,
        })
    }

    /// The size of the prefix that already existed when the segment was opened.
    pub(crate) fn size_at_open(&self) -> u64 {
        self.size_at_open
    }

    /// Checks the base offsets from the batch before `offset` to the first batch at or after the position
    /// `until`. The segment's offsets are below `end`. Invalid headers are left to `find_corrupt_batch`.
    pub(crate) fn find_out_of_order_batch(
        &self,
        offset: Offset,
        end: Offset,
        until: u64,
    ) -> Option<CorruptBatch> {
        let mut walk = self.walk_before(offset.plus(-1)).ok()?;
        let first = walk.next().ok()??;
        // The index puts this batch below `offset`. If its header agrees, it is the reference for the rest.
        let is_reference = first.position > 0 && first.header.last_offset() < offset.0;
        let start = if is_reference { self.base.max(Offset(first.header.base_offset)) } else { self.base };

        let mut order = OffsetOrder::new(self.base..end, start);
        let mut batch = first;
        let out_of_order = loop {
            match order.check(batch) {
                Err(out_of_order) => break out_of_order,
                Ok(()) if batch.position >= until => return None,
                Ok(()) => {}
            }
            // Seek past a large batch instead of reading through it.
            let is_large = batch.header.size_in_bytes() > MAX_READ_THROUGH_BYTES;
            walk.expect_to_reach(if is_large { 0 } else { until });
            batch = walk.next().ok()??;
        };

        let OutOfOrderBatch { batch, allowed } = &*out_of_order;
        let is_start_known = batch.position == 0 || batch.position > first.position;
        let offset = if is_start_known { allowed.start } else { offset };
        let is_skipped = is_start_known && batch.header.base_offset < offset.0;
        let count = if is_skipped { i64::from(batch.header.last_offset_delta) + 1 } else { 0 };

        let path = self.path.clone();
        let reason = out_of_order.to_string();
        Some(CorruptBatch {
            position: batch.position,
            offset,
            skipped_offsets: offset..offset.plus(count),
            path,
            reason,
        })
    }

    /// Walks the headers, starting at or before the batch that contains `offset`.
    pub(crate) fn walk_before(&self, offset: Offset) -> Result<HeaderWalk, LogError> {
        let relative = offset.0.saturating_sub(self.base.0);
        let last =
            self.index.as_ref().and_then(IndexView::last).map_or(0, |last| i64::from(last.relative_offset));
        let search_hint = (u64::try_from(relative).unwrap_or(0), u64::try_from(last).unwrap_or(0));
        self.walk_from(search_hint, |entry| i64::from(entry.relative_offset) <= relative)
    }

    /// Walks the headers from the last index entry that satisfies `before`. `search_hint` is the fraction of
    /// the index at which the search starts.
    fn walk_from(
        &self,
        search_hint: (u64, u64),
        before: impl Fn(&OffsetEntry) -> bool,
    ) -> Result<HeaderWalk, LogError> {
        let entry = self.index.as_ref().map_or(Ok(None), |index| index.last_where(search_hint, before));
        let position = entry.and_then(|entry| checked_position(entry, self.size, &self.path));
        let position = none_if_index_unusable(position, &self.is_outdated)?.unwrap_or(0);
        Ok(HeaderWalk::new(self.path.clone(), Arc::clone(&self.file), position, self.size))
    }
}

/// The position of an index entry's batch, or 0 without an entry. Fails if it exceeds `size`.
pub(super) fn checked_position(entry: Option<OffsetEntry>, size: u64, path: &Path) -> Result<u64, LogError> {
    let position = entry.map_or(0, |entry| u64::try_from(entry.position).unwrap_or(u64::MAX));
    if position > size {
        let reason = format!("entry {entry:?} of its index points beyond the log's {size} bytes");
        return Err(LogError::Corrupt { path: path.to_path_buf(), reason });
    }
    Ok(position)
}

/// An index that was replaced or truncated during the read is not damaged. Its error is returned, and the
/// reader starts again with a current view.
fn none_if_index_unusable<T>(
    read: Result<T, LogError>,
    is_outdated: &AtomicBool,
) -> Result<Option<T>, LogError> {
    match read {
        Err(error) if is_outdated.load(Ordering::SeqCst) => Err(error),
        Err(LogError::Corrupt { path, reason }) => {
            tracing::warn!(path = %path.display(), reason,
                "ignoring a damaged index; reading the segment without it");
            Ok(None)
        }
        Err(error) if error.is_unusable_index() => Ok(None),
        other => other.map(Some),
    }
}
