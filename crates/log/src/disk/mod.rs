//! The log's file system abstraction. All file access goes through [`Disk`].
//!
//! Durability contract, the same for every implementation:
//! - what was written is durable after [`DiskFile::sync`] on that file;
//! - a created, renamed or removed directory entry is durable after [`Disk::sync_dir`] on its directory;
//! - until then a power cut may lose any part of it.

mod bounded;
mod open_files;
mod std_disk;

pub use bounded::BoundedDisk;
pub(crate) use open_files::FileSlot;
pub use open_files::OpenFiles;
pub use std_disk::StdDisk;

use std::fs::File;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use ottla_wire::{FileRegion, Records};

use crate::error::LogError;

/// The mode for opening a file. Every mode allows reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file read-only.
    Read,
    /// Opens an existing file for writing.
    Write,
    /// Creates the file if it is missing.
    Create,
    /// Creates the file, or truncates an existing one.
    Truncate,
}

/// The size of a file system, and its free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The device ID, which identifies the file system.
    pub device: u64,
    /// Total size in bytes.
    pub total: u64,
    /// Bytes that this process can still write.
    pub available: u64,
}

impl DiskSpace {
    /// Whether over 75% is in use. Retention then deletes expired records, even if it is otherwise suspended.
    pub fn is_mostly_full(self) -> bool {
        self.available < self.total / 4
    }
}

/// Operations on paths and directories.
pub trait Disk: Send + Sync + std::fmt::Debug {
    /// Opens a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// The limiter for open log files, if there is one.
    fn open_files(&self) -> Option<&OpenFiles> {
        None
    }

    /// Creates a directory and its parents. Succeeds if it already exists.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Names (not paths) of the entries in `dir`, in arbitrary order.
    ///
    /// # Errors
    /// Any I/O error.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// Size of a file in bytes, `None` if it does not exist.
    ///
    /// # Errors
    /// Any I/O error except `NotFound`.
    fn len(&self, path: &Path) -> io::Result<Option<u64>>;

    /// Renames a file or directory, replacing any file at `to`.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Succeeds if it does not exist.
    ///
    /// # Errors
    /// Any I/O error except `NotFound`.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory recursively. Succeeds if it does not exist.
    ///
    /// # Errors
    /// Any I/O error except `NotFound`.
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()>;

    /// Makes the directory's entries durable.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Opens a `syncfs` handle, which syncs everything under `dir` in one call.
    ///
    /// # Errors
    /// Any I/O error, or `Unsupported` if such a sync would not report writeback errors.
    fn open_tree(&self, dir: &Path) -> io::Result<Arc<dyn DiskTree>>;

    /// The size and free space of the file system that contains `dir`.
    ///
    /// # Errors
    /// Any I/O error.
    fn space(&self, dir: &Path) -> io::Result<DiskSpace>;

    /// Modification time in ms since the epoch.
    ///
    /// # Errors
    /// Any I/O error.
    fn modified_ms(&self, path: &Path) -> io::Result<i64>;

    /// Sets the modification time in ms since the epoch.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_modified_ms(&self, path: &Path, modified: i64) -> io::Result<()>;

    /// Reads a whole file, which should be small.
    ///
    /// # Errors
    /// Any I/O error.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path, OpenMode::Read)?;
        let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
        let mut content = vec![0; len];
        let read = file.read_at(&mut content, 0)?;
        content.truncate(read);
        Ok(content)
    }
}

/// A `syncfs` handle, which syncs a whole directory tree in one call.
pub trait DiskTree: Send + Sync + std::fmt::Debug {
    /// Makes all writes, creations, renames and removals under the directory durable. This takes one sync
    /// instead of several per file, but it also waits for all other writes to the same file system.
    ///
    /// # Errors
    /// Any I/O error, including writeback errors since this handle was opened or last synced. The on-disk
    /// state is then unknown.
    fn sync(&self) -> io::Result<()>;
}

/// An open file. It stays usable after it is renamed or unlinked.
pub trait DiskFile: Send + Sync + std::fmt::Debug {
    /// The underlying OS file, for zero-copy sends.
    fn file(&self) -> &Arc<File>;

    /// A byte range to send to a client: a zero-copy file region, unless the disk has no OS files.
    ///
    /// # Errors
    /// Any I/O error.
    fn records(&self, position: u64, len: usize) -> io::Result<Records> {
        Ok(Records::Region(FileRegion { file: Arc::clone(self.file()), position, len }))
    }

    /// Writes all `parts` consecutively at `offset`, in one system call if possible.
    ///
    /// # Errors
    /// Any I/O error. The data may then be partially written.
    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()>;

    /// Fills `buffer` from `offset`. A short read occurs only at the end of the file.
    ///
    /// # Errors
    /// Any I/O error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Truncates the file or extends it with zeros.
    ///
    /// # Errors
    /// Any I/O error.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Reserves space on disk without changing the file's length.
    ///
    /// # Errors
    /// Any I/O error.
    fn reserve(&self, len: u64) -> io::Result<()>;

    /// Size in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file is empty.
    ///
    /// # Errors
    /// Any I/O error.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Starts writeback, and drops clean pages from the page cache. This makes nothing durable, and
    /// [`DiskFile::sync`] still reports every failure.
    fn start_write_back(&self) {}

    /// Makes the content (and length) durable.
    ///
    /// # Errors
    /// Any I/O error. The caller must not retry, because the unwritten data is lost.
    fn sync(&self) -> io::Result<()>;
}

/// Appends all `parts` to a file of `len` bytes, or nothing. A partial write is rolled back, because it would
/// be read as data when the file is reopened.
///
/// # Errors
/// After [`LogError::NoSpace`] the file is unchanged. After any other error its state is unknown.
pub(crate) fn append(
    file: &dyn DiskFile,
    path: &Path,
    parts: &[IoSlice<'_>],
    len: u64,
) -> Result<(), LogError> {
    let Err(error) = file.write_at(parts, len) else { return Ok(()) };
    file.set_len(len).map_err(|e| LogError::io("truncate", path, e))?;
    Err(LogError::io("append to", path, error))
}
