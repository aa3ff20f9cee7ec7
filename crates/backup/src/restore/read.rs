//! Serves consumer fetches from the backup while the download runs. A *pack* is a backup object with record
//! batches, and an *extent* is one partition's part of a pack.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_log::segment_bytes::find_record;
use ottla_log::{AbortedTxn, Offset, TimestampMs, TimestampOffset};
use ottla_wire::batch::{Batch, batches, crc32c};

use super::partition::PartitionPlan;
use crate::error::BackupError;
use crate::extent::Extent;
use crate::repository::Repository;

/// A read returns about this much, and at least one batch.
const SLICE_BYTES: u64 = 1 << 20;
/// The maximum number of damaged extents that one read skips. Each costs a request.
const MAX_LOST_EXTENTS: usize = 1000;
pub(super) const MAX_DECOMPRESSED_BYTES: usize = 256 << 20;

/// Where a batch starts within its extent. It saves a sequential reader the download of the whole extent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadPosition {
    /// The batch's base offset.
    pub offset: Offset,
    position: u64,
    /// The slices that follow an earlier read of the whole extent. Empty without such a read.
    checksums: Arc<[SliceChecksum]>,
}

/// The checksum of the whole batches in a byte range of an extent.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SliceChecksum {
    range: Range<u64>,
    crc: u32,
}

/// The result of a read.
#[derive(Debug, Clone)]
pub struct BackupSlice {
    /// Whole batches. There are none if compaction has removed everything up to `next`.
    pub batches: Bytes,
    /// The aborted transactions with records among them.
    pub aborted: Vec<AbortedTxn>,
    /// Where to continue.
    pub next: ReadPosition,
}

impl PartitionPlan {
    /// Reads from the batch that contains `offset`. `hint` is the end of an earlier read.
    ///
    /// # Errors
    /// The store failed, or the pack is damaged.
    pub async fn read(
        &self,
        repository: &Repository,
        offset: Offset,
        hint: Option<ReadPosition>,
    ) -> Result<BackupSlice, BackupError> {
        let Some(extent) = self.extents_in(&(offset..self.offsets.end)).first() else {
            return Ok(self.slice(&self.added, 0, &Bytes::copy_from_slice(&self.added_batches), offset));
        };

        let start = if offset == extent.offsets.start {
            Some(ReadPosition { offset, position: 0, checksums: Arc::default() })
        } else {
            hint.filter(|hint| hint.offset == offset)
        };
        if let Some(start) = start
            && let Some(content) = read_slice(repository, extent, &start).await?
        {
            let mut slice = self.slice(extent, start.position, &content, offset);
            slice.next.checksums = start.checksums;
            return Ok(slice);
        }

        let content = repository.read_extent(extent).await?;
        let mut slice = self.slice(extent, 0, &content, offset);
        slice.next.checksums = slice_checksums(&content, slice.next.position);
        Ok(slice)
    }

    /// Whether any of these offsets can be read.
    ///
    /// # Errors
    /// The store failed.
    pub async fn has_intact_part(
        &self,
        repository: &Repository,
        offsets: &Range<Offset>,
    ) -> Result<bool, BackupError> {
        for extent in self.extents_in(offsets) {
            match repository.read_extent(extent).await {
                Err(BackupError::Damaged(_)) => {}
                read => return read.map(|_| true),
            }
        }
        Ok(!self.added_batches.is_empty() && self.added.offsets.start < offsets.end)
    }

    /// Continues after [`Self::read`] has found corruption, in a restore that allows data loss. Returns the
    /// batches to serve and the lost offsets. It reads up to the next intact records, because librdkafka
    /// fails after about ten responses without records.
    ///
    /// # Errors
    /// The plan is corrupt.
    pub async fn read_past_corruption(
        &self,
        repository: &Repository,
        offset: Offset,
    ) -> Result<(BackupSlice, Range<Offset>), BackupError> {
        let mut lost = self.extent_offsets_at(offset);
        let mut content = self.replacement(offset, Offset::MAX)?.to_vec();
        for _ in 1..MAX_LOST_EXTENTS {
            match self.read(repository, lost.end, None).await {
                Ok(intact) if !intact.batches.is_empty() => {
                    content.extend_from_slice(&intact.batches);
                    return Ok((BackupSlice { batches: content.into(), ..intact }, lost));
                }
                Err(BackupError::Damaged(_)) => {
                    content.extend_from_slice(&self.replacement(lost.end, Offset::MAX)?);
                    lost.end = self.extent_offsets_at(lost.end).end;
                }
                // The next read will handle the gap or the failure.
                _ => break,
            }
        }

        let next = ReadPosition { offset: lost.end, position: 0, checksums: Arc::default() };
        Ok((BackupSlice { batches: content.into(), aborted: Vec::new(), next }, lost))
    }

