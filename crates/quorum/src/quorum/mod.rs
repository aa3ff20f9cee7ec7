//! A node's replica of the metadata quorum: the metadata log, `quorum-state`, snapshots, and the image at the
//! high watermark.
//!
//! [`Quorum`] owns the directory `__cluster_metadata-0`. It executes the commands of [`crate::raft`] in
//! order, so a vote is durable before it is sent, and records are flushed before they are committed.
//!
//! It is synchronous and has no threads or sockets. From a single thread, the caller passes in messages from
//! other nodes ([`Quorum::receive`]), calls [`Quorum::tick`] at [`Quorum::next_deadline`], and sends the
//! messages from [`Quorum::take_outbound`]. A failed write or sync makes it unusable.
//!
//! There are two images. Every node has the *committed* image, which only advances. The leader also has an
//! *uncommitted* image ([`Quorum::image`]) with everything that it has appended. The controller bases its
//! decisions on that image, but must not expose it. It is dropped when the node loses leadership.

mod drive;
mod lead;
mod metrics;
mod open;
mod replicate;
mod retention;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_log::disk::{Disk, DiskFile};
use ottla_log::{AppendError, Log, LogError, TimestampMs};
use ottla_wire::{Str, Uuid};

use crate::bootstrap::Bootstrap;
use crate::disk_reserve::DiskReserve;
use crate::failed_leaders::RestartedLeaders;
use crate::features::FeatureError;
use crate::history::VoterHistory;
use crate::image::MetadataImage;
use crate::load::LoadError;
use crate::messages::{QuorumRequest, QuorumResponse};
use crate::quorum_state::QuorumStateError;
use crate::raft::message::{CorrelationId, Destination, RequestFailure, RequestToken};
use crate::raft::{Raft, Timeouts, UpgradeError};
use crate::record::RecordError;
use crate::replay::{Replay, ReplayError};
use crate::snapshot::{SnapshotError, SnapshotId};
use crate::voters::{VoterEndpoint, VoterSet};
pub use metrics::QuorumMetrics;
pub use open::ValidatedLog;
pub use status::{QuorumStatus, ReplicaStatus};

/// Largest batch of metadata records, in bytes.
pub const MAX_BATCH_BYTES: usize = 8 << 20;
/// Maximum number of records in an atomic batch.
pub const MAX_RECORDS_PER_BATCH: usize = 40_000;
/// Batch size for records that need not be atomic. The limit is the same as Kafka's.
const RECORDS_PER_NON_ATOMIC_BATCH: usize = 10_000;

