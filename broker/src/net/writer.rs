//! Writes responses to the socket, using vectored writes for bytes and `sendfile` for log file regions.
//!
//! Small regions, and all regions under TLS, are copied after the header, which saves packets and system
//! calls. Large regions are sent from the page cache in bounded chunks. Uncached data is first read on the
//! blocking pool, so that a slow disk never blocks a network thread.

use std::collections::VecDeque;
use std::io::{self, IoSlice, IoSliceMut};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use ottla_wire::{FileRegion, Part, Parts};
use rustix::fs::{AtFlags, StatxFlags, makedev, statx};
use rustix::io::{Errno, ReadWriteFlags};
use tokio::time::Instant;

use super::budget::MemoryBudget;
use super::stream::Stream;
use crate::blocking;

/// Regions up to this size are copied, in bytes.
const MAX_COPIED_REGION: usize = 16 * 1024;
/// The maximum number of slices per system call.
const MAX_SLICES: usize = 64;
/// The maximum number of bytes per `sendfile`, so that other connections are not starved.
const CHUNK: usize = 512 * 1024;
/// The distance between page cache probes, in bytes. It matches the kernel's usual read-ahead.
const PROBE_STRIDE: usize = 128 * 1024;
/// When unsent responses exceed their limit, clients that have read nothing for this long are disconnected.
const GRACE: Duration = Duration::from_secs(1);
/// A client with at most this many unsent bytes is never disconnected to free memory. The connection itself
/// uses more.
const NEGLIGIBLE_UNSENT_BYTES: usize = 8 * 1024;

/// The write was aborted to free the memory of the client's responses.
#[derive(Debug, thiserror::Error)]
#[error("the client stopped reading responses, and unsent responses exceed half of queued.max.request.bytes")]
pub(super) struct ResponseMemoryFull;

/// Writes whole responses to one socket.
#[derive(Debug)]
pub(super) struct ResponseWriter {
    stall_timeout: Duration,
    budget: MemoryBudget,
    /// The memory of this connection's unsent responses, in bytes.
    unsent_bytes: usize,
    /// How many of the gathered bytes were copied from regions.
    copied: usize,
    gathered: VecDeque<Bytes>,
    gathered_bytes: usize,
}

impl ResponseWriter {
    /// A write fails if the client reads nothing for `stall_timeout`.
    pub(super) fn new(stall_timeout: Duration, budget: MemoryBudget) -> Self {
        Self {
            stall_timeout,
            budget,
            unsent_bytes: 0,
            copied: 0,
            gathered: VecDeque::new(),
            gathered_bytes: 0,
        }
    }

    /// Sends the length and then `parts`, and returns the number of bytes sent. `queued_bytes` is the memory
    /// of the responses that are queued after this one.
    pub(super) async fn write(
        &mut self,
        stream: &mut Stream,
        parts: Parts,
        queued_bytes: usize,
    ) -> io::Result<u64> {
        self.unsent_bytes = parts.in_memory() + queued_bytes;
        let length = i32::try_from(parts.len())
            .map_err(|_| io::Error::other("the response exceeds 2 GiB, the limit of the Kafka protocol"))?;
        let total = 4 + parts.len() as u64;

        self.gather(Bytes::copy_from_slice(&length.to_be_bytes()));
        for part in parts {
            match part {
                Part::Bytes(bytes) => self.gather(bytes),
                Part::Region(region) if region.len <= MAX_COPIED_REGION || stream.is_encrypted() => {
                    self.copy_region(stream, region).await?;
                }
                Part::Region(region) => {
                    self.flush(stream, true).await?;
                    self.send_region(stream, region).await?;
                }
            }
            if self.gathered_bytes >= self.budget.response_chunk_size() || self.gathered.len() >= MAX_SLICES {
                self.flush(stream, false).await?;
            }
        }

        self.flush(stream, false).await?;
        Ok(total)
    }

