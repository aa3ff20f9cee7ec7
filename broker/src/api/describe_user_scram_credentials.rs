//! DescribeUserScramCredentials (50): lists users' SCRAM mechanisms and iteration counts (KIP-554).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_quorum::image::SecurityImage;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use ottla_wire::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::Broker;

/// Requires `Describe` on the cluster.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    if !broker.allows(context, Operation::Describe, Resource::Cluster) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        return DescribeUserScramCredentialsResponse {
            error_code: code.code(),
            error_message: Some(Str::from(code.to_string())),
            ..Default::default()
        };
    }

    DescribeUserScramCredentialsResponse {
        results: describe(&broker.image().security, &request),
        ..Default::default()
    }
}

/// Describes the requested users, or all users if the request names none.
fn describe(
    security: &SecurityImage,
    request: &DescribeUserScramCredentialsRequest,
) -> Vec<DescribeUserScramCredentialsResult> {
    let named = request.users.iter().flatten().map(|user| &user.name);
    let mut users = BTreeMap::new();
    named.for_each(|name| *users.entry(name.clone()).or_insert(0) += 1);
    if users.is_empty() {
        let all: BTreeSet<_> = security.scram.keys().map(|(_, user)| user.clone()).collect();
        users = all.into_iter().map(|user| (user, 1)).collect();
    }

    users.into_iter().map(|(user, count)| result(security, user, count > 1)).collect()
}

fn result(security: &SecurityImage, user: Str, is_repeated: bool) -> DescribeUserScramCredentialsResult {
    let failed = |code: ErrorCode, reason: &str| DescribeUserScramCredentialsResult {
        error_code: code.code(),
        error_message: Some(Str::from(format!("{reason}: {user}"))),
        user: user.clone(),
        ..Default::default()
    };
    if is_repeated {
        let reason = "Cannot describe SCRAM credentials for the same user twice in a single request";
        return failed(ErrorCode::DuplicateResource, reason);
    }

    let credential_infos: Vec<_> = [1, 2]
        .into_iter()
        .filter_map(|mechanism| {
            let iterations = security.scram.get(&(mechanism, user.clone()))?.iterations;
            Some(CredentialInfo { mechanism, iterations, ..Default::default() })
        })
        .collect();
    if credential_infos.is_empty() {
        let reason = "Attempt to describe a user credential that does not exist";
        return failed(ErrorCode::ResourceNotFound, reason);
    }

    DescribeUserScramCredentialsResult { user, credential_infos, ..Default::default() }
}
