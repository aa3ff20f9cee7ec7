//! The controller thread, which owns the quorum. It processes a batch of jobs and messages from other nodes,
//! syncs the log once, publishes the image, and then sends the responses and outbound requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use ottla_common::clock;
use ottla_quorum::image::SecurityImage;
use ottla_quorum::{
    CorrelationId, Destination, Inbound, MetadataImage, Now, Outbound, QuorumError, QuorumRequest,
    QuorumResponse, RequestToken,
};
use ottla_wire::Str;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::ControllerError;
use crate::metrics::MetricsRecorder;
use crate::state::{Controller, Job};

/// The maximum number of messages per sync.
const MAX_BATCH: usize = 128;
/// The interval between retention checks, and the longest time that the thread blocks on its queue.
const HOUSEKEEPING_MS: i64 = 10_000;
/// A stall of at least this length is logged.
const STALL_WARNING_MS: i64 = 1000;
/// How long a stopping leader waits for the other voters to acknowledge its resignation.
const RESIGN_TIMEOUT: Duration = Duration::from_millis(500);

/// A message to the thread.
pub(super) enum Message {
    Run(Job),
    /// A quorum request from another node.
    Request(QuorumRequest, oneshot::Sender<QuorumResponse>),
    /// The response to an outbound request, or its failure.
    Response(Inbound),
    /// Closes the log and ends the thread.
    Stop(StopCallback),
}

/// Called with the result when the thread ends.
pub(super) type StopCallback = Box<dyn FnOnce(Result<(), ControllerError>) + Send>;

/// The quorum's leader, as far as this node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's node ID.
    pub id: Option<i32>,
    /// The leader's epoch.
    pub epoch: i32,
    /// The leader's host and port on the first of `controller.listener.names`.
    pub address: Option<(Str, u16)>,
    /// Whether this node is the active controller.
    pub is_active_here: bool,
}

/// Publishes the image, the leader and the metrics.
pub(super) struct Publisher {
    pub(super) current: Arc<ArcSwap<MetadataImage>>,
    pub(super) stale_security: Arc<ArcSwapOption<SecurityImage>>,
    pub(super) changes: watch::Sender<Arc<MetadataImage>>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) metrics: Arc<Mutex<MetricsRecorder>>,
}

impl Publisher {
    fn publish(&self, controller: &Controller) {
        let image = controller.quorum.committed_image();
        if self.current.load().provenance != image.provenance {
            let image = Arc::new(image.clone());
            self.current.store(Arc::clone(&image));
            self.changes.send_replace(image);
        }

        if self.stale_security.load().is_some() && controller.quorum.has_caught_up() {
            self.stale_security.store(None);
        }

        let leadership = Leadership {
            id: controller.quorum.leader_id(),
            epoch: controller.quorum.epoch(),
            address: controller.quorum.leader_address(),
            is_active_here: controller.is_active(),
        };
        self.leadership.send_if_modified(|published| {
            let changed = *published != leadership;
            *published = leadership;
            changed
        });
    }
}

/// The connections to the other quorum nodes. The result of a request arrives as [`Message::Response`].
pub(super) trait NetworkChannel {
    /// Sends a request. The quorum has at most one in flight per node.
    fn send(&mut self, to: Destination, correlation: CorrelationId, request: QuorumRequest);

    /// Records that a request has completed or failed.
    fn request_completed(&mut self);

    /// The number of requests that have not completed yet.
    fn in_flight(&self) -> usize;
}

/// The thread's state.
pub(super) struct ControllerTask<N> {
    pub(super) controller: Controller,
    publisher: Publisher,
    pub(super) network: N,
    callers: HashMap<RequestToken, oneshot::Sender<QuorumResponse>>,
    next_token: u64,
    /// When to check retention again, in monotonic ms.
    next_retention_check_ms: i64,
}

impl<N: NetworkChannel> ControllerTask<N> {
    /// Publishes the first image and sends the first messages.
    pub(super) fn start(controller: Controller, publisher: Publisher, network: N) -> Self {
        let callers = HashMap::new();
        let next_retention_check_ms = clock::monotonic_ms() + HOUSEKEEPING_MS;
        let mut task =
            Self { controller, publisher, network, callers, next_token: 0, next_retention_check_ms };
        task.record_metrics(clock::monotonic_ms());
        task.publish();
        task
    }

    /// Runs until a stop message arrives, all handles are dropped, or the log fails.
    pub(super) fn run(mut self, messages: &Receiver<Message>) {
        loop {
            let timeout = self.receive_timeout();
            let wait_start = clock::monotonic();
            let received = messages.recv_timeout(timeout);

            let timeout = i64::try_from(timeout.as_millis()).unwrap_or(i64::MAX);
            let overrun_ms = clock::monotonic().since(wait_start).saturating_sub(timeout);
            self.record_stall(overrun_ms, "was paused, possibly by CPU starvation");

            let stop_request = match received {
                Ok(first) => self.step(Some(first), messages),
                Err(RecvTimeoutError::Timeout) => self.step(None, messages),
                Err(RecvTimeoutError::Disconnected) => {
                    let no_op: StopCallback = Box::new(|_| ());
                    self.step(None, messages).map(|_| Some(no_op))
                }
            };
            let stop_request = match stop_request {
                Ok(stop_request) => stop_request,
                Err(error) => {
                    tracing::error!(%error, "metadata log failed; stopping the controller");
                    return;
                }
            };

            if let Some(callback) = stop_request {
                callback(self.stop(messages));
                return;
            }
        }
    }

