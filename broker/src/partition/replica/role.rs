//! This broker's replication role for a partition.

use super::replicas::Replicas;
use super::uncommitted_bytes::UncommittedBytes;

#[derive(Debug, Default)]
pub(super) enum Role {
    /// The partition's only replica, or no role has been assigned yet.
    #[default]
    SoleReplica,
    /// The leader of several replicas.
    Leading(Replicas, UncommittedBytes),
    Following(UncommittedBytes),
}

impl Role {
    pub(super) fn replicas(&self) -> Option<&Replicas> {
        match self {
            Self::Leading(replicas, _) => Some(replicas),
            _ => None,
        }
    }

    pub(super) fn uncommitted_bytes(&mut self) -> Option<&mut UncommittedBytes> {
        match self {
            Self::Leading(_, uncommitted) | Self::Following(uncommitted) => Some(uncommitted),
            Self::SoleReplica => None,
        }
    }
}
