//! DeleteShareGroupOffsets (92): deletes an empty share group's state for the given topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::share::Share;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Row;
use ottla_wire::messages::{
    DeleteShareGroupOffsetsRequest as Request, DeleteShareGroupOffsetsResponse as Response,
};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::RequestContext;
use super::modern_groups::check_group_access;
use super::share_sessions::default_error_message;
use crate::broker::Broker;

/// Responds once the share coordinators have deleted the state.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    match delete(broker, context, request).await {
        Ok(responses) => Response { responses, ..Default::default() },
        Err(error) => Response {
            error_code: error.code(),
            error_message: default_error_message(error),
            ..Default::default()
        },
    }
}

async fn delete(broker: &Broker, context: &RequestContext, request: Request) -> Result<Vec<Row>, ErrorCode> {
    check_group_access::<Share>(broker, context, Operation::Delete, &request.group_id)?;
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }

    let image = broker.image();
    let find = |name: &Str| {
        if broker.allows(context, Operation::Read, Resource::Topic(name)) {
            image.topics.by_name(name).map(|topic| topic.id).ok_or(ErrorCode::UnknownTopicOrPartition)
        } else {
            Err(ErrorCode::TopicAuthorizationFailed)
        }
    };
    let topics: Vec<_> =
        request.topics.into_iter().map(|topic| (find(&topic.topic_name), topic.topic_name)).collect();
    let ids = topics.iter().filter_map(|(topic_id, _)| topic_id.ok()).collect();
    let outcomes = delete_states(broker, copy_str(&request.group_id), ids).await?;

    let row = |(lookup, topic_name): (Result<Uuid, ErrorCode>, Str)| {
        let outcome =
            lookup.and_then(|id| Ok((id, *outcomes.get(&id).ok_or(ErrorCode::UnknownTopicOrPartition)?)));
        let (topic_id, error) = outcome.unwrap_or_else(|error| (Uuid::ZERO, error));
        Row {
            topic_name,
            topic_id,
            error_code: error.code(),
            error_message: default_error_message(error),
            ..Default::default()
        }
    };
    Ok(topics.into_iter().map(row).collect())
}

/// Returns the outcome for each topic for which the group has state.
async fn delete_states(
    broker: &Broker,
    group: Str,
    topics: BTreeSet<Uuid>,
) -> Result<BTreeMap<Uuid, ErrorCode>, ErrorCode> {
    let id = group.clone();
    let mut outcomes = BTreeMap::new();
    let states = broker
        .groups
        .execute(&group, move |shard, write_context| {
            shard.delete_share_offsets(&id, Some(&topics), write_context)
        })
        .await?;

    for ((topic, _), outcome) in broker.share_partitions.persister.delete(&group, &states).await {
        let code = outcomes.entry(topic).or_insert(ErrorCode::None);
        *code = outcome.err().unwrap_or(*code);
    }

    let id = group.clone();
    let deleted = outcomes.iter().filter(|(_, error)| !error.is_error()).map(|(topic, _)| *topic).collect();
    let recorded = broker.groups.execute(&group, move |shard, write_context| {
        shard.on_share_offsets_deleted(&id, &deleted, write_context);
        Ok(())
    });
    recorded.await.map(|()| outcomes)
}
