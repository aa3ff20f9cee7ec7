//! Iterates over the batch headers of a segment file.

use super::Segment;
use crate::disk::DiskFile;
use crate::error::LogError;
use bytes::Bytes;
use ottla_wire::batch::{BatchHeader, HEADER_LEN};
use std::path::PathBuf;
use std::sync::Arc;

/// Bytes per read. Covers several small batches, and wastes little on large ones.
const WINDOW: usize = 4096;

/// Bytes per read for a walk over a whole response. Small, scattered reads would defeat kernel readahead.
const LONG_WINDOW: usize = 128 << 10;

/// A search from an index entry ends within this many reads. A longer walk is a scan of the segment.
const SEARCH_READS: usize = 3;

/// A batch header and its file position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PositionedBatch {
    pub header: BatchHeader,
    pub position: u64,
}

impl PositionedBatch {
    /// The position after the batch.
    pub(crate) fn end(&self) -> u64 {
        self.position + u64::try_from(self.header.size_in_bytes()).unwrap_or_default()
    }
}

/// A cursor over batch headers. `end` must be a batch boundary or the end of the file.
#[derive(Debug)]
pub(crate) struct HeaderWalk {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    position: u64,
    end: u64,
    window: Vec<u8>,
    window_at: u64,
    /// Set if the caller knows how far it walks.
    window_size: Option<usize>,
    reads: usize,
    last_batch_size: usize,
}

impl HeaderWalk {
    pub(crate) fn new(path: PathBuf, file: Arc<dyn DiskFile>, position: u64, end: u64) -> Self {
        Self {
            path,
            file,
            position,
            end,
            window: Vec::new(),
            window_at: 0,
            window_size: None,
            reads: 0,
            last_batch_size: 0,
        }
    }

    /// Hints that the walk will reach `position`, so that a long walk uses larger reads.
    pub(crate) fn expect_to_reach(&mut self, position: u64) {
        let ahead = usize::try_from(position.saturating_sub(self.position)).unwrap_or(usize::MAX);
        self.window_size = Some(ahead.saturating_add(HEADER_LEN).clamp(WINDOW, LONG_WINDOW));
    }

    /// The next batch; `None` at the end. A batch that runs over the end is an error.
    pub(crate) fn next(&mut self) -> Result<Option<PositionedBatch>, LogError> {
        if self.position >= self.end {
            return Ok(None);
        }

        self.fill()?;
        let at = usize::try_from(self.position - self.window_at).unwrap_or(usize::MAX);
        let header = BatchHeader::parse(self.window.get(at..).unwrap_or_default());
        let corrupt = |reason: String| LogError::Corrupt {
            path: self.path.clone(),
            reason: format!("at position {}: {reason}", self.position),
        };
        let batch =
            PositionedBatch { header: header.map_err(|e| corrupt(e.to_string()))?, position: self.position };
        if batch.end() > self.end {
            return Err(corrupt("batch extends past the end of the segment".into()));
        }

        self.position = batch.end();
        self.last_batch_size = batch.header.size_in_bytes();
        Ok(Some(batch))
    }

    /// The next batch that matches `predicate`.
    pub(crate) fn find(
        &mut self,
        predicate: impl Fn(&PositionedBatch) -> bool,
    ) -> Result<Option<PositionedBatch>, LogError> {
        while let Some(batch) = self.next()? {
            if predicate(&batch) {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Ensures that the window contains the header at the current position.
    fn fill(&mut self) -> Result<(), LogError> {
        let window_end = self.window_at + u64::try_from(self.window.len()).unwrap_or_default();
        let header_end = self.position + HEADER_LEN as u64;
        if self.position >= self.window_at && header_end <= window_end {
            return Ok(());
        }

        let is_dense_scan = self.reads >= SEARCH_READS && self.last_batch_size < LONG_WINDOW;
        let window_size = self.window_size.unwrap_or(if is_dense_scan { LONG_WINDOW } else { WINDOW });
        self.reads += 1;

        let len = usize::try_from(self.end - self.position).unwrap_or(usize::MAX).min(window_size);
        self.window.resize(len, 0);
        let read = self.file.read_at(&mut self.window, self.position);
        self.window.truncate(read.map_err(|e| LogError::io("read", &self.path, e))?);
        self.window_at = self.position;
        Ok(())
    }
}

impl Segment {
    /// Walks the headers from `position`, which must be the start of a batch.
    pub(crate) fn walk_from(&self, position: u64) -> Result<HeaderWalk, LogError> {
        Ok(HeaderWalk::new(self.path().to_owned(), self.file()?, position, self.size))
    }

    /// All bytes of a batch.
    pub(crate) fn read_batch(&self, batch: &PositionedBatch) -> Result<Bytes, LogError> {
        let mut raw = vec![0; batch.header.size_in_bytes()];
        let read = self.file()?.read_at(&mut raw, batch.position);
        if read.map_err(|e| LogError::io("read", self.path(), e))? < raw.len() {
            let reason = format!("batch at position {} is truncated", batch.position);
            return Err(LogError::Corrupt { path: self.path().to_owned(), reason });
        }
        Ok(raw.into())
    }
}
