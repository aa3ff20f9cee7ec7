//! A connection's byte stream, which hides the difference between plaintext and TLS.

use std::fs::File;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::BufMut;
use rustix::net::{SendAncillaryBuffer, SendFlags};
use tokio::io::{AsyncBufRead as _, AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::read_ahead::ReadAhead;

/// A client's connection.
#[derive(Debug)]
pub(super) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<ReadAhead>>),
}

impl Stream {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self::Plain(socket)
    }

    /// Wraps a connection that has completed its TLS handshake.
    pub(super) fn encrypted(stream: TlsStream<ReadAhead>) -> Self {
        Self::Tls(Box::new(stream))
    }

    pub(super) fn is_encrypted(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// The socket, for its options and buffers.
    pub(super) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => &stream.get_ref().0.socket,
        }
    }

    /// Waits until [`Self::try_read`] may return data. The caller needs `missing` bytes to make progress, so
    /// this may wait for that many.
    pub(super) fn readable(&mut self, missing: usize) -> impl Future<Output = io::Result<()>> {
        self.readable_with(missing, || true)
    }

    /// Like [`Self::readable`], but TLS buffers more than the next record only if `may_read_ahead`.
    pub(super) async fn readable_with(
        &mut self,
        missing: usize,
        may_read_ahead: impl Fn() -> bool,
    ) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.readable().await,
            Self::Tls(stream) => {
                let filled = poll_fn(|context| {
                    stream.get_mut().0.is_enabled = may_read_ahead();
                    let filled = match poll_plain_text(stream, context) {
                        Poll::Pending if stream.get_mut().0.raise_low_water_mark(missing) => {
                            poll_plain_text(stream, context)
                        }
                        filled => filled,
                    };
                    stream.get_mut().0.is_enabled = true;
                    filled
                });
                filled.await.or_else(ignore_unexpected_eof)
            }
        }
    }

    /// Reads the available bytes that fit in the buffer. Returns 0 at EOF.
    ///
    /// # Errors
    /// `WouldBlock` if no data is available.
    pub(super) fn try_read(&mut self, buffer: &mut impl BufMut) -> io::Result<usize> {
        let stream = match self {
            Self::Plain(socket) => return read_plain(socket, buffer),
            Self::Tls(stream) => &mut **stream,
        };

        // No waker is needed: a caller that waits for more data polls again with its own.
        let mut context = Context::from_waker(Waker::noop());
        let read = match Pin::new(&mut *stream).poll_fill_buf(&mut context) {
            Poll::Pending => return Err(io::ErrorKind::WouldBlock.into()),
            Poll::Ready(Err(error)) => return ignore_unexpected_eof(error).map(|()| 0),
            Poll::Ready(Ok(plain)) => {
                let read = plain.len().min(buffer.remaining_mut());
                buffer.put_slice(plain.get(..read).unwrap_or_default());
                read
            }
        };

        Pin::new(stream).consume(read);
        Ok(read)
    }

    /// Waits until the socket is writable, and sends a prefix of the slices. `more` sets `MSG_MORE`: the rest
    /// of the packet follows immediately. With TLS, [`Self::drain`] must follow.
    pub(super) async fn send(&mut self, slices: &[IoSlice<'_>], more: bool) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => {
                let flags = SendFlags::NOSIGNAL | if more { SendFlags::MORE } else { SendFlags::empty() };
                let send = || {
                    Ok(rustix::net::sendmsg(&*socket, slices, &mut SendAncillaryBuffer::default(), flags)?)
                };
                socket.async_io(Interest::WRITABLE, send).await
            }
            Self::Tls(stream) => stream.write_vectored(slices).await,
        }
    }

    /// Waits until all encrypted bytes are flushed to the socket or, without TLS, until the socket is
    /// writable.
    pub(super) async fn drain(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.writable().await,
            Self::Tls(stream) => stream.flush().await,
        }
    }

    /// Sends up to `length` bytes of a file, or returns 0 at its end. Only for plaintext connections.
    ///
    /// # Errors
    /// `WouldBlock` when the socket is full.
    pub(super) fn try_send_file(&mut self, file: &File, position: u64, length: usize) -> io::Result<usize> {
        let Self::Plain(socket) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        let send = || {
            let mut position = position;
            Ok(rustix::fs::sendfile(&*socket, file, Some(&mut position), length)?)
        };
        socket.try_io(Interest::WRITABLE, send)
    }
}

fn poll_plain_text(stream: &mut TlsStream<ReadAhead>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
    Pin::new(stream).poll_fill_buf(context).map_ok(drop)
}

/// A short read has drained the socket, so this clears Tokio's readiness flag. That saves a system call that
/// would return no data.
fn read_plain(socket: &TcpStream, buffer: &mut impl BufMut) -> io::Result<usize> {
    let capacity = buffer.chunk_mut().len();
    let mut read = 0;
    let outcome = socket.try_io(Interest::READABLE, || {
        read = socket.try_read_buf(buffer)?;
        if (1..capacity).contains(&read) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(read) }
    });
    if read > 0 { Ok(read) } else { outcome }
}

/// Many clients disconnect without a TLS `close_notify`, which is not a failure.
fn ignore_unexpected_eof(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::UnexpectedEof { Ok(()) } else { Err(error) }
}
