//! Partitions hosted here: their logs, replicas, high watermarks and waiters.
//!
//! - `partitions`: all of them. [`Partitions`] follows the metadata image: it opens, creates, reconfigures
//!   and deletes.
//! - `replica`: one of them. A [`Partition`] is one log under a lock, with its offsets in atomics.
//! - `directory`: where their logs lie. The first I/O error other than a full disk fences a [`LogDirectory`]:
//!   its partitions answer KAFKA_STORAGE_ERROR from then on.

#[expect(clippy::disallowed_methods, reason = "the clock and the pool that simulations replace")]
mod context;
mod directory;
mod error;
#[expect(clippy::disallowed_methods, reason = "simulations ask for one thread")]
mod in_parallel;
#[cfg(test)]
mod key_tests;
mod partitions;
mod proposals;
mod replica;
pub(crate) mod rules;
#[cfg(test)]
mod tests;

pub use context::{BrokerContext, Work};
pub use directory::{Checkpoints, LogDirectory, Opening, flush_together};
pub use error::{PartitionError, ProduceError};
pub(crate) use partitions::{Assigner, Chore, topic_config};
pub use partitions::{FutureReplica, MoveError, MoveFigures, Partitions, Placement};
pub use proposals::{Answer, IsrChangeCounts, IsrChanges, IsrProposals, Proposal};
pub use replica::{
    FollowError, FollowerError, FollowerFetch, FollowerPosition, Guard, Isolation, LeaderBounds, LeaderEnd,
    Leadership, Marker, NO_BROKER_EPOCH, Partition, Read, ReadableReplica, Replicas, RequiredAcks, Throttled,
    Told, Waiter,
};

#[cfg(test)]
pub(crate) use {
    directory::count_names,
    rules::{Rule, breaking},
};

use std::fmt;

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

/// Whether clients may not produce to the topic: it belongs to a coordinator.
pub fn is_internal(topic: &str) -> bool {
    ["__consumer_offsets", "__transaction_state", "__share_group_state"].contains(&topic)
}
