//! Opens TCP connections, directly or through the `CONNECT` tunnel of an HTTP proxy.

use std::task::{Context, Poll};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::legacy::connect::HttpConnector as TcpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::Service;

use super::{classify, credentials};
use crate::config::proxy::{ProxyConfig, ProxyLogin};
use crate::error::{PROXY_FAILED, unavailable};
use crate::limits::run_with_timeout;
use crate::{StoreError, StoreFuture};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Covers the connection to the proxy, and the proxy's connection to the server.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(10);

type Connection = TokioIo<TcpStream>;

#[derive(Debug, Clone)]
pub(super) struct Dialer {
    pub(super) proxy: Option<ProxyConfig>,
}

impl Service<Uri> for Dialer {
    type Response = Connection;
    type Error = StoreError;
    type Future = StoreFuture<'static, Connection>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StoreError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let connecting = connect(self.proxy.clone(), target);
        Box::pin(async move { connecting.await.inspect(limit_unsent_bytes) })
    }
}

/// By default the kernel takes megabytes at once. On a slow link, sending them looks like a stall.
fn limit_unsent_bytes(connection: &Connection) {
    let socket = socket2::SockRef::from(connection.inner());
    // Uploads also work without the option.
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_notsent_lowat(256 << 10);
    #[cfg(not(target_os = "linux"))]
    let _ = socket;
}

async fn connect(proxy: Option<ProxyConfig>, target: Uri) -> Result<Connection, StoreError> {
    let Some(proxy) = proxy else {
        let connecting = tcp().call(target);
        return connecting.await.map_err(|error| classify::transport(&error));
    };

    let outcome = run_with_timeout(TUNNEL_TIMEOUT, open_tunnel(&proxy, &target)).await;
    outcome.map_err(|error| unavailable(format!("{PROXY_FAILED} {}: {error}", proxy.url)))
}

async fn open_tunnel(proxy: &ProxyConfig, target: &Uri) -> Result<Connection, StoreError> {
    let mut tunnel = Tunnel::new(proxy.url.clone(), tcp());
    if let Some(login) = &proxy.login {
        let header = authorization(login).await?;
        tunnel = tunnel.with_auth(header);
    }

    let connecting = tunnel.call(with_port(target)?);
    connecting.await.map_err(|error| classify::transport(&error))
}

async fn authorization(login: &ProxyLogin) -> Result<HeaderValue, StoreError> {
    let username = credentials::read(&login.username).await?;
    let password = credentials::read(&login.password).await?;

    let encoded = STANDARD.encode(format!("{username}:{password}"));
    HeaderValue::from_str(&format!("Basic {encoded}")).map_err(|error| classify::transport(&error))
}

/// The library's tunnel assumes port 443 for every scheme.
fn with_port(target: &Uri) -> Result<Uri, StoreError> {
    if target.port().is_some() || target.scheme_str() != Some("http") {
        return Ok(target.clone());
    }

    let url = format!("http://{}:80", target.host().unwrap_or_default());
    url.parse::<Uri>().map_err(|error| classify::transport(&error))
}

fn tcp() -> TcpConnector {
    let mut tcp = TcpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    // Frees the unsent data of an abandoned request if the server has stopped reading.
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(Duration::from_secs(30)));
    tcp
}

#[cfg(test)]
mod tests {
    use super::{Uri, with_port};

    #[test]
    fn a_tunnel_for_plain_http_defaults_to_port_80() {
        let urls = ["http://store.test/", "http://store.test:9000/", "https://store.test/"];
        let ports = urls.map(|url| with_port(&Uri::from_static(url)).unwrap().port_u16());
        assert_eq!(ports, [Some(80), Some(9000), None]);
    }
}
