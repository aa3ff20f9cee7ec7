//! Rebuilds a batch for another codec, or because its inner offsets are not consecutive. Records are copied
//! one by one from the old body to the new, so that the decompressed body is never in memory as a whole.

use super::records::map_read_error;
use super::{PreparedBatch, ValidationContext, max_batch_size, updated_header};
use crate::compression::{self, CompressionError, Source, Target};
use crate::error::AppendError;
use crate::record_stream::{RecordHead, RecordStream};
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

    let (decompressor, mut compressor) = compression::transcoder(
        Source { codec: source, body: &old_body, max_bytes: max },
        Target { codec: target, levels: context.config.compression_levels, max_bytes: max_body_len },
    )
    .map_err(map_error)?;

    let mut records = RecordStream::buffered(decompressor);
    let mut rebaser = TimestampRebaser::new(&batch.header);
    for offset_delta in 0..batch.header.record_count {
        let head = records.head().map_err(map_error)?;
        let timestamp_delta = rebaser.delta(head.timestamp_delta);
        let head = RecordHead { attributes: 0, timestamp_delta, offset_delta, ..head };
        records.copy_rest(head, &mut compressor).map_err(map_error)?;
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
