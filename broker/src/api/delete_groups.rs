//! DeleteGroups (42): deletes empty groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use ottla_coordinators::group::record::copy_str;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::delete_groups_request::DeleteGroupsRequest;
use ottla_wire::messages::delete_groups_response::{DeletableGroupResult, DeleteGroupsResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::Broker;

/// Deletes groups without members, and their committed offsets. A share group's state is deleted first.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut seen = BTreeSet::new();
    let names = request.groups_names.into_iter().filter(|name| seen.insert(name.clone()));
    let results = names.map(|group_id| async move {
        let deleted = delete(broker, context, &group_id).await;
        let error_code = deleted.err().unwrap_or(ErrorCode::None).code();
        DeletableGroupResult { group_id, error_code, ..Default::default() }
    });
    DeleteGroupsResponse { results: join_all(results).await, ..Default::default() }
}

async fn delete(broker: &Arc<Broker>, context: &RequestContext, group: &Str) -> Result<(), ErrorCode> {
    if !broker.allows(context, Operation::Delete, Resource::Group(group)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }

    let id = copy_str(group);
    let share_group_id = copy_str(group);
    let states = broker.groups.execute(group, move |shard, write_context| {
        match shard.delete_share_offsets(&id, None, write_context) {
            Ok(states) if !states.is_empty() => Ok(Some(states)),
            _ => shard.delete(&id, write_context).map(|()| None),
        }
    });
    let Some(states) = states.await? else { return Ok(()) };

    broker
        .share_partitions
        .persister
        .delete(&share_group_id, &states)
        .await
        .into_values()
        .collect::<Result<(), _>>()?;
    broker
        .groups
        .execute(group, move |shard, write_context| shard.delete(&share_group_id, write_context))
        .await
}
