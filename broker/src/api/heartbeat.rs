//! Heartbeat (12): keeps a member in its group.

use std::sync::Arc;

use ottla_coordinators::group::classic::MemberRef;
use ottla_coordinators::group::record::copy_str;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::heartbeat_request::HeartbeatRequest;
use ottla_wire::messages::heartbeat_response::HeartbeatResponse;

use super::RequestContext;
use crate::broker::Broker;

/// Keeps a member's session alive, or tells the member to rejoin.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let error = process_heartbeat(broker, context, &request).await.err().unwrap_or(ErrorCode::None);
    if error == ErrorCode::UnknownMemberId && broker.image().configs.is_restored() {
        // After a restore from backup, keep this former member from overwriting the restored offsets.
        context.connection_state.record_lost_membership(&request.group_id);
    }
    HeartbeatResponse { error_code: error.code(), ..Default::default() }
}

async fn process_heartbeat(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &HeartbeatRequest,
) -> Result<(), ErrorCode> {
    let group = copy_str(&request.group_id);
    if !broker.allows(context, Operation::Read, Resource::Group(&group)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }

    let member_id = copy_str(&request.member_id);
    let generation_id = request.generation_id;
    let group_instance_id = request.group_instance_id.as_ref().map(copy_str);
    let result = broker.groups.submit(&request.group_id, move |shard, write_context, reply| {
        let member = MemberRef { member_id: &member_id, instance_id: group_instance_id.as_ref() };
        reply.send(shard.heartbeat(&group, member, generation_id, write_context));
    });

    match broker.groups.wait_for_heartbeat_response(&request.group_id, result).await {
        // All session timers restart once the group is loaded, so this heartbeat is not needed.
        Err(ErrorCode::CoordinatorLoadInProgress) => Ok(()),
        result => result,
    }
}
