//! `spec.reassignment` and `status.reassignment`: partition reassignment when brokers are added or removed.

use super::balance::BalanceSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Partition reassignment settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Reassignment {
    /// `auto` moves a share of the existing replicas and leaders to new brokers. With `never`, new brokers
    /// get only new partitions. Replicas are always moved off brokers that are removed. Default: `auto`.
    #[serde(default)]
    pub rebalance: Rebalance,

    /// Replication throttle for reassignments, in bytes per second per broker and direction. A throttle
    /// already set on a broker or topic takes precedence. Default: `50Mi`.
    #[serde(default = "throttle")]
    #[schemars(regex(pattern = r"^[1-9][0-9]{0,8}([kMG]|[KMG]i)?$"), length(max = 16))]
    pub throttle: String,

    /// Balances leaders by traffic and replicas by disk usage. Off if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<BalanceSpec>,
}

fn throttle() -> String {
    "50Mi".to_owned()
}

impl Default for Reassignment {
    fn default() -> Self {
        Self { rebalance: Rebalance::default(), throttle: throttle(), balance: None }
    }
}

impl Reassignment {
    /// Whether every field has its default value.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether existing replicas move to new brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Rebalance {
    /// New brokers get their share of replicas and leaders.
    #[default]
    Auto,
    /// New brokers get only new partitions, until this is set to `auto`.
    Never,
}

/// Reassignments started by the operator. They are recorded before they start, so that a restarted operator
/// can distinguish them from those started by users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReassignmentStatus {
    /// IDs of new brokers that have not received their share of replicas yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filling: Vec<i32>,
    /// Partitions that the operator is reassigning, as `topic-partition`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<String>,
    /// Whether those partitions move to balance the load.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balancing: bool,
    /// IDs of brokers that get no new replicas because they are being removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cordoned: Vec<i32>,
    /// IDs of brokers on which the operator has set a replication throttle.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub throttled_brokers: Vec<i32>,
    /// Topics on which the operator has set throttled replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub throttled_topics: Vec<String>,
    /// Metadata log offset that includes all changes listed here.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub metadata_offset: i64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(offset: &i64) -> bool {
    *offset == 0
}

impl ReassignmentStatus {
    /// Whether no reassignment is pending or in progress.
    pub fn is_empty(&self) -> bool {
        *self == Self { metadata_offset: self.metadata_offset, ..Self::default() }
    }
}
