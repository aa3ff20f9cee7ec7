//! One connection: it reads requests, and sends the responses in the same order.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ottla_security::{Authentication, RevocationWatch};
use ottla_wire::{Parts, Str};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::frame::{Frame, FrameError, FrameReader};
use super::slots::ConnectionSlot;
use super::stream::Stream;
use super::timed::timed;
use super::writer::{ResponseMemoryFull, ResponseWriter};
use super::{ConnectionContext, HandlerFuture, Service, SocketOptions};
use crate::request::FatalRequestError;
use crate::telemetry::RequestTiming;

/// The maximum number of queued responses per connection. At the limit, no more requests are read. A
/// librdkafka producer with six partitions sends a thousand requests a second, and each may wait 100 ms for a
/// slow disk.
pub(crate) const MAX_PIPELINED: usize = 128;
/// The memory limit for queued responses. The last one may exceed it.
const MAX_QUEUED_BYTES: usize = 256 * 1024;
/// How often a send buffer is measured while it counts as socket memory.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(2);

/// The outcome of handling a request.
pub enum HandlerOutcome {
    /// The response is ready.
    Now(Response),
    /// The response is delayed until replication completes or times out. Later requests are handled
    /// meanwhile.
    Later {
        /// The pending response. It does not retain the request's bytes.
        response: BoxFuture<'static, Result<Response, FatalRequestError>>,
        /// The memory that the future retains, in bytes.
        memory: usize,
    },
    /// No response (produce with acks=0).
    Nothing,
}

/// An encoded response, with the metrics and connection changes to apply when it is sent.
#[derive(Debug)]
pub struct Response {
    /// Header and body.
    pub parts: Parts,
    /// The request's API and arrival time.
    pub timing: RequestTiming,
    /// The client whose request quota is charged for the send time, if any.
    pub quota_client: Option<QuotaClient>,
    /// If set, the connection is closed for this reason after the response is sent.
    pub close_reason: Option<FatalRequestError>,
    /// The connection's new SASL state, or `None` if it is unchanged.
    pub authentication: Option<Box<Authentication>>,
}

impl Response {
    /// Creates a response that leaves the connection's state unchanged.
    pub fn new(parts: Parts, timing: RequestTiming) -> Self {
        Self { parts, timing, quota_client: None, close_reason: None, authentication: None }
    }
}

/// Identifies a client for quota purposes.
#[derive(Debug)]
pub struct QuotaClient {
    /// Name of the principal.
    pub user: Str,
    /// The client ID.
    pub client: Str,
}

/// The reason why this node closes a connection.
#[derive(Debug, thiserror::Error)]
enum CloseReason {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Rejected(#[from] FatalRequestError),
    #[error("write: {0}")]
    Write(std::io::Error),
    #[error("idle")]
    Idle,
    #[error("the certificate of {0} is revoked")]
    Revoked(String),
}

pub(super) struct Connection<S> {
    stream: Stream,
    peer: ConnectionContext,
    slot: ConnectionSlot,
    service: Arc<S>,
    reader: FrameReader,
    writer: ResponseWriter,
    options: SocketOptions,
    handler: Option<HandlerFuture>,
    responses: ResponseQueue,
    last_use: Instant,
    /// Whether the last request was a produce request. Only producers fill their receive buffers.
    is_producing: bool,
}

/// Responses that are waiting to be sent, in request order.
#[derive(Default)]
struct ResponseQueue {
    queue: VecDeque<(HandlerOutcome, usize)>,
    /// Their total memory, in bytes.
    memory: usize,
}

impl ResponseQueue {
    fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    fn has_capacity(&self) -> bool {
        self.queue.len() < MAX_PIPELINED && self.memory < MAX_QUEUED_BYTES
    }

    fn push(&mut self, outcome: HandlerOutcome) {
        let memory = match &outcome {
            HandlerOutcome::Now(response) => response.parts.in_memory(),
            HandlerOutcome::Later { memory, .. } => *memory,
            HandlerOutcome::Nothing => 0,
        };
        self.memory += memory;
        self.queue.push_back((outcome, memory));
    }

