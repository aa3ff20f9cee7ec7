//! `.txnindex`: the transactions that were aborted inside a segment, in the order of their markers.
//!
//! The file exists only if a transaction was aborted. Its last marker offset is cached, so that consumers at
//! the log end never read it. While the disk is full, new entries are buffered in memory.

use crate::disk::{self, Disk, DiskFile, FileSlot, OpenMode};
use crate::error::LogError;
use crate::types::{AbortedTxn, Offset};
use std::io::IoSlice;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

const VERSION: i16 = 0;
pub(crate) const ENTRY_LEN: usize = 34;
/// The number of entries that a scan reads at a time.
const CHUNK_ENTRIES: usize = 120;

/// The aborted transactions of one segment.
#[derive(Debug)]
pub(crate) struct TxnIndex {
    path: Arc<Path>,
    disk: Arc<dyn Disk>,
    /// The file, from a write until the next sync. It counts toward the limit on open files.
    dirty: Option<Arc<FileSlot>>,
    /// Entries that are not yet written to the file.
    buffered: Vec<AbortedTxn>,
    /// Loaded lazily. The inner `None` means that there are no entries. Snapshots share it until the file
    /// changes.
    extent: Arc<OnceLock<Option<Extent>>>,
}

/// The file's entry count and last marker offset.
#[derive(Clone, Copy, Debug)]
struct Extent {
    count: usize,
    last_marker: Offset,
}

