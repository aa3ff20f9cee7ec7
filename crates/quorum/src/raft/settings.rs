//! The settings of the Raft state machine.

use ottla_wire::Str;

use crate::voters::Voter;

/// Timeouts in ms. The defaults are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// `controller.quorum.election.timeout.ms`. Each actual timeout is randomized between one and two times
    /// this value.
    pub election_ms: i64,
    /// `controller.quorum.fetch.timeout.ms`: a follower considers the leader dead after this long without a
    /// successful fetch. A leader resigns if a majority has not fetched for 1.5 times as long.
    pub fetch_ms: i64,
    /// `controller.quorum.election.backoff.max.ms`: maximum backoff after a lost election.
    pub election_backoff_max_ms: i64,
    /// `controller.quorum.request.timeout.ms`: maximum wait for a response.
    pub request_ms: i64,
    /// `controller.quorum.retry.backoff.ms`: backoff after a failed request. It doubles with each failure, up
    /// to a factor of 16.
    pub retry_backoff_ms: i64,
    /// The `max_wait_ms` of a follower's fetch requests.
    pub fetch_wait_ms: i32,
    /// After a disconnect, a follower considers the leader dead unless it responds within this time. Kafka
    /// only has the fetch timeout. The shorter one is safe because an election requires a successful
    /// pre-vote.
    pub disconnected_ms: i64,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            election_ms: 1000,
            fetch_ms: 2000,
            election_backoff_max_ms: 1000,
            request_ms: 2000,
            retry_backoff_ms: 20,
            fetch_wait_ms: 500,
            disconnected_ms: 100,
        }
    }
}

/// A node's identity and Raft settings.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// This node as a voter.
    pub local: Voter,
    /// Name of the controller listener.
    pub listener: Str,
    /// Hosts and ports for leader discovery.
    pub bootstrap_servers: Vec<(Str, u16)>,
    /// Election and request timeouts.
    pub timeouts: Timeouts,
    /// Seed for randomized timeouts. It should differ between nodes.
    pub seed: u64,
}
