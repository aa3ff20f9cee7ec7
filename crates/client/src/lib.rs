//! A Kafka protocol client for the operator, the tools and inter-node connections.
//!
//! A connection negotiates API versions once, and then sends requests with a timeout, one at a time or
//! pipelined. The `admin` feature adds a client for a node's admin port, and `partition` a reader and a
//! writer for one partition.

#[cfg(feature = "admin")]
pub mod admin;
mod bearer;
mod credentials;
#[cfg(feature = "stores")]
mod der;
mod encryption;
pub mod environment;
mod hash;
#[cfg(feature = "admin")]
mod identity;
mod login;
pub mod memo;
#[cfg(feature = "partition")]
pub mod partition;
mod pipeline;
#[cfg(feature = "stores")]
pub mod pkix;
mod scram;
#[cfg(feature = "stores")]
pub mod stores;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ottla_wire::messages::ApiVersionsRequest;
use ottla_wire::{ApiKey, DecodeError, EncodeError, ErrorCode, Request, Str, encode_request};
use tokio::time::{Instant, timeout};

pub use bearer::{BearerLogin, TokenFuture};
pub use credentials::{Mechanism, SaslCredentials};
pub use encryption::{ConnectionTls, describe_io_error};
use environment::Stream;
pub use hash::{ScramHash, scram_salt};
pub use pipeline::{ConnectionTraffic, InFlightRequest};
pub use rustls::ClientConfig;

/// The settings of a connection.
#[derive(Clone, Debug)]
pub struct ConnectionOptions {
    /// `client.id` of every request.
    pub client_id: Str,
    /// The timeout for connecting, and for each request.
    pub timeout: Duration,
    /// The maximum response size. The buffer grows as data arrives, and is not sized by the length prefix.
    pub max_response_bytes: usize,
    /// The TLS and SASL settings.
    pub security: ConnectionSecurity,
}

/// A connection's encryption and authentication. The default is unauthenticated plaintext.
#[derive(Clone, Debug, Default)]
pub struct ConnectionSecurity {
    /// The TLS settings, or `None` for plaintext.
    pub tls: Option<ConnectionTls>,
    /// The SASL credentials, or `None` to skip SASL.
    pub sasl: Option<Arc<SaslCredentials>>,
    /// Logs in with OAUTHBEARER instead.
    pub bearer: Option<Arc<dyn BearerLogin>>,
}

