//! Moves replicas between this node's log directories (KIP-113, KIP-858).
//!
//! A move fills a *copy* (Kafka's future replica, `<topic>-<partition>.<32 hex digits>-future`) in the target
//! directory while the *original* keeps serving. `progress` chooses the next step, `copy` fills the copy,
//! `swap` replaces the original, and `restart` resumes moves at startup. A `BackgroundTask` runs the steps:
//!
//! 1. *Align*: truncate the copy to its common prefix with the original, by leader epoch. This is repeated
//!    whenever the original is truncated. The copy's checkpoints are lowered on disk before the next append.
//! 2. *Copy*: append up to 1 MiB of unchanged batches, within
//!    `replica.alter.log.dirs.io.max.bytes.per.second`, and follow the log start offset. A full disk pauses
//!    the move.
//! 3. *Assign*: once the copy has caught up, report the new directory to the controller
//!    ([`ReplicaManager::unreported_dir_assignments`], AssignReplicasToDirs). Copying continues until the
//!    metadata confirms it.
//! 4. *Swap*: flush the copy. Then block flushes and appends, copy the last batches, and flush again if less
//!    of the copy than of the original is on disk. Durably rename the original for deletion, give the copy
//!    the partition's name, and continue with the copy. The copy's new name becomes durable soon afterward.
//!
//! Reads are never blocked, and appends wait only for the swap. The partition keeps its high watermark,
//! waiters and role, so waiting requests are unaffected. Producer state and epochs that no batch records are
//! handed over in memory.
//!
//! **After a crash** there is always one usable log: the original, or, between the two renames, the copy that
//! the metadata names. At startup the broker:
//!
//! - resumes the move if it finds both logs;
//! - promotes the copy if there is no original and all directories are readable, including the one that the
//!   metadata names. An unreadable directory may hold the original with newer records, so the partition then
//!   stays offline;
//! - uses the log in the directory that the metadata names if two logs have the partition's name. Apache
//!   Kafka can leave two.
//!
//! **Cancellation.** A move ends and its copy is deleted if another target or the original's directory is
//! requested, or if the partition is deleted. If the target directory fails, the move is dropped until the
//! next startup. If the original's directory fails, the move stalls, and the broker reports the partition's
//! actual directory to the controller. The original is not compacted during a move: the swap waits for a
//! running compaction to finish.

mod begin_and_end;
mod copy;
mod error;
mod metrics;
mod progress;
mod restart;
mod swap;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use ottla_common::clock::Millis;
use ottla_log::{Log, Offset};
use ottla_quorum::image::MetadataImage;
use ottla_wire::Uuid;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::info;

use crate::partition::{LogDirectory, Partition, TopicPartition};
use progress::MoveProgress;

pub use error::MoveError;
pub use metrics::MoveMetrics;
pub(super) use restart::{ResumableCopy, take_current_log, take_resumable_copy};

/// A future replica, as reported by DescribeLogDirs.
#[derive(Debug)]
pub struct FutureReplica {
    /// The partition that moves.
    pub partition: Arc<Partition>,
    /// The target log directory.
    pub directory: Arc<LogDirectory>,
    /// The copy's size in bytes.
    pub size: u64,
    /// The copy's log end offset.
    pub end: Offset,
}

/// The running moves, and the preferred directories of partitions that this broker does not host yet.
#[derive(Debug, Default)]
pub(super) struct Moves {
    all: Mutex<BTreeMap<TopicPartition, Arc<Move>>>,
    preferred: Mutex<HashMap<TopicPartition, Arc<LogDirectory>>>,
    /// Partitions whose copy was found at startup and left untouched.
    preserved: HashSet<TopicPartition>,
    /// Serializes requests to start or cancel moves.
    request_lock: Mutex<()>,
    /// Signals that a move may be able to make progress.
    pub(super) changed: watch::Sender<()>,
    /// Signals that directory assignments need reporting to the controller.
    pub(super) assignments_changed: Notify,
    counts: metrics::MoveCounters,
}

/// One running move.
#[derive(Debug)]
pub(super) struct Move {
    partition: Arc<Partition>,
    target: Arc<LogDirectory>,
    /// The original's cleaner offset before the first batch was copied. No cleaning begins during a move.
    initial_cleaner_offset: Option<Offset>,
    /// Whether the metadata assigns the partition to the target.
    is_confirmed: AtomicBool,
    /// Whether the target should be reported to the controller.
    is_requested: AtomicBool,
    /// The original cannot be copied.
    failed: AtomicBool,
    /// The target is full.
    is_waiting_for_space: AtomicBool,
    /// Whether a worker is running a step.
    is_claimed: AtomicBool,
    /// In ms of the monotonic clock.
    backoff_until: AtomicI64,
    metrics: CopyMetrics,
    state: Mutex<MoveState>,
}

/// The offsets and size of the copy after the last step.
#[derive(Debug, Default)]
struct CopyMetrics {
    end: AtomicI64,
    size: AtomicU64,
    recovery_point: AtomicI64,
}

#[derive(Debug)]
struct MoveState {
    /// Taken out when the move is over.
    copy: Option<Log>,
    progress: MoveProgress,
    /// The copy's last truncation has not been checkpointed yet.
    needs_checkpoint: bool,
}

impl Move {
    fn new(
        partition: Arc<Partition>,
        target: Arc<LogDirectory>,
        copy: Log,
        initial_cleaner_offset: Option<Offset>,
        is_confirmed: bool,
    ) -> Arc<Self> {
        let metrics = CopyMetrics::default();
        metrics.update(&copy);

        Arc::new(Self {
            partition,
            target,
            initial_cleaner_offset,
            is_confirmed: is_confirmed.into(),
            is_requested: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            is_waiting_for_space: AtomicBool::new(false),
            is_claimed: AtomicBool::new(false),
            backoff_until: AtomicI64::new(i64::MIN),
            metrics,
            state: Mutex::new(MoveState {
                copy: Some(copy),
                progress: MoveProgress::default(),
                needs_checkpoint: false,
            }),
        })
    }

