//! Decodes a partition's fetched batches into records.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use ottla_log::compression::decompress_bounded;
use ottla_wire::batch::{Batch, BatchError, BatchRecord, RecordIter, TimestampType, batches};
use ottla_wire::messages::fetch_response::AbortedTransaction;

use crate::partition::TopicPartition;

const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

/// A consumed record with its partition.
#[derive(Debug)]
pub struct ConsumerRecord {
    pub partition: TopicPartition,
    pub timestamp_type: TimestampType,
    pub record: BatchRecord,
    /// The delivery count, for share groups.
    pub delivery_count: Option<i16>,
}

/// Decompresses a batch and iterates over its records.
pub fn records_of(batch: &Batch) -> anyhow::Result<RecordIter> {
    Ok(RecordIter::new(
        &batch.header,
        decompress_bounded(batch.header.compression()?, &batch.body(), MAX_DECOMPRESSED_BYTES)?,
    ))
}

/// One partition's batches from a fetch response. Only one batch is decompressed at a time.
pub struct FetchedPartition {
    pub partition: TopicPartition,
    /// The next offset to consume.
    pub position: i64,
    batches: VecDeque<Batch>,
    records: Option<(Batch, RecordIter)>,
    /// Aborted transactions that start in later batches, by descending first offset.
    aborted: Vec<AbortedTransaction>,
    /// The producers that are inside an aborted transaction at the current batch.
    aborted_producer_ids: BTreeSet<i64>,
}

impl FetchedPartition {
    /// Ignores a truncated last batch, which brokers may send.
    pub fn new(
        partition: TopicPartition,
        position: i64,
        bytes: &Bytes,
        mut aborted: Vec<AbortedTransaction>,
    ) -> Result<Self, BatchError> {
        let complete = batches(bytes).filter(|batch| !matches!(batch, Err(BatchError::Truncated { .. })));
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Ok(Self {
            partition,
            position,
            batches: complete.collect::<Result<_, _>>()?,
            records: None,
            aborted,
            aborted_producer_ids: BTreeSet::new(),
        })
    }

    /// Returns the next record, skipping control batches and aborted records.
    pub fn next(&mut self, checks_crc: bool) -> anyhow::Result<Option<ConsumerRecord>> {
        loop {
            if let Some((batch, records)) = &mut self.records {
                let position = self.position;
                if let Some(record) = records
                    .find(|result| result.as_ref().map_or(true, |record| record.offset >= position))
                    .transpose()?
                {
                    self.position = record.offset.saturating_add(1);
                    return Ok(Some(ConsumerRecord {
                        partition: self.partition.clone(),
                        timestamp_type: batch.header.timestamp_type(),
                        record,
                        delivery_count: None,
                    }));
                }

                // Compaction may have removed the batch's last records.
                (self.position, self.records) = (position.max(batch.header.next_offset()), None);
            }

            let Some(batch) = self.batches.pop_front() else { return Ok(None) };
            if checks_crc {
                batch.verify_crc()?;
            }

            if self.should_skip(&batch) {
                self.position = self.position.max(batch.header.next_offset());
            } else {
                self.records = Some((batch.clone(), records_of(&batch)?));
            }
        }
    }

    fn should_skip(&mut self, Batch { header, .. }: &Batch) -> bool {
        while let Some(aborted_txn) =
            self.aborted.pop_if(|transaction| transaction.first_offset <= header.last_offset())
        {
            self.aborted_producer_ids.insert(aborted_txn.producer_id);
        }
        if header.is_control() {
            self.aborted_producer_ids.remove(&header.producer_id);
        }

        header.is_control()
            || (header.is_transactional() && self.aborted_producer_ids.contains(&header.producer_id))
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::batch::{BatchBuilder, Record};
    use proptest::prelude::*;

    use super::*;

    /// Builds a transactional batch of two records.
    fn batch(offset: i64, producer: i64, is_marker: bool) -> Bytes {
        let mut builder =
            BatchBuilder::new(offset).producer(producer, 0, 0).transactional(true).control(is_marker);
        (0..2).for_each(|_| builder.push(Record::default()));
        builder.build()
    }

    fn offsets(bytes: &[u8], position: i64) -> anyhow::Result<(Vec<i64>, i64)> {
        let aborted = vec![AbortedTransaction { producer_id: 1, first_offset: 2, ..Default::default() }];
        let mut fetched = FetchedPartition::new(
            TopicPartition::new(&"t".into(), 0),
            position,
            &Bytes::copy_from_slice(bytes),
            aborted,
        )?;

        let read: anyhow::Result<Vec<_>> = std::iter::from_fn(|| fetched.next(false).transpose()).collect();
        Ok((read?.iter().map(|consumed| consumed.record.offset).collect(), fetched.position))
    }

    fn log() -> Vec<u8> {
        [batch(0, 2, false), batch(2, 1, false), batch(4, 1, true), batch(6, 1, false), batch(8, 1, true)]
            .concat()
    }

    #[test]
    fn skips_markers_aborted_records_and_a_truncated_batch() {
        let bytes = [&log()[..], &batch(10, 2, false)[..65]].concat();
        assert_eq!(offsets(&bytes, 1).unwrap(), (vec![1, 6, 7], 10));
    }

    proptest! {
        #[test]
        fn corrupt_batches_never_repeat_an_offset(at in 0..log().len(), byte: u8) {
            let mut bytes = log();
            bytes[at] = byte;
            if let Ok((read, _)) = offsets(&bytes, 0) {
                prop_assert!(read.is_sorted_by(|one, next| one < next));
            }
        }
    }
}
