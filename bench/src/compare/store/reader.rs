//! A cheap consumer that checks that it receives every batch, in order and intact.

use std::ops::Range;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use ottla_wire::batch::{Batch, BatchHeader};
use ottla_wire::{ErrorCode, Records, Str};

use super::STEP_TIMEOUT;
use super::partition::Partition;
use crate::connection::Connection;
use crate::requests::{FETCH_VERSION, fetch};

/// The default `max.partition.fetch.bytes` of consumers.
pub(crate) const FETCH_BYTES: i32 = 1 << 20;

pub(crate) struct CheckingReader {
    connection: Connection,
    topic: Str,
    fetch_bytes: i32,
    check: BatchCheck,
}

/// All batches have the same records, so only the first needs a CRC check. Later batches are compared with
/// it.
#[derive(Default)]
struct BatchCheck(Option<Bytes>);

impl CheckingReader {
    pub fn open(partition: &Partition, fetch_bytes: i32) -> anyhow::Result<Self> {
        let connection = partition.connect()?;
        let topic = partition.topic.clone();
        Ok(Self { connection, topic, fetch_bytes, check: BatchCheck::default() })
    }

    /// Reads all of `offsets`. Returns the bytes received.
    pub fn read(&mut self, mut offsets: Range<i64>) -> anyhow::Result<u64> {
        let start = Instant::now();
        let mut bytes = 0;
        while !offsets.is_empty() {
            ensure!(start.elapsed() < STEP_TIMEOUT, "timed out reading offsets {offsets:?}");
            bytes += self.fetch(&mut offsets.start)?;
        }
        Ok(bytes)
    }

    /// Fetches once and advances `offset`. Returns the total size of the complete batches received.
    pub fn fetch(&mut self, offset: &mut i64) -> anyhow::Result<u64> {
        let response = self.connection.call(&fetch(&self.topic, *offset, self.fetch_bytes), FETCH_VERSION)?;
        let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.context("a fetch response has no partition")?;
        let error = ErrorCode::try_from(partition.error_code)?;
        ensure!(error == ErrorCode::None, "failed to fetch offset {offset}: {}", error.name());

        match partition.records {
            Some(Records::Bytes(records)) => self.check.advance(records, offset),
            _ => Ok(0),
        }
    }
}

impl BatchCheck {
    fn advance(&mut self, mut records: Bytes, offset: &mut i64) -> anyhow::Result<u64> {
        let received = records.len();
        // Apache Kafka ends a response with a partial batch.
        while let Ok(header) = BatchHeader::parse(&records)
            && header.size_in_bytes() <= records.len()
        {
            let batch = Batch::parse(&records.split_to(header.size_in_bytes()))?;
            let offsets = header.base_offset..header.next_offset();
            ensure!(offsets.contains(offset), "expected offset {offset}, received {offsets:?}");

            if self.0.is_none() {
                batch.verify_crc()?;
            }
            let first = self.0.get_or_insert_with(|| batch.body());
            ensure!(*first == batch.body(), "the batch at offset {offset} is damaged");
            *offset = offsets.end;
        }

        Ok((received - records.len()) as u64)
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::batch::{BatchBuilder, Record};

    use super::*;

    fn batch(offset: i64, value: &'static str) -> Bytes {
        let mut batch = BatchBuilder::new(offset);
        batch.push(Record { value: Some(value.into()), ..Record::default() });
        batch.build()
    }

    #[test]
    fn rejects_missing_duplicate_and_corrupt_batches_and_ignores_a_partial_one() {
        let after_first =
            |next| BatchCheck::default().advance([batch(0, "a"), next].concat().into(), &mut 0).ok();
        let size = batch(0, "a").len();
        assert_eq!(after_first(batch(1, "a")), Some(2 * size as u64));
        assert_eq!(after_first(batch(1, "a").slice(..size - 1)), Some(size as u64));
        assert_eq!([batch(2, "a"), batch(0, "a"), batch(1, "b")].map(after_first), [None; 3]);
    }
}
