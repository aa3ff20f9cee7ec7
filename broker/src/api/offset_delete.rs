//! OffsetDelete (47): deletes committed offsets of a group.

use std::sync::Arc;

use ottla_coordinators::group::offsets::TopicNamePartition;
use ottla_coordinators::group::record::copy_str;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::offset_delete_request::{OffsetDeleteRequest, OffsetDeleteRequestTopic};
use ottla_wire::messages::offset_delete_response::{
    OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use super::RequestContext;
use crate::broker::Broker;

/// Deletes a group's committed offsets in partitions that it does not consume.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    match delete(broker, context, &request).await {
        Ok(topics) => OffsetDeleteResponse { topics, ..Default::default() },
        Err(error) => OffsetDeleteResponse { error_code: error.code(), ..Default::default() },
    }
}

async fn delete(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &OffsetDeleteRequest,
) -> Result<Vec<OffsetDeleteResponseTopic>, ErrorCode> {
    let group = copy_str(&request.group_id);
    if !broker.allows(context, Operation::Delete, Resource::Group(&group)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }

    let (mut topics, partitions) = validate_partitions(broker, context, request);
    let id = group.clone();
    let outcomes = broker
        .groups
        .execute(&group, move |shard, write_context| shard.delete_offsets(&id, &partitions, write_context))
        .await?;

    let pending = topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
        .filter(|partition| partition.error_code == 0);
    for (partition, outcome) in pending.zip(outcomes) {
        partition.error_code = outcome.code();
    }
    Ok(topics)
}

/// Returns the preliminary response, and the valid partitions to pass to the coordinator.
fn validate_partitions(
    broker: &Broker,
    context: &RequestContext,
    request: &OffsetDeleteRequest,
) -> (Vec<OffsetDeleteResponseTopic>, Vec<TopicNamePartition>) {
    let image = broker.image();
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut accepted = Vec::new();
    for topic in request.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        let allowed = broker.allows(context, Operation::Read, Resource::Topic(&topic.name));
        let name = copy_str(&topic.name);
        let validate = |index: i32| {
            if !allowed {
                ErrorCode::TopicAuthorizationFailed
            } else if image.partition(&name, index).is_none() {
                ErrorCode::UnknownTopicOrPartition
            } else {
                accepted.push((name.clone(), index));
                ErrorCode::None
            }
        };
        topics.push(response(topic, validate));
    }

    (topics, accepted)
}

fn response(
    topic: &OffsetDeleteRequestTopic,
    mut validate: impl FnMut(i32) -> ErrorCode,
) -> OffsetDeleteResponseTopic {
    let partition = |index: i32| OffsetDeleteResponsePartition {
        partition_index: index,
        error_code: validate(index).code(),
    };
    let partitions =
        topic.partitions.iter().map(|partition| partition.partition_index).map(partition).collect();
    OffsetDeleteResponseTopic { name: topic.name.clone(), partitions }
}
