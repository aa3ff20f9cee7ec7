//! A simulated client that follows the metadata with a diskless observer, as the operator does.

use ottla_quorum::{
    Correlation, Failure, FetchOutcome, Observer, ObserverError, QuorumRequest, QuorumResponse, ReplicaKey,
};
use ottla_wire::Uuid;

use super::model::{Model, Violation, ensure};

/// The follower's network address, which is above all node IDs.
pub const FOLLOWER: i32 = 100;
const FETCH_TIMEOUT_MS: i64 = 1_500;
const MAX_WAIT_MS: i32 = 500;
/// Backoff after a failed request.
const PAUSE_MS: i64 = 50;

pub struct Follower {
    observer: Observer,
    asked: i32,
    correlation: u64,
    /// When to abandon the pending request and try the next node.
    pub due: i64,
    seen: i64,
    /// The number of responses after which the follower was caught up.
    pub current: u64,
    pub is_current: bool,
}

impl Follower {
    /// Sends its first request at `due`.
    pub fn new(cluster_id: &str, due: i64) -> Self {
        let observer = Observer::new(cluster_id.into(), MAX_WAIT_MS);
        Self { observer, asked: 0, correlation: 0, due, seen: -1, current: 0, is_current: false }
    }

    /// The end offset of the follower's image.
    pub fn end(&self) -> i64 {
        self.seen + 1
    }

    /// Moves on to the next node after a timeout or a backoff.
    pub fn give_up(&mut self, nodes: usize) {
        self.is_current = false;
        self.asked = self.asked % i32::try_from(nodes).expect("few nodes") + 1;
    }

    /// Returns the target node, the correlation ID and the request.
    pub fn ask(&mut self, now: i64) -> (i32, Correlation, QuorumRequest) {
        self.correlation += 1;
        self.due = now + FETCH_TIMEOUT_MS;
        (self.asked, Correlation(self.correlation), self.observer.request())
    }

    /// Handles a response. Returns whether to send the next request immediately.
    pub fn receive(
        &mut self,
        correlation: Correlation,
        response: Result<QuorumResponse, Failure>,
        model: &mut Model,
        now: i64,
    ) -> Result<bool, Violation> {
        if correlation.0 != self.correlation {
            return Ok(false);
        }
        let Ok(response) = response else {
            self.due = now + PAUSE_MS;
            return Ok(false);
        };

        let outcome = match self.observer.receive(response) {
            Err(ObserverError::Refused(_)) => {
                self.due = now + PAUSE_MS;
                return Ok(false);
            }
            outcome => outcome.map_err(|error| format!("the follower cannot follow: {error}"))?,
        };

        self.is_current = outcome == FetchOutcome::Current;
        self.current += u64::from(self.is_current);

        let own = ReplicaKey::new(FOLLOWER, Uuid::ZERO);
        self.seen = model.follow(own, self.observer.image(), self.seen)?;
        let ahead = self.seen + 1 > self.observer.high_watermark();
        ensure(!self.is_current || !ahead, || format!("{} is not committed yet", self.seen))?;

        match &outcome {
            FetchOutcome::Elsewhere(Some((host, _))) => self.asked = super::world::node_of(host),
            FetchOutcome::Elsewhere(None) => self.due = now + PAUSE_MS,
            _ => {}
        }
        Ok(outcome != FetchOutcome::Elsewhere(None))
    }
}
