//! Limits the number of open log files. Idle files are closed, and reopened on demand.
//!
//! A file with unsynced writes must be synced before it is closed, or a later writeback error could go
//! unreported. Such a file is therefore evicted only as a last resort. If its sync fails, the slot stores the
//! error and returns it on the next access.

use super::{Disk, DiskFile, OpenMode};
use crate::error::LogError;
use parking_lot::{Mutex, RwLock};
use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// The maximum number of files examined per eviction. Keeps opening a file fast when most files are in use.
const MAX_EVICTION_SCAN: usize = 32;

/// The open files of all logs of a process, in the order in which they were opened.
#[derive(Debug)]
pub struct OpenFiles {
    limit: usize,
    slots: Mutex<VecDeque<Weak<FileSlot>>>,
}

impl OpenFiles {
    /// Keeps about `limit` files open; more only while all of them are in use at once.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { limit, slots: Mutex::default() }
    }

    /// Number of files that are counted as open.
    #[must_use]
    pub fn count(&self) -> usize {
        self.slots.lock().len()
    }

    fn add(&self, slot: &Arc<FileSlot>) {
        self.slots.lock().push_back(Arc::downgrade(slot));
        if !self.evict_idle() {
            self.sync_and_close_one();
        }
    }

    /// Closes idle files, oldest first, and returns whether the count is within the limit. A file that was
    /// used since the previous scan gets a second chance.
    fn evict_idle(&self) -> bool {
        let mut slots = self.slots.lock();
        let mut scans_left = MAX_EVICTION_SCAN.min(slots.len());
        while slots.len() > self.limit {
            let Some(weak) = slots.pop_front() else { break };
            let Some(slot) = weak.upgrade() else { continue };
            if slot.close_if_idle() {
                continue;
            }

            slots.push_back(weak);
            scans_left -= 1;
            if scans_left == 0 {
                return slots.len() <= self.limit;
            }
        }
        true
    }

    /// The slow path, for when no examined file could be closed without a sync.
    fn sync_and_close_one(&self) {
        for _ in 0..MAX_EVICTION_SCAN {
            let Some(weak) = self.slots.lock().pop_front() else { return };
            let Some(slot) = weak.upgrade() else { return };
            if slot.sync_and_close() {
                return;
            }
            self.slots.lock().push_back(weak);
        }
    }
}

/// A handle to a segment's file, which may currently be closed.
#[derive(Debug, Default)]
pub(crate) struct FileSlot {
    state: RwLock<FileState>,
    used: AtomicBool,
    /// Whether the file has writes that are not durable.
    unsynced: AtomicBool,
}

#[derive(Debug, Default)]
enum FileState {
    #[default]
    Closed,
    Open(Arc<dyn DiskFile>),
    /// The sync before closing it failed: its writes may be lost.
    Failed(String),
}

impl FileSlot {
    /// Creates a slot for a newly created file.
    pub(crate) fn for_new_file(disk: &dyn Disk, file: Arc<dyn DiskFile>) -> Arc<Self> {
        let slot = Arc::new(Self {
            state: RwLock::new(FileState::Open(file)),
            used: AtomicBool::new(true),
            unsynced: AtomicBool::new(true),
        });
        slot.register(disk);
        slot
    }

    /// Returns the file, reopening it if necessary.
    pub(crate) fn get(self: &Arc<Self>, disk: &dyn Disk, path: &Path) -> Result<Arc<dyn DiskFile>, LogError> {
        if let Some(file) = self.get_if_open() {
            return Ok(file);
        }

        let mut state = self.state.write();
        match &*state {
            FileState::Open(file) => return Ok(Arc::clone(file)),
            FileState::Failed(reason) => return Err(LogError::Poisoned(reason.clone())),
            FileState::Closed => {}
        }

        let file = disk.open(path, OpenMode::Write).map_err(|e| LogError::io("open", path, e))?;
        *state = FileState::Open(Arc::clone(&file));
        drop(state);

        self.register(disk);
        Ok(file)
    }

    /// Returns the file only if that cannot block on disk I/O.
    pub(crate) fn get_if_open(&self) -> Option<Arc<dyn DiskFile>> {
        self.used.store(true, Ordering::Relaxed);
        match &*self.state.try_read()? {
            FileState::Open(file) => Some(Arc::clone(file)),
            FileState::Closed | FileState::Failed(_) => None,
        }
    }

    fn register(self: &Arc<Self>, disk: &dyn Disk) {
        if let Some(open_files) = disk.open_files() {
            open_files.add(self);
        }
    }

    /// Marks the file as dirty. The writer must still hold its handle, so that the file is not closed first.
    pub(crate) fn set_unsynced(&self) {
        self.unsynced.store(true, Ordering::Release);
    }

    /// Clears the dirty flag and returns its old value. If it was set, the caller must hold the file open and
    /// sync it.
    pub(crate) fn take_unsynced(&self) -> bool {
        self.unsynced.swap(false, Ordering::AcqRel)
    }

