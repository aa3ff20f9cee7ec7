//! The state and counters behind Kafka's `raft-metrics` (KIP-595) and `UncleanLeaderElectionsPerSec`.

use super::Quorum;
use crate::raft::Role;

/// A node's state in the quorum, and its totals since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct QuorumMetrics {
    /// Kafka's name for the node's role, such as `leader` or `observer`.
    pub state: &'static str,
    /// The node that this node voted for in the current epoch.
    pub voted_for: Option<i32>,
    /// The high watermark, or -1 if it is unknown.
    pub high_watermark: i64,
    /// The log end offset.
    pub log_end_offset: i64,
    /// Records appended as the leader.
    pub appended_records: i64,
    /// Records fetched from the leader.
    pub fetched_records: i64,
    /// Unclean elections of partition leaders that were committed since this node caught up.
    pub unclean_elections: u64,
}

#[derive(Debug, Default)]
pub(super) struct QuorumCounters {
    pub(super) appended_records: i64,
    pub(super) fetched_records: i64,
    unclean_elections: u64,
    /// The committed replay's count at the last check. `None` until the node has caught up.
    replayed_elections: Option<u64>,
}

impl Quorum {
    /// Returns the current values of the metrics.
    pub fn metrics(&self) -> QuorumMetrics {
        QuorumMetrics {
            state: self.state_name(),
            voted_for: self.raft.voted_for().map(|key| key.id),
            high_watermark: self.high_watermark(),
            log_end_offset: self.next_offset(),
            appended_records: self.counters.appended_records,
            fetched_records: self.counters.fetched_records,
            unclean_elections: self.counters.unclean_elections,
        }
    }

    /// Skips the history that a starting node replays, so that a restart does not repeat an alert.
    pub(super) fn count_unclean_elections(&mut self) {
        if self.counters.replayed_elections.is_none() && !self.has_caught_up() {
            return;
        }

        let replayed = self.committed.unclean_elections();
        let previous = self.counters.replayed_elections.replace(replayed).unwrap_or(replayed);
        // A fetched snapshot resets the replay's count.
        self.counters.unclean_elections += replayed.saturating_sub(previous);
    }

    fn state_name(&self) -> &'static str {
        let has_voted = self.raft.voted_for().is_some();
        match self.raft.role() {
            Role::Leader(_) => "leader",
            Role::Candidate(_) => "candidate",
            Role::Follower(_) if self.raft.is_voter() => "follower",
            Role::Follower(_) => "observer",
            Role::Prospective(_) if has_voted => "prospective-voted",
            Role::Prospective(_) => "prospective",
            Role::Unattached(_) if has_voted => "unattached-voted",
            Role::Unattached(_) | Role::Resigned(_) => "unattached",
        }
    }
}
