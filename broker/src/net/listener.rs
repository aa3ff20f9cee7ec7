//! Binds a listener's address, starts listening once the node is ready, and accepts connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_security::ListenerPolicy;
use ottla_security::tls::Reloadable;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, info, warn};

use super::connection::Connection;
use super::slots::{ConnectionSlot, Refusal};
use super::{ConnectionContext, Service, SocketOptions, encryption, socket_memory};
use crate::config::ListenerName;

/// How long to wait after a failed accept: the process is usually out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The address of a listener cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("listener {listener}: cannot listen on {address}: {source}")]
pub struct BindError {
    listener: ListenerName,
    address: String,
    source: io::Error,
}

impl BindError {
    /// Whether another process is using the address.
    pub fn is_address_in_use(&self) -> bool {
        self.source.kind() == io::ErrorKind::AddrInUse
    }
}

/// A socket that is bound, but not listening yet. Connections are refused, so clients try another broker
/// instead of waiting in the backlog until this node has recovered its logs.
#[derive(Debug)]
pub struct BoundSocket {
    name: ListenerName,
    socket: TcpSocket,
    options: SocketOptions,
    protected: bool,
}

/// A socket that listens; clients queue in its backlog until [`Listener::serve`].
#[derive(Debug)]
pub struct Listener {
    name: ListenerName,
    socket: TcpListener,
    /// The runtime that serves the connections.
    workers: Handle,
    options: SocketOptions,
    protected: bool,
}

impl BoundSocket {
    /// Binds `host:port`. An empty host means every address, IPv6 and IPv4 where the system has both.
    pub async fn bind(
        name: ListenerName,
        host: &str,
        port: u16,
        options: SocketOptions,
    ) -> Result<Self, BindError> {
        let addresses = resolve(host, port).await;
        let failed = |source| BindError { listener: name.clone(), address: format!("{host}:{port}"), source };

        let mut last_error =
            io::Error::new(io::ErrorKind::NotFound, "the host name did not resolve to an address");
        for address in addresses.map_err(failed)? {
            match bind_socket(address, &options) {
                Ok(socket) => return Ok(Self { name, socket, options, protected: false }),
                Err(e) => last_error = e,
            }
        }

        Err(BindError { listener: name.clone(), address: format!("{host}:{port}"), source: last_error })
    }

    /// Makes the listener accept connections even when `max.connections` is reached.
    pub fn protect(&mut self) {
        self.protected = true;
    }

    /// The bound address. If port 0 was requested, it has the port that the OS chose.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// The listener's name.
    pub fn name(&self) -> &ListenerName {
        &self.name
    }

    /// Starts listening. Must be called on the runtime that will serve the clients.
    ///
    /// # Errors
    /// Another process has bound the same address and listened first.
    pub fn listen(self) -> Result<Listener, BindError> {
        self.listen_on(&Handle::current())
    }

    /// Like [`Self::listen`], for a [`Listener::serve`] that runs on `acceptor`.
    ///
    /// # Errors
    /// As [`Self::listen`].
    pub fn listen_on(self, acceptor: &Handle) -> Result<Listener, BindError> {
        let workers = Handle::current();
        let _entered = acceptor.enter();

        let Self { name, socket, options, protected } = self;
        let address =
            socket.local_addr().map_or_else(|_| "its address".into(), |address| address.to_string());
        match socket.listen(options.backlog) {
            Ok(socket) => Ok(Listener { name, socket, workers, options, protected }),
            Err(source) => Err(BindError { listener: name, address, source }),
        }
    }
}

impl Listener {
    /// The bound address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// The listener's name.
    pub fn name(&self) -> &ListenerName {
        &self.name
    }

