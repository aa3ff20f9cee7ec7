//! DescribeGroups (15): state, protocol and members of classic groups.

use std::sync::Arc;

use futures::future::join_all;
use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::shard::{self, DescribedMember};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_wire::messages::describe_groups_response::{
    DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use ottla_wire::{ErrorCode, Str};

use super::operations::of_group;
use super::{RequestContext, duplicates};
use crate::broker::Broker;

/// From this version on, an unknown group is an error. Older versions describe it as dead.
const GROUP_ID_NOT_FOUND: i16 = 6;

/// Describes groups that this broker coordinates.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    context.connection_state.audited_commits.lock().record_describe();

    duplicates::limit(&mut request.groups, |group| Some(group.clone()));
    let described = request.groups.iter().map(|group| describe(broker, context, group));
    let mut groups = join_all(described).await;

    if request.include_authorized_operations {
        for group in groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations = of_group(broker, context, &group.group_id);
        }
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}

async fn describe(broker: &Arc<Broker>, context: &RequestContext, group: &Str) -> DescribedGroup {
    if !broker.allows(context, Operation::Describe, Resource::Group(group)) {
        return group_error(group, ErrorCode::GroupAuthorizationFailed);
    }

    let id = copy_str(group);
    let described = broker.groups.read(group, move |shard, write_context| {
        let reason = || {
            if shard.has_group(&id) { "is not a classic group" } else { "not found" }
        };
        Ok(shard.describe(&id, write_context).ok_or_else(reason))
    });
    match described.await {
        Ok(Ok(described)) => response(group.clone(), described),
        Ok(Err(reason)) => unknown_group(context, group.clone(), reason),
        Err(error) => group_error(group, error),
    }
}

fn response(group_id: Str, group: shard::DescribedGroup) -> DescribedGroup {
    let member = |member: DescribedMember| DescribedGroupMember {
        member_id: member.member_id,
        group_instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        member_metadata: member.metadata,
        member_assignment: member.assignment,
        ..Default::default()
    };
    DescribedGroup {
        group_id,
        group_state: group.state.name().into(),
        protocol_type: group.protocol_type.unwrap_or_default(),
        protocol_data: group.protocol_name.unwrap_or_default(),
        members: group.members.into_iter().map(member).collect(),
        ..Default::default()
    }
}

fn unknown_group(context: &RequestContext, group_id: Str, reason: &str) -> DescribedGroup {
    let dead = DescribedGroup { group_state: "Dead".into(), ..Default::default() };
    if context.api_version < GROUP_ID_NOT_FOUND {
        return DescribedGroup { group_id, ..dead };
    }

    DescribedGroup {
        error_code: ErrorCode::GroupIdNotFound.code(),
        error_message: Some(format!("Group {group_id} {reason}.").into()),
        group_id,
        ..dead
    }
}

fn group_error(group: &Str, error: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id: group.clone(), error_code: error.code(), ..Default::default() }
}
