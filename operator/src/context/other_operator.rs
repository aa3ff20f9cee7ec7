//! Detects a second operator that manages the same cluster, from `status.operator`.
//!
//! Another name that replaces this operator's proves that both are running. A name that was there before
//! proves nothing, so a reinstalled operator takes over without a warning. No other operator's Lease is read,
//! which would need permissions in its namespace.

use std::time::Duration;
use tokio::time::Instant;

/// In a conflict, each operator writes its name at most this often. Otherwise each write would trigger the
/// other's.
const CLAIM_INTERVAL: Duration = Duration::from_secs(60);
/// The other operator counts as gone if it has not written its name for this long.
const EXPIRY: Duration = Duration::from_secs(300);

/// What this operator has seen in one cluster's `status.operator`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OperatorSightings {
    cluster_uid: Option<String>,
    /// Whether the status had this operator's name when it was last seen.
    has_own_name: bool,
    claimed_at: Option<Instant>,
    /// The last other name that replaced this operator's, and when.
    other: Option<(String, Instant)>,
}

impl OperatorSightings {
    /// Starts over if the cluster was created again.
    pub fn set_cluster(&mut self, uid: Option<String>) {
        if self.cluster_uid != uid {
            *self = Self { cluster_uid: uid, ..Self::default() };
        }
    }

    /// Whether another name in the status would be news.
    pub fn has_own_name(&self) -> bool {
        self.has_own_name
    }

    /// Records the name in the status. It must not be older than this operator's last write.
    pub fn record(&mut self, name: &str, own_name: &str, now: Instant) {
        let is_own = name == own_name;
        if is_own && !self.has_own_name {
            self.claimed_at = Some(now);
        } else if !is_own && self.has_own_name {
            self.other = Some((name.to_owned(), now));
        }
        self.has_own_name = is_own;
    }

    /// The other operator that has recently managed the cluster.
    pub fn other(&self, now: Instant) -> Option<&str> {
        self.other.as_ref().filter(|(_, at)| now.duration_since(*at) < EXPIRY).map(|(name, _)| name.as_str())
    }

    /// Whether the status should get this operator's name.
    pub fn should_claim(&self, now: Instant) -> bool {
        self.has_own_name || self.claimed_at.is_none_or(|at| now.duration_since(at) >= CLAIM_INTERVAL)
    }
}
