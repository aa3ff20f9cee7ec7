//! OffsetFetch (9): the offsets that groups have committed.

use std::collections::HashMap;
use std::slice;
use std::sync::Arc;

use futures::future::join_all;
use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::shard::{FetchOffsets, FetchOffsetsTopic, FetchedOffset, FetchedTopic};
use ottla_quorum::image::MetadataImage;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use ottla_wire::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::RequestContext;
use super::duplicates::{self, Occurrences};
use crate::broker::Broker;

/// From this version on, a request may name many groups.
const BATCHED_FROM: i16 = 8;
/// From this version on, requests name topics by id.
const TOPIC_IDS: i16 = 10;
/// From this version on, the response has an error for the whole group.
const GROUP_ERROR: i16 = 2;

/// The offset in the response for a partition without a committed one.
const NO_OFFSET: i64 = -1;

/// Returns the offsets that groups have committed.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    duplicates::limit(&mut request.groups, |group| group.topics.is_none().then(|| group.group_id.clone()));
    let stable = request.require_stable;
    if context.api_version >= BATCHED_FROM {
        limit_duplicate_partitions(&mut request.groups);
        let groups = request.groups.iter().map(|group| fetch_group(broker, context, group, stable));
        return OffsetFetchResponse { groups: join_all(groups).await, ..Default::default() };
    }

    let mut group = single_group(request);
    limit_duplicate_partitions(slice::from_mut(&mut group));
    let fetched = fetch_group(broker, context, &group, stable).await;
    single_response(context, &group, fetched)
}

/// Each partition's response has its metadata, of up to some kilobytes. Groups and topics may repeat too.
fn limit_duplicate_partitions(groups: &mut [OffsetFetchRequestGroup]) {
    let mut by_group: HashMap<Str, HashMap<(Str, Uuid), Occurrences<i32>>> = HashMap::new();
    for group in groups {
        let by_topic = by_group.entry(group.group_id.clone()).or_default();
        for topic in group.topics.iter_mut().flatten() {
            let occurrences = by_topic.entry((topic.name.clone(), topic.topic_id)).or_default();
            duplicates::limit_with(occurrences, &mut topic.partition_indexes, |index| Some(*index));
        }
    }
}

async fn fetch_group(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let fetched = match &request.topics {
        Some(topics) => fetch_topics(broker, context, request, topics, require_stable).await,
        None => fetch_all(broker, context, request, require_stable).await,
    };
    let group_id = request.group_id.clone();
    match fetched {
        Ok(topics) => OffsetFetchResponseGroup { group_id, topics, ..Default::default() },
        Err(error) => OffsetFetchResponseGroup { group_id, error_code: error.code(), ..Default::default() },
    }
}

async fn fetch_topics(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &OffsetFetchRequestGroup,
    topics: &[OffsetFetchRequestTopics],
    require_stable: bool,
) -> Result<Vec<OffsetFetchResponseTopics>, ErrorCode> {
    let image = broker.image();
    let lookups: Vec<_> = topics.iter().map(|topic| find_topic(broker, context, &image, topic)).collect();
    let requested = lookups.iter().flatten().cloned().collect();
    let mut fetched =
        fetch_from_coordinator(broker, context, request, Some(requested), require_stable).await?.into_iter();

    let mut responses = Vec::with_capacity(topics.len());
    let mut failed = Vec::new();
    for (topic, lookup) in topics.iter().zip(lookups) {
        match lookup {
            Ok(_) => responses
                .extend(fetched.next().map(|fetched| topic_response(context, topic.topic_id, fetched))),
            Err(error) => failed.push(topic_error(topic, error)),
        }
    }

    // As in Kafka, topics with an error come last.
    responses.append(&mut failed);
    Ok(responses)
}

async fn fetch_all(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &OffsetFetchRequestGroup,
    require_stable: bool,
) -> Result<Vec<OffsetFetchResponseTopics>, ErrorCode> {
    let fetched = fetch_from_coordinator(broker, context, request, None, require_stable).await?;

    let image = broker.image();
    let visible =
        |topic: &FetchedTopic| broker.allows(context, Operation::Describe, Resource::Topic(&topic.name));
    let identified = |topic: FetchedTopic| {
        let topic_id = image.topics.by_name(&topic.name).map_or(Uuid::ZERO, |topic| topic.id);
        // These versions identify topics only by ID, so a deleted topic cannot be returned.
        let is_identifiable = context.api_version < TOPIC_IDS || topic_id != Uuid::ZERO;
        is_identifiable.then(|| topic_response(context, topic_id, topic))
    };
    Ok(fetched.into_iter().filter(visible).filter_map(identified).collect())
}

