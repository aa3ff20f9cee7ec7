//! The HTTP client under `object_store`: pooled connections to exactly one origin.
//!
//! It follows no redirects and reads no proxy variables, so no default or fallback of the library can reach a
//! host that the configuration does not name.

use std::time::Duration;

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper::Uri;
use hyper::header::{CONTENT_RANGE, HeaderMap, HeaderValue, USER_AGENT};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use rustls::ClientConfig;

use super::body::TrackedBody;
use super::dialer::Dialer;
use super::error_detail::SentSecrets;
use super::{classify, tls};
use crate::config::proxy::ProxyConfig;
use crate::config::{CloudConfig, client_build_error};
use crate::error::{NO_RESPONSE, unavailable};
use crate::extent::ReadRange;
use crate::{StoreConfigError, StoreError};

/// S3 closes idle connections after about 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Each connection can keep a read buffer of this size.
const BUFFER_BYTES: usize = 128 << 10;
const MAX_BUFFERED_BODY_BYTES: usize = 16 << 20;
const MAX_ERROR_BYTES: usize = 64 << 10;

/// Marks a read of an object. Its caller streams the response and limits its size.
#[derive(Debug, Clone)]
pub(super) struct StreamedRead(pub(super) ReadRange);

#[derive(Debug, Clone)]
pub(super) struct Connector {
    client: Client<HttpsConnector<Dialer>, TrackedBody>,
    origin: Uri,
    tls: ClientConfig,
    proxy: Option<ProxyConfig>,
}

impl Connector {
    pub(super) fn new(cloud: &CloudConfig) -> Result<Self, StoreConfigError> {
        Self::build(&cloud.endpoint, tls::client_config(cloud.ca_file.as_deref())?, cloud.proxy.clone())
    }

    /// A connector for a token service that trusts the same CAs. A service without TLS runs on the node, so
    /// a proxy cannot reach it, and must not see its tokens.
    pub(super) fn for_origin(&self, url: &str) -> Result<Self, StoreConfigError> {
        Self::build(url, self.tls.clone(), self.proxy.clone().filter(|_| url.starts_with("https://")))
    }

    fn build(url: &str, tls: ClientConfig, proxy: Option<ProxyConfig>) -> Result<Self, StoreConfigError> {
        let https = HttpsConnectorBuilder::new().with_tls_config(tls.clone()).https_or_http();
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .http1_max_buf_size(BUFFER_BYTES)
            .build(https.enable_http1().wrap_connector(Dialer { proxy: proxy.clone() }));
        Ok(Self { client, origin: url.parse().map_err(client_build_error)?, tls, proxy })
    }

    /// Sends a request once. Any status other than 2xx is an error.
    pub(super) async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, StoreError> {
        check_origin(&self.origin, request.uri())?;
        let agent = HeaderValue::from_static(concat!("ottla/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().entry(USER_AGENT).or_insert(agent);
        let streamed = request.extensions_mut().remove::<StreamedRead>();
        let secrets = SentSecrets::of(request.uri(), request.headers());

        let response = self
            .client
            .request(request.map(TrackedBody::new))
            .await
            .map_err(|error| self.no_response(&error))?;
        let (head, body) = response.into_parts();
        if !head.status.is_success() {
            let body = Limited::new(body, MAX_ERROR_BYTES).collect().await.unwrap_or_default().to_bytes();
            let text = String::from_utf8_lossy(&body);
            return Err(classify::response(head.status, &head.headers, &text, &secrets));
        }

        let body = if let Some(StreamedRead(range)) = streamed {
            // Azurite responds with 206 instead of 416 to a range that starts at the end of the object.
            if let Some(size) = object_size(&head.headers) {
                range.resolve_bounds(size)?;
            }
            HttpResponseBody::new(body.map_err(|error| http_error(classify::transport(&error))))
        } else {
            let body = Limited::new(body, MAX_BUFFERED_BODY_BYTES).collect().await;
            body.map_err(|error| self.no_response(&*error))?.to_bytes().into()
        };
        Ok(HttpResponse::from_parts(head, body))
    }

    fn no_response(&self, cause: &(dyn std::error::Error + 'static)) -> StoreError {
        unavailable(format!("{NO_RESPONSE} {}: {}", self.origin, classify::transport(cause)))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.send(request).await.map_err(http_error)
    }
}

fn object_size(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_RANGE)?.to_str().ok()?.rsplit_once('/')?.1.parse().ok()
}

fn http_error(error: StoreError) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

fn check_origin(allowed: &Uri, target: &Uri) -> Result<(), StoreError> {
    if target.scheme() == allowed.scheme() && target.authority() == allowed.authority() {
        return Ok(());
    }
    let host = target.host().unwrap_or_default();
    Err(unavailable(format!("refused to contact {host}, because the configured endpoint is {allowed}")))
}

#[cfg(test)]
mod tests {
    use super::{Uri, check_origin};

    /// Only compares URLs. No test may give these addresses to a connector.
    #[test]
    fn only_the_configured_origin_is_allowed() {
        let check = |url| check_origin(&Uri::from_static("https://store.test/a"), &Uri::from_static(url));
        assert!(check("https://STORE.test/bucket/key?uploads").is_ok());
        for url in [
            "http://169.254.169.254/",
            "http://169.254.170.2/",
            "http://[fd00:ec2::254]/",
            "http://metadata.google.internal/",
            "http://store.test/",
            "https://store.test:8443/",
            "https://store.test.other.test/",
            "https://store.test@other.test/",
            "/relative",
        ] {
            assert!(check(url).is_err(), "{url}");
        }
    }
}
