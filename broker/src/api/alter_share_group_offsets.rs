//! AlterShareGroupOffsets (91): resets the start offsets of an empty share group.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::share::Share;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as RequestTopic;
use ottla_wire::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as Row, AlterShareGroupOffsetsResponseTopic as Topic,
};
use ottla_wire::messages::{
    AlterShareGroupOffsetsRequest as Request, AlterShareGroupOffsetsResponse as Response,
};

use super::RequestContext;
use super::modern_groups::check_group_access;
use super::share_group_heartbeat::initialize_state;
use super::share_sessions::default_error_message;
use crate::broker::Broker;

/// Responds once the share coordinators have stored the new states. Delivery counts are reset, too.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    match alter(broker, context, request).await {
        Ok(responses) => Response { responses, ..Default::default() },
        Err(error) => Response {
            error_code: error.code(),
            error_message: default_error_message(error),
            ..Default::default()
        },
    }
}

async fn alter(broker: &Broker, context: &RequestContext, request: Request) -> Result<Vec<Topic>, ErrorCode> {
    check_group_access::<Share>(broker, context, Operation::Read, &request.group_id)?;
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }

    let group = copy_str(&request.group_id);
    let image = broker.image();
    let mut start_offsets = BTreeMap::new();
    let can_read =
        |topic: &RequestTopic| broker.allows(context, Operation::Read, Resource::Topic(&topic.topic_name));
    let topics: Vec<_> = request
        .topics
        .into_iter()
        .map(|topic| (can_read(&topic), image.topics.by_name(&topic.topic_name), topic))
        .collect();
    for (topic, requested) in topics
        .iter()
        .filter_map(|(can_read, topic, requested)| Some((topic.filter(|_| *can_read)?, requested)))
    {
        let existing = requested
            .partitions
            .iter()
            .filter(|partition| topic.partitions.contains_key(&partition.partition_index));
        start_offsets.extend(
            existing.map(|partition| ((topic.id, partition.partition_index), partition.start_offset)),
        );
    }

    let id = group.clone();
    let requested = broker
        .groups
        .execute(&group, move |shard, write_context| {
            shard.reset_share_offsets(&id, start_offsets, write_context)
        })
        .await?;
    let outcomes = initialize_state(broker, &group, requested).await;

    let topic = |(can_read, topic, requested): (
        bool,
        Option<&Arc<ottla_quorum::image::TopicImage>>,
        RequestTopic,
    )| {
        let topic_id = topic.map(|topic| topic.id).unwrap_or_default();
        let default_error =
            if can_read { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::TopicAuthorizationFailed };
        let row = |partition_index| {
            let error = outcomes
                .get(&(topic_id, partition_index))
                .map_or(default_error, |outcome| outcome.err().unwrap_or_default());
            Row {
                partition_index,
                error_code: error.code(),
                error_message: default_error_message(error),
                ..Default::default()
            }
        };
        let partitions =
            requested.partitions.iter().map(|partition| row(partition.partition_index)).collect();
        Topic { topic_name: requested.topic_name, topic_id, partitions, ..Default::default() }
    };
    Ok(topics.into_iter().filter(|(.., requested)| !requested.partitions.is_empty()).map(topic).collect())
}
