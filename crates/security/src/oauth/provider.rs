//! An HTTP client for one identity provider URL, with limits on concurrency, duration and response size. It
//! does not follow redirects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use ottla_client::pkix::{ServerVerifier, Truststore};
use ottla_client::stores::read_truststore;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

use super::TokenError;
use crate::tls::TlsError;

/// Includes the wait for a permit. Java clients allow ten seconds for connection setup.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONCURRENT_REQUESTS: usize = 16;
const MAX_RESPONSE_BYTES: usize = 1 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A failed request.
#[derive(Debug, thiserror::Error)]
#[error("{url}: {reason}")]
pub struct ProviderError {
    url: String,
    /// The cause.
    pub reason: String,
    /// Whether the provider has answered that the request is wrong, so that a retry is of no use.
    pub is_rejection: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("HTTP status {0}")]
struct StatusError(StatusCode);

/// One URL of an identity provider.
pub struct Provider {
    url: String,
    tls: TlsConnector,
    permits: Semaphore,
}

impl Provider {
    /// `ca_pem` contains the trusted CAs. The default is the public root CAs.
    pub(super) fn new(url: &str, ca_pem: Option<&str>) -> Result<Self, TlsError> {
        let store = "ottla.oauthbearer.truststore.certificates".to_owned();
        let truststore = ca_pem.map(|pem| read_truststore(pem.as_bytes(), None)).transpose();
        Self::with_truststore(url, truststore.map_err(|source| TlsError::Store { store, source })?)
    }

    /// The default is the public root CAs.
    ///
    /// # Errors
    /// TLS cannot be set up.
    pub fn with_truststore(url: &str, truststore: Option<Truststore>) -> Result<Self, TlsError> {
        let truststore = truststore.unwrap_or_else(|| Truststore::of_anchors(webpki_roots::TLS_SERVER_ROOTS));
        let verifier = Arc::new(ServerVerifier { truststore, checks_host: true });
        let config =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let config = config.with_safe_default_protocol_versions().map_err(TlsError::Settings)?;
        let tls =
            Arc::new(config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
                .into();
        Ok(Self { url: url.to_owned(), tls, permits: Semaphore::new(MAX_CONCURRENT_REQUESTS) })
    }

    /// Fetches the URL, which may be a `file:` URL.
    ///
    /// # Errors
    /// The request has failed or timed out.
    pub async fn get(&self) -> Result<Bytes, ProviderError> {
        match self.url.strip_prefix("file:") {
            Some(path) => tokio::fs::read(path).await.map(Bytes::from).map_err(|error| self.error(&error)),
            None => self.send(Request::builder(), String::new()).await,
        }
    }

    /// Posts a form and returns the response body.
    ///
    /// # Errors
    /// The request has failed or timed out.
    pub async fn post(&self, form: String, authorization: &str) -> Result<Bytes, ProviderError> {
        let request = Request::builder().method(Method::POST).header(AUTHORIZATION, authorization);
        self.send(request.header(CONTENT_TYPE, "application/x-www-form-urlencoded"), form).await
    }

    async fn send(&self, request: Builder, body: String) -> Result<Bytes, ProviderError> {
        // Boxed, so that this large future does not inflate the login future of other mechanisms.
        let result = tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(self.exchange(request, body))).await;
        result.map_err(|_| self.error(&"request timed out"))?.map_err(|error| {
            let is_rejection = error.downcast_ref().is_some_and(|StatusError(status)| {
                !status.is_server_error() && *status != StatusCode::TOO_MANY_REQUESTS
            });
            ProviderError { is_rejection, ..self.error(&error) }
        })
    }

    async fn exchange(&self, request: Builder, body: String) -> Result<Bytes, BoxError> {
        let _permit = self.permits.acquire().await?;

        let url: Uri = self.url.parse()?;
        let authority = url.authority().ok_or("the URL has no host")?;
        let host = authority.host().trim_matches(['[', ']']);
        let is_tls = url.scheme_str() == Some("https");
        let socket =
            TcpStream::connect((host, url.port_u16().unwrap_or(if is_tls { 443 } else { 80 }))).await?;
        let stream = if is_tls {
            let connected = self.tls.connect(ServerName::try_from(host.to_owned())?, socket).await;
            let describe = |error| std::io::Error::other(ottla_client::describe_io_error(&error));
            Either::Left(connected.map_err(describe)?)
        } else {
            Either::Right(socket)
        };

        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let request = request
            .uri(url.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, authority.as_str())
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "ottla")
            .body(Full::new(Bytes::from(body)))?;

        // The connection ends when this drops the sender.
        let read_body = async move {
            let response = sender.send_request(request).await?;
            if !response.status().is_success() {
                return Err(StatusError(response.status()).into());
            }
            Ok(Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await?.to_bytes())
        };
        tokio::join!(read_body, connection).0
    }

    fn error(&self, reason: &dyn std::fmt::Display) -> ProviderError {
        ProviderError { url: self.url.clone(), reason: reason.to_string(), is_rejection: false }
    }
}

impl From<ProviderError> for TokenError {
    fn from(error: ProviderError) -> Self {
        Self::Provider(error.to_string())
    }
}
