//! OffsetCommit (8): a group commits offsets.

use std::sync::Arc;

use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::shard::{CommitOffsets, CommitPartition};
use ottla_quorum::image::MetadataImage;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestTopic};
use ottla_wire::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::RequestContext;
use crate::broker::Broker;

/// From this version on, requests name topics by id.
const TOPIC_IDS: i16 = 10;
/// From this version on, there is an error for an unknown group.
const GROUP_ID_NOT_FOUND: i16 = 9;

/// A partition of the request, with the index of its topic in the request. The outcome is `None` until the
/// coordinator has responded.
struct PartitionEntry {
    topic: usize,
    partition: i32,
    outcome: Option<ErrorCode>,
}

/// Stores the offsets that a group commits.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let write = |commit| write_offsets(broker, context, commit);
    validate_and_write(broker, context, request, context.api_version >= TOPIC_IDS, write).await
}

/// Commits the offsets on the coordinator.
///
/// After a restore from backup, former members get UNKNOWN_MEMBER_ID. aiokafka then commits its positions
/// once more without a generation, which would overwrite the restored offsets. An offset reset tool sends the
/// same request, so such commits are rejected per connection.
async fn write_offsets(
    broker: &Broker,
    context: &RequestContext,
    commit: CommitOffsets,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let group = commit.group.clone();
    let is_from_member = commit.generation >= 0;
    if !is_from_member && context.connection_state.rejects_commit(&group, broker.partitions.context().now()) {
        return Err(ErrorCode::UnknownMemberId);
    }

    let committed = broker.groups.execute(&group, |shard, write_context| shard.commit(commit, write_context));
    let result = broker.groups.wait_for_response(&group, committed).await;
    if is_from_member && result == Err(ErrorCode::UnknownMemberId) && broker.image().configs.is_restored() {
        context.connection_state.record_lost_membership(&group);
    }
    result
}

/// Commits the offsets of the partitions that exist and are authorized. `write` returns their outcomes in
/// order.
pub(super) async fn validate_and_write<W: Future<Output = Result<Vec<ErrorCode>, ErrorCode>>>(
    broker: &Broker,
    context: &RequestContext,
    mut request: OffsetCommitRequest,
    by_id: bool,
    write: impl FnOnce(CommitOffsets) -> W,
) -> OffsetCommitResponse {
    if !broker.allows(context, Operation::Read, Resource::Group(&request.group_id)) {
        return error_response(&request, ErrorCode::GroupAuthorizationFailed);
    }

    let image = broker.image();
    let find = |topic: &OffsetCommitRequestTopic| find_topic(broker, context, &image, topic, by_id);
    // A topic that exists but has no partitions in the request is not in the response.
    request.topics.retain(|topic| !topic.partitions.is_empty() || find(topic).is_err());
    let (mut entries, accepted) = validate_partitions(&image, &request, find);

    let count = accepted.len();
    if count > 0 {
        let outcomes =
            write(commit(context, &request, accepted)).await.unwrap_or_else(|error| vec![error; count]);
        for (entry, outcome) in entries.iter_mut().filter(|entry| entry.outcome.is_none()).zip(outcomes) {
            entry.outcome = Some(outcome);
        }
    }

    respond(&request, &entries)
}

/// Checks that each partition exists and is authorized. Also returns the valid ones, for the coordinator.
fn validate_partitions(
    image: &MetadataImage,
    request: &OffsetCommitRequest,
    find: impl Fn(&OffsetCommitRequestTopic) -> Result<(Str, Uuid), ErrorCode>,
) -> (Vec<PartitionEntry>, Vec<CommitPartition>) {
    let mut entries = Vec::new();
    let mut accepted = Vec::new();
    for (index, topic) in request.topics.iter().enumerate() {
        let lookup = find(topic);
        for partition in &topic.partitions {
            let outcome = match &lookup {
                Err(error) => Some(*error),
                Ok((name, topic_id)) if image.partition(name, partition.partition_index).is_some() => {
                    accepted.push(CommitPartition {
                        topic: name.clone(),
                        topic_id: *topic_id,
                        partition: partition.partition_index,
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.committed_metadata.as_ref().map(copy_str).unwrap_or_default(),
                    });
                    None
                }
                Ok(_) => Some(ErrorCode::UnknownTopicOrPartition),
            };
            entries.push(PartitionEntry { topic: index, partition: partition.partition_index, outcome });
        }
    }

    (entries, accepted)
}

fn find_topic(
    broker: &Broker,
    context: &RequestContext,
    image: &MetadataImage,
    topic: &OffsetCommitRequestTopic,
    by_id: bool,
) -> Result<(Str, Uuid), ErrorCode> {
    let topic_image =
        if by_id { image.topics.by_id(&topic.topic_id) } else { image.topics.by_name(&topic.name) };
    let name = match topic_image {
        Some(topic_image) => &topic_image.name,
        None if by_id => return Err(ErrorCode::UnknownTopicId),
        None => &topic.name,
    };
    if !broker.allows(context, Operation::Read, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }

    let topic_image = topic_image.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok((topic_image.name.clone(), topic_image.id))
}

fn commit(
    context: &RequestContext,
    request: &OffsetCommitRequest,
    partitions: Vec<CommitPartition>,
) -> CommitOffsets {
    CommitOffsets {
        group: copy_str(&request.group_id),
        member_id: copy_str(&request.member_id),
        instance_id: request.group_instance_id.as_ref().map(copy_str),
        generation: request.generation_id_or_member_epoch,
        retention_ms: (request.retention_time_ms != -1).then_some(request.retention_time_ms),
        supports_member_epochs: context.api_version >= GROUP_ID_NOT_FOUND,
        partitions,
    }
}

/// The response with one error for all partitions.
pub(super) fn error_response(request: &OffsetCommitRequest, error: ErrorCode) -> OffsetCommitResponse {
    let mut entries = Vec::new();
    for (index, topic) in request.topics.iter().enumerate() {
        entries.extend(topic.partitions.iter().map(|partition| PartitionEntry {
            topic: index,
            partition: partition.partition_index,
            outcome: Some(error),
        }));
    }
    respond(request, &entries)
}

fn respond(request: &OffsetCommitRequest, entries: &[PartitionEntry]) -> OffsetCommitResponse {
    // Entries are in the order of the topics.
    let mut entries = entries.iter().peekable();
    let topic = |(index, topic): (usize, &OffsetCommitRequestTopic)| {
        let topic_entries = std::iter::from_fn(|| entries.next_if(|entry| entry.topic == index));
        OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic_entries.map(partition).collect(),
            ..Default::default()
        }
    };

    let topics = request.topics.iter().enumerate().map(topic).collect();
    OffsetCommitResponse { topics, ..Default::default() }
}

fn partition(entry: &PartitionEntry) -> OffsetCommitResponsePartition {
    OffsetCommitResponsePartition {
        partition_index: entry.partition,
        error_code: entry.outcome.unwrap_or(ErrorCode::UnknownServerError).code(),
        ..Default::default()
    }
}
