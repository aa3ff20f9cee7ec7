//! Maps HTTP responses and `object_store` errors to a [`StoreError`].

use std::error::Error;

use hyper::{HeaderMap, StatusCode};
use object_store::RetryError;

use super::error_detail::{SentSecrets, between, server_message};
use crate::error::{NO_RESPONSE, RESPONDED, failure, unavailable};
use crate::{StoreError, StoreErrorKind};

pub(super) fn response(
    status: StatusCode,
    headers: &HeaderMap,
    body: &str,
    secrets: &SentSecrets,
) -> StoreError {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let code = header("x-ms-error-code")
        .or_else(|| between(body, "<Code>", "</Code>"))
        .or_else(|| between(body, "\"error_description\":\"", ":"))
        .and_then(identifier);

    let mut message = format!("{RESPONDED} {status}");
    message.extend(code.map(|code| format!(" ({code})")));
    message.extend(server_message(body, secrets).map(|text| format!(": \"{text}\"")));
    if matches!(status.as_u16(), 301 | 307 | 400) {
        let region = header("x-amz-bucket-region").or_else(|| between(body, "<Region>", "</Region>"));
        message
            .extend(region.and_then(identifier).map(|name| format!(", and the bucket's region is {name}")));
    }

    failure(kind(status, code.unwrap_or_default()), message)
}

/// S3 has no error code of its own for the checksum that Object Lock requires.
pub(super) fn demands_checksum(error: &StoreError) -> bool {
    let message = error.message.to_ascii_lowercase();
    message.starts_with(&format!("{RESPONDED} 400"))
        && ["content-md5", "object lock"].into_iter().any(|words| message.contains(words))
}

/// Whether a token service has failed only for now, as opposed to rejecting the identity.
pub(super) fn is_outage(error: &StoreError) -> bool {
    let message = &error.message;
    // STS reports these two with status 400.
    let has_transient_code =
        ["(Throttling)", "(IDPCommunicationError)"].iter().any(|code| message.contains(code));
    error.kind == StoreErrorKind::Throttled
        || has_transient_code
        || message.starts_with(NO_RESPONSE)
        || ["5", "408"].iter().any(|status| message.starts_with(&format!("{RESPONDED} {status}")))
}

pub(super) fn transport(error: &(dyn Error + 'static)) -> StoreError {
    unavailable(causes(error).map(ToString::to_string).collect::<Vec<_>>().join(": "))
}

/// Extracts the connector or credentials error that `object_store` has wrapped.
pub(super) fn object_store_error(error: object_store::Error) -> StoreError {
    if let Some(cause) = causes(&error).find_map(|cause| cause.downcast_ref::<StoreError>()) {
        return cause.clone();
    }
    // S3 can report an error in the body of a successful response.
    if let Some(body) = causes(&error).find_map(|cause| cause.downcast_ref::<RetryError>()?.body()) {
        return response(StatusCode::OK, &HeaderMap::new(), body, &SentSecrets::default());
    }
    // The error for one key of a bulk delete has a private type, so its code is only available as text.
    let message = causes(&error).last().map(ToString::to_string).unwrap_or_default();
    failure(kind(StatusCode::OK, between(&message, "(code: ", ")").unwrap_or_default()), message)
}

fn kind(status: StatusCode, code: &str) -> StoreErrorKind {
    match (status.as_u16(), code) {
        // A bare 404 can come from a proxy, and must not be mistaken for a deleted object.
        (_, "NoSuchKey" | "BlobNotFound") => StoreErrorKind::NotFound,
        (_, "NoSuchBucket" | "ContainerNotFound" | "ContainerBeingDeleted") => StoreErrorKind::BucketNotFound,
        (412, "") | (_, "PreconditionFailed" | "ConditionNotMet" | "BlobAlreadyExists") => {
            StoreErrorKind::AlreadyExists
        }
        (401 | 403, _) | (_, "AccessDenied" | "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired") => {
            StoreErrorKind::AccessDenied
        }
        (429, _) | (_, "SlowDown" | "SlowDownRead" | "SlowDownWrite" | "ServerBusy") => {
            StoreErrorKind::Throttled
        }
        (416, _) => StoreErrorKind::Corrupt,
        _ => StoreErrorKind::Unavailable,
    }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

fn identifier(text: &str) -> Option<&str> {
    (text.len() <= 64 && text.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c))).then_some(text)
}
