//! `spec.backup`, `spec.restore` and their status.
//!
//! A restore point ("point") is a time to which the cluster can be restored. A retention hold suspends
//! `retention.ms` for restored records. A drill is a scheduled test restore.

use crate::{duration, ids::CLUSTER_ID, object_store::OBJECT_NAME};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Continuous backup settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSpec {
    /// Name of a `KafkaObjectStore` in the same namespace. Another bucket or prefix starts a new backup.
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub store: String,

    /// How long restore points are kept, such as `36h` or `30d`. Default: `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[1-9][0-9]{0,3}[hd]$"), length(max = 5))]
    pub retention: Option<String>,

    /// Time between restore points, from `1s` to `1h`. Default: `5s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^([1-9][0-9]{0,2}s|([1-9]|[1-5][0-9]|60)m|1h)$"), length(max = 5))]
    pub interval: Option<String>,

    /// Regular expressions for the whole names of topics that are not backed up, such as `scratch-.*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(min = 1, max = 256)))]
    pub exclude_topics: Vec<String>,

    /// Regularly restores the newest point into a temporary broker, reads from it, and checks the stored
    /// records. Changes need no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<DrillSpec>,

    /// Public keys from `age-keygen`. The backup then also has the CAs and the Secrets, encrypted to each of
    /// these keys. Changes need no restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = "^age1[0-9a-z]+$"), length(max = 2048)))]
    pub public_keys: Vec<String>,

    /// Lets a new cluster serve although the store has the backup of an earlier cluster with its name, or
    /// does not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub start_empty: bool,
}

/// Restore drill settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrillSpec {
    /// Cron schedule in UTC, such as `0 3 * * 0`.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,

    /// Reads only about this much of the newest records, such as `100Gi`. The drill still checks that all
    /// objects exist. Default: all records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[1-9][0-9]{0,5}[MGT]i?$"), length(max = 8))]
    pub max_size: Option<String>,
}

/// The backup that a new cluster starts from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSpec {
    /// Name of the `KafkaObjectStore` with the backup, in the same namespace.
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub store: String,

    /// The `status.clusterId` of the cluster that was backed up. Required if the store has several backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = CLUSTER_ID), length(max = 64))]
    pub cluster_id: Option<String>,

    /// Restores the last point up to this time, such as `2026-12-01T09:30:00Z`. Default: the newest point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub time: Option<String>,

    /// Also accepts a point in which partitions are behind. Its transactions can be incomplete.
    #[serde(default)]
    pub allow_partial: bool,

    /// Restores the backup although a cluster that was restored from it has a newer one.
    #[serde(default)]
    pub allow_outdated: bool,

    /// Leaves out the records of missing or corrupt objects, and lists them in `status.restore.lost`. You can
    /// still set it during the download, which causes a rolling restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_damaged: bool,

    /// Restores the backup of a cluster that enforced ACLs, although this cluster does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_without_acls: bool,

    /// Restores the point's own passwords, ACLs and certificates, even those that were revoked later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_revoked: bool,

    /// Serves although this spec is more open than the backup's cluster, or it or a `KafkaTopic` has a
    /// shorter retention.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_weaker_settings: bool,

    /// With `false`, new records follow the restored ones directly, even if they reuse the offsets of lost
    /// records. Default: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset_gap: Option<bool>,

    /// How long `retention.ms` spares restored records, such as `30m` or `3d`. To change a running hold, use
    /// `kubectl ottla backup hold`. Default: `24h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[1-9][0-9]{0,3}[mhd]$"), length(max = 5))]
    pub retention_hold: Option<String>,
}

/// State of the backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterBackupStatus {
    /// Bucket and key prefix of this cluster's backup.
    pub location: String,
    /// The earliest time that can be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_point: Option<String>,
    /// The newest complete restore point, updated at least every five minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest_point: Option<String>,
    /// When the last drill ended. The condition `DrillSucceeded` has its result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drill: Option<String>,
    /// `Current` if the newest point has the cluster's resources as they are, else `Outdated`. `Unsupported`
    /// if the brokers' release cannot store them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
    /// `InBackup` if the backup has the CAs and the Secrets. Otherwise `Exported` if `kubectl ottla backup
    /// export` has saved them, `ExportOutdated` if they or the tenants have changed since, else
    /// `NotExported`.
    #[serde(default)]
    pub secrets: String,
}

/// State of the restore of the cluster, or of single topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// The point that the whole cluster was restored to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<String>,
    /// Number of restored topics that brokers are still downloading.
    pub downloading_topics: i32,
    /// Bytes that all replicas together have left to download.
    pub remaining_bytes: i64,
    /// Passwords and ACLs that were revoked after the point, and came back with `allowRevoked`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<String>,
    /// Number of offsets that restores with `allowDamaged` have left out. It can grow during the download.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_offsets: Option<i64>,
    /// The first 100 ranges of those offsets. `kubectl ottla backup status` lists all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<String>,
    /// Number of restored topics with a retention hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_topics: Option<i32>,
    /// The 100 holds that end first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retention_holds: Vec<RetentionHoldStatus>,
}

/// A topic whose restored records do not expire yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RetentionHoldStatus {
    /// The topic's name.
    pub topic: String,
    /// When its `retention.ms` applies again.
    pub until: String,
}

impl RestoreStatus {
    /// Whether any topic is being downloaded, has a retention hold, or has lost records.
    pub fn affects_topics(&self) -> bool {
        self.downloading_topics > 0 || self.held_topics.is_some() || self.lost_offsets.is_some()
    }
}

impl BackupSpec {
    /// `interval`, if it is set.
    pub fn interval(&self) -> Option<std::time::Duration> {
        duration(self.interval.as_deref()?)
    }
}
