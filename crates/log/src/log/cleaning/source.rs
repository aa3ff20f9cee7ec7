//! A source segment of a compaction run, and a buffered reader for its batches.

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::LogError;
use crate::segment::Segment;
use crate::types::{AbortedTxn, Offset, TimestampMs};
use bytes::{Bytes, BytesMut};
use ottla_wire::batch::{Batch, BatchHeader, HEADER_LEN};
use std::path::PathBuf;
use std::sync::Arc;

/// A snapshot of a rolled segment, taken when the run started.
#[derive(Clone, Debug)]
pub(crate) struct SourceSegment {
    pub base: Offset,
    /// Base of the next segment.
    pub next_base: Offset,
    pub size: u64,
    pub index_bytes: u64,
    pub modified: TimestampMs,
    pub aborted: Vec<AbortedTxn>,
    path: PathBuf,
}

impl SourceSegment {
    /// Captures the segment's metadata without opening its log file.
    pub(crate) fn new(segment: &Segment, next_base: Offset) -> Result<Self, LogError> {
        let [path, ..] = segment.paths();
        Ok(Self {
            base: segment.base(),
            next_base,
            size: segment.size(),
            index_bytes: segment.index_bytes()?,
            modified: segment.modified()?,
            aborted: segment.txn_index().read()?,
            path,
        })
    }

    /// The aborted transaction whose marker is at this offset.
    pub(crate) fn aborted_at(&self, marker: Offset) -> Option<&AbortedTxn> {
        self.aborted.get(self.aborted.binary_search_by_key(&marker, |txn| txn.last_offset).ok()?)
    }

    /// Opens a reader at position `from` that reads about `chunk_size` bytes at a time.
    pub(crate) fn read(
        &self,
        disk: &dyn Disk,
        from: u64,
        chunk_size: usize,
    ) -> Result<BatchReader, LogError> {
        let file = disk.open(&self.path, OpenMode::Read).map_err(|e| LogError::io("open", &self.path, e))?;
        Ok(BatchReader {
            path: self.path.clone(),
            file,
            position: from,
            end: self.size,
            buffered: Bytes::new(),
            chunk_size: chunk_size.max(HEADER_LEN),
        })
    }
}

/// Yields complete batches in order, and verifies their checksums.
#[derive(Debug)]
pub(crate) struct BatchReader {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// Position in the file of the first byte in `buffered`.
    position: u64,
    end: u64,
    buffered: Bytes,
    chunk_size: usize,
}

impl BatchReader {
    /// The next batch; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Batch>, LogError> {
        if self.position >= self.end {
            return Ok(None);
        }

        if self.buffered.len() < HEADER_LEN {
            self.fill(HEADER_LEN)?;
        }
        let header = BatchHeader::parse(&self.buffered).map_err(|e| self.corrupt(&e))?;
        let size = header.size_in_bytes();
        let remaining = self.end - self.position;
        if u64::try_from(size).unwrap_or(u64::MAX) > remaining {
            return Err(self.corrupt(&"batch extends past the end of the segment"));
        }

        if self.buffered.len() < size {
            self.fill(size)?;
        }
        let batch = Batch::parse(&self.buffered).map_err(|e| self.corrupt(&e))?;
        batch.verify_crc().map_err(|e| self.corrupt(&e))?;

        self.position += u64::try_from(size).unwrap_or_default();
        self.buffered = self.buffered.slice(size..);
        Ok(Some(batch))
    }

    /// Whether no batch follows.
    pub(crate) fn at_end(&self) -> bool {
        self.position >= self.end
    }

    /// Buffers the next chunk of the file, with at least `min_len` bytes if that many remain.
    fn fill(&mut self, min_len: usize) -> Result<(), LogError> {
        let remaining = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        let mut chunk = BytesMut::zeroed(self.chunk_size.max(min_len).min(remaining));
        let read = self.file.read_at(&mut chunk, self.position);
        let read = read.map_err(|e| LogError::io("read", &self.path, e))?;
        chunk.truncate(read);
        self.buffered = chunk.freeze();
        Ok(())
    }

    fn corrupt(&self, reason: &impl ToString) -> LogError {
        let reason = format!("at position {}: {}", self.position, reason.to_string());
        LogError::Corrupt { path: self.path.clone(), reason }
    }
}
