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

use super::SocketOptions;
use super::budget::MemoryBudget;
use super::socket_memory::{self, SHORT_WRITE, SendBuffer};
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
    send_buffer: SendBuffer,
    /// Whether the client is another node, which is neither slowed down nor closed to free memory.
    pub(super) is_node: bool,
    /// The memory of this connection's unsent responses, in bytes.
    unsent_bytes: usize,
    /// How many of the gathered bytes were copied from regions.
    copied: usize,
    gathered: VecDeque<Bytes>,
    gathered_bytes: usize,
}

impl ResponseWriter {
    /// A write fails if the client reads nothing for the listener's idle timeout.
    pub(super) fn new(options: &SocketOptions, budget: MemoryBudget) -> Self {
        Self {
            stall_timeout: options.max_idle,
            send_buffer: SendBuffer::new(Arc::clone(budget.sockets()), options.max_unsent_bytes()),
            budget,
            is_node: false,
            unsent_bytes: 0,
            copied: 0,
            gathered: VecDeque::new(),
            gathered_bytes: 0,
        }
    }

    /// Whether written bytes still count as socket memory, until [`Self::measure_socket`] finds them sent.
    pub(super) fn holds_socket_memory(&self) -> bool {
        self.send_buffer.is_charged()
    }

    pub(super) fn measure_socket(&mut self, stream: &Stream) {
        self.send_buffer.measure(stream.socket());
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

        self.send_buffer.update_restriction(stream.socket(), self.is_node);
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
            if self.gathered_bytes >= self.chunk_size() || self.gathered.len() >= MAX_SLICES {
                self.flush(stream, false).await?;
            }
        }

