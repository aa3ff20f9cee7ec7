//! SyncGroup (14): the members of a group get their assignments.

use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinators::group::classic::SyncRequest;
use ottla_coordinators::group::record::copy_str;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::sync_group_request::SyncGroupRequest;
use ottla_wire::messages::sync_group_response::SyncGroupResponse;

use super::RequestContext;
use crate::broker::Broker;

/// From this version on, requests must name the protocol.
const PROTOCOL_REQUIRED_FROM: i16 = 5;

/// Stores the leader's assignments. Each member receives its own once they are written.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    if context.api_version >= PROTOCOL_REQUIRED_FROM
        && (request.protocol_type.is_none() || request.protocol_name.is_none())
    {
        return error_response(ErrorCode::InconsistentGroupProtocol);
    }
    let group = copy_str(&request.group_id);
    if !broker.allows(context, Operation::Read, Resource::Group(&group)) {
        return error_response(ErrorCode::GroupAuthorizationFailed);
    }
    if group.is_empty() {
        return error_response(ErrorCode::InvalidGroupId);
    }

    let id = group.clone();
    let sync = sync(&request);
    match broker
        .groups
        .submit(&group, move |shard, write_context, reply| shard.sync(&id, sync, reply, write_context))
        .await
    {
        Ok(synced) => SyncGroupResponse {
            protocol_type: synced.protocol_type,
            protocol_name: synced.protocol_name,
            assignment: synced.assignment,
            ..Default::default()
        },
        // Clients treat this error as fatal in SyncGroup. Kafka also makes them rejoin instead.
        Err(ErrorCode::CoordinatorLoadInProgress) => error_response(ErrorCode::RebalanceInProgress),
        Err(error) => error_response(error),
    }
}

fn sync(request: &SyncGroupRequest) -> SyncRequest {
    let assignments = request.assignments.iter();
    SyncRequest {
        member_id: copy_str(&request.member_id),
        instance_id: request.group_instance_id.as_ref().map(copy_str),
        generation: request.generation_id,
        protocol_type: request.protocol_type.as_ref().map(copy_str),
        protocol_name: request.protocol_name.as_ref().map(copy_str),
        assignments: assignments
            .map(|entry| (copy_str(&entry.member_id), Bytes::copy_from_slice(&entry.assignment)))
            .collect(),
    }
}

fn error_response(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: error.code(), ..Default::default() }
}
