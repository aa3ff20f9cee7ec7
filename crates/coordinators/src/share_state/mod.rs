//! The delivery state of records in share groups (KIP-932).
//!
//! ```text
//! members ─fetch, acknowledge─▶ SharePartition, on the partition's leader ─write─▶ ShareState, a coordinator
//! ```
//!
//! The leader tracks which member has acquired a record. The coordinator persists what must survive a leader
//! change: the completed records, and the delivery counts of the others. The broker's `share_leader` module
//! drives both. Group membership is in [`crate::group::share`].

mod acknowledge;
mod acquire;
mod coordinator;
mod limits;
mod offset_ranges;
mod partition;
mod record;
#[cfg(test)]
mod tests;

use std::fmt;

use ottla_wire::Uuid;

pub use acknowledge::Acknowledgement;
pub use acquire::{AcquireRequest, Batch};
pub use coordinator::{ShareState, StoredShareState};
pub use limits::DeliverySettings;
pub use offset_ranges::OffsetRange;
pub use partition::{SharePartition, ShareStateUpdate};

use crate::group::Str;

/// An unset start offset, which the partition leader resolves with `share.auto.offset.reset`.
pub const UNSET_START_OFFSET: i64 = -1;

/// A share group and a partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartitionKey {
    /// The group's ID.
    pub group: Str,
    /// The topic's ID.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: i32,
}

/// Formats the coordinator key, whose hash selects the `__share_group_state` partition.
impl fmt::Display for SharePartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic_id, self.partition)
    }
}

impl SharePartitionKey {
    /// Parses a coordinator key of the form `group:topicId:partition`.
    pub fn parse(text: &str) -> Option<Self> {
        let (rest, partition) = text.rsplit_once(':')?;
        let (group, topic_id) = rest.rsplit_once(':').filter(|(group, _)| !group.trim().is_empty())?;
        Some(Self {
            group: group.into(),
            topic_id: topic_id.parse().ok()?,
            partition: partition.parse().ok()?,
        })
    }
}

/// The persisted state of a record. A later state compares as greater, so writes can be repeated and
/// reordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeliveryState {
    /// The delivery count.
    pub delivery_count: i16,
    /// The record's state.
    pub state: RecordState,
}

/// The state of a record, numbered as in Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordState {
    /// Any member may acquire it.
    Available = 0,
    /// Locked by a member. This state is never persisted.
    Acquired = 1,
    /// A member has accepted it.
    Acknowledged = 2,
    /// Waiting to be written to the dead-letter queue.
    Archiving = 3,
    /// Will not be delivered again.
    Archived = 4,
}

impl DeliveryState {
    /// Converts from the fields of Kafka's messages. A record in an unknown state is delivered again.
    pub fn new(state: i8, delivery_count: i16) -> Self {
        let known = [RecordState::Acknowledged, RecordState::Archiving, RecordState::Archived];
        Self {
            delivery_count,
            state: known
                .into_iter()
                .find(|candidate| *candidate as i8 == state)
                .unwrap_or(RecordState::Available),
        }
    }

    fn is_done(self) -> bool {
        matches!(self.state, RecordState::Acknowledged | RecordState::Archived)
    }
}

/// Turns ranges of delivery states into the `StateBatch`es of a message, and back. Each message has its own
/// `StateBatch` type.
#[macro_export]
macro_rules! state_batches {
    ($spans:expr => $batch:ty) => {
        Vec::from_iter($spans.iter().map(|span| {
            let mut batch = <$batch>::default();
            (batch.first_offset, batch.last_offset) = (span.first, span.last);
            (batch.delivery_state, batch.delivery_count) =
                (span.value.state as i8, span.value.delivery_count);
            batch
        }))
    };
    ($batches:expr) => {
        Vec::from_iter($batches.iter().map(|batch| $crate::share_state::OffsetRange {
            first: batch.first_offset,
            last: batch.last_offset,
            value: $crate::share_state::DeliveryState::new(batch.delivery_state, batch.delivery_count),
        }))
    };
}
pub use state_batches;
