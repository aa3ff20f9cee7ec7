//! The runtime's interface to a partition's log. Errors are the codes that clients receive.

use std::fmt::Display;

use bytes::Bytes;
use ottla_common::transaction::{Guard, Marker};
use ottla_wire::ErrorCode;

/// The log that stores a state machine's records.
pub trait StateLog: Send + Sync {
    /// Appends a batch, which all in-sync replicas must get. Returns the offset after it. A batch that begins
    /// a producer's transaction here needs a guard.
    fn append(&self, batch: Bytes, guard: Option<Guard>) -> Result<i64, ErrorCode>;

    /// Appends a transaction's marker. Returns the offset after it.
    fn append_marker(&self, marker: Marker) -> Result<i64, ErrorCode>;

    /// The high watermark: what this coordinator has written below it is replicated. `None` once another
    /// coordinator may have written to the log: records below the high watermark may then be the other's.
    fn committed(&self) -> Option<i64>;

    /// Moves the log's start up to `offset`, which is replicated.
    fn delete_before(&self, offset: i64);

    /// The log's start offset and end offset.
    fn bounds(&self) -> (i64, i64);

    /// Reads whole batches, beginning with the one that contains `offset`: about `max_bytes`, and at least
    /// one batch. Waits for the disk.
    fn read(&self, offset: i64, max_bytes: usize) -> std::io::Result<Bytes>;

    /// Reports that the batch `skipped` bytes into the read from `offset` on cannot be replayed.
    fn report_damage(&self, offset: i64, skipped: usize, error: &dyn Display);
}
