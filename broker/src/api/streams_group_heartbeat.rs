//! StreamsGroupHeartbeat (88): a Kafka Streams thread joins, stays in or leaves its group (KIP-1071).

use std::sync::Arc;

use ottla_coordinators::group::modern::{GroupError, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::streams::{
    EndpointPartitions, Streams, StreamsHeartbeat, StreamsHeartbeatResult, StreamsStatus, Subtopology, Task,
    TaskOffsets, TaskRole, Tasks, TopicInfo, TopicProblem, Topology, by_subtopology,
};
use ottla_security::Operation;
use ottla_wire::messages::streams_group_heartbeat_request as wire_request;
use ottla_wire::messages::streams_group_heartbeat_response as wire_response;
use ottla_wire::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response,
};
use ottla_wire::records::group::streams_group_topology_value::{CopartitionGroup, TopicConfig};
use ottla_wire::{ErrorCode, Str};

use super::modern_groups::{GroupApiError, check_fields, check_group_access, is_blank};
use super::{RequestContext, streams_topics};
use crate::broker::Broker;

/// The first version that supports the status for missing client tags, and a 64-bit recovery lag.
const TAGS_FROM: i16 = 1;
/// The rebalance timeout in a request that does not change it.
const UNCHANGED: i32 = -1;
/// An ID is compared once for each task. Kafka Streams uses small numbers.
const MAX_SUBTOPOLOGY_ID_BYTES: usize = 1024;

/// Responds once the heartbeat's changes are replicated.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    match process_heartbeat(broker, context, &request).await {
        Ok(mut result) => {
            let backoff_ms =
                result.settings.as_ref().map_or(0, |settings| 2 * i64::from(settings.heartbeat_interval_ms));
            let missing =
                Some(std::mem::take(&mut result.missing_topics)).filter(|topics| !topics.is_empty());
            let creation_error =
                missing.and_then(|topics| streams_topics::create(broker, context, topics, backoff_ms));
            response(result, creation_error.as_deref(), context.api_version)
        }
        Err(GroupApiError(error, error_message)) => {
            Response { error_code: error.code(), error_message, ..Default::default() }
        }
    }
}

async fn process_heartbeat(
    broker: &Broker,
    context: &RequestContext,
    request: &Request,
) -> Result<StreamsHeartbeatResult, GroupApiError> {
    check_group_access::<Streams>(broker, context, Operation::Read, &request.group_id)?;
    check_subtopology_ids(request)?;

    let id = copy_str(&request.group_id);
    let heartbeat = heartbeat(context, request);

    let subtopologies =
        heartbeat.topology.as_ref().map(|topology| topology.subtopologies()).unwrap_or_default();
    streams_topics::check(broker, context, subtopologies)?;
    validate(request)?;
    if let Some(changelog) = subtopologies
        .iter()
        .flat_map(|subtopology| &subtopology.state_changelog_topics)
        .find(|topic| topic.partitions != 0)
    {
        let message = format!(
            "The partition count of changelog topic {} must be 0, because the broker determines it.",
            changelog.name
        );
        return Err(GroupError(ErrorCode::StreamsInvalidTopology, message).into());
    }

    let result = broker.groups.execute(&request.group_id, move |shard, write_context| {
        Ok(shard.streams_heartbeat(&id, heartbeat, write_context))
    });
    Ok(broker.groups.wait_for_response(&request.group_id, result).await??)
}

