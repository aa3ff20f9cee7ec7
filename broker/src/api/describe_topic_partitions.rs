//! DescribeTopicPartitions (75): describes topics and partitions, page by page (KIP-966).

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_quorum::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use ottla_wire::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use ottla_wire::{ErrorCode, Str};

use super::{RequestContext, metadata, operations};
use crate::broker::Broker;
use crate::partition;

/// Responds from the metadata image, with at most `max.request.partition.size.limit` partitions.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = broker.image();
    let limit = request.response_partition_limit.min(broker.config.fetch.max_described_partitions).max(1);
    let (from_topic, from_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.clone(), cursor.partition_index),
        None => (Str::default(), 0),
    };

    // The cursor must name one of the requested topics.
    let is_cursor_unrequested = request.cursor.is_some()
        && !request.topics.is_empty()
        && !request.topics.iter().any(|topic| topic.name == from_topic);
    if from_partition < 0 || is_cursor_unrequested {
        return invalid_cursor_response(&request);
    }

    let page = Page { broker, context, image: &image, remaining: usize::try_from(limit).unwrap_or(1) };
    let names: BTreeSet<Str> = if request.topics.is_empty() {
        image.topics.from_name(&from_topic).map(|topic| topic.name.clone()).collect()
    } else {
        request.topics.into_iter().map(|topic| topic.name).filter(|name| *name >= from_topic).collect()
    };
    page.fill(names, &from_topic, from_partition)
}

fn invalid_cursor_response(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let row = |name: &Str| topic_error(name.clone(), ErrorCode::InvalidRequest);
    DescribeTopicPartitionsResponse {
        topics: request.topics.iter().map(|topic| row(&topic.name)).collect(),
        ..Default::default()
    }
}

struct Page<'a> {
    broker: &'a Broker,
    context: &'a RequestContext,
    image: &'a MetadataImage,
    remaining: usize,
}

impl Page<'_> {
    fn fill(
        mut self,
        names: BTreeSet<Str>,
        from_topic: &Str,
        from_partition: i32,
    ) -> DescribeTopicPartitionsResponse {
        let mut response = DescribeTopicPartitionsResponse::default();
        for name in names {
            if self.remaining == 0 {
                response.next_cursor = Some(cursor(name, 0));
                break;
            }
            if !self.broker.allows(self.context, Operation::Describe, Resource::Topic(&name)) {
                response.topics.push(topic_error(name, ErrorCode::TopicAuthorizationFailed));
                continue;
            }
            let Some(topic) = self.image.topics.by_name(&name) else {
                let operations = operations::of_topic(self.broker, self.context, &name);
                let error = metadata::missing_topic_error(&name);
                response.topics.push(DescribeTopicPartitionsResponseTopic {
                    topic_authorized_operations: operations,
                    ..topic_error(name, error)
                });
                continue;
            };

            let first = if name == *from_topic { from_partition } else { 0 };
            let (row, next) = self.topic(topic, first);
            response.topics.push(row);
            if let Some(next) = next {
                response.next_cursor = Some(cursor(name, next));
                break;
            }
        }

        response
    }

    /// The topic with the partitions that fit on the page, and the first that does not fit.
    fn topic(
        &mut self,
        topic: &TopicImage,
        first: i32,
    ) -> (DescribeTopicPartitionsResponseTopic, Option<i32>) {
        let mut partitions = Vec::new();
        let mut next = None;
        for (index, state) in topic.partitions.range(first..) {
            if self.remaining == 0 {
                next = Some(*index);
                break;
            }
            self.remaining -= 1;
            partitions.push(self.partition(*index, state));
        }

        let row = DescribeTopicPartitionsResponseTopic {
            name: Some(topic.name.clone()),
            topic_id: topic.id,
            is_internal: partition::is_internal(&topic.name),
            partitions,
            topic_authorized_operations: operations::of_topic(self.broker, self.context, &topic.name),
            ..Default::default()
        };
        (row, next)
    }

    fn partition(&self, index: i32, state: &PartitionImage) -> DescribeTopicPartitionsResponsePartition {
        let has_leader = self.image.broker(state.leader).is_some_and(|leader| !leader.fenced);
        let error = if has_leader { ErrorCode::None } else { ErrorCode::LeaderNotAvailable };
        DescribeTopicPartitionsResponsePartition {
            error_code: error.code(),
            partition_index: index,
            leader_id: if has_leader { state.leader } else { -1 },
            leader_epoch: state.leader_epoch,
            replica_nodes: state.replicas.clone(),
            isr_nodes: state.isr.clone(),
            eligible_leader_replicas: Some(state.elr.clone()),
            last_known_elr: Some(state.last_known_elr.clone()),
            offline_replicas: metadata::offline_replicas(self.image, self.context, state),
            ..Default::default()
        }
    }
}

fn cursor(topic_name: Str, partition_index: i32) -> Cursor {
    Cursor { topic_name, partition_index, ..Default::default() }
}

fn topic_error(name: Str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.code(),
        is_internal: partition::is_internal(&name),
        name: Some(name),
        topic_authorized_operations: operations::OPERATIONS_OMITTED,
        ..Default::default()
    }
}
