//! The admin port's listener. It hands a connection to the HTTP server after the mutual TLS handshake.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::serve::Listener;
use ottla_security::tls::{InForce, NodeTls};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

/// Limits the work that unauthenticated clients can cause.
const HANDSHAKES: usize = 64;
const DEADLINE: Duration = Duration::from_secs(5);
/// The minimum time between warnings about rejected connections. Others are logged at debug level.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

type Stream = (TlsStream<TcpStream>, SocketAddr);

/// Serves until `stopping` is canceled. In-flight requests still complete.
pub(super) async fn serve(
    listener: TcpListener,
    in_force: InForce<NodeTls>,
    app: Router,
    stopping: CancellationToken,
) {
    let (greeted, streams) = mpsc::channel(1);
    let authenticated = Authenticated { streams, address: listener.local_addr() };
    let server = axum::serve(authenticated, app).with_graceful_shutdown(stopping.cancelled_owned());

    tokio::select! {
        result = server => if let Err(error) = result {
            warn!(%error, "the admin port failed, so the operator cannot query this node; restart this node");
        },
        () = greet(listener, in_force, greeted) => {}
    }
}

/// Accepts connections and runs their TLS handshakes, up to [`MAX_CONCURRENT_HANDSHAKES`] at a time.
async fn greet(mut listener: TcpListener, in_force: InForce<NodeTls>, greeted: mpsc::Sender<Stream>) {
    let places = Arc::new(Semaphore::new(HANDSHAKES));
    let refusals = Arc::new(Refusals::default());
    let mut handshakes = JoinSet::new();

    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        let (stream, peer) = Listener::accept(&mut listener).await;
        while handshakes.try_join_next().is_some() {}

        let Some(config) = in_force.load().as_ref().map(|tls| Arc::clone(&tls.admin)) else {
            refusals.note(
                peer,
                "this node has no valid certificate for the admin port; check the files in \
                 ottla.admin.tls.*.path",
            );
            continue;
        };

        let greeted = greeted.clone();
        let refusals = Arc::clone(&refusals);
        handshakes.spawn(async move {
            let accepting = TlsAcceptor::from(config).accept(stream);
            match tokio::time::timeout(DEADLINE, accepting).await {
                // Sending fails only if the server has stopped.
                Ok(Ok(stream)) => drop(greeted.send((stream, peer)).await),
                Ok(Err(error)) => refusals.note(peer, &error.to_string()),
                Err(_) => refusals.note(peer, "TLS handshake timed out waiting for the client"),
            }
            drop(place);
        });
    }
}

/// Logs rejected connections, rate-limited so that unauthenticated clients cannot flood the log.
#[derive(Default)]
struct Refusals(Mutex<Option<Instant>>);

impl Refusals {
    fn note(&self, peer: SocketAddr, why: &str) {
        let mut told = self.0.lock();
        if told.is_some_and(|at| at.elapsed() < WARN_INTERVAL) {
            debug!(%peer, why, "rejected a connection to the admin port");
        } else {
            *told = Some(Instant::now());
            warn!(%peer, why, "rejected a connection to the admin port");
        }
    }
}

/// Connections whose client has a valid certificate.
struct Authenticated {
    streams: mpsc::Receiver<Stream>,
    address: io::Result<SocketAddr>,
}

impl Listener for Authenticated {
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
