//! ConsumerGroupHeartbeat (68): a member of a consumer group joins, stays or leaves (KIP-848).

use std::sync::Arc;

use ottla_common::random_uuid;
use ottla_coordinators::group::consumer::{Consumer, ConsumerHeartbeat, ConsumerSettings, MayDescribe};
use ottla_coordinators::group::modern::{
    GroupError, HeartbeatResult, JOIN_EPOCH, LEAVE_EPOCH, Partitions, STATIC_LEAVE_EPOCH, TopicPartition,
    by_topic,
};
use ottla_coordinators::group::record::copy_str;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use ottla_wire::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use super::modern_groups::{GroupApiError, authorize_topics, check_fields, check_group_access, is_blank};
use crate::blocking;
use crate::broker::Broker;
use crate::config::re2::Pattern;

/// From this version on, the client chooses its member id (KIP-1082).
const CLIENT_MEMBER_ID_VERSION: i16 = 1;
/// The rebalance timeout in a request that does not change it.
const UNCHANGED: i32 = -1;
/// librdkafka 2.12 stops its heartbeats for good if it unsubscribes and subscribes during a revocation. So a
/// revocation must not arrive within a burst of subscription changes (decision 24).
const RESUBSCRIPTION_DELAY: std::time::Duration = std::time::Duration::from_millis(100);

/// Responds once the heartbeat's changes are replicated.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    match process_heartbeat(broker, context, &request).await {
        Ok(result) => {
            let subscribes =
                request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
            if subscribes && request.member_epoch > JOIN_EPOCH && result.assignment.is_some() {
                tokio::time::sleep(RESUBSCRIPTION_DELAY).await;
            }
            response(result)
        }
        Err(GroupApiError(error, error_message)) => {
            ConsumerGroupHeartbeatResponse { error_code: error.code(), error_message, ..Default::default() }
        }
    }
}

async fn process_heartbeat(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<HeartbeatResult<TopicPartition>, GroupApiError> {
    check_group_access::<Consumer>(broker, context, Operation::Read, &request.group_id)?;
    authorize_topics(broker, context, request.subscribed_topic_names.iter().flatten())?;
    validate(request, context.api_version)?;
    check_assignor(broker, request)?;

    let mut heartbeat = heartbeat(context, request)?;
    heartbeat.regex_error = regex_error(heartbeat.regex.clone()).await?;
    heartbeat.may_describe = Some(describe_authorizer(broker, context));
    let id = copy_str(&request.group_id);

    let result = broker.groups.execute(&request.group_id, move |shard, write_context| {
        Ok(shard.consumer_heartbeat(&id, heartbeat, write_context))
    });
    Ok(broker.groups.wait_for_response(&request.group_id, result).await??)
}

fn validate(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<(), GroupApiError> {
    let epoch = request.member_epoch;
    let joins = request.member_epoch == JOIN_EPOCH;
    let needs_id = version >= CLIENT_MEMBER_ID_VERSION || epoch > JOIN_EPOCH || epoch == LEAVE_EPOCH;
    let subscribes = request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();

    check_fields([
        (needs_id && is_blank(&request.member_id), "MemberId must not be empty."),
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
            joins && request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()),
            "TopicPartitions must be an empty list when joining a group.",
        ),
        (
            joins && !subscribes,
            "SubscribedTopicNames or SubscribedTopicRegex is required when joining a group.",
        ),
        (
            epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "MemberEpoch -2 (a static member leaving) requires an InstanceId.",
        ),
        (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch must be -2 or greater."),
    ])
}

fn check_assignor(broker: &Broker, request: &ConsumerGroupHeartbeatRequest) -> Result<(), GroupError> {
    let Some(requested) = request.server_assignor.as_deref() else { return Ok(()) };
    let supported: Vec<&str> =
        ConsumerSettings::from_config(&broker.config).assignors().map(|assignor| assignor.name()).collect();
    let message =
        || format!("The assignor {requested} is not supported. Choose one of: {}.", supported.join(", "));
    if supported.contains(&requested) {
        Ok(())
    } else {
        Err(GroupError(ErrorCode::UnsupportedAssignor, message()))
    }
}

fn heartbeat(
    context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerHeartbeat, ErrorCode> {
    let member_id = if request.member_id.is_empty() && request.member_epoch == JOIN_EPOCH {
        random_uuid().map_err(|_| ErrorCode::UnknownServerError)?.to_string().into()
    } else {
        copy_str(&request.member_id)
    };
    let owned_partitions = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
            .collect()
    });

    Ok(ConsumerHeartbeat {
        member_id,
        epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(copy_str),
        rack_id: request.rack_id.as_ref().map(copy_str),
        client_id: context.client_id.as_ref().map(copy_str).unwrap_or_default(),
        client_host: context.client_host.clone(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != UNCHANGED),
        topics: request.subscribed_topic_names.as_ref().map(|names| names.iter().map(copy_str).collect()),
        regex: request.subscribed_topic_regex.as_ref().map(copy_str),
        assignor: request.server_assignor.as_ref().map(copy_str),
        owned: owned_partitions,
        ..ConsumerHeartbeat::default()
    })
}

/// Compiles the regex and returns its error, if any. This may take milliseconds.
async fn regex_error(expression: Option<Str>) -> Result<Option<String>, ErrorCode> {
    let Some(text) = expression.filter(|text| !text.is_empty()) else { return Ok(None) };
    let compile = move || {
        let error = Pattern::new(&text).err()?;
        Some(format!("SubscribedTopicRegex `{text}` is not a valid RE2 regular expression: {error}"))
    };
    blocking::group_work(compile).await.map_err(|_| ErrorCode::CoordinatorNotAvailable)
}

fn describe_authorizer(broker: &Broker, context: &RequestContext) -> MayDescribe {
    let node = Arc::clone(&broker.node);
    let context = context.clone();
    Box::new(move |topic| node.would_allow(&context, Operation::Describe, Resource::Topic(topic)))
}

fn response(result: HeartbeatResult<TopicPartition>) -> ConsumerGroupHeartbeatResponse {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() };
    let assignment = |assigned: Partitions| Assignment {
        topic_partitions: by_topic(&assigned).into_iter().map(topic).collect(),
        ..Default::default()
    };

    ConsumerGroupHeartbeatResponse {
        member_id: Some(result.member_id),
        member_epoch: result.epoch,
        heartbeat_interval_ms: result.interval_ms,
        assignment: result.assignment.map(assignment),
        ..Default::default()
    }
}
