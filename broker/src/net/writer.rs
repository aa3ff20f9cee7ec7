//! Writes responses to the socket: bytes by vectored writes, regions of logs by `sendfile`.
//!
//! Small regions, and all under TLS, are copied behind the header, which saves packets and system calls.
//! Large ones go from the page cache to the socket in limited steps. What is not in the page cache is first
//! read on the blocking pool, so that a slow disk never blocks a thread that serves connections.

use std::collections::VecDeque;
use std::io::{self, IoSlice, IoSliceMut};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use ottla_wire::{FileRegion, Part, Parts};
use rustix::fs::{AtFlags, StatxFlags, makedev, statx};
use rustix::io::ReadWriteFlags;

use super::budget::MemoryBudget;
use super::stream::Stream;
use crate::blocking;

/// Regions up to this size are copied, in bytes.
const COPY: usize = 16 * 1024;
/// The most bytes that are gathered before they are sent.
const GATHER: usize = 64 * 1024;
/// The most slices in one system call.
const SLICES: usize = 64;
/// The most that one `sendfile` sends before other connections get their turn, in bytes.
const CHUNK: usize = 512 * 1024;
/// The distance between two probes of the page cache, in bytes: the system usually reads so far ahead.
const PROBE: usize = 128 * 1024;
/// When unsent responses hold too much memory, clients that took nothing for so long lose their connection.
const GRACE: Duration = Duration::from_secs(1);

/// Writes whole responses to one socket.
#[derive(Debug)]
pub(super) struct ResponseWriter {
    stall: Duration,
    budget: MemoryBudget,
    /// Memory of the responses that the client has not taken, in bytes.
    waiting: usize,
    /// How many of the gathered bytes were copied from regions.
    copied: usize,
    gathered: VecDeque<Bytes>,
    size: usize,
}

impl ResponseWriter {
    /// A write fails when the client takes nothing for `stall`.
    pub(super) fn new(stall: Duration, budget: MemoryBudget) -> Self {
        Self { stall, budget, waiting: 0, copied: 0, gathered: VecDeque::new(), size: 0 }
    }

    /// Sends the length and then `parts`. Responses of `behind` bytes wait for their turn meanwhile. Returns
    /// how many bytes were sent.
    pub(super) async fn write(
        &mut self,
        stream: &mut Stream,
        parts: Parts,
        behind: usize,
    ) -> io::Result<u64> {
        self.waiting = parts.in_memory() + behind;
        let length = i32::try_from(parts.len())
            .map_err(|_| io::Error::other("the response exceeds 2 GiB, the limit of the Kafka protocol"))?;
        let total = 4 + parts.len() as u64;
        self.gather(Bytes::copy_from_slice(&length.to_be_bytes()));
        for part in parts {
            match part {
                Part::Bytes(bytes) => self.gather(bytes),
                Part::Region(region) if region.len <= COPY || stream.is_encrypted() => {
                    self.copy_region(stream, region).await?;
                }
                Part::Region(region) => {
                    self.flush(stream, true).await?;
                    self.send_region(stream, region).await?;
                }
            }
            if self.size >= GATHER || self.gathered.len() >= SLICES {
                self.flush(stream, false).await?;
            }
        }
        self.flush(stream, false).await?;
        Ok(total)
    }

