//! Reads requests from the socket: a length of four bytes, then so many bytes.

mod large;

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::future::BoxFuture;

use self::large::LargeFrame;
use super::budget::{FREE, MemoryBudget, MemoryPermit};
use super::stream::Stream;

/// The least that one read asks for, in bytes.
const SMALL: usize = 4 * 1024;
const LENGTH: usize = 4;
/// Frames of at least this size get pages of their own, which return to the system with the frame, in bytes.
const MAPPED: usize = 1024 * 1024;

/// Why no frame can be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The client left in the middle of a frame.
    #[error("connection closed in the middle of a request")]
    Half,
    /// The length is negative or above `socket.request.max.bytes`.
    #[error(
        "request size {length} is outside the range 0 to {max} (socket.request.max.bytes): the request is \
         too large, or the client uses the wrong protocol, such as TLS on a plaintext listener"
    )]
    Length {
        /// As sent.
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
    pub arrived: std::time::Instant,
    /// Given back when the request has been handled.
    pub permit: Option<MemoryPermit>,
}

/// Cuts the byte stream into frames.
///
/// Memory grows with what has arrived, not with what a length promises. The first [`FREE`] bytes of a frame
/// are read without asking. Then the frame waits until there is memory for all of it, and gets exactly that.
pub(super) struct FrameReader {
    buffer: BytesMut,
    large: Option<LargeFrame>,
    taking: Option<BoxFuture<'static, MemoryPermit>>,
    max: usize,
    budget: MemoryBudget,
}

impl FrameReader {
    pub(super) fn new(max: usize, budget: MemoryBudget) -> Self {
        Self { buffer: BytesMut::new(), large: None, taking: None, max, budget }
    }

    /// Sets the length of the longest frame, from the next one on.
    pub(super) fn limit(&mut self, max: usize) {
        self.max = max;
    }

    /// Reads the next frame; `None` if the client left between two frames. Can be cancelled and called again.
    pub(super) async fn next(&mut self, stream: &mut Stream) -> Result<Option<Frame>, FrameError> {
        loop {
            if let Some(large) = &mut self.large {
                let frame = large.read(stream, &self.budget).await?;
                self.large = None;
                return Ok(Some(frame));
            }
            let read = match self.length()? {
                None => self.read(stream, LENGTH, LENGTH).await?,
                Some(length) if self.buffer.len() >= LENGTH + length => return Ok(Some(self.cut(length))),
                Some(length) if length > FREE && self.buffer.len() >= LENGTH + FREE => {
                    self.grow(length).await?;
                    continue;
                }
                Some(length) if length < MAPPED => {
                    self.read(stream, LENGTH + length.min(FREE), LENGTH + length).await?
                }
                Some(_) => self.read(stream, LENGTH + FREE, LENGTH + FREE).await?,
            };
            if read == 0 {
                return if self.buffer.is_empty() { Ok(None) } else { Err(FrameError::Half) };
            }
        }
    }

    fn length(&self) -> Result<Option<usize>, FrameError> {
        let Some(prefix) = self.buffer.first_chunk::<LENGTH>() else { return Ok(None) };
        let length = i32::from_be_bytes(*prefix);
        match usize::try_from(length) {
            Ok(size) if size <= self.max => Ok(Some(size)),
            _ => Err(FrameError::Length { length, max: self.max }),
        }
    }

    /// Gets memory for the whole frame. The frame keeps its place in the queue if this is cancelled.
    async fn grow(&mut self, length: usize) -> io::Result<()> {
        let taking = self.taking.get_or_insert_with(|| Box::pin(self.budget.take(length)));
        let permit = taking.await;
        self.taking = None;
        self.large = Some(LargeFrame::new(std::mem::take(&mut self.buffer), length, permit)?);
        Ok(())
    }

    /// Reads until the buffer holds at least `until` bytes. Reserves `space` bytes in all; the system gives
    /// no memory for what is not filled.
    async fn read(&mut self, stream: &mut Stream, until: usize, space: usize) -> io::Result<usize> {
        loop {
            let have = self.buffer.len();
            let missing = until.saturating_sub(have);
            stream.readable(missing).await?;
            let room = missing.max(SMALL);
            self.buffer.reserve(space.saturating_sub(have).max(room));
            match stream.try_read(&mut (&mut self.buffer).limit(room)) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                other => return other,
            }
        }
    }

    fn cut(&mut self, length: usize) -> Frame {
        let mut bytes = self.buffer.split_to(LENGTH + length).freeze();
        bytes::Buf::advance(&mut bytes, LENGTH);
        if self.buffer.is_empty() {
            // The frame takes the buffer's memory with it, so an idle connection holds none.
            self.buffer = BytesMut::new();
        }
        Frame { bytes, arrived: std::time::Instant::now(), permit: None }
    }
}
