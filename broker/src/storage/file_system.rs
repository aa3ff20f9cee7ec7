//! Tracks free space on the file systems of the log directories, and enforces `ottla.disk.reserve.bytes`.
//!
//! Clients may write while more than the reserve is free. Coordinators (offsets, groups) and the cleaner may
//! use the first half of the reserve. The second half is for writes that must never run out of space: the
//! metadata log, checkpoints and deletions. Other programs ignore the reserve, so an emergency file,
//! `.ottla-reserve`, preallocates some blocks and is deleted when the disk is completely full.
//!
//! The broker queries the free space every second, and subtracts all appends in between.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use ottla_log::disk::{Disk, DiskSpace, OpenMode};
use parking_lot::Mutex;
use tracing::{error, info, warn};

/// The emergency reserve file.
const RESERVE_FILE: &str = ".ottla-reserve";
/// The default reserve is the file system's size divided by this.
const DEFAULT_RESERVE_DIVISOR: u64 = 20;
const MAX_DEFAULT_RESERVE_BYTES: u64 = 1 << 30;
const MAX_RESERVE_FILE_BYTES: u64 = 16 << 20;

/// The headroom while free space is unknown or the reserve is disabled.
const UNLIMITED: i64 = i64::MAX / 2;

/// The origin of a write, which determines whether it may use the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// A producer.
    Client,
    /// A coordinator of this broker, or the cleaner.
    Coordinator,
}

/// A file system with log directories on it.
#[derive(Debug)]
pub struct FileSystem {
    disk: Arc<dyn Disk>,
    /// A directory on it.
    dir: PathBuf,
    device: u64,
    /// The configured reserve in bytes. 0 disables the reserve.
    configured: Option<u64>,
    /// Free bytes above the reserve. Negative while the reserve is in use.
    headroom: AtomicI64,
    available: AtomicI64,
    reserve: AtomicI64,
    low: AtomicBool,
    has_rejected: AtomicBool,
    reserve_file: Mutex<ReserveFileState>,
}

/// Whether [`RESERVE_FILE`] is allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReserveFileState {
    Unknown,
    Allocated,
    Released,
}

