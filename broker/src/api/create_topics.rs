//! CreateTopics (19): the active controller creates topics.

use std::collections::BTreeSet;
use std::time::Instant;

use ottla_security::{Operation, Resource};
use ottla_wire::messages::create_topics_response::CreatableTopicResult;
use ottla_wire::messages::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::NodeContext;

/// The first version that supports THROTTLING_QUOTA_EXCEEDED. Older clients are only throttled.
const STRICT_QUOTA_VERSION: i16 = 6;

/// Creates the topics that the principal may create.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let forbidden = remove_unauthorized(node, context, &mut request);
    let quota = context.mutation_quota(&node.quotas, STRICT_QUOTA_VERSION);
    let mut response = node.controller.create_topics(request, quota.clone()).await;
    response.throttle_time_ms = context.mute.pause(quota.throttle_time(Instant::now()));

    for topic in &mut response.topics {
        hide_configs(node, context, topic);
    }
    response.topics.extend(forbidden.into_iter().map(unauthorized_result));
    response
}

/// Removes and returns the topics that the principal may not create. `Create` on the cluster covers all
/// topics.
fn remove_unauthorized(
    node: &NodeContext,
    context: &RequestContext,
    request: &mut CreateTopicsRequest,
) -> BTreeSet<Str> {
    if node.allows_cluster_wide(context, Operation::Create) {
        return BTreeSet::new();
    }

    let mut forbidden = BTreeSet::new();
    request.topics.retain(|topic| {
        let allowed = node.allows(context, Operation::Create, Resource::Topic(&topic.name));
        if !allowed {
            forbidden.insert(topic.name.clone());
        }
        allowed
    });
    forbidden
}

/// Hides the topic's configs from principals that may not see them.
fn hide_configs(node: &NodeContext, context: &RequestContext, topic: &mut CreatableTopicResult) {
    let is_created = topic.error_code == ErrorCode::None.code();
    if is_created && !node.would_allow(context, Operation::DescribeConfigs, Resource::Topic(&topic.name)) {
        topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        topic.configs = Some(Vec::new());
        topic.num_partitions = -1;
        topic.replication_factor = -1;
    }
}

fn unauthorized_result(name: Str) -> CreatableTopicResult {
    let code = ErrorCode::TopicAuthorizationFailed;
    CreatableTopicResult {
        name,
        error_code: code.code(),
        error_message: Some(Str::from(code.to_string())),
        ..Default::default()
    }
}
