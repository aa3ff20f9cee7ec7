//! Reads frames that must reserve memory from the request memory budget. While other requests wait for
//! memory, a slowly arriving frame is spooled to a temporary file. If it cannot be spooled, it must arrive at
//! a minimum rate.

use std::io;
use std::sync::Once;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use memmap2::MmapMut;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{Frame, FrameError, LENGTH_PREFIX_BYTES, MMAP_THRESHOLD};
use crate::blocking;
use crate::net::budget::{MAX_SMALL_FRAME, MemoryBudget, MemoryPermit};
use crate::net::spool::{ArrivalRate, SpoolFile, SpoolSpace};
use crate::net::stream::Stream;

/// The number of bytes that one frame reads before it yields to other connections.
const YIELD_AFTER_BYTES: usize = 256 * 1024;
/// While other requests wait for memory, a frame that holds memory must receive [`MIN_BYTES_PER_WINDOW`]
/// bytes in each window.
const WINDOW: Duration = Duration::from_secs(5);
/// 64 KiB a second.
const MIN_BYTES_PER_WINDOW: usize = 5 * 64 * 1024;
/// The minimum time that a frame gets after this node resumes reading the connection.
const RESUME_GRACE: Duration = Duration::from_secs(1);
/// A spooled frame must receive [`MAX_SMALL_FRAME`] bytes in this time, so that dead clients free the disk
/// space.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

/// A partially received frame.
pub(super) struct LargeFrame(Option<Stage>);

enum Stage {
    InMemory(BufferedFrame),
    /// The spool file, and up to [`MAX_SMALL_FRAME`] bytes that are not written to it yet.
    Spooled(SpoolFile, Vec<u8>),
    /// Being written to the spool file or read back from it, which waits for the disk or for memory.
    Transferring(AbortOnDropHandle<io::Result<Stage>>),
}

impl Stage {
    /// Runs the step as a task, so that a connection that is busy with a response does not block other disk
    /// I/O.
    fn spawn_transfer(step: impl Future<Output = io::Result<Self>> + Send + 'static) -> Self {
        Self::Transferring(AbortOnDropHandle::new(tokio::spawn(step)))
    }
}

impl LargeFrame {
    /// Starts from the bytes already read, including the length prefix. They must not be the whole frame.
    pub(super) fn new(mut initial_bytes: BytesMut, length: usize, permit: MemoryPermit) -> io::Result<Self> {
        let memory = if length < MMAP_THRESHOLD {
            initial_bytes.reserve((LENGTH_PREFIX_BYTES + length).saturating_sub(initial_bytes.len()));
            Memory::Heap(initial_bytes)
        } else {
            let mut pages = MmapMut::map_anon(length)?;
            let read = initial_bytes.get(LENGTH_PREFIX_BYTES..).unwrap_or_default();
            pages.get_mut(..read.len()).unwrap_or_default().copy_from_slice(read);
            Memory::Mmap(pages, read.len())
        };
        Ok(Self(Some(Stage::InMemory(BufferedFrame::new(memory, length, permit)))))
    }

    /// Reads the rest of the frame, and nothing beyond it. Cancel safe.
    pub(super) async fn read(
        &mut self,
        stream: &mut Stream,
        budget: &MemoryBudget,
    ) -> Result<Frame, FrameError> {
        loop {
            let mut spool_space = None;
            match self.0.as_mut().ok_or(FrameError::Truncated)? {
                Stage::InMemory(frame) => spool_space = frame.fill(stream, budget).await?,
                Stage::Spooled(file, chunk) => {
                    let arrived = file.written;
                    let length = file.length;
                    let filled = fill_chunk(stream, chunk, MAX_SMALL_FRAME.min(length - arrived));
                    let filled = tokio::time::timeout(CHUNK_TIMEOUT, filled).await;
                    filled.map_err(|_| FrameError::Stalled { arrived, length })??;
                }
                Stage::Transferring(transfer) => {
                    self.0 = Some(transfer.await.map_err(io::Error::other)?.map_err(FrameError::Spool)?);
                    continue;
                }
            }

            self.0 = match (self.0.take(), spool_space) {
                (Some(Stage::InMemory(frame)), None) => return Ok(frame.freeze()),
                (Some(Stage::InMemory(frame)), Some(spool_space)) => {
                    Some(Stage::spawn_transfer(blocking::spool_io(move || Ok(frame.spool(spool_space)))))
                }
                (Some(Stage::Spooled(file, chunk)), _) => {
                    Some(Stage::spawn_transfer(write_chunk(file, chunk, budget.clone())))
                }
                (other, _) => other,
            };
        }
    }
}

