//! Requests that other nodes send to controllers: the Raft APIs, and the APIs for registration, heartbeats,
//! ISR changes, producer IDs and directory assignments.

use std::sync::Arc;

use ottla_common::clock;
use ottla_controller::on_heartbeat_connection_closed;
use ottla_quorum::{QuorumRequest, QuorumResponse};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::{
    self, BrokerHeartbeatRequest, BrokerHeartbeatResponse, FetchRequest, FetchResponse,
};
use ottla_wire::{ApiKey, Decoder, ErrorCode};

use crate::api::{Call, FatalRequestError};
use crate::broker::NodeContext;
use crate::net::{HandlerFuture, HandlerOutcome};

macro_rules! inter_node_apis {
    ($($api:ident: $request:ident, $response:ident => |$node:ident, $call:ident, $decoded:ident| $handler:expr;)+) => {
        /// The inter-node APIs. They require `ClusterAction` on the cluster.
        pub(super) const SERVED: &[ApiKey] = &[$(ApiKey::$api),+];

        pub(super) fn route(node: Arc<NodeContext>, call: Call, body: Decoder) -> Result<HandlerFuture, FatalRequestError> {
            match call.api {
                $(ApiKey::$api => {
                    let request = call.decode::<messages::$request>(body)?;
                    Ok(Box::pin(async move {
                        let response = if node.allows(&call.context, Operation::ClusterAction, Resource::Cluster) {
                            let ($node, $call, $decoded) = (&node, &call, request);
                            $handler
                        } else {
                            let error_code = ErrorCode::ClusterAuthorizationFailed.code();
                            messages::$response { error_code, ..Default::default() }
                        };
                        // Nodes are never throttled.
                        call.encode(&response).map(HandlerOutcome::Now)
                    }))
                })+
                other => Err(FatalRequestError::UnknownApi(other.code())),
            }
        }
    };
}

/// Passes a request to the quorum, and returns its response.
macro_rules! quorum {
    ($node:ident, $kind:ident, $response:ident, $request:ident) => {
        match $node.controller.quorum_request(QuorumRequest::$kind($request)).await {
            Ok(QuorumResponse::$kind(response)) => response,
            Ok(_) => {
                let error_code = ErrorCode::UnknownServerError.code();
                messages::$response { error_code, ..Default::default() }
            }
            Err(error) => messages::$response { error_code: error.code().code(), ..Default::default() },
        }
    };
}

inter_node_apis! {
    Vote: VoteRequest, VoteResponse => |node, _call, request| quorum!(node, Vote, VoteResponse, request);
    BeginQuorumEpoch: BeginQuorumEpochRequest, BeginQuorumEpochResponse => |node, _call, request|
        quorum!(node, BeginQuorumEpoch, BeginQuorumEpochResponse, request);
    EndQuorumEpoch: EndQuorumEpochRequest, EndQuorumEpochResponse => |node, _call, request|
        quorum!(node, EndQuorumEpoch, EndQuorumEpochResponse, request);
    Fetch: FetchRequest, FetchResponse => |node, _call, request| fetch(node, request).await;
    FetchSnapshot: FetchSnapshotRequest, FetchSnapshotResponse => |node, _call, request|
        quorum!(node, FetchSnapshot, FetchSnapshotResponse, request);
    UpdateRaftVoter: UpdateRaftVoterRequest, UpdateRaftVoterResponse => |node, _call, request|
        quorum!(node, UpdateRaftVoter, UpdateRaftVoterResponse, request);
    BrokerRegistration: BrokerRegistrationRequest, BrokerRegistrationResponse => |node, call, request|
        node.controller.broker_registration(request, call.context.api_version).await;
    BrokerHeartbeat: BrokerHeartbeatRequest, BrokerHeartbeatResponse => |node, call, request|
        heartbeat(node, call, request).await;
    ControllerRegistration: ControllerRegistrationRequest, ControllerRegistrationResponse =>
        |node, _call, request| node.controller.controller_registration(request).await;
    AlterPartition: AlterPartitionRequest, AlterPartitionResponse => |node, call, request|
        node.controller.alter_partition(request, call.context.api_version).await;
    AllocateProducerIds: AllocateProducerIdsRequest, AllocateProducerIdsResponse => |node, _call, request|
        node.controller.allocate_producer_ids(request).await;
    AssignReplicasToDirs: AssignReplicasToDirsRequest, AssignReplicasToDirsResponse => |node, _call, request|
        node.controller.assign_replicas_to_dirs(request).await;
}

/// Reads the metadata log.
async fn fetch(node: &NodeContext, request: FetchRequest) -> FetchResponse {
    let error_code = match node.controller.quorum_request(QuorumRequest::Fetch(Box::new(request))).await {
        Ok(QuorumResponse::Fetch(response)) => return *response,
        Ok(_) => ErrorCode::UnknownServerError,
        Err(error) => error.code(),
    };
    FetchResponse { error_code: error_code.code(), ..Default::default() }
}

/// Handles a broker's heartbeat. After the first one, the controller is notified when the connection closes,
/// because the broker may have failed.
async fn heartbeat(
    node: &Arc<NodeContext>,
    call: &Call,
    request: BrokerHeartbeatRequest,
) -> BrokerHeartbeatResponse {
    let id = request.broker_id;
    let epoch = request.broker_epoch;
    let response = node.controller.broker_heartbeat(request, arrived_ms(call)).await;

    let connection = &call.context.connection_state;
    if response.error_code == 0 && connection.is_first_heartbeat(epoch) {
        let node = Arc::clone(node);
        let connection = Arc::clone(connection);
        tokio::spawn(async move {
            connection.ended().await;
            on_heartbeat_connection_closed(&node.controller, id, epoch).await;
        });
    }

    response
}

/// The request's arrival time on [`clock::monotonic_ms`]. The broker is known to be alive at that time,
/// however long the request was queued.
fn arrived_ms(call: &Call) -> i64 {
    let waited = i64::try_from(call.received_at().elapsed().as_millis()).unwrap_or(i64::MAX);
    clock::monotonic_ms().saturating_sub(waited)
}
