//! The runtime's interface to a partition's log. Errors are the codes that clients receive.

use std::fmt::Display;

use bytes::Bytes;
use ottla_common::transaction::{Guard, Marker};
use ottla_wire::ErrorCode;

/// The log that stores a state machine's records.
pub trait StateLog: Send + Sync {
    /// Appends a batch with `acks=all` semantics, and returns the new log end offset. The first batch of a
    /// producer's transaction in this partition needs a verification guard. A batch that is too large fails
    /// with `MESSAGE_TOO_LARGE`, which the runtime replaces with each operation's own error.
    fn append(&self, batch: Bytes, guard: Option<Guard>) -> Result<i64, ErrorCode>;

    /// Appends a transaction marker, and returns the new log end offset.
    fn append_marker(&self, marker: Marker) -> Result<i64, ErrorCode>;

    /// The high watermark. This coordinator's records below it are replicated. Returns `None` once another
    /// coordinator may have written to the log, because the records below the high watermark may then be that
    /// coordinator's.
    fn committed(&self) -> Option<i64>;

    /// Whether the ISR is below `min.insync.replicas`, so that the high watermark cannot advance.
    fn is_under_min_isr(&self) -> bool;

    /// Advances the log start offset to `offset`, which must be replicated.
    fn delete_before(&self, offset: i64);

    /// The log's start offset and end offset.
    fn bounds(&self) -> (i64, i64);

    /// Reads about `max_bytes` of whole batches, and at least one, starting with the batch that contains
    /// `offset`. Blocks on disk I/O.
    fn read(&self, offset: i64, max_bytes: usize) -> std::io::Result<Bytes>;

    /// Reports a batch that cannot be replayed. It starts `skipped` bytes into the data that was read at
    /// `offset`.
    fn report_corruption(&self, offset: i64, skipped: usize, error: &dyn Display);
}
