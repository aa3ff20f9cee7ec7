//! Reads request frames from a socket: a four-byte length, followed by that many bytes.

mod large;
#[cfg(test)]
mod tests;

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::future::BoxFuture;
use ottla_wire::ApiKey;

use self::large::LargeFrame;
use super::budget::{MAX_SMALL_FRAME, MemoryBudget, MemoryPermit, SmallFrameKind};
use super::socket_memory::SocketMemoryFull;
use super::stream::Stream;

/// The minimum size of a read, in bytes.
const MIN_READ_BYTES: usize = 4 * 1024;
const LENGTH_PREFIX_BYTES: usize = 4;
/// The length and the API key.
const HEADER_BYTES: usize = LENGTH_PREFIX_BYTES + 2;
/// Frames of at least this many bytes get their own memory mapping, which returns to the OS on drop.
const MMAP_THRESHOLD: usize = 1024 * 1024;

/// A failure to read a frame.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The client disconnected in the middle of a frame.
    #[error("connection closed in the middle of a request")]
    Truncated,
    /// The length is negative, or above `socket.request.max.bytes` or the memory for requests.
    #[error(
        "request size {length} is outside the range 0 to {max} (socket.request.max.bytes): the request is \
         too large, or the client uses the wrong protocol, such as TLS on a plaintext listener. The memory \
         for requests also limits this range; for that, raise the memory limit or queued.max.request.bytes"
    )]
    Length {
        /// The length that the client sent.
        length: i32,
        /// The limit.
        max: usize,
    },
    /// The frame arrived too slowly while others waited for the memory that it held.
    #[error(
        "request stalled after {arrived} of {length} bytes while other requests were waiting for memory (queued.max.request.bytes)"
    )]
    Stalled {
        /// Bytes that have arrived.
        arrived: usize,
        /// The length of the frame.
        length: usize,
    },
    /// The connection's unread requests do not fit in memory.
    #[error(transparent)]
    SocketMemory(#[from] SocketMemoryFull),
    /// The temporary file of a slow request failed.
    #[error(
        "failed to buffer a slow request in a log directory: {0}. Check the disk's health and free space"
    )]
    Spool(io::Error),
    /// The socket failed, or the system has no memory.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A request's bytes, and the memory that they hold in the budget.
#[derive(Debug)]
pub struct Frame {
    /// Header and body.
    pub bytes: Bytes,
    /// When the last byte was read.
    pub received_at: std::time::Instant,
    /// Released when the request has been handled.
    pub permit: Option<MemoryPermit>,
}

impl Frame {
    pub(super) fn is_produce(&self) -> bool {
        self.bytes.starts_with(&ApiKey::Produce.code().to_be_bytes())
    }
}

/// Splits the byte stream into frames.
///
/// Memory grows with the bytes received, not with the declared length. For a frame above [`MAX_SMALL_FRAME`]
/// bytes, the reader reads the beginning, and then waits until there is memory for the whole frame.
///
/// Smaller frames wait in the pool of their [`SmallFrameKind`]. Frames of up to [`MIN_READ_BYTES`] bytes,
/// like heartbeats, never wait: a connection handles one at a time, and the number of connections is limited.
pub(super) struct FrameReader {
    buffer: BytesMut,
    large: Option<LargeFrame>,
    reservation: Option<BoxFuture<'static, MemoryPermit>>,
    max: usize,
    budget: MemoryBudget,
    /// Whether the client is another node, whose small frames never wait and which is never closed.
    pub(super) is_node: bool,
}

impl FrameReader {
    pub(super) fn new(max: usize, budget: MemoryBudget) -> Self {
        Self { buffer: BytesMut::new(), large: None, reservation: None, max, budget, is_node: false }
    }

    /// Sets the maximum length of subsequent frames.
    pub(super) fn set_max_length(&mut self, max: usize) {
        self.max = max;
    }

