//! One partition replica on this broker, either leader or follower.
//!
//! Each submodule implements one aspect of [`Partition`]:
//! - `stored_log` keeps the log under a lock, and `bounds` keeps its offsets in atomics for lock-free reads.
//! - `leadership` tracks the current leader. `leading` and `following` implement the two roles, and the
//!   [`Replicas`] state machine tracks a leader's followers.
//! - `pending_truncation` and `flushing` keep the files on disk consistent.
//! - `commit` and `waiters` wake waiting requests.
//! - `transactions` and `guards` verify the batches that begin or end a transaction.
//!
//! Lock order: the flush lock, the log, its published view, the role.

mod appending;
mod backup;
mod bounds;
mod cleaning;
mod commit;
mod flushing;
mod follower;
mod following;
mod gaps;
mod guards;
mod leadership;
mod leading;
mod metadata_update;
mod not_leader_rejections;
mod pending_truncation;
mod reading;
mod rejected_batches;
mod replicas;
mod role;
mod slow_writes;
mod stored_log;
mod tiering;
mod traffic;
mod transactions;
mod uncommitted_bytes;
mod unverified_gaps;
mod waiters;

pub use appending::{AppendMode, RequiredAcks, Verification};
pub use follower::LastFetchTime;
pub use following::{FollowError, FollowerPosition, LeaderBounds};
pub use leadership::{Leadership, Throttled};
pub use leading::ReadableReplica;
pub use not_leader_rejections::{NotLeaderRejections, ProducerSequence, RequestedTopic};
pub use reading::{Isolation, LogRead, PartitionReader};
pub use replicas::{FollowerError, FollowerFetch, LeaderEnd, NO_BROKER_EPOCH, Replicas};
pub use tiering::{MAX_REMOTE_BYTES, RemoteFetch, RemoteSlice, RemoteTier};
pub use waiters::{ChangeFeed, Subscription, Waiter, WakeupCount};

pub(super) use flushing::FlushGuard;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ottla_common::clock::Millis;
use ottla_log::{Log, LogError, LogView, Offset, PendingPurge};
use ottla_wire::Uuid;
use parking_lot::Mutex;

use super::due::{PeriodicTask, QueuedFlags};
use super::{BrokerContext, LogDirectory, TopicPartition};
use bounds::{Bounds, LsoChange};
use cleaning::CleaningGate;
use commit::CommitWatch;
use flushing::FlushState;
use gaps::MarkerGapDetector;
use guards::VerificationGuards;
use leadership::LeadershipState;
use metadata_update::PendingUpdate;
use pending_truncation::PendingTruncation;
use rejected_batches::RejectedBatches;
use role::Role;
use slow_writes::SlowWrites;
use stored_log::StoredLog;
use tiering::TierLink;
use waiters::{Waiters, WakeUp};

/// One partition's log and replication state.
#[derive(Debug)]
pub struct Partition {
    name: TopicPartition,
    topic_id: Uuid,
    context: Arc<BrokerContext>,
    log: StoredLog,
    bounds: Bounds,
    /// The log end offset when the log was opened.
    recovered_end: Offset,
    leadership_state: LeadershipState,
    role: Mutex<Role>,
    pending_truncation: PendingTruncation,
    flushing: FlushState,
    cleaning: CleaningGate,
    commits: CommitWatch,
    waiters: Waiters,
    tier: TierLink,
    rejected_batches: Mutex<RejectedBatches>,
    guards: Mutex<VerificationGuards>,
    marker_gaps: Mutex<MarkerGapDetector>,
    pub(super) queued_tasks: QueuedFlags,
    failed_reads: AtomicU64,
    traffic: traffic::LeaderTraffic,
    slow_writes: SlowWrites,
    /// Held from a fetcher's check of the log's end until its truncation ends.
    truncating: Mutex<()>,
    pending_update: Mutex<Option<Box<PendingUpdate>>>,
}

