//! DeleteTopics (20): the active controller deletes topics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_security::{Operation, Resource};
use ottla_wire::messages::delete_topics_request::DeleteTopicState;
use ottla_wire::messages::delete_topics_response::DeletableTopicResult;
use ottla_wire::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::{RequestContext, forward};
use crate::backup::LAST_POINT_TIMEOUT;
use crate::broker::{Broker, NodeContext};

/// The first version that supports THROTTLING_QUOTA_EXCEEDED. Older clients are only throttled.
const STRICT_QUOTA_VERSION: i16 = 5;
/// The first version that supports TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_VERSION: i16 = 3;

/// Creates a final restore point in the backup, so that it has the topics' last records. Then forwards the
/// request, whether or not that succeeded.
pub(super) async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    if needs_final_restore_point(broker, context, &request) {
        // Leave half of the request's timeout for the deletion. Some clients set no timeout.
        let half = u64::try_from(request.timeout_ms / 2).ok().filter(|ms| *ms > 0);
        let limit = half.map_or(LAST_POINT_TIMEOUT, |ms| Duration::from_millis(ms).min(LAST_POINT_TIMEOUT));
        broker.backup.create_final_restore_point("a topic deletion", limit).await;
    }

    forward::handle(broker, context, request).await
}

/// A restore point costs object store requests, so only a principal that may delete a topic triggers one.
fn needs_final_restore_point(
    broker: &Broker,
    context: &RequestContext,
    request: &DeleteTopicsRequest,
) -> bool {
    let image = broker.image();
    let names =
        request.topic_names.iter().chain(request.topics.iter().filter_map(|topic| topic.name.as_ref()));
    let by_name = names.filter_map(|name| image.topics.by_name(name));
    let by_id = request.topics.iter().filter_map(|topic| image.topics.by_id(&topic.topic_id));

    by_name.chain(by_id).any(|topic| {
        broker.backup.needs_final_restore_point(&topic.name)
            && (broker.would_allow(context, Operation::Delete, Resource::Cluster)
                || broker.would_allow(context, Operation::Delete, Resource::Topic(&topic.name)))
    })
}

/// Deletes the topics that the principal may delete.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    mut request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let forbidden = remove_unauthorized(node, context, &mut request);
    let quota = context.mutation_quota(&node.quotas, STRICT_QUOTA_VERSION);
    let mut response = node.controller.delete_topics(request, quota.clone()).await;
    response.throttle_time_ms = context.mute.pause(quota.throttle_time(Instant::now()));
    response.responses.extend(forbidden);

    if context.api_version < DELETION_DISABLED_VERSION {
        for topic in &mut response.responses {
            if topic.error_code == ErrorCode::TopicDeletionDisabled.code() {
                topic.error_code = ErrorCode::InvalidRequest.code();
            }
        }
    }
    response
}

fn remove_unauthorized(
    node: &NodeContext,
    context: &RequestContext,
    request: &mut DeleteTopicsRequest,
) -> Vec<DeletableTopicResult> {
    let image = node.controller.image();
    let name_of = |state: &DeleteTopicState| {
        let by_id = || image.topics.by_id(&state.topic_id).map(|topic| topic.name.clone());
        state.name.clone().or_else(by_id)
    };
    if node.allows_cluster_wide(context, Operation::Delete) {
        return Vec::new();
    }

    let allows = |operation: Operation, name: &str| node.allows(context, operation, Resource::Topic(name));
    // Only a principal that may describe a topic learns that it does not exist.
    let code = |name: &str| {
        if image.topics.by_name(name).is_none() && allows(Operation::Describe, name) {
            ErrorCode::UnknownTopicOrPartition
        } else {
            ErrorCode::TopicAuthorizationFailed
        }
    };

    let mut forbidden = Vec::new();
    request.topics.retain(|state| {
        let Some(name) = name_of(state) else { return true };
        if allows(Operation::Delete, &name) {
            return true;
        }

        // If the request uses the topic's ID, revealing its name requires `Describe`.
        let reveal_name = state.name.is_some() || allows(Operation::Describe, &name);
        forbidden.push(error_result(code(&name), reveal_name.then_some(name), state.topic_id));
        false
    });
    request.topic_names.retain(|name| {
        let allowed = allows(Operation::Delete, name);
        if !allowed {
            forbidden.push(error_result(code(name), Some(name.clone()), Uuid::ZERO));
        }
        allowed
    });

    forbidden
}

fn error_result(code: ErrorCode, name: Option<Str>, topic_id: Uuid) -> DeletableTopicResult {
    DeletableTopicResult {
        name,
        topic_id,
        error_code: code.code(),
        error_message: Some(Str::from(code.to_string())),
        ..Default::default()
    }
}