/// An error from connecting or from a request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// A network or TLS error.
    #[error("{address}: {}", describe_io_error(.source))]
    Io {
        /// The node's address.
        address: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The connection attempt or request timed out.
    #[error("{0} did not respond")]
    Deadline(String),
    /// The node rejected the ApiVersions request.
    #[error("the broker rejected the ApiVersions request: {}; check its version and its log", .0.name())]
    Versions(ErrorCode),
    /// The client and the node support no common version of the API. Nothing was sent.
    #[error(
        "the broker supports no version of {0:?} that this client supports: check the broker's version \
         and the port"
    )]
    Unsupported(ApiKey),
    /// The request cannot be encoded, for example because a string is too long. Nothing was sent.
    #[error("failed to encode the request: {0}")]
    Encode(#[from] EncodeError),
    /// The response cannot be decoded.
    #[error("failed to decode the broker's response: {0}; check that the address is a Kafka listener")]
    Decode(#[from] DecodeError),
    /// SASL authentication failed.
    #[error("authentication failed: {0}")]
    AuthenticationFailed(String),
    /// The response belongs to another request, or lacks required data.
    #[error("the request failed: {0}")]
    Protocol(&'static str),
}

impl CallError {
    /// Whether nothing was sent, so that the connection is still usable.
    pub fn is_connection_reusable(&self) -> bool {
        matches!(self, Self::Unsupported(_) | Self::Encode(_))
    }
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

async fn connect(address: &str, options: &ConnectionOptions) -> Result<Box<dyn Stream>, CallError> {
    with_timeout(address, options, environment::connect(address)).await
}

async fn with_timeout<T>(
    address: &str,
    options: &ConnectionOptions,
    operation: impl Future<Output = io::Result<T>>,
) -> Result<T, CallError> {
    into_call_result(address, timeout(options.timeout, operation).await.ok())
}

/// A `result` of `None` means that the operation timed out.
fn into_call_result<T>(address: &str, result: Option<io::Result<T>>) -> Result<T, CallError> {
    let io_result = result.ok_or_else(|| CallError::Deadline(address.to_owned()))?;
    io_result.map_err(|source| CallError::Io { address: address.to_owned(), source })
}

/// The lowest and highest version that a node supports, by API key.
pub type Versions = HashMap<i16, (i16, i16)>;

/// A connection to one node.
#[derive(Debug)]
pub struct Connection {
    stream: Box<dyn Stream>,
    address: String,
    options: ConnectionOptions,
    versions: Arc<Versions>,
    correlation_id: i32,
    /// Bytes that were received but not yet decoded.
    unread: BytesMut,
    /// The time at which SASL reauthentication is due.
    reauthenticate_at: Option<Instant>,
    is_encrypted: bool,
    traffic: ConnectionTraffic,
}

impl Connection {
    /// Connects to a `host:port`, negotiates API versions, and authenticates if configured.
    ///
    /// # Errors
    /// The node cannot be reached in time, does not speak the Kafka protocol, or rejects the credentials.
    pub async fn open(address: &str, options: ConnectionOptions) -> Result<Self, CallError> {
        let socket = connect(address, &options).await?;
        let Some(encryption) = options.security.tls.clone().filter(ConnectionTls::should_attempt) else {
            return Self::initialize(socket, address, options).await;
        };

        let encrypted = async {
            let stream = with_timeout(address, &options, encryption.handshake(address, socket)).await?;
            let mut options = options.clone();
            options.security.sasl.take_if(|_| encryption.skips_sasl);
            Ok(Self { is_encrypted: true, ..Self::initialize(stream, address, options).await? })
        };

        match encrypted.await {
            Err(CallError::Io { source, .. }) if encryption.may_fall_back(&source) => {
                let socket = connect(address, &options).await?;
                Self::initialize(socket, address, options).await
            }
            result => result,
        }
    }

    /// Negotiates API versions and authenticates.
    async fn initialize(
        stream: Box<dyn Stream>,
        address: &str,
        options: ConnectionOptions,
    ) -> Result<Self, CallError> {
        let address = address.to_owned();
        let versions = Arc::default();
        let unread = BytesMut::new();
        let mut connection = Self {
            stream,
            address,
            options,
            versions,
            correlation_id: 0,
            unread,
            reauthenticate_at: None,
            is_encrypted: false,
            traffic: ConnectionTraffic::default(),
        };

        let response = connection.send_with_version(&ApiVersionsRequest::default(), 0).await?;
        if response.error_code != 0 {
            let code = ErrorCode::try_from(response.error_code);
            return Err(CallError::Versions(code.unwrap_or(ErrorCode::UnknownServerError)));
        }

        let ranges = response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version)));
        connection.versions = Arc::new(ranges.collect());

        connection.authenticate().await?;
        Ok(connection)
    }

    /// Whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// The API versions that the node supports.
    pub fn versions(&self) -> &Arc<Versions> {
        &self.versions
    }

    /// Caps the version used for `api` at `highest`.
    pub fn limit_version(&mut self, api: ApiKey, highest: i16) {
        if let Some((_, max_version)) = Arc::make_mut(&mut self.versions).get_mut(&api.code()) {
            *max_version = highest.min(*max_version);
        }
    }

    /// Sets the timeout for subsequent requests.
    pub fn set_timeout(&mut self, deadline: Duration) {
        self.options.timeout = deadline;
    }

    /// The highest version of a request that both sides support.
    fn common_version<R: Request>(&self) -> Result<i16, CallError> {
        let supported = self.versions.get(&R::KEY.code());
        let common = supported.and_then(|(lowest, highest)| {
            let version = *highest.min(R::VERSIONS.end());
            (version >= *lowest && version >= *R::VERSIONS.start()).then_some(version)
        });
        common.ok_or(CallError::Unsupported(R::KEY))
    }

    /// Sends a request in the highest common version, and waits for the response.
    ///
    /// # Errors
    /// The connection must not be reused after an error, unless the error's `is_connection_reusable` returns
    /// true. Nor may it be reused if this future is dropped before it completes.
    pub async fn send<R: Request>(&mut self, request: &R) -> Result<R::Response, CallError> {
        let version = self.common_version::<R>()?;
        self.reauthenticate_if_due().await?;
        self.send_with_version(request, version).await
    }

    /// Like [`Connection::send`], but `build` creates the request for the negotiated version.
    ///
    /// # Errors
    /// See [`Connection::send`].
    pub async fn send_for<R: Request>(
        &mut self,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, CallError> {
        let version = self.common_version::<R>()?;
        self.reauthenticate_if_due().await?;

        let body = self.encode(&build(version), version)?;
        let sent = self.write::<R>(body, version).await?;
        self.receive(&sent).await
    }

    async fn send_with_version<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, CallError> {
        let body = self.encode(request, version)?;
        let sent = self.write::<R>(body, version).await?;
        self.receive(&sent).await
    }

    fn encode<R: Request>(&mut self, request: &R, version: i16) -> Result<Bytes, CallError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let client_id = Some(self.options.client_id.clone());
        let parts = encode_request(request, version, self.correlation_id, client_id)?;
        parts.into_bytes().ok_or(CallError::Protocol(
            "internal error: the request cannot be encoded in memory; report this bug",
        ))
    }
}