    /// Reads the next frame, or returns `None` if the client disconnected between frames. Cancel safe.
    pub(super) async fn next(&mut self, stream: &mut Stream) -> Result<Option<Frame>, FrameError> {
        loop {
            if let Some(large) = &mut self.large {
                let frame = large.read(stream, &self.budget).await?;
                self.large = None;
                return Ok(Some(frame));
            }

            let read = match self.length()? {
                None => self.read(stream, LENGTH_PREFIX_BYTES, LENGTH_PREFIX_BYTES).await?,
                Some(length) if self.buffer.len() >= LENGTH_PREFIX_BYTES + length => {
                    return Ok(Some(self.split_frame(length)));
                }
                Some(length) if length > MAX_SMALL_FRAME => {
                    // A frame that will have to wait leaves its bytes in the socket.
                    let will_wait = self.reservation.is_some() || self.budget.has_large_waiters();
                    let target_len =
                        if will_wait { MIN_READ_BYTES } else { LENGTH_PREFIX_BYTES + MAX_SMALL_FRAME };
                    if self.buffer.len() >= target_len {
                        self.start_large_frame(stream, length).await?;
                        continue;
                    }

                    let capacity = if will_wait || length >= MMAP_THRESHOLD {
                        target_len
                    } else {
                        LENGTH_PREFIX_BYTES + length
                    };
                    self.read(stream, target_len, capacity).await?
                }
                Some(length) if length > MIN_READ_BYTES && self.buffer.len() < HEADER_BYTES => {
                    self.read(stream, HEADER_BYTES, HEADER_BYTES).await?
                }
                Some(length) if length > MIN_READ_BYTES => {
                    return self.read_small(stream, length).await.map(Some);
                }
                Some(length) => {
                    self.read(stream, LENGTH_PREFIX_BYTES + length, LENGTH_PREFIX_BYTES + length).await?
                }
            };

            if read == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(FrameError::Truncated) };
            }
        }
    }

    fn length(&self) -> Result<Option<usize>, FrameError> {
        let Some(prefix) = self.buffer.first_chunk::<LENGTH_PREFIX_BYTES>() else { return Ok(None) };
        let length = i32::from_be_bytes(*prefix);
        match usize::try_from(length) {
            Ok(size) if size <= self.max => Ok(Some(size)),
            _ => Err(FrameError::Length { length, max: self.max }),
        }
    }

    fn small_kind(&self) -> Option<SmallFrameKind> {
        let has_api_key = |api: ApiKey| {
            self.buffer.get(LENGTH_PREFIX_BYTES..HEADER_BYTES) == Some(&api.code().to_be_bytes()[..])
        };

        // JoinGroup needs no reservation: its responses wait for all members, so early members could
        // otherwise use up the memory that the last one needs.
        if has_api_key(ApiKey::JoinGroup) || self.is_node {
            return None;
        }
        Some(if has_api_key(ApiKey::Produce) { SmallFrameKind::Produce } else { SmallFrameKind::Other })
    }

    /// Reads the rest of a frame. It holds no reservation while it waits for the client, or after it is
    /// cancelled, so slow clients cannot exhaust the pool.
    async fn read_small(&mut self, stream: &mut Stream, length: usize) -> Result<Frame, FrameError> {
        let end = LENGTH_PREFIX_BYTES + length;
        loop {
            self.readable(stream, end).await?;
            let permit = self.reserve_small(stream, length).await?;

            loop {
                match self.try_read(stream, end, end) {
                    Ok(0) => return Err(FrameError::Truncated),
                    Ok(_) if self.buffer.len() < end => {}
                    Ok(_) => return Ok(Frame { permit, ..self.split_frame(length) }),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
    }

    async fn reserve_small(
        &mut self,
        stream: &Stream,
        length: usize,
    ) -> Result<Option<MemoryPermit>, SocketMemoryFull> {
        let Some(kind) = self.small_kind() else { return Ok(None) };
        if let Some(permit) = self.budget.try_reserve_small(kind, length) {
            return Ok(Some(permit));
        }

        // The buffer may still have the previous frame's allocation.
        self.buffer = BytesMut::from(&*self.buffer);
        // Boxed, so that only connections that wait need memory for it.
        let reservation = Box::pin(self.budget.wait_for_small(kind, length));
        tokio::select! {
            biased;
            permit = reservation => Ok(Some(permit)),
            full = watch_unread(&self.budget, stream, self.is_node) => Err(full),
        }
    }

    /// Leaves the client's next requests in the socket. Returns only if they do not fit in memory.
    pub(super) fn leave_unread(&self, stream: &Stream) -> impl Future<Output = SocketMemoryFull> {
        watch_unread(&self.budget, stream, self.is_node)
    }

    /// Reserves memory for the whole frame. The frame keeps its place in the queue if this is canceled.
    async fn start_large_frame(&mut self, stream: &Stream, length: usize) -> Result<(), FrameError> {
        let reservation = self.reservation.get_or_insert_with(|| Box::pin(self.budget.reserve(length)));
        let permit = tokio::select! {
            biased;
            permit = reservation => permit,
            full = watch_unread(&self.budget, stream, self.is_node) => return Err(full.into()),
        };
        self.reservation = None;

        self.large = Some(LargeFrame::new(std::mem::take(&mut self.buffer), length, permit)?);
        Ok(())
    }

    /// Reads toward a buffer length of `target_len` bytes. Allocates `capacity` bytes in total, but the OS
    /// only commits the pages that are filled.
    async fn read(&mut self, stream: &mut Stream, target_len: usize, capacity: usize) -> io::Result<usize> {
        loop {
            self.readable(stream, target_len).await?;
            match self.try_read(stream, target_len, capacity) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                other => return other,
            }
        }
    }

    fn readable(&self, stream: &mut Stream, target_len: usize) -> impl Future<Output = io::Result<()>> {
        let budget = &self.budget;
        stream.readable_with(target_len.saturating_sub(self.buffer.len()), move || !budget.is_contended())
    }

    fn try_read(&mut self, stream: &mut Stream, target_len: usize, capacity: usize) -> io::Result<usize> {
        let buffered = self.buffer.len();
        let read_limit = target_len.saturating_sub(buffered).max(MIN_READ_BYTES);
        self.buffer.reserve(capacity.saturating_sub(buffered).max(read_limit));
        stream.try_read(&mut (&mut self.buffer).limit(read_limit))
    }

    fn split_frame(&mut self, length: usize) -> Frame {
        let mut bytes = self.buffer.split_to(LENGTH_PREFIX_BYTES + length).freeze();
        bytes::Buf::advance(&mut bytes, LENGTH_PREFIX_BYTES);
        if self.buffer.is_empty() {
            // The frame takes the buffer's memory with it, so an idle connection holds none.
            self.buffer = BytesMut::new();
        }
        Frame { bytes, received_at: std::time::Instant::now(), permit: None }
    }
}

async fn watch_unread(budget: &MemoryBudget, stream: &Stream, is_node: bool) -> SocketMemoryFull {
    if is_node {
        return std::future::pending().await;
    }
    // Boxed, so that only connections that wait need memory for it.
    Box::pin(budget.sockets().watch_unread(stream.socket())).await
}
