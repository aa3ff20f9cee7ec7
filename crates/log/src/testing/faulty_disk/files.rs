//! The file operations of the faulty disk. Each is applied to the real files, if any, and then to the
//! journal, the in-memory model of durable and unsynced state.

use std::fs::File;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ottla_wire::Records;
use parking_lot::MutexGuard;

use super::journal::{Inode, Journal};
use super::{DiskState, FaultyDisk};
use crate::disk::{Disk, DiskFile, DiskSpace, DiskTree, OpenMode, StdDisk};
use crate::testing::crash::Change;

/// The default modification time of in-memory files, in milliseconds.
const MODIFIED_MS: i64 = 1_700_000_000_000;
/// The capacity of an in-memory disk, in bytes.
const SIZE: u64 = 1 << 40;

impl FaultyDisk {
    fn real(&self) -> Option<StdDisk> {
        self.root.as_ref().map(|_| StdDisk)
    }

    /// Locks the state. Fails if the disk is broken at `path`.
    fn lock_for(&self, path: &Path) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.state.lock();
        state.check(path).map(|()| state)
    }

    /// Locks the state like `lock_for`, and counts one change.
    fn lock_for_change(&self, path: &Path) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.lock_for(path)?;
        state.count_change().map(|()| state)
    }

    /// Adds a real directory to the journal if it was created outside this disk.
    fn track_external_dir(&self, journal: &mut Journal, dir: Option<&Path>) {
        if let Some(dir) = dir.filter(|dir| self.root.is_some() && dir.is_dir()) {
            journal.create_dirs(dir, true);
        }
    }

    /// Skips the real fsync to keep tests fast. The journal decides what survives.
    fn sync(&self, path: &Path, make_durable: impl FnOnce(&mut Journal)) -> io::Result<()> {
        let syncs = Arc::clone(&self.state.lock().sync_gate);
        let _gate = syncs.read();

        let mut state = self.lock_for_change(path)?;
        state.sync_count += 1;
        if state.sync_fails {
            return Err(io::Error::other("sync failed"));
        }

        make_durable(&mut state.journal);
        let time = state.sync_delay;
        drop(state);
        std::thread::sleep(time);
        Ok(())
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let creates = matches!(mode, OpenMode::Create | OpenMode::Truncate);
        let uncreatable = self.state.lock().uncreatable_extension;
        if creates && path.extension().is_some_and(|extension| uncreatable.is_some_and(|it| extension == it))
        {
            return Err(ErrorKind::StorageFull.into());
        }

        let journal = &mut if creates { self.lock_for_change(path) } else { self.lock_for(path) }?.journal;
        let real = self.real().map(|real| real.open(path, mode)).transpose()?;

        self.track_external_dir(journal, path.parent());
        let inode = match journal.lookup(path) {
            Err(_) if creates || real.is_some() => journal.create_file(path)?,
            found => found?,
        };
        if mode == OpenMode::Truncate {
            inode.content.lock().change(Change::SetLen(0));
        }

        Ok(Arc::new(FaultyFile { real, inode, path: path.to_path_buf(), disk: self.clone() }))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let journal = &mut self.lock_for(dir)?.journal;
        if let Some(real) = self.real() {
            self.track_external_dir(journal, dir.ancestors().find(|ancestor| ancestor.exists()));
            real.create_dir_all(dir)?;
        }
        journal.create_dirs(dir, false);
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = self.lock_for(dir)?;
        self.real().map_or_else(|| state.journal.list(dir), |real| real.list(dir))
    }

    fn len(&self, path: &Path) -> io::Result<Option<u64>> {
        let entry = self.lock_for(path)?.journal.lookup(path).ok();
        self.real().map_or_else(
            || Ok(entry.map(|inode| inode.content.lock().bytes.len() as u64)),
            |real| real.len(path),
        )
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock_for_change(from)?;
        let Some(real) = self.real() else { return state.journal.rename(from, to) };
        if state.space_left == Some(0) && to.as_os_str().len() > from.as_os_str().len() {
            // A real directory may need another block.
            return Err(ErrorKind::StorageFull.into());
        }

        real.rename(from, to)?;
        self.track_external_dir(&mut state.journal, to.parent());
        // Files created outside this disk are not in the journal.
        drop(state.journal.rename(from, to));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock_for_change(path)?;
        self.real().map_or(Ok(()), |real| real.remove_file(path)).map(|()| state.journal.remove_file(path))
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock_for(dir)?;
        self.real().map_or(Ok(()), |real| real.remove_dir_all(dir)).map(|()| state.journal.remove_dir(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock_for_change(dir)?;
        self.track_external_dir(&mut state.journal, Some(dir));
        let dir = state.journal.lookup(dir)?.number;
        state.sync_count += 1;
        state.journal.sync_dir_entries(|changed| changed == dir);
        Ok(())
    }

    fn open_tree(&self, dir: &Path) -> io::Result<Arc<dyn DiskTree>> {
        let journal = &mut self.state.lock().journal;
        self.track_external_dir(journal, Some(dir));
        Ok(Arc::new(FaultyTree {
            disk: self.clone(),
            path: dir.to_owned(),
            number: journal.lookup(dir)?.number,
        }))
    }

    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        let left = self.lock_for(dir)?.space_left.map(|left| left as u64);
        let mut space = DiskSpace { device: 1, total: SIZE, available: SIZE / 2 };
        if let Some(real) = self.real() {
            space = DiskSpace { device: Arc::as_ptr(&self.state).addr() as u64, ..real.space(dir)? };
        }
        Ok(DiskSpace { available: left.unwrap_or(space.available), ..space })
    }

    fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        let state = self.lock_for(path)?;
        let in_memory = || Ok(state.journal.lookup(path)?.content.lock().modified.unwrap_or(MODIFIED_MS));
        self.real().map_or_else(in_memory, |real| real.modified_ms(path))
    }

    fn set_modified_ms(&self, path: &Path, modified: i64) -> io::Result<()> {
        if let Some(real) = self.real() {
            return real.set_modified_ms(path, modified);
        }
        self.state.lock().journal.lookup(path)?.content.lock().modified = Some(modified);
        Ok(())
    }
}

