//! Counts the client bytes that a replica handles as leader. The operator balances leaders by them.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Partition;

#[derive(Debug, Default)]
pub(super) struct LeaderTraffic {
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
}

impl Partition {
    /// Counts bytes appended for a producer.
    pub fn count_bytes_in(&self, bytes: usize) {
        self.traffic.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts bytes sent to a consumer. Follower reads are ignored, because a leader change would not move
    /// them.
    pub fn count_bytes_out(&self, bytes: usize) {
        if bytes > 0 && self.leadership().is_leader {
            self.traffic.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// The bytes in and out since the replica was opened.
    pub fn leader_traffic(&self) -> (u64, u64) {
        (self.traffic.bytes_in.load(Ordering::Relaxed), self.traffic.bytes_out.load(Ordering::Relaxed))
    }
}
