//! Reads requests from the socket: a length of four bytes, then so many bytes.

use std::io;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::future::BoxFuture;
use memmap2::MmapMut;
use tokio::time::Instant;

use super::budget::{FREE, MemoryBudget, MemoryPermit};
use super::stream::Stream;

/// The least that one read asks for, in bytes.
const SMALL: usize = 4 * 1024;
const LENGTH: usize = 4;
/// Frames of at least this size get pages of their own, which return to the system with the frame, in bytes.
const MAPPED: usize = 1024 * 1024;
/// The most that one frame reads before other connections get their turn, in bytes.
const TURN: usize = 256 * 1024;
/// While others wait for memory, [`PROGRESS`] bytes of a frame that holds some must arrive in each such
/// window.
const WINDOW: Duration = Duration::from_secs(5);
/// 64 KiB a second.
const PROGRESS: usize = 5 * 64 * 1024;
/// If this node did not read the connection for a while, the frame gets at least so much time.
const RESUMED: Duration = Duration::from_secs(1);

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
                large.fill(stream, &self.budget).await?;
                return Ok(self.large.take().map(LargeFrame::freeze));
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

/// A large frame, of which a part has arrived. It has memory of its own.
struct LargeFrame {
    memory: Memory,
    /// The length of the frame, without the four bytes before it.
    length: usize,
    permit: MemoryPermit,
    /// By then [`PROGRESS`] bytes must have arrived.
    deadline: Instant,
    progress: usize,
}

enum Memory {
    /// The frame, after the four bytes of its length.
    Heap(BytesMut),
    /// Pages, and how many of their bytes are filled.
    Pages(MmapMut, usize),
}

impl LargeFrame {
    /// Takes over the bytes that were read before, including the length. They must not be the whole frame.
    fn new(beginning: BytesMut, length: usize, permit: MemoryPermit) -> io::Result<Self> {
        let memory = if length < MAPPED {
            Memory::Heap(beginning)
        } else {
            let mut pages = MmapMut::map_anon(length)?;
            let read = beginning.get(LENGTH..).unwrap_or_default();
            pages.get_mut(..read.len()).unwrap_or_default().copy_from_slice(read);
            Memory::Pages(pages, read.len())
        };
        Ok(Self { memory, length, permit, deadline: Instant::now() + WINDOW, progress: 0 })
    }

    fn filled(&self) -> usize {
        match &self.memory {
            Memory::Heap(bytes) => bytes.len().saturating_sub(LENGTH),
            Memory::Pages(_, filled) => *filled,
        }
    }

    /// Reads the rest of the frame, and nothing beyond it.
    async fn fill(&mut self, stream: &mut Stream, budget: &MemoryBudget) -> Result<(), FrameError> {
        self.deadline = self.deadline.max(Instant::now() + RESUMED);
        let mut turn = 0;
        while self.filled() < self.length {
            match self.try_read(stream) {
                Ok(0) => return Err(FrameError::Half),
                Ok(read) => {
                    self.progress += read;
                    turn += read;
                    if turn >= TURN {
                        turn = 0;
                        tokio::task::yield_now().await;
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    tokio::select! {
                        ready = stream.readable(self.length - self.filled()) => ready?,
                        () = self.stalled(budget) => {
                            return Err(FrameError::Stalled { arrived: self.filled(), length: self.length });
                        }
                    }
                }
                Err(e) => return Err(e.into()),
            }
        }
        Ok(())
    }

    fn try_read(&mut self, stream: &mut Stream) -> io::Result<usize> {
        let missing = self.length - self.filled();
        match &mut self.memory {
            Memory::Heap(bytes) => stream.try_read(&mut bytes.limit(missing)),
            Memory::Pages(pages, filled) => {
                let read = stream.try_read(&mut pages.get_mut(*filled..).unwrap_or_default())?;
                *filled += read;
                Ok(read)
            }
        }
    }

    /// Returns when too little has arrived in a window and others wait for memory.
    async fn stalled(&mut self, budget: &MemoryBudget) {
        loop {
            tokio::time::sleep_until(self.deadline).await;
            if self.progress < PROGRESS {
                return budget.contended().await;
            }
            self.deadline = Instant::now() + WINDOW;
            self.progress = 0;
        }
    }

    fn freeze(self) -> Frame {
        let bytes = match self.memory {
            Memory::Heap(bytes) => bytes.freeze().split_off(LENGTH),
            Memory::Pages(pages, _) => Bytes::from_owner(pages),
        };
        Frame { bytes, arrived: std::time::Instant::now(), permit: Some(self.permit) }
    }
}
