//! Segment recovery after an unclean shutdown: validates every batch and rebuilds the indexes.

use super::scan::PositionedBatch;
use super::{BatchInfo, MaxTimestamp, Segment, SegmentPrefix};
use crate::config::LogConfig;
use crate::error::LogError;
use crate::types::{Offset, TimestampMs};
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use ottla_wire::batch::{BatchHeader, HEADER_LEN};

/// Bytes per read. Larger batches are checked in chunks.
const CHUNK: usize = 256 * 1024;

/// The position within a batch at which the checksummed data starts.
const CRC_START: u64 = 21;

/// Control batches larger than this are not read: markers are tiny.
const MAX_CONTROL: usize = 64 * 1024;

/// A valid batch found by the scan.
#[derive(Debug)]
pub(crate) struct ScannedBatch {
    pub header: BatchHeader,
    /// The bytes of a control batch.
    pub control: Option<Bytes>,
}

/// The result of recovering a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecoveredSegment {
    /// The offset after the last valid batch, or the base offset if there is none.
    pub end: Offset,
    /// The number of bytes truncated, and the reason.
    pub truncation: Option<(u64, String)>,
}

impl Segment {
    /// Validates all batches, truncates the file at the first invalid one and rebuilds the indexes. Calls
    /// `each` for every valid batch. The batches and index entries in `skip` are kept without being read.
    ///
    /// # Errors
    /// I/O errors, and errors returned by `each`.
    pub(crate) fn recover(
        &mut self,
        config: &LogConfig,
        skip: Option<&SegmentPrefix>,
        truncate: bool,
        mut each: impl FnMut(&mut Self, &ScannedBatch) -> Result<(), LogError>,
    ) -> Result<RecoveredSegment, LogError> {
        let file_len = self.file()?.len().map_err(|e| LogError::io("stat", self.path(), e))?;
        self.rewind_to(skip)?;

        let mut scan = Scan { position: self.size, end: file_len, chunk: Vec::new(), chunk_at: 0 };
        let mut last = skip.map_or(self.base, SegmentPrefix::end).plus(-1);
        let reason = loop {
            let batch = match scan.next(self, last)? {
                Ok(Some(batch)) => batch,
                Ok(None) => break None,
                Err(reason) => break Some(reason),
            };
            let control = if batch.header.is_control() && batch.header.size_in_bytes() <= MAX_CONTROL {
                Some(self.read_batch(&batch)?)
            } else {
                None
            };

            self.index_batch(&info(&batch.header), config)?;
            each(self, &ScannedBatch { header: batch.header, control })?;
            last = Offset(batch.header.last_offset());
        };

        let invalid_bytes = file_len - self.size;
        if !truncate {
            self.size = file_len;
        } else if invalid_bytes > 0 {
            let file = self.file()?;
            file.set_len(self.size).map_err(|e| LogError::io("truncate", self.path(), e))?;
            // Otherwise another power loss could resurrect the truncated data among newer batches.
            file.sync().map_err(|e| LogError::sync(self.path(), e))?;
        }

        self.size_at_open = self.size_at_open.min(self.size);
        self.file.set_unsynced();
        self.finish_rebuilt()?;

        let truncation = reason.map(|reason| (invalid_bytes, reason));
        Ok(RecoveredSegment { end: last.plus(1), truncation })
    }

    /// Rebuilds damaged indexes from the batches' headers, without checking the batches.
    pub(crate) fn rebuild_indexes(&mut self, config: &LogConfig) -> Result<(), LogError> {
        let size = self.size;
        self.reset_indexes()?;

        let mut walk = super::HeaderWalk::new(self.path().to_owned(), self.file()?, 0, size);
        while let Some(batch) = walk.next()? {
            self.index_batch(&info(&batch.header), config)?;
        }

        self.finish_rebuilt()
    }

    /// On a full disk the rebuilt entries stay in memory, so that the node can start.
    fn finish_rebuilt(&mut self) -> Result<(), LogError> {
        match self.finish() {
            Err(LogError::NoSpace { .. }) => Ok(()),
            other => other,
        }
    }

