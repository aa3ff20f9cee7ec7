//! The partitions hosted on this broker: their logs, replicas, high watermarks and waiting fetches.
//!
//! - `replica_manager`: [`ReplicaManager`] opens, creates, reconfigures and deletes partitions to match the
//!   metadata image.
//! - `replica`: a [`Partition`] is one log under a lock, with its offsets in atomics.
//! - `directory`: the log directories. The first I/O error other than a full disk takes a [`LogDirectory`]
//!   offline, and its partitions then return KAFKA_STORAGE_ERROR.

#[expect(clippy::disallowed_methods, reason = "the clock and the pool that simulations replace")]
mod context;
mod directory;
mod due;
mod error;
mod import;
#[expect(clippy::disallowed_methods, reason = "simulations ask for one thread")]
mod in_parallel;
mod proposals;
mod replica;
mod replica_manager;
#[cfg(test)]
mod tests;

pub use context::{BlockingWork, BrokerContext};
pub use directory::{
    Checkpoints, DiskState, Handover, HandoverProgress, LogDirectory, LogLoadProgress, MetadataBarrier,
    STALL_TICK, StallDetector, WriteKind, flush_together,
};
pub use error::{PartitionError, ProduceError};
pub use import::{ImportChunk, ImportError, ImportTarget, ImportTier};
pub use proposals::{IsrChangeCounts, IsrChanges, IsrProposal, IsrProposals, ProposalOutcome};
pub use replica::{
    AppendMode, ChangeFeed, FollowError, FollowerError, FollowerFetch, FollowerPosition, Isolation,
    LastFetchTime, LeaderBounds, LeaderEnd, Leadership, LogRead, MAX_REMOTE_BYTES, NO_BROKER_EPOCH,
    NotLeaderRejections, Partition, PartitionReader, ProducerSequence, ReadableReplica, RemoteFetch,
    RemoteSlice, RemoteTier, Replicas, RequestedTopic, RequiredAcks, Subscription, Throttled, Verification,
    Waiter, WakeupCount,
};
pub(crate) use replica_manager::{BackgroundTask, DirAssignmentReporter, topic_config};
pub use replica_manager::{FutureReplica, MoveError, MoveMetrics, Placement, ReplicaManager};

#[cfg(test)]
pub(crate) use directory::set_deterministic_names;

use std::fmt;

use ottla_tiering::metadata;
use ottla_wire::Str;

/// A partition of a topic, by the topic's name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Str,
    /// Index from 0.
    pub partition: i32,
}

impl TopicPartition {
    /// Partition `partition` of `topic`.
    pub fn new(topic: impl Into<Str>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Whether the topic belongs to a coordinator, so that clients may not produce to it.
pub fn is_internal(topic: &str) -> bool {
    ["__consumer_offsets", "__transaction_state", "__share_group_state"].contains(&topic)
}

/// Whether tiered storage keeps its state in this topic. A full disk is freed only after writes to it.
pub(crate) fn has_tiering_state(topic: &str) -> bool {
    [metadata::TOPIC, metadata::CLAIMS_TOPIC].contains(&topic)
}
