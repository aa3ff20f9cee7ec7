//! A sorted file of fixed-size entries with its newest entries in memory.
//!
//! The file is open only during an operation: a node may have tens of thousands of indexes, and uses few of
//! them.

use super::Entry;
use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::error::LogError;
use parking_lot::{Mutex, MutexGuard};
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of entries buffered in memory before they are written.
const SPILL_AT: usize = 256;

/// The number of entries that a search reads at a time, about one page.
const CHUNK: usize = 340;

/// An index that opens its file on demand.
#[derive(Debug)]
pub(crate) struct IndexFile<E> {
    path: Arc<Path>,
    disk: Arc<dyn Disk>,
    /// Only the writer creates a missing file.
    mode: OpenMode,
    /// Shared with read-only copies, so it is never locked during I/O.
    state: Arc<Mutex<IndexState<E>>>,
}

#[derive(Debug)]
struct IndexState<E> {
    /// The number of entries in the file, or `None` until the file is loaded.
    stored: Option<usize>,
    last: Option<E>,
    tail: Vec<E>,
    synced: bool,
}

/// A point-in-time view of an index.
#[derive(Debug)]
pub(crate) struct IndexView<E> {
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    stored: usize,
    last: Option<E>,
    tail: Vec<E>,
}

impl<E: Entry> IndexView<E> {
    /// The newest entry.
    pub(crate) fn last(&self) -> Option<E> {
        self.last
    }

    /// The last entry that satisfies `before`, which must be true for a prefix of the entries. The search
    /// starts at the fraction `part` / `total` of the index, the expected position if entries are evenly
    /// spread.
    pub(crate) fn last_where(
        &self,
        (part, total): (u64, u64),
        before: impl Fn(&E) -> bool,
    ) -> Result<Option<E>, LogError> {
        let entries = u128::try_from(self.stored + self.tail.len()).unwrap_or_default();
        let start_index = u128::from(part) * entries / u128::from(total.max(1));
        Ok(self.search(usize::try_from(start_index).unwrap_or(usize::MAX), &before)?.1)
    }

    /// Returns the length and last entry of the prefix that satisfies `predicate`.
    fn search(
        &self,
        start_index: usize,
        predicate: &impl Fn(&E) -> bool,
    ) -> Result<(usize, Option<E>), LogError> {
        let in_tail = self.tail.partition_point(predicate);
        if let Some(last) = in_tail.checked_sub(1) {
            return Ok((self.stored + in_tail, self.tail.get(last).copied()));
        }

        // Invariant: `predicate` is true below `low` and false from `high` on. `last_match` is the entry just
        // below `low`.
        let mut low = 0;
        let mut high = self.stored;
        let mut last_match = None;
        let mut start_index = start_index;
        while low < high {
            let from = start_index.saturating_sub(CHUNK / 2).min(high.saturating_sub(CHUNK)).max(low);
            let entries = self.read(from, CHUNK.min(high - from))?;
            match entries.partition_point(predicate) {
                0 if from > low => high = from,
                0 => break,
                count => {
                    last_match = entries.get(count - 1).copied();
                    low = from + count;
                    if count < entries.len() {
                        break;
                    }
                }
            }
            start_index = low + (high - low) / 2;
        }
        Ok((low, last_match))
    }

    fn read(&self, at: usize, count: usize) -> Result<Vec<E>, LogError> {
        let entries = match &self.file {
            Some(file) => read_entries(&**file, &self.path, at, count)?,
            None => Vec::new(),
        };
        if entries.len() < count {
            let reason = format!("damaged index: no entry {}", at + entries.len());
            return Err(LogError::Corrupt { path: self.path.clone(), reason });
        }
        Ok(entries)
    }
}

fn read_entries<E: Entry>(
    file: &dyn DiskFile,
    path: &Path,
    at: usize,
    count: usize,
) -> Result<Vec<E>, LogError> {
    let mut raw = vec![0; count * E::SIZE];
    let offset = u64::try_from(at * E::SIZE).unwrap_or(u64::MAX);
    let read = file.read_at(&mut raw, offset).map_err(|e| LogError::io("read", path, e))?;
    Ok(raw.get(..read).unwrap_or_default().chunks_exact(E::SIZE).filter_map(E::read).collect())
}

