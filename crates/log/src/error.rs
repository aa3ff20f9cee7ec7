//! Log errors and their Kafka error codes.

use crate::types::Offset;
use ottla_wire::ErrorCode;
use rustix::io::Errno;
use std::io;
use std::path::PathBuf;

/// A failure of the log or its directory. Nothing is retried here.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// The disk is full. Existing data is intact, and later appends may succeed.
    #[error("no space left for {path}")]
    NoSpace {
        /// File that was written.
        path: PathBuf,
    },
    /// Any other I/O error.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying OS error.
        source: io::Error,
    },
    /// An earlier write or fsync failed: the state of the files is unknown, the directory must be fenced.
    /// A deleted log also returns this.
    #[error("log is no longer usable: {0}")]
    Poisoned(String),
    /// A file's content is invalid.
    #[error("{path}: {reason}")]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// A description of the corruption.
        reason: String,
    },
    /// The log can only be truncated or moved inside its bounds.
    #[error("offset {offset} is outside the range {start} to {end} of the local log")]
    OutOfBounds {
        /// The requested offset.
        offset: Offset,
        /// Lower bound, inclusive.
        start: Offset,
        /// Upper bound, inclusive.
        end: Offset,
    },
}

impl LogError {
    /// Whether the disk is full, which is the only transient failure.
    #[must_use]
    pub fn is_no_space(&self) -> bool {
        matches!(self, Self::NoSpace { .. })
    }

