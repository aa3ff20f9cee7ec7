//! Counts the bytes in the kernel's socket buffers, which a cgroup charges to the same limit as the heap.
//!
//! Once responses fill half of the limit, they enter the sockets only as fast as they leave ([`SendBuffer`]).
//! Requests cannot be slowed in that way, because an advertised TCP window stays open. So above the limit, a
//! connection whose requests the broker cannot read yet is closed ([`SocketMemory::watch_unread`]).

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{getsockopt, setsockopt};
use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tracing::warn;

use super::log_limit::LogRateLimiter;

/// The limit on unsent bytes in a send buffer, excluding bytes in flight. Without it, a client that does not
/// read would use megabytes.
pub(super) const MAX_UNSENT: usize = 128 * 1024;
/// The size of a write, and the limit on unsent bytes, while memory is short.
pub(super) const SHORT_WRITE: usize = 4 * 1024;
/// A connection with at most this many unread bytes is never closed to free memory.
const NEGLIGIBLE_UNREAD_BYTES: usize = 16 * 1024;
/// The time until a receive buffer is first measured. Most waits are shorter.
const FIRST_MEASUREMENT: Duration = Duration::from_millis(20);
const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(100);

sockopt_impl!(UnsentLowWater, SetOnly, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, usize);
sockopt_impl!(MemoryInfo, GetOnly, libc::SOL_SOCKET, libc::SO_MEMINFO, [u32; 6]);

/// A connection was closed to free its receive buffer.
#[derive(Debug, thiserror::Error)]
#[error(
    "requests arrive faster than this broker handles them, and the memory for socket buffers is full. \
     Check for a slow disk or for producers above their quota, or raise the memory limit"
)]
pub struct SocketMemoryFull;

/// The memory in the socket buffers of a service's connections.
#[derive(Debug)]
pub(super) struct SocketMemory {
    /// In send buffers.
    queued: Arc<AtomicUsize>,
    /// In the receive buffers that are not being read.
    unread: Arc<AtomicUsize>,
    limit: usize,
    warning: LogRateLimiter,
}

impl SocketMemory {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            queued: Arc::default(),
            unread: Arc::default(),
            limit,
            warning: LogRateLimiter::default(),
        })
    }

    fn used(&self) -> usize {
        self.queued.load(Ordering::Relaxed) + self.unread.load(Ordering::Relaxed)
    }

    /// Unread requests do not count, because slower responses would not free them.
    fn is_short(&self) -> bool {
        self.queued.load(Ordering::Relaxed) > self.limit / 2
    }

    /// Counts the receive buffer of a socket that is not being read. Returns if it must be closed.
    pub(super) async fn watch_unread(&self, socket: &TcpStream) -> SocketMemoryFull {
        tokio::time::sleep(FIRST_MEASUREMENT).await;

        let mut charge = Charge { total: Arc::clone(&self.unread), bytes: 0 };
        loop {
            charge.set(KernelBuffers::of(socket).received);
            if charge.bytes > NEGLIGIBLE_UNREAD_BYTES && self.used() > self.limit {
                return SocketMemoryFull;
            }
            tokio::time::sleep(MEASUREMENT_INTERVAL).await;
        }
    }
}

