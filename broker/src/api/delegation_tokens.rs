//! CreateDelegationToken (38), RenewDelegationToken (39) and ExpireDelegationToken (40): manage temporary
//! credentials that authenticate as their owner (KIP-48, KIP-373).

use std::sync::Arc;

use ottla_common::clock;
use ottla_common::random_uuid;
use ottla_controller::{ApiError, Controller, ControllerResult, MAX_CHANGES};
use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_security::{AuthMethod, Operation, Principal, Resource, Tokens};
use ottla_wire::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ottla_wire::records::metadata::{DelegationTokenRecord, RemoveDelegationTokenRecord};
use ottla_wire::{ErrorCode, Str};
use tracing::warn;

use super::RequestContext;
use super::forward::{self, ControllerApi};
use crate::broker::{Broker, NodeContext};

/// The timestamp in the response to a request that is not allowed.
const ERROR_TIMESTAMP: i64 = -1;

/// Forwards a request to the controller. Anonymous and token-authenticated clients are rejected here, because
/// the controller cannot see their connection.
pub(super) async fn handle<R: ControllerApi>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: R,
) -> R::Response {
    match context.auth_method {
        AuthMethod::Direct => forward::handle(broker, context, request).await,
        AuthMethod::None | AuthMethod::Delegated => R::handle_on_controller(broker, context, request).await,
    }
}

/// Returns the node's token manager, if tokens are enabled and the client may manage them.
pub(super) fn tokens<'a>(
    node: &'a NodeContext,
    context: &RequestContext,
) -> Result<&'a Arc<Tokens>, ErrorCode> {
    if context.auth_method != AuthMethod::Direct {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    node.access.tokens.as_ref().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// Creates a token for the client, or for a user on whom it has `CreateTokens` permission.
pub(crate) async fn create(
    node: &NodeContext,
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let kind = request.owner_principal_type.clone().unwrap_or_default();
    let owner_name = request.owner_principal_name.clone().filter(|name| !name.is_empty());
    let owner = owner_name.map_or_else(|| context.principal.clone(), |name| Principal { kind, name });

    let created = create_token(node, context, &request, &owner).await;
    let mut response = created.unwrap_or_else(|code| create_error_response(&request, &code.into()));
    (response.principal_type, response.principal_name) = (owner.kind, owner.name);
    if context.api_version >= 3 {
        response.token_requester_principal_type = context.principal.kind.clone();
        response.token_requester_principal_name = context.principal.name.clone();
    }
    response
}

async fn create_token(
    node: &NodeContext,
    context: &RequestContext,
    request: &CreateDelegationTokenRequest,
    owner: &Principal,
) -> Result<CreateDelegationTokenResponse, ErrorCode> {
    let tokens = tokens(node, context)?;
    let name = owner.to_string();
    if *owner != context.principal && !node.allows(context, Operation::CreateTokens, Resource::User(&name)) {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    // A token for a node principal would have every permission.
    if owner.is_node() || request.renewers.iter().any(|renewer| &*renewer.principal_type != "User") {
        return Err(ErrorCode::InvalidPrincipalType);
    }

    let now = clock::now().0;
    let max_timestamp =
        now.saturating_add(capped_period(request.max_lifetime_ms, tokens.settings.max_lifetime_ms));
    let token = DelegationTokenRecord {
        owner: name.into(),
        requester: context.principal.to_string().into(),
        renewers: request
            .renewers
            .iter()
            .map(|renewer| format!("User:{}", renewer.principal_name).into())
            .collect(),
        issue_timestamp: now,
        max_timestamp,
        expiration_timestamp: max_timestamp.min(now.saturating_add(tokens.settings.expiry_ms)),
        token_id: random_uuid().map_err(|_| ErrorCode::UnknownServerError)?.to_string().into(),
        ..Default::default()
    };
    let response = CreateDelegationTokenResponse {
        issue_timestamp_ms: now,
        expiry_timestamp_ms: token.expiration_timestamp,
        max_timestamp_ms: max_timestamp,
        hmac: tokens.hmac(&token.token_id),
        token_id: token.token_id.clone(),
        ..Default::default()
    };

    write(node, |_| Ok(ControllerResult { records: vec![token.into()], response })).await
}

/// Extends a token's lifetime. Only its owner and its renewers may do so.
pub(crate) async fn renew(
    node: &NodeContext,
    context: &RequestContext,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let max_period = node.access.tokens.as_ref().map_or(0, |tokens| tokens.settings.expiry_ms);
    match expire_after(node, context, &request.hmac, capped_period(request.renew_period_ms, max_period)).await
    {
        Ok(expiry_timestamp_ms) => RenewDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() },
        Err(code) => renew_error_response(&request, &code.into()),
    }
}

/// Changes a token's expiry time. Allowed for its owner and its renewers.
pub(crate) async fn expire(
    node: &NodeContext,
    context: &RequestContext,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    match expire_after(node, context, &request.hmac, request.expiry_time_period_ms).await {
        Ok(expiry_timestamp_ms) => {
            ExpireDelegationTokenResponse { expiry_timestamp_ms, ..Default::default() }
        }
        Err(code) => expire_error_response(&request, &code.into()),
    }
}

/// Makes the token with this HMAC expire after `period_ms`, and returns the expiry time. A negative period
/// removes the token.
async fn expire_after(
    node: &NodeContext,
    context: &RequestContext,
    secret: &[u8],
    period_ms: i64,
) -> Result<i64, ErrorCode> {
    let tokens = Arc::clone(tokens(node, context)?);
    let secret = secret.to_vec();
    let client = context.principal.clone();
    let now = clock::now().0;

    let decide = move |image: &MetadataImage| {
        let token = tokens.find(&image.security, &secret).ok_or(ErrorCode::DelegationTokenNotFound)?;
        if !may_change(token, &client, period_ms) {
            return Err(ErrorCode::DelegationTokenOwnerMismatch);
        }
        if period_ms < 0 {
            return Ok(ControllerResult { records: vec![removal(token)], response: now });
        }

        Tokens::time_left(token, now).ok_or(ErrorCode::DelegationTokenExpired)?;
        let expiry = token.max_timestamp.min(now.saturating_add(period_ms));
        let changed = DelegationTokenRecord { expiration_timestamp: expiry, ..token.clone() };
        Ok(ControllerResult { records: vec![changed.into()], response: expiry })
    };
    write(node, decide).await
}

/// Besides the owner and the renewers, the operator may remove a token, which it does for a revoked user.
fn may_change(token: &DelegationTokenRecord, client: &Principal, period_ms: i64) -> bool {
    let name = Str::from(client.to_string());
    token.owner == name || token.renewers.contains(&name) || (client.is_node() && period_ms < 0)
}

/// Periodically removes expired tokens while this node is the active controller. Runs until dropped.
pub(super) async fn remove_expired(node: Arc<NodeContext>) {
    let Some(tokens) = &node.access.tokens else { return };
    loop {
        tokio::time::sleep(tokens.settings.check_interval).await;

        let now = clock::now().0;
        let decide = move |image: &MetadataImage| {
            let expired =
                image.security.tokens.values().filter(|token| Tokens::time_left(token, now).is_none());
            Ok(ControllerResult { records: expired.take(MAX_CHANGES).map(removal).collect(), response: () })
        };
        if node.controller.is_active()
            && let Err(error) = write(&node, decide).await
        {
            warn!(%error, "failed to remove expired delegation tokens from the metadata; \
                 retrying at the next expiry check");
        }
    }
}

/// Runs `decide` on the active controller, and writes the resulting records.
async fn write<T: Send + 'static>(
    node: &NodeContext,
    decide: impl FnOnce(&MetadataImage) -> Result<ControllerResult<T>, ErrorCode> + Send + 'static,
) -> Result<T, ErrorCode> {
    let job = |controller: &mut Controller, (): &()| {
        if !controller.image().metadata_version().is_some_and(|level| level.has_delegation_tokens()) {
            return Ok(Err(ErrorCode::UnsupportedVersion));
        }
        match decide(controller.image()) {
            Ok(decision) => Ok(Ok(controller.write(decision)?)),
            Err(code) => Ok(Err(code)),
        }
    };
    node.controller.submit_request((), |(), error| Err(error.code), job).await
}