    /// Whether the process ran out of file descriptors or memory, which does not indicate a disk failure.
    #[must_use]
    pub fn is_out_of_resources(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
        matches!(Errno::from_io_error(source), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
    }

    /// Whether an index is damaged or missing, so that its segment must be searched without it.
    pub(crate) fn is_unusable_index(&self) -> bool {
        matches!(self, Self::Corrupt { .. })
            || matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Wraps a sync error. The on-disk state is then unknown, so even a full disk does not map to
    /// [`LogError::NoSpace`].
    pub(crate) fn sync(path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io { action: "sync", path: path.into(), source }
    }

    /// Maps a sync that failed on a full disk back to [`LogError::NoSpace`]. Only for files that can be
    /// rebuilt, where a failed sync loses nothing.
    pub(crate) fn for_rebuildable_file(self) -> Self {
        match self {
            Self::Io { action, path, source } => Self::io(action, path, source),
            other => other,
        }
    }

    /// Wraps an I/O error; a full disk becomes [`LogError::NoSpace`].
    pub(crate) fn io(action: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        let path = path.into();
        if source.kind() == io::ErrorKind::StorageFull || source.kind() == io::ErrorKind::QuotaExceeded {
            Self::NoSpace { path }
        } else {
            Self::Io { action, path, source }
        }
    }
}

/// A rejected record, as reported in `RecordErrors` of a ProduceResponse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// Index of the record in the batch.
    pub batch_index: i32,
    /// Reason, shown to the producer.
    pub message: String,
}

/// The reason an append was rejected. Nothing was written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The checksum or size is invalid.
    #[error("record batch is corrupt: {0}")]
    Corrupt(String),
    /// The request does not have exactly one batch of format v2. Nothing in it was checked.
    #[error("{0}")]
    NotOneBatch(&'static str),
    /// The batch or some of its records failed validation.
    #[error("{message}")]
    InvalidRecord {
        /// The validation error.
        message: String,
        /// The invalid records, if the error concerns individual records.
        record_errors: Vec<RecordError>,
    },
    /// Timestamps are outside of the allowed range.
    #[error(
        "record timestamps are out of range: \
         check the producer's clock and the topic's message.timestamp.before.max.ms and \
         message.timestamp.after.max.ms"
    )]
    InvalidTimestamp {
        /// The records with invalid timestamps.
        record_errors: Vec<RecordError>,
    },
    /// Magic 0 or 1.
    #[error(
        "message format with magic {0} is not supported: only magic 2 is supported (the format of Kafka \
         0.11 and later)"
    )]
    UnsupportedFormat(i8),
    /// The codec is unknown.
    #[error("the record batch's compression type is not supported by the broker: {0}")]
    UnsupportedCompression(String),
    /// The batch exceeds `max.message.bytes`.
    #[error("record batch of {size} bytes exceeds the maximum of {max} bytes (max.message.bytes)")]
    TooLarge {
        /// The batch size in bytes.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// The batch's records exceed the fixed limit after decompression.
    #[error(
        "record batch exceeds the fixed maximum of {max} bytes after decompression: send smaller batches"
    )]
    TooLargeDecompressed {
        /// The limit.
        max: usize,
    },
    /// The batch's codec needs a larger buffer than the memory limit allows.
    #[error("{0}")]
    NeedsMemory(String),
    /// The batch exceeds `segment.bytes`.
    #[error(
        "record batches of {size} bytes exceed the segment size of {max} bytes (segment.bytes): send \
         smaller batches, or raise the topic's segment.bytes"
    )]
    LargerThanSegment {
        /// The total size of the batches in bytes.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// A gap or a repetition in a producer's sequence numbers.
    #[error("{0}")]
    OutOfOrderSequence(String),
    /// A transactional batch repeats the sequence numbers of a transaction that has ended.
    #[error("{0}")]
    SequenceOfEndedTransaction(String),
    /// The producer was fenced by a newer epoch.
    #[error("{0}")]
    InvalidProducerEpoch(String),
    /// A non-transactional write during an open transaction, or vice versa.
    #[error("{0}")]
    InvalidTxnState(String),
    /// A marker from a transaction coordinator that has been replaced.
    #[error("{0}")]
    CoordinatorFenced(String),
    /// The fetched batches do not continue at the follower's log end offset, or their offsets decrease.
    #[error(
        "the fetched batch at offset {offset} does not continue this replica's log, whose end offset is \
         {log_end}"
    )]
    OffsetsOutOfOrder {
        /// First offset of the offending batch.
        offset: Offset,
        /// Log end offset.
        log_end: Offset,
    },
    /// The log itself failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl AppendError {
    /// An error for an invalid batch, without per-record errors.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::InvalidRecord { message: message.into(), record_errors: Vec::new() }
    }

    /// The corresponding Kafka error code.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Corrupt(_) => ErrorCode::CorruptMessage,
            Self::TooLarge { .. } | Self::TooLargeDecompressed { .. } | Self::NeedsMemory(_) => {
                ErrorCode::MessageTooLarge
            }
            Self::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
            Self::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
            Self::UnsupportedFormat(_) => ErrorCode::UnsupportedForMessageFormat,
            Self::OutOfOrderSequence(_) => ErrorCode::OutOfOrderSequenceNumber,
            // After this error, librdkafka aborts and bumps its epoch. It treats the one above as fatal.
            Self::SequenceOfEndedTransaction(_) => ErrorCode::UnknownProducerId,
            Self::InvalidProducerEpoch(_) => ErrorCode::InvalidProducerEpoch,
            Self::InvalidTxnState(_) => ErrorCode::InvalidTxnState,
            Self::CoordinatorFenced(_) => ErrorCode::TransactionCoordinatorFenced,
            Self::OffsetsOutOfOrder { .. } => ErrorCode::UnknownServerError,
            Self::Log(_) => ErrorCode::KafkaStorageError,
            Self::UnsupportedCompression(_) => ErrorCode::UnsupportedCompressionType,
            Self::NotOneBatch(_) | Self::InvalidRecord { .. } => ErrorCode::InvalidRecord,
        }
    }

    /// The numeric value of [`AppendError::error_code`].
    #[must_use]
    pub fn code(&self) -> i16 {
        self.error_code().code()
    }

    /// The per-record errors, if any.
    #[must_use]
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            Self::InvalidRecord { record_errors, .. } | Self::InvalidTimestamp { record_errors } => {
                record_errors
            }
            _ => &[],
        }
    }
}

/// The reason a read failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// Below the log start or above the log end.
    #[error("offset {offset} is outside the range {start} to {end} of the local log")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// Log start offset.
        start: Offset,
        /// Log end offset.
        end: Offset,
    },
    /// The read requires disk I/O, but the caller did not allow blocking.
    #[error("the records must be looked up on the disk; retry the read with file access")]
    NeedsDisk,
    /// A segment was truncated, replaced or deleted after the view was taken.
    #[error("the log changed during the read; retry it")]
    StaleView,
    /// The log itself failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl ReadError {
    /// The corresponding Kafka error code.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::NeedsDisk | Self::StaleView | Self::Log(_) => ErrorCode::KafkaStorageError,
        }
    }

    /// The numeric value of [`ReadError::error_code`].
    #[must_use]
    pub fn code(&self) -> i16 {
        self.error_code().code()
    }
}
