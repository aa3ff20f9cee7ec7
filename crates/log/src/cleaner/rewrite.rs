//! Rewrites a batch with only its retained records, as a stream.
//!
//! The result can be hundreds of times larger than the original, if the producer's encoder found repetitions
//! that the broker's does not. Followers and consumers read a batch as a whole, so such a result is written
//! as several batches. Together they cover the original's offsets and sequence numbers.

use super::scan::Body;
use crate::compression::{self, CodecMemory, Compression, CompressionError, Source, Target};
use crate::config::LogConfig;
use crate::record_stream::{RecordHead, RecordStream};
use bytes::Bytes;
use ottla_wire::batch::{BatchError, BatchHeader, HEADER_LEN, LOG_OVERHEAD, NO_TIMESTAMP, TimestampType};
use std::io::{self, BufRead, ErrorKind, Write};

/// A delete horizon lengthens each timestamp delta, which can more than double tiny records.
const ORDINARY_GROWTH: usize = 3;

/// The records of a batch that are retained, by their position in it.
#[derive(Debug, Default)]
pub(super) struct RetainedRecords {
    bits: Vec<u64>,
    len: usize,
    count: i32,
}

impl RetainedRecords {
    /// Adds the decision for the next record.
    pub(super) fn push(&mut self, is_retained: bool) {
        if self.len.is_multiple_of(64) {
            self.bits.push(0);
        }
        if let Some(word) = self.bits.last_mut().filter(|_| is_retained) {
            *word |= 1 << (self.len % 64);
            self.count += 1;
        }
        self.len += 1;
    }

    pub(super) fn count(&self) -> i32 {
        self.count
    }

    fn contains(&self, index: usize) -> bool {
        self.bits.get(index / 64).is_some_and(|word| word & (1 << (index % 64)) != 0)
    }
}

/// A batch that is being rewritten. Its records keep their offsets, timestamps and sequence numbers.
#[derive(Debug)]
pub(super) struct BatchRewrite {
    original: BatchHeader,
    body: Body,
    retained: RetainedRecords,
    /// The delete horizon to set.
    horizon: Option<i64>,
    written: Progress,
    /// The most records to put into one batch.
    max_records: i32,
}

/// How far the original has been copied.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The position of the next record to examine.
    index: usize,
    /// The number of records copied.
    records: i32,
    /// The offset delta of the last one.
    last_offset_delta: i32,
    /// The largest timestamp among those of the current batch.
    max_timestamp: i64,
}

impl BatchRewrite {
    pub(super) fn new(
        original: BatchHeader,
        body: Body,
        retained: RetainedRecords,
        horizon: Option<i64>,
    ) -> Self {
        let written = Progress { index: 0, records: 0, last_offset_delta: -1, max_timestamp: NO_TIMESTAMP };
        Self { original, body, max_records: retained.count(), retained, horizon, written }
    }

    /// The header and body of the next batch to write. No codec memory stays leased between calls, because
    /// the caller waits for the disk.
    pub(super) fn next_batch(
        &mut self,
        config: &LogConfig,
    ) -> Result<Option<(BatchHeader, Bytes)>, CompressionError> {
        if self.written.records == self.retained.count() {
            return Ok(None);
        }

        loop {
            let mut progress = Progress { max_timestamp: NO_TIMESTAMP, ..self.written };
            let encoded = self.encode(config, &mut progress);
            let attempted = progress.records - self.written.records;
            match encoded {
                Ok(body) => {
                    let header = self.header(progress, &body)?;
                    self.written = progress;
                    // A few large records must not leave all later ones in tiny batches.
                    self.max_records = self.max_records.saturating_mul(2);
                    return Ok(Some((header, body.into())));
                }
                Err(CompressionError::TooLarge(_)) if attempted > 1 => self.max_records = attempted / 2,
                Err(CompressionError::TooLarge(max)) => return Err(CompressionError::NeedsMemory(max)),
                Err(other) => return Err(other),
            }
        }
    }

    /// The largest body that is written.
    fn max_body_bytes(&self) -> usize {
        let ordinary = self.original.size_in_bytes().saturating_mul(ORDINARY_GROWTH);
        ordinary.max(CodecMemory::current().limit() / 4)
    }

    fn encode(&self, config: &LogConfig, progress: &mut Progress) -> Result<Vec<u8>, CompressionError> {
        let source = Source { codec: self.body.codec, body: &self.body.bytes, max_bytes: usize::MAX };
        let max_bytes = self.max_body_bytes();
        let target =
            Target { codec: self.original.compression()?, levels: config.compression_levels, max_bytes };
        let map_error = |cause| compression::decode_error(target.codec, cause, max_bytes);

        let (input, mut output) = compression::transcoder(source, target).map_err(map_error)?;
        let copied = match source.codec {
            Compression::None => self.copy_records(RecordStream::new(source.body), progress, &mut output),
            _ => self.copy_records(RecordStream::buffered(input), progress, &mut output),
        };
        copied.map_err(map_error)?;
        output.finish()
    }

    /// Copies the retained records from `progress` on, up to `max_records`.
    fn copy_records(
        &self,
        mut records: RecordStream<impl BufRead>,
        progress: &mut Progress,
        output: &mut impl Write,
    ) -> io::Result<()> {
        let start = *progress;
        let end = start.records.saturating_add(self.max_records).min(self.retained.count());

        for index in 0..self.retained.len {
            let head = records.head()?;
            if index < start.index || !self.retained.contains(index) {
                records.skip_rest(head)?;
                continue;
            }

            let timestamp = self.original.base_timestamp.wrapping_add(head.timestamp_delta);
            *progress = Progress {
                index: index + 1,
                records: progress.records + 1,
                last_offset_delta: head.offset_delta,
                max_timestamp: progress.max_timestamp.max(timestamp),
            };

            let timestamp_delta =
                timestamp.wrapping_sub(self.horizon.unwrap_or(self.original.base_timestamp));
            let offset_delta = head.offset_delta.wrapping_sub(self.first_offset_delta());
            records.copy_rest(RecordHead { timestamp_delta, offset_delta, ..head }, output)?;
            if progress.records == end {
                return Ok(());
            }
        }
        Err(ErrorKind::UnexpectedEof.into())
    }

    /// Where the next batch starts, relative to the original.
    fn first_offset_delta(&self) -> i32 {
        self.written.last_offset_delta.wrapping_add(1)
    }

    /// The header of the batch that ends at `progress`.
    fn header(&self, progress: Progress, body: &[u8]) -> Result<BatchHeader, BatchError> {
        let mut header = self.original;
        let shift = self.first_offset_delta();
        let is_last = progress.records == self.retained.count();
        let last_offset_delta = if is_last { header.last_offset_delta } else { progress.last_offset_delta };

        header.base_offset = header.base_offset.saturating_add(shift.into());
        header.base_sequence = BatchHeader { last_offset_delta: shift, ..header }.last_sequence();
        header.last_offset_delta = last_offset_delta.wrapping_sub(shift);
        header.record_count = progress.records - self.written.records;

        if let Some(horizon) = self.horizon {
            header.set_delete_horizon_ms(horizon);
        }
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = progress.max_timestamp;
        }

        header.batch_length = i32::try_from(HEADER_LEN - LOG_OVERHEAD + body.len())
            .map_err(|_| BatchError::Build("the compacted batch exceeds 2 GiB"))?;
        header.seal(body);
        Ok(header)
    }
}
