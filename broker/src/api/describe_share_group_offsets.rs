//! DescribeShareGroupOffsets (90): the start offset and lag of each partition of a share group.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use ottla_coordinators::group::modern::{Partitions, by_topic};
use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::share::Share;
use ottla_coordinators::share_state::UNSET_START_OFFSET;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as RequestGroup;
use ottla_wire::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Row,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use ottla_wire::messages::read_share_group_state_summary_response::PartitionResult as Summary;
use ottla_wire::messages::{
    DescribeShareGroupOffsetsRequest as Request, DescribeShareGroupOffsetsResponse as Response,
};
use ottla_wire::{ErrorCode, Str};

use super::modern_groups::check_group_access;
use super::share_sessions::default_error_message;
use super::{RequestContext, duplicates};
use crate::broker::Broker;

/// The first version whose response includes the lag.
const LAG_FROM: i16 = 1;

/// Reads the start offsets from the share coordinators, and the end offsets from the partition leaders.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, mut request: Request) -> Response {
    duplicates::limit(&mut request.groups, |group| Some(group.group_id.clone()));
    let mut groups = Vec::new();
    for requested in request.groups {
        let group_id = requested.group_id.clone();
        groups.push(match describe(broker, context, requested).await {
            Ok(topics) => Group { group_id, topics, ..Default::default() },
            Err(error) => Group { group_id, error_code: error.code(), ..Default::default() },
        });
    }
    Response { groups, ..Default::default() }
}

async fn describe(
    broker: &Broker,
    context: &RequestContext,
    request: RequestGroup,
) -> Result<Vec<Topic>, ErrorCode> {
    check_group_access::<Share>(broker, context, Operation::Describe, &request.group_id)?;

    let group = copy_str(&request.group_id);
    let image = broker.image();
    let can_describe = |name: &Str| broker.allows(context, Operation::Describe, Resource::Topic(name));
    let requested: Vec<(Str, Vec<i32>)> = match request.topics {
        Some(topics) => topics.into_iter().map(|topic| (topic.topic_name, topic.partitions)).collect(),
        None => {
            let id = group.clone();
            let all =
                broker.groups.execute(&group, move |shard, _| Ok(shard.initialized_partitions(&id))).await?;
            let with_topic_name =
                |(id, partitions)| Some((image.topics.by_id(&id)?.name.clone(), partitions));
            by_topic(&all)
                .into_iter()
                .filter_map(with_topic_name)
                .filter(|(name, _)| can_describe(name))
                .collect()
        }
    };

    let (authorized, unauthorized): (Vec<_>, Vec<_>) =
        requested.into_iter().partition(|(name, _)| can_describe(name));
    let existing =
        authorized.iter().filter_map(|(name, partitions)| Some((image.topics.by_name(name)?, partitions)));
    let existing: Partitions = existing
        .flat_map(|(topic, indexes)| {
            indexes
                .iter()
                .filter(|index| topic.partitions.contains_key(index))
                .map(|index| (topic.id, *index))
        })
        .collect();

    let summaries = broker.share_partitions.persister.summaries(&group, &existing).await;
    let rows = summaries.into_iter().filter_map(|(key, summary)| {
        let name = image.topics.by_id(&key.0)?.name.clone();
        Some(async move { (key, row(broker, context, &name, key.1, summary).await) })
    });
    let rows: Vec<_> = rows.collect();
    let rows: BTreeMap<_, _> = join_all(rows).await.into_iter().collect();

    let authorized = authorized.into_iter().map(|(topic_name, indexes)| {
        let topic_id = image.topics.by_name(&topic_name).map(|topic| topic.id).unwrap_or_default();
        let row = |index| {
            rows.get(&(topic_id, index)).cloned().unwrap_or_else(|| without_offset(index, ErrorCode::None))
        };
        Topic {
            topic_name,
            topic_id,
            partitions: indexes.into_iter().map(row).collect(),
            ..Default::default()
        }
    });
    let unauthorized = unauthorized.into_iter().map(|(topic_name, indexes)| {
        let partitions = indexes
            .into_iter()
            .map(|index| without_offset(index, ErrorCode::TopicAuthorizationFailed))
            .collect();
        Topic { topic_name, partitions, ..Default::default() }
    });
    Ok(authorized.chain(unauthorized).collect())
}

async fn row(
    broker: &Broker,
    context: &RequestContext,
    topic: &Str,
    partition_index: i32,
    summary: Result<Summary, ErrorCode>,
) -> Row {
    let Summary { start_offset, leader_epoch, delivery_complete_count: completed_count, .. } = match summary {
        Ok(summary) => summary,
        Err(error) => return without_offset(partition_index, error),
    };
    let row = Row { partition_index, start_offset, leader_epoch, ..Default::default() };
    if context.api_version < LAG_FROM || start_offset == UNSET_START_OFFSET || completed_count < 0 {
        return row;
    }

    match broker.share_partitions.end_offset(topic, partition_index).await {
        Ok(end) => {
            Row { lag: end.saturating_sub(start_offset).saturating_sub(completed_count.into()).max(0), ..row }
        }
        Err(error) => without_offset(partition_index, error),
    }
}

fn without_offset(partition_index: i32, error: ErrorCode) -> Row {
    let error_code = error.code();
    let error_message = default_error_message(error);
    Row { partition_index, start_offset: UNSET_START_OFFSET, error_code, error_message, ..Default::default() }
}
