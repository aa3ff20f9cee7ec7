//! KRaft: quorum state, metadata image and snapshots. Events in, commands out.
//!
//! A node stores the cluster's metadata in `__cluster_metadata-0`: a log of metadata records, snapshots of
//! the resulting [`image`], and the election state in `quorum-state`. [`raft`] is a state machine without
//! I/O, and [`Quorum`] executes its commands. The caller delivers [`messages`] to and from other nodes. All
//! formats are Kafka's (KIP-500, KIP-595, KIP-630, KIP-853, KIP-868, KIP-996).

pub mod bootstrap;
pub mod control;
pub mod dependencies;
mod disk_reserve;
pub mod failed_leaders;
pub mod features;
mod file;
pub mod history;
pub mod image;
pub mod load;
pub mod messages;
pub mod metadata_version;
pub mod min_isr;
pub mod observer;
pub mod quorum;
pub mod quorum_state;
pub mod raft;
pub mod record;
pub mod replay;
pub mod snapshot;
pub mod stall;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(not(any(test, feature = "testing")))]
mod testing;
pub mod voters;

pub use disk_reserve::DiskReserve;
pub use features::{FeatureError, KRaftVersion};
pub use image::MetadataImage;
pub use messages::{METADATA_TOPIC_ID, QuorumRequest, QuorumResponse};
pub use metadata_version::MetadataVersion;
pub use observer::{FetchOutcome, Observer, ObserverError};
pub use quorum::{
    Inbound, MAX_RECORDS_PER_BATCH, Now, Outbound, Quorum, QuorumConfig, QuorumError, QuorumStatus,
    ReplicaStatus,
};
pub use raft::Timeouts;
pub use raft::message::{CorrelationId, Destination, RequestFailure, RequestToken};
pub use record::{MetadataRecord, RecordError, VersionedRecord};
pub use voters::{ReplicaKey, Voter, VoterSet};

/// Directory of the metadata log within the metadata log directory.
pub const METADATA_DIR: &str = "__cluster_metadata-0";
/// Topic of the metadata log.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// A partition with at least this leader epoch was restored from a backup. A restore sets leader epochs to
/// the seconds since 2026, and elections alone do not get this far.
pub const MIN_RESTORED_EPOCH: i32 = 1 << 20;
