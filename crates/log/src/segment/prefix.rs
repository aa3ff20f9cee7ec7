//! Captures, validates and restores the segment prefix that a resume point covers. A resume point is a
//! checkpoint that lets recovery skip the flushed part of the active segment.

use super::{DirtyFile, MaxTimestamp, PositionedBatch, Segment};
use crate::checkpoint::corrupt;
use crate::disk::OpenMode;
use crate::error::LogError;
use crate::types::Offset;
use crc_fast::{CrcAlgorithm, Digest};
use ottla_wire::batch::{BatchHeader, HEADER_LEN};
use std::path::Path;

/// Bytes of an index that are read at once.
const CHUNK: usize = 64 << 10;

/// A segment up to the end of one of its batches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentPrefix {
    pub base: Offset,
    pub last_batch: PositionedBatch,
    pub max_timestamp: MaxTimestamp,
    /// Bytes of the offset, time and transaction indexes.
    pub index_sizes: [u64; 3],
}

/// The index files of a prefix, each with the number of bytes that belong to it. Needs no lock on the log.
#[derive(Debug)]
pub(crate) struct PrefixFiles(Vec<(DirtyFile, u64)>);

impl SegmentPrefix {
    /// The offset after the last batch.
    pub(crate) fn end(&self) -> Offset {
        Offset(self.last_batch.header.next_offset())
    }

    /// Bytes of the log file.
    pub(crate) fn size(&self) -> u64 {
        self.last_batch.end()
    }
}

impl PrefixFiles {
    /// The indexes remain marked as dirty, so a concurrent roll does not rely on this sync.
    pub(crate) fn sync(&self) -> Result<(), LogError> {
        self.0.iter().try_for_each(|((path, file), _)| file.sync().map_err(|e| LogError::sync(path, e)))
    }

    /// The CRC-32C of the prefix's index entries.
    pub(crate) fn checksum(&self) -> Result<u32, LogError> {
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        let mut chunk = Vec::new();
        for ((path, file), size) in &self.0 {
            for at in (0..*size).step_by(CHUNK) {
                chunk.resize(usize::try_from(size - at).unwrap_or(CHUNK).min(CHUNK), 0);
                if file.read_at(&mut chunk, at).map_err(|e| LogError::io("read", path, e))? < chunk.len() {
                    return Err(corrupt(path, format!("index is shorter than {size} bytes")));
                }
                digest.update(&chunk);
            }
        }

        Ok(u32::try_from(digest.finalize()).unwrap_or_default())
    }
}

impl Segment {
    /// Writes the buffered index entries and describes the segment as it is now. It must not be empty.
    pub(crate) fn prefix(&mut self) -> Result<SegmentPrefix, LogError> {
        self.write_buffered_indexes()?;
        let last_batch =
            self.last_batch()?.ok_or_else(|| corrupt(&self.path, "segment has no last batch"))?;

        let mut index_sizes = [0; 3];
        for (size, path) in index_sizes.iter_mut().zip(self.index_paths()) {
            *size = self.disk.len(path).map_err(|e| LogError::io("stat", path, e))?.unwrap_or_default();
        }

        // Fails if the time index is corrupt, so that recovery rebuilds it. `max_timestamp` alone would
        // ignore the corruption.
        self.time_index.last()?;
        Ok(SegmentPrefix { base: self.base, last_batch, max_timestamp: self.max_timestamp()?, index_sizes })
    }

    /// Opens the indexes in which the prefix has entries.
    pub(crate) fn prefix_files(&self, prefix: &SegmentPrefix) -> Result<PrefixFiles, LogError> {
        let mut files = Vec::new();
        for (path, size) in self.index_paths().into_iter().zip(prefix.index_sizes) {
            if size > 0 {
                let file = self.disk.open(path, OpenMode::Read).map_err(|e| LogError::io("open", path, e))?;
                files.push(((path.to_path_buf(), file), size));
            }
        }
        Ok(PrefixFiles(files))
    }

    /// Whether the prefix's last batch is still at its recorded position. Its offset and leader epoch
    /// identify all earlier batches too, as they do for replication (KIP-101).
    pub(crate) fn starts_with(&self, prefix: &SegmentPrefix) -> Result<bool, LogError> {
        Ok(prefix.base == self.base
            && prefix.size() <= self.size
            && self.header_at(prefix.last_batch.position)? == prefix.last_batch.header)
    }

    /// The base offset of the first batch, which must exist.
    pub(crate) fn first_offset(&self) -> Result<Offset, LogError> {
        Ok(Offset(self.header_at(0)?.base_offset))
    }

    /// Resets the indexes and the segment size to the end of `prefix`, or to zero if it is `None`. Later
    /// index entries may be torn or preallocated, so they are dropped unread.
    pub(super) fn rewind_to(&mut self, prefix: Option<&SegmentPrefix>) -> Result<(), LogError> {
        let Some(prefix) = prefix else {
            self.txn_index.clear()?;
            return self.reset_indexes();
        };

        let [offsets, times, transactions] = prefix.index_sizes;
        self.offset_index.truncate_to_size(offsets)?;
        self.time_index.truncate_to_size(times)?;
        self.txn_index.truncate_to_size(transactions)?;

        self.size = prefix.size();
        self.bytes_since_index_entry = self.size - self.checked_position(self.offset_index.last()?)?;
        *self.max_timestamp.get_mut() = Some(prefix.max_timestamp);
        Ok(())
    }

    fn index_paths(&self) -> [&Path; 3] {
        [self.offset_index.path(), self.time_index.path(), self.txn_index.path()]
    }

    pub(super) fn header_at(&self, position: u64) -> Result<BatchHeader, LogError> {
        let mut raw = [0; HEADER_LEN];
        let read =
            self.file()?.read_at(&mut raw, position).map_err(|e| LogError::io("read", self.path(), e))?;
        BatchHeader::parse(raw.get(..read).unwrap_or_default())
            .map_err(|e| corrupt(&self.path, e.to_string()))
    }
}
