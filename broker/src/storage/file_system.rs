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

use ottla_log::disk::{Disk, OpenMode, Space};
use parking_lot::Mutex;
use tracing::{error, info, warn};

/// The emergency reserve file.
const LAST_BLOCKS: &str = ".ottla-reserve";
/// The default reserve is the file system's size divided by this.
const PART: u64 = 20;
const MOST: u64 = 1 << 30;
const HELD: u64 = 16 << 20;

/// The headroom while free space is unknown or the reserve is disabled.
const PLENTY: i64 = i64::MAX / 2;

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
    left: AtomicI64,
    available: AtomicI64,
    reserve: AtomicI64,
    low: AtomicBool,
    refused: AtomicBool,
    held: Mutex<Held>,
}

/// Whether [`RESERVE_FILE`] is allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Held {
    Unknown,
    Yes,
    No,
}

impl FileSystem {
    /// The file system of `dir`. All writes are allowed until the first space check.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, configured: Option<u64>) -> Arc<Self> {
        Arc::new(Self {
            device: disk.space(dir).map_or(0, |space| space.device),
            disk,
            dir: dir.to_owned(),
            configured,
            left: AtomicI64::new(PLENTY),
            available: AtomicI64::new(0),
            reserve: AtomicI64::new(0),
            low: AtomicBool::new(false),
            refused: AtomicBool::new(false),
            held: Mutex::new(Held::Unknown),
        })
    }

    /// Its device number, or 0 if that is unknown.
    pub fn device(&self) -> u64 {
        self.device
    }

    /// The file system of each of `dirs`, in order. Directories on the same device share an instance.
    pub fn below(disk: &Arc<dyn Disk>, dirs: &[PathBuf], configured: Option<u64>) -> Vec<Arc<Self>> {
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
    pub fn take(&self, bytes: usize, writer: Writer) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        if writer == Writer::Client && self.is_low() {
            return false;
        }

        let floor = match writer {
            Writer::Client => 0,
            Writer::Coordinator => -(self.reserve.load(Ordering::Relaxed) / 2),
        };
        let fits = |headroom: i64| headroom.checked_sub(bytes).filter(|after| *after >= floor);
        let is_allowed = self.left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_ok();
        if !is_allowed && writer == Writer::Client {
            self.refused.store(true, Ordering::Relaxed);
        }
        is_allowed
    }

    /// Whether `bytes` more would leave half of the reserve free. Does not account for them.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        let half = self.reserve() / 2;
        self.left.load(Ordering::Relaxed).saturating_sub(signed(bytes)) >= -half
    }

    /// Whether client writes are being rejected.
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Whether the file system is over 75% full, at which point retention holds are overridden. Blocks on
    /// disk I/O.
    pub fn is_mostly_full(&self) -> bool {
        self.space().is_ok_and(Space::is_mostly_full)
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
    pub fn look_at_start(&self) {
        match self.space() {
            Ok(space) => self.let_go_if_full(space),
            Err(error) => {
                warn!(
                    directory = %self.dir.display(), %error,
                    "failed to query free disk space; continuing, and checking again later"
                );
            }
        }
    }

    /// Refreshes the free space. Blocks, so it must not run on an async task.
    pub fn look(&self) {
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
            if reserve == 0 { PLENTY } else { signed(space.available).saturating_sub(signed(reserve)) };
        let before = self.available.swap(signed(space.available), Ordering::Relaxed);
        self.reserve.store(signed(reserve), Ordering::Relaxed);
        self.left.store(headroom, Ordering::Relaxed);

        // A rejection is outdated if space has been freed since.
        let has_grown = signed(space.available).saturating_sub(before) > signed(reserve / 16);
        let has_rejected = self.refused.swap(false, Ordering::Relaxed) && !has_grown;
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

        self.let_go_if_full(space);
        if !low && space.available > reserve.saturating_add(held(reserve)) {
            self.hold(held(reserve));
        }
    }

    fn space(&self) -> io::Result<Space> {
        self.disk.space(&self.dir)
    }

    /// A file system that does not report its size has no reserve by default.
    fn reserve_of(&self, space: Space) -> u64 {
        self.configured.unwrap_or_else(|| (space.total / PART).min(MOST))
    }

    /// Deletes the emergency reserve file if the disk is full, so that essential writes succeed.
    fn let_go_if_full(&self, space: Space) {
        let path = self.dir.join(LAST_BLOCKS);
        let mut state = self.held.lock();
        let reserve = self.reserve_of(space);
        let full = space.available < held(reserve) || reserve == 0;
        if !full || *state == Held::No {
            return;
        }

        let existed = self.disk.len(&path).map(|len| len.is_some());
        match existed.and_then(|existed| self.disk.remove_file(&path).map(|()| existed)) {
            Ok(existed) => {
                *state = Held::No;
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

    fn hold(&self, bytes: u64) {
        let mut state = self.held.lock();
        if *state == Held::Yes || bytes == 0 {
            return;
        }

        let path = self.dir.join(LAST_BLOCKS);
        let file = self.disk.open(&path, OpenMode::Create);
        match file.and_then(|file| file.reserve(bytes)) {
            Ok(()) => *state = Held::Yes,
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
fn held(reserve: u64) -> u64 {
    (reserve / 8).min(HELD)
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
        assert!(file_system.take(100 * MB, Writer::Client), "unlimited before the first check");

        disk.set_space_left(Some(11 * MB));
        file_system.look();
        let headroom = 11 * MB - MB - 8 * MB;
        assert!(disk.root().join(LAST_BLOCKS).exists(), "an eighth of the reserve is preallocated");

        file_system.look();
        assert!(file_system.take(headroom - 1, Writer::Client));
        assert!(!file_system.take(2, Writer::Client), "writes are counted between checks");
        assert!(file_system.take(4 * MB, Writer::Coordinator));
        assert!(!file_system.take(2, Writer::Coordinator));

        disk.set_space_left(Some(7 * MB));
        file_system.look();
        assert!(file_system.is_low() && !file_system.take(0, Writer::Client));

        disk.set_space_left(Some(8 * MB + 10));
        file_system.look();
        assert!(file_system.is_low(), "still within the hysteresis margin");

        disk.set_space_left(Some(9 * MB));
        file_system.look();
        assert!(!file_system.is_low() && file_system.take(100, Writer::Client));
    }

    #[test]
    fn a_rejection_counts_only_if_no_space_was_freed_since() {
        for (free, is_low) in [(10 * MB, true), (30 * MB, false)] {
            let (_dir, disk, file_system) = file_system(Some(8 << 20));
            disk.set_space_left(Some(10 * MB));
            file_system.look();
            assert!(!file_system.take(3 * MB, Writer::Client));

            disk.set_space_left(Some(free));
            file_system.look();
            assert_eq!(file_system.is_low(), is_low);
        }
    }

    #[test]
    fn the_reserve_file_is_released_on_a_full_disk_and_reallocated_later() {
        let (dir, disk, file_system) = file_system(Some(8 << 20));
        let file_exists = || dir.path().join(LAST_BLOCKS).exists();
        disk.set_space_left(Some(20 * MB));
        file_system.look();
        assert!(file_exists());

        disk.set_space_left(Some(2 * MB));
        file_system.look();
        assert!(file_exists() && file_system.is_low(), "essential writes still have space");

        disk.set_space_left(Some(MB - 1));
        file_system.look();
        assert!(!file_exists());

        disk.set_space_left(Some(8 * MB));
        file_system.look();
        assert!(!file_exists(), "not reallocated until the reserve is free");

        disk.set_space_left(Some(20 * MB));
        file_system.look();
        assert!(file_exists());

        let next = FileSystem::new(Arc::new(disk.clone()), dir.path(), Some(8 << 20));
        disk.set_space_left(Some(0));
        next.look_at_start();
        assert!(!file_exists(), "a node that starts on a full disk has room to start");
    }

    #[test]
    fn the_default_reserve_is_five_percent_and_zero_disables_it() {
        let (_dir, disk, off) = file_system(Some(0));
        disk.set_space_left(Some(10));
        off.look();
        assert!(!off.is_low() && off.take(10, Writer::Client));

        let (_dir, _disk, default) = file_system(None);
        default.look();
        let total = ottla_log::disk::StdDisk.space(default.dir.as_path()).expect("a file system").total;
        assert_eq!(default.reserve(), signed((total / 20).min(1 << 30)));
    }
}
