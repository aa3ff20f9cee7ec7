//! Sockets: listeners, frames, ordered responses, memory budget.
//!
//! Each connection has one task. It handles requests sequentially, so that appends keep their order, and
//! sends the responses in request order. While a response waits for replication, later requests are handled.
//! If a client does not read its responses, the task stops reading its requests once
//! `connection::MAX_PIPELINED` responses are queued.

mod budget;
mod connection;
mod context;
mod encryption;
mod fetch_memory;
mod frame;
mod limits;
mod listener;
mod log_limit;
mod low_water;
mod read_ahead;
mod service;
mod slots;
mod socket_memory;
mod spool;
mod stream;
mod timed;
mod writer;

use std::time::Duration;

use crate::config::Config;
use crate::memory;

pub use budget::{MemoryBudget, MemoryPermit};
pub use connection::{HandlerOutcome, QuotaClient, Response};
pub use context::ConnectionContext;
pub use fetch_memory::FetchMemory;
pub use frame::{Frame, FrameError};
pub use limits::{ConnectionLimits, UnknownHost};
pub use listener::{BindError, BoundSocket, Listener};
pub use service::{HandlerFuture, Service, ServiceResources};
pub use slots::ConnectionSlots;
pub use spool::SpoolDirectories;
pub use timed::timed;

/// The idle timeout for a client that has not authenticated yet.
const UNAUTHENTICATED_IDLE: Duration = Duration::from_secs(30);

/// Kafka's default of 50 overflows when many clients connect at once, and each dropped one waits a second.
const DEFAULT_BACKLOG: u32 = 4096;

/// The socket and frame limits of a listener. Sizes are in bytes.
#[derive(Debug, Clone)]
pub struct SocketOptions {
    /// `socket.request.max.bytes`, or the memory for requests if that is less.
    pub max_request_bytes: usize,
    /// `sasl.server.max.receive.size`, for clients that have not authenticated yet.
    pub max_unauthenticated_bytes: usize,
    /// `socket.send.buffer.bytes`; `None` lets the OS choose.
    pub send_buffer_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`; `None` lets the OS choose.
    pub receive_buffer_bytes: Option<usize>,
    /// `socket.listen.backlog.size`.
    pub backlog: u32,
    /// `connections.max.idle.ms`. Also the timeout for a write that makes no progress.
    pub max_idle: Duration,
}

impl SocketOptions {
    /// The configured options of a listener.
    pub fn of(config: &Config) -> Self {
        let network = &config.network;
        let size = |bytes: Option<i32>| bytes.and_then(|bytes| usize::try_from(bytes).ok());
        // Kafka's default of 100 KiB would limit a connection to about that much per round trip.
        let has_fixed_send_buffer = config.settings.is_set("socket.send.buffer.bytes");
        let has_fixed_receive_buffer =
            config.settings.is_set("socket.receive.buffer.bytes") || is_memory_low();
        let request_memory = memory::plan().listeners(config).request_bytes;

        Self {
            max_request_bytes: size(Some(network.max_request_bytes)).unwrap_or(0).min(request_memory),
            max_unauthenticated_bytes: config.sasl.max_receive_bytes,
            send_buffer_bytes: size(network.send_buffer_bytes).filter(|_| has_fixed_send_buffer),
            receive_buffer_bytes: size(network.receive_buffer_bytes).filter(|_| has_fixed_receive_buffer),
            backlog: u32::try_from(network.backlog)
                .ok()
                .filter(|_| config.settings.is_set("socket.listen.backlog.size"))
                .unwrap_or(DEFAULT_BACKLOG),
            max_idle: network.max_idle.unwrap_or(Duration::from_secs(365 * 24 * 3600)),
        }
    }

    /// The current request size limit for the client, in bytes.
    fn max_request_size(&self, client: &ConnectionContext) -> usize {
        let limit = if client.is_authenticating() { self.max_unauthenticated_bytes } else { usize::MAX };
        self.max_request_bytes.min(limit)
    }

    /// The limit on a socket's unsent bytes. With a configured send buffer it is 0, the kernel's default.
    fn max_unsent_bytes(&self) -> usize {
        if self.send_buffer_bytes.is_some() { 0 } else { socket_memory::MAX_UNSENT }
    }

    fn idle_timeout(&self, client: &ConnectionContext) -> Duration {
        if client.is_authenticating() { self.max_idle.min(UNAUTHENTICATED_IDLE) } else { self.max_idle }
    }
}

/// Whether the memory limit is too low for autotuned receive buffers, each of which can grow to megabytes.
fn is_memory_low() -> bool {
    memory::cgroup_limit_bytes().is_some_and(|limit| limit < 2 << 30)
}
