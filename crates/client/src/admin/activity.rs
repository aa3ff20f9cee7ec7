//! A broker's reports on client traffic, consumer offsets and replica load.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A broker's traffic since startup, and the transactions that may be hanging.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ActivityReport {
    /// Records appended for producers.
    pub records_in: u64,
    /// Bytes appended for producers.
    pub bytes_in: u64,
    /// Bytes sent to consumers.
    pub bytes_out: u64,
    /// Late transactions in the partitions that the broker leads. The list may be truncated.
    pub late_transactions: Vec<LateTransaction>,
}

/// An open transaction whose last record is older than the maximum transaction timeout. Producers choose the
/// timestamps, so only the transaction coordinators can confirm that it is hanging.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LateTransaction {
    /// The topic's name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The offset of the transaction's first record in the partition.
    pub start_offset: i64,
    /// The ID of the transaction's producer.
    pub producer_id: i64,
}

/// Pairs of partition and offset, by topic.
pub type Offsets = BTreeMap<String, Vec<(i32, i64)>>;

/// One broker's end offsets and committed offsets. Consumer lag is computed from the reports of all brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OffsetsReport {
    /// The high watermarks of the partitions that the broker leads.
    pub ends: Offsets,
    /// The groups that the broker coordinates.
    pub groups: Vec<CommittedOffsets>,
    /// Some topics or groups are omitted, because they do not fit in one response or are still loading.
    pub is_partial: bool,
}

/// The committed offsets of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffsets {
    /// The group ID.
    pub group: String,
    /// The number of members.
    pub members: usize,
    /// The next offset to consume in each partition.
    pub offsets: Offsets,
}

/// Replica and disk usage, which the operator uses to balance load across brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadReport {
    /// The load of each replica, by topic and partition.
    pub replicas: BTreeMap<String, BTreeMap<i32, ReplicaLoad>>,
    /// The file systems of the online log directories.
    pub file_systems: Vec<FileSystemSpace>,
    /// Some topics are omitted, because they do not fit in one response or a disk has stalled or failed.
    pub is_partial: bool,
}

/// A replica's size, and the bytes from producers and to consumers that it has handled as leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLoad(pub u64, pub u64, pub u64);

/// The size of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystemSpace {
    /// The capacity in bytes.
    pub total: u64,
    /// The bytes that can still be written.
    pub usable: u64,
}
