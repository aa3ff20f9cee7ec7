//! The latest statistics from the brokers, kept only in memory for status conditions and the web UI.

use super::load::ClusterLoad;
use jiff::Timestamp;
use ottla_api::{
    cluster::{ClusterBackupStatus, RestoreStatus, Role, StoreUsage},
    conditions::ConditionType,
    reasons::Reason,
};
use ottla_client::admin::LateTransaction;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};
use tokio::{sync::watch, time::Instant};

/// The latest statistics from the brokers of one cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterStats {
    /// The hanging transactions, or `None` if unknown.
    pub hanging_transactions: Option<BTreeSet<LateTransaction>>,
    /// Traffic samples, oldest first.
    pub rates: VecDeque<Rates>,
    /// The time of the last poll for consumer lag, and its result if any broker responded.
    pub lags: Option<(Instant, Option<Lags>)>,
    /// Disk usage by node ID.
    pub disks: BTreeMap<i32, Vec<Disk>>,
    /// By node ID, as of the last reconciliation.
    pub nodes: BTreeMap<i32, DeployedNode>,
    /// The state of the object store for the status, which changes rarely.
    pub store_health: Option<StoreHealth>,
    /// The remote size and upload lag of the last poll.
    pub store_usage: Option<StoreUsage>,
    /// The state of backup and restore at the last poll.
    pub backup: Option<BackupHealth>,
    /// The final restore point before hibernation. `None` unless this operator has begun to hibernate the
    /// cluster.
    pub final_restore_point: Option<watch::Receiver<FinalRestorePoint>>,
    /// `None` unless balancing is on and a whole window has been measured.
    pub load: Option<Arc<ClusterLoad>>,
}

/// The state of the final restore point before a hibernation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FinalRestorePoint {
    /// The brokers are creating the restore point.
    Pending,
    /// The time of the restore point.
    Taken(String),
    /// Why the last attempt failed.
    Failed(String),
}

/// The brokers' combined reports on backup and restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupHealth {
    /// The oldest and the newest restore point.
    pub window: Option<(Timestamp, Timestamp)>,
    /// The reason and message if `BackupCurrent` is false.
    pub problem: Option<(Reason, String)>,
    /// The reason and message if `BackupHealthy` is false.
    pub maintenance_problem: Option<(Reason, String)>,
    /// Whether the backup coordinator has reported. Only it knows the maintenance problems.
    pub has_coordinator: bool,
    /// The digest of each part of the newest point's definition, if the coordinator has reported them.
    pub definition: Option<BTreeMap<String, String>>,
    /// For `status.restore`.
    pub restore: RestoreStatus,
    /// Why a download fails.
    pub download_problem: Option<String>,
    /// For `status.warnings`.
    pub warnings: Vec<String>,
}

impl BackupHealth {
    /// The reason and message if these reports alone make the condition false.
    pub fn problem_of(&self, type_: ConditionType) -> Option<&(Reason, String)> {
        match type_ {
            ConditionType::BackupCurrent => self.problem.as_ref(),
            ConditionType::BackupHealthy => self.maintenance_problem.as_ref(),
            ConditionType::Ready
            | ConditionType::Progressing
            | ConditionType::Degraded
            | ConditionType::Reconciling
            | ConditionType::ListenersReady
            | ConditionType::ConfigurationApplied
            | ConditionType::VolumesReady
            | ConditionType::TransactionsEnding
            | ConditionType::TopicsReplicated
            | ConditionType::StoreReachable
            | ConditionType::StoreFenced
            | ConditionType::DrillSucceeded
            | ConditionType::Restored
            | ConditionType::ReconciliationPaused => None,
        }
    }

    /// Copies the oldest and newest restore points to `status`. They keep their milliseconds, so that a
    /// restore to the displayed time selects exactly that restore point.
    pub fn set_restore_points(&self, status: &mut ClusterBackupStatus) {
        if let Some((oldest, newest)) = self.window {
            (status.oldest_point, status.newest_point) =
                (Some(format!("{oldest:.3}")), Some(format!("{newest:.3}")));
        }
    }
}

/// The brokers' combined reports on the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreHealth {
    /// The reason and message if `StoreReachable` is false.
    pub unreachable: Option<(Reason, String)>,
    /// The message if `StoreFenced` is true.
    pub fenced: Option<String>,
    /// Whether any broker has read which cluster owns the bucket prefix.
    pub is_owner_known: bool,
    /// The first broker's warning, for `status.warnings`.
    pub warning: Option<String>,
    /// `None` unless all ready brokers have reported it.
    pub usage: Option<StoreUsage>,
}

/// The image and roles that a node runs with. During a rolling restart they differ from the spec.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeployedNode {
    /// The image of the broker container.
    pub image: Option<String>,
    /// Its `process.roles`.
    pub roles: Vec<Role>,
}

/// The traffic of all brokers, per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Rates {
    /// The end of the measured span, in ms since 1970.
    pub at: i64,
    /// Records from producers.
    pub records_in: u64,
    /// Bytes from producers.
    pub bytes_in: u64,
    /// Bytes to consumers.
    pub bytes_out: u64,
}

/// The lag of a cluster's consumer groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Lags {
    /// The total number of groups.
    pub count: usize,
    /// The groups with the highest lag.
    #[serde(rename = "named")]
    pub top_groups: Vec<Lag>,
    /// A broker's report is missing or incomplete, so groups may be missing and lag may be underestimated.
    pub is_partial: bool,
}

/// The lag of one consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lag {
    /// The group ID.
    pub name: String,
    /// The number of members.
    pub members: usize,
    /// The lag in records, summed over all partitions.
    pub lag: i64,
    /// The topic with the highest lag. `None` if there is no lag.
    pub topic: Option<String>,
}

/// The file system of a PVC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Disk {
    /// The volume's id in its pool.
    pub volume: i32,
    /// Its size in bytes.
    pub total: u64,
    /// Bytes that can still be written.
    pub usable: u64,
    /// Whether the broker rejects produce requests because the disk is full.
    pub is_full: bool,
}
