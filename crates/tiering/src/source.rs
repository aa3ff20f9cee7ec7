//! The two ways to get the bytes of a remote segment: in cached blocks, or in ranges that fit one read.

use bytes::Bytes;
use ottla_wire::batch::HEADER_LEN;

use crate::cache::Part;
use crate::segment_store::OpenSegment;
use crate::{SegmentStore, TieringError};

/// The shortest range that is downloaded, in bytes. Stores charge per request.
const MIN_RANGE: usize = 128 << 10;

pub(crate) struct SegmentSource<'a> {
    store: &'a SegmentStore,
    segment: &'a OpenSegment,
    /// Set if the cache is bypassed: how many more bytes the read expects to use.
    wanted: Option<usize>,
    /// The block or range that was read last.
    buffer: Bytes,
    buffer_start: u64,
}

impl<'a> SegmentSource<'a> {
    /// For a read from `position` on. With `wanted`, it downloads ranges of about so many bytes, unless its
    /// first block is cached or the segment is compressed.
    pub(crate) fn new(
        store: &'a SegmentStore,
        segment: &'a OpenSegment,
        position: u64,
        wanted: Option<usize>,
    ) -> Self {
        let first_block = (segment.id, Part::Block(position / segment.manifest.block_size));
        let is_compressed = segment.manifest.compressed_block(0).is_some();
        let wanted = wanted.filter(|_| !is_compressed && !store.cache.contains(&first_block));

        let buffer = store.cache.take(&(segment.id, Part::Remainder(position))).unwrap_or_default();
        Self { store, segment, wanted, buffer, buffer_start: position }
    }

    pub(crate) fn uses_blocks(&self) -> bool {
        self.wanted.is_none()
    }

    /// The read has used `bytes` of what it wanted.
    pub(crate) fn count_used(&mut self, bytes: usize) {
        self.wanted = self.wanted.map(|wanted| wanted.saturating_sub(bytes));
    }

    /// Leaves the end of the last range for the read that continues at `position`.
    pub(crate) fn keep_remainder(&self, position: u64) {
        let remainder = self.buffered(position);
        if !self.uses_blocks() && !remainder.is_empty() {
            // A copy, so that the rest of the range is freed.
            let content = Bytes::copy_from_slice(&remainder);
            self.store.cache.put((self.segment.id, Part::Remainder(position)), content);
        }
    }

    /// A range within the segment. The result is shorter if the object is truncated.
    pub(crate) async fn read(&mut self, position: u64, length: usize) -> Result<Bytes, TieringError> {
        let Some(wanted) = self.wanted else { return self.read_blocks(position, length).await };
        if self.buffered(position).len() < length {
            // The next header shows whether another batch fits.
            self.download_range(position, length.max(wanted).max(MIN_RANGE) + HEADER_LEN).await?;
        }

        let mut bytes = self.buffered(position);
        bytes.truncate(length);
        Ok(bytes)
    }

    async fn download_range(&mut self, position: u64, length: usize) -> Result<(), TieringError> {
        let known = self.buffered(position);
        let end = self.segment.manifest.size.min(position + length as u64);
        let rest = self.store.log_range(self.segment, position + known.len() as u64..end).await?;

        self.buffer = if known.is_empty() { rest } else { [known, rest].concat().into() };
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

        let index = position / self.segment.manifest.block_size;
        self.buffer = self.store.get(self.segment, Part::Block(index)).await?;
        self.buffer_start = self.segment.manifest.block(index).start;
        Ok(self.buffered(position))
    }

    fn buffered(&self, position: u64) -> Bytes {
        let skip = position.checked_sub(self.buffer_start).and_then(|skip| usize::try_from(skip).ok());
        skip.filter(|skip| *skip < self.buffer.len())
            .map_or_else(Bytes::new, |skip| self.buffer.slice(skip..))
    }
}
