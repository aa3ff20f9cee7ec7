//! Converts between Kafka's quorum requests and responses and the messages of [`crate::raft`].
//!
//! Every message addresses the single partition of the metadata log. Requests for other partitions, or from
//! another cluster, are rejected here.

mod reply;
mod request;
mod response;
#[cfg(test)]
mod tests;

use ottla_wire::Uuid;
use ottla_wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, BeginQuorumEpochRequest, BeginQuorumEpochResponse,
    EndQuorumEpochRequest, EndQuorumEpochResponse, FetchRequest, FetchResponse, FetchSnapshotRequest,
    FetchSnapshotResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse, UpdateRaftVoterRequest,
    UpdateRaftVoterResponse, VoteRequest, VoteResponse,
};

pub(crate) use reply::{Payload, encode as encode_reply};
pub(crate) use request::{decode as decode_request, encode as encode_request};
pub(crate) use response::decode as decode_response;

/// Id of the metadata topic, the same in every cluster.
pub const METADATA_TOPIC_ID: Uuid = Uuid::from_bytes([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

/// A request to a node of the quorum.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the variants are Kafka's messages")]
pub enum QuorumRequest {
    Vote(VoteRequest),
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    EndQuorumEpoch(EndQuorumEpochRequest),
    Fetch(Box<FetchRequest>),
    FetchSnapshot(FetchSnapshotRequest),
    AddRaftVoter(AddRaftVoterRequest),
    RemoveRaftVoter(RemoveRaftVoterRequest),
    UpdateRaftVoter(UpdateRaftVoterRequest),
}

/// The response to the matching [`QuorumRequest`] variant.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the variants are Kafka's messages")]
pub enum QuorumResponse {
    Vote(VoteResponse),
    BeginQuorumEpoch(BeginQuorumEpochResponse),
    EndQuorumEpoch(EndQuorumEpochResponse),
    Fetch(Box<FetchResponse>),
    FetchSnapshot(FetchSnapshotResponse),
    AddRaftVoter(AddRaftVoterResponse),
    RemoveRaftVoter(RemoveRaftVoterResponse),
    UpdateRaftVoter(UpdateRaftVoterResponse),
}
