//! Rebuilds a batch for another codec, or because its inner offsets are not consecutive. Records are copied
//! one by one from the old body to the new, so that the decompressed body is never in memory as a whole.

use super::records::refused;
use super::{Terms, Valid, in_place, largest};
use crate::compression::{self, CompressionError, Packer};
use crate::error::AppendError;
use crate::record_stream::RecordStream;
use ottla_wire::batch::{Batch, BatchHeader, Compression, HEADER_LEN, LOG_OVERHEAD, NO_TIMESTAMP};
use std::io::{self, ErrorKind};

pub(super) fn rebuild(
    batch: &Batch,
    source: Compression,
    target: Compression,
    max_timestamp: i64,
    terms: &Terms<'_>,
) -> Result<Valid, AppendError> {
    let max = terms.config.max_decompressed_bytes;
    let before = batch.body();
    let most = largest(terms).saturating_sub(HEADER_LEN);
    let too_large = || AppendError::TooLarge { size: largest(terms).saturating_add(1), max: largest(terms) };
    let failed = |cause: io::Error| match cause.kind() {
        ErrorKind::FileTooLarge => too_large(),
        _ => refused(source, cause, max),
    };

    let mut records = RecordStream::new(compression::reader(source, &before, max).map_err(failed)?);
    let mut packer = Packer::new(target, terms.config.compression_levels, most);
    let mut times = Times::of(&batch.header);
    for delta in 0..batch.header.record_count {
        records.copy(delta, |before| times.delta(before), &mut packer).map_err(failed)?;
    }
    let body = packer.finish().map_err(|reason| match reason {
        CompressionError::TooLarge(_) => too_large(),
        other => AppendError::invalid(other.to_string()),
    })?;

    let mut header = in_place(&batch.header, target, max_timestamp, before.len(), terms);
    header.base_timestamp = times.base.unwrap_or(NO_TIMESTAMP);
    let length = HEADER_LEN - LOG_OVERHEAD + body.len();
    header.batch_length = i32::try_from(length).map_err(|_| too_large())?;
    header.seal(&body);
    Ok(Valid { header, body: body.into() })
}

/// Rebases timestamp deltas on the first record's timestamp.
struct Times<'a> {
    before: &'a BatchHeader,
    base: Option<i64>,
}

impl<'a> Times<'a> {
    fn of(before: &'a BatchHeader) -> Self {
        Self { before, base: None }
    }

    fn delta(&mut self, before: i64) -> i64 {
        let timestamp = self.before.timestamp_of(before);
        timestamp.wrapping_sub(*self.base.get_or_insert(timestamp))
    }
}
