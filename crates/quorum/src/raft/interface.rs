//! The inputs and outputs of the Raft state machine.

use bytes::Bytes;

use super::message::{CorrelationId, Destination, Reply, Request, RequestFailure, RequestToken, Response};
use crate::features::KRaftVersion;
use crate::quorum_state::ElectionState;
use crate::snapshot::SnapshotId;
use crate::voters::VoterSet;

/// The state machine's read-only view of the log.
pub trait LogView {
    /// The log start offset.
    fn start_offset(&self) -> i64;
    /// Offset of the next record.
    fn end_offset(&self) -> i64;
    /// All records below this offset are durable.
    fn flushed_end(&self) -> i64;
    /// Epoch of the last record. For an empty log, the latest snapshot's epoch, or else 0.
    fn last_epoch(&self) -> i32;
    /// The largest epoch at or below `epoch`, with its end offset. If `epoch` is newer than the log, this is
    /// the log's last epoch.
    fn end_offset_for_epoch(&self, epoch: i32) -> (i32, i64);
    /// Oldest snapshot.
    fn earliest_snapshot(&self) -> Option<SnapshotId>;
    /// Newest snapshot.
    fn latest_snapshot(&self) -> Option<SnapshotId>;
}

/// An input to the state machine.
#[derive(Clone, Debug)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// A request has arrived.
    Request {
        /// Returned with the reply.
        token: RequestToken,
        /// The request.
        request: Request,
    },
    /// The response to a [`Command::Send`].
    Response {
        /// Node ID of the request's destination.
        from: i32,
        /// The request's correlation ID.
        correlation: CorrelationId,
        /// The response.
        response: Response,
    },
    /// A request failed without a response.
    Failed {
        /// Node ID of the request's destination.
        from: i32,
        /// The request's correlation ID.
        correlation: CorrelationId,
        /// The cause of the failure.
        failure: RequestFailure,
    },
    /// [`Command::AppendLeaderChange`] is done.
    EpochStarted {
        /// Offset of the record.
        offset: i64,
    },
    /// The leader has flushed its log.
    Flushed,
    /// [`Command::AppendFetched`] or [`Command::TruncateTo`] is done, and the log is flushed.
    LogChanged {
        /// The leader's high watermark, or -1 if unknown.
        high_watermark: i64,
    },
    /// [`Command::WriteSnapshot`] is done, and more chunks remain.
    SnapshotChunkWritten,
    /// The snapshot is complete, and the log now starts at its end offset.
    SnapshotInstalled(SnapshotId),
    /// The fetched data is invalid or could not be stored.
    ApplyFailed,
    /// An append or a truncation has changed the latest voter set.
    VotersChanged {
        /// The voters.
        voters: VoterSet,
        /// Level of `kraft.version` at the log's end.
        version: KRaftVersion,
    },
    /// [`Command::AppendVoters`] is done.
    VotersAppended {
        /// Offset of the record; `None` if it could not be appended.
        offset: Option<i64>,
    },
    /// [`super::Raft::voters_for_log`] and `kraft.version` 1 are appended and flushed. Follows the
    /// corresponding [`Event::VotersChanged`].
    Upgraded {
        /// Offset of the first of the records.
        offset: i64,
    },
    /// The node is shutting down. It resigns leadership and starts no more elections.
    Resign,
}

/// An action for the caller to execute, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Write `quorum-state` durably.
    Persist(ElectionState),
    /// The node has lost leadership: discard the uncommitted images.
    StopLeading,
    /// Make the log durable.
    Flush,
    /// The node has become leader: append the epoch's first record and flush, then report
    /// [`Event::EpochStarted`].
    AppendLeaderChange {
        /// The new epoch.
        epoch: i32,
        /// The voters that granted their vote.
        granting: Vec<i32>,
    },
    /// Append the voters and flush, then report [`Event::VotersAppended`].
    AppendVoters(VoterSet),
    /// Remove the records at and after `offset`, then report [`Event::LogChanged`].
    TruncateTo {
        /// New end of the log.
        offset: i64,
    },
    /// Append the fetched records and flush, then report [`Event::LogChanged`].
    AppendFetched {
        /// Record batches, not yet validated.
        records: Bytes,
        /// Passed back in the event.
        high_watermark: i64,
    },
    /// Write a snapshot chunk. After the last chunk, validate and install the snapshot, and reset the log to
    /// its end offset. Then report [`Event::SnapshotChunkWritten`], [`Event::SnapshotInstalled`] or
    /// [`Event::ApplyFailed`].
    WriteSnapshot {
        /// The snapshot.
        id: SnapshotId,
        /// Byte position of the chunk.
        position: i64,
        /// The chunk.
        bytes: Bytes,
        /// Whether this is the last chunk.
        is_last: bool,
    },
    /// Everything below the offset is committed.
    Commit {
        /// The high watermark.
        high_watermark: i64,
    },
    /// Send a request.
    Send {
        /// The recipient.
        to: Destination,
        /// Must be passed back with the response.
        correlation: CorrelationId,
        /// The request.
        request: Request,
    },
    /// Reply to a request.
    Reply {
        /// The request's token.
        token: RequestToken,
        /// The reply.
        reply: Reply,
    },
    /// Stop permanently, because an invariant was violated.
    Halt(String),
}
