//! A consumer group member and its subscription.

use std::collections::BTreeSet;

use crate::group::Str;
use crate::group::classic::Protocol;

/// Who a member is, and what it subscribes to.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Member {
    /// Set for a static member.
    pub instance_id: Option<Str>,
    /// Its client's rack.
    pub rack_id: Option<Str>,
    /// Its client's id.
    pub client_id: Str,
    /// Its client's address, as Kafka prints it.
    pub client_host: Str,
    /// The topics that it names.
    pub topics: BTreeSet<Str>,
    /// Its regular expression; empty if it has none.
    pub expression: Str,
    /// How long it may take to give up partitions, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The assignor that it prefers.
    pub assignor: Option<Str>,
    /// Set if it speaks the classic protocol.
    pub classic: Option<Classic>,
}

/// What a member of the classic protocol has offered.
#[derive(Debug, Clone, PartialEq)]
pub struct Classic {
    /// Milliseconds.
    pub session_timeout_ms: i32,
    /// In its order of preference.
    pub protocols: Vec<Protocol>,
}
