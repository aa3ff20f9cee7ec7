//! DeleteRecords (21): raises the log start offsets of partitions (KIP-107). The response is sent once this
//! broker has checkpointed the new offsets, and all live replicas have applied them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_log::Offset;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use ottla_wire::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::Broker;
use crate::partition::{Partition, is_internal};

/// The offset that means the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// The low watermark of a partition with an error.
const NO_LOW_WATERMARK: i64 = -1;

/// Makes the records below the requested offsets unreadable. The next retention check deletes their files.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = tokio::time::Instant::now() + timeout;

    // If the request names a partition twice, the last offset wins.
    let mut requested: BTreeMap<Str, BTreeMap<i32, i64>> = BTreeMap::new();
    for topic in request.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
        let offsets = topic.partitions.iter().map(|partition| (partition.partition_index, partition.offset));
        requested.entry(topic.name).or_default().extend(offsets);
    }

    let mut topics = Vec::with_capacity(requested.len());
    let mut changed_partitions = Vec::new();
    for (name, offsets) in requested {
        let topic_error = check_topic(broker, context, &name);
        let mut partitions = Vec::with_capacity(offsets.len());
        for (index, offset) in offsets {
            let start = match topic_error {
                Some(code) => Err(code),
                None => delete(broker, &name, index, offset, deadline).await,
            };
            changed_partitions.extend(start.and_then(|_| broker.find_partition(&name, index)));
            partitions.push(row(index, start));
        }
        topics.push(DeleteRecordsTopicResult { name, partitions, ..Default::default() });
    }

    if !changed_partitions.is_empty() && !checkpoint(broker, changed_partitions).await {
        let rows = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        rows.filter(|row| row.error_code == 0)
            .for_each(|result| *result = row(result.partition_index, Err(ErrorCode::KafkaStorageError)));
    }

    for topic in &mut topics {
        for result in topic.partitions.iter_mut().filter(|result| result.error_code == 0) {
            let start = Offset(result.low_watermark);
            *result = row(
                result.partition_index,
                wait_for_replicas(broker, &topic.name, result.partition_index, start, deadline).await,
            );
        }
    }

    DeleteRecordsResponse { topics, ..Default::default() }
}

fn check_topic(broker: &Broker, context: &RequestContext, topic: &Str) -> Option<ErrorCode> {
    if !broker.allows(context, Operation::Delete, Resource::Topic(topic)) {
        Some(ErrorCode::TopicAuthorizationFailed)
    } else if broker.image().topics.by_name(topic).is_none() {
        Some(ErrorCode::UnknownTopicOrPartition)
    } else {
        None
    }
}

async fn delete(
    broker: &Broker,
    topic: &Str,
    index: i32,
    offset: i64,
    deadline: tokio::time::Instant,
) -> Result<Offset, ErrorCode> {
    if is_internal(topic) && broker.image().partition(topic, index).is_some() {
        return Err(ErrorCode::InvalidTopicException);
    }

    let partition = broker.find_partition(topic, index)?;
    let before = (offset != HIGH_WATERMARK).then_some(Offset(offset));

    let should_abort = || partition.has_other_leader() || deadline <= tokio::time::Instant::now();
    match partition.run_when_unlocked(should_abort, move |partition| partition.delete_records(before)).await {
        Some(deleted) => deleted.map_err(|error| error.code()),
        None if partition.has_other_leader() => Err(ErrorCode::NotLeaderOrFollower),
        None => Err(ErrorCode::RequestTimedOut),
    }
}

/// Waits until no live replica has records below `start`.
async fn wait_for_replicas(
    broker: &Broker,
    topic: &str,
    index: i32,
    start: Offset,
    deadline: tokio::time::Instant,
) -> Result<Offset, ErrorCode> {
    let partition = broker.find_partition(topic, index)?;
    match tokio::time::timeout_at(deadline, partition.wait_low_watermark(start)).await {
        Ok(low) => low.map_err(|error| error.code()),
        Err(_) => Err(ErrorCode::RequestTimedOut),
    }
}

/// Writes the log start offsets to disk. Returns whether that worked.
async fn checkpoint(broker: &Broker, changed_partitions: Vec<Arc<Partition>>) -> bool {
    let partitions = Arc::clone(&broker.partitions);
    tokio::task::spawn_blocking(move || partitions.checkpoint_log_starts(&changed_partitions))
        .await
        .unwrap_or(false)
}

fn row(partition_index: i32, start: Result<Offset, ErrorCode>) -> DeleteRecordsPartitionResult {
    DeleteRecordsPartitionResult {
        partition_index,
        low_watermark: start.map_or(NO_LOW_WATERMARK, |start| start.0),
        error_code: start.err().unwrap_or_default().code(),
        ..Default::default()
    }
}
