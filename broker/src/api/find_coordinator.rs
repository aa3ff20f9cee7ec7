//! FindCoordinator (10): which broker coordinates a group, a transactional id or the state of a share
//! partition.

use std::sync::Arc;

use ottla_coordinators::runtime::StateMachine;
use ottla_coordinators::share_state::SharePartitionKey;
use ottla_quorum::image::MetadataImage;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_wire::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::Broker;
use crate::coordinator::{self, create_internal_topic};

/// From this version on, a request may have many keys.
const BATCHED_FROM: i16 = 4;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE_STATE: i8 = 2;
/// The first version that supports the share state key type.
const SHARE_STATES_FROM: i16 = 6;

/// The message that Kafka gives for success.
const NO_ERROR: &str = "NONE";

/// A broker, with its address on the client's listener.
struct Node {
    id: i32,
    host: Str,
    port: i32,
}

/// Finds the coordinator of each key.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if context.api_version >= BATCHED_FROM {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let result = find(broker, context, request.key_type, &key).await;
            coordinators.push(coordinator(key, result));
        }
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }

    let result = find(broker, context, request.key_type, &request.key).await;
    let single = coordinator(request.key, result);
    // Old versions have a message for success, too.
    let message =
        single.error_message.filter(|_| single.error_code != 0).unwrap_or(Str::from_static(NO_ERROR));
    FindCoordinatorResponse {
        error_code: single.error_code,
        error_message: Some(message),
        node_id: single.node_id,
        host: single.host,
        port: single.port,
        ..Default::default()
    }
}

async fn find(
    broker: &Arc<Broker>,
    context: &RequestContext,
    key_type: i8,
    key: &str,
) -> Result<Node, ErrorCode> {
    match key_type {
        GROUP => {
            if !broker.allows(context, Operation::Describe, Resource::Group(key)) {
                return Err(ErrorCode::GroupAuthorizationFailed);
            }
            leader(broker, context, &broker.groups, key).await
        }
        TRANSACTION => {
            if !broker.allows(context, Operation::Describe, Resource::TransactionalId(key)) {
                return Err(ErrorCode::TransactionalIdAuthorizationFailed);
            }
            leader(broker, context, &broker.transactions, key).await
        }
        SHARE_STATE if context.api_version >= SHARE_STATES_FROM => {
            if !broker.allows(context, Operation::ClusterAction, Resource::Cluster) {
                return Err(ErrorCode::ClusterAuthorizationFailed);
            }
            let key = SharePartitionKey::parse(key).ok_or(ErrorCode::InvalidRequest)?;
            leader(broker, context, broker.share_states(), &key.to_string()).await
        }
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// Finds the leader of the key's partition in the internal topic, and creates that topic if necessary.
async fn leader<M: StateMachine>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    coordinator: &coordinator::Coordinator<M>,
    key: &str,
) -> Result<Node, ErrorCode> {
    if broker.image().topics.by_name(M::TOPIC).is_none() {
        let created = create_internal_topic(M::TOPIC, &broker.config, broker.channel.clone()).await;
        created.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
        broker.wait_for_latest_metadata().await;
    }

    let image = broker.image();
    let partition = coordinator.partition_for(key).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let leader = image.partition(M::TOPIC, partition).map_or(-1, |partition| partition.leader);
    node(&image, context, leader)
}

/// The broker `id`, with its address on the client's listener.
fn node(image: &MetadataImage, context: &RequestContext, id: i32) -> Result<Node, ErrorCode> {
    let broker = image.active_broker(id).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let endpoint = broker.endpoint(context.listener.as_str()).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    Ok(Node { id, host: endpoint.host.clone(), port: i32::from(endpoint.port) })
}

fn coordinator(key: Str, result: Result<Node, ErrorCode>) -> Coordinator {
    match result {
        Ok(Node { id, host, port }) => Coordinator { key, node_id: id, host, port, ..Default::default() },
        Err(error) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: error.code(),
            error_message: Some(error.to_string().into()),
            ..Default::default()
        },
    }
}