    fn pop(&mut self) -> Option<HandlerOutcome> {
        let (outcome, memory) = self.queue.pop_front()?;
        self.memory -= memory;
        Some(outcome)
    }

    /// Waits for the first response. Cancel safe: the response leaves the queue only when it is ready.
    async fn next(&mut self) -> Result<Option<Response>, FatalRequestError> {
        if let Some((HandlerOutcome::Later { response, .. }, _)) = self.queue.front_mut() {
            let response = response.await?;
            self.pop();
            return Ok(Some(response));
        }

        match self.pop() {
            Some(HandlerOutcome::Now(response)) => Ok(Some(response)),
            _ => Ok(None),
        }
    }
}

impl<S: Service> Connection<S> {
    pub(super) fn new(
        stream: Stream,
        peer: ConnectionContext,
        slot: ConnectionSlot,
        service: Arc<S>,
        options: SocketOptions,
    ) -> Self {
        let budget = service.resources().memory.clone();
        let reader = FrameReader::new(options.max_request_size(&peer), budget.clone());
        Self {
            stream,
            peer,
            slot,
            service,
            reader,
            writer: ResponseWriter::new(&options, budget),
            options,
            handler: None,
            responses: ResponseQueue::default(),
            last_use: Instant::now(),
            is_producing: false,
        }
    }

    /// Serves requests until the client disconnects or violates the protocol, or the service stops. In-flight
    /// requests complete first, unless the client's certificate is revoked.
    pub(super) async fn serve(mut self) {
        let client = self.peer.address;
        let revocation = self.peer.revocation.take();
        let result = tokio::select! {
            biased;
            subject = revoked(revocation) => Err(CloseReason::Revoked(subject)),
            result = self.run() => result,
        };

        match result {
            Ok(()) => debug!(%client, "connection closed"),
            Err(CloseReason::Idle) => debug!(%client, "idle connection closed"),
            Err(CloseReason::Write(error)) => match error.downcast::<ResponseMemoryFull>() {
                Ok(reason) => warn!(%client, listener = %self.peer.listener, %reason,
                    "closing the client's connection"),
                Err(error) => debug!(%client, %error, "connection lost"),
            },
            Err(CloseReason::Frame(FrameError::SocketMemory(reason))) => {
                warn!(%client, listener = %self.peer.listener, %reason, "closing the client's connection");
            }
            Err(CloseReason::Frame(FrameError::Io(error))) => debug!(%client, %error, "connection lost"),
            Err(reason) => info!(%client, listener = %self.peer.listener, %reason,
                "closing the client's connection"),
        }

        // Signal the disconnect only while this node is running. During its own shutdown, a controller must
        // not conclude that the broker at the other end has failed.
        if !self.service.resources().stopping.is_cancelled() {
            self.peer.connection_state.end();
        }
    }

    async fn run(&mut self) -> Result<(), CloseReason> {
        // Checking a token acquires its lock, so each connection has its own.
        let stopping = self.service.resources().stopping.child_token();
        let mut stopped = pin!(stopping.cancelled());
        let mut check = pin!(tokio::time::sleep(self.options.idle_timeout(&self.peer)));

        loop {
            let is_drained = self.handler.is_none() && self.responses.is_empty();
            let muted = self.peer.mute.until();
            let may_read = self.handler.is_none()
                && muted.is_none()
                && self.responses.has_capacity()
                && !stopping.is_cancelled();
            self.slot.set_busy(!is_drained || muted.is_some());

            tokio::select! {
                biased;
                response = self.responses.next(), if !self.responses.is_empty() => {
                    self.send(response?).await?;
                    let next_check = self.next_check(self.last_use);
                    if next_check < check.deadline() {
                        check.as_mut().reset(next_check);
                    }
                }
                outcome = run_handler(&mut self.handler), if self.handler.is_some() => {
                    self.handler = None;
                    self.responses.push(outcome?);
                }
                () = &mut stopped, if is_drained => return Ok(()),
                () = wait_until_unmuted(muted), if muted.is_some() => {}
                frame = read_if(may_read, &mut self.reader, &mut self.stream), if may_read || self.is_producing => {
                    match frame? {
                        None => return Ok(()),
                        Some(frame) => self.start(frame)?,
                    }
                }
                () = &mut check => {
                    let now = Instant::now();
                    if is_drained && self.idle_deadline() <= now {
                        return Err(CloseReason::Idle);
                    }
                    self.writer.measure_socket(&self.stream);
                    check.as_mut().reset(self.next_check(now).max(now + Duration::from_millis(100)));
                }
            }
        }
    }

