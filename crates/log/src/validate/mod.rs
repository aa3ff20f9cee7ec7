//! Validates a batch on the leader, and sets its header fields before the append.
//!
//! A batch is rebuilt only if it needs another codec or its offset deltas are not consecutive. Otherwise only
//! header fields change, and the records are scanned once without allocation. Compressed records are streamed
//! instead of being held in memory.

mod rebuild;
mod records;

#[cfg(test)]
mod tests;

use crate::config::{CompressionType, LogConfig};
use crate::error::AppendError;
use crate::types::{AppendOrigin, LeaderEpoch, Offset, TimestampMs};
use bytes::Bytes;
use ottla_wire::batch::{
    Batch, BatchHeader, Compression, HEADER_LEN, LOG_OVERHEAD, MAGIC_OFFSET, TimestampType,
};
use records::RecordValidator;

/// The minimum batch length in any format version, excluding the base offset and the length field.
const MIN_BATCH_LENGTH: usize = 14;

/// The configuration to validate against, and the values to set in the header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValidationContext<'a> {
    pub config: &'a LogConfig,
    pub base_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub origin: AppendOrigin,
    pub now: TimestampMs,
}

/// A batch that may be appended: offsets, epoch, timestamps and checksum are set in `header`.
#[derive(Clone, Debug)]
pub(crate) struct PreparedBatch {
    pub header: BatchHeader,
    pub body: Bytes,
}

/// Checks the records of one append, which must be exactly one batch.
pub(crate) fn validate(
    records: &Bytes,
    context: &ValidationContext<'_>,
) -> Result<PreparedBatch, AppendError> {
    let batch = only_batch(records)?;
    let source = check_batch(&batch, context)?;

    let body = batch.body();
    let mut rules = RecordValidator::new(&batch.header, context);
    rules.walk(source, &body, context.config.max_decompressed_bytes)?;
    let summary = rules.finish()?;

    let target = match context.config.compression_type {
        CompressionType::Producer => source,
        // Control batches are never recompressed.
        CompressionType::Fixed(_) if batch.header.is_control() => source,
        CompressionType::Fixed(codec) => codec,
    };
    if target != source || !summary.offsets_in_order {
        return rebuild::rebuild(&batch, source, target, summary.max_timestamp, context);
    }

    Ok(PreparedBatch {
        header: updated_header(&batch.header, source, summary.max_timestamp, body.len(), context),
        body,
    })
}

/// Extracts the request's single batch. As in Kafka, a partial batch is ignored.
fn only_batch(records: &Bytes) -> Result<Batch, AppendError> {
    let size = next_size(records)?
        .ok_or(AppendError::NotOneBatch("the request contains no complete record batch"))?;
    if matches!(records.get(MAGIC_OFFSET), Some(0 | 1)) {
        return Err(AppendError::NotOneBatch("only record batches with magic version 2 are allowed"));
    }

    let batch = Batch::parse(records).map_err(|reason| AppendError::Corrupt(reason.to_string()))?;
    if next_size(records.get(size..).unwrap_or_default())?.is_some() {
        return Err(AppendError::NotOneBatch("exactly one record batch is allowed per partition"));
    }
    Ok(batch)
}

/// The size of the first batch, if it is complete.
fn next_size(records: &[u8]) -> Result<Option<usize>, AppendError> {
    let Some((head, _)) = records.split_first_chunk::<LOG_OVERHEAD>() else { return Ok(None) };
    let [.., a, b, c, d] = *head;
    let length = i32::from_be_bytes([a, b, c, d]);
    let body = usize::try_from(length).ok().filter(|body| *body >= MIN_BATCH_LENGTH);
    let Some(body) = body else {
        return Err(AppendError::Corrupt(format!("invalid record batch size of {length} bytes")));
    };

    match records.get(MAGIC_OFFSET) {
        None => Ok(None),
        Some(0..=2) => Ok(Some(LOG_OVERHEAD + body).filter(|size| *size <= records.len())),
        Some(magic) => Err(AppendError::Corrupt(format!("unknown record batch magic {magic}"))),
    }
}

/// Validates the header and the checksum. Returns the codec.
fn check_batch(batch: &Batch, context: &ValidationContext<'_>) -> Result<Compression, AppendError> {
    let header = &batch.header;
    match context.origin {
        AppendOrigin::Client if header.base_offset != 0 => {
            return Err(AppendError::invalid(format!(
                "base offset of the record batch should be 0, but it is {}",
                header.base_offset
            )));
        }
        AppendOrigin::Raft if header.partition_leader_epoch != context.leader_epoch.0 => {
            return Err(AppendError::invalid(
                "internal error: a metadata batch lacks the quorum leader's current epoch; report this \
                 bug",
            ));
        }
        _ => {}
    }

    check_size(batch.bytes.len(), context)?;
    batch.verify_crc().map_err(|reason| AppendError::Corrupt(reason.to_string()))?;
    check_offsets(header, context.origin)?;
    header.compression().map_err(|reason| AppendError::UnsupportedCompression(reason.to_string()))
}

pub(crate) fn check_size(size: usize, context: &ValidationContext<'_>) -> Result<(), AppendError> {
    let max = max_batch_size(context);
    if size > max { Err(AppendError::TooLarge { size, max }) } else { Ok(()) }
}

/// The maximum batch size in bytes. Batches of the metadata quorum have no limit.
fn max_batch_size(context: &ValidationContext<'_>) -> usize {
    match context.origin {
        AppendOrigin::Raft => usize::MAX,
        _ => usize::try_from(context.config.max_message_bytes).unwrap_or(usize::MAX),
    }
}

fn check_offsets(header: &BatchHeader, origin: AppendOrigin) -> Result<(), AppendError> {
    let span = i64::from(header.last_offset_delta) + 1;
    if span <= 0 {
        return Err(AppendError::invalid(format!(
            "batch has an invalid offset range: [{}, {}]; check the producer's client library",
            header.base_offset,
            header.last_offset()
        )));
    }
    if header.record_count <= 0 {
        return Err(AppendError::invalid(format!(
            "invalid reported count for record batch: {}; a batch must have at least one record",
            header.record_count
        )));
    }
    if i64::from(header.record_count) != span {
        return Err(AppendError::invalid(format!(
            "inconsistent batch offset range [{}, {}] and count of records {}; check the producer's \
             client library",
            header.base_offset,
            header.last_offset(),
            header.record_count
        )));
    }

    if origin != AppendOrigin::Client {
        return Ok(());
    }
    if header.is_control() {
        return Err(AppendError::invalid("clients are not allowed to write control records"));
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return Err(AppendError::invalid(format!(
            "invalid sequence number {} in record batch with producerId {}",
            header.base_sequence, header.producer_id
        )));
    }
    Ok(())
}

/// The header to be stored with the unchanged body. The new checksum is computed without reading the body.
fn updated_header(
    original: &BatchHeader,
    compression: Compression,
    max_timestamp: i64,
    body_len: usize,
    context: &ValidationContext<'_>,
) -> BatchHeader {
    let mut header = *original;
    header.base_offset = context.base_offset.0;
    header.partition_leader_epoch = context.leader_epoch.0;
    header.max_timestamp = match context.config.timestamp_type {
        TimestampType::CreateTime => max_timestamp,
        TimestampType::LogAppendTime => context.now.0,
    };
    header.set_attributes(compression, context.config.timestamp_type);

    if header.max_timestamp != original.max_timestamp || header.attributes != original.attributes {
        header.crc = header.crc_changed_from(original, body_len);
    }

    debug_assert_eq!(header.size_in_bytes(), HEADER_LEN + body_len);
    header
}