impl Partition {
    /// Creates a partition from an open log. The high watermark starts at `checkpointed`, clamped to the
    /// log's range. A leader's epoch starts at the log end offset.
    pub fn new(
        name: TopicPartition,
        topic_id: Uuid,
        directory: Arc<LogDirectory>,
        context: Arc<BrokerContext>,
        mut log: Log,
        leadership: Leadership,
        checkpointed: Offset,
    ) -> Arc<Self> {
        let bounds =
            Bounds::new(log.start_offset(), log.end_offset(), checkpointed.max(log.local_start_offset()));
        let leadership_state = LeadershipState::new(leadership.clone());
        let lost_segments = log.take_lost_segments();

        let partition = Arc::new_cyclic(|partition| Self {
            queued_tasks: QueuedFlags::new(partition),
            name,
            topic_id,
            context,
            recovered_end: log.end_offset(),
            slow_writes: SlowWrites::default(),
            truncating: Mutex::default(),
            pending_update: Mutex::default(),
            log: StoredLog::new(log, directory),
            commits: CommitWatch::new(bounds.high_watermark(), leadership_state.epochs_led()),
            bounds,
            leadership_state,
            role: Mutex::default(),
            pending_truncation: PendingTruncation::default(),
            flushing: FlushState::default(),
            cleaning: CleaningGate::default(),
            waiters: Waiters::default(),
            tier: TierLink::default(),
            rejected_batches: Mutex::default(),
            guards: Mutex::default(),
            failed_reads: AtomicU64::new(0),
            traffic: traffic::LeaderTraffic::default(),
            marker_gaps: Mutex::default(),
        });

        partition.with_log(|log| partition.apply_leadership(log, leadership));
        for lost in lost_segments {
            partition.report_corruption(&lost);
        }
        partition
    }

    /// Topic and index.
    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    /// The topic ID, which changes if the topic is deleted and recreated.
    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// The log directory that stores the partition.
    pub fn directory(&self) -> Arc<LogDirectory> {
        arc_swap::Guard::into_inner(self.log.directory())
    }

    /// The device number of its file system.
    pub fn device(&self) -> u64 {
        self.log.directory().file_system().device()
    }

    /// Whether its directory's disk completes no writes at the moment.
    pub fn is_disk_paused(&self) -> bool {
        self.log.directory().is_paused()
    }

    /// Whether the partition is stored in `directory`.
    pub fn is_stored_in(&self, directory: &LogDirectory) -> bool {
        std::ptr::eq(&raw const **self.log.directory(), directory)
    }

    /// The state shared by all partitions of the broker.
    pub fn context(&self) -> &Arc<BrokerContext> {
        &self.context
    }

    /// The current leader, ISR and replicas.
    pub fn leadership(&self) -> Arc<Leadership> {
        arc_swap::Guard::into_inner(self.leadership_state.leadership())
    }

    /// Consumers see nothing at or above it.
    pub fn high_watermark(&self) -> Offset {
        self.bounds.high_watermark()
    }

    /// `read_committed` consumers see nothing at or above it.
    pub fn last_stable_offset(&self) -> Offset {
        self.inspect(|log| self.bounds.read_limits(log).last_stable_offset).unwrap_or(Offset::ZERO)
    }

    /// The first offset in the log.
    pub fn log_start_offset(&self) -> Offset {
        self.bounds.log_start()
    }

    /// The offset of the next record.
    pub fn log_end_offset(&self) -> Offset {
        self.bounds.log_end()
    }

    /// The lowest log start offset of all live replicas, if known.
    pub fn low_watermark(&self) -> Option<Offset> {
        if self.leadership_state.leadership().is_sole_replica() {
            return Some(self.log_start_offset());
        }
        self.bounds.low_watermark()
    }

    /// Bytes of all segments; 0 when closed.
    pub fn size(&self) -> u64 {
        self.inspect(LogView::size).unwrap_or(0)
    }

    /// The temporary disk space that compaction needs: one segment.
    pub fn cleaning_bytes(&self) -> u64 {
        self.inspect(|log| log.size().min(u64::from(log.config().segment_bytes))).unwrap_or(0)
    }

    /// Number of segments; 0 when closed.
    pub fn segment_count(&self) -> usize {
        self.inspect(LogView::segment_count).unwrap_or(0)
    }

    /// Runs `inspect`, which must not do I/O, on the published view; `None` when the partition is closed.
    pub(super) fn inspect<R>(&self, inspect: impl FnOnce(&LogView) -> R) -> Option<R> {
        self.log.inspect(inspect)
    }

    /// Runs `work` under the log's write lock, then publishes the log's state. Returns `None` if the
    /// partition is closed.
    pub(super) fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R> {
        let mut guard = self.log.write();
        let log = guard.as_mut()?;
        let result = work(log);
        self.publish_log_state(log, 0);
        Some(result)
    }

    /// Runs `read` under the log's read lock. Returns `None` if the partition is closed.
    pub(super) fn read_log<R>(&self, read: impl FnOnce(&Log) -> R) -> Option<R> {
        self.log.read_with(read)
    }

    /// Removes the files whose deletion delay has passed, without blocking appends or reads.
    pub(super) fn purge_files(&self, now: Millis) -> Result<(), LogError> {
        self.with_log(|log| log.prepare_purge(now.0)).map_or(Ok(()), PendingPurge::run)
    }

