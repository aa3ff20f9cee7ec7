//! Errors of an adoption (an in-place migration from Strimzi or Bitnami).

/// A failure of preflight or of a step. Every step can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    /// A request to Kubernetes or Kafka failed.
    #[error("{0}")]
    Request(String),
    /// The cluster is not in a state that allows the command.
    #[error("{0}")]
    Precondition(String),
    /// A wait did not end in time.
    #[error("gave up waiting until {goal}: {obstacle}")]
    Timeout {
        /// The condition that was waited for.
        goal: String,
        /// The most recent reason why the condition was not met.
        obstacle: String,
    },
}

pub(crate) type Result<T, E = AdoptionError> = std::result::Result<T, E>;

pub(crate) fn fail_precondition<T>(message: impl Into<String>) -> Result<T> {
    Err(AdoptionError::Precondition(message.into()))
}
