//! AlterUserScramCredentials (51): sets and removes SCRAM credentials (KIP-554).

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_controller::{ApiError, Controller, ControllerResult};
use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_security::sasl::{MAX_SCRAM_ITERATIONS, MIN_SCRAM_ITERATIONS, ScramCredential, scram_mechanism};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_wire::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use ottla_wire::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use ottla_wire::records::metadata::{RemoveUserScramCredentialRecord, UserScramCredentialRecord};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::NodeContext;
use crate::config::Mechanism;

/// The allowed range of SCRAM iterations.
const ITERATIONS: std::ops::RangeInclusive<i32> = MIN_SCRAM_ITERATIONS..=MAX_SCRAM_ITERATIONS;

/// Requires `Alter` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    if !node.allows(context, Operation::Alter, Resource::Cluster) {
        return error_response(&request, &ApiError::from(ErrorCode::ClusterAuthorizationFailed));
    }

    let job = |controller: &mut Controller, request: &AlterUserScramCredentialsRequest| {
        let decision = alter(controller.image(), request);
        Ok(controller.write(decision)?)
    };
    node.controller.submit_request(request, error_response, job).await
}

/// Builds the records for the valid changes. Each user may appear only once in the request.
fn alter(
    image: &MetadataImage,
    request: &AlterUserScramCredentialsRequest,
) -> ControllerResult<AlterUserScramCredentialsResponse> {
    let deletions = request
        .deletions
        .iter()
        .map(|deletion| (&deletion.name, remove(image, &deletion.name, deletion.mechanism)));
    let upsertions = request.upsertions.iter().map(|upsertion| (&upsertion.name, upsert(image, upsertion)));
    let mut outcomes = BTreeMap::new();
    for (user, outcome) in deletions.chain(upsertions) {
        let duplicate_error = || {
            let message = "A user credential cannot be altered twice in the same request";
            Err(ApiError::new(ErrorCode::DuplicateResource, message))
        };
        outcomes.entry(user.clone()).and_modify(|existing| *existing = duplicate_error()).or_insert(outcome);
    }

    let mut records = Vec::new();
    let results = outcomes.into_iter().map(|(user, outcome)| {
        let error = outcome.map(|record| records.push(record)).err();
        result(user, error.as_ref())
    });
    let response = AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() };
    ControllerResult { records, response }
}

/// Validates the metadata version, the user name and the mechanism's code, and returns the mechanism.
fn check(image: &MetadataImage, user: &str, mechanism: i8) -> Result<Mechanism, ApiError> {
    if !image.metadata_version().is_some_and(|level| level.has_scram()) {
        let message = "The current metadata.version does not support SCRAM";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }
    if user.is_empty() {
        return Err(ApiError::new(ErrorCode::UnacceptableCredential, "Username must not be empty"));
    }

    scram_mechanism(mechanism)
        .ok_or_else(|| ApiError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))
}

fn remove(image: &MetadataImage, user: &Str, mechanism: i8) -> Result<MetadataRecord, ApiError> {
    check(image, user, mechanism)?;
    if !image.security.scram.contains_key(&(mechanism, user.clone())) {
        let message = "Attempt to delete a user credential that does not exist";
        return Err(ApiError::new(ErrorCode::ResourceNotFound, message));
    }

    Ok(RemoveUserScramCredentialRecord { name: user.clone(), mechanism, ..Default::default() }.into())
}

fn upsert(image: &MetadataImage, upsertion: &ScramCredentialUpsertion) -> Result<MetadataRecord, ApiError> {
    let mechanism = check(image, &upsertion.name, upsertion.mechanism)?;
    if !ITERATIONS.contains(&upsertion.iterations) {
        let what = if upsertion.iterations < *ITERATIONS.start() { "few" } else { "many" };
        return Err(ApiError::new(ErrorCode::UnacceptableCredential, format!("Too {what} iterations")));
    }

    let salt = upsertion.salt.to_vec();
    let credential = ScramCredential::from_salted_password(
        mechanism,
        &upsertion.salted_password,
        salt,
        upsertion.iterations,
    );
    Ok(UserScramCredentialRecord {
        name: upsertion.name.clone(),
        mechanism: upsertion.mechanism,
        salt: Bytes::from(credential.salt),
        stored_key: Bytes::from(credential.stored_key),
        server_key: Bytes::from(credential.server_key),
        iterations: credential.iterations,
        ..Default::default()
    }
    .into())
}