        self.flush(stream, false).await?;
        Ok(total)
    }

    fn chunk_size(&self) -> usize {
        if self.send_buffer.is_restricted() { SHORT_WRITE } else { self.budget.response_chunk_size() }
    }

    /// Returns how many bytes the next write may have. While socket memory is short, it first waits until the
    /// earlier ones are sent.
    async fn wait_for_socket_memory(&mut self, stream: &Stream) -> io::Result<usize> {
        if !self.send_buffer.update_restriction(stream.socket(), self.is_node) {
            return Ok(usize::MAX);
        }

        // Boxed, so that only restricted connections need memory for it.
        Box::pin(self.await_send(self.copied, socket_memory::wait_until_sent(stream.socket()))).await?;
        Ok(SHORT_WRITE)
    }

    /// The first `max_bytes` of the gathered bytes.
    fn slices(&self, max_bytes: usize) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(self.gathered.len().min(MAX_SLICES));
        let mut remaining = max_bytes;
        for bytes in self.gathered.iter().take(MAX_SLICES) {
            let part = bytes.get(..remaining).unwrap_or(bytes);
            slices.push(IoSlice::new(part));
            remaining -= part.len();
            if remaining == 0 {
                break;
            }
        }
        slices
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
            let chunk_remaining = self.chunk_size().saturating_sub(self.gathered_bytes);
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
            let max_bytes = self.wait_for_socket_memory(stream).await?;
            // A restricted write waits for this one to leave, so the kernel must not hold it back.
            let more = more && !self.send_buffer.is_restricted();
            let slices = self.slices(max_bytes);
            let sent = self.await_send(self.copied, stream.send(&slices, more)).await?;
            self.send_buffer.record_write(stream.socket(), sent);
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

    async fn send_region(&mut self, stream: &mut Stream, region: FileRegion) -> io::Result<()> {
        let FileRegion { file, mut position, len } = region;
        let end = position + len as u64;
        let mut warm_until = position;

        while position < end {
            let waiting_since = self.send_buffer.is_restricted().then(Instant::now);
            let max_bytes = self.wait_for_socket_memory(stream).await?;
            if position >= warm_until || waiting_since.is_some_and(may_be_evicted) {
                warm_until = (position + CHUNK as u64).min(end);
                warm(&file, position, warm_until).await?;
            }

            let step = usize::try_from(warm_until - position).unwrap_or(CHUNK).min(max_bytes);
            let sent = match stream.try_send_file(&file, position, step) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let blocked = Instant::now();
                    self.await_send(0, stream.drain()).await?;
                    if may_be_evicted(blocked) {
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

            self.send_buffer.record_write(stream.socket(), sent);
            position += sent as u64;
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Waits for `send`. Fails if the client reads nothing for `stall_timeout`, or for [`GRACE`] while unsent
    /// responses exceed their limit, or at once if they have reached their maximum. The `chunk` in transit is
    /// counted, but does not by itself cause a failure, because
    /// [`MemoryBudget::response_chunk_size`] bounds the sum of all chunks.
    async fn await_send<R>(&self, chunk: usize, send: impl Future<Output = io::Result<R>>) -> io::Result<R> {
        let mut send = pin!(send);
        // Most sends complete immediately.
        if let Poll::Ready(sent) = futures::poll!(send.as_mut()) {
            return sent;
        }

        let unsent = self.budget.track_unsent(self.unsent_bytes + chunk);
        let may_close = self.unsent_bytes > NEGLIGIBLE_UNSENT_BYTES && !self.is_node;
        if may_close && unsent.has_no_room() {
            return Err(io::Error::other(ResponseMemoryFull));
        }

        tokio::select! {
            biased;
            sent = send => sent,
            () = tokio::time::sleep(self.stall_timeout) => {
                Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading responses"))
            }
            () = unsent.wait_until_over_limit(GRACE), if may_close => Err(io::Error::other(ResponseMemoryFull)),
        }
    }
}

/// Whether pages that were cached at that time may have been evicted while the client paused.
fn may_be_evicted(cached_at: Instant) -> bool {
    cached_at.elapsed() >= GRACE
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

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpListener, TcpSocket, TcpStream};
    use tokio::task::JoinHandle;

    use super::*;
    use crate::config::Config;
    use crate::memory::{ListenerMemory, MemoryPlan};

    const SOCKET_MEMORY: usize = 1 << 20;
    const RECORDS: usize = 400_000;

    fn budget(request_bytes: usize) -> MemoryBudget {
        let shares = MemoryPlan::new(256 << 20).listeners(&Config::from_overrides(&[]).unwrap());
        let shares = ListenerMemory { request_bytes, socket_bytes: SOCKET_MEMORY, ..shares };
        MemoryBudget::for_clients(&shares, None)
    }

    fn content() -> Vec<u8> {
        (0..251).cycle().take(RECORDS).collect()
    }

    fn response_from_file() -> Parts {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content()).unwrap();

        let mut encoder = ottla_wire::Encoder::new();
        encoder.region(&FileRegion { file: Arc::new(file), position: 0, len: RECORDS });
        encoder.finish()
    }

    fn response_from_memory() -> Parts {
        Parts::from(Bytes::from(content()))
    }

    /// Sends a response to a client that does not read yet. The task keeps the socket open.
    async fn respond(
        budget: &MemoryBudget,
        response: Parts,
        is_node: bool,
    ) -> (TcpStream, JoinHandle<io::Result<Stream>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(32 * 1024).unwrap();
        let client = client.connect(listener.local_addr().unwrap()).await.unwrap();

        let (socket, _) = listener.accept().await.unwrap();
        socket.set_nodelay(true).unwrap();
        socket_memory::limit_unsent(&socket, socket_memory::MAX_UNSENT);
        let options = SocketOptions::of(&Config::from_overrides(&[]).unwrap());
        let mut writer = ResponseWriter { is_node, ..ResponseWriter::new(&options, budget.clone()) };

        let mut stream = Stream::new(socket);
        let task = tokio::spawn(async move { writer.write(&mut stream, response, 0).await.map(|_| stream) });
        tokio::time::sleep(Duration::from_millis(5)).await;
        (client, task)
    }

    async fn assert_receives_content(client: &mut TcpStream) {
        assert_eq!(client.read_u32().await.unwrap() as usize, RECORDS);
        let mut received = vec![0; RECORDS];
        client.read_exact(&mut received).await.unwrap();
        assert!(received == content());
    }

    #[tokio::test]
    async fn stalled_clients_share_the_socket_memory_and_lose_nothing() {
        for response in [response_from_file, response_from_memory] {
            let budget = budget(1 << 30);
            let mut stalled = Vec::new();
            for _ in 0..20 {
                stalled.push(respond(&budget, response(), false).await);
            }

            // Unrestricted, each would hold more than a tenth.
            let sockets = stalled.iter().map(|(client, _)| client.peer_addr().unwrap().port());
            let queued: usize = sockets.map(queued_bytes).sum();
            assert!((SOCKET_MEMORY / 4..SOCKET_MEMORY).contains(&queued), "{queued}");

            for (mut client, _task) in stalled.into_iter().rev() {
                assert_receives_content(&mut client).await;
            }
        }
    }

    /// The bytes in the send buffers of the sockets with this local port, as the kernel lists them.
    fn queued_bytes(port: u16) -> usize {
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let rows = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
        let of_port = rows.filter(|row| row[1].ends_with(&format!(":{port:04X}")));
        of_port.map(|row| usize::from_str_radix(&row[4][..8], 16).unwrap()).sum()
    }

    #[tokio::test]
    async fn at_the_maximum_of_unsent_responses_a_client_is_closed_at_once_but_not_a_node() {
        let budget = budget(RECORDS);
        let (mut first, _first_task) = respond(&budget, response_from_memory(), true).await;
        let (mut node, _node_task) = respond(&budget, response_from_memory(), true).await;

        let (_client, task) = respond(&budget, response_from_memory(), false).await;
        assert!(task.is_finished());
        assert!(task.await.unwrap().unwrap_err().downcast::<ResponseMemoryFull>().is_ok());

        assert_receives_content(&mut first).await;
        assert_receives_content(&mut node).await;
    }
}
