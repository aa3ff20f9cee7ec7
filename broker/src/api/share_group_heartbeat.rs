//! ShareGroupHeartbeat (76): a member of a share group joins, stays or leaves (KIP-932).

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinators::group::modern::{
    HeartbeatResult, JOIN_EPOCH, LEAVE_EPOCH, Partitions, TopicPartition, by_topic,
};
use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::share::{Share, ShareHeartbeat, ShareInitialization};
use ottla_security::Operation;
use ottla_wire::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use ottla_wire::messages::{ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse as Response};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use super::modern_groups::{GroupApiError, authorize_topics, check_fields, check_group_access, is_blank};
use super::share_sessions::check_member_id;
use crate::broker::Broker;

/// Responds once the heartbeat's changes are replicated. New partitions are initialized afterward.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions, ..Default::default() };
    let assignment = |assigned: Partitions| Assignment {
        topic_partitions: by_topic(&assigned).into_iter().map(topic).collect(),
        ..Default::default()
    };

    match process_heartbeat(broker, context, &request).await {
        Ok(result) => Response {
            member_id: Some(result.member_id),
            member_epoch: result.epoch,
            heartbeat_interval_ms: result.interval_ms,
            assignment: result.assignment.map(assignment),
            ..Default::default()
        },
        Err(GroupApiError(error, error_message)) => {
            Response { error_code: error.code(), error_message, ..Default::default() }
        }
    }
}

/// Initializes the partitions' state on the share coordinators, and records the outcome in the group.
pub(super) async fn initialize_state(
    broker: &Broker,
    group: &Str,
    request: ShareInitialization,
) -> BTreeMap<TopicPartition, Result<(), ErrorCode>> {
    let outcomes = broker.share_partitions.persister.initialize(group, &request).await;
    let id = group.clone();
    let failure = outcomes.values().find_map(|outcome| outcome.err());
    if let Some(error) = failure {
        tracing::warn!(
            %group, %error,
            "failed to initialize share group partition state; retrying on a later heartbeat"
        );
    }

    let recorded = broker.groups.execute(group, move |shard, write_context| {
        shard.on_initialized(&id, &request, failure.is_none(), write_context)
    });
    // If the outcome is not recorded, the group would initialize the partitions again, so report that
    // failure.
    let recorded = recorded.await;
    outcomes.into_iter().map(|(partition, outcome)| (partition, outcome.and(recorded))).collect()
}

async fn process_heartbeat(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &Request,
) -> Result<HeartbeatResult<TopicPartition>, GroupApiError> {
    check_group_access::<Share>(broker, context, Operation::Read, &request.group_id)?;
    check_member_id(Some(&request.member_id))?;
    authorize_topics(broker, context, request.subscribed_topic_names.iter().flatten())?;

    let has_no_topics = request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty);
    check_fields([
        (is_blank(&request.member_id), "MemberId must not be empty."),
        (is_blank(&request.group_id), "GroupId must not be empty."),
        (
            request.rack_id.as_ref().is_some_and(is_blank),
            "RackId must not be empty. Set client.rack to a value, or remove it.",
        ),
        (
            request.member_epoch == JOIN_EPOCH && has_no_topics,
            "SubscribedTopicNames is required when joining a group.",
        ),
        (request.member_epoch < LEAVE_EPOCH, "MemberEpoch must be -1 or greater."),
    ])?;

    let heartbeat = ShareHeartbeat {
        member_id: copy_str(&request.member_id),
        epoch: request.member_epoch,
        rack_id: request.rack_id.as_ref().map(copy_str),
        client_id: context.client_id.as_ref().map(copy_str).unwrap_or_default(),
        client_host: context.client_host.clone(),
        topics: request.subscribed_topic_names.as_ref().map(|names| names.iter().map(copy_str).collect()),
    };
    let id = copy_str(&request.group_id);
    let pending = broker.groups.execute(&request.group_id, move |shard, write_context| {
        Ok(shard.share_heartbeat(&id, heartbeat, write_context))
    });
    let (result, initialization) = broker.groups.wait_for_response(&request.group_id, pending).await??;

    if let Some(init_request) = initialization {
        let broker = Arc::clone(broker);
        let group = copy_str(&request.group_id);
        tokio::spawn(async move { drop(initialize_state(&broker, &group, init_request).await) });
    }
    Ok(result)
}
