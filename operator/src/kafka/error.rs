//! Errors of the Kafka admin client.

use ottla_client::CallError;
use ottla_wire::{ErrorCode, Str};

/// A failed admin request.
#[derive(Debug, thiserror::Error)]
pub enum KafkaError {
    /// No valid response was received.
    #[error(transparent)]
    Call(#[from] CallError),
    /// This operator instance is not the leader.
    #[error("this operator instance does not hold the leader election Lease, so it makes no changes")]
    NotLeader,
    /// There is no node to send the request to.
    #[error("no broker is available")]
    NoBroker,
    /// The broker returned an error code.
    #[error("{}: {message}", code.name())]
    Broker {
        /// The Kafka error code.
        code: ErrorCode,
        /// The broker's error message, or the code's default message.
        message: String,
    },
}

impl KafkaError {
    /// Converts an error code to a `Result`. An unknown code becomes `UnknownServerError`.
    ///
    /// # Errors
    /// Fails for every code except 0.
    pub fn check(code: i16, message: Option<&Str>) -> Result<(), Self> {
        if code == 0 {
            return Ok(());
        }

        let code = ErrorCode::try_from(code).unwrap_or(ErrorCode::UnknownServerError);
        let message = message.map_or_else(|| code.to_string(), |m| m.to_string());
        Err(Self::Broker { code, message })
    }

    /// Prefixes a broker's error message with the name of the affected resource.
    #[must_use]
    pub fn with_resource_name(self, name: &str) -> Self {
        match self {
            Self::Broker { code, message } => Self::Broker { code, message: format!("{name}: {message}") },
            other => other,
        }
    }

    /// The error code, if the broker returned one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Broker { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the broker rejected the request and a retry would fail in the same way.
    pub fn is_permanent(&self) -> bool {
        self.code().is_some_and(|code| !code.is_retriable() && code != ErrorCode::NotController)
    }
}
