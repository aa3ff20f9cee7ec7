//! One segment: a file of batches, its two sparse indexes and its aborted transactions.
//!
//! Invariants: `size` is the end of the last complete batch, index entries point to batch starts below it,
//! and both indexes are strictly increasing.
//!
//! The log file is opened on demand, and stays open as long as [`crate::disk::OpenFiles`] allows. The same
//! applies to a transaction index until it is synced. The other indexes are open only during an operation.

mod files;
mod order;
mod prefix;
mod recover;
mod scan;
mod search;
mod snapshot;
mod view;

#[cfg(test)]
mod tests;

pub(crate) use files::{DirtyFile, rename_to_deleted};
pub(crate) use order::{OffsetOrder, OutOfOrderBatch};
pub(crate) use prefix::{PrefixFiles, SegmentPrefix};
pub(crate) use recover::{RecoveredSegment, ScannedBatch, info};
pub(crate) use scan::{HeaderWalk, PositionedBatch};
pub(crate) use view::{CorruptBatch, SegmentView};

use crate::config::LogConfig;
use crate::disk::{self, Disk, DiskFile, FileSlot, OpenMode};
use crate::error::LogError;
use crate::index::{Entry, IndexFile, OffsetEntry, TimeEntry, TxnIndex};
use crate::names;
use crate::types::{Offset, TimestampMs};
use ottla_wire::batch::HEADER_LEN;
use parking_lot::Mutex;
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The size of a segment that compaction has reduced to a single empty batch.
pub(crate) const EMPTIED_SIZE: u64 = HEADER_LEN as u64;

/// The batch metadata that the indexes need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchInfo {
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: TimestampMs,
    pub size: usize,
}

/// The largest timestamp of a segment, and the last offset of the first batch that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MaxTimestamp {
    pub timestamp: TimestampMs,
    pub offset: Offset,
}

/// A segment of a log.
#[derive(Debug)]
pub(crate) struct Segment {
    base: Offset,
    disk: Arc<dyn Disk>,
    path: Arc<Path>,
    file: Arc<FileSlot>,
    size: u64,
    /// Bytes that were in the file when it was opened, and that no truncation has removed since.
    size_at_open: u64,
    offset_index: IndexFile<OffsetEntry>,
    time_index: IndexFile<TimeEntry>,
    txn_index: TxnIndex,
    /// Loaded lazily.
    max_timestamp: Mutex<Option<MaxTimestamp>>,
    /// Max timestamp of the first batch. `None` until it is loaded, or while the segment is empty.
    first_timestamp: Mutex<Option<TimestampMs>>,
    bytes_since_index_entry: u64,
    created: TimestampMs,
    /// Shared with its snapshots.
    is_outdated: Arc<AtomicBool>,
}

impl Segment {
    /// Creates the files of a new segment, truncating any leftovers with the same names.
    pub(crate) fn create(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        base: Offset,
        config: &LogConfig,
        now: TimestampMs,
    ) -> Result<Self, LogError> {
        let segment = Self::create_named(disk, dir, base, "", now)?;
        if config.preallocate {
            let reserved = segment.file()?.reserve(u64::from(config.segment_bytes));
            reserved.map_err(|e| LogError::io("reserve", segment.path(), e))?;
        }
        Ok(segment)
    }

    /// Creates a segment whose files have the `.cleaned` suffix.
    pub(crate) fn create_cleaned(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        base: Offset,
        now: TimestampMs,
    ) -> Result<Self, LogError> {
        Self::create_named(disk, dir, base, names::CLEANED, now)
    }

    fn create_named(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        base: Offset,
        suffix: &str,
        now: TimestampMs,
    ) -> Result<Self, LogError> {
        let file_path = |extension| dir.join(names::file_name(base, extension) + suffix);
        let path = file_path(names::LOG);
        let file = disk.open(&path, OpenMode::Truncate).map_err(|e| LogError::io("create", &path, e))?;

        Ok(Self {
            base,
            disk: disk.clone(),
            file: FileSlot::for_new_file(&**disk, file),
            size: 0,
            size_at_open: 0,
            offset_index: IndexFile::create(disk.clone(), file_path(names::INDEX))?,
            time_index: IndexFile::create(disk.clone(), file_path(names::TIME_INDEX))?,
            txn_index: TxnIndex::new(disk.clone(), file_path(names::TXN_INDEX)),
            max_timestamp: Mutex::new(Some(MaxTimestamp { timestamp: TimestampMs::NONE, offset: base })),
            first_timestamp: Mutex::new(None),
            bytes_since_index_entry: 0,
            created: now,
            is_outdated: Arc::default(),
            path: path.into(),
        })
    }

