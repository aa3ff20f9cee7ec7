//! Request errors, and which of them are retriable.

use std::fmt;
use std::io::ErrorKind;
use std::time::Duration;

use ottla_client::CallError;
use ottla_wire::{ErrorCode, Str};

/// The outcome of a request.
pub type Result<T, E = ClientError> = std::result::Result<T, E>;

/// An error that a node returned in a response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct ServerError {
    /// The error code.
    pub code: ErrorCode,
    /// The error message, if the response has one.
    pub message: Option<Str>,
}

impl ServerError {
    /// Creates an error without a message.
    pub fn of(code: ErrorCode) -> Self {
        Self { code, message: None }
    }

    /// Creates an error with a message.
    pub fn with_message(code: ErrorCode, message: String) -> Self {
        Self { code, message: Some(message.into()) }
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.message.as_ref().filter(|message| !message.is_empty()) {
            Some(message) => f.write_str(message),
            None => write!(f, "{} ({})", self.code, self.code.name()),
        }
    }
}

/// Turns a code and its message into a result.
pub fn check(code: i16, message: Option<&Str>) -> Result<(), ServerError> {
    match ErrorCode::try_from(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(ServerError { code, message: message.cloned() }),
    }
}

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No response was received.
    #[error("{0}{hint}", hint = hint(.0))]
    Call(CallError),
    /// The node responded with an error.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The retries timed out. Contains the timeout and the last error.
    #[error("timed out after {0:?}: {1}")]
    TimedOut(Duration, String),
    /// The user specified a node that is not in the cluster.
    #[error("the cluster has no running node {0}; kafka-cluster list-endpoints shows the nodes")]
    NoSuchNode(i32),
}

impl From<CallError> for ClientError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

/// A listener closes a connection that lacks TLS or SASL without an error message, so suggest that cause.
fn hint(error: &CallError) -> &'static str {
    let disconnects = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset];
    match error {
        CallError::Io { source, .. } if disconnects.contains(&source.kind()) => {
            " (does security.protocol in --command-config match this listener?)"
        }
        _ => "",
    }
}

impl ClientError {
    /// Whether a retry may succeed. A failed handshake is not retriable.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Call(CallError::Io { source, .. }) => source.kind() != ErrorKind::InvalidData,
            Self::Call(CallError::Deadline(_)) => true,
            Self::Server(error) => error.code.is_retriable(),
            _ => false,
        }
    }

    /// Whether the node responded with this error code.
    pub fn has_code(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Server(error) if error.code == code)
    }

    /// Whether the node does not support the request.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Call(CallError::Unsupported(_))) || self.has_code(ErrorCode::UnsupportedVersion)
    }
}
