//! DescribeCluster (60): the brokers or the controllers, and which controller is active (KIP-700, KIP-919).

use std::sync::Arc;

use ottla_backup::protocol::BackupRequest;
use ottla_quorum::image::{BrokerImage, ControllerImage};
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::describe_cluster_response::DescribeClusterBroker;
use ottla_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};

use super::{RequestContext, backup, operations};
use crate::broker::Broker;
use crate::broker::NodeContext;

/// The endpoint type of brokers.
const BROKERS: i8 = 1;
/// The endpoint type of controllers.
const CONTROLLERS: i8 = 2;

/// Lists the brokers in the metadata image.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if BackupRequest::is_in(&request) {
        return Box::pin(backup::handle(broker, context, &request)).await;
    }
    if request.endpoint_type != BROKERS {
        return wrong_endpoint(BROKERS, request.endpoint_type);
    }

    let image = broker.image();
    let is_listed = |registered: &&Arc<BrokerImage>| !registered.fenced || request.include_fenced_brokers;
    let brokers = image.cluster.brokers.values().filter(is_listed);
    DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: broker.cluster_id.clone(),
        controller_id: broker.advertised_controller_id(&image),
        brokers: brokers.filter_map(|registered| broker_row(registered, context)).collect(),
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            operations::of_cluster(broker, context)
        } else {
            operations::OPERATIONS_OMITTED
        },
        ..Default::default()
    }
}

/// Handles the request on a controller listener: lists the controllers, and which is active (KIP-919).
pub(crate) async fn controllers(
    node: &NodeContext,
    context: &RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if BackupRequest::is_in(&request) {
        return Box::pin(backup::handle_on_controller(node, context, &request)).await;
    }
    if request.endpoint_type != CONTROLLERS {
        return wrong_endpoint(CONTROLLERS, request.endpoint_type);
    }

    let image = node.controller.image();
    if !image.metadata_version().is_some_and(|level| level.has_controller_registration()) {
        let message = "the cluster's metadata.version does not support direct client connections to \
                       controllers: connect to a broker instead";
        return error_response(ErrorCode::UnsupportedVersion, message.into());
    }
    if !node.allows(context, Operation::Alter, Resource::Cluster) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        return error_response(code, code.to_string());
    }

    let leader = node.controller.quorum_status().await.ok().and_then(|status| status.leader_id);
    let controllers = image.cluster.controllers.values();
    DescribeClusterResponse {
        endpoint_type: CONTROLLERS,
        cluster_id: node.cluster_id.clone(),
        controller_id: leader.unwrap_or(-1),
        brokers: controllers.filter_map(|registered| controller_row(registered, context)).collect(),
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            operations::of_cluster(node, context)
        } else {
            operations::OPERATIONS_OMITTED
        },
        ..Default::default()
    }
}

fn controller_row(registered: &ControllerImage, context: &RequestContext) -> Option<DescribeClusterBroker> {
    let listener = context.listener.as_str();
    let endpoint = registered.endpoints.iter().find(|endpoint| &*endpoint.name == listener)?;
    Some(DescribeClusterBroker {
        broker_id: registered.id,
        host: endpoint.host.clone(),
        port: i32::from(endpoint.port),
        ..Default::default()
    })
}

fn broker_row(registered: &BrokerImage, context: &RequestContext) -> Option<DescribeClusterBroker> {
    let endpoint = registered.endpoint(context.listener.as_str())?;
    Some(DescribeClusterBroker {
        broker_id: registered.id,
        host: endpoint.host.clone(),
        port: i32::from(endpoint.port),
        rack: registered.rack.clone(),
        is_fenced: registered.fenced,
        ..Default::default()
    })
}

fn wrong_endpoint(actual: i8, requested: i8) -> DescribeClusterResponse {
    match requested {
        BROKERS | CONTROLLERS => {
            let kind = if actual == BROKERS { "BROKER" } else { "CONTROLLER" };
            let message = format!("The request was sent to an endpoint of type {kind}");
            error_response(ErrorCode::MismatchedEndpointType, message)
        }
        _ => error_response(ErrorCode::UnsupportedEndpointType, "Unsupported endpoint type".to_owned()),
    }
}

fn error_response(code: ErrorCode, message: String) -> DescribeClusterResponse {
    DescribeClusterResponse {
        error_code: code.code(),
        error_message: Some(message.into()),
        ..Default::default()
    }
}
