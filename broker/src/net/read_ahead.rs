//! Reads a socket in large pieces for rustls, which asks for 4 KiB at a time. A system call for each would
//! cost more than decrypting them.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::io::poll_read_buf;

/// The most that is read at once, in bytes.
const PIECE: usize = 64 * 1024;
/// What rustls asks for, in bytes.
const ASKED: usize = 4 * 1024;

/// A socket, and what has been read from it ahead. Small requests and idle connections take no memory here.
#[derive(Debug)]
pub(super) struct ReadAhead {
    socket: TcpStream,
    unread: BytesMut,
    /// How many bytes the last read has brought. The next one is likely to bring as many.
    last: usize,
}

impl ReadAhead {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self { socket, unread: BytesMut::new(), last: 0 }
    }

    fn socket(self: Pin<&mut Self>) -> Pin<&mut TcpStream> {
        Pin::new(&mut self.get_mut().socket)
    }

    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.socket.poll_read_ready(context))?;
        self.unread.reserve(PIECE);
        self.last = ready!(poll_read_buf(Pin::new(&mut self.socket), context, &mut self.unread))?;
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
        if this.unread.is_empty() && this.last < ASKED {
            let before = buffer.remaining();
            ready!(Pin::new(&mut this.socket).poll_read(context, buffer))?;
            this.last = before - buffer.remaining();
            return Poll::Ready(Ok(()));
        }
        let read = if this.unread.is_empty() { this.poll_piece(context) } else { Poll::Ready(Ok(())) };
        let length = this.unread.len().min(buffer.remaining());
        buffer.put_slice(this.unread.get(..length).unwrap_or_default());
        this.unread.advance(length);
        if this.unread.is_empty() && (read.is_pending() || this.last < PIECE) {
            this.unread = BytesMut::new();
        }
        read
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
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn bytes_come_in_their_order_and_an_idle_connection_keeps_no_memory() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = ReadAhead::new(listener.accept().await.unwrap().0);
        for length in [10, 4096, 4096 + PIECE, 1_000_000] {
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
        }
    }
}
