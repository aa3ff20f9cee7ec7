//! The state of tiered storage on a broker.

use serde::{Deserialize, Serialize};

/// The state of a broker's object store. The counters are sums over the partitions that the broker leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TieringReport {
    /// The result of the last object store health check.
    pub state: StoreState,
    /// The cause and the fix if that check failed, or else empty.
    pub message: String,
    /// A problem that does not depend on `state`, such as a follower that is not freeing local disk space.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The value to set `ottla.remote.takeover` to in order to leave the `Fenced` state.
    pub takeover: Option<u64>,
    /// The bytes of closed segments that are not uploaded.
    pub copy_lag_bytes: u64,
    /// The number of those segments.
    pub copy_lag_segments: u64,
    /// The bytes in the store.
    pub remote_bytes: u64,
}

/// Whether a broker can use its object store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StoreState {
    /// Tiered storage is not enabled on this broker.
    #[default]
    Off,
    /// The store responds, and the bucket prefix belongs to this cluster.
    Ready,
    /// The store does not respond, or rejects requests.
    Unreachable,
    /// The prefix belongs to another cluster, lacks this cluster's segments, or is not the other brokers'.
    Fenced,
    /// There is no result yet, for example because the internal topics are not available.
    #[serde(other)]
    Checking,
}
