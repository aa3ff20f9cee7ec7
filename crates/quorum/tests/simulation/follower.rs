//! Somebody outside who follows the metadata without a log, as the operator does.

use ottla_quorum::{
    Correlation, Failure, FetchOutcome, Observer, ObserverError, QuorumRequest, QuorumResponse, ReplicaKey,
};
use ottla_wire::Uuid;

use super::model::{Model, Violation, ensure};

/// Its address; nodes have lower ones.
pub const FOLLOWER: i32 = 100;
/// An answer that takes longer is not waited for.
const FETCH_TIMEOUT_MS: i64 = 1_500;
const MAX_WAIT_MS: i32 = 500;
/// Pause after a refusal.
const PAUSE_MS: i64 = 50;

pub struct Follower {
    observer: Observer,
    asked: i32,
    correlation: u64,
    /// When it asks somebody else, whatever comes of the last request.
    pub due: i64,
    seen: i64,
    /// Answers after which it had everything.
    pub current: u64,
    pub is_current: bool,
}

impl Follower {
    /// Begins at `due`.
    pub fn new(cluster_id: &str, due: i64) -> Self {
        let observer = Observer::new(cluster_id.into(), MAX_WAIT_MS);
        Self { observer, asked: 0, correlation: 0, due, seen: -1, current: 0, is_current: false }
    }

    /// The offset after what it has.
    pub fn end(&self) -> i64 {
        self.seen + 1
    }

    /// Nobody has answered in time: the next node is asked.
    pub fn give_up(&mut self, nodes: usize) {
        self.is_current = false;
        self.asked = self.asked % i32::try_from(nodes).expect("few nodes") + 1;
    }

    /// The next request, with its number and the node to ask.
    pub fn ask(&mut self, now: i64) -> (i32, Correlation, QuorumRequest) {
        self.correlation += 1;
        self.due = now + FETCH_TIMEOUT_MS;
        (self.asked, Correlation(self.correlation), self.observer.request())
    }

    /// Takes an answer; true if it asks on at once.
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
        let heard = match self.observer.receive(response) {
            Err(ObserverError::Refused(_)) => {
                self.due = now + PAUSE_MS;
                return Ok(false);
            }
            heard => heard.map_err(|error| format!("the follower cannot follow: {error}"))?,
        };
        self.is_current = heard == FetchOutcome::Current;
        self.current += u64::from(self.is_current);
        let own = ReplicaKey::new(FOLLOWER, Uuid::ZERO);
        self.seen = model.follow(own, self.observer.image(), self.seen)?;
        let ahead = self.seen + 1 > self.observer.high_watermark();
        ensure(!self.is_current || !ahead, || format!("{} is not committed yet", self.seen))?;
        match &heard {
            FetchOutcome::Elsewhere(Some((host, _))) => self.asked = super::world::node_of(host),
            FetchOutcome::Elsewhere(None) => self.due = now + PAUSE_MS,
            _ => {}
        }
        Ok(heard != FetchOutcome::Elsewhere(None))
    }
}
