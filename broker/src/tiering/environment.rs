//! The interface from tiered storage to the clock, the runtime and other nodes.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_log::{LeaderEpoch, LogError, Offset, TimestampMs};
use ottla_quorum::MetadataImage;
use ottla_store::StoreError;
use ottla_tiering::TieringError;
use ottla_tiering::metadata::MetadataError;
use ottla_wire::Uuid;

use super::StatePartition;
use crate::partition::{BlockingWork, FollowError, PartitionError, TopicPartition};

/// An operation that ends within a time limit.
pub type TaskFuture<'a, T> = BoxFuture<'a, Result<T, TaskError>>;

/// Why a step failed. It is tried again later.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    /// The object store failed, or has a damaged object.
    #[error(transparent)]
    Remote(#[from] TieringError),
    /// The local replica cannot be used now.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The follower's log cannot be replaced now.
    #[error(transparent)]
    Follow(#[from] FollowError),
    /// A local segment failed its check.
    #[error(
        "{0}. This segment is not uploaded: move the leadership to another replica (see \
         docs/operations/tiered-storage.md#a-segment-is-not-uploaded)"
    )]
    CorruptSegment(LogError),
    /// A segment does not fit Kafka's metadata format.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// Another node or an internal topic is not available.
    #[error("{0}")]
    Unavailable(String),
    /// The configured location lacks this cluster's segments.
    #[error(
        "this cluster's segments are not in the configured location ({0}). Uploads and deletions are \
         stopped. Check the bucket and the prefix, or complete the copy. If the segments are lost for good, \
         set ottla.remote.takeover=0"
    )]
    WrongLocation(StoreError),
    /// This broker's store lacks a claim that another running broker has read.
    #[error(
        "this broker sees another object store than broker {peer}: it does not find that broker's {key}. \
         Uploads and deletions are stopped. Give all brokers the same endpoint, bucket and prefix, or mount \
         the same shared directory on all of them"
    )]
    OtherStore {
        /// The claim's object key.
        key: String,
        /// The other broker.
        peer: i32,
    },
    /// Another cluster owns the bucket prefix: it wrote the newest claim (ownership marker object).
    #[error(
        "another cluster, or a copy of this one, uses the same prefix: {key} has the claim of cluster \
         {cluster:?}. Uploads and deletions are stopped. Give a new cluster its own prefix. If the other \
         cluster is gone for good, set ottla.remote.takeover={sequence}"
    )]
    Fenced {
        /// The claim's object key.
        key: String,
        /// The cluster ID in the claim.
        cluster: String,
        /// The claim's sequence number.
        sequence: u64,
    },
}

impl From<StoreError> for TaskError {
    fn from(error: StoreError) -> Self {
        Self::Remote(error.into())
    }
}

/// The clock, the threads and the other nodes.
pub trait Environment: Send + Sync {
    /// The wall clock.
    fn now(&self) -> TimestampMs;

    /// A random ID.
    ///
    /// # Errors
    /// The system has no randomness.
    fn new_id(&self) -> Result<Uuid, TaskError>;

    /// Runs a task in the background.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// Runs blocking disk I/O.
    fn spawn_blocking(&self, work: BlockingWork);

    /// The cluster metadata that this node has.
    fn image(&self) -> Arc<MetadataImage>;

    /// The cluster metadata with everything that was committed before this call.
    fn fresh_image(&self) -> TaskFuture<'_, Arc<MetadataImage>>;

    /// Appends a batch at least once, and waits until this broker has consumed it.
    fn append(&self, log: StatePartition, batch: Bytes) -> TaskFuture<'_, ()>;

    /// Waits until this broker has consumed everything that was committed before this call.
    fn catch_up(&self, log: StatePartition) -> TaskFuture<'_, ()>;

    /// Sends ListOffsets to a leader, which is given by its ID and its epoch.
    fn list_offset(&self, leader: (i32, i32), name: TopicPartition, timestamp: i64)
    -> TaskFuture<'_, Offset>;

    /// Returns the end offset of `epoch` in the leader's log, or `None` if the log lacks that exact epoch.
    fn epoch_end(
        &self,
        leader: (i32, i32),
        name: TopicPartition,
        epoch: LeaderEpoch,
    ) -> TaskFuture<'_, Option<Offset>>;
}
