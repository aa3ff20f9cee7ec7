//! UnregisterBroker (64): removes a broker from the metadata.

use ottla_controller::ApiError;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::RequestContext;
use crate::broker::NodeContext;

/// Requires `Alter` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    if node.allows(context, Operation::Alter, Resource::Cluster) {
        return node.controller.unregister_broker(request).await;
    }

    let code = ErrorCode::ClusterAuthorizationFailed;
    error_response(&request, &ApiError::from(code))
}

pub(crate) fn error_response(_: &UnregisterBrokerRequest, error: &ApiError) -> UnregisterBrokerResponse {
    UnregisterBrokerResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}
