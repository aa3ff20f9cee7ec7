//! ListGroups (16): the groups that a broker coordinates.

use std::sync::Arc;

use ottla_coordinators::group::shard::{self, ListFilter};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::list_groups_request::ListGroupsRequest;
use ottla_wire::messages::list_groups_response::{ListGroupsResponse, ListedGroup};

use super::RequestContext;
use crate::broker::Broker;

/// Lists the groups that this broker coordinates.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let can_describe_cluster = broker.would_allow(context, Operation::Describe, Resource::Cluster);
    let visible = |group: &shard::ListedGroup| {
        can_describe_cluster || broker.would_allow(context, Operation::Describe, Resource::Group(&group.id))
    };

    let filter = Arc::new(filter(&request));
    match broker.groups.list(move |shard, write_context| shard.list(&filter, write_context)).await {
        Ok(groups) => ListGroupsResponse {
            groups: groups.into_iter().filter(visible).map(to_listed_group).collect(),
            ..Default::default()
        },
        Err(error) => ListGroupsResponse { error_code: error.code(), ..Default::default() },
    }
}

fn filter(request: &ListGroupsRequest) -> ListFilter {
    ListFilter {
        states: request
            .states_filter
            .iter()
            .map(|state| state.to_ascii_lowercase().trim().replace("not_ready", "notready"))
            .collect(),
        types: request.types_filter.iter().map(|name| name.to_ascii_lowercase()).collect(),
    }
}

fn to_listed_group(group: shard::ListedGroup) -> ListedGroup {
    ListedGroup {
        group_id: group.id,
        protocol_type: group.protocol_type.unwrap_or_default(),
        group_state: group.state.into(),
        group_type: group.kind.into(),
        ..Default::default()
    }
}
