//! ShareAcknowledge (79): a member of a share group acknowledges the records that it has acquired.

use std::sync::Arc;

use ottla_coordinators::group::modern::TopicPartition;
use ottla_wire::ErrorCode;
use ottla_wire::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use ottla_wire::messages::{ShareAcknowledgeRequest as Request, ShareAcknowledgeResponse as Response};

use super::RequestContext;
use super::leader_hint::{HintedNode, LeaderHints};
use super::share_sessions::{
    TopicResolver, acknowledge, default_error_message, identify, leader_hint_for, rows_by_topic,
    take_acknowledgements,
};
use crate::broker::Broker;
use crate::share_leader::{CLOSING_EPOCH, OPENING_EPOCH};

/// From this version on, the response includes the acquisition lock timeout, for renewals (KIP-1222).
const RENEWALS_FROM: i16 = 2;

/// Responds once the acknowledgements are stored.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    serve(broker, context, request)
        .await
        .unwrap_or_else(|error| Response { error_code: error.code(), ..Default::default() })
}

async fn serve(
    broker: &Broker,
    context: &RequestContext,
    mut request: Request,
) -> Result<Response, ErrorCode> {
    let acks = take_acknowledgements!(request);
    let epoch = request.share_session_epoch;
    let (group, member) = identify(broker, context, request.group_id.as_ref(), request.member_id.as_ref())?;
    if epoch == OPENING_EPOCH {
        return Err(ErrorCode::InvalidShareSessionEpoch);
    }

    let session = broker.share_partitions.sessions.resume(group, member, epoch)?;
    let settings = broker.share_partitions.delivery_settings(group);
    let ack_results =
        acknowledge(TopicResolver::new(broker, context), &session, acks, (&settings, request.is_renew_ack));
    if epoch == CLOSING_EPOCH {
        broker.share_partitions.close(&session);
    }

    let acquisition_lock_timeout_ms = if context.api_version >= RENEWALS_FROM { settings.lock_ms } else { 0 };
    Ok(Response { acquisition_lock_timeout_ms, ..response(broker, context, ack_results.await) })
}

fn response(
    broker: &Broker,
    context: &RequestContext,
    outcomes: Vec<(TopicPartition, ErrorCode)>,
) -> Response {
    let image = broker.committed_image();
    let mut hints = LeaderHints::new(&image, &context.listener);
    let row = |(partition, error): (TopicPartition, ErrorCode)| {
        let (leader_id, leader_epoch) = leader_hint_for(&mut hints, &image, partition, &[error]);
        let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
        let error_code = error.code();
        let error_message = default_error_message(error);
        (
            partition.0,
            PartitionData {
                partition_index: partition.1,
                error_code,
                error_message,
                current_leader,
                ..Default::default()
            },
        )
    };

    let topic =
        |(topic_id, partitions)| ShareAcknowledgeTopicResponse { topic_id, partitions, ..Default::default() };
    let responses = rows_by_topic(outcomes.into_iter().map(row)).into_iter().map(topic).collect();

    let node = |(node_id, HintedNode { host, port, rack })| NodeEndpoint {
        node_id,
        host,
        port,
        rack,
        ..Default::default()
    };
    Response { responses, node_endpoints: hints.into_nodes().map(node).collect(), ..Default::default() }
}