    /// Replaces the log with `copy`, which is stored in `target`, if `prepare` returns true. `prepare` gets
    /// the copy and the original while appends and flushes are blocked. Returns the unused log: the original
    /// after a swap, otherwise the copy.
    pub(super) fn swap_log<E>(
        &self,
        mut copy: Log,
        target: &Arc<LogDirectory>,
        prepare: impl FnOnce(&mut Log, &mut Log) -> Result<bool, E>,
    ) -> (Log, Result<bool, E>) {
        let _no_flush = self.flushing.lock();
        let mut guard = self.log.write();
        let Some(original) = guard.as_mut() else { return (copy, Ok(false)) };

        let prepared = prepare(&mut copy, original);
        if !matches!(prepared, Ok(true)) {
            self.publish_log_state(original, 0);
            return (copy, prepared);
        }

        // The view changes first, so that the target's checkpoints never get the original's offsets.
        self.log.publish(&copy, || ());
        let replaced = self.log.replace(original, copy, target);
        self.publish_log_state(original, 0);
        drop(guard);

        self.waiters.notify_all(WakeUp::Changed);
        (replaced, prepared)
    }

    /// Ends the leadership permanently and wakes waiting requests, without waiting for the log's lock.
    pub(super) fn stop_serving(&self) {
        self.pending_update.lock().take();
        self.leadership_state.end();
        self.notify_changed();
    }

    /// Detaches and returns the log. All later requests get NOT_LEADER_OR_FOLLOWER.
    pub(super) fn close(&self) -> Option<Log> {
        let log = self.log.close();
        self.leadership_state.end();
        *self.role.lock() = Role::SoleReplica;
        self.notify_changed();
        log
    }

    /// Wakes all waiters after a leadership change, a change in the directory's health, or a deletion.
    pub fn notify_changed(&self) {
        self.tier.wake();
        self.publish_commit_state();
        self.wake_fetches();
    }

    /// Makes all waiting fetches read again.
    pub(super) fn wake_fetches(&self) {
        self.waiters.notify_all(WakeUp::Changed);
    }

    /// Publishes the log's current state to readers, after `appended` bytes were added.
    fn publish_log_state(&self, log: &Log, appended: usize) {
        self.log.publish(log, || self.update_bounds(log, appended));
    }

    /// Copies the log's offsets to `bounds`, after `appended` bytes were added. With a single replica, the
    /// high watermark follows the log end, unless the ISR is too small.
    fn update_bounds(&self, log: &Log, appended: usize) {
        let leadership = self.leadership_state.leadership();
        self.bounds.set_transactions(log.first_open_txn_offset(), log.last_marker());
        if log.start_offset() != self.log_start_offset() || log.end_offset() < self.log_end_offset() {
            // Sessions see the new offsets, because their reads wait until the view is published.
            self.waiters.notify_all_sessions();
        }

        if log.has_files_to_purge() {
            self.mark_due(PeriodicTask::Purge);
        }
        if log.wants_resume_point() {
            self.mark_due(PeriodicTask::ResumePoint);
        }

        self.update_tier(log);
        self.bounds.set_log(log.start_offset(), log.end_offset());

        let end = leadership.acked_end(log);
        if !leadership.is_sole_replica() || !leadership.is_leader {
            self.bounds.set_acked_end(end);
            self.advance_replicated(log, appended);
            return;
        }

        if leadership.isr.len() < leadership.effective_min_isr() {
            return;
        }

        let before = self.high_watermark();
        if self.bounds.raise_high_watermark(end.max(log.start_offset())) {
            self.publish_commit_state();
            // After a flush, `appended` is 0, because the size of the newly committed records is unknown
            // here.
            self.notify_consumers(before, appended);
        }
    }

    /// Wakes consumers after the high watermark rose from `before` by `bytes`. 0 means an unknown size.
    fn notify_consumers(&self, before: Offset, bytes: usize) {
        let wakeup = if bytes > 0 { WakeUp::Bytes(bytes) } else { WakeUp::Changed };
        self.waiters.uncommitted.notify(wakeup);
        match self.bounds.lso_change_since(before) {
            LsoChange::Follows => self.waiters.committed.notify(wakeup),
            LsoChange::MayJump => self.waiters.committed.notify(WakeUp::Changed),
            LsoChange::Blocked => self.waiters.committed.notify_sessions(),
        }
    }

    /// Takes the directory offline, unless the error is a full disk, which is temporary.
    pub(super) fn handle_log_error(&self, error: &LogError) {
        self.log.directory().handle_log_error(&self.name, error);
    }
}
