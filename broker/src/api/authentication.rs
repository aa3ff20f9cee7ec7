//! SaslHandshake (17) and SaslAuthenticate (36): authenticate a client before it may send other requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_common::clock;
use ottla_security::oauth::TokenError;
use ottla_security::sasl::{AuthenticationError, Bearer, Credentials, Identity, ScramCredential, scram_code};
use ottla_security::{Authentication, ListenerPolicy, SaslAction, SaslHandshakeResult};
use ottla_wire::messages::{
    ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use ottla_wire::{ApiKey, Decoder, ErrorCode, Parts, Str};
use tracing::info;

use super::FatalRequestError;
use super::call::Call;
use crate::broker::NodeContext;
use crate::config::{ListenerName, ListenerSasl, Mechanism};
use crate::net::{ConnectionContext, Frame, HandlerFuture, HandlerOutcome, Response};
use crate::telemetry::RequestTiming;

/// Handles a SaslHandshake or SaslAuthenticate request.
///
/// # Errors
/// The request cannot be decoded.
pub(super) fn start(
    node: &Arc<NodeContext>,
    peer: &mut ConnectionContext,
    call: Call,
    body: Decoder,
) -> Result<HandlerFuture, FatalRequestError> {
    if call.api == ApiKey::SaslHandshake {
        let request = call.decode(body)?;
        handshake(node, peer, call, &request)
    } else {
        let request = call.decode(body)?;
        authenticate(node, peer, call, request)
    }
}

/// Rejects an ApiVersions request in the middle of a SASL exchange, and closes the connection.
pub(super) fn reject_api_versions(
    node: &NodeContext,
    peer: &ConnectionContext,
    call: Call,
) -> Result<HandlerFuture, FatalRequestError> {
    let response =
        ApiVersionsResponse { error_code: ErrorCode::IllegalSaslState.code(), ..Default::default() };
    let reason = "ApiVersions must come before SaslHandshake".to_owned();
    Ok(fail_authentication(node, &peer.listener, Some(call.encode(&response)?), reason))
}

fn handshake(
    node: &NodeContext,
    peer: &mut ConnectionContext,
    call: Call,
    request: &SaslHandshakeRequest,
) -> Result<HandlerFuture, FatalRequestError> {
    let response_with =
        |code: ErrorCode, mechanisms| SaslHandshakeResponse { error_code: code.code(), mechanisms };
    let Some(authentication) = &mut peer.authentication else {
        return respond_now(call.encode(&response_with(ErrorCode::IllegalSaslState, Vec::new()))?);
    };

    let framed = call.context.api_version > 0;
    let mechanisms = authentication.mechanisms();
    match authentication.handshake(&request.mechanism, framed, Instant::now()) {
        SaslHandshakeResult::Accepted => {
            respond_now(call.encode(&response_with(ErrorCode::None, mechanisms))?)
        }
        SaslHandshakeResult::AlreadyAuthenticated => {
            respond_now(call.encode(&response_with(ErrorCode::IllegalSaslState, Vec::new()))?)
        }
        SaslHandshakeResult::UnsupportedMechanism => {
            let response = call.encode(&response_with(ErrorCode::UnsupportedSaslMechanism, mechanisms))?;
            let reason = format!("Unsupported SASL mechanism {}", request.mechanism);
            Ok(fail_authentication(node, &peer.listener, Some(response), reason))
        }
    }
}

fn authenticate(
    node: &Arc<NodeContext>,
    peer: &mut ConnectionContext,
    call: Call,
    request: SaslAuthenticateRequest,
) -> Result<HandlerFuture, FatalRequestError> {
    let failed = |code: ErrorCode, message: &str| SaslAuthenticateResponse {
        error_code: code.code(),
        error_message: Some(Str::from(message)),
        ..Default::default()
    };
    let Some(mut login) = SaslExchangeStep::of(node, peer) else {
        let message = "SaslAuthenticate request received after successful authentication";
        return respond_now(call.encode(&failed(ErrorCode::IllegalSaslState, message))?);
    };

    Ok(Box::pin(async move {
        match login.evaluate(&request.auth_bytes).await? {
            Ok((message, lifetime)) => Ok(login.finish(call.encode(&SaslAuthenticateResponse {
                auth_bytes: message.into(),
                session_lifetime_ms: i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX),
                ..Default::default()
            })?)),
            Err(AuthenticationError(reason)) => {
                let response = call.encode(&failed(ErrorCode::SaslAuthenticationFailed, &reason))?;
                fail_authentication(&login.node, &login.listener, Some(response), reason).await
            }
        }
    }))
}

/// Handles a raw SASL token without a request header, which clients send after SaslHandshake v0.
pub(super) fn handle_raw_token(
    node: &Arc<NodeContext>,
    peer: &mut ConnectionContext,
    frame: Frame,
) -> Result<HandlerFuture, FatalRequestError> {
    let api = ApiKey::SaslAuthenticate;
    let timing = RequestTiming { api, version: 0, received_at: frame.received_at, bytes: frame.bytes.len() };
    let mut login = SaslExchangeStep::of(node, peer).ok_or(FatalRequestError::NotAuthenticated(api))?;

    Ok(Box::pin(async move {
        let Frame { bytes, permit: _memory, .. } = frame;
        match login.evaluate(&bytes).await? {
            Ok((message, _)) => Ok(login.finish(Response::new(Parts::from(Bytes::from(message)), timing))),
            Err(AuthenticationError(reason)) => {
                fail_authentication(&login.node, &login.listener, None, reason).await
            }
        }
    }))
}

