//! The ways to get the bytes of a remote segment: in cached blocks, or in ranges that fit one read.

use bytes::Bytes;
use ottla_wire::batch::HEADER_LEN;

use crate::cache::Part;
use crate::segment_store::{OpenSegment, SMALL_BLOCK_BYTES};
use crate::{SegmentStore, TieringError};

/// The shortest range that is downloaded, in bytes. Stores charge per request.
const MIN_RANGE: usize = 128 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DownloadUnit {
    Block,
    /// For overlapping reads of more partitions than the cache has blocks.
    SmallBlock,
    /// Bypasses the cache. The value is the number of bytes that the read still expects to use.
    Range(usize),
}

pub(crate) struct SegmentSource<'a> {
    store: &'a SegmentStore,
    segment: &'a OpenSegment,
    unit: DownloadUnit,
    /// The block or range that was read last.
    buffer: Bytes,
    buffer_start: u64,
}

impl<'a> SegmentSource<'a> {
    /// For a read from `position` on. It ignores `unit` if its first block is cached or compressed.
    pub(crate) fn new(
        store: &'a SegmentStore,
        segment: &'a OpenSegment,
        position: u64,
        unit: DownloadUnit,
    ) -> Self {
        let first_block = (segment.id, Part::Block(position / segment.manifest.block_size));
        let is_compressed = segment.manifest.compressed_block(0).is_some();
        let unit =
            if is_compressed || store.cache.contains(&first_block) { DownloadUnit::Block } else { unit };

        let buffer = store.cache.take(&(segment.id, Part::Remainder(position))).unwrap_or_default();
        Self { store, segment, unit, buffer, buffer_start: position }
    }

    pub(crate) fn uses_blocks(&self) -> bool {
        self.unit == DownloadUnit::Block
    }

    /// Subtracts `bytes` from the amount that the read still expects to use.
    pub(crate) fn count_used(&mut self, bytes: usize) {
        if let DownloadUnit::Range(expected_bytes) = &mut self.unit {
            *expected_bytes = expected_bytes.saturating_sub(bytes);
        }
    }

    /// Caches the unused end of the last range for the read that continues at `position`.
    pub(crate) fn keep_remainder(&self, position: u64) {
        let remainder = self.buffered(position);
        if matches!(self.unit, DownloadUnit::Range(_)) && !remainder.is_empty() {
            // A copy, so that the rest of the range is freed.
            let content = Bytes::copy_from_slice(&remainder);
            self.store.cache.put((self.segment.id, Part::Remainder(position)), content);
        }
    }

    /// A range within the segment. The result is shorter if the object is truncated.
    pub(crate) async fn read(&mut self, position: u64, length: usize) -> Result<Bytes, TieringError> {
        let DownloadUnit::Range(expected_bytes) = self.unit else {
            return self.read_blocks(position, length).await;
        };
        if self.buffered(position).len() < length {
            // The next header shows whether another batch fits.
            self.download_range(position, length.max(expected_bytes).max(MIN_RANGE) + HEADER_LEN).await?;
        }

        let mut bytes = self.buffered(position);
        bytes.truncate(length);
        Ok(bytes)
    }

    async fn download_range(&mut self, position: u64, length: usize) -> Result<(), TieringError> {
        let buffered_bytes = self.buffered(position);
        let end = self.segment.manifest.size.min(position + length as u64);
        let rest = self.store.log_range(self.segment, position + buffered_bytes.len() as u64..end).await?;

        self.buffer = if buffered_bytes.is_empty() { rest } else { [buffered_bytes, rest].concat().into() };
        self.buffer_start = position;
        Ok(())
    }

    async fn read_blocks(&mut self, position: u64, length: usize) -> Result<Bytes, TieringError> {
        let mut joined = Vec::new();
        while joined.len() < length {
            let mut part = self.rest_of_block(position + joined.len() as u64).await?;
            part.truncate(length - joined.len());
            if part.len() == length || part.is_empty() {
                return Ok(part);
            }
            joined.extend_from_slice(&part);
        }

        Ok(joined.into())
    }

    async fn rest_of_block(&mut self, position: u64) -> Result<Bytes, TieringError> {
        let buffered = self.buffered(position);
        if !buffered.is_empty() {
            return Ok(buffered);
        }

        let is_small = self.unit == DownloadUnit::SmallBlock;
        let block_size = if is_small { SMALL_BLOCK_BYTES } else { self.segment.manifest.block_size };
        let index = position / block_size;
        let part = if is_small { Part::SmallBlock(index) } else { Part::Block(index) };

        self.buffer = self.store.get(self.segment, part).await?;
        self.buffer_start = index * block_size;
        Ok(self.buffered(position))
    }

    fn buffered(&self, position: u64) -> Bytes {
        let skip = position.checked_sub(self.buffer_start).and_then(|skip| usize::try_from(skip).ok());
        skip.filter(|skip| *skip < self.buffer.len())
            .map_or_else(Bytes::new, |skip| self.buffer.slice(skip..))
    }
}
