//! State shared by all partitions of a broker: its ID, cluster metadata, the ISR proposal queue and the
//! clock.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_common::clock::{self, Millis};
use ottla_log::TimestampMs;
use ottla_quorum::image::ClusterImage;
use parking_lot::Mutex;

use super::NotLeaderRejections;
use super::due::DueWork;
use super::proposals::{IsrChanges, IsrProposals};
use crate::blocking;
use crate::quota::ReplicationQuotas;

/// Bytes copied per step when a log moves to another directory.
pub(super) const COPY_CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of threads that sync logs individually in one group commit round.
const SYNC_THREADS: usize = 8;

/// Broker-wide state and services available to each partition.
pub struct BrokerContext {
    /// This broker's id.
    pub node_id: i32,
    /// `replica.lag.time.max.ms`: a replica that has not caught up for this long is out of sync.
    pub max_lag_ms: i64,
    /// Throttles for replicas that are catching up.
    pub quotas: ReplicationQuotas,
    /// ISR changes waiting to be sent to the controller.
    pub proposals: IsrProposals,
    /// Counters for the outcomes of ISR proposals.
    pub isr_changes: IsrChanges,
    /// Batches that their producers must resend before any later ones.
    pub not_leader_rejections: Mutex<NotLeaderRejections>,
    /// Set when all brokers stop together, so that the backup's last point has every record.
    pub refuses_writes: AtomicBool,
    pub(super) due_work: DueWork,
    cluster: ArcSwap<ClusterImage>,
    /// Bytes copied per step when a log moves to another directory.
    pub(super) copy_chunk_bytes: usize,
    /// Whether logs are opened and flushed by the caller's thread alone.
    pub(super) is_single_threaded: bool,
    pub(super) has_several_disks: bool,
    /// Whether consumers read from followers (KIP-392), which must then learn the high watermark at once.
    pub(super) has_follower_fetching: bool,
    clock: Box<dyn Fn() -> Millis + Send + Sync>,
    background: Box<dyn Fn(BlockingWork) + Send + Sync>,
}

/// A task that may block on disk I/O.
pub type BlockingWork = Box<dyn FnOnce() + Send>;

impl fmt::Debug for BrokerContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerContext").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

impl BrokerContext {
    /// Creates a context with the system clock and no replication quotas.
    pub fn new(node_id: i32, max_lag_ms: i64, cluster: Arc<ClusterImage>) -> Self {
        Self {
            node_id,
            max_lag_ms,
            quotas: ReplicationQuotas::unlimited(),
            proposals: IsrProposals::default(),
            isr_changes: IsrChanges::default(),
            not_leader_rejections: Mutex::default(),
            refuses_writes: AtomicBool::new(false),
            due_work: DueWork::default(),
            cluster: ArcSwap::new(cluster),
            copy_chunk_bytes: COPY_CHUNK_BYTES,
            is_single_threaded: false,
            has_several_disks: false,
            has_follower_fetching: false,
            clock: Box::new(clock::monotonic),
            background: Box::new(spawn_on_blocking_pool),
        }
    }

    /// Sets the replication quotas.
    #[must_use]
    pub fn with_replication_quotas(self, quotas: ReplicationQuotas) -> Self {
        Self { quotas, ..self }
    }

    /// Replaces the clock.
    #[must_use]
    pub fn with_clock(self, clock: impl Fn() -> Millis + Send + Sync + 'static) -> Self {
        Self { clock: Box::new(clock), ..self }
    }

    /// Opens and flushes logs on the calling thread only, and copies them in chunks of the given size.
    #[cfg(test)]
    pub(crate) fn single_threaded(self, copy_chunk_bytes: usize) -> Self {
        Self { copy_chunk_bytes, is_single_threaded: true, ..self }
    }

    /// Maximum number of threads that sync logs individually.
    pub(super) fn syncing_threads(&self) -> usize {
        if self.is_single_threaded { 1 } else { SYNC_THREADS }
    }

    /// Replaces the executor for blocking disk I/O.
    #[must_use]
    pub fn with_background(self, background: impl Fn(BlockingWork) + Send + Sync + 'static) -> Self {
        Self { background: Box::new(background), ..self }
    }

    /// Runs blocking disk I/O in the background.
    pub(super) fn spawn(&self, work: impl FnOnce() + Send + 'static) {
        (self.background)(Box::new(work));
    }

    /// Whether the log directories are on more than one file system.
    pub fn has_several_disks(&self) -> bool {
        self.has_several_disks
    }

    /// Runs appends on the calling task without blocking other tasks if the disk stalls.
    pub fn run_appends<R>(&self, appends: impl FnOnce() -> R) -> R {
        // A blocked Tokio worker also blocks the task in its LIFO slot, which may serve another disk.
        if self.has_several_disks { blocking::in_place(appends) } else { blocking::short_write(appends) }
    }

    /// Like [`Self::run_appends`], for a task that may have just responded to a client. That client's
    /// connection is not blocked either.
    pub fn run_coordinator_appends<R>(&self, appends: impl FnOnce() -> R) -> R {
        if !self.has_several_disks {
            blocking::release_woken_task();
        }
        self.run_appends(appends)
    }

    /// How long a write may take before its directory's replicas leave their ISRs. By default, the new
    /// leaders are elected before the clients' blocked requests time out.
    pub fn stall_timeout(&self) -> Duration {
        Duration::from_millis(self.max_lag_ms.unsigned_abs() / 2).max(Duration::from_secs(5))
    }

    /// The broker registrations in the current metadata.
    pub fn cluster(&self) -> arc_swap::Guard<Arc<ClusterImage>> {
        self.cluster.load()
    }

    /// Applies newer metadata. Returns whether the broker registrations changed.
    pub fn set_cluster(&self, cluster: &Arc<ClusterImage>) -> bool {
        let old = self.cluster.swap(Arc::clone(cluster));
        !Arc::ptr_eq(&old, cluster)
    }

    /// How often a fetch session reads some of its idle partitions, in ms.
    pub fn recheck_interval_ms(&self) -> i64 {
        (self.max_lag_ms / 6).min(5_000)
    }

    /// The current monotonic time.
    pub fn now(&self) -> Millis {
        (self.clock)()
    }

    /// The system's time, for `LogAppendTime`. A simulation with such a topic would have to replace it.
    pub(super) fn append_time() -> TimestampMs {
        clock::now()
    }
}

fn spawn_on_blocking_pool(work: BlockingWork) {
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn_blocking(work)),
        // Outside a runtime, fall back to a plain thread.
        Err(_) => drop(std::thread::spawn(work)),
    }
}
