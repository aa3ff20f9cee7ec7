//! Rebuilds a batch for another codec, or because its inner offsets are not consecutive. Records are copied
//! one by one from the old body to the new, so that the decompressed body is never in memory as a whole.

use super::records::map_read_error;
use super::{PreparedBatch, ValidationContext, max_batch_size, updated_header};
use crate::compression::{self, CompressionError, StreamingCompressor};
use crate::error::AppendError;
use crate::record_stream::RecordStream;
use ottla_wire::batch::{Batch, BatchHeader, Compression, HEADER_LEN, LOG_OVERHEAD, NO_TIMESTAMP};
use std::io::{self, ErrorKind};

pub(super) fn rebuild(
    batch: &Batch,
    source: Compression,
    target: Compression,
    max_timestamp: i64,
    context: &ValidationContext<'_>,
) -> Result<PreparedBatch, AppendError> {
    let max = context.config.max_decompressed_bytes;
    let old_body = batch.body();
    let max_body_len = max_batch_size(context).saturating_sub(HEADER_LEN);
    let too_large = || AppendError::TooLarge {
        size: max_batch_size(context).saturating_add(1),
        max: max_batch_size(context),
    };
    let map_error = |cause: io::Error| match cause.kind() {
        ErrorKind::FileTooLarge => too_large(),
        _ => map_read_error(source, cause, max),
    };

    let mut records = RecordStream::new(compression::reader(source, &old_body, max).map_err(map_error)?);
    let mut compressor = StreamingCompressor::new(target, context.config.compression_levels, max_body_len);
    let mut rebaser = TimestampRebaser::new(&batch.header);
    for delta in 0..batch.header.record_count {
        records.copy(delta, |old_delta| rebaser.delta(old_delta), &mut compressor).map_err(map_error)?;
    }
    let body = compressor.finish().map_err(|reason| match reason {
        CompressionError::TooLarge(_) => too_large(),
        other => AppendError::invalid(other.to_string()),
    })?;

    let mut header = updated_header(&batch.header, target, max_timestamp, old_body.len(), context);
    header.base_timestamp = rebaser.base.unwrap_or(NO_TIMESTAMP);
    let length = HEADER_LEN - LOG_OVERHEAD + body.len();
    header.batch_length = i32::try_from(length).map_err(|_| too_large())?;
    header.seal(&body);
    Ok(PreparedBatch { header, body: body.into() })
}

/// Rebases timestamp deltas on the first record's timestamp.
struct TimestampRebaser<'a> {
    original: &'a BatchHeader,
    base: Option<i64>,
}

impl<'a> TimestampRebaser<'a> {
    fn new(original: &'a BatchHeader) -> Self {
        Self { original, base: None }
    }

    fn delta(&mut self, old_delta: i64) -> i64 {
        let timestamp = self.original.timestamp_of(old_delta);
        timestamp.wrapping_sub(*self.base.get_or_insert(timestamp))
    }
}
