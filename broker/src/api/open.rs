//! Reads a request's header, and handles the requests that never reach the dispatcher: SASL exchanges and
//! unsupported versions.

use std::sync::Arc;

use ottla_security::Authentication;
use ottla_wire::messages::ApiVersionsResponse;
use ottla_wire::{ApiKey, Decoder, ErrorCode};

use super::call::{Call, encode};
use super::{FatalRequestError, RequestContext, api_versions, authentication};
use crate::broker::NodeContext;
use crate::net::{ConnectionContext, Frame, HandlerFuture, HandlerOutcome};
use crate::telemetry::RequestTiming;

/// A frame whose header has been decoded.
#[expect(
    clippy::large_enum_variant,
    reason = "destructured at once; a box would be allocated for every request"
)]
pub(crate) enum ParsedFrame {
    /// A request to dispatch, and its body.
    Call(Call, Decoder),
    /// A request that is handled without the dispatcher.
    Handled(HandlerFuture),
}

impl Call {
    /// Decodes the header of a frame that arrived on a listener with `supported_apis`.
    ///
    /// # Errors
    /// The request is rejected by closing the connection, without a response.
    pub(crate) fn parse_frame(
        supported_apis: &[ApiKey],
        node: &Arc<NodeContext>,
        peer: &mut ConnectionContext,
        frame: Frame,
    ) -> Result<ParsedFrame, FatalRequestError> {
        if peer.authentication.as_ref().is_some_and(Authentication::expects_raw_tokens) {
            return Ok(ParsedFrame::Handled(authentication::handle_raw_token(node, peer, frame)?));
        }

        let length = frame.bytes.len();
        let (header, body) =
            ottla_wire::decode_request_header(frame.bytes).map_err(FatalRequestError::Header)?;
        let key = header.request_api_key;
        let version = header.request_api_version;
        let api = ApiKey::try_from(key).map_err(|_| FatalRequestError::UnknownApi(key))?;
        let timing = RequestTiming { api, version, received_at: frame.received_at, bytes: length };

        if !supported_apis.contains(&api) {
            return Err(FatalRequestError::UnknownApi(key));
        }
        if !api.versions().contains(&version) {
            if api == ApiKey::ApiVersions {
                return Ok(ParsedFrame::Handled(unsupported_api_versions(header.correlation_id, timing)));
            }
            return Err(FatalRequestError::UnsupportedVersion { api, version });
        }

        // This must follow the version check, because a client retries an ApiVersions request that was too
        // new.
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let interrupts_sasl = api == ApiKey::ApiVersions
            && peer.authentication.as_ref().is_some_and(Authentication::is_in_progress);
        if !interrupts_sasl {
            peer.enforce_policy(api, client_id, &node.access.violations, frame.received_at)?;
        }

        let context = RequestContext {
            api,
            api_version: version,
            correlation_id: header.correlation_id,
            client_id: header.client_id,
            principal: peer.principal.clone(),
            auth_method: peer.auth_method,
            listener: peer.listener.clone(),
            client_address: peer.address,
            client_host: peer.host.clone(),
            mute: peer.mute.clone(),
            connection_state: Arc::clone(&peer.connection_state),
        };
        let charges_send_time = node.quotas.has_request_quota();
        let call = Self { api, context, timing, permit: frame.permit, charges_send_time };

        if interrupts_sasl {
            return Ok(ParsedFrame::Handled(authentication::reject_api_versions(node, peer, call)?));
        }
        if [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate].contains(&api) {
            return Ok(ParsedFrame::Handled(authentication::start(node, peer, call, body)?));
        }
        Ok(ParsedFrame::Call(call, body))
    }
}

/// Responds to an unsupported version of ApiVersions with version 0, which every client can read (KIP-511).
fn unsupported_api_versions(correlation_id: i32, timing: RequestTiming) -> HandlerFuture {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: api_versions::api_versions_range(),
        ..Default::default()
    };
    let outcome = encode(ApiKey::ApiVersions, correlation_id, &response, 0, timing).map(HandlerOutcome::Now);
    Box::pin(std::future::ready(outcome))
}