    /// Whether the file has unsynced writes.
    pub(crate) fn is_unsynced(&self) -> bool {
        self.unsynced.load(Ordering::Acquire)
    }

    /// Closes the file if it is idle and synced. Returns whether it is closed.
    fn close_if_idle(&self) -> bool {
        let Some(mut state) = self.state.try_write() else { return false };
        let FileState::Open(file) = &*state else { return true };
        if self.used.swap(false, Ordering::Relaxed) || self.is_unsynced() || Arc::strong_count(file) > 1 {
            return false;
        }

        *state = FileState::Closed;
        true
    }

    /// Syncs and closes the file unless it is in use. Returns whether its descriptor was released. There is
    /// no other handle, so no write can race with the sync.
    fn sync_and_close(&self) -> bool {
        let Some(mut state) = self.state.try_write() else { return false };
        let FileState::Open(file) = &*state else { return true };
        if Arc::strong_count(file) > 1 {
            return false;
        }

        *state = match file.sync() {
            Ok(()) => {
                self.unsynced.store(false, Ordering::Release);
                FileState::Closed
            }
            Err(error) => FileState::Failed(format!("sync: {error}")),
        };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{BoundedDisk, StdDisk};
    use crate::testing::FaultyDisk;
    use std::io::IoSlice;

    struct Fixture<D> {
        dir: tempfile::TempDir,
        disk: BoundedDisk<D>,
    }

    impl<D: Disk> Fixture<D> {
        fn new(limit: usize, inner: impl FnOnce(&Path) -> D) -> Self {
            let dir = tempfile::tempdir().unwrap();
            let disk = BoundedDisk::new(Arc::new(inner(dir.path())), limit);
            Self { dir, disk }
        }

        fn path(&self, number: usize) -> std::path::PathBuf {
            self.dir.path().join(number.to_string())
        }

        fn slot(&self, number: usize) -> Arc<FileSlot> {
            let file = self.disk.open(&self.path(number), OpenMode::Truncate).unwrap();
            FileSlot::for_new_file(&self.disk, file)
        }

        fn write(&self, number: usize, slot: &Arc<FileSlot>) {
            let file = slot.get(&self.disk, &self.path(number)).unwrap();
            file.write_at(&[IoSlice::new(b"x")], 0).unwrap();
            slot.set_unsynced();
        }

        fn open_count(&self) -> usize {
            self.disk.open_files().unwrap().count()
        }
    }

    fn is_open(slot: &FileSlot) -> bool {
        matches!(&*slot.state.read(), FileState::Open(_))
    }

    #[test]
    fn closes_idle_files_and_reopens_them_on_demand() {
        let fixture = Fixture::new(4, |_| StdDisk);
        let slots: Vec<_> = (0..20)
            .map(|number| {
                let slot = fixture.slot(number);
                slot.take_unsynced();
                slot
            })
            .collect();
        assert!(fixture.open_count() <= 5, "{} are open", fixture.open_count());

        for (number, slot) in slots.iter().enumerate() {
            fixture.write(number, slot);
            slot.take_unsynced();
        }
        assert!(slots.iter().filter(|slot| is_open(slot)).count() <= 5);

        drop(slots);
        let last = fixture.slot(99);
        assert_eq!((fixture.open_count(), is_open(&last)), (4, true), "dropped slots are evicted");
    }

    #[test]
    fn syncs_dirty_files_before_closing_them() {
        for seed in 0..20 {
            let fixture = Fixture::new(2, |dir| FaultyDisk::new(dir).unwrap());
            let slots: Vec<_> = (0..40).map(|number| fixture.slot(number)).collect();
            slots.iter().enumerate().for_each(|(number, slot)| fixture.write(number, slot));
            fixture.disk.sync_dir(fixture.dir.path()).unwrap();

            let closed: Vec<usize> = (0..40).filter(|number| !is_open(&slots[*number])).collect();
            assert!(closed.len() >= 37, "{} are closed", closed.len());

            drop(slots);
            fixture.disk.inner().cut_power(seed).unwrap();
            for number in closed {
                assert_eq!(std::fs::read(fixture.path(number)).unwrap(), b"x", "file {number}, seed {seed}");
            }
        }
    }

    #[test]
    fn reports_a_failed_sync_on_next_access_and_keeps_busy_files_open() {
        let fixture = Fixture::new(1, |dir| FaultyDisk::new(dir).unwrap());
        let first = fixture.slot(0);
        let second = fixture.slot(1);
        let busy_handle = second.get(&fixture.disk, &fixture.path(1)).unwrap();
        fixture.write(0, &first);

        fixture.disk.inner().set_sync_fails(true);
        let _third = fixture.slot(2);
        assert!(is_open(&second));
        assert!(matches!(first.get(&fixture.disk, &fixture.path(0)), Err(LogError::Poisoned(_))));
        drop(busy_handle);
    }
}