fn validate(request: &Request) -> Result<(), GroupApiError> {
    let epoch = request.member_epoch;
    let joins = request.member_epoch == JOIN_EPOCH;
    let tasks = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);

    check_fields([
        (
            subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty()),
            "Source topic patterns are not supported by the streams protocol. Use group.protocol=classic.",
        ),
        (is_blank(&request.member_id), "MemberId must not be empty."),
        (is_blank(&request.group_id), "GroupId must not be empty."),
        (
            request.instance_id.as_ref().is_some_and(is_blank),
            "InstanceId must not be empty. Set group.instance.id to a value, or remove it.",
        ),
        (
            request.rack_id.as_ref().is_some_and(is_blank),
            "RackId must not be empty. Set client.rack to a value, or remove it.",
        ),
        (
            joins && request.rebalance_timeout_ms == UNCHANGED,
            "RebalanceTimeoutMs is required when joining a group.",
        ),
        (
            joins && tasks.iter().any(|list| list.as_ref().is_none_or(|ids| !ids.is_empty())),
            "The task lists must be empty when joining a group.",
        ),
        (
            joins != request.topology.is_some(),
            "Topology is required when joining a group, and is not allowed afterwards.",
        ),
        (
            epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "MemberEpoch -2 (a static member leaving) requires an InstanceId.",
        ),
        (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch must be -2 or greater."),
        (
            tasks.iter().any(|list| list.is_some() != request.active_tasks.is_some()),
            "Active, standby and warm-up tasks must be either all set or all null.",
        ),
    ])
}

fn check_subtopology_ids(request: &Request) -> Result<(), GroupApiError> {
    let tasks = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let owned = tasks.into_iter().flatten().flatten().map(|ids| &ids.subtopology_id);
    let subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let mut ids = owned.chain(subtopologies.map(|subtopology| &subtopology.subtopology_id));

    let is_too_long = ids.any(|id| id.len() > MAX_SUBTOPOLOGY_ID_BYTES);
    check_fields([(is_too_long, "A subtopology ID must not be longer than 1024 bytes.")])
}

fn heartbeat(context: &RequestContext, request: &Request) -> StreamsHeartbeat {
    let offsets = |all: &Vec<wire_request::TaskOffset>| -> TaskOffsets {
        all.iter().map(|task| ((copy_str(&task.subtopology_id), task.partition), task.offset)).collect()
    };
    let topology = |requested: &wire_request::Topology| {
        Topology::new(requested.epoch, requested.subtopologies.iter().map(subtopology).collect())
    };

    StreamsHeartbeat {
        member_id: copy_str(&request.member_id),
        epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(copy_str),
        rack_id: request.rack_id.as_ref().map(copy_str),
        client_id: context.client_id.as_ref().map(copy_str).unwrap_or_default(),
        client_host: context.client_host.clone(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != UNCHANGED),
        topology: request.topology.as_ref().map(|requested| Arc::new(topology(requested))),
        owned: request.active_tasks.is_some().then(|| tasks(request)),
        process_id: request.process_id.as_ref().map(copy_str),
        endpoint: request.user_endpoint.as_ref().map(|endpoint| (copy_str(&endpoint.host), endpoint.port)),
        tags: request
            .client_tags
            .as_ref()
            .map(|all| all.iter().map(|tag| (copy_str(&tag.key), copy_str(&tag.value))).collect()),
        offsets: request.task_offsets.as_ref().map(offsets),
        end_offsets: request.task_end_offsets.as_ref().map(offsets),
        endpoints_epoch: request.endpoint_information_epoch,
        requests_shutdown: request.shutdown_application,
    }
}

fn tasks(request: &Request) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, all) in
        TaskRole::ALL.into_iter().zip([&request.active_tasks, &request.standby_tasks, &request.warmup_tasks])
    {
        for ids in all.iter().flatten() {
            tasks.extend(
                ids.partitions.iter().map(|index| Task { id: (ids.subtopology_id.clone(), *index), role }),
            );
        }
    }
    tasks
}

