//! The error that a producer gets for a batch that was not appended.

use ottla_log::AppendError;
use ottla_wire::messages::produce_response::BatchIndexAndErrorMessage;
use ottla_wire::{ErrorCode, Str};

use crate::partition::{Partition, ProduceError};

/// An error, and its details for the response.
pub(super) struct ProduceFailure {
    pub(super) code: ErrorCode,
    pub(super) log_start_offset: i64,
    pub(super) message: Option<Str>,
    pub(super) records: Vec<BatchIndexAndErrorMessage>,
}

impl ProduceFailure {
    pub(super) fn with_message(code: ErrorCode, message: impl Into<Str>) -> Self {
        Self { message: Some(message.into()), ..code.into() }
    }

    /// Converts the error of a failed append.
    pub(super) fn of_append(partition: &Partition, error: ProduceError) -> Self {
        let log_start_offset = if includes_log_start(&error) { partition.log_start_offset().0 } else { -1 };
        Self { log_start_offset, ..error.into() }
    }

    /// Whether the cause may be that this broker does not lead the partition yet. A partition that is being
    /// created reports a storage error if another log directory has failed.
    pub(super) fn is_not_leader(&self) -> bool {
        matches!(
            self.code,
            ErrorCode::UnknownTopicId
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::KafkaStorageError
        )
    }
}

impl From<ErrorCode> for ProduceFailure {
    fn from(code: ErrorCode) -> Self {
        Self { code, log_start_offset: -1, message: None, records: Vec::new() }
    }
}

impl From<ProduceError> for ProduceFailure {
    fn from(error: ProduceError) -> Self {
        let row = |row: &ottla_log::RecordError| BatchIndexAndErrorMessage {
            batch_index: row.batch_index,
            batch_index_error_message: Some(Str::from(row.message.as_str())),
            ..Default::default()
        };
        let records = error.record_errors().iter().map(row).collect();

        let has_message = matches!(
            error,
            ProduceError::Append(_)
                | ProduceError::NoSpace { .. }
                | ProduceError::Stalled
                | ProduceError::EarlierBatchMissing
                | ProduceError::TimedOut
        );
        let message = has_message.then(|| Str::from(error.to_string()));
        Self { code: error.code(), log_start_offset: -1, message, records }
    }
}

/// Whether the response has the log start offset. In Kafka it does only after errors from checking the batch
/// against the log.
fn includes_log_start(error: &ProduceError) -> bool {
    let early_errors = [
        ErrorCode::CorruptMessage,
        ErrorCode::MessageTooLarge,
        ErrorCode::RecordListTooLarge,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::KafkaStorageError,
    ];
    !early_errors.contains(&error.code())
        && !matches!(error, ProduceError::Append(AppendError::NotOneBatch(_)))
}
