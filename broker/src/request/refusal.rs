//! Requests that end their connection instead of being answered.

use ottla_wire::{ApiKey, DecodeError, EncodeError, ErrorCode};

/// Why a request ends its connection instead of being answered.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// There is no such API, or it is not served.
    #[error("the request's API key {0} is not supported on this listener")]
    UnknownApi(i16),
    /// The API is not served in this version.
    #[error("{api} version {version} is not supported")]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// As sent.
        version: i16,
    },
    /// The frame ends before its header does.
    #[error("invalid request header: {0}")]
    Header(DecodeError),
    /// The body does not match the schema.
    #[error("malformed request: {api} version {version}: {reason}")]
    Malformed {
        /// The API.
        api: ApiKey,
        /// Its version.
        version: i16,
        /// What the decoder found.
        reason: DecodeError,
    },
    /// A response does not fit its version: a fault of the broker.
    #[error("internal error: the response to {api} version {version} cannot be encoded: {reason}")]
    Unencodable {
        /// The API.
        api: ApiKey,
        /// The version asked for.
        version: i16,
        /// What the encoder found.
        reason: EncodeError,
    },
    /// The client has to say first who it is, or to say it again.
    #[error(
        "received a {0} request before the client authenticated; check the client's security.protocol and \
         SASL settings"
    )]
    NotAuthenticated(ApiKey),
    /// The listener has come to need TLS while the client was connected.
    #[error("the client used plaintext on a listener that requires TLS")]
    NotEncrypted,
    /// The client has not proven who it is.
    #[error("{0}")]
    Unauthenticated(String),
    /// The node is stopping.
    #[error("this node is shutting down")]
    Stopping,
    /// A produce request with acks=0 failed. There is no response to it, so closing the connection tells the
    /// client.
    #[error("produce with acks=0 failed: {0}")]
    UnackedProduce(ErrorCode),
}