impl TxnIndex {
    pub(crate) fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { path: path.into(), disk, dirty: None, buffered: Vec::new(), extent: Arc::default() }
    }

    /// A snapshot of the current entries that can be read without the log's lock.
    pub(crate) fn snapshot(&self) -> Self {
        Self {
            path: Arc::clone(&self.path),
            disk: Arc::clone(&self.disk),
            dirty: None,
            buffered: self.buffered.clone(),
            extent: Arc::clone(&self.extent),
        }
    }

    /// Whether a [walk](Self::walk) from this offset accesses the file.
    pub(crate) fn needs_file(&self, from: Offset) -> bool {
        self.extent.get().is_none_or(|cached| cached.is_some_and(|extent| extent.last_marker >= from))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn set_path(&mut self, path: PathBuf) {
        self.path = path.into();
        // An outdated snapshot may find no file under the old name.
        self.extent = Arc::default();
    }

    /// Appends a transaction. A full disk is not an error, because the marker is already in the log.
    pub(crate) fn push(&mut self, txn: &AbortedTxn) -> Result<(), LogError> {
        self.buffered.push(*txn);
        self.write_buffered_unless_disk_full()
    }

    /// Writes the buffered entries without syncing.
    pub(crate) fn write_buffered(&mut self) -> Result<(), LogError> {
        let Some(last_marker) = self.buffered.last().map(|txn| txn.last_offset) else { return Ok(()) };
        // Cache the extent now, so that snapshots do not load it during the write. Readers report a corrupt
        // file.
        drop(self.extent());

        let file = self.writable()?;
        let at = file.len().map_err(|e| LogError::io("stat", self.path(), e))?;
        let raw: Vec<u8> = self.buffered.iter().flat_map(encode).collect();
        disk::append(&*file, &self.path, &[IoSlice::new(&raw)], at)?;

        let count = entries_in(at) + std::mem::take(&mut self.buffered).len();
        self.extent = Arc::new(Some(Extent { count, last_marker }).into());
        Ok(())
    }

    fn write_buffered_unless_disk_full(&mut self) -> Result<(), LogError> {
        self.write_buffered().or_else(|error| if error.is_no_space() { Ok(()) } else { Err(error) })
    }

    /// Whether some entries are in memory only.
    pub(crate) fn has_buffered_entries(&self) -> bool {
        !self.buffered.is_empty()
    }

    /// Whether the file changed since its last sync. If so, it may be new and need a directory sync too.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty.is_some()
    }

    /// Reads all entries, including buffered ones.
    pub(crate) fn read(&self) -> Result<Vec<AbortedTxn>, LogError> {
        let mut all = self.read_file()?;
        all.extend(&self.buffered);
        Ok(all)
    }

    fn read_file(&self) -> Result<Vec<AbortedTxn>, LogError> {
        let len = self.disk.len(&self.path).map_err(|e| LogError::io("stat", self.path(), e))?;
        if len.unwrap_or_default() == 0 {
            return Ok(Vec::new());
        }

        let raw = self.disk.read(&self.path).map_err(|e| LogError::io("read", self.path(), e))?;
        self.decode(&raw)
    }

    /// Calls `each` for every transaction whose marker is at or above `from`, until it returns `Break`.
    pub(crate) fn walk(
        &self,
        from: Offset,
        mut each: impl FnMut(AbortedTxn) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, LogError> {
        if self.walk_file(from, &mut each)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        Ok(self.buffered.iter().copied().filter(|txn| txn.last_offset >= from).try_for_each(each))
    }

    fn walk_file(
        &self,
        from: Offset,
        mut each: impl FnMut(AbortedTxn) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, LogError> {
        let Some(Extent { count, .. }) = self.extent()?.filter(|extent| extent.last_marker >= from) else {
            return Ok(ControlFlow::Continue(()));
        };

        let file = self.readable()?;
        let mut low = 0;
        let mut high = count;
        while high - low > CHUNK_ENTRIES {
            let middle = low.midpoint(high);
            let is_below = self.entries(&*file, middle, 1)?.first().is_some_and(|txn| txn.last_offset < from);
            (low, high) = if is_below { (middle + 1, high) } else { (low, middle) };
        }

        for first in (low..count).step_by(CHUNK_ENTRIES) {
            let chunk = self.entries(&*file, first, CHUNK_ENTRIES.min(count - first))?;
            if chunk.into_iter().filter(|txn| txn.last_offset >= from).try_for_each(&mut each).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn extent(&self) -> Result<Option<Extent>, LogError> {
        if let Some(cached) = self.extent.get() {
            return Ok(*cached);
        }

        let len = self.disk.len(&self.path).map_err(|e| LogError::io("stat", self.path(), e))?;
        let count = entries_in(len.unwrap_or_default());
        let last = match count.checked_sub(1) {
            Some(at) => self.entries(&*self.readable()?, at, 1)?.pop(),
            None => None,
        };
        Ok(*self.extent.get_or_init(|| last.map(|last| Extent { count, last_marker: last.last_offset })))
    }

    fn readable(&self) -> Result<Arc<dyn DiskFile>, LogError> {
        match &self.dirty {
            Some(slot) => slot.get(&*self.disk, &self.path),
            None => self.open(OpenMode::Read),
        }
    }

    /// Creates the file if necessary, and marks it as dirty.
    fn writable(&mut self) -> Result<Arc<dyn DiskFile>, LogError> {
        if let Some(slot) = &self.dirty {
            return slot.get(&*self.disk, &self.path).inspect(|_| slot.set_unsynced());
        }

        let file = self.open(OpenMode::Create)?;
        self.dirty = Some(FileSlot::for_new_file(&*self.disk, file.clone()));
        Ok(file)
    }

    /// Reads up to `count` entries, starting at index `first`.
    fn entries(&self, file: &dyn DiskFile, first: usize, count: usize) -> Result<Vec<AbortedTxn>, LogError> {
        let mut raw = vec![0; count * ENTRY_LEN];
        let at = u64::try_from(first * ENTRY_LEN).unwrap_or(u64::MAX);
        let read = file.read_at(&mut raw, at).map_err(|e| LogError::io("read", self.path(), e))?;
        raw.truncate(read);
        self.decode(&raw)
    }

    fn decode(&self, raw: &[u8]) -> Result<Vec<AbortedTxn>, LogError> {
        let entries = raw.as_chunks::<ENTRY_LEN>().0;
        let entries: Option<Vec<_>> = entries.iter().map(|entry| decode(entry)).collect();
        let corrupt = || LogError::Corrupt {
            path: self.path().to_owned(),
            reason: "damaged transaction index: unknown entry version".into(),
        };
        entries.ok_or_else(corrupt)
    }

    /// Keeps the transactions whose marker is below `offset`.
    pub(crate) fn truncate_to(&mut self, offset: Offset) -> Result<(), LogError> {
        self.buffered.retain(|txn| txn.last_offset < offset);
        let keep = self.read_file()?.iter().take_while(|txn| txn.last_offset < offset).count();
        self.set_entries(keep)
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) -> Result<(), LogError> {
        self.truncate_to_size(0)
    }

    /// Truncates the index to the entries in its first `size` bytes, without validating the rest.
    pub(crate) fn truncate_to_size(&mut self, size: u64) -> Result<(), LogError> {
        self.buffered.clear();
        self.set_entries(entries_in(size))
    }

    /// Returns the file if the caller must sync it.
    pub(crate) fn dirty_file(&mut self) -> Result<Option<Arc<dyn DiskFile>>, LogError> {
        self.write_buffered_unless_disk_full()?;
        self.dirty.take().map(|slot| slot.get(&*self.disk, &self.path)).transpose()
    }

    fn set_entries(&mut self, count: usize) -> Result<(), LogError> {
        self.extent = Arc::default();
        if self.disk.len(&self.path).map_err(|e| LogError::io("stat", self.path(), e))?.is_none() {
            return Ok(());
        }

        let file = self.writable()?;
        let len = u64::try_from(count * ENTRY_LEN).unwrap_or_default();
        file.set_len(len).map_err(|e| LogError::io("truncate", self.path(), e))?;
        Ok(())
    }

    fn open(&self, mode: OpenMode) -> Result<Arc<dyn DiskFile>, LogError> {
        self.disk.open(&self.path, mode).map_err(|e| LogError::io("open", self.path(), e))
    }
}

fn entries_in(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX) / ENTRY_LEN
}

pub(crate) fn encode(txn: &AbortedTxn) -> impl Iterator<Item = u8> {
    let fields = [txn.producer_id, txn.first_offset.0, txn.last_offset.0, txn.last_stable_offset.0];
    VERSION.to_be_bytes().into_iter().chain(fields.into_iter().flat_map(i64::to_be_bytes))
}

pub(crate) fn decode(raw: &[u8]) -> Option<AbortedTxn> {
    let (version, mut rest) = raw.split_first_chunk::<2>()?;
    if i16::from_be_bytes(*version) > VERSION {
        return None;
    }

    let mut field = || {
        let (value, after) = rest.split_first_chunk::<8>()?;
        rest = after;
        Some(i64::from_be_bytes(*value))
    };
    Some(AbortedTxn {
        producer_id: field()?,
        first_offset: Offset(field()?),
        last_offset: Offset(field()?),
        last_stable_offset: Offset(field()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{BoundedDisk, StdDisk};
    use crate::testing::FaultyDisk;

    fn txn(i: i64) -> AbortedTxn {
        AbortedTxn {
            producer_id: i,
            first_offset: Offset(i * 10),
            last_offset: Offset(i * 10 + 5),
            last_stable_offset: Offset(i * 10 + 6),
        }
    }

    #[test]
    fn buffers_entries_while_the_disk_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.txnindex");
        let disk = FaultyDisk::new(dir.path()).unwrap();
        let mut index = TxnIndex::new(Arc::new(disk.clone()), path);
        index.push(&txn(1)).unwrap();

        disk.set_space_left(Some(ENTRY_LEN / 2));
        index.push(&txn(2)).unwrap();
        assert!(index.write_buffered().unwrap_err().is_no_space());
        assert_eq!((index.read().unwrap(), index.read_file().unwrap()), (vec![txn(1), txn(2)], vec![txn(1)]));

        disk.set_space_left(None);
        index.push(&txn(3)).unwrap();
        assert_eq!(index.read_file().unwrap(), [txn(1), txn(2), txn(3)]);
    }

    #[test]
    fn walk_starts_at_the_first_matching_marker_after_any_change() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.txnindex");
        let check = |index: &TxnIndex, count: i64| {
            for from in (0..5100).step_by(35) {
                let mut seen = Vec::new();
                let walked = index.walk(Offset(from), |txn| {
                    seen.push(txn);
                    ControlFlow::Continue(())
                });
                let expected: Vec<_> = (0..count).map(txn).filter(|txn| txn.last_offset.0 >= from).collect();
                assert_eq!((walked.unwrap(), seen), (ControlFlow::Continue(()), expected), "{from}");
            }
        };

        let mut index = TxnIndex::new(Arc::new(StdDisk), path.clone());
        check(&index, 0);
        (0..500).for_each(|i| index.push(&txn(i)).unwrap());
        check(&index, 500);
        check(&TxnIndex::new(Arc::new(StdDisk), path), 500);

        index.truncate_to(Offset(3000)).unwrap();
        check(&index, 300);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn written_indexes_obey_the_open_file_limit_and_close_when_synced() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let open_files = || {
            let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            descriptors.filter(|fd| fd.path().read_link().is_ok_and(|to| to.starts_with(&root))).count()
        };

        let disk = Arc::new(BoundedDisk::new(Arc::new(FaultyDisk::new(&root).unwrap()), 4));
        let mut indexes: Vec<_> =
            (0..20).map(|i| TxnIndex::new(disk.clone(), root.join(format!("{i}.txnindex")))).collect();

        for index in indexes.iter_mut() {
            index.push(&txn(1)).unwrap();
        }
        let written = open_files();
        for index in indexes.iter_mut() {
            index.dirty_file().unwrap().unwrap().sync().unwrap();
        }
        assert_eq!((written, open_files()), (4, 0));
    }

    #[test]
    fn entries_survive_reopening_and_are_truncated_by_marker_offset() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.txnindex");
        let mut index = TxnIndex::new(Arc::new(StdDisk), path.clone());
        assert!(index.read().unwrap().is_empty());
        index.clear().unwrap();
        assert!(!path.exists(), "no file before the first aborted transaction");

        (1..4).for_each(|i| index.push(&txn(i)).unwrap());
        let mut index = TxnIndex::new(Arc::new(StdDisk), path);
        assert_eq!(index.read().unwrap(), [txn(1), txn(2), txn(3)]);

        index.truncate_to(Offset(35)).unwrap();
        index.push(&txn(5)).unwrap();
        assert_eq!(index.read().unwrap(), [txn(1), txn(2), txn(5)]);
    }
}
