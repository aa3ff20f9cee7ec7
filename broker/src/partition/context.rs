//! What all partitions of a broker share: who it is, the other brokers, the way to the controller, the time.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_common::clock::{self, Millis};
use ottla_quorum::image::ClusterImage;

use super::due::DueWork;
use super::proposals::{IsrChanges, IsrProposals};
use crate::blocking;
use crate::quota::ReplicationQuotas;

/// Bytes that are copied at a time.
pub(super) const PIECE: usize = 1 << 20;
/// Threads that sync logs for themselves.
const SYNCING: usize = 8;

/// What a partition knows of the broker that hosts it.
pub struct BrokerContext {
    /// This broker's id.
    pub node_id: i32,
    /// `replica.lag.time.max.ms`: after so long without everything a replica is not in sync.
    pub max_lag_ms: i64,
    /// How much catching up may take.
    pub quotas: ReplicationQuotas,
    /// What the controller is to be asked.
    pub proposals: IsrProposals,
    /// What has become of that.
    pub isr_changes: IsrChanges,
    pub(super) due: DueWork,
    cluster: ArcSwap<ClusterImage>,
    /// Bytes of a log that are copied at a time where it moves to another directory.
    pub(super) piece: usize,
    /// Whether logs are opened and flushed by the caller's thread alone.
    pub(super) is_one_thread: bool,
    pub(super) has_several_disks: bool,
    /// Whether consumers read from followers (KIP-392), which must then learn the high watermark at once.
    pub(super) has_follower_fetching: bool,
    clock: Box<dyn Fn() -> Millis + Send + Sync>,
    background: Box<dyn Fn(Work) + Send + Sync>,
}

/// What waits for a disk.
pub type Work = Box<dyn FnOnce() + Send>;

impl fmt::Debug for BrokerContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerContext").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

impl BrokerContext {
    /// Of the broker `node_id`.
    pub fn new(node_id: i32, max_lag_ms: i64, cluster: Arc<ClusterImage>) -> Self {
        Self {
            node_id,
            max_lag_ms,
            quotas: ReplicationQuotas::unlimited(),
            proposals: IsrProposals::default(),
            isr_changes: IsrChanges::default(),
            due: DueWork::default(),
            cluster: ArcSwap::new(cluster),
            piece: PIECE,
            is_one_thread: false,
            has_several_disks: false,
            has_follower_fetching: false,
            clock: Box::new(clock::monotonic),
            background: Box::new(on_the_blocking_pool),
        }
    }

    /// With limits to what catching up takes.
    #[must_use]
    pub fn with_replication_quotas(self, quotas: ReplicationQuotas) -> Self {
        Self { quotas, ..self }
    }

    /// With another clock.
    #[must_use]
    pub fn with_clock(self, clock: impl Fn() -> Millis + Send + Sync + 'static) -> Self {
        Self { clock: Box::new(clock), ..self }
    }

    /// Everything is done by the caller's thread, and what is copied is copied in pieces of so many bytes.
    #[cfg(test)]
    pub(crate) fn in_one_thread(self, piece: usize) -> Self {
        Self { piece, is_one_thread: true, ..self }
    }

    /// Threads that sync logs for themselves.
    pub(super) fn syncing_threads(&self) -> usize {
        if self.is_one_thread { 1 } else { SYNCING }
    }

    /// With another way to do what waits for a disk.
    #[must_use]
    pub fn with_background(self, background: impl Fn(Work) + Send + Sync + 'static) -> Self {
        Self { background: Box::new(background), ..self }
    }

    /// Does what waits for a disk, elsewhere.
    pub(super) fn spawn(&self, work: impl FnOnce() + Send + 'static) {
        (self.background)(Box::new(work));
    }

    /// Whether the log directories are on more than one file system.
    pub fn has_several_disks(&self) -> bool {
        self.has_several_disks
    }

    /// Runs appends on the calling task, so that other tasks go on if the disk stalls.
    pub fn run_appends<R>(&self, appends: impl FnOnce() -> R) -> R {
        // A blocked worker also holds up the task that it woke last, which may serve another disk.
        if self.has_several_disks { blocking::in_place(appends) } else { blocking::short_write(appends) }
    }

    /// Like [`Self::run_appends`], for a task that may have just answered a client. That client's connection
    /// goes on too.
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

    /// The brokers as the metadata has them.
    pub fn cluster(&self) -> arc_swap::Guard<Arc<ClusterImage>> {
        self.cluster.load()
    }

    /// Takes over newer metadata; whether anything about the brokers changed.
    pub fn set_cluster(&self, cluster: &Arc<ClusterImage>) -> bool {
        let old = self.cluster.swap(Arc::clone(cluster));
        !Arc::ptr_eq(&old, cluster)
    }

    /// How often a fetch session reads some of its idle partitions, in ms.
    pub fn recheck_interval_ms(&self) -> i64 {
        (self.max_lag_ms / 6).min(5_000)
    }

    /// The time.
    pub fn now(&self) -> Millis {
        (self.clock)()
    }
}

fn on_the_blocking_pool(work: Work) {
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn_blocking(work)),
        // Without a runtime the caller is a thread that may wait.
        Err(_) => drop(std::thread::spawn(work)),
    }
}
