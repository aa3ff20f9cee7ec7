//! StreamsGroupHeartbeat (88): a Kafka Streams thread joins, stays in or leaves its group (KIP-1071).

use std::sync::Arc;

use ottla_coordinators::group::modern::{AWAY_EPOCH, JOIN_EPOCH, Refusal};
use ottla_coordinators::group::record::owned;
use ottla_coordinators::group::streams::{
    Answer, Heartbeat, Role, Served, Status, Streams, Subtopology, Task, TaskOffsets, Tasks, TopicInfo,
    Topology, Trouble, by_subtopology,
};
use ottla_security::Operation;
use ottla_wire::messages::streams_group_heartbeat_request as asked;
use ottla_wire::messages::streams_group_heartbeat_response as told;
use ottla_wire::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response,
};
use ottla_wire::records::group::streams_group_topology_value::{CopartitionGroup, TopicConfig};
use ottla_wire::{ErrorCode, Str};

use super::modern_groups::{Refused, admit, check_fields, is_blank};
use super::{RequestContext, streams_topics};
use crate::broker::Broker;

/// The first version that supports the status for missing client tags, and a 64-bit recovery lag.
const TAGS_FROM: i16 = 1;
/// The rebalance timeout in a request that does not change it.
const UNCHANGED: i32 = -1;

/// Responds once the heartbeat's changes are replicated.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    match beat(broker, context, &request).await {
        Ok(mut answer) => {
            let pause_ms = answer.limits.as_ref().map_or(0, |it| 2 * i64::from(it.heartbeat_interval_ms));
            let missing = Some(std::mem::take(&mut answer.missing)).filter(|it| !it.is_empty());
            let obstacle =
                missing.and_then(|topics| streams_topics::create(broker, context, topics, pause_ms));
            response(answer, obstacle.as_deref(), context.api_version)
        }
        Err(Refused(error, error_message)) => {
            Response { error_code: error.code(), error_message, ..Default::default() }
        }
    }
}

async fn beat(broker: &Broker, context: &RequestContext, request: &Request) -> Result<Answer, Refused> {
    admit::<Streams>(broker, context, Operation::Read, &request.group_id)?;
    let id = owned(&request.group_id);
    let heartbeat = heartbeat(context, request);

    let subtopologies = heartbeat.topology.as_ref().map(|it| it.subtopologies()).unwrap_or_default();
    streams_topics::check(broker, context, subtopologies)?;
    check(request)?;
    if let Some(sized) =
        subtopologies.iter().flat_map(|it| &it.state_changelog_topics).find(|it| it.partitions != 0)
    {
        let why = format!(
            "The partition count of changelog topic {} must be 0, because the broker determines it.",
            sized.name
        );
        return Err(Refusal(ErrorCode::StreamsInvalidTopology, why).into());
    }

    let decided = broker
        .groups
        .decide(&request.group_id, move |shard, turn| Ok(shard.streams_heartbeat(&id, heartbeat, turn)));
    Ok(broker.groups.until_handover(&request.group_id, decided).await??)
}

fn check(request: &Request) -> Result<(), Refused> {
    let epoch = request.member_epoch;
    let joins = request.member_epoch == JOIN_EPOCH;
    let tasks = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let mut subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);

    check_fields([
        (
            subtopologies.any(|it| !it.source_topic_regex.is_empty()),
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
            joins && tasks.iter().any(|it| it.as_ref().is_none_or(|it| !it.is_empty())),
            "The task lists must be empty when joining a group.",
        ),
        (
            joins != request.topology.is_some(),
            "Topology is required when joining a group, and is not allowed afterwards.",
        ),
        (
            epoch == AWAY_EPOCH && request.instance_id.is_none(),
            "MemberEpoch -2 (a static member leaving) requires an InstanceId.",
        ),
        (epoch < AWAY_EPOCH, "MemberEpoch must be -2 or greater."),
        (
            tasks.iter().any(|it| it.is_some() != request.active_tasks.is_some()),
            "Active, standby and warm-up tasks must be either all set or all null.",
        ),
    ])
}

fn heartbeat(context: &RequestContext, request: &Request) -> Heartbeat {
    let offsets = |all: &Vec<asked::TaskOffset>| -> TaskOffsets {
        all.iter().map(|it| ((owned(&it.subtopology_id), it.partition), it.offset)).collect()
    };
    let topology =
        |it: &asked::Topology| Topology::new(it.epoch, it.subtopologies.iter().map(subtopology).collect());

    Heartbeat {
        member_id: owned(&request.member_id),
        epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(owned),
        rack_id: request.rack_id.as_ref().map(owned),
        client_id: context.client_id.as_ref().map(owned).unwrap_or_default(),
        client_host: context.client_host.clone(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != UNCHANGED),
        topology: request.topology.as_ref().map(|it| Arc::new(topology(it))),
        owned: request.active_tasks.is_some().then(|| tasks(request)),
        process_id: request.process_id.as_ref().map(owned),
        endpoint: request.user_endpoint.as_ref().map(|it| (owned(&it.host), it.port)),
        tags: request
            .client_tags
            .as_ref()
            .map(|all| all.iter().map(|it| (owned(&it.key), owned(&it.value))).collect()),
        offsets: request.task_offsets.as_ref().map(offsets),
        end_offsets: request.task_end_offsets.as_ref().map(offsets),
        endpoints_epoch: request.endpoint_information_epoch,
        shuts_down: request.shutdown_application,
    }
}

