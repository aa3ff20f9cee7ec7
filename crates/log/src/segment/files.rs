//! File operations on a segment: sync, rename and remove.

use super::Segment;
use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use crate::index::{Entry, OffsetEntry, TimeEntry};
use crate::names;
use crate::types::TimestampMs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A file that needs a sync, with its path for error messages.
pub(crate) type DirtyFile = (PathBuf, Arc<dyn DiskFile>);

impl Segment {
    /// Returns the log file if the caller must sync it, and marks it as synced.
    pub(crate) fn take_dirty_log(&self) -> Result<Option<DirtyFile>, LogError> {
        if !self.file.is_unsynced() {
            return Ok(None);
        }

        let file = self.file()?;
        self.file.take_unsynced();
        Ok(Some((self.path().to_owned(), file)))
    }

    /// Returns all files that the caller must sync, and marks them as synced.
    pub(crate) fn take_dirty(&mut self) -> Result<Vec<DirtyFile>, LogError> {
        let mut files: Vec<_> = self.take_dirty_log()?.into_iter().collect();
        if let Some(file) = self.offset_index.dirty_file()? {
            files.push((self.offset_index.path().to_path_buf(), file));
        }
        if let Some(file) = self.time_index.dirty_file()? {
            files.push((self.time_index.path().to_path_buf(), file));
        }
        if let Some(file) = self.txn_index.dirty_file()? {
            files.push((self.txn_index.path().to_path_buf(), file));
        }
        Ok(files)
    }

    /// Makes all files durable.
    pub(crate) fn sync(&mut self) -> Result<(), LogError> {
        for (path, file) in self.take_dirty()? {
            file.sync().map_err(|e| LogError::sync(&path, e))?;
        }
        Ok(())
    }

    /// Forces the next flush to sync the log file again.
    pub(crate) fn set_dirty(&self) {
        self.file.set_unsynced();
    }

    /// Whether the log file has unsynced writes.
    pub(crate) fn is_dirty(&self) -> bool {
        self.file.is_unsynced()
    }

    /// Whether index entries are still buffered, as happens on a full disk.
    pub(crate) fn has_unwritten_indexes(&self) -> bool {
        self.offset_index.has_buffered_entries()
            || self.time_index.has_buffered_entries()
            || self.txn_index.has_buffered_entries()
    }

    /// Writes the buffered index entries without syncing.
    pub(crate) fn write_buffered_indexes(&mut self) -> Result<(), LogError> {
        self.offset_index.write_buffered()?;
        self.time_index.write_buffered()?;
        self.txn_index.write_buffered()
    }

    /// Whether both index files exist and have no partial entry, so that they can be trusted after a clean
    /// shutdown.
    pub(crate) fn indexes_look_sane(&self) -> Result<bool, LogError> {
        let fits = |path: &Path, entry: u64| -> Result<bool, LogError> {
            let len = self.disk.len(path).map_err(|e| LogError::io("stat", path, e))?;
            Ok(len.is_some_and(|len| len % entry == 0))
        };
        Ok(fits(self.offset_index.path(), OffsetEntry::SIZE as u64)?
            && fits(self.time_index.path(), TimeEntry::SIZE as u64)?)
    }

    /// Renames all files to `.deleted`, and returns their new paths. Open files stay readable.
    pub(crate) fn rename_to_deleted(&mut self) -> Result<Vec<PathBuf>, LogError> {
        self.invalidate_snapshots();
        let mut renamed = Vec::new();
        for path in self.paths() {
            if self.disk.len(&path).map_err(|e| LogError::io("stat", &path, e))?.is_some() {
                renamed.extend(rename_to_deleted(&*self.disk, &path)?);
            }
        }
        Ok(renamed)
    }

    /// Removes all files immediately.
    pub(crate) fn remove(&mut self) -> Result<(), LogError> {
        self.invalidate_snapshots();
        self.paths().iter().try_for_each(|path| remove(&*self.disk, path))
    }

    /// The paths of the log file and the offset, time and transaction indexes. The files need not exist.
    pub(crate) fn paths(&self) -> [PathBuf; 4] {
        [
            self.path().to_owned(),
            self.offset_index.path().to_path_buf(),
            self.time_index.path().to_path_buf(),
            self.txn_index.path().to_path_buf(),
        ]
    }

    /// The log file's modification time.
    pub(crate) fn modified(&self) -> Result<TimestampMs, LogError> {
        self.disk.modified_ms(&self.path).map(TimestampMs).map_err(|e| LogError::io("stat", self.path(), e))
    }

    /// Bytes of the larger index.
    pub(crate) fn index_bytes(&self) -> Result<u64, LogError> {
        let offsets = self.offset_index.len()? * OffsetEntry::SIZE;
        let times = self.time_index.len()? * TimeEntry::SIZE;
        Ok(u64::try_from(offsets.max(times)).unwrap_or(u64::MAX))
    }

    /// Updates the paths after the directory was renamed.
    pub(crate) fn set_dir(&mut self, dir: &Path) {
        let moved = |extension| dir.join(names::file_name(self.base, extension));
        self.path = moved(names::LOG).into();
        self.offset_index.set_path(moved(names::INDEX));
        self.time_index.set_path(moved(names::TIME_INDEX));
        self.txn_index.set_path(moved(names::TXN_INDEX));
    }
}

/// Renames a file to `.deleted`, and returns its new path. If the disk is too full for the longer name,
/// removes the file immediately and returns `None`.
pub(crate) fn rename_to_deleted(disk: &dyn Disk, path: &Path) -> Result<Option<PathBuf>, LogError> {
    let mut name = path.as_os_str().to_owned();
    name.push(names::DELETED);
    let to = PathBuf::from(name);

    match disk.rename(path, &to).map_err(|e| LogError::io("rename", path, e)) {
        Ok(()) => Ok(Some(to)),
        Err(error) if error.is_no_space() => remove(disk, path).map(|()| None),
        Err(error) => Err(error),
    }
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), LogError> {
    disk.remove_file(path).map_err(|e| LogError::io("remove", path, e))
}
