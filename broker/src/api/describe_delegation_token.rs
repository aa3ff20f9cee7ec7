//! DescribeDelegationToken (41): lists the tokens that a client owns, requested, may renew or may describe,
//! with their HMACs.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_security::{Operation, Principal, Resource, Tokens};
use ottla_wire::Str;
use ottla_wire::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use ottla_wire::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use ottla_wire::records::metadata::DelegationTokenRecord;

use super::{RequestContext, delegation_tokens};
use crate::broker::Broker;

/// Leaves out the tokens that the client may not see.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let tokens = match delegation_tokens::tokens(broker, context) {
        Ok(tokens) => tokens,
        Err(code) => {
            return DescribeDelegationTokenResponse { error_code: code.code(), ..Default::default() };
        }
    };

    let owner_filter: Option<HashSet<String>> = request.owners.map(|owners| {
        owners.iter().map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name)).collect()
    });
    let is_requested = |token: &&DelegationTokenRecord| {
        owner_filter
            .as_ref()
            .is_none_or(|owner_filter| principals(token).any(|principal| owner_filter.contains(principal)))
    };
    let client = context.principal.to_string();
    let may_see = |token: &&DelegationTokenRecord| {
        principals(token).any(|principal| principal == client)
            || broker.would_allow(context, Operation::Describe, Resource::DelegationToken(&token.token_id))
            || broker.would_allow(context, Operation::DescribeTokens, Resource::User(&token.owner))
    };

    let image = broker.image();
    let visible = image.security.tokens.values().filter(is_requested).filter(may_see);
    let tokens = visible.filter_map(|token| describe_token(token, tokens, context.api_version)).collect();
    DescribeDelegationTokenResponse { tokens, ..Default::default() }
}

/// The token's owner, requester and renewers.
fn principals(token: &DelegationTokenRecord) -> impl Iterator<Item = &str> {
    [&token.owner, &token.requester].into_iter().chain(&token.renewers).map(|name| &**name)
}

fn describe_token(
    token: &DelegationTokenRecord,
    tokens: &Tokens,
    version: i16,
) -> Option<DescribedDelegationToken> {
    let parts = |text: &Str| Principal::parse(text).map(|principal| (principal.kind, principal.name));
    let (principal_type, principal_name) = parts(&token.owner)?;
    let requester = parts(&token.requester).filter(|_| version >= 3).unwrap_or_default();
    let renewer = |(principal_type, principal_name)| DescribedDelegationTokenRenewer {
        principal_type,
        principal_name,
        ..Default::default()
    };

    Some(DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type: requester.0,
        token_requester_principal_name: requester.1,
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac: tokens.hmac(&token.token_id),
        renewers: token.renewers.iter().filter_map(parts).map(renewer).collect(),
        ..Default::default()
    })
}
