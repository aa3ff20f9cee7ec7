//! The messages that simulated nodes exchange.

use ottla_quorum::{Correlation, QuorumRequest, QuorumResponse};
use ottla_wire::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};

use crate::broker::member::Wanted;

/// Identifies a request by the sending node, its incarnation and the call number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    pub(super) node: i32,
    pub(super) life: u64,
    pub(super) call: u64,
}

#[derive(Clone)]
pub(super) enum Question {
    Quorum(Box<QuorumRequest>),
    Register(Box<BrokerRegistrationRequest>),
    Beat(Box<BrokerHeartbeatRequest>),
    Isrs(Box<AlterPartitionRequest>),
    Fetch(Box<FetchRequest>),
    Bounds(Box<[ListOffsetsRequest; 2]>),
    Places(Box<AssignReplicasToDirsRequest>),
}

#[derive(Clone)]
pub(super) enum Reply {
    Quorum(Box<QuorumResponse>),
    Registered(Box<BrokerRegistrationResponse>),
    Beaten(Box<BrokerHeartbeatResponse>),
    Isrs(Box<AlterPartitionResponse>),
    Fetched(Box<FetchResponse>),
    Bounds(Box<[ListOffsetsResponse; 2]>),
    Placed(Box<AssignReplicasToDirsResponse>),
    /// The connection was closed.
    Broken,
}

#[derive(Clone)]
pub(super) enum Parcel {
    Ask(Caller, Question),
    Answer(Caller, Reply),
    /// The broker with this ID and epoch has disconnected, and its listeners refuse connections.
    Gone(i32, i64),
}

/// Determines how a node handles the response to a call.
pub(super) enum Kind {
    Quorum { known_as: i32, correlation: Correlation },
    Register,
    Beat(Wanted),
    Broker(Asker),
}

/// The broker loop that sent a request. A fetcher's requests are numbered, because it may abandon one.
#[derive(Clone, Copy)]
pub(super) enum Asker {
    Fetcher(u64),
    Proposer,
    Assigner,
}

/// An outgoing request that awaits its response.
pub(super) struct Call {
    pub(super) kind: Kind,
    pub(super) to: i32,
    /// In simulation ms.
    pub(super) deadline: i64,
}

impl Question {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Quorum(request) => match **request {
                QuorumRequest::Vote(_) => "Vote",
                QuorumRequest::BeginQuorumEpoch(_) => "BeginQuorumEpoch",
                QuorumRequest::EndQuorumEpoch(_) => "EndQuorumEpoch",
                QuorumRequest::Fetch(_) => "Fetch of metadata",
                QuorumRequest::FetchSnapshot(_) => "FetchSnapshot",
                _ => "change of voters",
            },
            Self::Register(_) => "BrokerRegistration",
            Self::Beat(_) => "BrokerHeartbeat",
            Self::Isrs(_) => "AlterPartition",
            Self::Fetch(_) => "Fetch",
            Self::Bounds(_) => "ListOffsets",
            Self::Places(_) => "AssignReplicasToDirs",
        }
    }

    pub(super) fn patience(&self) -> i64 {
        match self {
            Self::Quorum(_) => 4_000,
            _ => 1_500,
        }
    }
}