#[derive(Debug)]
struct FaultyTree {
    disk: FaultyDisk,
    path: PathBuf,
    number: u64,
}

impl DiskTree for FaultyTree {
    fn sync(&self) -> io::Result<()> {
        self.disk.sync(&self.path, |journal| journal.sync_tree(self.number))
    }
}

#[derive(Debug)]
struct FaultyFile {
    real: Option<Arc<dyn DiskFile>>,
    inode: Arc<Inode>,
    path: PathBuf,
    disk: FaultyDisk,
}

/// A placeholder OS file for in-memory files.
fn no_file() -> &'static Arc<File> {
    static NONE: OnceLock<Arc<File>> = OnceLock::new();
    NONE.get_or_init(|| Arc::new(File::open("/dev/null").expect("/dev/null exists")))
}

impl DiskFile for FaultyFile {
    fn file(&self) -> &Arc<File> {
        self.real.as_ref().map_or(no_file(), |real| real.file())
    }

    fn records(&self, position: u64, len: usize) -> io::Result<Records> {
        if let Some(real) = &self.real {
            return real.records(position, len);
        }

        let content = self.inode.content.lock();
        let from = usize::try_from(position).map_err(io::Error::other)?;
        let bytes = content.bytes.get(from..from.saturating_add(len));
        Ok(Records::Bytes(Bytes::copy_from_slice(bytes.ok_or(ErrorKind::UnexpectedEof)?)))
    }

    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let mut bytes = parts.iter().map(|part| &**part).collect::<Vec<_>>().concat();
        let requested = bytes.len();
        let written = self.disk.lock_for_change(&self.path)?.allocate(requested);
        bytes.truncate(written);

        self.real.iter().try_for_each(|real| real.write_at(&[IoSlice::new(&bytes)], offset))?;
        let at = usize::try_from(offset).map_err(io::Error::other)?;
        self.inode.content.lock().change(Change::Write { at, bytes });
        if written < requested { Err(ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.lock_for(&self.path)?.bytes_read += buffer.len() as u64;
        if let Some(real) = &self.real {
            return real.read_at(buffer, offset);
        }

        let content = self.inode.content.lock();
        let from = usize::try_from(offset).map_err(io::Error::other)?;
        io::Read::read(&mut content.bytes.get(from..).unwrap_or_default(), buffer)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        drop(self.disk.lock_for_change(&self.path)?);
        self.real.iter().try_for_each(|real| real.set_len(len))?;
        self.inode.content.lock().change(Change::SetLen(usize::try_from(len).map_err(io::Error::other)?));
        Ok(())
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        let requested_bytes = usize::try_from(len).map_err(io::Error::other)?;
        let mut state = self.disk.lock_for(&self.path)?;
        if state.space_left.is_some_and(|left| left < requested_bytes) {
            return Err(ErrorKind::StorageFull.into());
        }

        state.allocate(requested_bytes);
        self.real.iter().try_for_each(|real| real.reserve(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.real.as_ref().map_or_else(|| Ok(self.inode.content.lock().bytes.len() as u64), |real| real.len())
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync(&self.path, |_| self.inode.content.lock().sync())
    }
}
