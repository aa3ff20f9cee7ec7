//! Fetch (1): sends whole batches as regions of log files, in sessions and with long polls.

mod disk_reads;
mod linger;
pub(crate) mod pending;
mod preferred;
pub(crate) mod reading;
mod remote;
mod replica;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_security::{Operation, Resource};
use ottla_wire::messages::fetch_request::FetchTopic;
use ottla_wire::messages::fetch_response::{FetchableTopicResponse, NodeEndpoint, PartitionData};
use ottla_wire::messages::{FetchRequest, FetchResponse};
use ottla_wire::{ErrorCode, Str, Uuid};

use self::linger::FollowerLinger;
use self::pending::PendingFetch;
use self::reading::{FetchLimits, FetchResult};
use super::RequestContext;
use super::leader_hint::{HintedNode, LeaderHints};
use crate::broker::Broker;
use crate::fetch_session::{FetchTarget, PartitionFetchParams, PartitionKey};
use crate::net::timed;
use crate::quota::QuotaKind;

/// The approximate size of a partition's entry in a response, without its records.
const PARTITION_OVERHEAD_BYTES: usize = 48;
/// The first version with fetch sessions and a top-level error code (KIP-227).
const SESSIONS_FROM: i16 = 7;
/// From this version on, requests name topics by id (KIP-516).
const TOPIC_IDS_VERSION: i16 = 13;
/// From this version on, the response names new leaders (KIP-951).
const LEADER_HINTS_VERSION: i16 = 16;

/// Resolves the fetch session, waits for enough data, and responds with the changes since the last fetch.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: FetchRequest) -> FetchResponse {
    if !matches!(request.isolation_level, 0 | 1) {
        return error_response(context, request, ErrorCode::InvalidRequest);
    }

    let limits = FetchLimits::of(broker, context, &request);
    let deadline = limits.max_wait.map(|wait| tokio::time::Instant::now() + wait);
    let session_id_and_epoch = (request.session_id, request.session_epoch);
    let (requested, forgotten) = partitions(request);
    if limits.replica.is_some() {
        if !broker.allows(context, Operation::ClusterAction, Resource::Cluster) {
            return build_response(broker, context, 0, replica::unauthorized_results(requested));
        }
        context.connection_state.mark_as_node();
    }

    let linger = limits.replica.and_then(|_| FollowerLinger::new(&requested, tokio::time::Instant::now()));
    let sessions = &broker.fetch_sessions;
    let broker_context = broker.partitions.context();
    let session = match sessions.begin(
        session_id_and_epoch,
        limits.uses_topic_ids,
        requested,
        &forgotten,
        Instant::now(),
    ) {
        Ok(session) => session,
        Err(error) => return FetchResponse { error_code: error.code(), ..Default::default() },
    };

    let resolve_partition = reading::partition_resolver(broker, context, limits.replica.is_some());
    let mut fetch =
        PendingFetch::new(session, limits, broker.acl_version(), broker_context, resolve_partition);
    let (result, handler_time) = timed(pin!(poll(broker, context, &mut fetch, deadline, linger))).await;
    if let Some(throttle_time_ms) = throttle(broker, context, &fetch.limits, &result, handler_time) {
        // Send no records. The client fetches again after the throttle time.
        remote::keep_unsent(&result, &fetch.targets, &fetch.limits);
        let session_id = sessions.finish_throttled(&fetch.session, &result.responses);
        return FetchResponse { session_id, throttle_time_ms, ..Default::default() };
    }

    record_metrics(broker, &fetch, &result);
    let is_follower = fetch.limits.replica.is_some();
    let continued_session_id = fetch.session.id();
    let (session_id, responses) = fetch.finish(sessions, result, broker_context, Instant::now());
    if session_id != continued_session_id {
        sessions.attach(session_id, &context.connection_state);
    }

    let mut response = build_response(broker, context, session_id, responses);
    if is_follower {
        // As in Kafka: followers get addresses from the metadata log.
        response.node_endpoints.clear();
    }
    response
}

/// Records the response's size and processing time against the client's quotas. Returns the throttle time in
/// milliseconds if a quota is exceeded.
fn throttle(
    broker: &Broker,
    context: &RequestContext,
    limits: &FetchLimits,
    result: &FetchResult,
    handler_time: Duration,
) -> Option<i32> {
    if limits.replica.is_some() {
        return None;
    }

    let client = context.client_id.as_deref().unwrap_or_default();
    let user = &context.principal.name;
    let bytes = result.bytes + PARTITION_OVERHEAD_BYTES * result.responses.len();
    let fetch_throttle = broker.quotas.record(QuotaKind::Fetch, user, client, bytes, Instant::now());
    let request_throttle_ms = context.throttle_time(&broker.quotas, handler_time);
    if fetch_throttle.is_zero() && request_throttle_ms == 0 {
        return None;
    }

    broker.quotas.unrecord(QuotaKind::Fetch, user, client, bytes);
    Some(context.mute.pause(fetch_throttle).max(request_throttle_ms))
}