    pub(super) fn reset_indexes(&mut self) -> Result<(), LogError> {
        self.offset_index.clear()?;
        self.time_index.clear()?;
        self.size = 0;
        self.bytes_since_index_entry = 0;
        *self.max_timestamp.get_mut() =
            Some(MaxTimestamp { timestamp: TimestampMs::NONE, offset: self.base });
        *self.first_timestamp.get_mut() = None;
        Ok(())
    }
}

pub(crate) fn info(header: &BatchHeader) -> BatchInfo {
    // A batch that compaction emptied still carries the max timestamp of its removed records.
    let max_timestamp = if header.record_count == 0 { TimestampMs::NONE.0 } else { header.max_timestamp };
    BatchInfo {
        base_offset: Offset(header.base_offset),
        last_offset: Offset(header.last_offset()),
        max_timestamp: TimestampMs(max_timestamp),
        size: header.size_in_bytes(),
    }
}

/// Reads the file sequentially in large chunks.
struct Scan {
    position: u64,
    end: u64,
    chunk: Vec<u8>,
    chunk_at: u64,
}

impl Scan {
    /// The next valid batch. The inner error is the reason a batch is invalid.
    fn next(
        &mut self,
        segment: &Segment,
        last: Offset,
    ) -> Result<Result<Option<PositionedBatch>, String>, LogError> {
        if self.position == self.end {
            return Ok(Ok(None));
        }

        let head = self.bytes(segment, self.position, HEADER_LEN)?;
        let header = match BatchHeader::parse(head) {
            Ok(header) => header,
            Err(reason) => return Ok(Err(reason.to_string())),
        };
        let batch = PositionedBatch { header, position: self.position };
        if let Some(reason) = self.header_error(segment, &batch, last) {
            return Ok(Err(reason));
        }

        let crc = self.crc(segment, self.position + CRC_START, batch.end())?;
        if crc != header.crc {
            return Ok(Err(format!(
                "computed CRC {crc:#010x} does not match {:#010x} in the batch header",
                header.crc
            )));
        }

        self.position = batch.end();
        Ok(Ok(Some(batch)))
    }

    /// The reason the header is invalid at this position, if it is.
    fn header_error(&self, segment: &Segment, batch: &PositionedBatch, last: Offset) -> Option<String> {
        let header = &batch.header;
        if batch.end() > self.end {
            return Some(format!("batch of {} bytes is truncated", header.size_in_bytes()));
        }
        if header.last_offset_delta < 0 || header.base_offset <= last.0 {
            return Some(format!(
                "offsets {} to {} are out of order after offset {last}",
                header.base_offset,
                header.last_offset()
            ));
        }
        if !segment.fits(Offset(header.last_offset())) {
            return Some(format!(
                "offset {} is too far from the base offset of its segment",
                header.last_offset()
            ));
        }
        None
    }

    fn crc(&mut self, segment: &Segment, from: u64, to: u64) -> Result<u32, LogError> {
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        let mut at = from;
        while at < to {
            let read_len = usize::try_from(to - at).unwrap_or(CHUNK).min(CHUNK);
            let bytes = self.bytes(segment, at, read_len)?;
            if bytes.is_empty() {
                break;
            }
            digest.update(bytes);
            at += u64::try_from(bytes.len()).unwrap_or_default();
        }
        Ok(u32::try_from(digest.finalize()).unwrap_or_default())
    }

    /// Up to `len` bytes at a position; fewer at the end of a chunk or of the file, but a header is never
    /// split.
    fn bytes(&mut self, segment: &Segment, at: u64, len: usize) -> Result<&[u8], LogError> {
        let chunk_end = self.chunk_at + u64::try_from(self.chunk.len()).unwrap_or_default();
        let min_len = len.min(HEADER_LEN) as u64;
        if at < self.chunk_at || at + min_len > chunk_end {
            let read_len = usize::try_from(self.end.saturating_sub(at)).unwrap_or(CHUNK).min(CHUNK);
            self.chunk.resize(read_len, 0);
            let read = segment.file()?.read_at(&mut self.chunk, at);
            self.chunk.truncate(read.map_err(|e| LogError::io("read", segment.path(), e))?);
            self.chunk_at = at;
        }

        let from = usize::try_from(at - self.chunk_at).unwrap_or(usize::MAX);
        let rest = self.chunk.get(from..).unwrap_or_default();
        Ok(rest.get(..len).unwrap_or(rest))
    }
}
