//! Validates the individual records of a batch in a single pass.

use super::ValidationContext;
use crate::compression::{self, CompressionError};
use crate::config::LogConfig;
use crate::error::{AppendError, RecordError};
use crate::record_stream::RecordStream;
use crate::types::TimestampMs;
use ottla_wire::batch::{BatchHeader, Compression, NO_TIMESTAMP, RecordMeta, TimestampType, skim_record};
use std::io;

/// The maximum number of record errors reported, so that a bad batch cannot cause a huge response.
const MAX_ERRORS: usize = 1000;

/// A summary of a batch's records.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordsSummary {
    pub max_timestamp: i64,
    pub offsets_in_order: bool,
}

/// Checks every record of a batch.
#[derive(Debug)]
pub(super) struct RecordValidator<'a> {
    header: &'a BatchHeader,
    config: &'a LogConfig,
    now: TimestampMs,
    index: i32,
    summary: RecordsSummary,
    invalid_timestamp: bool,
    errors: Vec<RecordError>,
    error_count: usize,
}

impl<'a> RecordValidator<'a> {
    pub(super) fn new(header: &'a BatchHeader, context: &ValidationContext<'a>) -> Self {
        Self {
            header,
            config: context.config,
            now: context.now,
            index: 0,
            summary: RecordsSummary { max_timestamp: NO_TIMESTAMP, offsets_in_order: true },
            invalid_timestamp: false,
            errors: Vec::new(),
            error_count: 0,
        }
    }

    /// Validates all records in the body, decompressing it as a stream if necessary.
    pub(super) fn walk(&mut self, codec: Compression, body: &[u8], max: usize) -> Result<(), AppendError> {
        if codec == Compression::None {
            self.walk_plain(body)
        } else {
            self.walk_compressed(codec, body, max)
        }
    }

    fn walk_plain(&mut self, body: &[u8]) -> Result<(), AppendError> {
        let mut rest = body;
        for _ in 0..self.header.record_count {
            let meta;
            (meta, rest) = skim_record(rest).map_err(|reason| AppendError::invalid(reason.to_string()))?;
            self.check_record(meta);
        }
        if rest.is_empty() { Ok(()) } else { Err(trailing_bytes_error()) }
    }

    fn walk_compressed(&mut self, codec: Compression, body: &[u8], max: usize) -> Result<(), AppendError> {
        let map_error = |source| map_read_error(codec, source, max);
        compression::check_produced(codec, body).map_err(|error| match error.kind() {
            // Clients would retry a corrupt batch.
            io::ErrorKind::Unsupported => AppendError::invalid(error.to_string()),
            _ => map_error(error),
        })?;

        let mut stream = RecordStream::buffered(compression::reader(codec, body, max).map_err(map_error)?);
        for _ in 0..self.header.record_count {
            let meta = stream.skim(self.config.max_decompressed_message_bytes).map_err(map_error)?;
            self.check_record(meta);
        }
        stream.expect_end().map_err(map_error)
    }

    #[inline]
    fn check_record(&mut self, record: RecordMeta) {
        if record.offset_delta != self.index {
            self.summary.offsets_in_order = false;
        }

        let timestamp = self.header.timestamp_of(record.timestamp_delta);
        if self.config.compact && !record.has_key {
            self.reject_record("Compacted topic cannot accept message without key.".to_owned());
        } else {
            self.check_timestamp(timestamp);
        }

        self.summary.max_timestamp = self.summary.max_timestamp.max(timestamp);
        self.index += 1;
    }

    #[inline]
    fn check_timestamp(&mut self, timestamp: i64) {
        if self.config.timestamp_type == TimestampType::CreateTime && timestamp != NO_TIMESTAMP {
            let earliest = self.now.0.saturating_sub(self.config.timestamp_before_max_ms);
            let latest = self.now.0.saturating_add(self.config.timestamp_after_max_ms);
            if timestamp < earliest || timestamp > latest {
                self.invalid_timestamp = true;
                self.reject_record(format!(
                    "Timestamp {timestamp} of message with offset {} is out of range. \
                     The timestamp should be within [{earliest}, {latest}]",
                    self.index
                ));
            }
        } else if self.header.timestamp_type() == TimestampType::LogAppendTime {
            self.invalid_timestamp = true;
            self.reject_record("Producer should not set timestamp type to LogAppendTime.".to_owned());
        }
    }

    #[cold]
    fn reject_record(&mut self, message: String) {
        self.error_count += 1;
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(RecordError { batch_index: self.index, message });
        }
    }

    /// The result, after all records were checked.
    pub(super) fn finish(self) -> Result<RecordsSummary, AppendError> {
        if self.error_count == 0 {
            return Ok(self.summary);
        }
        if self.invalid_timestamp {
            return Err(AppendError::InvalidTimestamp { record_errors: self.errors });
        }

        let shown: Vec<_> = self.errors.iter().take(3).map(|e| e.message.as_str()).collect();
        let message =
            format!("{} records in the batch are invalid, starting with: {shown:?}", self.error_count);
        Err(AppendError::InvalidRecord { message, record_errors: self.errors })
    }
}

fn trailing_bytes_error() -> AppendError {
    AppendError::invalid("unexpected bytes after the last record")
}

/// Maps a read error: a body that cannot be decompressed is corrupt, and malformed records are invalid.
pub(super) fn map_read_error(codec: Compression, source: io::Error, max: usize) -> AppendError {
    match compression::decode_error(codec, source, max) {
        CompressionError::Batch(reason) => AppendError::invalid(reason.to_string()),
        CompressionError::TooLarge(max) => AppendError::TooLargeDecompressed { max },
        error @ CompressionError::NeedsMemory(_) => AppendError::NeedsMemory(error.to_string()),
        other => AppendError::Corrupt(other.to_string()),
    }
}
