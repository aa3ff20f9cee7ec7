//! One member of a classic group.

use bytes::Bytes;

use super::{Protocol, Token};
use crate::group::Str;

/// A member: what it offered when it joined, and which of its requests wait for an answer.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    /// Its id in the group.
    pub id: Str,
    /// Set for a static member (KIP-345).
    pub instance_id: Option<Str>,
    /// The client id it connected with.
    pub client_id: Str,
    /// The address it connected from, as Kafka prints it (`/127.0.0.1`).
    pub client_host: Str,
    /// Milliseconds. The group waits for the longest timeout of its members.
    pub rebalance_timeout_ms: i32,
    /// After so many milliseconds without a heartbeat the member is removed.
    pub session_timeout_ms: i32,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// What the leader assigned in the current generation.
    pub assignment: Bytes,
    /// Whether the member still waits for the answer to its first join.
    pub is_new: bool,
    pub(super) awaiting_join: Option<Token>,
    pub(super) awaiting_sync: Option<Token>,
}

impl Member {
    /// The metadata that it offered for `protocol`, empty if it did not.
    pub fn metadata(&self, protocol: Option<&Str>) -> Bytes {
        self.protocols
            .iter()
            .find(|offered| Some(&offered.name) == protocol)
            .map(|offered| offered.metadata.clone())
            .unwrap_or_default()
    }

    /// Whether a join request of this member waits for its answer.
    pub fn is_awaiting_join(&self) -> bool {
        self.awaiting_join.is_some()
    }

    /// Whether a sync request of this member waits for its answer.
    pub fn is_awaiting_sync(&self) -> bool {
        self.awaiting_sync.is_some()
    }

    /// Whether the member may go without heartbeats, because it waits for an answer. A new member may not:
    /// its client may have left unnoticed.
    pub(super) fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.is_awaiting_join() || self.is_awaiting_sync())
    }
}
