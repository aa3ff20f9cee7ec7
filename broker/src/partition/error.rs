//! Partition errors and their Kafka error codes.

use ottla_log::{AppendError, LogError, Offset, ReadError, RecordError};
use ottla_wire::ErrorCode;

/// An error from reading or querying a partition.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PartitionError {
    /// This broker does not lead the partition.
    #[error("this broker is not the partition leader")]
    NotLeader,
    /// The client's leader epoch is older than the broker's.
    #[error("the request's leader epoch {0} is fenced: the partition has a newer leader epoch")]
    FencedLeaderEpoch(i32),
    /// The client's leader epoch is newer than the broker's.
    #[error("the request's leader epoch {0} is newer than the one that this broker knows")]
    UnknownLeaderEpoch(i32),
    /// The offset is not in the log.
    #[error("offset {0} is out of range for the partition")]
    OffsetOutOfRange(Offset),
    /// DeleteRecords is not allowed on a compact-only topic.
    #[error("records cannot be deleted from a topic whose cleanup.policy does not include delete")]
    Compacted,
    /// The log directory is offline, or this operation hit an I/O error.
    #[error("storage error: {0}")]
    Storage(String),
    /// The disk is stalled, and another replica takes over.
    #[error("the partition's disk is stalled; retry the request with the new leader")]
    Stalled,
    /// The read must be repeated on a thread that may wait for the disk. Clients never see this.
    #[error("the read needs the disk")]
    NeedsDisk,
    /// The read must be repeated with a newer view of the log. Clients never see this.
    #[error("the log changed during the read")]
    Outdated,
    /// The records on disk are damaged.
    #[error("{0}")]
    Corrupt(String),
    /// A follower asks for an offset that is only in tiered storage.
    #[error("offset {0} has moved to tiered storage")]
    MovedToTieredStorage(Offset),
    /// The records are being downloaded. The partition's waiters are woken when they arrive.
    #[error("the records are being read from tiered storage")]
    RemotePending,
    /// The remote log metadata is loading, or this broker has no tiered storage.
    #[error("tiered storage is not ready on this broker")]
    RemoteNotReady,
}

impl PartitionError {
    /// The code on the wire.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::FencedLeaderEpoch(_) => ErrorCode::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch(_) => ErrorCode::UnknownLeaderEpoch,
            Self::OffsetOutOfRange(_) => ErrorCode::OffsetOutOfRange,
            Self::MovedToTieredStorage(_) => ErrorCode::OffsetMovedToTieredStorage,
            Self::RemotePending | Self::RemoteNotReady => ErrorCode::ReplicaNotAvailable,
            Self::Compacted => ErrorCode::PolicyViolation,
            Self::Corrupt(_) => ErrorCode::CorruptMessage,
            Self::Storage(_) | Self::Stalled | Self::NeedsDisk | Self::Outdated => {
                ErrorCode::KafkaStorageError
            }
        }
    }
}

impl From<LogError> for PartitionError {
    fn from(error: LogError) -> Self {
        Self::Storage(error.to_string())
    }
}

impl From<ReadError> for PartitionError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::OffsetOutOfRange { offset, .. } => Self::OffsetOutOfRange(offset),
            ReadError::NeedsDisk => Self::NeedsDisk,
            ReadError::StaleView => Self::Outdated,
            other => Self::Storage(other.to_string()),
        }
    }
}

/// The reason why a batch was not appended or not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum ProduceError {
    /// This broker does not lead the partition.
    #[error("this broker is not the partition leader")]
    NotLeader,
    /// Clients get NOT_ENOUGH_REPLICAS, because some retry NOT_LEADER_OR_FOLLOWER without a backoff.
    #[error(
        "an earlier batch of this producer arrived before this broker led the partition; resend it first"
    )]
    EarlierBatchMissing,
    /// acks=all, and fewer replicas than `min.insync.replicas` are in sync: nothing was written.
    #[error(
        "the ISR has {isr} replicas, but min.insync.replicas is {min}; check for brokers that are down or \
         lagging"
    )]
    NotEnoughReplicas {
        /// Size of the ISR.
        isr: usize,
        /// `min.insync.replicas`, at most the number of replicas.
        min: usize,
    },
    /// Clients get NOT_ENOUGH_REPLICAS, and retry.
    #[error("all brokers are stopping")]
    ClusterStopping,
    /// The ISR shrank below the minimum before the batch was replicated; it was written.
    #[error("the records were appended, but the ISR shrank below min.insync.replicas")]
    NotEnoughReplicasAfterAppend,
    /// No coordinator could confirm the transaction of an earlier batch, which has to come first.
    #[error("the batch was rejected because the broker could not verify the transaction of an earlier batch")]
    Unverified,
    /// The log rejected the batch.
    #[error(transparent)]
    Append(AppendError),
    /// The log directory is offline.
    #[error("log directory is offline")]
    Offline,
    /// The log directory's disk completes no writes.
    #[error("the partition's disk is stalled, so the batch was not written; retry the request")]
    Stalled,
    /// The request's timeout ended while it waited for the log.
    #[error("the request timed out waiting for the partition's disk, so the batch was not written; retry it")]
    TimedOut,
    /// The append must be repeated on a thread that may wait for the disk. Clients never see this.
    #[error("the append would wait for the disk")]
    WouldBlock,
    /// Only the reserved disk space is left.
    #[error("disk is full: the last {reserve} bytes are reserved (ottla.disk.reserve.bytes)")]
    NoSpace {
        /// Size of the reserve in bytes.
        reserve: i64,
    },
}

impl ProduceError {
    /// The code on the wire.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::NotEnoughReplicas { .. }
            | Self::Unverified
            | Self::EarlierBatchMissing
            | Self::ClusterStopping => ErrorCode::NotEnoughReplicas,
            Self::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
            Self::TimedOut | Self::WouldBlock => ErrorCode::RequestTimedOut,
            Self::Offline | Self::Stalled | Self::NoSpace { .. } => ErrorCode::KafkaStorageError,
            Self::Append(error) => ErrorCode::try_from(error.code()).unwrap_or(ErrorCode::UnknownServerError),
        }
    }

    /// Whether the cause is a full disk.
    pub fn is_no_space(&self) -> bool {
        match self {
            Self::NoSpace { .. } => true,
            Self::Append(AppendError::Log(error)) => error.is_no_space(),
            _ => false,
        }
    }

    /// The errors of individual records, if any.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            Self::Append(error) => error.record_errors(),
            _ => &[],
        }
    }
}
