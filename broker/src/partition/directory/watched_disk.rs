//! Wraps a log directory's disk. It reports every write and sync to the stall detector, and moves the Tokio
//! worker's other tasks to another thread before every read and sync.

use std::fs::File;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use ottla_log::disk::{Disk, DiskFile, DiskSpace, DiskTree, OpenFiles, OpenMode};
use ottla_wire::Records;

use super::StallDetector;
use crate::blocking;

/// A disk, or one of its files or trees.
#[derive(Debug)]
pub(super) struct WatchedDisk<T: ?Sized> {
    inner: Arc<T>,
    stalls: Arc<StallDetector>,
}

impl<T: ?Sized> WatchedDisk<T> {
    pub(super) fn new(inner: Arc<T>, stalls: &Arc<StallDetector>) -> Arc<Self> {
        Arc::new(Self { inner, stalls: Arc::clone(stalls) })
    }

    /// Runs a sync, or another change for which a healthy disk can take seconds.
    fn long_write(&self, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        blocking::in_place(|| self.stalls.track_long_write(write))
    }
}

impl Disk for WatchedDisk<dyn Disk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = match mode {
            // Readers open segments for writing, too.
            OpenMode::Read | OpenMode::Write => self.inner.open(path, mode),
            OpenMode::Create | OpenMode::Truncate => self.stalls.track_open(|| self.inner.open(path, mode)),
        };
        Ok(WatchedDisk::new(file?, &self.stalls))
    }

    fn open_files(&self) -> Option<&OpenFiles> {
        self.inner.open_files()
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.stalls.track_write(|| self.inner.create_dir_all(dir))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        blocking::in_place(|| self.inner.list(dir))
    }

    fn len(&self, path: &Path) -> io::Result<Option<u64>> {
        self.inner.len(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.stalls.track_write(|| self.inner.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.long_write(|| self.inner.remove_file(path))
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        // Not tracked: it is many operations, whose progress cannot be seen.
        blocking::in_place(|| self.inner.remove_dir_all(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.long_write(|| self.inner.sync_dir(dir))
    }

    fn open_tree(&self, dir: &Path) -> io::Result<Arc<dyn DiskTree>> {
        Ok(WatchedDisk::new(self.inner.open_tree(dir)?, &self.stalls))
    }

    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        self.inner.space(dir)
    }

    fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        self.inner.modified_ms(path)
    }

    fn set_modified_ms(&self, path: &Path, modified: i64) -> io::Result<()> {
        self.stalls.track_write(|| self.inner.set_modified_ms(path, modified))
    }
}

impl DiskTree for WatchedDisk<dyn DiskTree> {
    fn sync(&self) -> io::Result<()> {
        self.long_write(|| self.inner.sync())
    }
}

impl DiskFile for WatchedDisk<dyn DiskFile> {
    fn file(&self) -> &Arc<File> {
        self.inner.file()
    }

    fn records(&self, position: u64, len: usize) -> io::Result<Records> {
        self.inner.records(position, len)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.stalls.track_write(|| self.inner.write_at(parts, offset))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        blocking::in_place(|| self.inner.read_at(buffer, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.long_write(|| self.inner.set_len(len))
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.long_write(|| self.inner.reserve(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn start_write_back(&self) {
        self.inner.start_write_back();
    }

    fn sync(&self) -> io::Result<()> {
        self.long_write(|| self.inner.sync())
    }
}
