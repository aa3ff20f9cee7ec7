//! CreatePartitions (37): the active controller adds partitions to topics.

use std::time::Instant;

use ottla_security::{Operation, Resource};
use ottla_wire::messages::create_partitions_response::CreatePartitionsTopicResult;
use ottla_wire::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::NodeContext;

/// The first version that supports THROTTLING_QUOTA_EXCEEDED. Older clients are only throttled.
const STRICT_QUOTA_VERSION: i16 = 3;

/// Adds partitions to the topics that the principal may alter.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut forbidden = Vec::new();
    request.topics.retain(|topic| {
        let allowed = node.allows(context, Operation::Alter, Resource::Topic(&topic.name));
        if !allowed {
            forbidden.push(unauthorized_result(topic.name.clone()));
        }
        allowed
    });

    let quota = context.mutation_quota(&node.quotas, STRICT_QUOTA_VERSION);
    let mut response = node.controller.create_partitions(request, quota.clone()).await;
    response.throttle_time_ms = context.mute.pause(quota.throttle_time(Instant::now()));
    response.results.extend(forbidden);
    response
}

fn unauthorized_result(name: Str) -> CreatePartitionsTopicResult {
    let code = ErrorCode::TopicAuthorizationFailed;
    CreatePartitionsTopicResult {
        name,
        error_code: code.code(),
        error_message: Some(Str::from(code.to_string())),
        ..Default::default()
    }
}