    /// `content` starts at `position` in the extent.
    fn slice(&self, extent: &Extent, mut position: u64, content: &Bytes, offset: Offset) -> BackupSlice {
        let mut selected = Vec::new();
        let mut next = extent.offsets.end.min(self.offsets.end);
        for batch in batches(content).map_while(Result::ok) {
            if batch.header.base_offset >= self.offsets.end.0 {
                break;
            }
            if batch.header.next_offset() > offset.0 {
                if !selected.is_empty() && (selected.len() + batch.bytes.len()) as u64 > SLICE_BYTES {
                    break;
                }
                selected.extend_from_slice(&batch.bytes);
                next = Offset(batch.header.next_offset());
            }
            position += batch.bytes.len() as u64;
        }

        BackupSlice {
            batches: selected.into(),
            aborted: self.aborted(&(offset..next)),
            next: ReadPosition { offset: next, position, checksums: Arc::default() },
        }
    }

    /// The largest timestamp in the extents from `start` on.
    pub fn max_timestamp(&self, start: Offset) -> Option<TimestampMs> {
        self.extents_in(&(start..Offset::MAX)).iter().map(|extent| extent.max_timestamp).max()
    }

    /// The first record from `start` on with this timestamp or a later one.
    ///
    /// # Errors
    /// The store failed, or a pack is damaged.
    pub async fn find_timestamp(
        &self,
        repository: &Repository,
        start: Offset,
        at: TimestampMs,
    ) -> Result<Option<TimestampOffset>, BackupError> {
        for extent in self.extents_in(&(start..Offset::MAX)) {
            if extent.max_timestamp < at {
                continue;
            }

            let content = repository.read_extent(extent).await?;
            for batch in
                batches(&content).map_while(Result::ok).filter(|batch| batch.header.max_timestamp >= at.0)
            {
                let found = find_record(&batch, start, MAX_DECOMPRESSED_BYTES, |timestamp| timestamp >= at);
                if let Some(found) = found.map_err(BackupError::Damaged)? {
                    return Ok(Some(found).filter(|found| found.offset < self.offsets.end));
                }
            }
        }

        Ok(None)
    }
}

/// Downloads the slice at `start`. Returns `None` if only the checksum of the whole extent can verify it.
async fn read_slice(
    repository: &Repository,
    extent: &Extent,
    start: &ReadPosition,
) -> Result<Option<Bytes>, BackupError> {
    if start.position >= extent.bytes {
        return Ok(Some(Bytes::new()));
    }

    let from = extent.position.saturating_add(start.position);
    if let Some(known) = start.checksums.iter().find(|slice| slice.range.start == start.position) {
        let content =
            repository.read_range(extent.pack, from..extent.position.saturating_add(known.range.end)).await?;
        return Ok((crc32c(&content) == known.crc).then_some(content));
    }
    if extent.is_compacted || extent.bytes <= SLICE_BYTES {
        return Ok(None);
    }

    let range = from..from.saturating_add(SLICE_BYTES).min(extent.range().end);
    let content = repository.read_range(extent.pack, range).await?;
    Ok(is_intact(&content, start.offset, extent).then_some(content))
}

/// Splits a verified extent from `position` on into the slices that a sequential reader asks for.
fn slice_checksums(content: &Bytes, position: u64) -> Arc<[SliceChecksum]> {
    let first = usize::try_from(position).unwrap_or(usize::MAX).min(content.len());
    let mut ranges: Vec<Range<usize>> = Vec::new();
    let mut end = first;
    for batch in batches(&content.slice(first..)).map_while(Result::ok) {
        let start = end;
        end += batch.bytes.len();
        match ranges.last_mut().filter(|last| (end - last.start) as u64 <= SLICE_BYTES) {
            Some(last) => last.end = end,
            None => ranges.push(start..end),
        }
    }

    let checksum = |range: Range<usize>| SliceChecksum {
        range: range.start as u64..range.end as u64,
        crc: crc32c(&content.slice(range)),
    };
    ranges.into_iter().map(checksum).collect()
}

/// A part of an extent has no checksum of its own, and a batch's checksum omits its offset and epoch.
fn is_intact(content: &Bytes, first: Offset, extent: &Extent) -> bool {
    let check = |next: i64, batch: Batch| {
        let fits =
            batch.header.base_offset == next && batch.header.partition_leader_epoch == extent.last_epoch.0;
        (fits && batch.verify_crc().is_ok()).then(|| batch.header.next_offset())
    };
    batches(content).map_while(Result::ok).try_fold(first.0, check).is_some_and(|end| end > first.0)
}
