//! The backup messages between nodes, and from tools. They are sent in a tagged field of DescribeCluster,
//! which brokers and controllers both serve. Apache Kafka ignores the field. Add new variants at the end.
//!
//! A *point* is a restore point. It is *partial* if some partitions are behind, and otherwise *complete*. A
//! *pack* is a backup object with record batches. A *retention hold* suspends retention for a restored topic.
//!
//! A released message never changes. A response's `details` travel in a second tagged field, which earlier
//! releases neither send nor read. A third has a status's problems by code. Readers skip unknown codes.

use std::collections::BTreeMap;

use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_wire::RawTaggedField;
use ottla_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_wire::private_tags::{BACKUP_DETAILS, BACKUP_MESSAGE, BACKUP_PROBLEMS};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::catalog::PartitionKey;
use crate::codec::{decode, encode};
use crate::error::BackupError;
use crate::metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
pub use crate::restore::TopicRestore;
use crate::restore::{GroupOffset, RestoredTopic};
use crate::state::{LostRange, PlanId, StateEntry};
use crate::upload::{TaskOutcome, UploadRequest};

/// A request, with the type of its response.
pub trait BackupCall: Into<BackupRequest> {
    /// The result of a successful request.
    type Response: Serialize + DeserializeOwned;

    /// The Kafka request that carries it.
    fn into_kafka(self) -> DescribeClusterRequest {
        let request: BackupRequest = self.into();
        request.wrap()
    }

    /// The Kafka response that carries a result.
    fn respond(result: &Result<Self::Response, BackupError>) -> DescribeClusterResponse {
        encode_response(result)
    }

    /// The result that a Kafka response carries.
    ///
    /// # Errors
    /// The request failed, or the node does not know it.
    fn result_of(response: &DescribeClusterResponse) -> Result<Self::Response, BackupError> {
        decode_response(response)
    }
}

macro_rules! requests {
    ($($(#[$doc:meta])+ $variant:ident($request:ty) -> $response:ty $(, with $details:ident)?;)+) => {
        /// Any request. Its position in this list is its code on the wire.
        #[derive(Debug, Clone, Serialize, Deserialize)]
        pub enum BackupRequest {
            $($(#[$doc])+ $variant($request),)+
        }

        $(
            impl From<$request> for BackupRequest {
                fn from(request: $request) -> Self {
                    Self::$variant(request)
                }
            }

            impl BackupCall for $request {
                type Response = $response;

                $(
                    fn respond(result: &Result<Self::Response, BackupError>) -> DescribeClusterResponse {
                        let mut response = encode_response(result);
                        let details = result.iter().flat_map(|it| it.$details.to_fields());
                        response.unknown_tagged_fields.extend(details);
                        response
                    }

                    fn result_of(response: &DescribeClusterResponse) -> Result<Self::Response, BackupError> {
                        let mut result: Self::Response = decode_response(response)?;
                        result.$details = ResponseDetails::from_fields(&response.unknown_tagged_fields)?;
                        Ok(result)
                    }
                )?
            }
        )+
    };
}

requests! {
    /// Returns the offsets of the partitions that the broker leads.
    Sample(SampleScope) -> Vec<PartitionSample>;
    /// Pauses the transaction coordinators, and returns those that were paused.
    Hold(PauseTransactionsRequest) -> Vec<PausedCoordinator>;
    /// Resumes them, and returns the `__transaction_state` partitions whose pause had not timed out.
    Release(ResumeTransactionsRequest) -> Vec<i32>;
    /// Returns `None` for a log that the broker does not lead in that epoch.
    Epochs(EpochsRequest) -> Vec<Option<EpochHistory>>;
    /// Uploads packs.
    Upload(UploadRequest) -> Vec<TaskOutcome>;
    /// Returns the fully downloaded replicas.
    Downloaded(DownloadedReplicasRequest) -> Vec<PartitionKey>;
    /// Returns the groups that accepted their offsets.
    CommitOffsets(CommitOffsetsRequest) -> Vec<String>;
    /// For the active controller.
    Change(MetadataChange) -> ();
    /// From a tool or the operator.
    RestoreTopic(TopicRestore) -> TopicRestored, with details;
    /// From a tool or the operator.
    Status(StatusRequest) -> BackupStatus, with details;
    /// From the coordinator, for each point.
    Probe(ProbeRequest) -> BrokerProbe;
    /// Asks the backup coordinator to create a restore point. Returns the time of the complete point.
    TakePoint(CreateRestorePointRequest) -> TimestampMs;
    /// From a tool or the operator.
    RestoreDamagedTopic(DamagedTopicRestore) -> TopicRestored, with details;
    /// From a tool or the operator. Returns the topics whose retention hold was changed.
    ChangeRetentionHold(RetentionHoldChange) -> Vec<String>;
    /// Returns the share groups that accepted their start offsets.
    ResetShareOffsets(ShareOffsetsRequest) -> Vec<String>;
    /// Returns the aborted transactional IDs for each partition of `__transaction_state` that has responded.
    AbortTransactions(AbortTransactionsRequest) -> BTreeMap<i32, Vec<String>>;
    /// Sent by the operator to name the backup. Returns earlier backups in the same location that the user
    /// may have intended to restore.
    Name(SetBackupNameRequest) -> Vec<EarlierBackup>;
    /// From the coordinator. Returns why the broker cannot read the object, or `None` if it can.
    CheckStore(StoreCheckRequest) -> Option<BackupError>;
    /// From the operator. A broker of an earlier release rejects it, instead of ignoring the limit.
    RestoreTenantTopic(TenantTopicRestore) -> TopicRestored, with details;
}

/// Pauses the broker's transaction coordinators.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PauseTransactionsRequest {
    /// Identifies the pause.
    pub nonce: u64,
    /// The coordinators resume by themselves after this time.
    pub duration_ms: i64,
}

/// Resumes the transaction coordinators.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ResumeTransactionsRequest {
    /// The nonce of the request that paused them.
    pub nonce: u64,
}

/// Asks for the epoch histories of the logs that the broker leads in these epochs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EpochsRequest(pub Vec<(PartitionKey, LeaderEpoch)>);

/// Asks which of the broker's restored replicas have all their records.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct DownloadedReplicasRequest {
    /// The broker must have applied the metadata up to this offset.
    pub metadata_offset: i64,
}

/// Commits the offsets of the empty groups that the broker coordinates.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommitOffsetsRequest {
    /// The broker must have applied the metadata up to this offset.
    pub metadata_offset: i64,
    /// The topic's name.
    pub topic: String,
    /// The offsets of all groups.
    pub offsets: Vec<GroupOffset>,
}

