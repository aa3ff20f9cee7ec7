//! WriteTxnMarkers (27): writes commit or abort markers for a transaction coordinator or an administrator. A
//! partition succeeds once its marker is replicated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_common::clock;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_common::transaction::Marker;
use ottla_coordinators::group::shard::Shard;
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::write_txn_markers_request::WritableTxnMarker;
use ottla_wire::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use ottla_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_wire::{ErrorCode, Str};
use tokio::time::{Instant, timeout_at};

use super::RequestContext;
use crate::broker::Broker;
use crate::coordinator::Coordinator;
use crate::partition::{Partition, ReplicaManager};
use crate::transaction_rpc::{MalformedTokens, MarkerFence, MarkerToken};

/// How long a marker waits for replication. A coordinator's request times out after 30 s.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(25);

/// The error of each partition, by producer id, topic and index. The response has each of them once.
type Outcomes = BTreeMap<i64, BTreeMap<Str, BTreeMap<i32, ErrorCode>>>;

/// A partition's fencing token, with which the leader rejects a stale marker, if the coordinator attached
/// one.
type DecodedToken = Result<Option<MarkerToken>, MalformedTokens>;

/// The broker components that markers are written through.
#[derive(Clone, Copy)]
pub(crate) struct MarkerLogs<'a> {
    pub(crate) partitions: &'a ReplicaManager,
    pub(crate) groups: &'a Coordinator<Shard>,
    pub(crate) fence: &'a Arc<MarkerFence>,
}

impl<'a> MarkerLogs<'a> {
    pub(super) fn of(broker: &'a Broker) -> Self {
        Self { partitions: &broker.partitions, groups: &broker.groups, fence: &broker.marker_fence }
    }
}

/// Appends all markers, and then waits for all of them.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let is_allowed = broker.allows_cluster_wide(context, Operation::Alter)
        || broker.allows(context, Operation::ClusterAction, Resource::Cluster);
    write_markers(MarkerLogs::of(broker), &request, is_allowed).await
}

pub(crate) async fn write_markers(
    logs: MarkerLogs<'_>,
    request: &WriteTxnMarkersRequest,
    is_allowed: bool,
) -> WriteTxnMarkersResponse {
    let deadline = Instant::now() + REPLICATION_TIMEOUT;
    let mut outcomes = Outcomes::new();
    let mut writes = Vec::new();
    for (marker, topic, partitions) in request.markers.iter().flat_map(topics) {
        let codes = topic_outcomes(&mut outcomes, marker.producer_id, topic);
        for (index, token) in partitions {
            let error = if is_allowed {
                check_marker(logs, &marker, topic, index)
            } else {
                Some(ErrorCode::ClusterAuthorizationFailed)
            };

            match error.map_or(token.map_err(|MalformedTokens| ErrorCode::InvalidRequest), Err) {
                Err(code) => {
                    codes.insert(index, code);
                }
                Ok(token) => writes.push(async move {
                    let written = timeout_at(deadline, write(logs, (topic, index), marker, token)).await;
                    (marker.producer_id, topic, index, written.unwrap_or(ErrorCode::RequestTimedOut))
                }),
            }
        }
    }

    for (producer_id, topic, index, code) in join_all(writes).await {
        topic_outcomes(&mut outcomes, producer_id, topic).insert(index, code);
    }
    response(outcomes)
}

/// Pairs the marker with each topic that has partitions, without duplicates.
fn topics(entry: &WritableTxnMarker) -> impl Iterator<Item = (Marker, &Str, BTreeMap<i32, DecodedToken>)> {
    let marker = Marker {
        producer_id: entry.producer_id,
        producer_epoch: entry.producer_epoch,
        coordinator_epoch: entry.coordinator_epoch,
        commit: entry.transaction_result,
        transaction_version: entry.transaction_version,
    };

    let mut distinct: BTreeMap<&Str, BTreeMap<i32, DecodedToken>> = BTreeMap::new();
    for topic in entry.topics.iter().filter(|topic| !topic.partition_indexes.is_empty()) {
        let tokens = MarkerToken::decode(topic);
        let indexes = distinct.entry(&topic.name).or_default();
        for (position, index) in topic.partition_indexes.iter().enumerate() {
            let token = tokens.as_ref().map(|tokens| tokens.get(position).copied()).map_err(|error| *error);
            indexes.insert(*index, token);
        }
    }

    distinct.into_iter().map(move |(topic, partitions)| (marker, topic, partitions))
}