impl FileSystem {
    /// The file system of `dir`. All writes are allowed until the first space check.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, configured: Option<u64>) -> Arc<Self> {
        Arc::new(Self {
            device: disk.space(dir).map_or(0, |space| space.device),
            disk,
            dir: dir.to_owned(),
            configured,
            headroom: AtomicI64::new(UNLIMITED),
            available: AtomicI64::new(0),
            reserve: AtomicI64::new(0),
            low: AtomicBool::new(false),
            has_rejected: AtomicBool::new(false),
            reserve_file: Mutex::new(ReserveFileState::Unknown),
        })
    }

    /// Its device number, or 0 if that is unknown.
    pub fn device(&self) -> u64 {
        self.device
    }

    /// The file system of each of `dirs`, in order. Directories on the same device share an instance.
    pub fn for_directories(
        disk: &Arc<dyn Disk>,
        dirs: &[PathBuf],
        configured: Option<u64>,
    ) -> Vec<Arc<Self>> {
        let mut known: Vec<(Option<u64>, Arc<Self>)> = Vec::new();
        for dir in dirs {
            let device = disk.space(dir).ok().map(|space| space.device);
            let same = known.iter().find(|(other, _)| device.is_some() && *other == device);
            let file_system = match same {
                Some((_, file_system)) => Arc::clone(file_system),
                None => Self::new(Arc::clone(disk), dir, configured),
            };
            known.push((device, file_system));
        }
        known.into_iter().map(|(_, file_system)| file_system).collect()
    }

    /// Accounts for bytes that are about to be written. Returns false if the write must be rejected.
    pub fn try_consume(&self, bytes: usize, writer: Writer) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        if writer == Writer::Client && self.is_low() {
            return false;
        }

        let min_headroom = match writer {
            Writer::Client => 0,
            Writer::Coordinator => -(self.reserve.load(Ordering::Relaxed) / 2),
        };
        let fits = |headroom: i64| headroom.checked_sub(bytes).filter(|after| *after >= min_headroom);
        let is_allowed = self.headroom.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok();
        if !is_allowed && writer == Writer::Client {
            self.has_rejected.store(true, Ordering::Relaxed);
        }
        is_allowed
    }

    /// Whether `bytes` more would leave half of the reserve free. Does not account for them.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        let half = self.reserve() / 2;
        self.headroom.load(Ordering::Relaxed).saturating_sub(signed(bytes)) >= -half
    }

    /// Whether client writes are being rejected.
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Whether the file system is over 75% full. Restored records that are exempt from retention may then be
    /// deleted anyway. Blocks on disk I/O.
    pub fn is_mostly_full(&self) -> bool {
        self.space().is_ok_and(DiskSpace::is_mostly_full)
    }

    /// The size of the reserve in bytes.
    pub fn reserve(&self) -> i64 {
        self.reserve.load(Ordering::Relaxed)
    }

    /// The free bytes at the last check, including the reserve.
    pub fn available(&self) -> i64 {
        self.available.load(Ordering::Relaxed)
    }

    /// Releases the emergency reserve file if the disk is full. Call this at startup, before any write.
    pub fn check_space_at_startup(&self) {
        match self.space() {
            Ok(space) => self.release_reserve_file_if_full(space),
            Err(error) => {
                warn!(
                    directory = %self.dir.display(), %error,
                    "failed to query free disk space; continuing, and checking again later"
                );
            }
        }
    }

    /// Refreshes the free space. Blocks, so it must not run on an async task.
    pub fn check_space(&self) {
        let space = match self.space() {
            Ok(space) => space,
            // Reads and writes detect a failed disk, so only warn here.
            Err(error) => {
                warn!(directory = %self.dir.display(), %error, "failed to query free disk space; \
                     a full disk may go unnoticed until the check succeeds");
                return;
            }
        };

        let reserve = self.reserve_of(space);
        let headroom =
            if reserve == 0 { UNLIMITED } else { signed(space.available).saturating_sub(signed(reserve)) };
        let before = self.available.swap(signed(space.available), Ordering::Relaxed);
        self.reserve.store(signed(reserve), Ordering::Relaxed);
        self.headroom.store(headroom, Ordering::Relaxed);

        // A rejection is outdated if space has been freed since.
        let has_grown = signed(space.available).saturating_sub(before) > signed(reserve / 16);
        let has_rejected = self.has_rejected.swap(false, Ordering::Relaxed) && !has_grown;
        let was_low = self.is_low();
        // Recovery requires slightly more than the reserve, so that the state does not flap.
        let low = if was_low {
            headroom < signed(reserve / 16)
        } else {
            reserve > 0 && (headroom < 0 || has_rejected)
        };
        self.low.store(low, Ordering::Relaxed);

        let available = space.available;
        let directory = self.dir.display();
        if low && !was_low {
            error!(%directory, available, reserve, "disk is full: rejecting produce requests until space is freed (ottla.disk.reserve.bytes)");
        } else if was_low && !low {
            info!(%directory, available, reserve, "disk space recovered: accepting produce requests again");
        }

        self.release_reserve_file_if_full(space);
        if !low && space.available > reserve.saturating_add(reserve_file_bytes(reserve)) {
            self.allocate_reserve_file(reserve_file_bytes(reserve));
        }
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.disk.space(&self.dir)
    }

    /// A file system that does not report its size has no reserve by default.
    fn reserve_of(&self, space: DiskSpace) -> u64 {
        self.configured
            .unwrap_or_else(|| (space.total / DEFAULT_RESERVE_DIVISOR).min(MAX_DEFAULT_RESERVE_BYTES))
    }

    /// Deletes the emergency reserve file if the disk is full, so that essential writes succeed.
    fn release_reserve_file_if_full(&self, space: DiskSpace) {
        let path = self.dir.join(RESERVE_FILE);
        let mut state = self.reserve_file.lock();
        let reserve = self.reserve_of(space);
        let full = space.available < reserve_file_bytes(reserve) || reserve == 0;
        if !full || *state == ReserveFileState::Released {
            return;
        }

        let existed = self.disk.len(&path).map(|len| len.is_some());
        match existed.and_then(|existed| self.disk.remove_file(&path).map(|()| existed)) {
            Ok(existed) => {
                *state = ReserveFileState::Released;
                if existed && reserve > 0 {
                    error!(
                        file = %path.display(), available = space.available,
                        "disk is completely full: released the emergency reserve file. Free space or expand \
                         the disk now (see docs/operations/disks.md)"
                    );
                }
            }
            Err(error) => {
                warn!(file = %path.display(), %error, "failed to release the emergency disk reserve file; \
                     the disk is full: free space or expand it");
            }
        }
    }

    fn allocate_reserve_file(&self, bytes: u64) {
        let mut state = self.reserve_file.lock();
        if *state == ReserveFileState::Allocated || bytes == 0 {
            return;
        }

        let path = self.dir.join(RESERVE_FILE);
        let file = self.disk.open(&path, OpenMode::Create);
        match file.and_then(|file| file.reserve(bytes)) {
            Ok(()) => *state = ReserveFileState::Allocated,
            Err(error) => {
                warn!(file = %path.display(), %error, "failed to allocate the emergency disk reserve file; \
                     retrying at the next disk space check");
                // A file without blocks is useless, so it does not matter if removing it fails. The next
                // check retries.
                drop(self.disk.remove_file(&path));
            }
        }
    }
}

