//! Reads the records that are copied to a dead-letter queue (DLQ), in bounded memory.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_log::compression::CompressionError;
use ottla_log::record_reader::RecordReader;
use ottla_wire::Str;
use ottla_wire::batch::{Batch, BatchRecord, Record, batches};
use tracing::warn;

use crate::partition::TopicPartition;

/// The bytes of source records to read at a time, both stored and decompressed.
pub(super) const READ_BYTES: usize = 256 << 10;
/// The maximum decompressed size of a source batch.
const MAX_BODY_BYTES: usize = 256 << 20;

/// The keys, values and headers of records, by offset. A record that cannot be copied has none of them.
pub(super) type SourceRecords = BTreeMap<i64, Record>;

struct Copies {
    offsets: RangeInclusive<i64>,
    max_record_bytes: usize,
    records: SourceRecords,
    bytes: usize,
}

/// Copies the first of the records at `offsets` from the `stored` batches, up to about [`READ_BYTES`].
pub(super) fn source_records(
    partition: &TopicPartition,
    stored: &Bytes,
    offsets: RangeInclusive<i64>,
    max_record_bytes: usize,
) -> io::Result<SourceRecords> {
    let mut copies = Copies { offsets, max_record_bytes, records: SourceRecords::new(), bytes: 0 };
    for batch in batches(stored) {
        let batch = batch.map_err(io::Error::other)?;
        if copies.ends_before(batch.header.base_offset) {
            break;
        }

        match copies.add(&batch) {
            // A retry would fail again, and block the share group for good.
            Err(error @ CompressionError::NeedsMemory(_)) => {
                warn!(%partition, offset = batch.header.base_offset, %error,
                    "writing dead-letter queue records without the original key, value and headers");
                copies.records.entry(batch.header.last_offset().min(*copies.offsets.end())).or_default();
            }
            added => added.map_err(io::Error::other)?,
        }
    }
    Ok(copies.records)
}

impl Copies {
    fn ends_before(&self, offset: i64) -> bool {
        offset > *self.offsets.end() || self.bytes > READ_BYTES
    }

    fn add(&mut self, batch: &Batch) -> Result<(), CompressionError> {
        let mut reader = RecordReader::new(batch, MAX_BODY_BYTES)?;
        while let Some(offset) = reader.advance()?.filter(|offset| !self.ends_before(*offset)) {
            if offset < *self.offsets.start() {
                continue;
            }

            let record = reader.read(self.max_record_bytes)?.map(copy_of).unwrap_or_default();
            self.bytes += memory_bytes(&record);
            self.records.insert(offset, record);
        }
        Ok(())
    }
}

fn copy_of(source: BatchRecord) -> Record {
    Record { key: source.key, value: source.value, headers: source.headers, ..Record::default() }
}

fn memory_bytes(record: &Record) -> usize {
    let len = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
    let header_bytes = |header: &(Str, Option<Bytes>)| size_of_val(header) + header.0.len() + len(&header.1);
    len(&record.key) + len(&record.value) + record.headers.iter().map(header_bytes).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use ottla_log::CompressionLevels;
    use ottla_log::compression::{Compression, compress};
    use ottla_wire::batch::BatchBuilder;

    use super::*;

    #[test]
    fn a_large_batch_is_copied_in_steps_and_without_its_oversized_records() {
        let mut builder = BatchBuilder::new(10);
        for kib in [1, 100, 2000, 100, 100, 100] {
            let headers = vec![("origin".into(), Some("test".into()))];
            builder.push(Record { value: Some(vec![0; kib << 10].into()), headers, ..Record::default() });
        }
        let zstd = |body: &[u8]| compress(Compression::Zstd, CompressionLevels::default(), body);
        let stored = builder.build_with(Compression::Zstd, zstd).unwrap();

        let copied = |offsets| {
            let records = source_records(&TopicPartition::new("t", 0), &stored, offsets, 1 << 20).unwrap();
            let sizes = |(offset, record): (i64, Record)| {
                (offset, record.value.map_or(0, |value| value.len() >> 10), record.headers.len())
            };
            records.into_iter().map(sizes).collect::<Vec<_>>()
        };
        assert_eq!(copied(11..=15), [(11, 100, 1), (12, 0, 0), (13, 100, 1), (14, 100, 1)]);
        assert_eq!(copied(15..=20), [(15, 100, 1)]);
        assert_eq!(copied(10..=10), [(10, 1, 1)]);
    }
}