fn check_marker(logs: MarkerLogs<'_>, marker: &Marker, topic: &str, index: i32) -> Option<ErrorCode> {
    if logs.partitions.find(topic, index).is_none() {
        // Also for a partition on other brokers, as in Kafka.
        return Some(ErrorCode::UnknownTopicOrPartition);
    }

    // Kafka fails when it builds such a marker.
    (marker.producer_id == -1 || marker.producer_epoch == -1).then_some(ErrorCode::UnknownServerError)
}

async fn write(
    logs: MarkerLogs<'_>,
    (topic, index): (&str, i32),
    marker: Marker,
    token: Option<MarkerToken>,
) -> ErrorCode {
    let Some(partition) = logs.partitions.find(topic, index) else {
        return ErrorCode::UnknownTopicOrPartition;
    };

    let fence = Arc::clone(logs.fence);
    let topic_id = partition.topic_id();
    let is_current =
        move |leader_epoch| token.is_none_or(|token| fence.admits(token, topic_id, leader_epoch));
    if topic == OFFSETS_TOPIC && is_enforced(Invariant::WriteMarkersViaGroupCoordinator) {
        let is_current = move || is_current(partition.leadership().epoch);
        return to_group_coordinator(logs.groups, index, marker, is_current).await;
    }

    append(&partition, marker, is_current).await
}

/// Ends a transaction in a partition of `__consumer_offsets`. Its offsets are applied or discarded before the
/// producer's next transaction commits new ones.
async fn to_group_coordinator(
    groups: &Coordinator<Shard>,
    partition_index: i32,
    marker: Marker,
    is_current: impl FnOnce() -> bool + Send + 'static,
) -> ErrorCode {
    let written = groups.submit_to_partition(partition_index, move |shard, context, reply| {
        // Checked in the coordinator's task, which puts the partition's markers in order.
        if !is_current() {
            return reply.send(Err(ErrorCode::NotLeaderOrFollower));
        }

        context.end_transaction(shard, marker);
        context.respond(reply, Ok(()));
    });

    match written.await {
        Ok(()) => ErrorCode::None,
        Err(
            ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress,
        ) => ErrorCode::NotLeaderOrFollower,
        Err(error) => error,
    }
}

async fn append(
    partition: &Arc<Partition>,
    marker: Marker,
    is_current: impl Fn(i32) -> bool + Send + 'static,
) -> ErrorCode {
    let appended = partition
        .append_unless_blocked(move |partition| partition.append_marker_if(marker, &is_current, clock::now()))
        .await;
    let replicated = match appended {
        Ok(appended) => {
            partition.wait_committed_in_epoch(appended.leader_epoch, appended.last_offset.plus(1)).await
        }
        Err(error) => Err(error),
    };
    replicated.map_or_else(|error| error.code(), |()| ErrorCode::None)
}

fn topic_outcomes<'a>(
    outcomes: &'a mut Outcomes,
    producer_id: i64,
    topic: &Str,
) -> &'a mut BTreeMap<i32, ErrorCode> {
    outcomes.entry(producer_id).or_default().entry(topic.clone()).or_default()
}

fn response(outcomes: Outcomes) -> WriteTxnMarkersResponse {
    let partition = |(partition_index, code): (i32, ErrorCode)| WritableTxnMarkerPartitionResult {
        partition_index,
        error_code: code.code(),
        ..Default::default()
    };
    let topic = |(name, codes): (Str, BTreeMap<_, _>)| WritableTxnMarkerTopicResult {
        name,
        partitions: codes.into_iter().map(partition).collect(),
        ..Default::default()
    };
    let marker = |(producer_id, topics): (i64, BTreeMap<_, _>)| WritableTxnMarkerResult {
        producer_id,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    };

    WriteTxnMarkersResponse { markers: outcomes.into_iter().map(marker).collect(), ..Default::default() }
}
