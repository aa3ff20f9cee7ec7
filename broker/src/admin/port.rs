//! The admin port's listener. It hands a connection to the HTTP server after the mutual TLS handshake.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::serve::Listener;
use ottla_security::tls::{NodeTls, Reloadable};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

/// Limits the work that unauthenticated clients can cause.
const MAX_CONCURRENT_HANDSHAKES: usize = 64;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum time between warnings about rejected connections. Others are logged at debug level.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

type Stream = (TlsStream<TcpStream>, SocketAddr);

/// Serves until `stopping` is canceled. In-flight requests still complete.
pub(super) async fn serve(
    listener: TcpListener,
    current_tls: Reloadable<NodeTls>,
    app: Router,
    stopping: CancellationToken,
) {
    let (sender, streams) = mpsc::channel(1);
    let authenticated = AuthenticatedListener { streams, address: listener.local_addr() };
    let server = axum::serve(authenticated, app).with_graceful_shutdown(stopping.cancelled_owned());

    tokio::select! {
        result = server => if let Err(error) = result {
            warn!(%error, "the admin port failed, so the operator cannot query this node; restart this node");
        },
        () = accept_connections(listener, current_tls, sender) => {}
    }
}

/// Accepts connections and runs their TLS handshakes, up to [`MAX_CONCURRENT_HANDSHAKES`] at a time.
async fn accept_connections(
    mut listener: TcpListener,
    current_tls: Reloadable<NodeTls>,
    sender: mpsc::Sender<Stream>,
) {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES));
    let rejections = Arc::new(RejectionLogger::default());
    let mut handshakes = JoinSet::new();

    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let (stream, peer) = Listener::accept(&mut listener).await;
        while handshakes.try_join_next().is_some() {}

        let Some(config) = current_tls.load().as_ref().map(|tls| Arc::clone(&tls.admin)) else {
            rejections.log(
                peer,
                "this node has no valid certificate for the admin port; check the files in \
                 ottla.admin.tls.*.path",
            );
            continue;
        };

        let sender = sender.clone();
        let rejections = Arc::clone(&rejections);
        handshakes.spawn(async move {
            let accepting = TlsAcceptor::from(config).accept(stream);
            match tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await {
                // Sending fails only if the server has stopped.
                Ok(Ok(stream)) => drop(sender.send((stream, peer)).await),
                Ok(Err(error)) => rejections.log(peer, &error.to_string()),
                Err(_) => rejections.log(peer, "TLS handshake timed out waiting for the client"),
            }
            drop(permit);
        });
    }
}

/// Logs rejected connections, rate-limited so that unauthenticated clients cannot flood the log.
#[derive(Default)]
struct RejectionLogger(Mutex<Option<Instant>>);

impl RejectionLogger {
    fn log(&self, peer: SocketAddr, why: &str) {
        let mut last_warning = self.0.lock();
        if last_warning.is_some_and(|at| at.elapsed() < WARN_INTERVAL) {
            debug!(%peer, why, "rejected a connection to the admin port");
        } else {
            *last_warning = Some(Instant::now());
            warn!(%peer, why, "rejected a connection to the admin port");
        }
    }
}

/// Connections whose client has a valid certificate.
struct AuthenticatedListener {
    streams: mpsc::Receiver<Stream>,
    address: io::Result<SocketAddr>,
}

impl Listener for AuthenticatedListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Stream {
        match self.streams.recv().await {
            Some(stream) => stream,
            None => pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.address.as_ref().map(|address| *address).map_err(|error| error.kind().into())
    }
}