/// Fails the whole request. Versions without a top-level error code get the error in each partition.
fn error_response(context: &RequestContext, request: FetchRequest, error: ErrorCode) -> FetchResponse {
    if context.api_version >= SESSIONS_FROM {
        return FetchResponse { error_code: error.code(), ..Default::default() };
    }

    let topic_response = |topic: FetchTopic| FetchableTopicResponse {
        topic: topic.topic,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| reading::lookup_error(partition.partition, error))
            .collect(),
        ..Default::default()
    };
    FetchResponse {
        responses: request.topics.into_iter().map(topic_response).collect(),
        ..Default::default()
    }
}

fn record_metrics(broker: &Broker, fetch: &PendingFetch, result: &FetchResult) {
    fn topic(target: &FetchTarget) -> Option<&str> {
        target.partition.as_ref().ok().map(|partition| &*partition.name().topic)
    }

    let is_follower = fetch.limits.replica.is_some();
    let mut responses = result.responses.iter().map(|(_, data)| data);
    for topic_targets in fetch.targets.chunk_by(|one, next| topic(one) == topic(next)) {
        broker.metrics.topics.record_fetch(
            topic_targets.first().and_then(topic),
            responses.by_ref().take(topic_targets.len()),
            is_follower,
        );
    }

    if is_follower {
        replica::record_throttled_bytes(broker, &fetch.targets, result);
    } else if result.bytes > 0 {
        record_consumer_metrics(broker, fetch, result);
    }
}

fn record_consumer_metrics(broker: &Broker, fetch: &PendingFetch, result: &FetchResult) {
    let rack = broker.config.rack.as_deref();
    let limits = &fetch.limits;
    broker.metrics.locality.record_fetch(rack, &limits.rack, result.bytes);

    // Consumers in this broker's rack would keep reading here after a leader change, so their reads do not
    // count as leader traffic.
    if limits.is_rack_aware(broker) && !limits.rack.is_empty() && rack == Some(&*limits.rack) {
        return;
    }

    for (target, (_, data)) in fetch.targets.iter().zip(&result.responses) {
        if let (Ok(partition), Some(records)) = (&target.partition, &data.records) {
            partition.count_bytes_out(records.len());
        }
    }
}

/// Reads until there are `min_bytes` or an error, or until the deadline. A response to a follower may be
/// delayed slightly longer, like a producer's batch with `linger.ms`.
async fn poll(
    broker: &Arc<Broker>,
    context: &RequestContext,
    fetch: &mut PendingFetch,
    mut deadline: Option<tokio::time::Instant>,
    mut linger: Option<FollowerLinger>,
) -> FetchResult {
    let mut result = disk_reads::read(broker, context, &fetch.targets, &fetch.limits).await;
    if let (Some(tiering), Some(0)) = (&broker.tiering, result.remote_bytes) {
        // Any records end this wait, so that a slow store does not delay the local partitions.
        fetch.limits.min_bytes = 1;
        deadline = Some(tokio::time::Instant::now() + tiering.config().fetch_max_wait);
    }

    let Some(deadline) = deadline else { return result };
    loop {
        let lingers_until = |linger: &FollowerLinger| linger.until(&result, tokio::time::Instant::now());
        if let Some(until) = linger.as_ref().and_then(lingers_until) {
            tokio::time::sleep_until(until).await;
            linger = None;
            result = read_again(broker, context, fetch, result).await;
        }
        if fetch.is_complete(&result) {
            return result;
        }

        let (waiter, is_current) = fetch.watch(&result);
        if !is_current {
            let before = result.bytes;
            result = read_again(broker, context, fetch, result).await;
            if fetch.is_complete(&result) {
                return result;
            }
            waiter.count(result.bytes.saturating_sub(before));
        }

        tokio::select! {
            () = waiter.woken() => result = read_again(broker, context, fetch, result).await,
            () = broker.resources.stopping.cancelled() => return result,
            () = tokio::time::sleep_until(deadline) => return read_again(broker, context, fetch, result).await,
        }
    }
}

async fn read_again(
    broker: &Broker,
    context: &RequestContext,
    fetch: &mut PendingFetch,
    mut last: FetchResult,
) -> FetchResult {
    let mut resolve_partition = reading::partition_resolver(broker, context, fetch.limits.replica.is_some());
    let Some(stale) = fetch.stale_targets(&last, &mut resolve_partition) else {
        fetch.refresh(resolve_partition);
        return disk_reads::read(broker, context, &fetch.targets, &fetch.limits).await;
    };

    let newer = disk_reads::read(broker, context, &stale.1, &fetch.limits).await;
    fetch.merge(&mut last, stale, newer);
    last
}

