//! Why a backup or a restore failed.

use std::fmt::Display;

use ottla_store::{StoreError, StoreErrorKind};
use serde::{Deserialize, Serialize};

/// Starts the exit message of a broker whose restore has failed. `kubectl ottla why` searches for it, also in
/// the messages of older brokers.
pub const RESTORE_FAILURE_PREFIX: &str = "cannot restore the backup: ";

/// A failure. Each message names the object and the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum BackupError {
    /// The store, a node or a disk is not available now.
    #[error("{0}")]
    Unavailable(String),
    /// The request or the configuration must change.
    #[error("{0}")]
    Refused(String),
    /// An object is missing or corrupt.
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    /// Another cluster has written the newest restore point.
    #[error(
        "another cluster with the same cluster ID writes to {0}, so this one has stopped its backup. \
         Configure another prefix for this cluster"
    )]
    Fenced(String),
}

impl BackupError {
    /// A retriable failure.
    pub fn unavailable(cause: impl Display) -> Self {
        Self::Unavailable(cause.to_string())
    }

    pub(crate) fn damaged(cause: impl Display) -> Self {
        Self::Damaged(cause.to_string())
    }
}

impl From<StoreError> for BackupError {
    fn from(StoreError { kind, message }: StoreError) -> Self {
        match kind {
            StoreErrorKind::NotFound | StoreErrorKind::Corrupt => Self::Damaged(message),
            StoreErrorKind::AccessDenied | StoreErrorKind::BucketNotFound => Self::Refused(message),
            _ => Self::Unavailable(message),
        }
    }
}
