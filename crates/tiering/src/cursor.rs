//! Walks over the batches of a remote segment, and checks the CRC and the offsets of each.

use bytes::Bytes;
use ottla_log::{Offset, segment_bytes};
use ottla_wire::batch::{Batch, BatchHeader, HEADER_LEN};

use crate::cache::Part;
use crate::segment_store::OpenSegment;
use crate::source::{DownloadUnit, SegmentSource};
use crate::{SegmentStore, TieringError};

/// A longer batch counts as damage, so that a damaged length cannot exhaust memory.
const MAX_BATCH_BYTES: usize = 128 << 20;

pub(crate) struct BatchCursor<'a> {
    segment: &'a OpenSegment,
    pub(crate) source: SegmentSource<'a>,
    pub(crate) position: u64,
    /// The next batch starts at or above this offset.
    pub(crate) next_offset: Offset,
}

impl<'a> BatchCursor<'a> {
    /// Starts at a known batch boundary.
    pub(crate) fn at(
        store: &'a SegmentStore,
        segment: &'a OpenSegment,
        position: u64,
        next_offset: Offset,
        unit: DownloadUnit,
    ) -> Self {
        Self { segment, source: SegmentSource::new(store, segment, position, unit), position, next_offset }
    }

    /// Starts at or before the batch with `offset`. If the index is damaged, that is the first batch.
    pub(crate) async fn seek(
        store: &'a SegmentStore,
        segment: &'a OpenSegment,
        offset: Offset,
        unit: DownloadUnit,
    ) -> Result<Self, TieringError> {
        let base = segment.offsets.start;
        if offset > base {
            match Self::seek_by_index(store, segment, offset, unit).await {
                Err(error) if error.is_corruption() => {}
                cursor => return cursor,
            }
        }
        Ok(Self::at(store, segment, 0, base, unit))
    }

    async fn seek_by_index(
        store: &'a SegmentStore,
        segment: &'a OpenSegment,
        offset: Offset,
        unit: DownloadUnit,
    ) -> Result<Self, TieringError> {
        let base = segment.offsets.start;
        let index = store.get(segment, Part::OffsetIndex).await?;
        let position = segment_bytes::position_before(&index, base, offset);

        let mut cursor = Self::at(store, segment, position, base, unit);
        let first = Offset(cursor.header_at(position).await?.base_offset);
        if !(base..offset).contains(&first) {
            cursor.position = 0;
        }
        Ok(cursor)
    }

    /// The length of the next batch, or `None` at the segment's end.
    pub(crate) async fn next_size(&mut self) -> Result<Option<usize>, TieringError> {
        if self.position == self.segment.manifest.size {
            return Ok(None);
        }
        Ok(Some(self.header_at(self.position).await?.size_in_bytes()))
    }

    /// Reads the next batch, whose length [`Self::next_size`] has returned.
    pub(crate) async fn read_batch(&mut self, size: usize) -> Result<Batch, TieringError> {
        let position = self.position;
        let end = self.position + size as u64;
        let raw = self.bytes(position, size).await?;
        let batch = Batch::parse(&raw).and_then(|batch| batch.verify_crc().map(|()| batch));
        let batch = batch.map_err(|error| self.corrupt(position, error))?;

        let first = Offset(batch.header.base_offset);
        let next = first.plus(batch.header.last_offset_delta.into()).plus(1);
        let mut limit = self.segment.offsets.end;
        // The CRC does not cover the base offset. After a gap, only the next batch shows that it is right.
        if first > self.next_offset && end < self.segment.manifest.size {
            limit = limit.min(Offset(self.header_at(end).await?.base_offset));
        }
        if first < self.next_offset || next <= first || next > limit {
            return Err(self.corrupt(position, format!("the base offset {first} is out of order")));
        }

        // Nor does it cover the leader epoch.
        let epoch = self.segment.epochs.iter().rfind(|entry| entry.start < next).map(|entry| entry.epoch.0);
        if epoch.is_some_and(|epoch| epoch != batch.header.partition_leader_epoch) {
            return Err(
                self.corrupt(position, "the batch's leader epoch differs from the segment's metadata")
            );
        }

        (self.position, self.next_offset) = (end, next);
        Ok(batch)
    }

    async fn header_at(&mut self, position: u64) -> Result<BatchHeader, TieringError> {
        let raw = self.bytes(position, HEADER_LEN).await?;
        BatchHeader::parse(&raw).map_err(|error| self.corrupt(position, error))
    }

    async fn bytes(&mut self, position: u64, length: usize) -> Result<Bytes, TieringError> {
        if length > MAX_BATCH_BYTES || position + length as u64 > self.segment.manifest.size {
            return Err(self.corrupt(position, "the batch has an invalid length"));
        }

        let bytes = self.source.read(position, length).await?;
        if bytes.len() < length {
            return Err(self.corrupt(position, "the object is truncated"));
        }
        Ok(bytes)
    }

    pub(crate) fn corrupt(&self, position: u64, reason: impl std::fmt::Display) -> TieringError {
        let reason = format!("at position {position}, at or after offset {}: {reason}", self.next_offset);
        TieringError::unreadable(&self.segment.keys.log, reason)
    }
}
