//! Reads a socket in large chunks for rustls, which reads 4 KiB at a time. A system call for each of its
//! reads would cost more than the decryption.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::io::poll_read_buf;

use super::budget::{MemoryBudget, MemoryPermit};
use super::low_water::LowWater;

/// The maximum size of one socket read, in bytes.
const CHUNK_SIZE: usize = 64 * 1024;
const RUSTLS_READ_SIZE: usize = 4 * 1024;

/// A socket with a read-ahead buffer. Small requests and idle connections allocate no buffer.
#[derive(Debug)]
pub(super) struct ReadAhead {
    pub(super) socket: TcpStream,
    unread: BytesMut,
    /// Held while `unread` has memory.
    permit: Option<MemoryPermit>,
    budget: MemoryBudget,
    /// The size of the last read, which predicts the size of the next.
    last_read_size: usize,
    low_water: LowWater,
    /// While false, reads go directly to the socket.
    pub(super) is_enabled: bool,
}

impl ReadAhead {
    pub(super) fn new(socket: TcpStream, budget: MemoryBudget) -> Self {
        Self {
            socket,
            unread: BytesMut::new(),
            permit: None,
            budget,
            last_read_size: 0,
            low_water: LowWater::default(),
            is_enabled: true,
        }
    }

    /// Raises `SO_RCVLOWAT`, so that the socket is not readable until `missing_bytes` more bytes of plaintext
    /// may have arrived, or a timeout expires. rustls must have no buffered plaintext. Returns whether the
    /// caller must poll again to start the timeout.
    pub(super) fn raise_low_water_mark(&mut self, missing_bytes: usize) -> bool {
        let is_raised = self.low_water.raise(&self.socket, missing_bytes);
        if is_raised {
            self.last_read_size = self.last_read_size.max(missing_bytes);
        }
        is_raised
    }

    fn socket(self: Pin<&mut Self>) -> Pin<&mut TcpStream> {
        Pin::new(&mut self.get_mut().socket)
    }

    fn free_buffer(&mut self) {
        self.unread = BytesMut::new();
        self.permit = None;
    }

    /// Whether the next read is large enough to benefit from a buffer, and memory for one is available.
    fn poll_may_read_ahead(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.last_read_size < RUSTLS_READ_SIZE || !self.is_enabled {
            return Poll::Ready(Ok(false));
        }

        if self.permit.is_none() {
            ready!(self.socket.poll_read_ready(context))?;
            self.permit = self.budget.try_reserve_read_ahead(CHUNK_SIZE);
        }
        Poll::Ready(Ok(self.permit.is_some()))
    }

    fn poll_ahead(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = if self.unread.is_empty() { self.poll_chunk(context) } else { Poll::Ready(Ok(())) };
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(self.unread.get(..length).unwrap_or_default());
        self.unread.advance(length);

        if self.unread.is_empty() && (read.is_pending() || self.last_read_size < CHUNK_SIZE) {
            self.free_buffer();
        }
        read
    }

    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.socket.poll_read_ready(context))?;
        self.unread.reserve(CHUNK_SIZE);
        self.last_read_size = ready!(poll_read_buf(Pin::new(&mut self.socket), context, &mut self.unread))?;
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        ready!(this.low_water.poll_lowered(&this.socket, context))?;

        if this.unread.is_empty() && !ready!(this.poll_may_read_ahead(context))? {
            this.free_buffer();
            ready!(Pin::new(&mut this.socket).poll_read(context, buffer))?;
            this.last_read_size = buffer.filled().len() - before;
        } else {
            ready!(this.poll_ahead(context, buffer))?;
        }

        this.low_water.track(buffer.filled().get(before..).unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.socket().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    const TEST_TIMEOUT: Duration = Duration::from_secs(30);

    /// Connects a client and a server. The server has polled once without data, as it always has before
    /// `raise_low_water_mark`.
    async fn pair() -> (TcpStream, ReadAhead) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let budget_for_one_buffer = MemoryBudget::new(16 * CHUNK_SIZE);
        let mut server = ReadAhead::new(listener.accept().await.unwrap().0, budget_for_one_buffer);
        assert!(server.read_u8().now_or_never().is_none());
        (client, server)
    }

    #[tokio::test]
    async fn preserves_byte_order_and_frees_the_buffer_when_idle() {
        let (mut client, mut server) = pair().await;
        for length in [10, 4096, 4096 + CHUNK_SIZE, 1_000_000] {
            let sent: Vec<u8> = (0..251).cycle().take(length).collect();
            let mut received = vec![0; length];
            let reading = async {
                for piece in received.chunks_mut(4096) {
                    server.read_exact(piece).await.unwrap();
                }
            };
            tokio::join!(client.write_all(&sent), reading).0.unwrap();

            assert_eq!(received, sent);
            assert!(server.read_u8().now_or_never().is_none());
            assert_eq!(server.unread.capacity(), 0);
            assert!(server.permit.is_none());
        }
    }

    #[tokio::test]
    async fn without_memory_for_a_buffer_the_socket_is_read_directly() {
        let (mut client, mut server) = pair().await;
        let only_buffer = server.budget.try_reserve_read_ahead(CHUNK_SIZE).unwrap();
        client.write_all(&[7; 4 * RUSTLS_READ_SIZE]).await.unwrap();
        for _ in 0..2 {
            server.read_exact(&mut [0; RUSTLS_READ_SIZE]).await.unwrap();
            assert_eq!(server.unread.capacity(), 0);
        }

        drop(only_buffer);
        server.read_exact(&mut [0; RUSTLS_READ_SIZE]).await.unwrap();
        assert_eq!(server.unread.len(), RUSTLS_READ_SIZE);
        assert!(server.budget.try_reserve_read_ahead(CHUNK_SIZE).is_none());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_socket_is_not_readable_until_the_expected_bytes_arrive() {
        let (mut client, mut server) = pair().await;
        assert!(server.raise_low_water_mark(5_000));
        client.write_all(&[0; 4_999]).await.unwrap();
        assert!(timeout(Duration::from_millis(100), server.socket.readable()).await.is_err());

        client.write_all(&[0]).await.unwrap();
        timeout(TEST_TIMEOUT, server.socket.readable()).await.unwrap().unwrap();
        server.read_exact(&mut [0; 5_000]).await.unwrap();

        client.write_all(&[7]).await.unwrap();
        assert_eq!(timeout(TEST_TIMEOUT, server.read_u8()).await.unwrap().unwrap(), 7);
        assert!(server.raise_low_water_mark(5_000));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_timeout_delivers_partial_data_and_starts_a_backoff() {
        let (mut client, mut server) = pair().await;
        assert!(server.raise_low_water_mark(5_000));
        client.write_all(&[7]).await.unwrap();
        assert_eq!(timeout(TEST_TIMEOUT, server.read_u8()).await.unwrap().unwrap(), 7);

        assert!(!server.raise_low_water_mark(4_999));
        assert!((0..1_000).any(|_| server.raise_low_water_mark(4_999)));
    }
}