impl<E: Entry> IndexFile<E> {
    /// Wraps an existing file without opening it.
    pub(crate) fn existing(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        let state = IndexState { stored: None, last: None, tail: Vec::new(), synced: true };
        Self { path: path.into(), disk, mode: OpenMode::Create, state: Arc::new(Mutex::new(state)) }
    }

    /// Creates an empty index file.
    pub(crate) fn create(disk: Arc<dyn Disk>, path: PathBuf) -> Result<Self, LogError> {
        open(&*disk, &path, OpenMode::Truncate)?;
        let index = Self::existing(disk, path);
        *index.state.lock() = IndexState { stored: Some(0), last: None, tail: Vec::new(), synced: false };
        Ok(index)
    }

    /// A copy for readers that do not hold the log's lock. It also sees the entries that are added later.
    pub(crate) fn read_only(&self) -> Self {
        Self {
            path: Arc::clone(&self.path),
            disk: Arc::clone(&self.disk),
            mode: OpenMode::Read,
            state: Arc::clone(&self.state),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Updates the path after a rename.
    pub(crate) fn set_path(&mut self, path: PathBuf) {
        self.path = path.into();
    }

    /// Number of entries.
    pub(crate) fn len(&self) -> Result<usize, LogError> {
        let (state, stored) = self.loaded()?;
        Ok(stored + state.tail.len())
    }

    /// The newest entry.
    pub(crate) fn last(&self) -> Result<Option<E>, LogError> {
        Ok(self.loaded()?.0.last)
    }

    /// Appends an entry. While the disk is full, entries stay buffered in memory.
    pub(crate) fn push(&mut self, entry: E) -> Result<(), LogError> {
        let (mut state, _) = self.loaded()?;
        state.tail.push(entry);
        state.last = Some(entry);
        state.synced = false;
        if !state.tail.len().is_multiple_of(SPILL_AT) {
            return Ok(());
        }

        drop(state);
        match self.spill() {
            Err(LogError::NoSpace { .. }) => Ok(()),
            other => other,
        }
    }

    /// A view of the current entries that can be searched without a lock.
    pub(crate) fn view(&self) -> Result<IndexView<E>, LogError> {
        let (state, stored) = self.loaded()?;
        let last = state.last;
        let tail = state.tail.clone();
        drop(state);

        let file = if stored > 0 { Some(self.file()?) } else { None };
        Ok(IndexView { path: self.path().to_owned(), file, stored, last, tail })
    }

    /// Keeps the entries that satisfy `keep`, which must be true for a prefix of the entries.
    pub(crate) fn truncate_where(&mut self, keep: impl Fn(&E) -> bool) -> Result<(), LogError> {
        let view = self.view()?;
        let (count, last) = view.search(view.stored, &keep)?;
        let Some(in_tail) = count.checked_sub(view.stored) else { return self.truncate_file(count) };

        let mut state = self.state.lock();
        state.tail.truncate(in_tail);
        (state.last, state.synced) = (last, false);
        Ok(())
    }

    /// Removes all entries, even if the file is corrupt.
    pub(crate) fn clear(&mut self) -> Result<(), LogError> {
        self.truncate_to_size(0)
    }

    /// Truncates the index to the entries in its first `size` bytes, without validating the rest.
    pub(crate) fn truncate_to_size(&mut self, size: u64) -> Result<(), LogError> {
        self.truncate_file(usize::try_from(size).unwrap_or(usize::MAX) / E::SIZE)
    }

    /// Writes the buffered entries without syncing. Frees the buffer, which a rolled segment would otherwise
    /// keep for its lifetime.
    pub(crate) fn write_buffered(&mut self) -> Result<(), LogError> {
        if self.has_buffered_entries() {
            self.spill()?;
        }
        self.state.lock().tail = Vec::new();
        Ok(())
    }

    /// Whether some entries are only in memory.
    pub(crate) fn has_buffered_entries(&self) -> bool {
        !self.state.lock().tail.is_empty()
    }

    /// Returns the file if the caller must sync it, and marks it as synced. Returns `None` if a full disk
    /// keeps entries in memory, because they can be rebuilt from the log.
    pub(crate) fn dirty_file(&mut self) -> Result<Option<Arc<dyn DiskFile>>, LogError> {
        match self.write_buffered() {
            Err(LogError::NoSpace { .. }) => return Ok(None),
            other => other?,
        }

        let was_synced = std::mem::replace(&mut self.state.lock().synced, true);
        if was_synced { Ok(None) } else { self.file().map(Some) }
    }

    /// All entries.
    #[cfg(test)]
    pub(crate) fn all(&self) -> Vec<E> {
        let view = self.view().unwrap();
        [view.read(0, view.stored).unwrap(), view.tail].concat()
    }

    fn file(&self) -> Result<Arc<dyn DiskFile>, LogError> {
        open(&*self.disk, &self.path, self.mode)
    }

    /// The state, and the number of entries in the file. The first call also checks the file.
    fn loaded(&self) -> Result<(MutexGuard<'_, IndexState<E>>, usize), LogError> {
        let mut state = self.state.lock();
        if let Some(stored) = state.stored {
            return Ok((state, stored));
        }

        let inspection = MutexGuard::unlocked(&mut state, || self.inspect_file());
        // The writer may have loaded and changed the file meanwhile.
        if let Some(stored) = state.stored {
            return Ok((state, stored));
        }

        let (stored, last) = inspection?;
        (state.stored, state.last) = (Some(stored), last);
        Ok((state, stored))
    }

    /// Checks the file, and returns its number of entries and the last one.
    fn inspect_file(&self) -> Result<(usize, Option<E>), LogError> {
        let file = self.file()?;
        let len = file.len().map_err(|e| LogError::io("stat", self.path(), e))?;
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        if len % E::SIZE != 0 {
            return Err(self.corrupt(format!(
                "index size {len} is not a multiple of the entry size, {} bytes",
                E::SIZE
            )));
        }

        let stored = len / E::SIZE;
        let Some(at) = stored.checked_sub(1) else { return Ok((0, None)) };
        let last = self.entry(&*file, at)?;
        let first = self.entry(&*file, 0)?;
        if last.relative_offset() < first.relative_offset().max(0) || last.key() < first.key() {
            let reason = format!("index is out of order: last entry {last:?} is below the first, {first:?}");
            return Err(self.corrupt(reason));
        }
        Ok((stored, Some(last)))
    }

    fn corrupt(&self, reason: String) -> LogError {
        LogError::Corrupt { path: self.path().to_owned(), reason }
    }

    fn entry(&self, file: &dyn DiskFile, at: usize) -> Result<E, LogError> {
        let entry = read_entries(file, &self.path, at, 1)?.pop();
        entry.ok_or_else(|| self.corrupt(format!("damaged index: no entry {at}")))
    }

    /// Keeps the first `count` entries of the file, and none in memory.
    fn truncate_file(&mut self, count: usize) -> Result<(), LogError> {
        let file = self.file()?;
        let len = u64::try_from(count * E::SIZE).unwrap_or(u64::MAX);
        file.set_len(len).map_err(|e| LogError::io("truncate", self.path(), e))?;

        let last = count.checked_sub(1).map(|at| self.entry(&*file, at)).transpose()?;
        *self.state.lock() = IndexState { stored: Some(count), last, tail: Vec::new(), synced: false };
        Ok(())
    }

    fn spill(&mut self) -> Result<(), LogError> {
        let (state, stored) = self.loaded()?;
        let mut raw = Vec::with_capacity(state.tail.len() * E::SIZE);
        state.tail.iter().for_each(|entry| entry.write(&mut raw));
        drop(state);

        let offset = u64::try_from(stored * E::SIZE).unwrap_or(u64::MAX);
        disk::append(&*self.file()?, &self.path, &[IoSlice::new(&raw)], offset)?;

        let mut state = self.state.lock();
        state.stored = Some(stored + state.tail.len());
        state.tail.clear();
        Ok(())
    }
}

fn open(disk: &dyn Disk, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, LogError> {
    disk.open(path, mode).map_err(|e| LogError::io("open", path, e))
}

#[cfg(test)]
mod tests {
    use super::super::OffsetEntry;
    use super::*;
    use crate::disk::StdDisk;
    use crate::testing::FaultyDisk;

    fn entry(i: i32) -> OffsetEntry {
        OffsetEntry { relative_offset: i * 10, position: i * 100 }
    }

    #[test]
    fn finds_entries_in_file_and_memory_and_after_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("i.index");
        let mut index = IndexFile::create(Arc::new(StdDisk), path.clone()).unwrap();
        for i in 0..1000 {
            index.push(entry(i)).unwrap();
        }

        let find = |index: &IndexFile<OffsetEntry>, offset| {
            let near = |part| index.view().unwrap().last_where((part, 4), |e| e.relative_offset <= offset);
            // The result must not depend on where the search starts.
            let found: Vec<_> = (0..=4).map(|part| near(part).unwrap()).collect();
            assert!(found.iter().all(|entry| *entry == found[0]), "{found:?}");
            found[0].map(|e| e.position / 100)
        };
        for probe in [
            (-1, None),
            (0, Some(0)),
            (9, Some(0)),
            (4567, Some(456)),
            (9985, Some(998)),
            (99_999, Some(999)),
        ] {
            assert_eq!(find(&index, probe.0), probe.1);
        }

        index.write_buffered().unwrap();
        assert_eq!(StdDisk.len(&path).unwrap(), Some(8000));

        let mut index = IndexFile::<OffsetEntry>::existing(Arc::new(StdDisk), path);
        assert_eq!(
            (find(&index, 4567), index.last().unwrap(), index.len().unwrap()),
            (Some(456), Some(entry(999)), 1000)
        );

        index.truncate_where(|e| e.relative_offset < 500).unwrap();
        index.push(entry(77)).unwrap();
        assert_eq!((index.len().unwrap(), find(&index, 600)), (51, Some(49)));

        index.clear().unwrap();
        assert_eq!((index.len().unwrap(), index.last().unwrap()), (0, None));
    }

    #[test]
    fn partial_write_on_a_full_disk_is_rolled_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("i.index");
        let disk = FaultyDisk::new(dir.path()).unwrap();
        let mut index = IndexFile::create(Arc::new(disk.clone()), path.clone()).unwrap();
        (0..3).for_each(|i| index.push(entry(i)).unwrap());

        disk.set_space_left(Some(2 * OffsetEntry::SIZE));
        assert!(matches!(index.write_buffered(), Err(LogError::NoSpace { .. })));

        index.truncate_where(|_| false).unwrap();
        let index = IndexFile::<OffsetEntry>::existing(Arc::new(disk), path);
        assert_eq!(index.last().unwrap(), None);
    }

    #[test]
    fn frees_the_buffer_after_writing() {
        for count in [200, 256, 300] {
            let mut index = IndexFile::create(Arc::new(FaultyDisk::in_memory()), "/i.index".into()).unwrap();
            (0..count).for_each(|i| index.push(entry(i)).unwrap());
            index.write_buffered().unwrap();
            assert_eq!(index.state.lock().tail.capacity(), 0);
        }
    }

    #[test]
    fn a_damaged_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("i.index");
        for content in [&[1u8; 7][..], &[0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 9], &[0xff; 8]] {
            std::fs::write(&path, content).unwrap();
            let index = IndexFile::<OffsetEntry>::existing(Arc::new(StdDisk), path.clone());
            assert!(matches!(index.last(), Err(LogError::Corrupt { .. })));
        }
    }
}
