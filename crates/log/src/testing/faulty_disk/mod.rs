//! A disk that fails on request, and remembers what of it would survive a power cut.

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

/// A [`Disk`](crate::disk::Disk) in memory, or over a real directory whose files can be read as any others.
/// [`FaultyDisk::cut_power`] treats what was not synced as a crash may: pages are lost or torn in any order,
/// and the latest changes of names in each directory are lost first.
///
/// Clones are the same disk. So after the death of a process the next one still finds what was not synced.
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
    sync_fails: bool,
    syncs: Arc<RwLock<()>>,
    synced: u64,
    bytes_read: u64,
    sync_time: Duration,
    broken: Option<PathBuf>,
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
    /// The system's.
    pub fn new(root: &Path) -> io::Result<Self> {
        let mut state = DiskState::default();
        load(root, &mut state.journal)?;
        state.journal.settle();
        Ok(Self { root: Some(root.to_path_buf()), state: Arc::new(Mutex::new(state)) })
    }

    /// Lets writes fail with a full disk after so many more bytes.
    pub fn set_space_left(&self, bytes: Option<usize>) {
        self.state.lock().space_left = bytes;
    }

    /// Lets every sync of a file fail, or succeed again.
    pub fn set_sync_fails(&self, fails: bool) {
        self.state.lock().sync_fails = fails;
    }

    /// Lets each sync of a file or a tree return only `time` after its data is durable.
    pub fn set_sync_time(&self, time: Duration) {
        self.state.lock().sync_time = time;
    }

    /// How many syncs there have been, of files, of directories and of whole trees.
    pub fn syncs(&self) -> u64 {
        self.state.lock().synced
    }

    /// How many bytes all reads of files have asked for.
    pub fn bytes_read(&self) -> u64 {
        self.state.lock().bytes_read
    }

    /// Runs `act` while all syncs of files and trees are held up.
    pub fn while_syncs_wait<R>(&self, act: impl FnOnce() -> R) -> R {
        let syncs = Arc::clone(&self.state.lock().syncs);
        let _waiting = syncs.write();
        act()
    }

    /// How many syncs [`FaultyDisk::while_syncs_wait`] holds up.
    pub fn syncs_kept_waiting(&self) -> usize {
        // The disk itself and `while_syncs_wait` have one reference each.
        Arc::strong_count(&self.state.lock().syncs).saturating_sub(2)
    }

    /// Lets everything below a directory fail, reads too, as a disk does that has died.
    pub fn set_broken(&self, dir: Option<&Path>) {
        self.state.lock().broken = dir.map(Path::to_path_buf);
    }

    /// Lets everything that changes a file or a name fail after so many more changes, as if the power were
    /// gone.
    pub fn set_changes_left(&self, changes: Option<usize>) {
        self.state.lock().changes_left = changes;
    }

    /// Makes everything durable as it is now.
    pub fn settle(&self) {
        self.state.lock().journal.settle();
    }

    /// Puts the disk into one of the states that losing power now may leave, chosen by `seed`. Everything
    /// that used this disk must be dropped before.
    ///
    /// # Errors
    /// The system's, while real files are written anew.
    pub fn cut_power(&self, seed: u64) -> io::Result<()> {
        let journal = &mut self.state.lock().journal;
        let before = self.root.as_ref().map(|root| journal.walk(root)).transpose()?;
        journal.cut_power(seed);
        let (Some(root), Some(before)) = (&self.root, before) else { return Ok(()) };
        for (path, inode) in before.into_iter().rev() {
            match inode.is_dir {
                false => fs::remove_file(path)?,
                true if journal.found(&path).is_err() => fs::remove_dir_all(path)?,
                true => {}
            }
        }
        journal.walk(root)?.into_iter().try_for_each(|(path, inode)| match inode.is_dir {
            true => fs::create_dir_all(path),
            false => fs::write(path, &inode.content.lock().bytes),
        })
    }

    /// The directory that has the files.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.root.as_deref().unwrap_or(Path::new("/"))
    }
}

impl DiskState {
    fn check(&self, path: &Path) -> io::Result<()> {
        match &self.broken {
            Some(broken) if path.starts_with(broken) => Err(io::Error::other("disk is broken")),
            _ => Ok(()),
        }
    }

    fn one_more_change(&mut self) -> io::Result<()> {
        match &mut self.changes_left {
            None => Ok(()),
            Some(0) => Err(io::Error::other("power is gone")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
        }
    }

    /// How much of a write there is room for.
    fn room(&mut self, len: usize) -> usize {
        match &mut self.space_left {
            None => len,
            Some(left) => {
                let room = len.min(*left);
                *left -= room;
                room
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