/// Asks for the broker's status.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct StatusRequest;

/// Asks for the broker's clock and memory.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ProbeRequest;

/// Creates a restore point with everything that was committed before this request.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct CreateRestorePointRequest;

/// Restores a topic without the records of missing or corrupt packs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DamagedTopicRestore(pub TopicRestore);

/// Restores a topic for a tenant, which must not get the records of its prefix's previous holder.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TenantTopicRestore {
    /// The topic and the point.
    pub restore: TopicRestore,
    /// Whether the records of missing or corrupt packs may be left out.
    pub allows_damaged: bool,
    /// When the tenant got its prefix. An earlier point is rejected.
    pub granted_at: TimestampMs,
}

/// Changes the expiry time of retention holds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RetentionHoldChange {
    /// The default is all topics that have a hold.
    pub topic: Option<String>,
    /// `None` ends the hold.
    pub until: Option<TimestampMs>,
}

/// Sets the start offsets of the empty share groups that the broker coordinates.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShareOffsetsRequest(pub Vec<GroupOffset>);

/// Aborts the open transactions that have written to a deleted topic.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AbortTransactionsRequest {
    /// The broker must have applied the metadata up to this offset.
    pub metadata_offset: i64,
    /// The topic's name.
    pub topic: String,
}

/// Stores the cluster's name with its backup.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SetBackupNameRequest(pub String);

/// Reads an object that the coordinator has just written.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoreCheckRequest {
    /// The coordinator's bucket and prefix.
    pub(crate) location: String,
    /// The object's name and its content.
    pub(crate) nonce: u64,
}

/// Another cluster's backup in the same location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierBackup {
    /// The cluster that wrote it.
    pub cluster_id: String,
    /// Whether it has the requested name. Otherwise it has none, like the backups of earlier releases.
    pub is_named: bool,
}

/// A broker's clock and memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerProbe {
    /// Its wall clock.
    pub now: TimestampMs,
    /// The limit of its container, or else the memory of its machine.
    pub memory_bytes: Option<u64>,
}

