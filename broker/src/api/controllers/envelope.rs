//! Envelope (58): a broker forwards a client's request (KIP-590). The broker needs `ClusterAction`. The
//! embedded request is subject to the client's own ACLs and quotas.

use ottla_security::{Operation, Resource};
use ottla_wire::messages::{EnvelopeRequest, EnvelopeResponse};
use ottla_wire::{ApiKey, Decoder, ErrorCode, decode_request_header};
use tracing::warn;

use crate::api::controller_apis::{self, CONTROLLER_APIS, ControllerOutcome, Sender};
use crate::api::{Call, envelope};
use crate::broker::NodeContext;

/// Handles the client's request inside the Envelope.
pub(super) async fn handle(node: &NodeContext, call: &Call, request: EnvelopeRequest) -> EnvelopeResponse {
    let error_response = |code: ErrorCode| EnvelopeResponse { error_code: code.code(), ..Default::default() };
    if !node.allows(&call.context, Operation::ClusterAction, Resource::Cluster) {
        return error_response(ErrorCode::ClusterAuthorizationFailed);
    }
    // Until the ACLs are loaded, the client would be denied wrongly.
    if !node.controller.has_caught_up() {
        return error_response(ErrorCode::NotController);
    }

    let (inner, body) = match unwrap_request(call, request) {
        Ok(unwrapped) => unwrapped,
        Err(code) => return error_response(code),
    };
    let handler = match controller_apis::dispatch(node, inner, body, Sender::ForwardingBroker) {
        Ok(handler) => handler,
        Err(reason) => {
            warn!(%reason, "failed to decode a forwarded request; \
                 rejecting it with UNSUPPORTED_VERSION. Check that the forwarding broker runs a \
                 compatible release");
            return error_response(ErrorCode::UnsupportedVersion);
        }
    };

    match handler.await {
        // The broker, not the client, must find the active controller.
        Ok(ControllerOutcome { is_not_controller: true, .. }) => error_response(ErrorCode::NotController),
        Ok(ControllerOutcome { response, .. }) => {
            EnvelopeResponse { response_data: response.parts.into_bytes(), ..Default::default() }
        }
        Err(reason) => {
            warn!(%reason, "failed to respond to a forwarded request; the client gets UNKNOWN_SERVER_ERROR");
            error_response(ErrorCode::UnknownServerError)
        }
    }
}

/// Decodes the embedded request's principal and header, and returns its call and body.
fn unwrap_request(call: &Call, request: EnvelopeRequest) -> Result<(Call, Decoder), ErrorCode> {
    let principal = request.request_principal.and_then(envelope::read_principal);
    let principal = principal.ok_or(ErrorCode::PrincipalDeserializationFailure)?;
    let address = envelope::read_address(&request.client_host_address).ok_or(ErrorCode::InvalidRequest)?;

    let size = request.request_data.len();
    let (header, body) =
        decode_request_header(request.request_data).map_err(|_| ErrorCode::UnsupportedVersion)?;
    let api = ApiKey::try_from(header.request_api_key).map_err(|_| ErrorCode::UnsupportedVersion)?;
    if !CONTROLLER_APIS.contains(&api) {
        return Err(ErrorCode::InvalidRequest);
    }
    if !api.versions().contains(&header.request_api_version) {
        return Err(ErrorCode::UnsupportedVersion);
    }

    Ok((call.embedded_call(api, header, principal, address, size), body))
}
