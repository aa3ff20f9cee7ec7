//! OffsetForLeaderEpoch (23): the end offsets of leader epochs. Consumers and followers use them to find
//! where their data diverges from the leader's log (KIP-101, KIP-320).

use std::sync::Arc;

use ottla_log::LeaderEpoch;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use ottla_wire::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use ottla_wire::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::Broker;
use crate::partition::Partition;

/// The result for an unknown epoch.
const UNDEFINED: (i32, i64) = (-1, -1);

/// Looks up each partition.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let as_broker = broker.allows_cluster_wide(context, Operation::ClusterAction);
    let allows =
        |topic: &Str| as_broker || broker.allows(context, Operation::Describe, Resource::Topic(topic));
    build_response(request, allows, |topic, index| broker.find_partition(topic, index))
}

/// Builds the response from the partitions that `find` returns.
pub(crate) fn build_response(
    request: OffsetForLeaderEpochRequest,
    allows: impl Fn(&Str) -> bool,
    find: impl Fn(&str, i32) -> Result<Arc<Partition>, ErrorCode>,
) -> OffsetForLeaderEpochResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let allowed = allows(&topic.topic);
        let look_up = |requested: &OffsetForLeaderPartition| {
            let result = if allowed {
                find(&topic.topic, requested.partition).and_then(|partition| look_up(&partition, requested))
            } else {
                Err(ErrorCode::TopicAuthorizationFailed)
            };
            row(requested.partition, result)
        };
        let partitions = topic.partitions.iter().map(look_up).collect();
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions, ..Default::default() });
    }

    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}

fn look_up(partition: &Partition, requested: &OffsetForLeaderPartition) -> Result<(i32, i64), ErrorCode> {
    if partition.directory().is_offline() {
        return Err(ErrorCode::KafkaStorageError);
    }
    partition.check_leader(requested.current_leader_epoch).map_err(|error| error.code())?;

    let requested_epoch = Some(requested.leader_epoch).filter(|epoch| *epoch != UNDEFINED.0);
    let reader = partition.reader().map_err(|error| error.code())?;
    let end = requested_epoch.and_then(|epoch| reader.end_offset_for_epoch(LeaderEpoch(epoch)));
    Ok(end.map_or(UNDEFINED, |(epoch, offset)| (epoch.0, offset.0)))
}

fn row(partition: i32, result: Result<(i32, i64), ErrorCode>) -> EpochEndOffset {
    let (leader_epoch, end_offset) = result.unwrap_or(UNDEFINED);
    EpochEndOffset {
        partition,
        error_code: result.err().unwrap_or_default().code(),
        leader_epoch,
        end_offset,
        ..Default::default()
    }
}
