//! Newtypes for offsets, epochs, IDs and timestamps, and other values that all layers share.

use std::fmt;

macro_rules! newtype {
    ($(#[$doc:meta])* $name:ident($raw:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[derive(serde::Serialize, serde::Deserialize)]
        pub struct $name(pub $raw);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$raw> for $name {
            fn from(raw: $raw) -> Self {
                Self(raw)
            }
        }
    };
}

newtype!(
    /// The zero-based position of a record in a partition.
    Offset(i64)
);
newtype!(
    /// A partition's leader epoch, or -1 if it is unknown.
    LeaderEpoch(i32)
);
newtype!(
    /// Id of an idempotent or transactional producer; -1 for none.
    ProducerId(i64)
);
newtype!(
    /// Fences older instances of a producer; -1 for none.
    ProducerEpoch(i16)
);
newtype!(
    /// Milliseconds since 1970-01-01 UTC; -1 for none.
    TimestampMs(i64)
);

impl Offset {
    /// The first offset of a new partition.
    pub const ZERO: Self = Self(0);
    /// An upper bound on all offsets.
    pub const MAX: Self = Self(i64::MAX);

    /// Adds `delta`, saturating on overflow.
    #[must_use]
    pub fn plus(self, delta: i64) -> Self {
        Self(self.0.saturating_add(delta))
    }
}

impl LeaderEpoch {
    /// No epoch known.
    pub const NONE: Self = Self(-1);
}

impl ProducerId {
    /// No producer.
    pub const NONE: Self = Self(-1);
}

impl ProducerEpoch {
    /// No epoch known.
    pub const NONE: Self = Self(-1);
}

impl TimestampMs {
    /// No timestamp.
    pub const NONE: Self = Self(-1);
}

/// The source of an append, which determines how it is validated (Kafka's `AppendOrigin`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A produce request: everything is checked.
    Client,
    /// A coordinator of this broker, control batches included.
    Coordinator,
    /// The metadata quorum's leader: offsets and epochs are already set.
    Raft,
}

/// The result of an offset lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The record's timestamp.
    pub timestamp: TimestampMs,
    /// The record's offset.
    pub offset: Offset,
    /// Leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// An aborted transaction that overlaps a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTxn {
    /// Producer of the transaction.
    pub producer_id: i64,
    /// Its first offset.
    pub first_offset: Offset,
    /// Offset of the abort marker.
    pub last_offset: Offset,
    /// Last stable offset when the marker was written.
    pub last_stable_offset: Offset,
}
