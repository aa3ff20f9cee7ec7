//! A log directory: its identity and health.
//!
//! `found` scans its contents at startup, `partition_dir` manages each partition's subdirectory, and
//! `checkpoints` holds Kafka's checkpoint files. `group_commit` flushes logs whose appends are being waited
//! for, and `write_back` flushes all others. `stall` detects a hung disk, and `write_queue` limits the
//! threads that wait for it. `handover` tracks the transfer of its partitions' leadership to other brokers,
//! which the broker requests by reporting the stall to the controller.

pub(super) mod checkpoints;
pub(super) mod found;
#[expect(clippy::disallowed_methods, reason = "times the syncs that it waits for")]
mod group_commit;
mod handover;
pub(super) mod partition_dir;
mod stall;
mod sync_costs;
mod watched_disk;
#[expect(clippy::disallowed_methods, reason = "runs on the blocking pool")]
mod write_back;
#[expect(clippy::disallowed_methods, reason = "waits only while other threads write")]
mod write_queue;

pub use checkpoints::Checkpoints;
pub use group_commit::flush_together;
pub use handover::{Handover, HandoverProgress, MetadataBarrier};
pub use stall::{DiskState, STALL_TICK, StallDetector};
pub use write_queue::WriteKind;
pub(super) use write_queue::acquire_unless;

#[cfg(test)]
pub(crate) use partition_dir::set_deterministic_names;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ottla_common::clock::{self, Millis};
use ottla_log::LogError;
use ottla_log::disk::{Disk, DiskTree};
use ottla_wire::Uuid;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::{error, info, warn};

use super::TopicPartition;
use crate::storage::FileSystem;
use group_commit::GroupCommit;
use write_back::WriteBack;
use write_queue::WriteQueue;

/// One entry of `log.dirs`. The first I/O error other than a full disk takes it offline until a restart.
#[derive(Debug)]
pub struct LogDirectory {
    path: PathBuf,
    id: Uuid,
    disk: Arc<dyn Disk>,
    file_system: Arc<FileSystem>,
    offline: AtomicBool,
    cordoned: AtomicBool,
    partition_count: AtomicUsize,
    load_progress: Mutex<LogLoadProgress>,
    failures: Arc<Notify>,
    /// Opened up front, because `syncfs` reports only the write errors since the open. `None` if the platform
    /// does not support it.
    syncfs_handle: Option<Arc<dyn DiskTree>>,
    group_commit: GroupCommit,
    write_back: WriteBack,
    write_queue: WriteQueue,
    stall_detector: Arc<StallDetector>,
    is_handover_pending: AtomicBool,
    is_handover_confirmed: AtomicBool,
    has_resigned: AtomicBool,
}

/// Progress of loading a directory's logs at startup.
#[derive(Clone, Copy, Debug)]
pub struct LogLoadProgress {
    /// Number of logs to open.
    pub found: usize,
    /// Number of logs that were opened or abandoned.
    pub opened: usize,
    /// When `opened` last increased, or when the node started if it is still 0.
    pub last_progress: Millis,
}

impl LogDirectory {
    /// Creates a healthy directory. `failures` is notified when it goes offline.
    pub fn new(
        path: PathBuf,
        id: Uuid,
        disk: Arc<dyn Disk>,
        file_system: Arc<FileSystem>,
        failures: Arc<Notify>,
    ) -> Arc<Self> {
        Arc::new(Self::build(path, id, disk, file_system, failures, false))
    }

    /// A directory that could not even be identified when the node started; its id is zero.
    pub fn failed(
        path: PathBuf,
        disk: Arc<dyn Disk>,
        file_system: Arc<FileSystem>,
        failures: Arc<Notify>,
    ) -> Arc<Self> {
        Arc::new(Self::build(path, Uuid::ZERO, disk, file_system, failures, true))
    }