/// The identity, storage location and settings of a quorum node.
#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// `metadata.log.dir`, or the first of `log.dirs`. The log is stored in a subdirectory.
    pub log_dir: PathBuf,
    /// `node.id`.
    pub node_id: i32,
    /// `directory.id` of `log_dir`.
    pub directory_id: Uuid,
    /// `cluster.id`.
    pub cluster_id: Str,
    /// `controller.quorum.voters`, if it is set.
    pub static_voters: Option<VoterSet>,
    /// This node's advertised controller listeners.
    pub endpoints: Vec<VoterEndpoint>,
    /// The listener for traffic between quorum nodes: the first of `controller.listener.names`.
    pub listener: Str,
    /// `controller.quorum.bootstrap.servers`, used to discover the leader.
    pub bootstrap_servers: Vec<(Str, u16)>,
    /// Election and request timeouts.
    pub timeouts: Timeouts,
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: u32,
    /// `metadata.log.segment.ms`.
    pub segment_ms: i64,
    /// `metadata.max.retention.bytes`, -1 for no limit.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`, -1 for no limit.
    pub retention_ms: i64,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`. 0 disables time-based snapshots.
    pub snapshot_interval_ms: i64,
    /// The node's static `min.insync.replicas`. A new cluster with eligible leader replicas uses it as the
    /// cluster-wide default (KIP-966).
    pub min_insync_replicas: i32,
    /// Released when an election must be persisted and the disk is full.
    pub disk_reserve: DiskReserve,
}

impl QuorumConfig {
    /// Uses Kafka's defaults for all other settings.
    pub fn new(log_dir: PathBuf, node_id: i32, directory_id: Uuid, cluster_id: Str) -> Self {
        Self {
            log_dir,
            node_id,
            directory_id,
            cluster_id,
            static_voters: None,
            endpoints: Vec::new(),
            listener: "CONTROLLER".into(),
            bootstrap_servers: Vec::new(),
            timeouts: Timeouts::default(),
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            retention_bytes: 100 << 20,
            retention_ms: 7 * 24 * 3_600_000,
            snapshot_bytes: 20 << 20,
            snapshot_interval_ms: 3_600_000,
            min_insync_replicas: 1,
            disk_reserve: DiskReserve::default(),
        }
    }

    /// Directory of the metadata log.
    pub fn dir(&self) -> PathBuf {
        self.log_dir.join(crate::METADATA_DIR)
    }
}

/// An error from opening or writing the metadata log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum QuorumError {
    /// The directory finalizes an unsupported feature level. At startup, nothing was written.
    #[error("{path}: {cause}")]
    Feature {
        /// The file or directory that finalizes the feature.
        path: PathBuf,
        /// Feature and level.
        cause: FeatureError,
    },
    /// The metadata cannot be read. Nothing was written.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// `quorum-state` cannot be read. Nothing was written.
    #[error(transparent)]
    State(#[from] QuorumStateError),
    /// The voter set is invalid for this node. Nothing was written.
    #[error("{0}")]
    Voters(String),
    /// A snapshot cannot be read or written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The log rejected a batch. Nothing was written.
    #[error("cannot append to the metadata log: {0}")]
    Append(#[from] AppendError),
    /// An I/O operation failed.
    #[error("{path}: {cause}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
    /// A record cannot be encoded. Nothing was written.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The records are inconsistent with the image. Nothing was written.
    #[error("metadata records conflict with the current metadata: {0}")]
    Replay(#[from] ReplayError),
    /// The configured voters cannot be written to the log yet. Nothing was written.
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    /// The records exceed the limits of one batch. Nothing was written.
    #[error(
        "{records} metadata records do not fit in one batch (at most {max_records} records and {max_bytes} \
         bytes): split the change into smaller requests",
        max_records = MAX_RECORDS_PER_BATCH,
        max_bytes = MAX_BATCH_BYTES
    )]
    TooLarge {
        /// Number of records.
        records: usize,
    },
    /// This node is not the active controller.
    #[error("the node that handled the request is not the active controller")]
    NotLeader,
    /// An earlier write failed.
    #[error("metadata log is unusable after an earlier failure: {0}")]
    Failed(String),
}

impl QuorumError {
    /// Whether the write was rejected, for example as invalid or for lack of disk space. Nothing was written,
    /// and the quorum remains usable.
    pub fn is_rejection(&self) -> bool {
        match self {
            Self::Record(_)
            | Self::Replay(_)
            | Self::TooLarge { .. }
            | Self::Upgrade(_)
            | Self::NotLeader => true,
            Self::Append(AppendError::Log(_)) => self.is_no_space(),
            Self::Append(_) => true,
            _ => self.is_no_space(),
        }
    }

    /// Whether the cause is a full disk.
    pub fn is_no_space(&self) -> bool {
        let is_full = |cause: &io::Error| cause.kind() == io::ErrorKind::StorageFull;
        match self {
            Self::Log(error) | Self::Append(AppendError::Log(error)) => error.is_no_space(),
            Self::Io { cause, .. } | Self::Snapshot(SnapshotError::Io { cause, .. }) => is_full(cause),
            _ => false,
        }
    }
}

/// The current time on the wall clock (for record timestamps) and on the monotonic clock (for timers).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds since the Unix epoch. May jump.
    pub wall: i64,
    /// Milliseconds since an arbitrary origin. Never decreases.
    pub monotonic: i64,
}

impl Now {
    /// Sets both clocks to `ms`.
    pub fn at(ms: i64) -> Self {
        Self { wall: ms, monotonic: ms }
    }
}

/// A message from another node, or the failure of a request to it.
#[derive(Clone, Debug)]
pub enum Inbound {
    /// A request. Its response carries the same token, and may be delayed.
    Request {
        /// Chosen by the caller. Must be unique among pending requests.
        token: RequestToken,
        /// The request.
        request: QuorumRequest,
    },
    /// The response to an [`Outbound::Request`].
    Response {
        /// Node ID of the request's destination.
        from: i32,
        /// The request's correlation ID.
        correlation: CorrelationId,
        /// The response.
        response: QuorumResponse,
    },
    /// An [`Outbound::Request`] failed without a response.
    Failed {
        /// Node ID of the request's destination.
        from: i32,
        /// The request's correlation ID.
        correlation: CorrelationId,
        /// The cause of the failure.
        failure: RequestFailure,
    },
}

/// A message to send to another node.
#[derive(Clone, Debug)]
pub enum Outbound {
    /// A request. The caller may reuse the connection.
    Request {
        /// The destination node.
        to: Destination,
        /// Must be passed back with the response.
        correlation: CorrelationId,
        /// The request.
        request: QuorumRequest,
    },
    /// The response to an [`Inbound::Request`].
    Response {
        /// The request's token.
        token: RequestToken,
        /// The response.
        response: QuorumResponse,
    },
}

/// A snapshot that is being fetched.
#[derive(Debug)]
struct PartialSnapshot {
    id: SnapshotId,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
}

/// A node of the quorum: voter or observer, leader or not.
#[derive(Debug)]
pub struct Quorum {
    config: QuorumConfig,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    log: Log,
    raft: Raft,
    /// The image at the high watermark.
    committed: Replay,
    /// The image at the log end offset, if it has been computed.
    tip: Option<Replay>,
    /// On the leader, the image after each uncommitted batch, with the batch's end offset.
    uncommitted: VecDeque<(i64, Replay)>,
    voter_history: VoterHistory,
    snapshots: BTreeSet<SnapshotId>,
    bytes_since_snapshot: u64,
    /// Whether the last records from the leader could not be appended. This is logged only when it changes.
    is_append_failing: bool,
    /// The monotonic time since which no snapshot was taken. `None` until the first check after a snapshot.
    no_snapshot_since_ms: Option<i64>,
    bootstrap: Bootstrap,
    /// The last epoch in which this node became the active controller.
    active_epoch: i32,
    partial_snapshot: Option<PartialSnapshot>,
    outbound: Vec<Outbound>,
    now: Now,
    failed: Option<String>,
    counters: metrics::QuorumCounters,
}

impl Quorum {
    /// The image that the controller bases its decisions on. On the leader, it includes uncommitted records.
    /// On other nodes, it is the committed image.
    pub fn image(&self) -> &MetadataImage {
        match &self.tip {
            Some(tip) if self.raft.is_leader() => tip.image(),
            _ => self.committed.image(),
        }
    }

    /// The brokers of [`Quorum::image`] that failed while leading partitions and have since restarted.
    pub fn restarted_leaders(&self) -> &RestartedLeaders {
        match &self.tip {
            Some(tip) if self.raft.is_leader() => tip.restarted_leaders(),
            _ => self.committed.restarted_leaders(),
        }
    }

    /// The image at this node's high watermark.
    pub fn committed_image(&self) -> &MetadataImage {
        self.committed.image()
    }

    /// The latest image available without replaying the log. It may include uncommitted records.
    pub fn local_image(&self) -> &MetadataImage {
        self.tip.as_ref().unwrap_or(&self.committed).image()
    }

    /// Whether the committed image includes all records that were committed when this node started.
    pub fn has_caught_up(&self) -> bool {
        self.is_active() || self.raft.has_caught_up()
    }

    /// The high watermark, or -1 if it is unknown.
    pub fn high_watermark(&self) -> i64 {
        self.raft.high_watermark().unwrap_or(-1)
    }

    /// The log end offset.
    pub fn next_offset(&self) -> i64 {
        self.log.end_offset().0
    }

    /// Offset of the open transaction's `BeginTransaction` record, if there is one.
    pub fn open_transaction(&self) -> Option<i64> {
        match &self.tip {
            Some(tip) if self.raft.is_leader() => tip.open_transaction(),
            _ => self.committed.open_transaction(),
        }
    }

    /// Whether this node is the active controller: it is the leader, a record of its epoch is committed, and
    /// the bootstrap records have been appended.
    pub fn is_active(&self) -> bool {
        self.failed.is_none() && self.raft.is_active_leader() && self.active_epoch == self.raft.epoch()
    }

    /// Whether this node is the leader, even if no record of its epoch is committed yet.
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// The node's epoch.
    pub fn epoch(&self) -> i32 {
        self.raft.epoch()
    }

    /// The leader of the current epoch, if known. It may be this node.
    pub fn leader_id(&self) -> Option<i32> {
        self.raft.leader().map(|leader| leader.id)
    }

    /// Host and port of the leader's controller listener.
    pub fn leader_address(&self) -> Option<(Str, u16)> {
        let leader = self.raft.leader_destination()?;
        Some((leader.host, leader.port))
    }

    /// Monotonic ms at which [`Quorum::tick`] is due.
    pub fn next_deadline(&self) -> i64 {
        self.raft.next_deadline()
    }

    /// Drains the messages to send, in order.
    pub fn take_outbound(&mut self) -> Vec<Outbound> {
        std::mem::take(&mut self.outbound)
    }

    fn snapshot_path(&self, id: SnapshotId) -> PathBuf {
        self.dir.join(id.file_name())
    }

    /// Directory of the metadata log.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Flushes and closes the log. A leader should [resign](Quorum::resign) first.
    ///
    /// # Errors
    /// An I/O operation fails.
    pub fn close(self, now: i64) -> Result<(), QuorumError> {
        Ok(self.log.close_clean(TimestampMs(now))?)
    }
}