    fn idle_deadline(&self) -> Instant {
        self.last_use + self.options.idle_timeout(&self.peer)
    }

    /// When to check next whether the connection is idle, and to measure its send buffer.
    fn next_check(&self, now: Instant) -> Instant {
        if self.writer.holds_socket_memory() {
            self.idle_deadline().min(now + MEASUREMENT_INTERVAL)
        } else {
            self.idle_deadline()
        }
    }

    fn start(&mut self, frame: Frame) -> Result<(), CloseReason> {
        self.last_use = Instant::now();
        self.slot.touch(self.last_use);
        self.is_producing = frame.is_produce();
        self.handler = Some(self.service.start(&mut self.peer, frame)?);
        self.reader.set_max_length(self.options.max_request_size(&self.peer));
        Ok(())
    }

    /// Writes a response. The current handler keeps running meanwhile, so that a slow reader cannot make its
    /// next request hold locks.
    async fn send(&mut self, response: Option<Response>) -> Result<(), CloseReason> {
        let Some(Response { parts, timing, quota_client, close_reason, authentication }) = response else {
            return Ok(());
        };

        if let Some(authentication) = authentication {
            self.peer.restore_authentication(*authentication);
            self.reader.set_max_length(self.options.max_request_size(&self.peer));
        }

        let is_node = self.peer.connection_state.is_node();
        self.reader.is_node = is_node;
        self.writer.is_node = is_node;

        let Self { writer, stream, handler, responses, .. } = self;
        let write = pin!(writer.write(stream, parts, responses.memory));
        let mut write = pin!(timed(write));
        let spent = loop {
            tokio::select! {
                biased;
                (sent, spent) = &mut write => {
                    sent.map_err(CloseReason::Write)?;
                    break spent;
                }
                outcome = run_handler(handler), if handler.is_some() => {
                    *handler = None;
                    responses.push(outcome?);
                }
            }
        };

        self.last_use = Instant::now();
        self.slot.touch(self.last_use);
        if let Some(QuotaClient { user, client }) = quota_client {
            // The client is throttled from its next request on.
            self.service.resources().quotas.record_time(&user, &client, spent, self.last_use.into_std());
        }
        self.service.resources().metrics.requests.record(&timing);
        close_reason.map_or(Ok(()), |reason| Err(CloseReason::Rejected(reason)))
    }
}

/// Reads the next request if the connection `may_read`, and otherwise watches the memory of the unread ones.
async fn read_if(
    may_read: bool,
    reader: &mut FrameReader,
    stream: &mut Stream,
) -> Result<Option<Frame>, FrameError> {
    if may_read { reader.next(stream).await } else { Err(reader.leave_unread(stream).await.into()) }
}

async fn revoked(watch: Option<RevocationWatch>) -> String {
    match watch {
        // Boxed, so that a connection without a certificate does not carry its memory.
        Some(watch) => Box::pin(watch.wait_until_revoked()).await,
        None => std::future::pending().await,
    }
}

async fn wait_until_unmuted(muted: Option<Instant>) {
    match muted {
        Some(until) => tokio::time::sleep_until(until).await,
        None => std::future::pending().await,
    }
}

async fn run_handler(handler: &mut Option<HandlerFuture>) -> Result<HandlerOutcome, FatalRequestError> {
    match handler {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