    #[expect(clippy::disallowed_methods, reason = "the time is only used to report startup progress")]
    fn build(
        path: PathBuf,
        id: Uuid,
        disk: Arc<dyn Disk>,
        file_system: Arc<FileSystem>,
        failures: Arc<Notify>,
        offline: bool,
    ) -> Self {
        let (cordoned, partition_count, group_commit, write_back, write_queue, stall_detector) =
            Default::default();
        let disk: Arc<dyn Disk> = watched_disk::WatchedDisk::new(disk, &stall_detector);
        let syncfs_handle = disk.open_tree(&path).ok();
        let offline = offline.into();

        Self {
            path,
            id,
            disk,
            file_system,
            offline,
            cordoned,
            partition_count,
            load_progress: Mutex::new(LogLoadProgress {
                found: 0,
                opened: 0,
                last_progress: clock::monotonic(),
            }),
            failures,
            syncfs_handle,
            group_commit,
            write_back,
            write_queue,
            stall_detector,
            is_handover_pending: AtomicBool::new(false),
            is_handover_confirmed: AtomicBool::new(false),
            has_resigned: AtomicBool::new(false),
        }
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// `directory.id` in its `meta.properties`.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// The disk through which its files are accessed.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// A handle that syncs the whole file system at once, if the platform supports that.
    pub(in crate::partition) fn syncfs_handle(&self) -> Option<&dyn DiskTree> {
        self.syncfs_handle.as_deref()
    }

    /// The file system that contains the directory, which tracks free space.
    pub fn file_system(&self) -> &Arc<FileSystem> {
        &self.file_system
    }

    /// Whether new partitions avoid this directory while another is available (KIP-1066).
    pub fn is_cordoned(&self) -> bool {
        self.cordoned.load(Ordering::Acquire)
    }

    pub(in crate::partition) fn set_cordoned(&self, cordoned: bool) {
        if self.cordoned.swap(cordoned, Ordering::AcqRel) != cordoned {
            info!(directory = %self.path.display(), cordoned, "log directory cordon state changed");
        }
    }

    /// Number of partitions in it.
    pub fn partition_count(&self) -> usize {
        self.partition_count.load(Ordering::Relaxed)
    }

    /// The progress of log loading at startup.
    pub fn load_progress(&self) -> LogLoadProgress {
        *self.load_progress.lock()
    }

    /// Counts a log to open at startup.
    pub(in crate::partition) fn record_log_found(&self) {
        self.load_progress.lock().found += 1;
    }

    /// Counts a log that was opened or abandoned.
    #[expect(clippy::disallowed_methods, reason = "the time is only used to report startup progress")]
    pub(in crate::partition) fn record_log_opened(&self) {
        let mut progress = self.load_progress.lock();
        progress.opened += 1;
        progress.last_progress = clock::monotonic();
    }

    pub(in crate::partition) fn increment_partition_count(&self) {
        self.partition_count.fetch_add(1, Ordering::Relaxed);
    }

    pub(in crate::partition) fn decrement_partition_count(&self) {
        self.partition_count.fetch_sub(1, Ordering::Relaxed);
    }

    /// Makes the entries of the partition directories durable. A failure takes the directory offline.
    pub(in crate::partition) fn sync_entries(&self) {
        if let Err(error) = self.disk.sync_dir(&self.path) {
            self.take_offline(&format!("failed to sync {}: {error}", self.path.display()));
        }
    }

    /// Whether the directory has failed.
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    /// Tracks whether its disk completes writes.
    pub fn stall_detector(&self) -> &StallDetector {
        &self.stall_detector
    }

    /// Whether its disk is [`DiskState::Paused`] or worse.
    pub fn is_paused(&self) -> bool {
        self.stall_detector.state() >= DiskState::Paused
    }

    /// Whether its disk is [`DiskState::Stalled`].
    pub fn is_stalled(&self) -> bool {
        self.stall_detector.state() == DiskState::Stalled
    }

    /// Whether a leadership [`Handover`] is in progress, so that its partitions may have other leaders by
    /// now.
    pub fn is_handover_pending(&self) -> bool {
        self.is_stalled()
            || self.is_handover_pending.load(Ordering::Acquire)
            || self.has_resigned.load(Ordering::Acquire)
    }

    /// Marks the handover as permanently pending, after a controlled shutdown. With a stalled disk, this
    /// broker may never apply the metadata with the new leaders, and may complete blocked appends much later.
    pub fn resign(&self) {
        self.has_resigned.store(true, Ordering::Release);
    }

    /// Whether it is stalled, and the controller has confirmed that other in-sync replicas take over.
    pub fn is_handed_over(&self) -> bool {
        self.is_stalled() && self.is_handover_confirmed.load(Ordering::Acquire)
    }

    /// Records the controller's confirmation, which is valid until the disk recovers.
    pub fn confirm_handover(&self) {
        self.is_handover_confirmed.store(true, Ordering::Release);
    }

    /// Publishes the handover state. Returns true if the handover has just completed: the caller must then
    /// wake the requests that wait on this directory's partitions.
    pub fn set_handover(&self, handover: Handover) -> bool {
        if handover != Handover::Requested {
            self.is_handover_confirmed.store(false, Ordering::Release);
        }

        let is_pending = handover != Handover::Settled;
        self.is_handover_pending.swap(is_pending, Ordering::AcqRel) && !is_pending
    }

    /// Takes the directory offline, unless the error is a full disk, which is temporary.
    pub fn handle_log_error(&self, partition: &TopicPartition, error: &LogError) {
        if error.is_no_space() {
            warn!(%partition, %error, "disk full: a write to the partition's log failed. Free space or \
                expand the disk");
            return;
        }

        self.take_offline(&format!("{partition}: {error}"));
    }

    /// The path that clients see.
    pub fn absolute_path(&self) -> PathBuf {
        std::path::absolute(&self.path).unwrap_or_else(|_| self.path.clone())
    }

    /// Takes the directory offline. Its partitions reject all operations from now on.
    pub fn take_offline(&self, reason: &str) {
        if !self.offline.swap(true, Ordering::AcqRel) {
            error!(directory = %self.path.display(), reason, "log directory failed and is now offline; \
                 its replicas are unavailable on this broker (see \
                 docs/operations/disks.md#recover-from-a-failed-disk)");
            self.failures.notify_one();
        }
    }
}
