//! The messages that are in JSON. A new field needs a default. Requests reject unknown fields, so that an
//! older broker never ignores a limit, and responses skip them.

use std::collections::BTreeMap;

use ottla_log::TimestampMs;
use serde::{Deserialize, Serialize};

use crate::definition::{DefinitionPart, PartContent};
use crate::error::BackupError;
use crate::restore::GroupOffset;
use crate::state::LostRange;

/// Asks for the broker's status.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct StatusRequest;

/// Creates a restore point with everything that was committed before this request.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct CreateRestorePointRequest;

/// Changes the expiry time of retention holds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionHoldChange {
    /// The default is all topics that have a hold.
    pub topic: Option<String>,
    /// `None` ends the hold.
    pub until: Option<TimestampMs>,
}

/// Stores the cluster's name with its backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SetBackupNameRequest(pub String);

/// Replaces these parts of the cluster's definition, from the next restore point on.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DefinitionUpdate {
    /// The parts that have changed.
    pub parts: BTreeMap<DefinitionPart, PartContent>,
}

/// Asks about the members of the groups that the broker coordinates, and sets their offsets for a restored
/// topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PrepareGroupsRequest {
    /// The broker must have applied the metadata up to this offset.
    pub metadata_offset: i64,
    /// The topic's name.
    pub topic: String,
    /// The groups to look at, each with the offsets to commit, if any.
    pub groups: BTreeMap<String, Vec<GroupOffset>>,
}

/// What a group's coordinator has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupOutcome {
    /// No member subscribes to the topic, and the offsets are committed.
    Prepared,
    /// A member subscribes to the topic, so it may overwrite the offsets.
    Subscribed,
    /// The group cannot have these offsets, for example because it is of another type by now.
    Rejected,
}

/// The steps with which the backup coordinator ends the backup of a cluster whose brokers all stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterStopStep {
    /// Returns whether the broker is stopping.
    Ask,
    /// A stopping broker refuses writes from now on. Returns whether all earlier ones are committed.
    RefuseWrites,
    /// The last point is taken or has failed, so the broker may go on with its shutdown.
    End,
}

/// The result of a topic restore. The topic serves clients while its replicas are still downloading.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicRestored {
    /// The time of the point.
    pub point: TimestampMs,
    /// The size of its records.
    pub bytes: u64,
    /// When its retention resumes.
    pub hold_until: TimestampMs,
    /// The groups that had offsets, and whether each group's offsets were restored.
    pub groups: Vec<(String, bool)>,
    /// For example, that an older or a partial point was used.
    pub warnings: Vec<String>,
    /// The losses that are known before the download.
    pub lost: Vec<LostRange>,
}

/// Restores an import's wave into a running cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WaveRestore {
    /// The imported cluster.
    pub source: String,
    /// The wave's number.
    pub wave: u32,
    /// Whether this cluster's ACLs may grant more than the source's.
    pub allows_wider_access: bool,
}

/// Copies an imported cluster's ACLs as they are, with their patterns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AclRestore {
    /// The imported cluster.
    pub source: String,
    /// Copies only the access to the names with this prefix. Without one, the quotas are copied too.
    pub prefix: Option<String>,
    /// Whether the ACLs may change the access to this cluster's topics.
    pub allows_wider_access: bool,
}

/// The result of a wave's restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WaveRestored {
    /// The point, the size, the groups and the warnings, for all its new topics together.
    pub restored: TopicRestored,
    /// The wave's topics, also those that were moved before.
    pub topics: Vec<String>,
    /// The number of topics that this request has created.
    pub new_topics: usize,
    /// The number of ACLs that it has added.
    pub acls: usize,
    /// The number of commits that clients may repeat.
    pub commits: usize,
    /// The transactional IDs that have written to the new topics.
    pub transactional_ids: Vec<String>,
}

/// The result of an [`AclRestore`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclsRestored {
    /// Describes each new ACL.
    pub acls: Vec<String>,
    /// The number of new quotas.
    pub quotas: usize,
}

/// Asks for the topics that waves have moved.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct MovedTopicsRequest;

/// One broker's backup and restore status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    /// Whether this broker is configured to back up.
    pub is_enabled: bool,
    /// Whether this broker is the backup coordinator. Only then are the next six fields set.
    pub is_coordinator: bool,
    /// The earliest time that can be restored.
    pub oldest_point: Option<TimestampMs>,
    /// The newest complete point.
    pub newest_point: Option<TimestampMs>,
    /// Why the last attempt gave no complete point.
    pub problem: Option<BackupError>,
    /// The time since the last complete point. A wrong clock cannot lower it.
    pub point_age_ms: u64,
    /// The approximate memory usage of the index.
    pub index_bytes: u64,
    /// The digest of each part of the newest point's definition, by [`DefinitionPart::name`]. `None` until
    /// the store has answered, and from release 0.3.0.
    pub definition: Option<BTreeMap<String, String>>,
    /// The current problems and their messages. Only the coordinator knows those of the backup itself.
    pub problems: BTreeMap<ProblemKind, String>,
    /// The point that the cluster was restored to.
    pub restored_point: Option<TimestampMs>,
    /// Access that was revoked after that point, and came back with the restore.
    pub revoked: Vec<String>,
    /// The topics that some replica in the cluster still downloads.
    pub downloading: Vec<String>,
    /// What this broker has left to download.
    pub remaining_bytes: u64,
    /// Why its last download failed.
    pub download_problem: Option<BackupError>,
    /// The records that restores have left out.
    pub lost: Vec<LostRange>,
    /// When the retention hold of each restored topic ends.
    pub holds: BTreeMap<String, TimestampMs>,
}

/// Why a backup needs attention, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ProblemKind {
    /// Nothing can be restored, or the coordinator has not read the store yet.
    NoCompletePoint,
    /// The newest complete point is minutes older than it should be.
    StalePoint,
    /// The newest point needs packs that the store has lost.
    MissingPacks,
    /// The brokers' clocks differ, or the newest point is in the future.
    WrongClock,
    /// Garbage collection fails to delete expired objects.
    CollectionFailing,
    /// The index will outgrow a broker's memory. The backup still works.
    LowMemory,
    /// The search for missing packs keeps failing.
    AuditFailing,
    /// Restore points that have not expired lack objects, even if the newest point is intact.
    PointsDamaged,
    /// A broker cannot read from the store, or sees another one than the coordinator.
    StoreCheckFailing,
    /// A broker does not support the check of the store, as with Apache Kafka.
    StoreUnchecked,
    /// A replica still downloads from another cluster's backup.
    SourceInUse,
    /// The consent to restore an outdated backup is still configured after the restore.
    OutdatedAllowed,
    /// A problem that only a later release knows.
    #[serde(other)]
    Unknown,
}

impl ProblemKind {
    /// Whether this is only advice, and the backup works.
    pub fn is_warning(self) -> bool {
        matches!(self, Self::LowMemory | Self::StoreUnchecked | Self::SourceInUse | Self::OutdatedAllowed)
    }
}