async fn fill_chunk(stream: &mut Stream, chunk: &mut Vec<u8>, length: usize) -> Result<(), FrameError> {
    while let missing @ 1.. = length - chunk.len() {
        stream.readable(missing).await?;
        chunk.reserve(missing);
        match stream.try_read(&mut (&mut *chunk).limit(missing)) {
            Ok(0) => return Err(FrameError::Truncated),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Appends to the file. A frame that is complete then waits for memory and is read back.
async fn write_chunk(mut file: SpoolFile, chunk: Vec<u8>, budget: MemoryBudget) -> io::Result<Stage> {
    let file = blocking::spool_io(move || file.append(&chunk).map(|()| file)).await?;
    let length = file.length;
    if file.written < length {
        return Ok(Stage::Spooled(file, Vec::new()));
    }

    let permit = budget.reserve(length).await;
    let load = move || {
        let mut pages = MmapMut::map_anon(length)?;
        file.read(&mut pages)?;
        Ok(Stage::InMemory(BufferedFrame::new(Memory::Mmap(pages, length), length, permit)))
    };
    blocking::spool_io(load).await
}

/// A frame that has memory for its whole length.
struct BufferedFrame {
    memory: Memory,
    /// The length of the frame, without the four bytes before it.
    length: usize,
    permit: MemoryPermit,
    window: ProgressWindow,
    /// `None` after the frame has failed to move to a file.
    rate: Option<ArrivalRate>,
}

enum Memory {
    /// The frame, after the four bytes of its length.
    Heap(BytesMut),
    /// An anonymous memory mapping, and the number of bytes received into it.
    Mmap(MmapMut, usize),
}

impl BufferedFrame {
    fn new(memory: Memory, length: usize, permit: MemoryPermit) -> Self {
        let window = ProgressWindow::new();
        let rate = Some(ArrivalRate::default());
        Self { memory, length, permit, window, rate }
    }

    fn received_bytes(&self) -> &[u8] {
        let arrived = match &self.memory {
            Memory::Heap(bytes) => bytes.get(LENGTH_PREFIX_BYTES..),
            Memory::Mmap(pages, filled) => pages.get(..*filled),
        };
        arrived.unwrap_or_default()
    }

    /// Reads the rest of the frame. Returns early with reserved disk space if the frame must be spooled.
    async fn fill(
        &mut self,
        stream: &mut Stream,
        budget: &MemoryBudget,
    ) -> Result<Option<SpoolSpace>, FrameError> {
        self.window.deadline = self.window.deadline.max(Instant::now() + RESUME_GRACE);

        let mut since_yield = 0;
        while self.received_bytes().len() < self.length {
            match self.try_read(stream) {
                Ok(0) => return Err(FrameError::Truncated),
                Ok(read) => {
                    self.window.progress += read;
                    since_yield += read;
                    if since_yield >= YIELD_AFTER_BYTES {
                        since_yield = 0;
                        tokio::task::yield_now().await;
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    let arrived = self.received_bytes().len();
                    let length = self.length;
                    tokio::select! {
                        ready = stream.readable(length - arrived) => ready?,
                        Some(space) = wait_until_spool_needed(&mut self.rate, arrived, length, budget) => return Ok(Some(space)),
                        () = self.window.stalled(budget) => {
                            let space = self.rate.as_ref().and_then(|_| budget.reserve_spool_space(length));
                            return space.map(Some).ok_or(FrameError::Stalled { arrived, length });
                        }
                    }
                }
                Err(e) => return Err(e.into()),
            }
        }

        Ok(None)
    }

    fn try_read(&mut self, stream: &mut Stream) -> io::Result<usize> {
        let missing = self.length - self.received_bytes().len();
        match &mut self.memory {
            Memory::Heap(bytes) => stream.try_read(&mut bytes.limit(missing)),
            Memory::Mmap(pages, filled) => {
                let read = stream.try_read(&mut pages.get_mut(*filled..).unwrap_or_default())?;
                *filled += read;
                Ok(read)
            }
        }
    }

    /// Moves the frame to a file, which frees its memory. Blocks.
    fn spool(self, space: SpoolSpace) -> Stage {
        static WARNING: Once = Once::new();
        match SpoolFile::create(space, self.received_bytes()) {
            Ok(file) => Stage::Spooled(file, Vec::new()),
            Err(error) => {
                WARNING.call_once(|| {
                    tracing::warn!(
                        %error,
                        "failed to create a temporary file in a log directory, so slow clients can delay other \
                         clients' requests; raise queued.max.request.bytes"
                    );
                });
                Stage::InMemory(Self { rate: None, ..self })
            }
        }
    }

    fn freeze(self) -> Frame {
        let bytes = match self.memory {
            Memory::Heap(bytes) => bytes.freeze().split_off(LENGTH_PREFIX_BYTES),
            Memory::Mmap(pages, _) => Bytes::from_owner(pages),
        };
        Frame { bytes, received_at: std::time::Instant::now(), permit: Some(self.permit) }
    }
}

/// Returns once a frame is slow, others wait for memory, and there is disk space for it.
async fn wait_until_spool_needed(
    rate: &mut Option<ArrivalRate>,
    arrived: usize,
    length: usize,
    budget: &MemoryBudget,
) -> Option<SpoolSpace> {
    let rate = rate.as_mut()?;
    loop {
        budget.contended().await;
        if rate.is_slow(length - arrived).await
            && let Some(space) = budget.reserve_spool_space(length)
        {
            return Some(space);
        }
    }
}

struct ProgressWindow {
    /// By then [`MIN_BYTES_PER_WINDOW`] bytes must have arrived.
    deadline: Instant,
    progress: usize,
}

impl ProgressWindow {
    fn new() -> Self {
        Self { deadline: Instant::now() + WINDOW, progress: 0 }
    }

    /// Returns when too little has arrived in a window and others wait for memory.
    async fn stalled(&mut self, budget: &MemoryBudget) {
        loop {
            tokio::time::sleep_until(self.deadline).await;
            if self.progress < MIN_BYTES_PER_WINDOW {
                return budget.contended().await;
            }
            *self = Self::new();
        }
    }
}
