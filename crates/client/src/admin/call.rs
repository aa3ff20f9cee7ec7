//! The HTTPS client for a node's admin port. Requests are rare, so each opens a new connection.

use std::future::Future;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use serde::de::DeserializeOwned;
use tokio_rustls::TlsConnector;

use super::{
    ACCESS, ACTIVITY, ADDRESSES, AccessReport, ActivityReport, Addresses, CAUGHT_UP, CatchUpStatus,
    DENIED_WRITES, DeniedWritesReport, DeniedWritesRequest, Identity, IdentityError, LOAD, LoadReport,
    NodeState, NotActive, OffsetsReport, PERMIT, PROGRESS, PermitRequest, STATE, ShutdownPermit, TIERING,
    TieringReport,
};
use crate::environment::{self, Stream};

const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// An error from an admin request.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// A network error, or one side rejected the other's certificate.
    #[error("{address}: {source}")]
    Io {
        /// The node's address.
        address: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The request timed out.
    #[error("{0} did not respond")]
    Deadline(String),
    /// The node is not the active controller.
    #[error("the node is not the active controller")]
    NotActive(NotActive),
    /// The node responded with an error status.
    #[error("the node responded with status {code}: {text}")]
    Refused {
        /// The HTTP status.
        code: u16,
        /// The start of the response body.
        text: String,
    },
    /// The response is malformed.
    #[error("invalid response: {0}")]
    Protocol(String),
    /// The response body exceeds this number of bytes.
    #[error("invalid response: larger than {0} bytes")]
    TooLarge(usize),
    /// The name is not a valid TLS server name.
    #[error("{0} is not a valid host name")]
    Name(String),
    /// TLS cannot be set up with the client's certificates.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Sends requests to the admin port of one node.
#[derive(Clone, Debug)]
pub struct AdminClient {
    address: String,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
    #[cfg(feature = "testing")]
    identity: Identity,
    timeout: Duration,
    peer_certificate: Arc<OnceLock<CertificateDer<'static>>>,
}

impl AdminClient {
    /// Creates a client that connects to `address` (`host:port`) and presents the certificate of `identity`.
    /// The node must present a certificate for `name`. `timeout` applies to each request.
    ///
    /// # Errors
    /// `name` is not a valid host name, or TLS cannot be set up with `identity`.
    pub fn new(
        identity: &Identity,
        address: String,
        name: &str,
        timeout: Duration,
    ) -> Result<Self, AdminError> {
        let name = ServerName::try_from(name.to_owned()).map_err(|_| AdminError::Name(name.to_owned()))?;
        let config = Arc::new(identity.client_config()?);
        Ok(Self {
            address,
            name,
            config,
            #[cfg(feature = "testing")]
            identity: identity.clone(),
            timeout,
            peer_certificate: Arc::default(),
        })
    }

    /// The certificate that the node presented on the first connection, or `None` before that.
    pub fn peer_certificate(&self) -> Option<&[u8]> {
        self.peer_certificate.get().map(AsRef::as_ref)
    }

    /// Requests permission from the active controller to stop `node` now. At most `max_unavailable` nodes may
    /// be down at once.
    ///
    /// # Errors
    /// The request fails. A node that is not the active controller returns [`AdminError::NotActive`].
    pub async fn request_permit(
        &self,
        node: i32,
        max_unavailable: usize,
    ) -> Result<ShutdownPermit, AdminError> {
        let body =
            serde_json::to_vec(&PermitRequest { node, at_a_time: max_unavailable }).unwrap_or_default();
        self.request_json(Method::POST, PERMIT, body).await
    }

    /// Releases the permit of a node that will not be stopped after all.
    ///
    /// # Errors
    /// The request fails, or the node is not the active controller.
    pub async fn release_permit(&self, node: i32) -> Result<(), AdminError> {
        self.with_timeout(self.exchange(Method::DELETE, &format!("{PERMIT}/{node}"), Vec::new()))
            .await
            .map(drop)
    }

    /// Fetches the node's progress in log recovery and replication.
    ///
    /// # Errors
    /// The request fails.
    pub async fn catch_up_status(&self) -> Result<CatchUpStatus, AdminError> {
        self.request_json(Method::GET, CAUGHT_UP, Vec::new()).await
    }

    /// Fetches the node's identity and current state.
    ///
    /// # Errors
    /// The request fails.
    pub async fn state(&self) -> Result<NodeState, AdminError> {
        self.request_json(Method::GET, STATE, Vec::new()).await
    }

    /// Fetches the security settings in effect, and the violations seen in permissive mode.
    ///
    /// # Errors
    /// The request fails.
    pub async fn access_report(&self) -> Result<AccessReport, AdminError> {
        self.request_json(Method::GET, ACCESS, Vec::new()).await
    }

    /// Fetches a broker's traffic counters and late transactions.
    ///
    /// # Errors
    /// The request fails. A node that lacks the endpoint, such as a dedicated controller, responds with 404.
    pub async fn activity(&self) -> Result<ActivityReport, AdminError> {
        self.request_json(Method::GET, ACTIVITY, Vec::new()).await
    }

    /// Fetches a broker's high watermarks and the committed offsets of its groups.
    ///
    /// # Errors
    /// See [`AdminClient::activity`].
    pub async fn offsets(&self) -> Result<OffsetsReport, AdminError> {
        self.request_json(Method::GET, PROGRESS, Vec::new()).await
    }

    /// Fetches the latest topic that a broker has denied to each client of the principal `User:{user}`.
    ///
    /// # Errors
    /// See [`AdminClient::activity`].
    pub async fn denied_writes(&self, user: &str) -> Result<DeniedWritesReport, AdminError> {
        let body = serde_json::to_vec(&DeniedWritesRequest { user: user.to_owned() }).unwrap_or_default();
        self.request_json(Method::POST, DENIED_WRITES, body).await
    }

    /// Fetches the size and traffic of a broker's replicas.
    ///
    /// # Errors
    /// See [`AdminClient::activity`].
    pub async fn load(&self) -> Result<LoadReport, AdminError> {
        self.request_json(Method::GET, LOAD, Vec::new()).await
    }

    /// Fetches the state of tiered storage.
    ///
    /// # Errors
    /// See [`AdminClient::activity`].
    pub async fn tiering(&self) -> Result<TieringReport, AdminError> {
        self.request_json(Method::GET, TIERING, Vec::new()).await
    }

    /// Fetches the broker's advertised addresses.
    ///
    /// # Errors
    /// The request fails, or the node is not a broker.
    pub async fn addresses(&self) -> Result<Addresses, AdminError> {
        self.request_json(Method::GET, ADDRESSES, Vec::new()).await
    }

    /// Sets the broker's advertised addresses. The broker responds immediately, and registers them with the
    /// controller afterward.
    ///
    /// # Errors
    /// The request fails, or the node is not a broker. Invalid addresses result in [`AdminError::Refused`]
    /// with status 400.
    pub async fn set_addresses(&self, addresses: &Addresses) -> Result<(), AdminError> {
        let body = serde_json::to_vec(addresses).unwrap_or_default();
        self.with_timeout(self.exchange(Method::PUT, ADDRESSES, body)).await.map(drop)
    }

    /// Sends any JSON request, and returns the status and the body of the response. It follows no redirects.
    /// This also suits other servers that use mutual TLS, such as Kafka Connect.
    ///
    /// # Errors
    /// No complete response of at most `max_response_bytes` arrives. An error status is not an error.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        body: Vec<u8>,
        max_response_bytes: usize,
    ) -> Result<(u16, Bytes), AdminError> {
        let method = method.parse().map_err(|_| AdminError::Protocol(format!("no HTTP method {method}")))?;
        let (status, body) =
            self.with_timeout(self.round_trip(method, path, body, max_response_bytes)).await?;
        Ok((status.as_u16(), body))
    }

    async fn request_json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, AdminError> {
        let response = self.with_timeout(self.exchange(method, path, body)).await?;
        serde_json::from_slice(&response).map_err(|error| AdminError::Protocol(error.to_string()))
    }

    async fn with_timeout<T>(
        &self,
        exchange: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        let timed_out = |_| AdminError::Deadline(self.address.clone());
        tokio::time::timeout(self.timeout, exchange).await.map_err(timed_out)?
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        #[cfg(feature = "testing")]
        if let Some(simulation) = environment::simulated::current() {
            let connecting =
                simulation.connect_admin(&self.address, self.name.clone(), self.identity.clone());
            let (stream, certificate) = connecting.await?;
            let Some(certificate) = certificate else { return self.start_tls(stream).await };
            self.peer_certificate.get_or_init(|| certificate);
            return Ok(stream);
        }

        self.start_tls(environment::connect(&self.address).await?).await
    }

    async fn start_tls(&self, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        let stream = TlsConnector::from(Arc::clone(&self.config)).connect(self.name.clone(), stream).await?;
        if let Some([certificate, ..]) = stream.get_ref().1.peer_certificates() {
            self.peer_certificate.get_or_init(|| certificate.clone().into_owned());
        }
        Ok(Box::new(stream))
    }

    async fn exchange(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Bytes, AdminError> {
        let (status, body) = self.round_trip(method, path, body, MAX_RESPONSE_BYTES).await?;
        check_status(status, body)
    }

    async fn round_trip(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        max_response_bytes: usize,
    ) -> Result<(StatusCode, Bytes), AdminError> {
        let http_error = |error: hyper::Error| self.io_error(io::Error::other(error));
        let stream = self.connect().await.map_err(|error| self.io_error(error))?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(http_error)?;

        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.name.to_str().as_ref())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|error| AdminError::Protocol(error.to_string()))?;

        let reply = async {
            let response = sender.send_request(request).await.map_err(http_error)?;
            let status = response.status();
            let body = Limited::new(response.into_body(), max_response_bytes).collect().await;
            let body = body.map_err(|error| {
                if error.is::<LengthLimitError>() {
                    AdminError::TooLarge(max_response_bytes)
                } else {
                    AdminError::Protocol(error.to_string())
                }
            })?;
            // Dropping the sender lets the connection future complete.
            drop(sender);
            Ok((status, body.to_bytes()))
        };

        let (reply, closed) = tokio::join!(reply, connection);
        match (reply, closed) {
            // The connection's error has the cause, while the request's only reports that the connection
            // closed.
            (Err(AdminError::Io { .. }), Err(error)) => Err(http_error(error)),
            (reply, _) => reply,
        }
    }

    fn io_error(&self, source: io::Error) -> AdminError {
        // hyper's message says only that the connection failed. The cause is further down in the chain.
        let mut cause: &dyn std::error::Error = &source;
        while let Some(inner) = cause.source() {
            cause = inner;
        }

        let source = io::Error::new(source.kind(), cause.to_string());
        AdminError::Io { address: self.address.clone(), source }
    }
}

fn check_status(status: StatusCode, body: Bytes) -> Result<Bytes, AdminError> {
    if status.is_success() {
        return Ok(body);
    }

    if status == StatusCode::MISDIRECTED_REQUEST
        && let Ok(not_active) = serde_json::from_slice(&body)
    {
        return Err(AdminError::NotActive(not_active));
    }

    let text = String::from_utf8_lossy(&body).chars().take(300).collect();
    Err(AdminError::Refused { code: status.as_u16(), text })
}
