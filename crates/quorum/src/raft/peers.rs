//! Tracks outbound requests: at most one in flight per node, with a timeout and a backoff after failures.

use std::collections::BTreeMap;

use super::message::CorrelationId;

/// The type of a request, which its response must match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    PreVote,
    Vote,
    BeginEpoch,
    EndEpoch,
    Fetch,
    FetchSnapshot,
    UpdateVoter,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct InFlight {
    pub correlation: CorrelationId,
    pub kind: RequestKind,
    /// This node's epoch when it sent the request.
    pub epoch: i32,
    expires: i64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    in_flight: Option<InFlight>,
    not_before: i64,
    failures: u32,
}

/// All nodes to which requests were sent.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    by_id: BTreeMap<i32, Peer>,
    next: u64,
    timeout_ms: i64,
    backoff_ms: i64,
}

/// The backoff doubles with each consecutive timeout or transport failure, at most this many times. Any
/// response resets it, even an error response.
const MAX_BACKOFF_SHIFT: u32 = 4;

impl Peers {
    pub(super) fn new(timeout_ms: i64, backoff_ms: i64) -> Self {
        Self { by_id: BTreeMap::new(), next: 0, timeout_ms, backoff_ms }
    }

    /// Whether a request can be sent to the node now.
    pub(super) fn is_ready(&self, id: i32, now: i64) -> bool {
        self.by_id.get(&id).is_none_or(|peer| peer.in_flight.is_none() && now >= peer.not_before)
    }

    /// Registers an in-flight request and assigns its correlation ID.
    pub(super) fn on_send(&mut self, id: i32, kind: RequestKind, epoch: i32, now: i64) -> CorrelationId {
        self.next += 1;
        let correlation = CorrelationId(self.next);
        let in_flight = InFlight { correlation, kind, epoch, expires: now.saturating_add(self.timeout_ms) };
        self.by_id.entry(id).or_default().in_flight = Some(in_flight);
        correlation
    }

    /// Removes the in-flight request that a response belongs to. Returns `None` for a stale response.
    pub(super) fn on_response(&mut self, id: i32, correlation: CorrelationId) -> Option<InFlight> {
        let peer = self.by_id.get_mut(&id)?;
        let in_flight = peer.in_flight.take_if(|in_flight| in_flight.correlation == correlation)?;
        peer.failures = 0;
        Some(in_flight)
    }

    /// Delays the next request to the node.
    pub(super) fn back_off(&mut self, id: i32, now: i64) {
        let peer = self.by_id.entry(id).or_default();
        let backoff = self.backoff_ms << peer.failures.min(MAX_BACKOFF_SHIFT);
        peer.failures = peer.failures.saturating_add(1);
        peer.not_before = now.saturating_add(backoff);
    }

    /// Removes a failed request and starts a backoff. Returns `None` if the request is no longer in flight.
    pub(super) fn on_failure(&mut self, id: i32, correlation: CorrelationId, now: i64) -> Option<InFlight> {
        let peer = self.by_id.get_mut(&id)?;
        let in_flight = peer.in_flight.take_if(|in_flight| in_flight.correlation == correlation)?;
        self.back_off(id, now);
        Some(in_flight)
    }

    /// Drops the requests that have timed out.
    pub(super) fn expire(&mut self, now: i64) {
        let overdue: Vec<i32> = self
            .by_id
            .iter()
            .filter(|(_, peer)| peer.in_flight.is_some_and(|in_flight| now >= in_flight.expires))
            .map(|(id, _)| *id)
            .collect();

        for id in overdue {
            if let Some(peer) = self.by_id.get_mut(&id) {
                peer.in_flight = None;
            }
            self.back_off(id, now);
        }
    }

    /// The next time at which a request times out or a backoff ends.
    pub(super) fn deadline(&self, now: i64) -> i64 {
        let deadline_of = |peer: &Peer| match peer.in_flight {
            Some(in_flight) => in_flight.expires,
            None if peer.not_before > now => peer.not_before,
            None => i64::MAX,
        };
        self.by_id.values().map(deadline_of).min().unwrap_or(i64::MAX)
    }
}