fn tasks(request: &Request) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, all) in
        Role::ALL.into_iter().zip([&request.active_tasks, &request.standby_tasks, &request.warmup_tasks])
    {
        for ids in all.iter().flatten() {
            tasks
                .extend(ids.partitions.iter().map(|at| Task { id: (ids.subtopology_id.clone(), *at), role }));
        }
    }
    tasks
}

fn subtopology(sent: &asked::Subtopology) -> Subtopology {
    let config = |it: &asked::KeyValue| TopicConfig {
        key: owned(&it.key),
        value: owned(&it.value),
        ..Default::default()
    };
    let topic = |it: &asked::TopicInfo| TopicInfo {
        name: owned(&it.name),
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        topic_configs: it.topic_configs.iter().map(config).collect(),
        ..Default::default()
    };
    let joined = |it: &asked::CopartitionGroup| CopartitionGroup {
        source_topics: it.source_topics.clone(),
        source_topic_regex: it.source_topic_regex.clone(),
        repartition_source_topics: it.repartition_source_topics.clone(),
        ..Default::default()
    };

    Subtopology {
        subtopology_id: owned(&sent.subtopology_id),
        source_topics: sent.source_topics.iter().map(owned).collect(),
        state_changelog_topics: sent.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: sent.repartition_sink_topics.iter().map(owned).collect(),
        repartition_source_topics: sent.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: sent.copartition_groups.iter().map(joined).collect(),
        ..Default::default()
    }
}

fn response(answer: Answer, obstacle: Option<&str>, version: i16) -> Response {
    let ids =
        |(subtopology_id, partitions)| told::TaskIds { subtopology_id, partitions, ..Default::default() };
    let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
        Some(by_subtopology(answer.beat.assignment.as_ref()?, role).into_iter().map(ids).collect())
    });
    let is_known = |it: &Status| version >= TAGS_FROM || !matches!(it, Status::MissingTags(_));
    let limits = answer.limits.map(|it| it.own);

    Response {
        member_id: answer.beat.member_id,
        member_epoch: answer.beat.epoch,
        heartbeat_interval_ms: answer.beat.interval_ms,
        task_offset_interval_ms: limits.as_ref().map_or(0, |it| it.task_offset_interval_ms),
        acceptable_recovery_lag: limits
            .filter(|_| version >= TAGS_FROM)
            .map_or(-1, |it| it.acceptable_recovery_lag),
        status: Some(answer.statuses.into_iter().filter(is_known).map(|it| status(it, obstacle)).collect()),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        endpoint_information_epoch: answer.endpoints_epoch,
        partitions_by_user_endpoint: answer.endpoints.map(|all| all.into_iter().map(served).collect()),
        ..Default::default()
    }
}

fn status(status: Status, obstacle: Option<&str>) -> told::Status {
    let (status_code, detail) = match status {
        Status::StaleTopology(epoch) => {
            (0, format!("The member's topology is stale. The group's topology epoch is {epoch}."))
        }
        Status::Topics(Trouble::MissingSources(why)) => (1, why),
        Status::Topics(Trouble::WrongSizes(why)) => (2, why),
        Status::Topics(Trouble::MissingInternal(why)) => {
            (3, obstacle.map_or_else(|| why.clone(), |it| format!("{why}. {it}")))
        }
        Status::Shutdown(member) => {
            (4, format!("Member {member} failed and requested a shutdown of the application."))
        }
        Status::Delayed => (5, "Task assignment is delayed briefly to let more members join.".to_owned()),
        Status::MissingTags(tags) => (
            6,
            format!(
                "The client lacks tags required for standby assignment. Set client.tag.{}.",
                tags.join(", client.tag.")
            ),
        ),
    };
    told::Status { status_code, status_detail: Str::from(detail), ..Default::default() }
}

fn served(Served { endpoint: (host, port), active, standby }: Served) -> told::EndpointToPartitions {
    let topic = |(topic, partitions)| told::TopicPartition { topic, partitions, ..Default::default() };
    told::EndpointToPartitions {
        user_endpoint: told::Endpoint { host, port, ..Default::default() },
        active_partitions: active.into_iter().map(topic).collect(),
        standby_partitions: standby.into_iter().map(topic).collect(),
        ..Default::default()
    }
}
