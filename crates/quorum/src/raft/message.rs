//! The state machine's representation of quorum messages. `crate::messages` converts them to and from Kafka's
//! wire format.

use bytes::Bytes;
use ottla_wire::{ErrorCode, Str};

use crate::snapshot::SnapshotId;
use crate::voters::{ReplicaKey, Voter, VoterEndpoint};

/// Matches a reply to its inbound request. Chosen by the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestToken(pub u64);

/// Matches a response to its outbound request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CorrelationId(pub u64);

/// The recipient of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// Node id; negative for a bootstrap server, of which only the address is known.
    pub id: i32,
    /// Host.
    pub host: Str,
    /// Port.
    pub port: u16,
}

/// A leader's ID and endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Node id.
    pub id: i32,
    /// The leader's known listeners. May be empty.
    pub endpoints: Vec<VoterEndpoint>,
}

/// Vote: requests a vote or a pre-vote (KIP-996).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vote {
    /// The candidate's epoch.
    pub epoch: i32,
    /// The candidate.
    pub replica: ReplicaKey,
    /// The intended recipient, if specified.
    pub voter: Option<ReplicaKey>,
    /// Epoch of the last record in the candidate's log.
    pub last_epoch: i32,
    /// The candidate's log end offset.
    pub end_offset: i64,
    /// Whether this is a pre-vote, which is not binding.
    pub pre_vote: bool,
}

/// BeginQuorumEpoch: announces a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BeginEpoch {
    /// The epoch.
    pub epoch: i32,
    /// The leader of the epoch.
    pub leader: Leader,
    /// The intended recipient, if specified.
    pub voter: Option<ReplicaKey>,
}

/// EndQuorumEpoch: announces a leader's resignation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndEpoch {
    /// The epoch.
    pub epoch: i32,
    /// The resigning leader.
    pub leader: Leader,
    /// The preferred successors, best first.
    pub candidates: Vec<ReplicaKey>,
}

/// Fetch of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// Epoch of the replica.
    pub epoch: i32,
    /// The fetching replica. A negative ID means that the fetcher is not a replica.
    pub replica: ReplicaKey,
    /// The fetch offset, which is the replica's flushed log end offset.
    pub offset: i64,
    /// Epoch of the record before `offset`.
    pub last_epoch: i32,
    /// The replica's high watermark, or `i64::MAX` if unspecified.
    pub high_watermark: i64,
    /// Maximum time to wait for new data, in ms.
    pub max_wait_ms: i32,
    /// Maximum number of bytes to return.
    pub max_bytes: i32,
}

/// FetchSnapshot: requests a chunk of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchSnapshot {
    /// Epoch of the replica.
    pub epoch: i32,
    /// The fetching replica.
    pub replica: ReplicaKey,
    /// The snapshot to read.
    pub id: SnapshotId,
    /// Byte position of the chunk.
    pub position: i64,
    /// Maximum number of bytes to return.
    pub max_bytes: i32,
}

/// A request between quorum nodes, or a voter change from an admin client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// See [`Vote`].
    Vote(Vote),
    /// See [`BeginEpoch`].
    BeginEpoch(BeginEpoch),
    /// See [`EndEpoch`].
    EndEpoch(EndEpoch),
    /// See [`Fetch`].
    Fetch(Fetch),
    /// See [`FetchSnapshot`].
    FetchSnapshot(FetchSnapshot),
    /// AddRaftVoter.
    AddVoter {
        /// The voter to add.
        voter: Voter,
        /// Request timeout, in ms.
        timeout_ms: i32,
        /// Whether the reply waits until the change is committed.
        ack_when_committed: bool,
    },
    /// RemoveRaftVoter.
    RemoveVoter {
        /// The voter.
        voter: ReplicaKey,
    },
    /// UpdateRaftVoter: a voter reports its current endpoints.
    UpdateVoter {
        /// Epoch of the voter.
        epoch: i32,
        /// The voter's updated entry.
        voter: Voter,
    },
}

/// This node's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The error code.
    pub error: ErrorCode,
    /// This node's epoch.
    pub epoch: i32,
    /// The leader of that epoch, if known.
    pub leader: Option<Leader>,
    /// The fields specific to the request type.
    pub body: ReplyBody,
}

/// The part of a reply that depends on the request type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyBody {
    /// Reply to [`Vote`].
    Vote {
        /// Whether the vote is granted.
        granted: bool,
    },
    /// Reply to [`BeginEpoch`].
    BeginEpoch,
    /// Reply to [`EndEpoch`].
    EndEpoch,
    /// Reply to [`Fetch`].
    Fetch(FetchReply),
    /// Reply to [`FetchSnapshot`]. Identifies the chunk to read, unless the reply has an error.
    FetchSnapshot(FetchSnapshot),
    /// Reply to `AddVoter`.
    AddVoter {
        /// The error message.
        message: Option<String>,
    },
    /// Reply to `RemoveVoter`.
    RemoveVoter {
        /// The error message.
        message: Option<String>,
    },
    /// Reply to `UpdateVoter`.
    UpdateVoter,
}

/// The content of a fetch reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchReply {
    /// No data, only an error code.
    Empty,
    /// Records from the offset on, if there are any.
    Read {
        /// First offset to read.
        offset: i64,
        /// Maximum number of bytes to read.
        max_bytes: i32,
    },
    /// The logs diverge at or before this point (KIP-595).
    Diverging {
        /// The largest epoch in this log that does not exceed the request's last fetched epoch.
        epoch: i32,
        /// End offset of that epoch in this log.
        end_offset: i64,
    },
    /// The fetch position is before the log start, so the replica must fetch this snapshot (KIP-630).
    Snapshot(SnapshotId),
}

/// A response from another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The top-level error code, or else the partition's.
    pub error: ErrorCode,
    /// The responder's epoch, or -1 if unspecified.
    pub epoch: i32,
    /// The leader of that epoch, if specified.
    pub leader: Option<Leader>,
    /// The fields specific to the request type.
    pub body: ResponseBody,
}

/// The part of a response that depends on the request type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseBody {
    /// Response to [`Vote`].
    Vote {
        /// Whether the vote is granted.
        granted: bool,
    },
    /// Response to [`BeginEpoch`].
    BeginEpoch,
    /// Response to [`EndEpoch`].
    EndEpoch,
    /// Response to [`Fetch`].
    Fetch(FetchData),
    /// Response to [`FetchSnapshot`].
    FetchSnapshot {
        /// The snapshot.
        id: SnapshotId,
        /// Its size in bytes.
        size: i64,
        /// Byte position of the chunk.
        position: i64,
        /// The chunk.
        bytes: Bytes,
    },
    /// Response to `UpdateVoter`.
    UpdateVoter,
}

/// The content of a fetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchData {
    /// Batches starting at the fetch offset. May be empty.
    Records {
        /// The batches.
        records: Bytes,
        /// The leader's high watermark, or -1 if unknown.
        high_watermark: i64,
    },
    /// See [`FetchReply::Diverging`].
    Diverging {
        /// The epoch.
        epoch: i32,
        /// The epoch's end offset in the leader's log.
        end_offset: i64,
    },
    /// See [`FetchReply::Snapshot`].
    Snapshot(SnapshotId),
}

/// The reason that a request received no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFailure {
    /// The connection was refused or broke, which suggests that the process has exited or is exiting.
    Disconnected,
    /// The request timed out, or the address is unreachable.
    TimedOut,
    /// The other node does not support this version of the request.
    UnsupportedVersion,
}
