//! Limits the connections of the port for probes and metrics, which needs no login. A new connection closes
//! the oldest, so that idle ones can neither fill the memory nor keep out a probe.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

const MAX_CONNECTIONS: usize = 64;

/// A listener that keeps only its newest connections.
pub(super) struct LimitedListener {
    listener: TcpListener,
    /// The oldest first. Dropping a sender ends its connection.
    open: VecDeque<oneshot::Sender<()>>,
}

/// A connection whose reads and writes fail once it has been evicted.
pub(super) struct EvictableStream {
    pub(super) socket: TcpStream,
    evicted: oneshot::Receiver<()>,
}

impl LimitedListener {
    pub(super) fn new(listener: TcpListener) -> Self {
        Self { listener, open: VecDeque::new() }
    }
}

impl Listener for LimitedListener {
    type Io = EvictableStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (EvictableStream, SocketAddr) {
        let (socket, address) = Listener::accept(&mut self.listener).await;

        self.open.retain(|connection| !connection.is_closed());
        if self.open.len() >= MAX_CONNECTIONS {
            self.open.pop_front();
        }

        let (sender, evicted) = oneshot::channel();
        self.open.push_back(sender);
        (EvictableStream { socket, evicted }, address)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl EvictableStream {
    /// The socket, unless the connection has been evicted. An eviction wakes the task.
    fn live_socket(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        if self.evicted.is_terminated() || Pin::new(&mut self.evicted).poll(context).is_ready() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.socket))
    }
}

impl AsyncRead for EvictableStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().live_socket(context)?.poll_read(context, buffer)
    }
}

impl AsyncWrite for EvictableStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().live_socket(context)?.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn only_open_connections_count_and_the_oldest_makes_room() {
        let mut listener = LimitedListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let address = listener.local_addr().unwrap();
        let mut connect = async || (TcpStream::connect(address).await.unwrap(), listener.accept().await.0);

        let mut open = Vec::new();
        for _ in 0..MAX_CONNECTIONS {
            drop(connect().await);
            open.push(connect().await);
        }
        assert!(open[0].1.read_u8().now_or_never().is_none());

        let _newest = connect().await;
        assert_eq!(open[0].1.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        assert!(open[1].1.read_u8().now_or_never().is_none());
    }
}
