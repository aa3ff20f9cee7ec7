//! The requests of a fetcher.

use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::{FetchRequest, ListOffsetsRequest};

use super::fetcher::{FetchSettings, FollowerAssignment};
use super::session::{FetchParams, SessionRequest};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// Builds a fetch request for the partitions that changed in the session.
pub(super) fn fetch(
    settings: &FetchSettings,
    broker_epoch: i64,
    session: SessionRequest,
    max_wait_ms: i32,
) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (key, FetchParams { leader_epoch, position }) in session.partitions {
        let partition = FetchPartition {
            partition: key.partition,
            current_leader_epoch: leader_epoch,
            fetch_offset: position.offset.0,
            last_fetched_epoch: position.last_epoch.0,
            log_start_offset: position.log_start.0,
            partition_max_bytes: settings.partition_max_bytes,
            ..Default::default()
        };
        match topics.last_mut().filter(|topic| topic.topic_id == key.topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic_id: key.topic_id,
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }

    let mut forgotten: Vec<ForgottenTopic> = Vec::new();
    for key in session.forgotten {
        match forgotten.last_mut().filter(|topic| topic.topic_id == key.topic_id) {
            Some(topic) => topic.partitions.push(key.partition),
            None => forgotten.push(ForgottenTopic {
                topic_id: key.topic_id,
                partitions: vec![key.partition],
                ..Default::default()
            }),
        }
    }

    FetchRequest {
        replica_state: ReplicaState {
            replica_id: settings.node_id,
            replica_epoch: broker_epoch,
            ..Default::default()
        },
        max_wait_ms,
        min_bytes: settings.min_bytes,
        max_bytes: settings.max_bytes,
        session_id: session.id,
        session_epoch: session.epoch,
        topics,
        forgotten_topics_data: forgotten,
        ..Default::default()
    }
}

/// Builds the ListOffsets requests for the latest and earliest offsets of the out-of-range partitions.
/// Returns `None` if there are none.
pub(super) fn bounds<'a>(
    settings: &FetchSettings,
    out_of_range: impl Iterator<Item = &'a FollowerAssignment>,
) -> Option<(ListOffsetsRequest, ListOffsetsRequest)> {
    let mut topics: Vec<ListOffsetsTopic> = Vec::new();
    for FollowerAssignment { name, leader_epoch } in out_of_range {
        let partition = ListOffsetsPartition {
            partition_index: name.partition,
            current_leader_epoch: *leader_epoch,
            timestamp: LATEST,
            ..Default::default()
        };
        match topics.iter_mut().find(|topic| topic.name == name.topic) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(ListOffsetsTopic {
                name: name.topic.clone(),
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }
    if topics.is_empty() {
        return None;
    }

    let latest = ListOffsetsRequest {
        replica_id: settings.node_id,
        topics,
        timeout_ms: settings.max_wait_ms,
        ..Default::default()
    };

    let mut earliest = latest.clone();
    let partitions = earliest.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    partitions.for_each(|partition| partition.timestamp = EARLIEST);
    Some((latest, earliest))
}

/// Adapts the request to an older leader. Before version 15, the replica ID is a top-level field and there is
/// no broker epoch.
pub fn adapt_to_version(request: FetchRequest, version: i16) -> FetchRequest {
    if version >= 15 {
        return request;
    }
    let replica_id = request.replica_state.replica_id;
    FetchRequest { replica_id, replica_state: ReplicaState::default(), ..request }
}