/// The part of `reserve` that is preallocated in [`RESERVE_FILE`].
fn reserve_file_bytes(reserve: u64) -> u64 {
    (reserve / 8).min(MAX_RESERVE_FILE_BYTES)
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use ottla_log::testing::FaultyDisk;

    use super::*;

    const MB: usize = 1 << 20;

    fn file_system(configured: Option<u64>) -> (tempfile::TempDir, FaultyDisk, Arc<FileSystem>) {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = FaultyDisk::new(dir.path()).expect("a disk");
        let file_system = FileSystem::new(Arc::new(disk.clone()), dir.path(), configured);
        (dir, disk, file_system)
    }

    #[test]
    fn clients_stop_at_the_reserve_and_coordinators_at_half_of_it() {
        let (_dir, disk, file_system) = file_system(Some(8 << 20));
        assert!(file_system.try_consume(100 * MB, Writer::Client), "unlimited before the first check");

        disk.set_space_left(Some(11 * MB));
        file_system.check_space();
        let headroom = 11 * MB - MB - 8 * MB;
        assert!(disk.root().join(RESERVE_FILE).exists(), "an eighth of the reserve is preallocated");

        file_system.check_space();
        assert!(file_system.try_consume(headroom - 1, Writer::Client));
        assert!(!file_system.try_consume(2, Writer::Client), "writes are counted between checks");
        assert!(file_system.try_consume(4 * MB, Writer::Coordinator));
        assert!(!file_system.try_consume(2, Writer::Coordinator));

        disk.set_space_left(Some(7 * MB));
        file_system.check_space();
        assert!(file_system.is_low() && !file_system.try_consume(0, Writer::Client));

        disk.set_space_left(Some(8 * MB + 10));
        file_system.check_space();
        assert!(file_system.is_low(), "still within the hysteresis margin");

        disk.set_space_left(Some(9 * MB));
        file_system.check_space();
        assert!(!file_system.is_low() && file_system.try_consume(100, Writer::Client));
    }

    #[test]
    fn a_rejection_counts_only_if_no_space_was_freed_since() {
        for (free, is_low) in [(10 * MB, true), (30 * MB, false)] {
            let (_dir, disk, file_system) = file_system(Some(8 << 20));
            disk.set_space_left(Some(10 * MB));
            file_system.check_space();
            assert!(!file_system.try_consume(3 * MB, Writer::Client));

            disk.set_space_left(Some(free));
            file_system.check_space();
            assert_eq!(file_system.is_low(), is_low);
        }
    }

    #[test]
    fn the_reserve_file_is_released_on_a_full_disk_and_reallocated_later() {
        let (dir, disk, file_system) = file_system(Some(8 << 20));
        let file_exists = || dir.path().join(RESERVE_FILE).exists();
        disk.set_space_left(Some(20 * MB));
        file_system.check_space();
        assert!(file_exists());

        disk.set_space_left(Some(2 * MB));
        file_system.check_space();
        assert!(file_exists() && file_system.is_low(), "essential writes still have space");

        disk.set_space_left(Some(MB - 1));
        file_system.check_space();
        assert!(!file_exists());

        disk.set_space_left(Some(8 * MB));
        file_system.check_space();
        assert!(!file_exists(), "not reallocated until the reserve is free");

        disk.set_space_left(Some(20 * MB));
        file_system.check_space();
        assert!(file_exists());

        let next = FileSystem::new(Arc::new(disk.clone()), dir.path(), Some(8 << 20));
        disk.set_space_left(Some(0));
        next.check_space_at_startup();
        assert!(!file_exists(), "a node that starts on a full disk has room to start");
    }

    #[test]
    fn the_default_reserve_is_five_percent_and_zero_disables_it() {
        let (_dir, disk, off) = file_system(Some(0));
        disk.set_space_left(Some(10));
        off.check_space();
        assert!(!off.is_low() && off.try_consume(10, Writer::Client));

        let (_dir, _disk, default) = file_system(None);
        default.check_space();
        let total = ottla_log::disk::StdDisk.space(default.dir.as_path()).expect("a file system").total;
        assert_eq!(default.reserve(), signed((total / 20).min(1 << 30)));
    }
}
