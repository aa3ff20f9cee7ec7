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
mod frame;
mod limits;
mod listener;
mod log_limit;
mod low_water;
mod memory_limit;
mod read_ahead;
mod service;
mod slots;
mod spool;
mod stream;
mod timed;
mod writer;

use std::time::Duration;

use crate::config::Config;

pub use budget::{MemoryBudget, MemoryPermit};
pub use connection::{HandlerOutcome, QuotaClient, Response};
pub use context::ConnectionContext;
pub use frame::{Frame, FrameError};
pub use limits::{ConnectionLimits, UnknownHost};
pub use listener::{BindError, BoundSocket, Listener};
pub use memory_limit::{default_request_budget, usable_memory_bytes};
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
    /// `socket.request.max.bytes`.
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
            config.settings.is_set("socket.receive.buffer.bytes") || memory_limit::is_memory_low();

        Self {
            max_request_bytes: size(Some(network.max_request_bytes)).unwrap_or(0),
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

    fn idle_timeout(&self, client: &ConnectionContext) -> Duration {
        if client.is_authenticating() { self.max_idle.min(UNAUTHENTICATED_IDLE) } else { self.max_idle }
    }
}
