//! What share groups have done with the records of each partition (KIP-932). Pure: no clock, no I/O.
//!
//! ```text
//! members ─fetch, acknowledge─▶ SharePartition, on the partition's leader ─write─▶ ShareState, a coordinator
//! ```
//!
//! The leader knows who holds a record. The coordinator keeps what must outlive the leader: which records are
//! done, and how often the others were delivered. [`crate::sharing`] drives both.

mod acknowledge;
mod acquire;
mod limits;
mod partition;
#[cfg(test)]
mod partition_tests;
mod record;
mod spans;
mod state;
#[cfg(test)]
mod state_tests;

use std::fmt;

use ottla_wire::Uuid;

pub use acknowledge::Acknowledgement;
pub use acquire::{Batch, Wish};
pub use limits::Limits;
pub use partition::{SharePartition, Update};
pub use spans::Span;
pub use state::{ShareState, Stored};

use crate::group::Str;

/// The start offset of a state that leaves the choice to `share.auto.offset.reset`.
pub const UNCHOSEN: i64 = -1;

/// A share group and a partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The group's id.
    pub group: Str,
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: i32,
}

/// The text whose hash places the key in `__share_group_state`.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic_id, self.partition)
    }
}

impl Key {
    /// Reads that text.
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

/// What is written down of a record. Of two fates the greater one is the later, so writes may come twice and
/// in any order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fate {
    /// How often the record was delivered.
    pub deliveries: i16,
    /// Where it stands.
    pub state: RecordState,
}

/// Where a record stands, with Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordState {
    /// Any member may acquire it.
    Available = 0,
    /// A member holds it. This is never written.
    Acquired = 1,
    /// A member has accepted it.
    Acknowledged = 2,
    /// It is on its way to the dead letters.
    Archiving = 3,
    /// It is not delivered again.
    Archived = 4,
}

impl Fate {
    /// From the fields of Kafka's messages. A record in an unknown state is delivered again.
    pub fn new(state: i8, deliveries: i16) -> Self {
        let known = [RecordState::Acknowledged, RecordState::Archiving, RecordState::Archived];
        Self {
            deliveries,
            state: known.into_iter().find(|it| *it as i8 == state).unwrap_or(RecordState::Available),
        }
    }

    fn is_done(self) -> bool {
        matches!(self.state, RecordState::Acknowledged | RecordState::Archived)
    }
}

/// Turns spans of fates into the `StateBatch`es of a message, and back. Each message has a type of its own.
macro_rules! state_batches {
    ($spans:expr => $batch:ty) => {
        Vec::from_iter($spans.iter().map(|span| {
            let mut batch = <$batch>::default();
            (batch.first_offset, batch.last_offset) = (span.first, span.last);
            (batch.delivery_state, batch.delivery_count) = (span.value.state as i8, span.value.deliveries);
            batch
        }))
    };
    ($batches:expr) => {
        Vec::from_iter($batches.iter().map(|it| $crate::share::Span {
            first: it.first_offset,
            last: it.last_offset,
            value: $crate::share::Fate::new(it.delivery_state, it.delivery_count),
        }))
    };
}
pub(crate) use state_batches;
