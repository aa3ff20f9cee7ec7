//! Reasons to reject a move, with Kafka's error codes.

use ottla_wire::ErrorCode;

/// Why a partition is not moved.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The copy's directory would have too long a name.
    #[error("the topic's name is too long for the temporary directory name that a log directory move needs")]
    NameTooLong,
    /// No directory of this node has that path.
    #[error("no such log directory: the target must be one of this broker's log.dirs")]
    NoSuchDirectory,
    /// The target gets no new partitions (KIP-1066).
    #[error("the target log directory is cordoned (cordoned.log.dirs)")]
    Cordoned,
    /// The target or the partition's own directory is offline, or the copy cannot be made.
    #[error("storage error: {0}")]
    Storage(String),
    /// The partition exists, but not on this broker. The target is remembered as its preferred directory.
    #[error("this broker has no replica of the partition")]
    NotHosted,
    /// The partition does not exist. The target is remembered as its preferred directory.
    #[error("no such partition")]
    UnknownPartition,
}

impl MoveError {
    /// The code on the wire.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NameTooLong => ErrorCode::InvalidTopicException,
            Self::NoSuchDirectory => ErrorCode::LogDirNotFound,
            Self::Cordoned => ErrorCode::InvalidReplicaAssignment,
            Self::Storage(_) => ErrorCode::KafkaStorageError,
            Self::NotHosted => ErrorCode::ReplicaNotAvailable,
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        }
    }
}