fn removal(token: &DelegationTokenRecord) -> MetadataRecord {
    RemoveDelegationTokenRecord { token_id: token.token_id.clone(), ..Default::default() }.into()
}

/// Caps the requested period at `max`, which is also the default.
fn capped_period(requested: i64, max: i64) -> i64 {
    if requested > 0 { requested.min(max) } else { max }
}

/// The timestamp for an error response. Kafka's brokers send -1, and its controllers 0.
fn error_timestamp(error: &ApiError) -> i64 {
    use ErrorCode::{
        DelegationTokenAuthorizationFailed, DelegationTokenRequestNotAllowed, InvalidPrincipalType,
    };
    match error.code {
        DelegationTokenRequestNotAllowed | DelegationTokenAuthorizationFailed | InvalidPrincipalType => {
            ERROR_TIMESTAMP
        }
        _ => 0,
    }
}

pub(crate) fn create_error_response(
    _: &CreateDelegationTokenRequest,
    error: &ApiError,
) -> CreateDelegationTokenResponse {
    CreateDelegationTokenResponse {
        error_code: error.code.code(),
        issue_timestamp_ms: error_timestamp(error),
        expiry_timestamp_ms: error_timestamp(error),
        max_timestamp_ms: error_timestamp(error),
        ..Default::default()
    }
}

pub(crate) fn renew_error_response(
    _: &RenewDelegationTokenRequest,
    error: &ApiError,
) -> RenewDelegationTokenResponse {
    RenewDelegationTokenResponse {
        error_code: error.code.code(),
        expiry_timestamp_ms: error_timestamp(error),
        ..Default::default()
    }
}

pub(crate) fn expire_error_response(
    _: &ExpireDelegationTokenRequest,
    error: &ApiError,
) -> ExpireDelegationTokenResponse {
    ExpireDelegationTokenResponse {
        error_code: error.code.code(),
        expiry_timestamp_ms: error_timestamp(error),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operator_may_remove_any_token_but_extend_none() {
        let token = DelegationTokenRecord { owner: "User:ada".into(), ..Default::default() };
        let operator = Principal::node("operator".into());
        assert!(may_change(&token, &operator, -1));
        assert!(!may_change(&token, &operator, 1_000));
        assert!(!may_change(&token, &Principal::user("operator".into()), -1));
        assert!(may_change(&token, &Principal::user("ada".into()), 1_000));
    }
}
