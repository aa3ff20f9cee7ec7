//! A consumer group member and its subscription.

use std::collections::BTreeSet;

use crate::group::Str;
use crate::group::classic::Protocol;

/// A member's metadata and subscription.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ConsumerMember {
    /// Set for a static member.
    pub instance_id: Option<Str>,
    /// The client's rack.
    pub rack_id: Option<Str>,
    /// The client ID.
    pub client_id: Str,
    /// The client's address, in Kafka's format.
    pub client_host: Str,
    /// The subscribed topic names.
    pub topics: BTreeSet<Str>,
    /// The subscribed regex, or empty for no regex.
    pub regex: Str,
    /// The time limit for revoking partitions.
    pub rebalance_timeout_ms: i32,
    /// The preferred server-side assignor.
    pub assignor: Option<Str>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicMetadata>,
}

/// The JoinGroup parameters of a classic protocol member.
#[derive(Debug, Clone, PartialEq)]
pub struct ClassicMetadata {
    /// Milliseconds.
    pub session_timeout_ms: i32,
    /// The supported protocols, in order of preference. The first is that of the last JoinGroup response.
    pub protocols: Vec<Protocol>,
}