    fn gather(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.size += bytes.len();
            self.gathered.push_back(bytes);
        }
    }

    /// Gathers a region in pieces, and sends all but the last.
    async fn copy_region(&mut self, stream: &mut Stream, mut region: FileRegion) -> io::Result<()> {
        let (mut left, is_large) = (region.len, region.len > COPY);
        while left > 0 {
            if self.size >= GATHER {
                self.flush(stream, true).await?;
            }
            region.len = left.min(GATHER - self.size);
            self.gather(load(&region, left.min(CHUNK), is_large).await?);
            self.copied += region.len;
            region.position += region.len as u64;
            left -= region.len;
        }
        Ok(())
    }

    async fn flush(&mut self, stream: &mut Stream, more: bool) -> io::Result<()> {
        while !self.gathered.is_empty() {
            let slices: Vec<_> = self.gathered.iter().take(SLICES).map(|bytes| IoSlice::new(bytes)).collect();
            let sent = self.taken(self.waiting + self.copied, stream.send(&slices, more)).await?;
            self.advance(sent);
        }
        (self.size, self.copied) = (0, 0);
        Ok(())
    }

    fn advance(&mut self, mut sent: usize) {
        while let Some(front) = self.gathered.front_mut() {
            if sent < front.len() {
                front.advance(sent);
                return;
            }
            sent -= front.len();
            self.gathered.pop_front();
        }
    }

    async fn send_region(&self, stream: &mut Stream, region: FileRegion) -> io::Result<()> {
        let FileRegion { file, mut position, len } = region;
        let end = position + len as u64;
        let mut warm_until = position;
        while position < end {
            if position >= warm_until {
                warm_until = (position + CHUNK as u64).min(end);
                warm(&file, position, warm_until).await?;
            }
            let step = usize::try_from(warm_until - position).unwrap_or(CHUNK);
            let sent = self.taken(self.waiting, stream.send_file(&file, position, step)).await?;
            if sent == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "a partition's log was truncated while its records were being sent in a fetch \
                     response; the client must fetch again",
                ));
            }
            position += sent as u64;
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Waits for `send`. Fails when the client takes nothing for `stall`, or for [`GRACE`] if others need the
    /// `memory` that its responses hold.
    async fn taken<R>(&self, memory: usize, send: impl Future<Output = io::Result<R>>) -> io::Result<R> {
        let mut send = pin!(send);
        // Most clients take the bytes at once.
        if let Poll::Ready(sent) = futures::poll!(send.as_mut()) {
            return sent;
        }
        let unsent = self.budget.unsent(memory);
        tokio::select! {
            biased;
            sent = send => sent,
            () = tokio::time::sleep(self.stall) => {
                Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading responses"))
            }
            () = unsent.squeezed(GRACE) => {
                Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading responses and their memory is needed"))
            }
        }
    }
}

/// Reads a piece of a region. If that waits for the disk, it brings `ahead` bytes into the page cache.
async fn load(region: &FileRegion, ahead: usize, is_large: bool) -> io::Result<Bytes> {
    let mut bytes = BytesMut::zeroed(region.len);
    let nowait = ReadWriteFlags::NOWAIT;
    match rustix::io::preadv2(&*region.file, &mut [IoSliceMut::new(&mut bytes)], region.position, nowait) {
        Ok(read) if read == region.len => return Ok(bytes.freeze()),
        // The file system cannot tell. Large regions are assumed to be cached, as for `sendfile`.
        Err(rustix::io::Errno::OPNOTSUPP) if is_large || is_on_tmpfs(&region.file) => return region.read(),
        _ => {}
    }
    let region = region.clone();
    let (device, from) = (device(&region.file), region.position);
    let read = move || {
        let bytes = region.read()?;
        blocking::touch(&region.file, from + region.len as u64, from + ahead as u64).map(|()| bytes)
    };
    blocking::disk_read(device, read).await
}

/// Only files in memory have seals. `fstatfs` could wait for a network file system.
fn is_on_tmpfs(file: &std::fs::File) -> bool {
    rustix::fs::fcntl_get_seals(file).is_ok()
}

/// Brings `from..to` into the page cache, unless probes find it there.
async fn warm(file: &Arc<std::fs::File>, from: u64, to: u64) -> io::Result<()> {
    let mut probes = (from..to).step_by(PROBE).chain(Some(to.saturating_sub(1)));
    if probes.all(|position| cached(file, position)) {
        return Ok(());
    }
    let file = Arc::clone(file);
    blocking::disk_read(device(&file), move || blocking::touch(&file, from, to)).await
}

/// The file's device number, or 0 if that is unknown. `fstat` could wait for a network file system.
fn device(file: &std::fs::File) -> u64 {
    let status = statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::empty());
    status.map_or(0, |status| makedev(status.stx_dev_major, status.stx_dev_minor))
}

/// Whether the byte at `position` can be read without waiting. Assumes so if the file system cannot tell.
fn cached(file: &std::fs::File, position: u64) -> bool {
    let mut byte = [0];
    let read = rustix::io::preadv2(file, &mut [IoSliceMut::new(&mut byte)], position, ReadWriteFlags::NOWAIT);
    !matches!(read, Err(rustix::io::Errno::AGAIN))
}