/// Owns a connection's SASL state while one message is processed.
struct SaslExchangeStep {
    node: Arc<NodeContext>,
    listener: ListenerName,
    policy: Arc<ListenerPolicy>,
    authentication: Authentication,
}

impl SaslExchangeStep {
    /// Returns `None` if no SASL exchange is in progress.
    fn of(node: &Arc<NodeContext>, peer: &mut ConnectionContext) -> Option<Self> {
        let policy = peer.policy.load_full()?;
        let authentication = peer.authentication.as_mut().filter(|sasl| !sasl.is_complete())?.detach();
        Some(Self { node: Arc::clone(node), listener: peer.listener.clone(), policy, authentication })
    }

    /// Evaluates the client's SASL message. Returns the server's reply and the session lifetime.
    async fn evaluate(
        &mut self,
        message: &[u8],
    ) -> Result<Result<(Vec<u8>, Duration), AuthenticationError>, FatalRequestError> {
        let credentials = CredentialLookup { node: &self.node, listener: self.policy.sasl.as_deref() };
        let mut next = self.authentication.evaluate(message, &credentials, Instant::now());
        loop {
            let identity = match next {
                Ok(SaslAction::Respond(message, lifetime)) => return Ok(Ok((message, lifetime))),
                Ok(SaslAction::ValidateToken(bearer)) => self.validate_token(&bearer).await?,
                Err(denied) => return Ok(Err(denied)),
            };
            next = self.authentication.token_validated(identity, Instant::now());
        }
    }

    /// Validates a bearer token and returns its identity. If the identity provider is unavailable, the
    /// connection closes without a response: clients retry after a disconnect, but give up after an
    /// authentication failure.
    async fn validate_token(&self, bearer: &Bearer) -> Result<Option<Identity>, FatalRequestError> {
        let Some(validator) = &self.policy.validator else { return Ok(None) };
        match validator.validate(bearer).await {
            Ok(identity) => Ok(Some(identity)),
            Err(error @ TokenError::Provider(_)) => {
                Err(FatalRequestError::Unauthenticated(error.to_string()))
            }
            Err(reason) => {
                info!(listener = %self.listener, %reason, "rejected OAuth token");
                Ok(None)
            }
        }
    }

    /// Returns the SASL state to the connection, along with the response.
    fn finish(self, response: Response) -> HandlerOutcome {
        if self.authentication.is_complete() {
            self.node.metrics.network.authenticated(&self.listener);
        }
        HandlerOutcome::Now(Response { authentication: Some(Box::new(self.authentication)), ..response })
    }
}

/// Looks up PLAIN users in the listener's configuration, and SCRAM users in the metadata.
struct CredentialLookup<'a> {
    node: &'a NodeContext,
    listener: Option<&'a ListenerSasl>,
}

impl Credentials for CredentialLookup<'_> {
    fn password(&self, user: &str) -> Option<&str> {
        self.listener?.users.get(user).map(String::as_str)
    }

    fn plain_uses_scram(&self) -> bool {
        self.listener.is_some_and(|sasl| sasl.plain_uses_scram)
    }

    fn scram(&self, mechanism: Mechanism, user: &str) -> Option<ScramCredential> {
        let image = self.node.controller.image();
        let stored = image.security.scram.get(&(scram_code(mechanism), user.into()))?;
        Some(ScramCredential {
            salt: stored.salt.to_vec(),
            stored_key: stored.stored_key.to_vec(),
            server_key: stored.server_key.to_vec(),
            iterations: stored.iterations,
        })
    }

    fn delegation_token(&self, mechanism: Mechanism, id: &str) -> Option<(ScramCredential, Identity)> {
        let image = self.node.controller.image();
        self.node.access.tokens.as_ref()?.scram_credential(&image.security, mechanism, id, clock::now().0)
    }
}

#[expect(clippy::unnecessary_wraps, reason = "callers return the result directly")]
fn respond_now(response: Response) -> Result<HandlerFuture, FatalRequestError> {
    Ok(Box::pin(std::future::ready(Ok(HandlerOutcome::Now(response)))))
}

/// Sends the error response, if any, and closes the connection. Both are delayed to slow down password
/// guessing (KIP-306).
fn fail_authentication(
    node: &NodeContext,
    listener: &ListenerName,
    response: Option<Response>,
    reason: String,
) -> HandlerFuture {
    node.metrics.network.authentication_failed(listener);
    let delay = node.config.sasl.failure_delay;

    Box::pin(async move {
        tokio::time::sleep(delay).await;
        let close_reason = FatalRequestError::Unauthenticated(reason);
        match response {
            Some(response) => {
                Ok(HandlerOutcome::Now(Response { close_reason: Some(close_reason), ..response }))
            }
            None => Err(close_reason),
        }
    })
}
