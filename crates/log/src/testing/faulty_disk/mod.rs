//! A disk with fault injection that tracks which data would survive a power loss.

mod files;
mod journal;
#[cfg(test)]
mod tests;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use super::crash::Change;
use journal::Journal;

/// A [`Disk`](crate::disk::Disk) in memory or backed by a real directory. [`FaultyDisk::cut_power`] simulates
/// a power loss: unsynced pages are lost or torn in any order, and each directory loses a suffix of its
/// unsynced changes.
///
/// Clones share their state, so unsynced data survives a simulated process crash, as in the page cache.
#[derive(Clone, Debug, Default)]
pub struct FaultyDisk {
    /// The real directory, if there is one.
    root: Option<PathBuf>,
    state: Arc<Mutex<DiskState>>,
}

#[derive(Debug, Default)]
struct DiskState {
    journal: Journal,
    space_left: Option<usize>,
    uncreatable_extension: Option<&'static str>,
    sync_fails: bool,
    sync_gate: Arc<RwLock<()>>,
    sync_count: u64,
    bytes_read: u64,
    sync_delay: Duration,
    failed_dir: Option<PathBuf>,
    changes_left: Option<usize>,
}

impl FaultyDisk {
    /// An empty disk that has no real files.
    #[must_use]
    pub fn in_memory() -> Self {
        Self::default()
    }

    /// A disk over the files in `root`, which all count as durable.
    ///
    /// # Errors
    /// When `root` cannot be read.
    pub fn new(root: &Path) -> io::Result<Self> {
        let mut state = DiskState::default();
        load(root, &mut state.journal)?;
        state.journal.make_durable();
        Ok(Self { root: Some(root.to_path_buf()), state: Arc::new(Mutex::new(state)) })
    }

    /// Makes writes fail with `StorageFull` after `bytes` more bytes. `None` removes the limit.
    pub fn set_space_left(&self, bytes: Option<usize>) {
        self.state.lock().space_left = bytes;
    }

    /// Makes the creation of files with this extension fail with `StorageFull`.
    pub fn set_uncreatable_extension(&self, extension: Option<&'static str>) {
        self.state.lock().uncreatable_extension = extension;
    }

    /// Sets whether file syncs fail.
    pub fn set_sync_fails(&self, fails: bool) {
        self.state.lock().sync_fails = fails;
    }

    /// Delays the return of each file sync or `syncfs` by `time`, after its data has become durable.
    pub fn set_sync_delay(&self, time: Duration) {
        self.state.lock().sync_delay = time;
    }

    /// The total number of file syncs, directory syncs and `syncfs` calls.
    pub fn syncs(&self) -> u64 {
        self.state.lock().sync_count
    }

    /// The total number of bytes requested by file reads.
    pub fn bytes_read(&self) -> u64 {
        self.state.lock().bytes_read
    }

    /// Runs `action` while all file syncs and `syncfs` calls are blocked.
    pub fn with_syncs_blocked<R>(&self, action: impl FnOnce() -> R) -> R {
        let syncs = Arc::clone(&self.state.lock().sync_gate);
        let _waiting = syncs.write();
        action()
    }

    /// The number of syncs that [`FaultyDisk::with_syncs_blocked`] is blocking.
    pub fn blocked_sync_count(&self) -> usize {
        // The disk itself and `with_syncs_blocked` have one reference each.
        Arc::strong_count(&self.state.lock().sync_gate).saturating_sub(2)
    }

    /// Makes all operations under `dir` fail, including reads, as on a failed disk.
    pub fn set_failed_dir(&self, dir: Option<&Path>) {
        self.state.lock().failed_dir = dir.map(Path::to_path_buf);
    }

    /// Makes all modifications fail after `changes` more of them, as if power were lost.
    pub fn fail_after_changes(&self, changes: Option<usize>) {
        self.state.lock().changes_left = changes;
    }

    /// Makes the current state durable.
    pub fn make_durable(&self) {
        self.state.lock().journal.make_durable();
    }

    /// Simulates a power loss, with the outcome chosen by `seed`. Drop all users of this disk first.
    ///
    /// # Errors
    /// When the real files cannot be rewritten.
    pub fn cut_power(&self, seed: u64) -> io::Result<()> {
        let journal = &mut self.state.lock().journal;
        let before = self.root.as_ref().map(|root| journal.walk(root)).transpose()?;
        journal.cut_power(seed);

        let (Some(root), Some(before)) = (&self.root, before) else { return Ok(()) };
        for (path, inode) in before.into_iter().rev() {
            match inode.is_dir {
                false => fs::remove_file(path)?,
                true if journal.lookup(&path).is_err() => fs::remove_dir_all(path)?,
                true => {}
            }
        }

        journal.walk(root)?.into_iter().try_for_each(|(path, inode)| {
            if inode.is_dir { fs::create_dir_all(path) } else { fs::write(path, &inode.content.lock().bytes) }
        })
    }

    /// The backing directory, or `/` for an in-memory disk.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.root.as_deref().unwrap_or(Path::new("/"))
    }
}

impl DiskState {
    fn check(&self, path: &Path) -> io::Result<()> {
        match &self.failed_dir {
            Some(broken) if path.starts_with(broken) => Err(io::Error::other("disk is broken")),
            _ => Ok(()),
        }
    }

    fn count_change(&mut self) -> io::Result<()> {
        match &mut self.changes_left {
            None => Ok(()),
            Some(0) => Err(io::Error::other("power is gone")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
        }
    }

    /// Consumes up to `len` bytes of free space, and returns how many were available.
    fn allocate(&mut self, len: usize) -> usize {
        match &mut self.space_left {
            None => len,
            Some(left) => {
                let granted = len.min(*left);
                *left -= granted;
                granted
            }
        }
    }
}

fn load(dir: &Path, journal: &mut Journal) -> io::Result<()> {
    journal.create_dirs(dir, true);
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            load(&path, journal)?;
        } else {
            let bytes = fs::read(&path)?;
            journal.create_file(&path)?.content.lock().change(Change::Write { at: 0, bytes });
        }
    }
    Ok(())
}