    /// The recovery point to checkpoint for the copy.
    pub(super) fn recovery_point(&self) -> Offset {
        Offset(self.metrics.recovery_point.load(Ordering::Acquire))
    }

    /// The partition's high watermark, capped at the copy's end offset.
    pub(super) fn high_watermark(&self) -> Offset {
        self.partition.high_watermark().min(Offset(self.metrics.end.load(Ordering::Acquire)))
    }

    pub(super) fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    pub(super) fn target(&self) -> &Arc<LogDirectory> {
        &self.target
    }

    /// Detaches the copy, which stops all further steps.
    pub(super) fn take_copy(&self) -> Option<Log> {
        self.state.lock().copy.take()
    }

    /// Whether neither directory has failed.
    fn are_dirs_online(&self) -> bool {
        !self.target.is_offline() && !self.partition.directory().is_offline()
    }
}

impl CopyMetrics {
    fn update(&self, copy: &Log) {
        self.end.store(copy.end_offset().0, Ordering::Release);
        self.size.store(copy.size(), Ordering::Release);
        self.recovery_point.store(copy.recovery_checkpoint().0, Ordering::Release);
    }
}

impl Moves {
    /// Creates an empty registry. `preserved` lists the partitions whose copies were left untouched at
    /// startup.
    pub(super) fn with_preserved(preserved: HashSet<TopicPartition>) -> Self {
        Self { preserved, ..Self::default() }
    }

    /// Whether startup left a copy of the partition untouched, because the original may be in an unreadable
    /// directory.
    pub(super) fn has_preserved_copy(&self, name: &TopicPartition) -> bool {
        self.preserved.contains(name)
    }

    /// All moves, ordered by partition name.
    pub(super) fn all(&self) -> Vec<Arc<Move>> {
        self.all.lock().values().cloned().collect()
    }

    /// Claims the first move that is neither claimed nor backing off. If there is none, returns the time at
    /// which the earliest backoff ends.
    pub(super) fn claim_next(&self, now: Millis) -> Result<Arc<Move>, Option<Millis>> {
        let mut soonest: Option<Millis> = None;
        for moving in self.all.lock().values() {
            let until = Millis(moving.backoff_until.load(Ordering::Acquire));
            if until > now {
                soonest = Some(soonest.map_or(until, |soonest| soonest.min(until)));
            } else if !moving.is_claimed.swap(true, Ordering::AcqRel) {
                return Ok(Arc::clone(moving));
            }
        }
        Err(soonest)
    }

    pub(super) fn get(&self, name: &TopicPartition) -> Option<Arc<Move>> {
        self.all.lock().get(name).cloned()
    }

    /// The directory to report to the controller, for a partition that the metadata has in `assigned`.
    pub(super) fn directory_to_report(&self, partition: &Partition, assigned: Uuid) -> Uuid {
        let target = self.get(partition.name()).filter(|moving| {
            let accepted = moving.target.id() == assigned;
            moving.are_dirs_online() && (accepted || moving.is_requested.load(Ordering::Acquire))
        });
        target.map_or_else(|| partition.directory().id(), |moving| moving.target.id())
    }

    /// Removes and returns the partition's preferred directory, if it has one that is online.
    pub(super) fn take_preferred(&self, name: &TopicPartition) -> Option<Arc<LogDirectory>> {
        let mut preferred = self.preferred.lock();
        if preferred.is_empty() {
            return None;
        }
        preferred.remove(name).filter(|directory| !directory.is_offline())
    }

    /// Applies the directory assignments of a new metadata image.
    pub(super) fn apply_assignments(&self, image: &MetadataImage, node_id: i32) {
        let all = self.all();
        for moving in &all {
            let is_confirmed = is_assigned_to(image, node_id, &moving.partition, &moving.target);
            if moving.is_confirmed.swap(is_confirmed, Ordering::AcqRel) != is_confirmed {
                moving.backoff_until.store(i64::MIN, Ordering::Release);
            }
        }

        if !all.is_empty() {
            self.wake();
        }
    }

    /// Resumes a move that was found at startup.
    pub(super) fn resume(
        &self,
        image: &MetadataImage,
        node_id: i32,
        partition: &Arc<Partition>,
        (target, copy): (Arc<LogDirectory>, Box<Log>),
    ) {
        info!(partition = %partition.name(), to = %target.path().display(), "resumed log directory move");
        let is_confirmed = is_assigned_to(image, node_id, partition, &target);
        target.increment_partition_count();
        partition.pause_cleaning(true);

        // The original's cleaner offset from the start of the move is no longer known.
        let moving = Move::new(Arc::clone(partition), target, *copy, None, is_confirmed);
        // The last run may have ended between a truncation of the copy and its checkpoint.
        moving.state.lock().needs_checkpoint = true;
        self.all.lock().insert(partition.name().clone(), moving);
    }

    fn wake(&self) {
        self.changed.send_replace(());
    }
}

/// Whether the metadata assigns the partition to `target`, or does not track its directory.
fn is_assigned_to(image: &MetadataImage, node_id: i32, partition: &Partition, target: &LogDirectory) -> bool {
    let name = partition.name();
    let state = image.partition(&name.topic, name.partition);
    state.is_some_and(|state| state.directory_of(node_id).is_none_or(|assigned| assigned == target.id()))
}