async fn fetch_from_coordinator(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &OffsetFetchRequestGroup,
    topics: Option<Vec<FetchOffsetsTopic>>,
    require_stable: bool,
) -> Result<Vec<FetchedTopic>, ErrorCode> {
    if !broker.allows(context, Operation::Describe, Resource::Group(&request.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }

    let group = copy_str(&request.group_id);
    let member_id = request.member_id.as_ref().map(copy_str);
    let member_epoch = request.member_epoch;
    let fetch = FetchOffsets { group: group.clone(), member_id, member_epoch, topics, require_stable };

    if !require_stable {
        let fetched =
            broker.groups.read(&group, move |shard, context| shard.fetch_replicated(&fetch, context));
        return broker.groups.wait_for_response(&group, fetched).await;
    }

    let log = broker.groups.log_of(&group);
    let fetched = broker
        .groups
        .submit(&group, move |shard, write_context, reply| shard.fetch(&fetch, reply, write_context));
    let fetched = broker.groups.wait_for_response(&group, fetched).await?;

    // A stale offset from a deposed coordinator would make the application reprocess committed records.
    broker.leadership_check.confirm(log).await?;
    Ok(fetched)
}

fn find_topic(
    broker: &Broker,
    context: &RequestContext,
    image: &MetadataImage,
    topic: &OffsetFetchRequestTopics,
) -> Result<FetchOffsetsTopic, ErrorCode> {
    let by_id = context.api_version >= TOPIC_IDS;
    let topic_image =
        if by_id { image.topics.by_id(&topic.topic_id) } else { image.topics.by_name(&topic.name) };
    let name = match topic_image {
        Some(topic_image) => &topic_image.name,
        None if by_id => return Err(ErrorCode::UnknownTopicId),
        None => &topic.name,
    };
    if !broker.allows(context, Operation::Describe, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }

    let topic_id = topic_image.map_or(Uuid::ZERO, |topic_image| topic_image.id);
    Ok(FetchOffsetsTopic { name: name.clone(), topic_id, partitions: topic.partition_indexes.clone() })
}

fn topic_response(
    context: &RequestContext,
    topic_id: Uuid,
    topic: FetchedTopic,
) -> OffsetFetchResponseTopics {
    let partitions = topic.partitions.into_iter().map(|(index, offset)| partition(index, offset)).collect();
    let by_id = context.api_version >= TOPIC_IDS;
    OffsetFetchResponseTopics {
        name: if by_id { Str::default() } else { topic.name },
        topic_id: if by_id { topic_id } else { Uuid::ZERO },
        partitions,
        ..Default::default()
    }
}

fn partition(partition_index: i32, offset: FetchedOffset) -> OffsetFetchResponsePartitions {
    match offset {
        FetchedOffset::Committed(offset) => OffsetFetchResponsePartitions {
            partition_index,
            committed_offset: offset.offset,
            committed_leader_epoch: offset.leader_epoch,
            metadata: Some(offset.metadata),
            ..Default::default()
        },
        FetchedOffset::Absent => without_offset(partition_index, ErrorCode::None),
        FetchedOffset::Unstable => without_offset(partition_index, ErrorCode::UnstableOffsetCommit),
    }
}

fn without_offset(partition_index: i32, error: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: NO_OFFSET,
        committed_leader_epoch: -1,
        metadata: Some(Str::default()),
        error_code: error.code(),
        ..Default::default()
    }
}

fn topic_error(topic: &OffsetFetchRequestTopics, error: ErrorCode) -> OffsetFetchResponseTopics {
    OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.iter().map(|index| without_offset(*index, error)).collect(),
        ..Default::default()
    }
}

/// Older versions have the fields of their only group at the top level.
fn single_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topic = |topic: OffsetFetchRequestTopic| OffsetFetchRequestTopics {
        name: topic.name,
        partition_indexes: topic.partition_indexes,
        ..Default::default()
    };
    OffsetFetchRequestGroup {
        group_id: request.group_id,
        topics: request.topics.map(|topics| topics.into_iter().map(topic).collect()),
        ..Default::default()
    }
}

fn single_response(
    context: &RequestContext,
    request: &OffsetFetchRequestGroup,
    mut fetched: OffsetFetchResponseGroup,
) -> OffsetFetchResponse {
    if context.api_version < GROUP_ERROR && fetched.error_code != 0 {
        let error = ErrorCode::try_from(fetched.error_code).unwrap_or(ErrorCode::UnknownServerError);
        fetched.topics = request.topics.iter().flatten().map(|topic| topic_error(topic, error)).collect();
    }

    let partition = |partition: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
        ..Default::default()
    };
    let topic = |topic: OffsetFetchResponseTopics| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
        ..Default::default()
    };

    OffsetFetchResponse {
        topics: fetched.topics.into_iter().map(topic).collect(),
        error_code: fetched.error_code,
        ..Default::default()
    }
}
