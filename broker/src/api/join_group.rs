//! JoinGroup (11): a member joins its group.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::random_uuid;
use ottla_coordinators::group::classic::{JoinRequest, JoinResponse, JoinedMember, Protocol};
use ottla_coordinators::group::record::copy_str;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_wire::messages::join_group_response::{JoinGroupResponse, JoinGroupResponseMember};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::RequestContext;
use crate::broker::Broker;

/// From this version on, a dynamic member first gets a member id, and then joins with it.
const KNOWN_MEMBER_ID: i16 = 4;
/// From this version on, the name of the protocol may be null.
const NULLABLE_PROTOCOL: i16 = 7;
/// From this version on, a leader can be told to skip the assignment.
const SKIP_ASSIGNMENT: i16 = 9;
/// The protocols of a group's members are compared pairwise. Clients offer a few.
const MAX_PROTOCOLS: usize = 100;

/// Adds a member to a group. The response is delayed until the other members have joined, too.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let member_id = request.member_id.clone();
    let group = copy_str(&request.group_id);
    if !broker.allows(context, Operation::Read, Resource::Group(&group)) {
        return error_response(context, Str::default(), ErrorCode::GroupAuthorizationFailed);
    }
    if group.is_empty() {
        return error_response(context, member_id, ErrorCode::InvalidGroupId);
    }
    if request.protocols.len() > MAX_PROTOCOLS {
        return error_response(context, member_id, ErrorCode::InconsistentGroupProtocol);
    }
    let Ok(suffix) = random_uuid() else {
        return error_response(context, member_id, ErrorCode::UnknownServerError);
    };

    context.connection_state.record_join(&group);
    let id = group.clone();
    let join = join(context, &request, suffix);
    match broker
        .groups
        .submit(&group, move |shard, write_context, reply| shard.join(&id, join, reply, write_context))
        .await
    {
        Ok(Ok(joined)) => response(context, joined),
        Ok(Err(rejection)) => error_response(context, rejection.member_id, rejection.error),
        Err(error) => error_response(context, member_id, error),
    }
}

fn join(context: &RequestContext, request: &JoinGroupRequest, suffix: Uuid) -> JoinRequest {
    let client_id = context.client_id.as_ref().map(copy_str).unwrap_or_default();
    let instance_id = request.group_instance_id.as_ref().map(copy_str);
    let prefix = instance_id.as_ref().unwrap_or(&client_id);
    let has_rebalance_timeout = context.api_version > 0;

    JoinRequest {
        member_id: copy_str(&request.member_id),
        fresh_member_id: format!("{prefix}-{}", hyphenated(suffix)).into(),
        instance_id,
        client_host: copy_str(&context.client_host),
        protocol_type: copy_str(&request.protocol_type),
        protocols: protocols(&request.protocols),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: if has_rebalance_timeout {
            request.rebalance_timeout_ms
        } else {
            request.session_timeout_ms
        },
        requires_known_member_id: context.api_version >= KNOWN_MEMBER_ID,
        supports_skip_assignment: context.api_version >= SKIP_ASSIGNMENT,
        reason: request.reason.as_ref().map(copy_str),
        client_id,
    }
}

/// Formats a UUID in the standard hyphenated form.
fn hyphenated(id: Uuid) -> String {
    let mut text = String::with_capacity(36);
    for (index, byte) in id.as_bytes().iter().enumerate() {
        if [4, 6, 8, 10].contains(&index) {
            text.push('-');
        }
        text.push_str(&format!("{byte:02x}"));
    }
    text
}

/// Copies the protocols, so that they outlive the request's frame. For a duplicate name, the first entry
/// wins.
fn protocols(offered: &[JoinGroupRequestProtocol]) -> Vec<Protocol> {
    let mut protocols: Vec<Protocol> = Vec::new();
    for protocol in offered {
        if !protocols.iter().any(|known| known.name == protocol.name) {
            let metadata = Bytes::copy_from_slice(&protocol.metadata);
            protocols.push(Protocol { name: copy_str(&protocol.name), metadata });
        }
    }
    protocols
}

fn response(context: &RequestContext, joined: JoinResponse) -> JoinGroupResponse {
    let member = |member: JoinedMember| JoinGroupResponseMember {
        member_id: member.member_id,
        group_instance_id: member.instance_id,
        metadata: member.metadata,
        ..Default::default()
    };

    JoinGroupResponse {
        generation_id: joined.generation,
        protocol_type: joined.protocol_type,
        protocol_name: protocol_name(context, joined.protocol_name),
        leader: joined.leader,
        skip_assignment: joined.skip_assignment,
        member_id: joined.member_id,
        members: joined.members.into_iter().map(member).collect(),
        ..Default::default()
    }
}

fn error_response(context: &RequestContext, member_id: Str, error: ErrorCode) -> JoinGroupResponse {
    let protocol_name = protocol_name(context, None);
    JoinGroupResponse { error_code: error.code(), member_id, protocol_name, ..Default::default() }
}

fn protocol_name(context: &RequestContext, name: Option<Str>) -> Option<Str> {
    if context.api_version < NULLABLE_PROTOCOL { Some(name.unwrap_or_default()) } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_a_uuid_with_hyphens() {
        let id = Uuid::from_bytes([
            0x5a, 0x92, 0x7d, 3, 0x7d, 0xc0, 0x44, 0x86, 0xe4, 0x5f, 0xa5, 0x31, 0xf0, 8, 0xee, 9,
        ]);
        assert_eq!(hyphenated(id), "5a927d03-7dc0-4486-e45f-a531f008ee09");
    }
}
