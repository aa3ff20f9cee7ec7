//! The errors of the controller, with Kafka's error codes.

use ottla_log::LogError;
use ottla_quorum::QuorumError;
use ottla_wire::{ErrorCode, Str};

/// Messages repeat the client's input, and a string on the wire has at most 32,767 bytes.
const MAX_MESSAGE_BYTES: usize = 8 << 10;

/// The error for one topic or resource in a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// Kafka's error code.
    pub code: ErrorCode,
    /// A human-readable explanation.
    pub message: Str,
}

impl ApiError {
    /// Creates an error, truncating the message so that it fits in a response.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let mut message = message.into();
        if message.len() > MAX_MESSAGE_BYTES {
            message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
            message.push_str("...");
        }
        Self { code, message: Str::from(message) }
    }

    /// The error for an ACL request to a node without an authorizer.
    pub fn no_authorizer() -> Self {
        Self::new(ErrorCode::SecurityDisabled, "No Authorizer is configured.")
    }

    /// The error for a request with a zero or negative timeout.
    pub(crate) fn timed_out() -> Self {
        Self::new(
            ErrorCode::RequestTimedOut,
            "the request timed out: its timeout left the controller no time to process it",
        )
    }
}

/// Uses the error code's default message.
impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.to_string())
    }
}

/// The reason that a controller operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The controller has stopped, or its metadata log has failed.
    #[error(
        "the controller has stopped: its node is shutting down, or its metadata log failed; see that \
         node's log"
    )]
    Stopped,
    /// The quorum did not accept the records.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// The request was rejected with this error code.
    #[error("{0}")]
    Rejected(ErrorCode),
}

impl ControllerError {
    /// Kafka's error code.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Stopped | Self::Quorum(QuorumError::NotLeader) => ErrorCode::NotController,
            Self::Rejected(code) => *code,
            Self::Quorum(QuorumError::TooLarge { .. }) => ErrorCode::PolicyViolation,
            Self::Quorum(QuorumError::Log(LogError::NoSpace { .. }) | QuorumError::Append(_)) => {
                ErrorCode::KafkaStorageError
            }
            Self::Quorum(_) => ErrorCode::UnknownServerError,
        }
    }
}