/// Where each leader epoch starts, oldest first.
pub type EpochHistory = Vec<(LeaderEpoch, Offset)>;

/// The partitions of one round of sampling.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SampleScope {
    /// All.
    All,
    /// `__consumer_offsets`.
    Offsets,
    /// `__share_group_state`.
    ShareState,
    /// All others.
    Data,
}

/// A partition on a leader whose high watermark has reached the start of its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSample {
    /// The partition.
    pub key: PartitionKey,
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    /// The log start offset.
    pub start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The size of the log, if its topic is compacted.
    pub compacted_bytes: Option<u64>,
}

/// A paused transaction coordinator, which processes no further record until it is resumed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedCoordinator {
    /// Its partition of `__transaction_state`.
    pub index: i32,
    /// That partition's leader epoch.
    pub epoch: LeaderEpoch,
    /// Topic, partition and producer ID of each commit marker that may not be written yet.
    pub committing: Vec<(String, i32, i64)>,
}

/// An idempotent change of the cluster metadata.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum MetadataChange {
    /// Sets and removes backup state entries.
    State(Vec<StateEntry>),
    /// Binds an empty cluster to a restore plan, and raises its next producer ID to the given value.
    BeginRestore(PlanId, i64),
    /// Creates topics.
    CreateTopics(PlanId, Vec<RestoredTopic>),
    /// Adds the encoded metadata records and the state entries. After this the cluster serves clients.
    EndRestore(PlanId, Vec<Vec<u8>>, Vec<StateEntry>),
    /// Lets new replicas of these topics copy from their leader, unless a replica was added or restarted
    /// since the checksum of the topic's placement was taken.
    EndDownloads(Vec<(String, u32)>),
}

/// The result of a topic restore. The topic serves clients while its replicas are still downloading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRestored {
    /// The time of the point.
    pub point: TimestampMs,
    /// The size of its records.
    pub bytes: u64,
    /// When its retention resumes.
    pub hold_until: TimestampMs,
    /// The groups that had offsets, and whether each group's offsets were restored.
    pub groups: Vec<(String, bool)>,
    /// Empty from a broker of an earlier release.
    #[serde(skip)]
    pub details: RestoreDetails,
}

/// The warnings and the data loss of a topic restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreDetails {
    /// For example, that an older or a partial point was used.
    pub warnings: Vec<String>,
    /// The losses that are known before the download.
    pub lost: Vec<LostRange>,
}

/// One broker's backup and restore status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// Whether this broker is the backup coordinator. Only then are the next three fields set.
    pub is_coordinator: bool,
    /// The earliest time that can be restored.
    pub oldest_point: Option<TimestampMs>,
    /// The newest complete point.
    pub newest_point: Option<TimestampMs>,
    /// Why the last attempt gave no complete point.
    pub problem: Option<BackupError>,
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
    /// Empty from a broker of an earlier release.
    #[serde(skip)]
    pub details: StatusDetails,
}

/// Further backup health information.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusDetails {
    /// Whether this broker is configured to back up.
    pub is_enabled: bool,
    /// Coordinator only: the time since the last complete point. A wrong clock cannot lower it.
    pub point_age_ms: u64,
    /// Coordinator only: the approximate memory usage of the index.
    pub index_bytes: u64,
    /// The current problems and their messages. Only the coordinator knows those of the backup itself.
    pub problems: BTreeMap<ProblemKind, String>,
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
    /// A broker runs a release that cannot check the store.
    StoreUnchecked,
    /// A replica still downloads from another cluster's backup.
    SourceInUse,
    /// The consent to restore an outdated backup is still configured after the restore.
    OutdatedAllowed,
}

impl ProblemKind {
    /// The kinds that travel in the third tagged field. A kind's position is its code.
    const BY_CODE: &[Self] = &[
        Self::PointsDamaged,
        Self::StoreCheckFailing,
        Self::StoreUnchecked,
        Self::SourceInUse,
        Self::OutdatedAllowed,
    ];

    /// Whether this is only advice, and the backup works.
    pub fn is_warning(self) -> bool {
        matches!(self, Self::LowMemory | Self::StoreUnchecked | Self::SourceInUse | Self::OutdatedAllowed)
    }
}

