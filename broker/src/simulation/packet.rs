//! The messages that simulated nodes exchange.

use ottla_quorum::{CorrelationId, QuorumRequest, QuorumResponse};
use ottla_wire::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};

use crate::broker::member::DesiredBrokerState;

/// Identifies a request by the sending node, its incarnation and the call number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    pub(super) node: i32,
    pub(super) incarnation: u64,
    pub(super) call: u64,
}

#[derive(Clone)]
pub(super) enum RpcRequest {
    Quorum(Box<QuorumRequest>),
    Register(Box<BrokerRegistrationRequest>),
    Heartbeat(Box<BrokerHeartbeatRequest>),
    AlterPartition(Box<AlterPartitionRequest>),
    Fetch(Box<FetchRequest>),
    ListOffsets(Box<[ListOffsetsRequest; 2]>),
    AssignDirs(Box<AssignReplicasToDirsRequest>),
}

#[derive(Clone)]
pub(super) enum RpcResponse {
    Quorum(Box<QuorumResponse>),
    Register(Box<BrokerRegistrationResponse>),
    Heartbeat(Box<BrokerHeartbeatResponse>),
    AlterPartition(Box<AlterPartitionResponse>),
    Fetch(Box<FetchResponse>),
    ListOffsets(Box<[ListOffsetsResponse; 2]>),
    AssignDirs(Box<AssignReplicasToDirsResponse>),
    /// The connection was closed.
    Disconnected,
}

#[derive(Clone)]
pub(super) enum Packet {
    Request(Caller, RpcRequest),
    Response(Caller, RpcResponse),
    /// The broker with this ID and epoch has disconnected, and its listeners refuse connections.
    BrokerDown(i32, i64),
}

/// Determines how a node handles the response to a call.
pub(super) enum CallKind {
    Quorum { peer_id: i32, correlation: CorrelationId },
    Register,
    Heartbeat(DesiredBrokerState),
    Broker(Requester),
}

/// The broker loop that sent a request. A fetcher's requests are numbered, because it may abandon one.
#[derive(Clone, Copy)]
pub(super) enum Requester {
    Fetcher(u64),
    Proposer,
    Assigner,
}

/// An outgoing request that awaits its response.
pub(super) struct Call {
    pub(super) kind: CallKind,
    pub(super) to: i32,
    /// In simulation ms.
    pub(super) deadline: i64,
}

impl RpcRequest {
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
            Self::Heartbeat(_) => "BrokerHeartbeat",
            Self::AlterPartition(_) => "AlterPartition",
            Self::Fetch(_) => "Fetch",
            Self::ListOffsets(_) => "ListOffsets",
            Self::AssignDirs(_) => "AssignReplicasToDirs",
        }
    }

    pub(super) fn timeout_ms(&self) -> i64 {
        match self {
            Self::Quorum(_) => 4_000,
            _ => 1_500,
        }
    }
}