/// Returns the requested partitions without duplicates, and the partitions to remove from the session. For a
/// duplicate, the last entry wins, at the position of the first.
pub(crate) fn partitions(request: FetchRequest) -> (Vec<PartitionFetchParams>, Vec<PartitionKey>) {
    let has_duplicates = contains_duplicates(&request.topics);
    let mut requested = Vec::with_capacity(request.topics.iter().map(|topic| topic.partitions.len()).sum());
    let mut positions_by_topic: HashMap<(Str, Uuid), HashMap<i32, usize>> = HashMap::new();
    for FetchTopic { topic, topic_id, partitions, .. } in request.topics {
        let mut positions =
            has_duplicates.then(|| positions_by_topic.entry((topic.clone(), topic_id)).or_default());
        for partition in partitions {
            let entry = PartitionFetchParams {
                key: PartitionKey { topic: topic.clone(), topic_id, partition: partition.partition },
                leader_epoch: partition.current_leader_epoch,
                offset: partition.fetch_offset,
                last_fetched_epoch: partition.last_fetched_epoch,
                log_start: partition.log_start_offset,
                max_bytes: partition.partition_max_bytes,
            };
            let end = requested.len();
            let position =
                positions.as_mut().map_or(end, |known| *known.entry(partition.partition).or_insert(end));
            match requested.get_mut(position) {
                Some(repeated) => *repeated = entry,
                None => requested.push(entry),
            }
        }
    }

    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data {
        for partition in topic.partitions {
            forgotten.push(PartitionKey { topic: topic.topic.clone(), topic_id: topic.topic_id, partition });
        }
    }
    (requested, forgotten)
}

/// Whether a partition is named twice. Requests are mostly in order, so sorting is cheaper than hashing.
fn contains_duplicates(topics: &[FetchTopic]) -> bool {
    let keys = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (partition.partition, &topic.topic_id, &topic.topic))
    });
    if keys.clone().is_sorted_by(|one, next| one < next) {
        return false;
    }

    let mut keys: Vec<_> = keys.collect();
    keys.sort();
    !keys.is_sorted_by(|one, next| one < next)
}

/// Builds the response: groups consecutive partitions by topic, and adds leader hints to leadership errors.
fn build_response(
    broker: &Broker,
    context: &RequestContext,
    session_id: i32,
    partitions: Vec<(PartitionKey, PartitionData)>,
) -> FetchResponse {
    let image = broker.committed_image();
    let mut hints = LeaderHints::new(&image, &context.listener);
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    let mut remaining = partitions.into_iter();
    while let Some((key, mut data)) = remaining.next() {
        if context.api_version >= LEADER_HINTS_VERSION && is_leadership_error(data.error_code) {
            let name = topic_name(&image, &key);
            let (leader, epoch) = hints.leader(&name, key.partition);
            data.current_leader.leader_id = leader;
            data.current_leader.leader_epoch = epoch;
        }

        match responses.last_mut() {
            Some(last) if key.is_in_topic(last.topic_id, &last.topic) => {
                last.partitions.push(data);
            }
            _ => {
                // The entries are large, so growing the list would copy a lot.
                let PartitionKey { topic, topic_id, .. } = key;
                let following =
                    remaining.as_slice().iter().take_while(|(next, _)| next.is_in_topic(topic_id, &topic));
                let mut partitions = Vec::with_capacity(1 + following.count());
                partitions.push(data);
                responses.push(FetchableTopicResponse { topic, topic_id, partitions, ..Default::default() });
            }
        }
    }

    let node = |(node_id, node): (i32, HintedNode)| NodeEndpoint {
        node_id,
        host: node.host,
        port: node.port,
        rack: node.rack,
        ..Default::default()
    };
    let node_endpoints = hints.into_nodes().map(node).collect();
    FetchResponse { session_id, responses, node_endpoints, ..Default::default() }
}

fn is_leadership_error(code: i16) -> bool {
    [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch].iter().any(|error| error.code() == code)
}

fn topic_name(image: &ottla_quorum::image::MetadataImage, key: &PartitionKey) -> Str {
    if !key.topic.is_empty() {
        return key.topic.clone();
    }
    image.topics.by_id(&key.topic_id).map(|topic| topic.name.clone()).unwrap_or_default()
}

/// How long a request may wait; `None` for zero or less.
fn max_wait(ms: i32) -> Option<Duration> {
    u64::try_from(ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis)
}