/// The part of a response that travels in further tagged fields.
trait ResponseDetails: Sized {
    fn to_fields(&self) -> Vec<RawTaggedField>;
    fn from_fields(fields: &[RawTaggedField]) -> Result<Self, BackupError>;
}

impl ResponseDetails for RestoreDetails {
    fn to_fields(&self) -> Vec<RawTaggedField> {
        vec![RawTaggedField { tag: BACKUP_DETAILS, data: encode(self) }]
    }

    fn from_fields(fields: &[RawTaggedField]) -> Result<Self, BackupError> {
        decode_optional(fields, BACKUP_DETAILS)
    }
}

impl ResponseDetails for StatusDetails {
    fn to_fields(&self) -> Vec<RawTaggedField> {
        let mut details = self.clone();
        let mut by_code = BTreeMap::<usize, String>::new();
        for (code, kind) in ProblemKind::BY_CODE.iter().enumerate() {
            by_code.extend(details.problems.remove(kind).map(|message| (code, message)));
        }

        let mut fields = vec![RawTaggedField { tag: BACKUP_DETAILS, data: encode(&details) }];
        if !by_code.is_empty() {
            fields.push(RawTaggedField { tag: BACKUP_PROBLEMS, data: encode(&by_code) });
        }
        fields
    }

    fn from_fields(fields: &[RawTaggedField]) -> Result<Self, BackupError> {
        let mut details: Self = decode_optional(fields, BACKUP_DETAILS)?;
        for (code, message) in decode_optional::<BTreeMap<usize, String>>(fields, BACKUP_PROBLEMS)? {
            details.problems.extend(ProblemKind::BY_CODE.get(code).map(|kind| (*kind, message)));
        }
        Ok(details)
    }
}

impl SampleScope {
    /// Whether the topic is sampled in this round.
    pub fn includes(self, topic: &str) -> bool {
        let topic_scope = match topic {
            OFFSETS_TOPIC => Self::Offsets,
            SHARE_STATE_TOPIC => Self::ShareState,
            _ => Self::Data,
        };
        self == topic_scope || self == Self::All
    }
}

impl BackupRequest {
    /// The Kafka request that carries it.
    pub fn wrap(&self) -> DescribeClusterRequest {
        let unknown_tagged_fields = vec![RawTaggedField { tag: BACKUP_MESSAGE, data: encode(self) }];
        DescribeClusterRequest { unknown_tagged_fields, ..Default::default() }
    }

    /// Whether a Kafka request carries one.
    pub fn is_in(request: &DescribeClusterRequest) -> bool {
        field(&request.unknown_tagged_fields, BACKUP_MESSAGE).is_some()
    }

    /// The request that a Kafka request carries.
    ///
    /// # Errors
    /// It cannot be decoded.
    pub fn from_kafka(request: &DescribeClusterRequest) -> Result<Self, BackupError> {
        decode_message(field(&request.unknown_tagged_fields, BACKUP_MESSAGE).unwrap_or_default())
    }
}

/// The Kafka response to any request that has failed.
pub fn failure(error: BackupError) -> DescribeClusterResponse {
    encode_response::<()>(&Err(error))
}

fn encode_response<T: Serialize>(result: &Result<T, BackupError>) -> DescribeClusterResponse {
    let unknown_tagged_fields = vec![RawTaggedField { tag: BACKUP_MESSAGE, data: encode(result) }];
    DescribeClusterResponse { unknown_tagged_fields, ..Default::default() }
}

fn decode_response<T: DeserializeOwned>(response: &DescribeClusterResponse) -> Result<T, BackupError> {
    decode_message(field(&response.unknown_tagged_fields, BACKUP_MESSAGE).unwrap_or_default())?
}

fn decode_optional<T: DeserializeOwned + Default>(
    fields: &[RawTaggedField],
    tag: u32,
) -> Result<T, BackupError> {
    field(fields, tag).map_or_else(|| Ok(T::default()), decode_message)
}

fn field(fields: &[RawTaggedField], tag: u32) -> Option<&[u8]> {
    fields.iter().find(|field| field.tag == tag).map(|field| &*field.data)
}

fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BackupError> {
    let message = "a node does not support this backup request: run the same Ottla release on all nodes";
    decode("the message", bytes).map_err(|_| BackupError::Refused(message.to_owned()))
}