    /// Accepts connections under the current `policy` until the service stops. `connections` tracks their
    /// tasks.
    pub async fn serve<S: Service>(
        self,
        service: Arc<S>,
        policy: Reloadable<ListenerPolicy>,
        connections: TaskTracker,
    ) {
        let stopping = service.resources().stopping.clone();
        loop {
            let accepted = tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                accepted = self.accept(&*service, &connections) => accepted,
            };

            match accepted {
                Ok(Some((socket, address, slot))) => {
                    let evicted = slot.evicted();
                    let gauge = service.resources().metrics.network.connection_opened(&self.name);
                    let client = Client {
                        socket,
                        context: ConnectionContext::new(self.name.clone(), Arc::clone(&policy), address),
                        slot,
                        options: self.options.clone(),
                    };

                    let service = Arc::clone(&service);
                    let connection = async move {
                        tokio::select! {
                            () = client.serve(service) => {}
                            () = evicted.cancelled() => {
                                info!(client = %address.ip(), "connection closed: too many connections");
                            }
                        }
                        drop(gauge);
                    };
                    connections.spawn_on(connection, &self.workers);
                }
                Ok(None) => {}
                Err(error) => {
                    warn!(listener = %self.name, %error, "failed to accept a connection; retrying. If this \
                        persists, check the node's open file limit and memory");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    async fn accept<S: Service>(
        &self,
        service: &S,
        connections: &TaskTracker,
    ) -> io::Result<Option<(std::net::TcpStream, SocketAddr, ConnectionSlot)>> {
        let slots = &service.resources().connections;
        slots.wait_for_free_slot(self.protected).await;
        let (socket, address) = self.socket.accept().await?;

        if let Some(pause) = service.resources().quotas.record_connection(address.ip(), Instant::now()) {
            debug!(client = %address.ip(), listener = %self.name, "connection refused: connection rate quota exceeded");
            connections.spawn(close_later(socket, pause, service.resources().stopping.clone()));
            return Ok(None);
        }

        let slot = match slots.acquire(address.ip(), self.protected).await {
            Ok(slot) => slot,
            Err(Refusal::AddressLimit) => {
                info!(client = %address.ip(), listener = %self.name, "connection refused: max.connections.per.ip reached");
                return Ok(None);
            }
            Err(Refusal::MemoryFull) => {
                debug!(client = %address.ip(), listener = %self.name, "connection refused: not enough memory");
                return Ok(None);
            }
        };

        if let Err(error) = tune(&socket, &self.options) {
            info!(client = %address.ip(), %error, "connection lost during setup");
            return Ok(None);
        }

        Ok(Some((socket.into_std()?, address, slot)))
    }
}

/// An accepted client.
struct Client {
    /// Not registered with a runtime, so that the workers poll it and the acceptor does not.
    socket: std::net::TcpStream,
    context: ConnectionContext,
    slot: ConnectionSlot,
    options: SocketOptions,
}

impl Client {
    /// Performs the TLS handshake, if the listener uses TLS, and serves the client.
    async fn serve<S: Service>(self, service: Arc<S>) {
        let Self { socket, mut context, slot, options } = self;
        let socket = match TcpStream::from_std(socket) {
            Ok(socket) => socket,
            Err(error) => {
                return info!(client = %context.address, %error, "connection lost during setup");
            }
        };

        let accepted =
            encryption::accept(socket, &mut context, options.max_idle, &service.resources().memory);
        let accepted = service.resources().stopping.run_until_cancelled(accepted).await;
        match accepted {
            Some(Ok(Some(stream))) => Connection::new(stream, context, slot, service, options).serve().await,
            Some(Ok(None)) | None => {}
            Some(Err(error)) => {
                let error = ottla_client::describe_io_error(&error);
                info!(client = %context.address, listener = %context.listener, %error, "TLS handshake failed");
                service.resources().metrics.network.authentication_failed(&context.listener);
            }
        }
    }
}

/// Closes the connection after a delay, so that a client over its connection rate quota does not reconnect
/// immediately.
async fn close_later(socket: TcpStream, pause: Duration, stopping: CancellationToken) {
    tokio::select! {
        () = tokio::time::sleep(pause) => {}
        () = stopping.cancelled() => {}
    }
    drop(socket);
}

async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.is_empty() {
        return Ok(vec![SocketAddr::from(([0u16; 8], port)), SocketAddr::from(([0u8; 4], port))]);
    }

    let host = host.trim_start_matches('[').trim_end_matches(']');
    Ok(tokio::net::lookup_host((host, port)).await?.collect())
}

fn bind_socket(address: SocketAddr, options: &SocketOptions) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.is_ipv6() && address.ip().is_unspecified() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    socket.set_reuseaddr(true)?;
    if let Some(bytes) = options.receive_buffer_bytes {
        // On the listening socket: the window scale is fixed in the handshake.
        sockopt::set_socket_recv_buffer_size(&socket, bytes)?;
    }

    socket.bind(address)?;
    Ok(socket)
}

fn tune(socket: &TcpStream, options: &SocketOptions) -> io::Result<()> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(socket, true)?;
    if let Some(bytes) = options.send_buffer_bytes {
        sockopt::set_socket_send_buffer_size(socket, bytes)?;
    }
    socket_memory::limit_unsent(socket, options.max_unsent_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_configured_buffer_sizes_turn_off_autotuning() {
        let buffers = |overrides| {
            let options = SocketOptions::of(&crate::config::Config::from_overrides(overrides).unwrap());
            (options.send_buffer_bytes, options.receive_buffer_bytes)
        };
        let receive = crate::net::is_memory_low().then_some(102_400);
        assert_eq!(buffers(&[]), (None, receive));
        assert_eq!(buffers(&[("socket.send.buffer.bytes", "102400")]), (Some(102_400), receive));
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_holds_little_kernel_memory() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(4096).unwrap();
        let _client = client.connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        tune(&socket, &SocketOptions::of(&crate::config::Config::from_overrides(&[]).unwrap())).unwrap();

        socket.writable().await.unwrap();
        let written: usize = std::iter::from_fn(|| socket.try_write(&[0; 8192]).ok()).sum();
        assert!((8192..2 * socket_memory::MAX_UNSENT).contains(&written), "{written}");
    }

    #[tokio::test]
    async fn connections_are_refused_until_the_socket_listens() {
        let plaintext = ListenerName::new("PLAINTEXT");
        let options = SocketOptions::of(&crate::config::Config::from_overrides(&[]).unwrap());
        let bind = |port| BoundSocket::bind(plaintext.clone(), "127.0.0.1", port, options.clone());
        let reserved = bind(0).await.unwrap();
        let address = reserved.local_addr().unwrap();

        let refused = TcpStream::connect(address).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);

        let listener = reserved.listen().unwrap();
        TcpStream::connect(address).await.unwrap();

        let in_use = bind(address.port()).await.unwrap_err();
        assert_eq!(in_use.source.kind(), io::ErrorKind::AddrInUse);
        drop(listener);
    }
}
