//! ListOffsets (2): looks up offsets by timestamp, and special offsets such as the earliest and the latest.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use ottla_wire::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_wire::{ErrorCode, Str};
use tokio::time::{Instant, timeout_at};

use super::RequestContext;
use crate::broker::Broker;
use crate::partition::{Isolation, Partition, PartitionError};

/// The special negative timestamps, and the versions that support them.
mod special {
    pub(super) const LATEST: i64 = -1;
    pub(super) const EARLIEST: i64 = -2;
    pub(super) const MAX_TIMESTAMP: i64 = -3;
    pub(super) const EARLIEST_LOCAL: i64 = -4;
    pub(super) const LATEST_TIERED: i64 = -5;
    pub(super) const EARLIEST_PENDING_UPLOAD: i64 = -6;

    pub(super) fn is_supported(timestamp: i64, version: i16) -> bool {
        match timestamp {
            MAX_TIMESTAMP => version >= 7,
            EARLIEST_LOCAL => version >= 8,
            LATEST_TIERED => version >= 9,
            EARLIEST_PENDING_UPLOAD => version >= 11,
            other => other >= EARLIEST,
        }
    }
}

/// The number of a request's partitions that are searched concurrently.
const CONCURRENT_LOOKUPS: usize = 8;
/// The replica id of consumers.
const CONSUMER: i32 = -1;
/// The replica id of tools that read any replica, up to its log end.
const DEBUGGING_CONSUMER: i32 = -2;
/// The first version that supports OFFSET_NOT_AVAILABLE.
const NOT_AVAILABLE_FROM: i16 = 5;

/// The leader epoch that a client sends if it has none.
const NO_EPOCH: i32 = -1;

/// Timestamp, offset and leader epoch; -1 where there is none.
type TimestampAndOffset = (i64, i64, i32);

const NOT_FOUND: TimestampAndOffset = (-1, -1, -1);

/// Looks up each partition.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let isolation = match (request.replica_id, request.isolation_level) {
        (CONSUMER, 1) => Isolation::ReadCommitted,
        (CONSUMER, _) => Isolation::ReadUncommitted,
        _ => Isolation::LogEnd,
    };
    let allow_follower = request.replica_id == DEBUGGING_CONSUMER;
    let is_valid_isolation = matches!(request.isolation_level, 0 | 1);
    let deadline = remote_deadline(broker, &request);

    let mut topics: Vec<ListOffsetsTopicResponse> = Vec::with_capacity(request.topics.len());
    for mut topic in merge_topics(request.topics) {
        let duplicates = remove_duplicates(&mut topic.partitions);
        let is_allowed = broker.allows(context, Operation::Describe, Resource::Topic(&topic.name));

        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for chunk in topic.partitions.chunks(CONCURRENT_LOOKUPS) {
            let rows = chunk.iter().map(|requested| async {
                let result = if !is_valid_isolation || duplicates.contains(&requested.partition_index) {
                    Err(ErrorCode::InvalidRequest)
                } else if !is_allowed {
                    Err(ErrorCode::TopicAuthorizationFailed)
                } else {
                    look_up(broker, context, &topic.name, requested, (isolation, allow_follower), deadline)
                        .await
                };

                // Older clients have no field for the epoch.
                let for_version = |(timestamp, offset, epoch)| {
                    (timestamp, offset, if context.api_version >= 4 { epoch } else { -1 })
                };
                row(requested.partition_index, result.map(for_version))
            });
            partitions.extend(join_all(rows).await);
        }
        topics.push(ListOffsetsTopicResponse { name: topic.name, partitions, ..Default::default() });
    }

    ListOffsetsResponse { topics, ..Default::default() }
}

/// The deadline for searches in tiered storage (KIP-1075).
fn remote_deadline(broker: &Broker, request: &ListOffsetsRequest) -> Option<Instant> {
    let default = broker.tiering.as_ref()?.config().list_offsets_timeout;
    let requested = u64::try_from(request.timeout_ms).ok().filter(|ms| *ms > 0);
    Instant::now().checked_add(requested.map_or(default, Duration::from_millis))
}

/// Merges duplicate entries of a topic, and drops those without partitions.
fn merge_topics(topics: Vec<ListOffsetsTopic>) -> Vec<ListOffsetsTopic> {
    let mut positions: HashMap<Str, usize> = HashMap::with_capacity(topics.len());
    let mut merged: Vec<ListOffsetsTopic> = Vec::with_capacity(topics.len());
    for topic in topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
        let position = *positions.entry(topic.name.clone()).or_insert(merged.len());
        match merged.get_mut(position) {
            Some(first) => first.partitions.extend(topic.partitions),
            None => merged.push(topic),
        }
    }
    merged
}

/// Keeps the first entry of each partition, and returns the indexes that had more than one.
fn remove_duplicates(partitions: &mut Vec<ListOffsetsPartition>) -> HashSet<i32> {
    let mut seen = HashSet::new();
    let mut duplicates = HashSet::new();
    partitions.retain(|partition| {
        let is_first = seen.insert(partition.partition_index);
        if !is_first {
            duplicates.insert(partition.partition_index);
        }
        is_first
    });
    duplicates
}