    /// Wraps the files of an existing segment without opening them.
    pub(crate) fn existing(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        base: Offset,
        size: u64,
        now: TimestampMs,
    ) -> Self {
        let file_path = |extension| dir.join(names::file_name(base, extension));
        Self {
            base,
            disk: disk.clone(),
            path: file_path(names::LOG).into(),
            file: Arc::default(),
            size,
            size_at_open: size,
            offset_index: IndexFile::existing(disk.clone(), file_path(names::INDEX)),
            time_index: IndexFile::existing(disk.clone(), file_path(names::TIME_INDEX)),
            txn_index: TxnIndex::new(disk.clone(), file_path(names::TXN_INDEX)),
            max_timestamp: Mutex::new(None),
            first_timestamp: Mutex::new(None),
            bytes_since_index_entry: 0,
            created: now,
            is_outdated: Arc::default(),
        }
    }

    pub(crate) fn base(&self) -> Offset {
        self.base
    }

    /// The total size of the complete batches, in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// The creation time, or for an existing segment the time it was loaded.
    pub(crate) fn created(&self) -> TimestampMs {
        self.created
    }

    /// Returns the log file, opening it if necessary.
    pub(crate) fn file(&self) -> Result<Arc<dyn DiskFile>, LogError> {
        self.file.get(&*self.disk, &self.path)
    }

    /// Returns the log file only if that cannot block on disk I/O.
    pub(crate) fn file_if_open(&self) -> Option<Arc<dyn DiskFile>> {
        self.file.get_if_open()
    }

    /// The path of the log file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether an offset fits into the 32-bit relative offsets of the indexes.
    pub(crate) fn fits(&self, offset: Offset) -> bool {
        self.relative(offset).is_some()
    }

    fn relative(&self, offset: Offset) -> Option<i32> {
        i32::try_from(offset.0.checked_sub(self.base.0)?).ok().filter(|relative| *relative >= 0)
    }

    /// Whether either index has reached `segment.index.bytes`.
    pub(crate) fn indexes_are_full(&self, config: &LogConfig) -> Result<bool, LogError> {
        let max_bytes = usize::try_from(config.segment_index_bytes).unwrap_or(usize::MAX);
        let offsets_full = self.offset_index.len()? >= max_bytes / OffsetEntry::SIZE;
        // The last time index slot is reserved for the entry that a roll adds.
        Ok(offsets_full || self.time_index.len()? >= (max_bytes / TimeEntry::SIZE).saturating_sub(1))
    }

