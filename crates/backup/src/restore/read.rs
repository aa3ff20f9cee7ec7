//! Serves consumer fetches from the backup while the download runs. A *pack* is a backup object with record
//! batches, and an *extent* is one partition's part of a pack.

use std::ops::Range;

use bytes::Bytes;
use ottla_log::segment_bytes::find_record;
use ottla_log::{AbortedTxn, Offset, TimestampMs, TimestampOffset};
use ottla_wire::batch::{Batch, batches};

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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadPosition {
    /// The batch's base offset.
    pub offset: Offset,
    position: u64,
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
        let Some(extent) = self.extents_in(&(offset..Offset::MAX)).first() else {
            return Ok(self.slice(&self.added, 0, &Bytes::copy_from_slice(&self.added_batches), offset));
        };

        let known_position = if offset == extent.offsets.start {
            Some(0)
        } else {
            hint.filter(|hint| hint.offset == offset).map(|hint| hint.position)
        };
        if let Some(position) = known_position.filter(|_| !extent.is_compacted && extent.bytes > SLICE_BYTES)
        {
            let start = extent.position.saturating_add(position);
            let range = start..start.saturating_add(SLICE_BYTES).min(extent.range().end);
            let content = repository.read_range(extent.pack, range).await?;
            if is_intact(&content, offset, extent) {
                return Ok(self.slice(extent, position, &content, offset));
            }
        }

        Ok(self.slice(extent, 0, &repository.read_extent(extent).await?, offset))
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

        let next = ReadPosition { offset: lost.end, position: 0 };
        Ok((BackupSlice { batches: content.into(), aborted: Vec::new(), next }, lost))
    }

    /// `content` starts at `position` in the extent.
    fn slice(&self, extent: &Extent, mut position: u64, content: &Bytes, offset: Offset) -> BackupSlice {
        let mut selected = Vec::new();
        let mut next = extent.offsets.end;
        for batch in batches(content).map_while(Result::ok) {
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
            next: ReadPosition { offset: next, position },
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
                    return Ok(Some(found));
                }
            }
        }

        Ok(None)
    }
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
