//! Request errors that close the connection.

use ottla_wire::{ApiKey, DecodeError, EncodeError, ErrorCode};

/// An error that closes the connection instead of producing a response.
#[derive(Debug, thiserror::Error)]
pub enum FatalRequestError {
    /// There is no such API, or it is not served.
    #[error("the request's API key {0} is not supported on this listener")]
    UnknownApi(i16),
    /// The API is not served in this version.
    #[error("{api} version {version} is not supported")]
    UnsupportedVersion {
        /// The API.
        api: ApiKey,
        /// The requested version.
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
        /// The decoding error.
        reason: DecodeError,
    },
    /// The response cannot be encoded in the requested version, which is a broker bug.
    #[error("internal error: the response to {api} version {version} cannot be encoded: {reason}")]
    Unencodable {
        /// The API.
        api: ApiKey,
        /// The requested version.
        version: i16,
        /// The encoding error.
        reason: EncodeError,
    },
    /// The client must authenticate or re-authenticate first.
    #[error(
        "received a {0} request before the client authenticated; check the client's security.protocol and \
         SASL settings"
    )]
    NotAuthenticated(ApiKey),
    /// The listener started requiring TLS while the client was connected.
    #[error("the client used plaintext on a listener that requires TLS")]
    NotEncrypted,
    /// Authentication failed.
    #[error("{0}")]
    Unauthenticated(String),
    /// The node is stopping.
    #[error("this node is shutting down")]
    Stopping,
    /// A produce request with acks=0 failed. It has no response, so closing the connection is the only way to
    /// signal the error.
    #[error("produce with acks=0 failed: {0}")]
    UnackedProduce(ErrorCode),
}
