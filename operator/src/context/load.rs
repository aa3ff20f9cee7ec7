//! The measured load of a cluster, from which the operator balances it.

use std::collections::{BTreeMap, HashMap};

/// Averages over the configured window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterLoad {
    /// By topic and partition.
    pub partitions: HashMap<String, BTreeMap<i32, PartitionLoad>>,
    /// By broker ID.
    pub space: BTreeMap<i32, BrokerSpace>,
}

/// The load of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionLoad {
    /// Size of its largest replica.
    pub size: u64,
    /// Bytes per second from producers.
    pub rate_in: u64,
    /// Bytes per second from the leader to consumers.
    pub rate_out: u64,
}

impl PartitionLoad {
    /// What moves with the leadership.
    pub fn traffic(self) -> u64 {
        self.rate_in.saturating_add(self.rate_out)
    }
}

/// The disk space of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerSpace {
    /// Size of all its file systems.
    pub capacity: u64,
    /// What balancing may add to the fullest one. A new replica can land on any of them.
    pub headroom: u64,
    /// Number of file systems.
    pub file_systems: u64,
}

impl BrokerSpace {
    /// Balancing leaves this much of each file system free. By default, volumes grow only when fuller.
    pub const FREE_PERCENT: u64 = 25;
}
