//! This broker's replication role for a partition.

use super::replicas::Replicas;
use super::uncommitted_bytes::Arrivals;

#[derive(Debug, Default)]
pub(super) enum Role {
    /// The partition's only replica, or no role has been assigned yet.
    #[default]
    Alone,
    /// The leader of several replicas.
    Leading(Replicas, Arrivals),
    Following(Arrivals),
}

impl Role {
    pub(super) fn replicas(&self) -> Option<&Replicas> {
        match self {
            Self::Leading(replicas, _) => Some(replicas),
            _ => None,
        }
    }

    pub(super) fn arrivals(&mut self) -> Option<&mut Arrivals> {
        match self {
            Self::Leading(_, uncommitted) | Self::Following(uncommitted) => Some(uncommitted),
            Self::Alone => None,
        }
    }
}
