//! A connection to a Kafka node, as the operator, the tools and other brokers open it: length-prefixed
//! frames, versions negotiated once, requests with a deadline, one at a time or in a pipeline. With the
//! feature `admin`: the way to its admin port.

#[cfg(feature = "admin")]
pub mod admin;
mod credentials;
#[cfg(feature = "stores")]
mod der;
mod encryption;
pub mod environment;
mod hash;
#[cfg(feature = "admin")]
mod identity;
mod login;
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

pub use credentials::{Login, Mechanism};
pub use encryption::{Encryption, describe_io_error};
use environment::Stream;
pub use hash::ScramHash;
pub use pipeline::Sent;
pub use rustls::ClientConfig;

/// How a connection behaves.
#[derive(Clone, Debug)]
pub struct Options {
    /// `client.id` of every request.
    pub client_id: Str,
    /// For connecting, and for each request with its answer.
    pub deadline: Duration,
    /// The longest answer that is read, in bytes. Memory grows with what arrives, not with what is announced.
    pub longest_answer: usize,
    /// What the node asks for beyond that.
    pub security: Security,
}

/// How a connection is protected. By default it is not.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// TLS; `None` is plain text.
    pub encryption: Option<Encryption>,
    /// As whom the node is called by SASL.
    pub login: Option<Arc<Login>>,
}

/// Why there is no usable answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The network.
    #[error("{address}: {}", describe_io_error(.source))]
    Io {
        /// Whom we talked to.
        address: String,
        /// What happened.
        source: io::Error,
    },
    /// No answer in time.
    #[error("{0} did not respond")]
    Deadline(String),
    /// The node does not say which versions it serves.
    #[error("the broker rejected the ApiVersions request: {}; check its version and its log", .0.name())]
    Versions(ErrorCode),
    /// No common version. Nothing was sent.
    #[error(
        "the broker supports no version of {0:?} that this client supports: check the broker's version \
         and the port"
    )]
    Unsupported(ApiKey),
    /// A request that cannot be written, e.g. text that is too long. Nothing was sent.
    #[error("failed to encode the request: {0}")]
    Encode(#[from] EncodeError),
    /// Bytes that are no answer.
    #[error("failed to decode the broker's response: {0}; check that the address is a Kafka listener")]
    Decode(#[from] DecodeError),
    /// The node does not let us in.
    #[error("authentication failed: {0}")]
    Denied(String),
    /// An answer of another request, or one without what it must have.
    #[error("the request failed: {0}")]
    Protocol(&'static str),
}

impl CallError {
    /// Whether the connection is as good as before: nothing was sent.
    pub fn is_harmless(&self) -> bool {
        matches!(self, Self::Unsupported(_) | Self::Encode(_))
    }
}

/// `host:port`, with brackets around an address of IPv6.
pub fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

async fn connect(address: &str, options: &Options) -> Result<Box<dyn Stream>, CallError> {
    in_time(address, options, environment::connect(address)).await
}

async fn in_time<T>(
    address: &str,
    options: &Options,
    step: impl Future<Output = io::Result<T>>,
) -> Result<T, CallError> {
    outcome(address, timeout(options.deadline, step).await.ok())
}

/// `None` is what came too late.
fn outcome<T>(address: &str, step: Option<io::Result<T>>) -> Result<T, CallError> {
    let done = step.ok_or_else(|| CallError::Deadline(address.to_owned()))?;
    done.map_err(|source| CallError::Io { address: address.to_owned(), source })
}

/// The lowest and the highest version of each API that a node serves, by the API's key.
pub type Versions = HashMap<i16, (i16, i16)>;

/// A connection to one node.
#[derive(Debug)]
pub struct Connection {
    stream: Box<dyn Stream>,
    address: String,
    options: Options,
    versions: Arc<Versions>,
    correlation_id: i32,
    /// What has arrived of the next answers.
    unread: BytesMut,
    /// When we have to say again who we are.
    renewed_at: Option<Instant>,
    is_encrypted: bool,
}

impl Connection {
    /// Connects to a `host:port` and asks for the versions.
    ///
    /// # Errors
    /// When the node cannot be reached in time or does not answer as Kafka does.
    pub async fn open(address: &str, options: Options) -> Result<Self, CallError> {
        let socket = connect(address, &options).await?;
        let Some(encryption) = options.security.encryption.clone().filter(Encryption::is_possible) else {
            return Self::greet(socket, address, options).await;
        };
        let encrypted = async {
            let stream = in_time(address, &options, encryption.begin(address, socket)).await?;
            let mut options = options.clone();
            options.security.login.take_if(|_| encryption.replaces_login);
            Ok(Self { is_encrypted: true, ..Self::greet(stream, address, options).await? })
        };
        match encrypted.await {
            Err(CallError::Io { source, .. }) if encryption.may_fall_back(&source) => {
                let socket = connect(address, &options).await?;
                Self::greet(socket, address, options).await
            }
            result => result,
        }
    }

    /// Asks for the versions.
    async fn greet(stream: Box<dyn Stream>, address: &str, options: Options) -> Result<Self, CallError> {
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
            renewed_at: None,
            is_encrypted: false,
        };
        let offered = connection.send_at(&ApiVersionsRequest::default(), 0).await?;
        if offered.error_code != 0 {
            let code = ErrorCode::try_from(offered.error_code);
            return Err(CallError::Versions(code.unwrap_or(ErrorCode::UnknownServerError)));
        }
        let ranges = offered.api_keys.iter().map(|k| (k.api_key, (k.min_version, k.max_version)));
        connection.versions = Arc::new(ranges.collect());
        connection.log_in().await?;
        Ok(connection)
    }

    /// Whether it uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// What the node serves.
    pub fn versions(&self) -> &Arc<Versions> {
        &self.versions
    }

    /// Sends no version of this API above `highest`.
    pub fn limit_version(&mut self, api: ApiKey, highest: i16) {
        if let Some((_, served)) = Arc::make_mut(&mut self.versions).get_mut(&api.code()) {
            *served = highest.min(*served);
        }
    }

    /// Gives the next requests so much time.
    pub fn set_deadline(&mut self, deadline: Duration) {
        self.options.deadline = deadline;
    }

    /// The highest version of a request that both sides know.
    fn common_version<R: Request>(&self) -> Result<i16, CallError> {
        let served = self.versions.get(&R::KEY.code());
        let common = served.and_then(|(lowest, highest)| {
            let version = *highest.min(R::VERSIONS.end());
            (version >= *lowest && version >= *R::VERSIONS.start()).then_some(version)
        });
        common.ok_or(CallError::Unsupported(R::KEY))
    }

    /// Sends a request in the highest common version and waits for its answer.
    ///
    /// # Errors
    /// After an error that is not [harmless](CallError::is_harmless) the connection cannot be used again. Nor
    /// can it after a call that was dropped before it was done.
    pub async fn send<R: Request>(&mut self, request: &R) -> Result<R::Response, CallError> {
        let version = self.common_version::<R>()?;
        self.renew().await?;
        self.send_at(request, version).await
    }

    /// As [`Connection::send`], but `build` makes the request for the version in which it is sent.
    ///
    /// # Errors
    /// As [`Connection::send`].
    pub async fn send_for<R: Request>(
        &mut self,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, CallError> {
        let version = self.common_version::<R>()?;
        self.renew().await?;
        let body = self.encode(&build(version), version)?;
        let sent = self.write::<R>(body, version).await?;
        self.receive(&sent).await
    }

    async fn send_at<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, CallError> {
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
