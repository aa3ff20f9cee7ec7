//! DescribeProducers (61): the active producers of partitions, and their open transactions (KIP-664).

use std::sync::Arc;

use ottla_controller::check_topic_name;
use ottla_log::ActiveProducer;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use ottla_wire::messages::{DescribeProducersRequest, DescribeProducersResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::Broker;

/// Only this many partitions of a topic get its error message, which can quote a name of any length.
const MAX_MESSAGES: usize = 16;

/// An error and its message.
type ErrorWithMessage = (ErrorCode, Option<Str>);

/// Responds from the producer state of each partition's log.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let topic_error = check_topic(broker, context, &topic.name);
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for (position, index) in topic.partition_indexes.iter().enumerate() {
            let result = match &topic_error {
                Some((code, message)) => Err((*code, message.clone().filter(|_| position < MAX_MESSAGES))),
                None => producers(broker, &topic.name, *index).await.map_err(|code| (code, None)),
            };
            partitions.push(row(*index, result));
        }
        topics.push(TopicResponse { name: topic.name, partitions, ..Default::default() });
    }

    DescribeProducersResponse { topics, ..Default::default() }
}

fn check_topic(broker: &Broker, context: &RequestContext, topic: &Str) -> Option<ErrorWithMessage> {
    if let Err(error) = check_topic_name(topic) {
        return Some((error.code, Some(error.message)));
    }

    let code = if !broker.allows(context, Operation::Read, Resource::Topic(topic)) {
        ErrorCode::TopicAuthorizationFailed
    } else if broker.image().topics.by_name(topic).is_none() {
        ErrorCode::UnknownTopicOrPartition
    } else {
        return None;
    };
    Some((code, Some(Str::from(code.to_string()))))
}

async fn producers(broker: &Broker, topic: &Str, index: i32) -> Result<Vec<ActiveProducer>, ErrorCode> {
    let partition = broker.find_partition(topic, index)?;
    let producers =
        partition.run_when_unlocked(|| partition.is_handed_over(), |partition| partition.active_producers());
    producers.await.ok_or(ErrorCode::KafkaStorageError)?.map_err(|error| error.code())
}

fn row(partition_index: i32, result: Result<Vec<ActiveProducer>, ErrorWithMessage>) -> PartitionResponse {
    let state = |producer: ActiveProducer| ProducerState {
        producer_id: producer.producer_id,
        producer_epoch: i32::from(producer.epoch),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp.0,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.txn_start.map_or(-1, |offset| offset.0),
        ..Default::default()
    };

    match result {
        Ok(producers) => PartitionResponse {
            partition_index,
            active_producers: producers.into_iter().map(state).collect(),
            ..Default::default()
        },
        Err((code, error_message)) => PartitionResponse {
            partition_index,
            error_code: code.code(),
            error_message,
            ..Default::default()
        },
    }
}
