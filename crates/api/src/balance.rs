//! `spec.reassignment.balance` and `status.balance`: balancing by traffic and disk usage.
//!
//! A broker's share is its target load. A copy is a replica move, and the budget is `maxMovedPerDay`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings for balancing by load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BalanceSpec {
    /// `propose` only writes a proposal to `status.balance`. `auto` also applies it. Default: `propose`.
    #[serde(default)]
    pub mode: BalanceMode,

    /// How far a broker's traffic or disk usage may differ from its share. Default: 20.
    #[serde(default = "tolerance_percent")]
    #[schemars(range(min = 5, max = 90))]
    pub tolerance_percent: i32,

    /// Maximum size of the replicas that balancing starts to copy in one day (UTC). `0` allows only leader
    /// changes. Default: `500Gi`.
    #[serde(default = "max_moved_per_day")]
    #[schemars(regex(pattern = r"^[0-9]{1,6}([kMGT]|[KMGT]i)?$"), length(max = 16))]
    pub max_moved_per_day: String,

    /// Regular expressions for the whole names of topics that stay in place, such as `audit-.*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(min = 1, max = 256)))]
    pub exclude_topics: Vec<String>,

    /// Time over which traffic and sizes are averaged. Default: 15.
    #[serde(default = "window_minutes")]
    #[schemars(range(min = 1, max = 1440))]
    pub window_minutes: i32,
}

fn tolerance_percent() -> i32 {
    20
}

fn max_moved_per_day() -> String {
    "500Gi".to_owned()
}

fn window_minutes() -> i32 {
    15
}

/// Whether the operator applies its proposal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BalanceMode {
    /// Changes nothing.
    #[default]
    Propose,
    /// Changes leaders and moves replicas.
    Auto,
}

/// The measured load and the remaining proposal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BalanceStatus {
    /// `Measuring`, `Balanced`, `Proposed`, `Moving`, `Waiting`, or `Limited` if no move can reach the
    /// tolerance.
    pub state: String,
    /// Explains the state.
    pub message: String,
    /// The largest difference between a broker's leader traffic and its share.
    pub traffic_spread_percent: i64,
    /// The largest difference between a broker's disk usage and its share.
    pub disk_spread_percent: i64,
    /// Number of remaining leader changes.
    pub leader_changes: i64,
    /// Number of remaining replica moves, including those in progress.
    pub replica_moves: i64,
    /// Size of those replicas.
    pub remaining_bytes: i64,
    /// The load of each broker before and after the proposal.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub brokers: Vec<BrokerBalance>,
    /// The first steps of the proposal.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<String>,
    /// The day (UTC) to which `movedBytes` refers.
    pub day: String,
    /// Bytes counted against `maxMovedPerDay`.
    pub moved_bytes: i64,
    /// The copies that were just requested. One that does not start is credited to the budget.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requested: Vec<RequestedCopy>,
}

/// A copy that has been charged to the budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RequestedCopy {
    /// Topic name.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
    /// The broker that gets the replica.
    pub broker: i32,
    /// Size of the replica.
    pub bytes: i64,
}

/// The load of one broker. Reassignments in progress count as complete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerBalance {
    /// Node ID.
    pub id: i32,
    /// Client bytes per second, in and out, of the partitions that prefer this broker as leader.
    pub traffic: i64,
    /// The same after the proposal.
    pub traffic_after: i64,
    /// Size of the broker's replicas.
    pub disk_bytes: i64,
    /// The same after the proposal.
    pub disk_bytes_after: i64,
    /// Size of the broker's volumes.
    pub capacity_bytes: i64,
}
