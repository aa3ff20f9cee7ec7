//! One member of a classic group.

use bytes::Bytes;

use super::{Protocol, RequestToken};
use crate::group::Str;

/// A member's JoinGroup parameters, assignment and pending requests.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    /// The member ID.
    pub id: Str,
    /// Set for a static member (KIP-345).
    pub instance_id: Option<Str>,
    /// The client ID it connected with.
    pub client_id: Str,
    /// The address it connected from, as Kafka prints it (`/127.0.0.1`).
    pub client_host: Str,
    /// Milliseconds. The group waits for the longest timeout of its members.
    pub rebalance_timeout_ms: i32,
    /// The member is removed after this long without a heartbeat.
    pub session_timeout_ms: i32,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// The leader's last assignment for this member. During a rebalance, it is from an earlier generation.
    pub assignment: Bytes,
    /// Whether the member's first JoinGroup is still pending.
    pub is_new: bool,
    pub(super) awaiting_join: Option<RequestToken>,
    pub(super) awaiting_sync: Option<RequestToken>,
}

impl Member {
    /// The member's metadata for `protocol`, or empty if it does not support the protocol.
    pub fn metadata(&self, protocol: Option<&Str>) -> Bytes {
        self.protocols
            .iter()
            .find(|offered| Some(&offered.name) == protocol)
            .map(|offered| offered.metadata.clone())
            .unwrap_or_default()
    }

    /// Whether the member has a pending JoinGroup request.
    pub fn is_awaiting_join(&self) -> bool {
        self.awaiting_join.is_some()
    }

    /// Whether the member has a pending SyncGroup request.
    pub fn is_awaiting_sync(&self) -> bool {
        self.awaiting_sync.is_some()
    }

    /// Whether the member is exempt from heartbeats because it is waiting for a response. New members are not
    /// exempt, since their clients may have disconnected unnoticed.
    pub(super) fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.is_awaiting_join() || self.is_awaiting_sync())
    }
}