    /// Appends and indexes batches. `parts` contains the bytes of `batches`, in order.
    ///
    /// # Errors
    /// After [`LogError::NoSpace`] the write is rolled back and the segment is unchanged. After any other
    /// error its state is unknown.
    pub(crate) fn append(
        &mut self,
        parts: &[IoSlice<'_>],
        batches: &[BatchInfo],
        config: &LogConfig,
    ) -> Result<(), LogError> {
        let file = self.file()?;
        let written = disk::append(&*file, &self.path, parts, self.size);
        self.file.set_unsynced();
        if let Err(error) = written {
            // Without this sync, a power loss could resurrect rolled-back batches after another leader's
            // batches have replaced them.
            file.sync().map_err(|e| LogError::sync(self.path(), e))?;
            return Err(error);
        }

        for batch in batches {
            self.index_batch(batch, config)?;
        }
        Ok(())
    }

    /// Accounts for a batch at the current end, adding index entries every `index.interval.bytes`.
    fn index_batch(&mut self, batch: &BatchInfo, config: &LogConfig) -> Result<(), LogError> {
        let max = self.update_max_timestamp(batch)?;
        if self.size == 0 {
            *self.first_timestamp.get_mut() = Some(batch.max_timestamp);
        }

        if self.bytes_since_index_entry > u64::from(config.index_interval_bytes) {
            if let (Some(relative_offset), Ok(position)) =
                (self.relative(batch.last_offset), i32::try_from(self.size))
            {
                self.offset_index.push(OffsetEntry { relative_offset, position })?;
            }
            self.push_time(max)?;
            self.bytes_since_index_entry = 0;
        }

        let size = u64::try_from(batch.size).unwrap_or_default();
        self.size += size;
        self.bytes_since_index_entry += size;
        Ok(())
    }

    fn update_max_timestamp(&mut self, batch: &BatchInfo) -> Result<MaxTimestamp, LogError> {
        let mut max = self.max_timestamp()?;
        if batch.max_timestamp > max.timestamp {
            max = MaxTimestamp { timestamp: batch.max_timestamp, offset: batch.last_offset };
            *self.max_timestamp.get_mut() = Some(max);
        }
        Ok(max)
    }

    /// Adds a time index entry if it is later than the last one.
    fn push_time(&mut self, max: MaxTimestamp) -> Result<(), LogError> {
        let last = self.time_index.last()?.map_or(TimestampMs::NONE.0, |last| last.timestamp);
        match self.relative(max.offset) {
            Some(relative_offset) if max.timestamp.0 > last => {
                self.time_index.push(TimeEntry { timestamp: max.timestamp.0, relative_offset })
            }
            _ => Ok(()),
        }
    }

    /// The largest timestamp; -1 if there is none.
    pub(crate) fn max_timestamp(&self) -> Result<MaxTimestamp, LogError> {
        let mut slot = self.max_timestamp.lock();
        if let Some(max) = *slot {
            return Ok(max);
        }

        let last = match self.time_index.last() {
            Err(error) if error.is_unusable_index() => {
                let max = self.scan_max_timestamp()?;
                *slot = Some(max);
                return Ok(max);
            }
            other => other?,
        };

        let max = last.map_or(MaxTimestamp { timestamp: TimestampMs::NONE, offset: self.base }, |last| {
            MaxTimestamp {
                timestamp: TimestampMs(last.timestamp),
                offset: self.base.plus(i64::from(last.relative_offset)),
            }
        });
        *slot = Some(max);
        Ok(max)
    }

    /// Computes the largest timestamp from all batch headers, without the time index.
    fn scan_max_timestamp(&self) -> Result<MaxTimestamp, LogError> {
        let mut max = MaxTimestamp { timestamp: TimestampMs::NONE, offset: self.base };
        let mut walk = self.walk_from(0)?;
        while let Some(batch) = walk.next()? {
            if batch.header.max_timestamp > max.timestamp.0 {
                let offset = Offset(batch.header.last_offset());
                max = MaxTimestamp { timestamp: TimestampMs(batch.header.max_timestamp), offset };
            }
        }
        Ok(max)
    }

    /// The timestamp that retention uses: the largest record timestamp, or else the file's modification time.
    pub(crate) fn retention_time(&self) -> Result<TimestampMs, LogError> {
        let max = self.max_timestamp()?.timestamp;
        if max >= TimestampMs(0) {
            return Ok(max);
        }

        self.disk.modified_ms(&self.path).map(TimestampMs).map_err(|e| LogError::io("stat", self.path(), e))
    }

    /// Max timestamp of the first batch, if it has one.
    pub(crate) fn first_timestamp(&self) -> Result<Option<TimestampMs>, LogError> {
        let mut slot = self.first_timestamp.lock();
        if slot.is_none() {
            *slot = self.walk_from(0)?.next()?.map(|batch| TimestampMs(batch.header.max_timestamp));
        }
        Ok(slot.filter(|timestamp| *timestamp >= TimestampMs(0)))
    }

    /// Called when a segment becomes active, because every append needs the first timestamp and must not
    /// block on a read. Errors are ignored here: the append hits them again and reports them.
    pub(crate) fn preload_first_timestamp(&self) {
        let mut slot = self.first_timestamp.lock();
        if slot.is_none() && self.size > 0 {
            *slot = self.header_at(0).ok().map(|header| TimestampMs(header.max_timestamp));
        }
    }

    /// Adds the final time index entry and writes the buffered entries. Called when appends to the segment
    /// end.
    pub(crate) fn finish(&mut self) -> Result<(), LogError> {
        let max = self.max_timestamp()?;
        self.push_time(max)?;
        self.write_buffered_indexes()
    }

    /// Frees the blocks that `preallocate` reserved beyond the last batch.
    pub(crate) fn release_unused_space(&self) -> Result<(), LogError> {
        self.file()?.set_len(self.size).map_err(|e| LogError::io("truncate", self.path(), e))
    }

    /// The index of aborted transactions.
    pub(crate) fn txn_index(&self) -> &TxnIndex {
        &self.txn_index
    }

    pub(crate) fn txn_index_mut(&mut self) -> &mut TxnIndex {
        &mut self.txn_index
    }
}