async fn look_up(
    broker: &Arc<Broker>,
    context: &RequestContext,
    topic: &Str,
    requested: &ListOffsetsPartition,
    (isolation, allow_follower): (Isolation, bool),
    deadline: Option<Instant>,
) -> Result<TimestampAndOffset, ErrorCode> {
    let index = requested.partition_index;
    let partition = broker.find_partition(topic, index)?;
    if !special::is_supported(requested.timestamp, context.api_version) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    if requested.current_leader_epoch < NO_EPOCH {
        return Err(ErrorCode::FencedLeaderEpoch);
    }

    let current_epoch = requested.current_leader_epoch;
    let checked = if allow_follower {
        partition.check_replica(current_epoch)
    } else {
        partition.check_leader(current_epoch)
    };
    checked.and_then(|()| partition.reader().map(drop)).map_err(|error| error.code())?;

    let timestamp = requested.timestamp;
    let high_watermark_check = check_high_watermark(&partition, context, isolation);
    match timestamp {
        special::LATEST => {
            high_watermark_check?;
            Ok((-1, end_for(&partition, isolation), epoch(partition.last_epoch())))
        }
        special::EARLIEST => Ok(offset_with_epoch(&partition, partition.log_start_offset())),
        special::EARLIEST_LOCAL => Ok(offset_with_epoch(&partition, partition.local_start_offset())),
        special::LATEST_TIERED | special::EARLIEST_PENDING_UPLOAD => {
            tiered_offset(&partition, timestamp, isolation).map_err(|error| error.code())
        }
        _ => {
            let search = by_time(&partition, timestamp, isolation);
            let found = match deadline.filter(|_| partition.is_remote(partition.log_start_offset())) {
                Some(deadline) => {
                    timeout_at(deadline, search).await.map_err(|_| ErrorCode::RequestTimedOut)??
                }
                None => search.await?,
            };
            // The offset may be between this leader's high watermark and the previous leader's.
            if found == NOT_FOUND {
                high_watermark_check?;
            }
            Ok(found)
        }
    }
}

/// Fails while a new leader's high watermark may be behind the one that clients saw from the previous leader
/// (KIP-207).
fn check_high_watermark(
    partition: &Partition,
    context: &RequestContext,
    isolation: Isolation,
) -> Result<(), ErrorCode> {
    if isolation == Isolation::LogEnd || partition.is_high_watermark_current() {
        return Ok(());
    }

    let is_supported = context.api_version >= NOT_AVAILABLE_FROM;
    Err(if is_supported { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable })
}

fn offset_with_epoch(partition: &Partition, offset: Offset) -> TimestampAndOffset {
    (-1, offset.0, epoch(partition.epoch_at(offset)))
}

/// The last uploaded offset, or the first that is not uploaded.
fn tiered_offset(
    partition: &Partition,
    timestamp: i64,
    isolation: Isolation,
) -> Result<TimestampAndOffset, PartitionError> {
    if partition.is_tiered() != Some(true) {
        return Ok(NOT_FOUND);
    }

    let highest = match partition.highest_remote_offset() {
        Err(PartitionError::RemoteNotReady) => None,
        highest => highest?,
    };
    let start = partition.log_start_offset();
    let pending = highest
        .map(|offset| offset.plus(1).max(start))
        .or(Some(start).filter(|offset| !partition.is_remote(*offset)));
    let offset = if timestamp == special::LATEST_TIERED { highest } else { pending };

    Ok(offset
        .filter(|offset| offset.0 < end_for(partition, isolation))
        .map_or(NOT_FOUND, |offset| offset_with_epoch(partition, offset)))
}

async fn by_time(
    partition: &Arc<Partition>,
    timestamp: i64,
    isolation: Isolation,
) -> Result<TimestampAndOffset, ErrorCode> {
    let end = end_for(partition, isolation);
    let found = if timestamp == special::MAX_TIMESTAMP {
        partition.find_max_timestamp().await
    } else {
        partition.find_timestamp(TimestampMs(timestamp)).await
    };
    let visible = found.map_err(|error| error.code())?.filter(|found| found.offset.0 < end);
    Ok(visible.map_or(NOT_FOUND, |found| (found.timestamp.0, found.offset.0, found.leader_epoch.0)))
}

fn end_for(partition: &Partition, isolation: Isolation) -> i64 {
    match isolation {
        Isolation::ReadUncommitted => partition.high_watermark().0,
        Isolation::ReadCommitted => partition.last_stable_offset().0,
        Isolation::LogEnd => partition.log_end_offset().0,
    }
}

fn epoch(epoch: Option<LeaderEpoch>) -> i32 {
    epoch.map_or(-1, |epoch| epoch.0)
}

fn row(partition_index: i32, result: Result<TimestampAndOffset, ErrorCode>) -> ListOffsetsPartitionResponse {
    let error_code = result.err().unwrap_or_default().code();
    let (timestamp, offset, leader_epoch) = result.unwrap_or(NOT_FOUND);
    ListOffsetsPartitionResponse {
        partition_index,
        error_code,
        timestamp,
        offset,
        leader_epoch,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::special;

    #[test]
    fn each_special_timestamp_requires_its_api_version() {
        assert!(special::is_supported(-2, 1));
        assert!(!special::is_supported(-3, 6) && special::is_supported(-3, 7));
        assert!(!special::is_supported(-4, 7) && special::is_supported(-4, 8));
        assert!(!special::is_supported(-5, 8) && special::is_supported(-5, 9));
        assert!(!special::is_supported(-6, 10) && special::is_supported(-6, 11));
        assert!(!special::is_supported(-7, 11));
    }
}