    /// Processes messages, runs due timers, and publishes the results. Returns the callback if a stop was
    /// requested.
    pub(super) fn step(
        &mut self,
        first: Option<Message>,
        messages: &Receiver<Message>,
    ) -> Result<Option<StopCallback>, QuorumError> {
        let start_ms = clock::monotonic_ms();
        let stop_request = first.map_or(Ok(None), |first| self.process_batch(first, messages))?;
        self.timed(|task| task.controller.tick(now()))?;

        self.record_metrics(start_ms);
        self.publish();
        self.timed(Self::run_housekeeping);
        Ok(stop_request)
    }

    fn record_metrics(&self, start_ms: i64) {
        let quorum = &self.controller.quorum;
        let metrics = quorum.metrics();
        self.publisher.metrics.lock().record(metrics, quorum.is_leader(), start_ms, clock::monotonic_ms());
    }

    /// How long to wait for messages.
    fn receive_timeout(&self) -> Duration {
        let due = self.controller.next_deadline().saturating_sub(clock::monotonic_ms());
        Duration::from_millis(due.clamp(0, HOUSEKEEPING_MS).unsigned_abs())
    }

    /// Processes up to `MAX_BATCH` queued messages. Returns the callback if a stop was requested.
    fn process_batch(
        &mut self,
        first: Message,
        messages: &Receiver<Message>,
    ) -> Result<Option<StopCallback>, QuorumError> {
        let mut next = Some(first);
        let mut processed = 0;
        while let Some(message) = next.take() {
            match message {
                Message::Run(job) => self.controller.run(job, now()),
                Message::Request(request, caller) => self.handle_quorum_request(request, caller)?,
                Message::Response(inbound) => {
                    self.network.request_completed();
                    self.timed(|task| task.controller.receive(inbound, now()))?;
                }
                Message::Stop(done) => return Ok(Some(done)),
            }

            processed += 1;
            if processed < MAX_BATCH {
                next = messages.try_recv().ok();
            }
        }
        Ok(None)
    }

    fn handle_quorum_request(
        &mut self,
        request: QuorumRequest,
        caller: oneshot::Sender<QuorumResponse>,
    ) -> Result<(), QuorumError> {
        // Forget callers that are no longer waiting for a response.
        self.callers.retain(|_, caller| !caller.is_closed());

        let token = RequestToken(self.next_token);
        self.next_token += 1;
        self.callers.insert(token, caller);
        self.timed(|task| task.controller.receive(Inbound::Request { token, request }, now()))
    }

    /// Runs work that may block on the disk, and records its duration as a stall so that it does not trigger
    /// quorum timeouts.
    fn timed<R>(&mut self, work: impl FnOnce(&mut Self) -> R) -> R {
        let start = clock::monotonic();
        let result = work(self);
        self.record_stall(
            clock::monotonic().since(start),
            "was blocked by slow disk I/O; check the disk of the metadata log",
        );
        result
    }

    fn record_stall(&mut self, ms: i64, reason: &str) {
        self.controller.record_stall(ms);
        if ms >= STALL_WARNING_MS {
            tracing::warn!(ms, "the controller's thread {reason}");
        }
    }

    /// Publishes the image, then sends all responses and requests. In this order, clients can read their own
    /// writes.
    pub(super) fn publish(&mut self) {
        self.publisher.publish(&self.controller);
        self.controller.complete_pending();

        for outbound in self.controller.take_outbound() {
            match outbound {
                Outbound::Request { to, correlation, request } => self.network.send(to, correlation, request),
                Outbound::Response { token, response } => {
                    if let Some(caller) = self.callers.remove(&token) {
                        // The connection may be gone.
                        let _ = caller.send(response);
                    }
                }
            }
        }
    }

    /// Closes the quorum. A leader first resigns and waits for the other voters to acknowledge that, so that
    /// they can elect a new leader immediately.
    fn stop(mut self, messages: &Receiver<Message>) -> Result<(), ControllerError> {
        let was_leader = self.controller.quorum.is_leader();
        self.controller.resign(now())?;
        self.publish();

        let deadline = Instant::now() + RESIGN_TIMEOUT;
        while was_leader && self.network.in_flight() > 0 {
            let Ok(message) = messages.recv_timeout(deadline.saturating_duration_since(Instant::now()))
            else {
                break;
            };
            // Requests that arrive now fail with `NOT_CONTROLLER`.
            drop(self.process_batch(message, messages)?);
            self.publish();
        }

        self.controller.quorum.close(now().wall)?;
        Ok(())
    }

    /// Writes a snapshot when one is due, and periodically applies retention. Failures are retried later.
    fn run_housekeeping(&mut self) {
        let now = now();
        let quorum = &mut self.controller.quorum;
        match quorum.maybe_snapshot(now) {
            Ok(Some(id)) => {
                tracing::info!(end_offset = id.end_offset, epoch = id.epoch, "metadata snapshot written");
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(%error,
                "failed to write a metadata snapshot; retrying later. Check the disk of the metadata log"),
        }

        if now.monotonic < self.next_retention_check_ms {
            return;
        }
        self.next_retention_check_ms = now.monotonic + HOUSEKEEPING_MS;
        match quorum.apply_retention(now) {
            Ok(0) => {}
            Ok(removed) => tracing::info!(removed, "old metadata snapshots removed"),
            Err(error) => tracing::warn!(%error,
                "failed to delete old metadata snapshots or segments; retrying later. Check the disk of \
                 the metadata log"),
        }
    }
}

/// The current wall-clock and monotonic time.
pub(super) fn now() -> Now {
    Now { wall: clock::now().0, monotonic: clock::monotonic_ms() }
}