fn result(user: Str, error: Option<&ApiError>) -> AlterUserScramCredentialsResult {
    AlterUserScramCredentialsResult {
        user,
        error_code: error.map_or(0, |error| error.code.code()),
        error_message: error.map(|error| error.message.clone()),
        ..Default::default()
    }
}

pub(crate) fn error_response(
    request: &AlterUserScramCredentialsRequest,
    error: &ApiError,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|deletion| &deletion.name);
    let users: std::collections::BTreeSet<_> =
        deleted.chain(request.upsertions.iter().map(|upsertion| &upsertion.name)).collect();
    let results = users.into_iter().map(|user| result(user.clone(), Some(error))).collect();
    AlterUserScramCredentialsResponse { results, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use ottla_quorum::bootstrap::feature_level;
    use ottla_quorum::metadata_version::MetadataVersion;
    use ottla_wire::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;

    use super::*;

    fn image(level: &str) -> MetadataImage {
        let level = MetadataVersion::from_name(level).unwrap().level();
        let mut image = MetadataImage::default();
        image.apply(&feature_level(MetadataVersion::FEATURE, level).record).unwrap();
        image
    }

    fn set(name: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
        let salted_password = Bytes::from_static(&[7; 32]);
        ScramCredentialUpsertion {
            name: name.into(),
            mechanism,
            iterations,
            salted_password,
            ..Default::default()
        }
    }

    fn codes(decision: &ControllerResult<AlterUserScramCredentialsResponse>) -> Vec<(String, i16)> {
        let results = decision.response.results.iter();
        results.map(|result| (result.user.to_string(), result.error_code)).collect()
    }

    #[test]
    fn sets_and_removes_credentials_and_rejects_duplicate_users() {
        let mut image = image("4.4");
        let upsertions =
            vec![set("ada", 1, 4096), set("bob", 1, 4095), set("carl", 3, 4096), set("", 1, 4096)];
        let request = AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
        let decision = alter(&image, &request);
        let expected = [("", 93), ("ada", 0), ("bob", 93), ("carl", 33)];
        assert_eq!(codes(&decision), expected.map(|(user, code)| (user.to_owned(), code)));
        decision.records.iter().for_each(|record| image.apply(record).unwrap());
        assert_eq!(image.security.scram.len(), 1);

        let deletion =
            |name: &str| ScramCredentialDeletion { name: name.into(), mechanism: 1, ..Default::default() };
        let request = AlterUserScramCredentialsRequest {
            deletions: vec![deletion("ada"), deletion("bob"), deletion("carl")],
            upsertions: vec![set("carl", 1, 4096)],
            ..Default::default()
        };
        let decision = alter(&image, &request);
        let expected = [("ada", 0), ("bob", 91), ("carl", 92)];
        assert_eq!(codes(&decision), expected.map(|(user, code)| (user.to_owned(), code)));
        decision.records.iter().for_each(|record| image.apply(record).unwrap());
        assert!(image.security.scram.is_empty());
    }

    #[test]
    fn requires_a_metadata_version_that_supports_scram() {
        let request =
            AlterUserScramCredentialsRequest { upsertions: vec![set("ada", 1, 4096)], ..Default::default() };
        assert_eq!(codes(&alter(&image("3.5-IV1"), &request)), [("ada".to_owned(), 35)]);
        assert_eq!(codes(&alter(&image("3.5-IV2"), &request)), [("ada".to_owned(), 0)]);
    }
}
