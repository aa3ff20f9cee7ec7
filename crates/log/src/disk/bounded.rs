//! A disk that limits how many log files are open at once.

use super::{Disk, DiskFile, DiskSpace, DiskTree, OpenFiles, OpenMode};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Wraps another [`Disk`], and limits its open log files by [`OpenFiles`].
#[derive(Debug)]
pub struct BoundedDisk<D: ?Sized> {
    open_files: OpenFiles,
    inner: Arc<D>,
}

impl<D: Disk + ?Sized> BoundedDisk<D> {
    /// Keeps about `limit` log files open. Files of other kinds are not counted.
    pub fn new(inner: Arc<D>, limit: usize) -> Self {
        Self { open_files: OpenFiles::new(limit), inner }
    }

    /// The wrapped disk.
    pub fn inner(&self) -> &D {
        &self.inner
    }
}

impl<D: Disk + ?Sized> Disk for BoundedDisk<D> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.inner.open(path, mode)
    }

    fn open_files(&self) -> Option<&OpenFiles> {
        Some(&self.open_files)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.inner.create_dir_all(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inner.list(dir)
    }

    fn len(&self, path: &Path) -> io::Result<Option<u64>> {
        self.inner.len(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn open_tree(&self, dir: &Path) -> io::Result<Arc<dyn DiskTree>> {
        self.inner.open_tree(dir)
    }

    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        self.inner.space(dir)
    }

    fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        self.inner.modified_ms(path)
    }

    fn set_modified_ms(&self, path: &Path, modified: i64) -> io::Result<()> {
        self.inner.set_modified_ms(path, modified)
    }
}