    fn gather(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.gathered_bytes += bytes.len();
            self.gathered.push_back(bytes);
        }
    }

    /// Copies a region in chunks, and sends all but the last.
    async fn copy_region(&mut self, stream: &mut Stream, mut region: FileRegion) -> io::Result<()> {
        let mut remaining = region.len;
        while remaining > 0 {
            let chunk_remaining = self.budget.response_chunk_size().saturating_sub(self.gathered_bytes);
            if chunk_remaining == 0 {
                self.flush(stream, true).await?;
                continue;
            }

            region.len = remaining.min(chunk_remaining);
            // Count the chunk during the disk read too, or all writers that wait for the disk would choose
            // large chunks.
            let _loading = self.budget.track_unsent(region.len);
            self.gather(load(&region, remaining.min(CHUNK)).await?);
            self.copied += region.len;
            region.position += region.len as u64;
            remaining -= region.len;
        }
        Ok(())
    }

    async fn flush(&mut self, stream: &mut Stream, more: bool) -> io::Result<()> {
        while !self.gathered.is_empty() {
            let slices: Vec<_> =
                self.gathered.iter().take(MAX_SLICES).map(|bytes| IoSlice::new(bytes)).collect();
            let sent = self.await_send(self.copied, stream.send(&slices, more)).await?;
            self.advance(sent);

            // The copied bytes are freed by now, so a paused client holds only their ciphertext.
            if stream.is_encrypted() {
                self.await_send(sent, stream.drain()).await?;
            }
        }

        (self.gathered_bytes, self.copied) = (0, 0);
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
            let sent = match stream.try_send_file(&file, position, step) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let blocked = Instant::now();
                    self.await_send(0, stream.drain()).await?;
                    // The pages may have been evicted while the client paused.
                    if blocked.elapsed() >= GRACE {
                        warm_until = position;
                    }
                    continue;
                }
                sent => sent?,
            };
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

    /// Waits for `send`. Fails if the client reads nothing for `stall_timeout`, or for [`GRACE`] while unsent
    /// responses exceed their limit. The `chunk` in transit is counted, but does not by itself cause a
    /// failure, because [`MemoryBudget::response_chunk_size`] bounds the sum of all chunks.
    async fn await_send<R>(&self, chunk: usize, send: impl Future<Output = io::Result<R>>) -> io::Result<R> {
        let mut send = pin!(send);
        // Most sends complete immediately.
        if let Poll::Ready(sent) = futures::poll!(send.as_mut()) {
            return sent;
        }

        let unsent = self.budget.track_unsent(self.unsent_bytes + chunk);
        tokio::select! {
            biased;
            sent = send => sent,
            () = tokio::time::sleep(self.stall_timeout) => {
                Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading responses"))
            }
            () = unsent.wait_until_over_limit(GRACE), if self.unsent_bytes > NEGLIGIBLE_UNSENT_BYTES => Err(io::Error::other(ResponseMemoryFull)),
        }
    }
}

/// Reads a chunk of a region. On a cache miss, it also prefetches `ahead` bytes into the page cache.
async fn load(region: &FileRegion, ahead: usize) -> io::Result<Bytes> {
    let mut bytes = BytesMut::zeroed(region.len);
    let cached = read_cached(&region.file, &mut bytes, region.position);
    if cached == Ok(region.len) {
        return Ok(bytes.freeze());
    }
    drop(bytes);

    let region = region.clone();
    let device = device(&region.file);
    let from = region.position;
    if cached == Err(Errno::OPNOTSUPP) {
        // The file system does not support `RWF_NOWAIT`, so the page cache cannot be probed.
        return blocking::unprobed_read(device, move || region.read()).await;
    }

    let read = move || {
        let bytes = region.read()?;
        if ahead > region.len {
            blocking::warm_page_cache(&region.file, from + region.len as u64, from + ahead as u64)?;
        }
        Ok(bytes)
    };
    blocking::disk_read(device, read).await
}

/// Reads from the page cache only.
fn read_cached(file: &std::fs::File, bytes: &mut [u8], position: u64) -> Result<usize, Errno> {
    match rustix::io::preadv2(file, &mut [IoSliceMut::new(bytes)], position, ReadWriteFlags::NOWAIT) {
        Err(Errno::OPNOTSUPP) if is_on_tmpfs(file) => rustix::io::pread(file, bytes, position),
        read => read,
    }
}

/// Only in-memory files support `F_GET_SEALS`. `fstatfs` could block on a network file system.
fn is_on_tmpfs(file: &std::fs::File) -> bool {
    rustix::fs::fcntl_get_seals(file).is_ok()
}

/// Brings `from..to` into the page cache, unless probes find it there.
async fn warm(file: &Arc<std::fs::File>, from: u64, to: u64) -> io::Result<()> {
    if is_on_tmpfs(file) {
        return Ok(());
    }

    let mut probes = (from..to).step_by(PROBE_STRIDE).chain(Some(to.saturating_sub(1)));
    let Some(miss) = probes.find_map(|position| read_cached(file, &mut [0], position).err()) else {
        return Ok(());
    };

    let device = device(file);
    let file = Arc::clone(file);
    let read = move || blocking::warm_page_cache(&file, from, to);
    if miss == Errno::OPNOTSUPP {
        blocking::unprobed_read(device, read).await
    } else {
        blocking::disk_read(device, read).await
    }
}

/// The file's device number, or 0 if that is unknown. `fstat` could wait for a network file system.
fn device(file: &std::fs::File) -> u64 {
    let status = statx(file, "", AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC, StatxFlags::empty());
    status.map_or(0, |status| makedev(status.stx_dev_major, status.stx_dev_minor))
}
