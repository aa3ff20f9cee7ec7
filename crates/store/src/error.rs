//! Builds the errors that all backends share.

use crate::{StoreError, StoreErrorKind};

/// Precedes the HTTP status in a message.
pub(crate) const RESPONDED: &str = "the server responded with";
/// Precedes the origin in a message about a failed connection.
pub(crate) const NO_RESPONSE: &str = "no response from";
/// Precedes the proxy's URL in a message.
pub(crate) const PROXY_FAILED: &str = "failed to connect through the proxy";

pub(crate) fn failure(kind: StoreErrorKind, message: impl Into<String>) -> StoreError {
    StoreError { kind, message: message.into() }
}

pub(crate) fn unavailable(message: impl Into<String>) -> StoreError {
    failure(StoreErrorKind::Unavailable, message)
}

pub(crate) fn denied(message: impl Into<String>) -> StoreError {
    failure(StoreErrorKind::AccessDenied, message)
}

/// Turns the error for a missing object into `None`.
pub(crate) fn if_found<T>(outcome: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match outcome {
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Adds the operation, the object and a fix to a cause.
pub(crate) fn describe(cause: &StoreError, verb: &str, location: &str, key: &str) -> StoreError {
    let fix = match cause.kind {
        StoreErrorKind::NotFound if verb == "list" => "; check that the endpoint does not include the bucket",
        StoreErrorKind::AccessDenied if location.starts_with("s3:") && is_denied_write(cause, verb) => {
            "; check the credentials and their permissions, and whether the bucket policy demands an \
             encryption header (storage.s3.sse.algorithm, or s3.encryption on Kubernetes)"
        }
        StoreErrorKind::NotFound | StoreErrorKind::AlreadyExists => "",
        StoreErrorKind::BucketNotFound => "; create the bucket, container or directory, or correct its name",
        StoreErrorKind::AccessDenied => "; check the credentials and their permissions",
        StoreErrorKind::Throttled => "; lower the request rate or raise the store's limits",
        StoreErrorKind::Corrupt => "; check whether another program changed the object",
        StoreErrorKind::Unavailable => fix_for_unavailable(&cause.message),
    };
    failure(cause.kind, format!("failed to {verb} {location}/{key}: {cause}{fix}"))
}

/// The verb and the key with which [`describe`] names a bulk delete.
pub(crate) fn name_deletion(batch: &[String]) -> (&'static str, &str) {
    let verb = if batch.len() > 1 { "delete a batch that starts with" } else { "delete" };
    (verb, batch.first().map_or("", String::as_str))
}

fn is_denied_write(cause: &StoreError, verb: &str) -> bool {
    matches!(verb, "write" | "create" | "upload")
        && cause.message.starts_with(RESPONDED)
        && cause.message.contains("(AccessDenied)")
}

fn fix_for_unavailable(message: &str) -> &'static str {
    if message.contains(PROXY_FAILED) {
        "; check the proxy's address and login, and that it allows CONNECT to this host and port"
    } else if message.contains("invalid peer certificate") {
        "; check the endpoint's host name and the CA (storage.ca.file, or caSecret on Kubernetes)"
    } else if message.contains(&format!("{RESPONDED} 413")) {
        "; raise the limit for request bodies on the store or its reverse proxy"
    } else if message.contains(&format!("{RESPONDED} 4")) {
        "; check the settings of the store and the bucket"
    } else {
        "; check that the store is reachable and healthy"
    }
}
