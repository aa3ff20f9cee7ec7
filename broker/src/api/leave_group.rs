//! LeaveGroup (13): members leave their group.

use std::sync::Arc;

use ottla_coordinators::group::classic::LeavingMember;
use ottla_coordinators::group::record::copy_str;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use ottla_wire::messages::leave_group_response::{LeaveGroupResponse, MemberResponse};

use super::RequestContext;
use crate::broker::Broker;

/// From this version on, several members may leave at once.
const BATCHED_FROM: i16 = 3;

/// Removes members from a group.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let members = members(context, &request);
    match leave(broker, context, &request, &members).await {
        Ok(errors) if context.api_version >= BATCHED_FROM => {
            let members = members.into_iter().zip(errors).map(|(member, error)| MemberResponse {
                member_id: member.member_id,
                group_instance_id: member.group_instance_id,
                error_code: error.code(),
                ..Default::default()
            });
            LeaveGroupResponse { members: members.collect(), ..Default::default() }
        }
        Ok(errors) => response_with_code(errors.first().copied().unwrap_or(ErrorCode::None)),
        Err(error) => response_with_code(error),
    }
}

async fn leave(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &LeaveGroupRequest,
    members: &[MemberIdentity],
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let group = copy_str(&request.group_id);
    if !broker.allows(context, Operation::Read, Resource::Group(&group)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }

    let leaving = members.iter().map(|member| LeavingMember {
        member_id: copy_str(&member.member_id),
        instance_id: member.group_instance_id.as_ref().map(copy_str),
    });
    let leaving: Vec<_> = leaving.collect();
    let groups = &broker.groups;
    groups
        .submit(&request.group_id, move |shard, write_context, reply| {
            reply.send(Ok(shard.leave(&group, &leaving, write_context)));
        })
        .await
}

fn members(context: &RequestContext, request: &LeaveGroupRequest) -> Vec<MemberIdentity> {
    if context.api_version >= BATCHED_FROM {
        request.members.clone()
    } else {
        vec![MemberIdentity { member_id: request.member_id.clone(), ..Default::default() }]
    }
}

fn response_with_code(error: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse { error_code: error.code(), ..Default::default() }
}