fn subtopology(requested: &wire_request::Subtopology) -> Subtopology {
    let config = |entry: &wire_request::KeyValue| TopicConfig {
        key: copy_str(&entry.key),
        value: copy_str(&entry.value),
        ..Default::default()
    };
    let topic = |info: &wire_request::TopicInfo| TopicInfo {
        name: copy_str(&info.name),
        partitions: info.partitions,
        replication_factor: info.replication_factor,
        topic_configs: info.topic_configs.iter().map(config).collect(),
        ..Default::default()
    };
    let copartition_group = |group: &wire_request::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
        ..Default::default()
    };

    Subtopology {
        subtopology_id: copy_str(&requested.subtopology_id),
        source_topics: requested.source_topics.iter().map(copy_str).collect(),
        state_changelog_topics: requested.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: requested.repartition_sink_topics.iter().map(copy_str).collect(),
        repartition_source_topics: requested.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: requested.copartition_groups.iter().map(copartition_group).collect(),
        ..Default::default()
    }
}

fn response(result: StreamsHeartbeatResult, creation_error: Option<&str>, version: i16) -> Response {
    let ids = |(subtopology_id, partitions)| wire_response::TaskIds {
        subtopology_id,
        partitions,
        ..Default::default()
    };
    let [active_tasks, standby_tasks, warmup_tasks] = TaskRole::ALL.map(|role| {
        Some(by_subtopology(result.common.assignment.as_ref()?, role).into_iter().map(ids).collect())
    });
    let is_supported =
        |status: &StreamsStatus| version >= TAGS_FROM || !matches!(status, StreamsStatus::MissingTags(_));
    let settings = result.settings.map(|group| group.type_specific);

    Response {
        member_id: result.common.member_id,
        member_epoch: result.common.epoch,
        heartbeat_interval_ms: result.common.interval_ms,
        task_offset_interval_ms: settings.as_ref().map_or(0, |settings| settings.task_offset_interval_ms),
        acceptable_recovery_lag: settings
            .filter(|_| version >= TAGS_FROM)
            .map_or(-1, |settings| settings.acceptable_recovery_lag),
        status: Some(
            result
                .statuses
                .into_iter()
                .filter(is_supported)
                .map(|entry| status(entry, creation_error))
                .collect(),
        ),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        endpoint_information_epoch: result.endpoints_epoch,
        partitions_by_user_endpoint: result
            .endpoints
            .map(|all| all.into_iter().map(endpoint_partitions).collect()),
        ..Default::default()
    }
}

fn status(status: StreamsStatus, creation_error: Option<&str>) -> wire_response::Status {
    let (status_code, detail) = match status {
        StreamsStatus::StaleTopology(epoch) => {
            (0, format!("The member's topology is stale. The group's topology epoch is {epoch}."))
        }
        StreamsStatus::Topics(TopicProblem::MissingSources(reason)) => (1, reason),
        StreamsStatus::Topics(TopicProblem::WrongPartitionCounts(reason)) => (2, reason),
        StreamsStatus::Topics(TopicProblem::MissingInternal(reason)) => {
            (3, creation_error.map_or_else(|| reason.clone(), |error| format!("{reason}. {error}")))
        }
        StreamsStatus::Shutdown(member) => {
            (4, format!("Member {member} failed and requested a shutdown of the application."))
        }
        StreamsStatus::Delayed => {
            (5, "Task assignment is delayed briefly to let more members join.".to_owned())
        }
        StreamsStatus::MissingTags(tags) => (
            6,
            format!(
                "The client lacks tags required for standby assignment. Set client.tag.{}.",
                tags.join(", client.tag.")
            ),
        ),
    };
    wire_response::Status { status_code, status_detail: Str::from(detail), ..Default::default() }
}

fn endpoint_partitions(
    EndpointPartitions { endpoint: (host, port), active, standby }: EndpointPartitions,
) -> wire_response::EndpointToPartitions {
    let topic =
        |(topic, partitions)| wire_response::TopicPartition { topic, partitions, ..Default::default() };
    wire_response::EndpointToPartitions {
        user_endpoint: wire_response::Endpoint { host, port, ..Default::default() },
        active_partitions: active.into_iter().map(topic).collect(),
        standby_partitions: standby.into_iter().map(topic).collect(),
        ..Default::default()
    }
}
