//! A simulated client that follows the metadata with a diskless observer, as the operator does.

use ottla_quorum::{
    CorrelationId, FetchOutcome, Observer, ObserverError, QuorumRequest, QuorumResponse, ReplicaKey,
    RequestFailure,
};
use ottla_wire::Uuid;

use super::model::{Model, Violation, ensure};

/// The follower's network address, which is above all node IDs.
pub const FOLLOWER: i32 = 100;
const FETCH_TIMEOUT_MS: i64 = 1_500;
const MAX_WAIT_MS: i32 = 500;
/// Backoff after a failed request.
const BACKOFF_MS: i64 = 50;

pub struct Follower {
    observer: Observer,
    target: i32,
    correlation: u64,
    /// When to abandon the pending request and try the next node.
    pub due: i64,
    last_offset: i64,
    /// The number of responses after which the follower was caught up.
    pub times_caught_up: u64,
    pub is_caught_up: bool,
}

impl Follower {
    /// Sends its first request at `due`.
    pub fn new(cluster_id: &str, due: i64) -> Self {
        let observer = Observer::new(cluster_id.into(), MAX_WAIT_MS);
        Self {
            observer,
            target: 0,
            correlation: 0,
            due,
            last_offset: -1,
            times_caught_up: 0,
            is_caught_up: false,
        }
    }

    /// The end offset of the follower's image.
    pub fn end(&self) -> i64 {
        self.last_offset + 1
    }

    /// Moves on to the next node after a timeout or a backoff.
    pub fn try_next_node(&mut self, nodes: usize) {
        self.is_caught_up = false;
        self.target = self.target % i32::try_from(nodes).expect("few nodes") + 1;
    }

    /// Returns the target node, the correlation ID and the request.
    pub fn next_request(&mut self, now: i64) -> (i32, CorrelationId, QuorumRequest) {
        self.correlation += 1;
        self.due = now + FETCH_TIMEOUT_MS;
        (self.target, CorrelationId(self.correlation), self.observer.request())
    }

    /// Handles a response. Returns whether to send the next request immediately.
    pub fn receive(
        &mut self,
        correlation: CorrelationId,
        response: Result<QuorumResponse, RequestFailure>,
        model: &mut Model,
        now: i64,
    ) -> Result<bool, Violation> {
        if correlation.0 != self.correlation {
            return Ok(false);
        }
        let Ok(response) = response else {
            self.due = now + BACKOFF_MS;
            return Ok(false);
        };

        let outcome = match self.observer.receive(response) {
            Err(ObserverError::Rejected(_)) => {
                self.due = now + BACKOFF_MS;
                return Ok(false);
            }
            outcome => outcome.map_err(|error| format!("the follower cannot follow: {error}"))?,
        };

        self.is_caught_up = outcome == FetchOutcome::CaughtUp;
        self.times_caught_up += u64::from(self.is_caught_up);

        let replica = ReplicaKey::new(FOLLOWER, Uuid::ZERO);
        self.last_offset = model.check_committed(replica, self.observer.image(), self.last_offset)?;
        let is_ahead = self.last_offset + 1 > self.observer.high_watermark();
        ensure(!self.is_caught_up || !is_ahead, || format!("{} is not committed yet", self.last_offset))?;

        match &outcome {
            FetchOutcome::NotLeader(Some((host, _))) => self.target = super::world::node_of(host),
            FetchOutcome::NotLeader(None) => self.due = now + BACKOFF_MS,
            _ => {}
        }
        Ok(outcome != FetchOutcome::NotLeader(None))
    }
}
