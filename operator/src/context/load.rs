//! The measured load of a cluster, which is the input for partition rebalancing.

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
    /// The client traffic that the partition's leader handles, in bytes per second.
    pub fn traffic(self) -> u64 {
        self.rate_in.saturating_add(self.rate_out)
    }
}

/// The disk space of one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerSpace {
    /// Size of all its file systems.
    pub capacity: u64,
    /// The bytes that rebalancing may add to the fullest file system. A new replica can be placed on any of
    /// them.
    pub headroom: u64,
    /// Number of file systems.
    pub file_systems: u64,
}

impl BrokerSpace {
    /// The percentage of each file system that rebalancing leaves free. By default, volume expansion starts
    /// only when less is free.
    pub const FREE_PERCENT: u64 = 25;
}
