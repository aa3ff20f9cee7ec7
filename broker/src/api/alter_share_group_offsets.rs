//! AlterShareGroupOffsets (91): resets the start offsets of an empty share group.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinators::group::record::owned;
use ottla_coordinators::group::share::Share;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as Asked;
use ottla_wire::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as Row, AlterShareGroupOffsetsResponseTopic as Topic,
};
use ottla_wire::messages::{
    AlterShareGroupOffsetsRequest as Request, AlterShareGroupOffsetsResponse as Response,
};

use super::RequestContext;
use super::modern_groups::admit;
use super::share_group_heartbeat::initialise;
use super::share_sessions::message;
use crate::broker::Broker;

/// Responds once the share coordinators have stored the new states. Delivery counts are reset, too.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    match alter(broker, context, request).await {
        Ok(responses) => Response { responses, ..Default::default() },
        Err(error) => {
            Response { error_code: error.code(), error_message: message(error), ..Default::default() }
        }
    }
}

async fn alter(broker: &Broker, context: &RequestContext, request: Request) -> Result<Vec<Topic>, ErrorCode> {
    admit::<Share>(broker, context, Operation::Read, &request.group_id)?;
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }

    let group = owned(&request.group_id);
    let image = broker.image();
    let mut starts = BTreeMap::new();
    let may = |it: &Asked| broker.allows(context, Operation::Read, Resource::Topic(&it.topic_name));
    let topics: Vec<_> =
        request.topics.into_iter().map(|it| (may(&it), image.topics.by_name(&it.topic_name), it)).collect();
    for (topic, asked) in
        topics.iter().filter_map(|(may, topic, asked)| Some((topic.filter(|_| *may)?, asked)))
    {
        let existing =
            asked.partitions.iter().filter(|it| topic.partitions.contains_key(&it.partition_index));
        starts.extend(existing.map(|it| ((topic.id, it.partition_index), it.start_offset)));
    }

    let id = group.clone();
    let asked =
        broker.groups.decide(&group, move |shard, turn| shard.reset_share_offsets(&id, starts, turn)).await?;
    let outcomes = initialise(broker, &group, asked).await;

    let topic = |(may, topic, asked): (bool, Option<&Arc<ottla_quorum::image::TopicImage>>, Asked)| {
        let topic_id = topic.map(|it| it.id).unwrap_or_default();
        let otherwise =
            if may { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::TopicAuthorizationFailed };
        let row = |partition_index| {
            let error = outcomes
                .get(&(topic_id, partition_index))
                .map_or(otherwise, |it| it.err().unwrap_or_default());
            Row {
                partition_index,
                error_code: error.code(),
                error_message: message(error),
                ..Default::default()
            }
        };
        let partitions = asked.partitions.iter().map(|it| row(it.partition_index)).collect();
        Topic { topic_name: asked.topic_name, topic_id, partitions, ..Default::default() }
    };
    Ok(topics.into_iter().filter(|(.., asked)| !asked.partitions.is_empty()).map(topic).collect())
}