/// One buffer's part of a total, until it is dropped.
#[derive(Debug)]
struct Charge {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Charge {
    fn set(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.total.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        } else if bytes < self.bytes {
            self.total.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The memory of a socket's buffers in bytes, with the kernel's overhead.
struct KernelBuffers {
    received: usize,
    /// Unsent or unacknowledged.
    queued: usize,
}

impl KernelBuffers {
    /// Zero in a sandboxed kernel that lacks the option, and that keeps its buffers outside the cgroup.
    fn of(socket: &TcpStream) -> Self {
        let [received, .., queued] = getsockopt(socket, MemoryInfo).unwrap_or_default();
        Self { received: received as usize, queued: queued as usize }
    }
}

/// Sets the limit on a socket's unsent bytes. Sandboxed kernels may lack the option.
pub(super) fn limit_unsent(socket: &TcpStream, bytes: usize) {
    let _ = setsockopt(socket, UnsentLowWater, &bytes);
}

/// Tracks one connection's send buffer. Written bytes count until a measurement shows that they have left.
#[derive(Debug)]
pub(super) struct SendBuffer {
    memory: Arc<SocketMemory>,
    charge: Charge,
    measured: usize,
    written_since: usize,
    is_restricted: bool,
    /// The limit on unsent bytes while memory is not short. 0 is the kernel's default.
    usual_unsent: usize,
}

impl SendBuffer {
    pub(super) fn new(memory: Arc<SocketMemory>, usual_unsent: usize) -> Self {
        let charge = Charge { total: Arc::clone(&memory.queued), bytes: 0 };
        Self { memory, charge, measured: 0, written_since: 0, is_restricted: false, usual_unsent }
    }

    /// Whether the last [`Self::update_restriction`] restricted the writes.
    pub(super) fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    /// Whether the buffer counts toward the total, so that it must be measured again.
    pub(super) fn is_charged(&self) -> bool {
        self.charge.bytes > 0
    }

    /// Decides whether the next write must wait for [`wait_until_sent`], and be at most [`SHORT_WRITE`].
    pub(super) fn update_restriction(&mut self, socket: &TcpStream, is_exempt: bool) -> bool {
        if self.memory.is_short() {
            self.measure(socket);
        }

        let is_restricted = !is_exempt && self.memory.is_short();
        if is_restricted && !self.is_restricted {
            self.restrict(socket);
        } else if !is_restricted && self.is_restricted {
            limit_unsent(socket, self.usual_unsent);
        }
        self.is_restricted = is_restricted;
        is_restricted
    }

    fn restrict(&self, socket: &TcpStream) {
        limit_unsent(socket, SHORT_WRITE);
        // This sends what `MSG_MORE` held back, which the next write would otherwise wait for.
        let _ = socket.set_nodelay(true);

        let memory = &self.memory;
        if memory.warning.allows() {
            warn!(
                used = memory.used(),
                limit = memory.limit,
                "slowing down responses because socket buffers are filling their memory. \
                If this persists, look for clients that stopped reading, or raise the memory limit"
            );
        }
    }

    pub(super) fn record_write(&mut self, socket: &TcpStream, bytes: usize) {
        self.written_since += bytes;
        if self.written_since > MAX_UNSENT {
            self.measure(socket);
        } else if self.measured + self.written_since > SHORT_WRITE {
            // Small responses stay off the shared counter.
            self.charge.set(self.measured + self.written_since);
        }
    }

    pub(super) fn measure(&mut self, socket: &TcpStream) {
        self.measured = KernelBuffers::of(socket).queued;
        self.written_since = 0;
        self.charge.set(self.measured);
    }
}

/// Waits until the socket's unsent bytes are below their limit. A write alone does not check that limit while
/// it can extend the last packet, which grows to 64 KiB.
pub(super) async fn wait_until_sent(socket: &TcpStream) -> io::Result<()> {
    let check = || match poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLOUT)], PollTimeout::ZERO)? {
        0 => Err(io::ErrorKind::WouldBlock.into()),
        _ => Ok(()),
    };
    socket.async_io(Interest::WRITABLE, check).await
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    const SENT: usize = 40_000;

    /// A client that has sent [`SENT`] bytes, and the server's socket.
    async fn unread_socket() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        client.write_all(&[0; SENT]).await.unwrap();
        server.readable().await.unwrap();
        (client, server)
    }

    #[tokio::test]
    async fn only_the_unread_socket_that_exceeds_the_limit_is_closed() {
        let memory = SocketMemory::new(2 * SENT - 1);
        let (_first_client, first) = unread_socket().await;
        let (_second_client, second) = unread_socket().await;

        let mut waiting = Box::pin(memory.watch_unread(&first));
        timeout(Duration::from_secs(1), waiting.as_mut()).await.unwrap_err();
        assert!(memory.used() >= SENT, "{}", memory.used());
        assert!(!memory.is_short(), "responses are not slowed down");

        timeout(Duration::from_secs(30), memory.watch_unread(&second)).await.unwrap();
        timeout(3 * MEASUREMENT_INTERVAL, waiting.as_mut()).await.unwrap_err();

        drop(waiting);
        assert_eq!(memory.used(), 0);
    }
}
