//! AddRaftVoter (80) and RemoveRaftVoter (81): change the voters of the metadata quorum (KIP-853).

use ottla_controller::{ApiError, ControllerError};
use ottla_quorum::{QuorumRequest, QuorumResponse};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::NodeContext;

/// Adds a voter. Requires `Alter` on the cluster.
pub(crate) async fn add(
    node: &NodeContext,
    context: &RequestContext,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    if !node.allows(context, Operation::Alter, Resource::Cluster) {
        return add_error_response(&request, &ApiError::from(ErrorCode::ClusterAuthorizationFailed));
    }

    match node.controller.quorum_request(QuorumRequest::AddRaftVoter(request.clone())).await {
        Ok(QuorumResponse::AddRaftVoter(response)) => {
            let error_message = message_or_default(response.error_code, response.error_message);
            AddRaftVoterResponse { error_message, ..response }
        }
        other => add_error_response(&request, &quorum_error(other.err())),
    }
}

/// Removes a voter. Requires `Alter` on the cluster.
pub(crate) async fn remove(
    node: &NodeContext,
    context: &RequestContext,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    if !node.allows(context, Operation::Alter, Resource::Cluster) {
        return remove_error_response(&request, &ApiError::from(ErrorCode::ClusterAuthorizationFailed));
    }

    match node.controller.quorum_request(QuorumRequest::RemoveRaftVoter(request.clone())).await {
        Ok(QuorumResponse::RemoveRaftVoter(response)) => {
            let error_message = message_or_default(response.error_code, response.error_message);
            RemoveRaftVoterResponse { error_message, ..response }
        }
        other => remove_error_response(&request, &quorum_error(other.err())),
    }
}

pub(crate) fn add_error_response(_: &AddRaftVoterRequest, error: &ApiError) -> AddRaftVoterResponse {
    AddRaftVoterResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}

pub(crate) fn remove_error_response(_: &RemoveRaftVoterRequest, error: &ApiError) -> RemoveRaftVoterResponse {
    RemoveRaftVoterResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}

/// Returns `message`, or the error code's default message if that is empty. `None` if there is no error.
fn message_or_default(code: i16, message: Option<Str>) -> Option<Str> {
    let code = ErrorCode::try_from(code).unwrap_or(ErrorCode::UnknownServerError);
    let default_message = || Str::from(code.to_string());
    (code != ErrorCode::None)
        .then(|| message.filter(|message| !message.is_empty()).unwrap_or_else(default_message))
}

/// The error for a quorum call that failed or returned the wrong response type.
fn quorum_error(reason: Option<ControllerError>) -> ApiError {
    ApiError::from(reason.map_or(ErrorCode::UnknownServerError, |reason| reason.code()))
}
