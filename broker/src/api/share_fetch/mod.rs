//! ShareFetch (78): a member of a share group acknowledges records, and acquires more (KIP-932).

mod poll;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_coordinators::group::modern::TopicPartition;
use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::share_state::OffsetRange;
use ottla_wire::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use ottla_wire::messages::{ShareFetchRequest as Request, ShareFetchResponse as Response};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use super::leader_hint::{HintedNode, LeaderHints};
use super::share_sessions::{
    AcknowledgedRanges, TopicResolver, acknowledge, default_error_message, identify, leader_hint_for,
    rows_by_topic, take_acknowledgements,
};
use crate::broker::Broker;
use crate::quota::QuotaKind;
use crate::share_leader::{CLOSING_EPOCH, OPENING_EPOCH, ShareFetchResult, ShareSession};
use poll::SharePoll;

/// The limit on unknown partitions in a session. Some are allowed, because this broker's metadata may lag.
const MAX_UNKNOWN_PARTITIONS: usize = 1_000;

/// The result for one partition.
#[derive(Debug, Default)]
struct PartitionResult {
    fetched: ShareFetchResult,
    error: ErrorCode,
    acknowledge_error: ErrorCode,
}

type PartitionResults = BTreeMap<TopicPartition, PartitionResult>;

/// Responds once the acknowledgements are stored, and records are available or `max_wait_ms` has passed.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    let wait = max_wait(&request);
    match serve(broker, context, request).await {
        Ok(response) => response,
        Err(error) => {
            if error == ErrorCode::ShareSessionLimitReached {
                // The client retries at once, so the response waits until a retry can succeed.
                let capacity = broker
                    .resources
                    .stopping
                    .run_until_cancelled(broker.share_partitions.sessions.wait_for_capacity());
                drop(tokio::time::timeout(wait, capacity).await);
            }
            Response { error_code: error.code(), ..Default::default() }
        }
    }
}

async fn serve(
    broker: &Broker,
    context: &RequestContext,
    mut request: Request,
) -> Result<Response, ErrorCode> {
    let mut acks = take_acknowledgements!(request);
    let epoch = request.share_session_epoch;
    let (group, member) = identify(broker, context, request.group_id.as_ref(), request.member_id.as_ref())?;
    let session = open_or_resume_session(broker, context, (group, member), &request, &acks)?;
    let requested = Vec::from_iter(acks.keys().copied());
    let settings = broker.share_partitions.delivery_settings(group);

    if acks.values().all(Vec::is_empty) {
        acks.clear();
    }
    let ack_results =
        acknowledge(TopicResolver::new(broker, context), &session, acks, (&settings, request.is_renew_ack));
    if epoch == CLOSING_EPOCH {
        broker.share_partitions.close(&session);
    } else {
        update_session(broker, &session, &requested, &request)?;
    }

    let poll = SharePoll::new(broker, context, &session, &settings, &request);
    let fetched = async { if request.is_renew_ack { PartitionResults::new() } else { poll.run().await } };
    let (outcomes, mut results) = tokio::join!(ack_results, fetched);
    for (partition, outcome) in outcomes {
        results.entry(partition).or_default().acknowledge_error = outcome;
    }

    let throttle_time_ms = throttle(broker, context, &results);
    Ok(Response {
        throttle_time_ms,
        acquisition_lock_timeout_ms: settings.lock_ms,
        ..response(broker, context, results)
    })
}

fn open_or_resume_session(
    broker: &Broker,
    context: &RequestContext,
    (group, member): (&Str, &Str),
    request: &Request,
    acks: &AcknowledgedRanges,
) -> Result<Arc<ShareSession>, ErrorCode> {
    let requests_records =
        [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4];
    let is_known_mode = matches!(request.share_acquire_mode, poll::BATCH_OPTIMIZED | poll::RECORD_LIMIT);
    match request.share_session_epoch {
        _ if request.max_records < 0 => Err(ErrorCode::InvalidRequest),
        _ if (request.is_renew_ack && requests_records) || !is_known_mode => Err(ErrorCode::InvalidRequest),
        OPENING_EPOCH if acks.values().any(|ranges| !ranges.is_empty()) => Err(ErrorCode::InvalidRequest),
        OPENING_EPOCH => broker.share_partitions.open(
            copy_str(group),
            copy_str(member),
            Arc::clone(&context.connection_state),
        ),
        epoch => broker.share_partitions.sessions.resume(group, member, epoch),
    }
}

fn update_session(
    broker: &Broker,
    session: &Arc<ShareSession>,
    requested: &[TopicPartition],
    request: &Request,
) -> Result<(), ErrorCode> {
    let forgotten = request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
    let image = broker.image();
    let exists = |(id, index): &TopicPartition| {
        image.topics.by_id(id).is_some_and(|topic| topic.partitions.contains_key(index))
    };

    let unknown =
        session.partitions.lock().update(&session.member, requested, &Vec::from_iter(forgotten), exists);
    if unknown > MAX_UNKNOWN_PARTITIONS {
        broker.share_partitions.close(session);
        return Err(ErrorCode::ShareSessionNotFound);
    }
    Ok(())
}

/// Records the response's bytes against the client's quota, and returns the throttle time in milliseconds.
/// The records are sent even if the client is throttled, because they are already locked for this member.
fn throttle(broker: &Broker, context: &RequestContext, results: &PartitionResults) -> i32 {
    let bytes = results.values().map(|row| row.fetched.records.len()).sum();
    let throttle_time = broker.quotas.record(
        QuotaKind::Fetch,
        &context.principal.name,
        context.client(),
        bytes,
        Instant::now(),
    );
    context.mute.pause(throttle_time)
}

fn response(broker: &Broker, context: &RequestContext, results: PartitionResults) -> Response {
    let image = broker.committed_image();
    let mut hints = LeaderHints::new(&image, &context.listener);
    let range = |OffsetRange { first, last, value }| AcquiredRecords {
        first_offset: first,
        last_offset: last,
        delivery_count: value,
        ..Default::default()
    };
    let row = |(partition, row): (TopicPartition, PartitionResult)| {
        let (leader_id, leader_epoch) =
            leader_hint_for(&mut hints, &image, partition, &[row.error, row.acknowledge_error]);
        let data = PartitionData {
            partition_index: partition.1,
            error_code: row.error.code(),
            error_message: default_error_message(row.error),
            acknowledge_error_code: row.acknowledge_error.code(),
            acknowledge_error_message: default_error_message(row.acknowledge_error),
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() },
            records: Some(row.fetched.records),
            acquired_records: row.fetched.acquired.into_iter().map(range).collect(),
            ..Default::default()
        };
        (partition.0, data)
    };

    let topic =
        |(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions, ..Default::default() };
    let responses = rows_by_topic(results.into_iter().map(row)).into_iter().map(topic).collect();

    let node = |(node_id, HintedNode { host, port, rack })| NodeEndpoint {
        node_id,
        host,
        port,
        rack,
        ..Default::default()
    };
    Response { responses, node_endpoints: hints.into_nodes().map(node).collect(), ..Default::default() }
}

fn max_wait(request: &Request) -> Duration {
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0))
}
