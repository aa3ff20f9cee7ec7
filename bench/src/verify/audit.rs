//! Reads the log back from the run's first offsets to the end, without a consumer group.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::Message as _;

use super::RunContext;
use crate::checker::LogRecord;
use crate::client::{ClientErrorLogger, assign, watermarks};
use crate::record;

/// Tracks the progress of reading the log.
pub(super) struct Audit {
    reader: BaseConsumer<ClientErrorLogger>,
    /// For each partition, the next offset to read and the end.
    remaining: Vec<(i64, i64)>,
    /// The number of this run's offsets that the broker deleted before they were read.
    expired: u64,
}

impl Audit {
    /// Covers the offsets from `bases` to the current end offsets.
    pub(super) fn new(
        load: &RunContext,
        reader: BaseConsumer<ClientErrorLogger>,
        bases: &[i64],
    ) -> anyhow::Result<Self> {
        let deadline = Instant::now() + load.step_timeout();
        let offsets = watermarks(&reader, &load.topic, load.partitions, deadline)?;

        let expired = offsets
            .iter()
            .zip(bases)
            .map(|((start, _), base)| start.saturating_sub(*base).max(0).unsigned_abs())
            .sum();
        let remaining =
            offsets.into_iter().zip(bases).map(|((start, next), base)| (start.max(*base), next)).collect();
        Ok(Self { reader, remaining, expired })
    }

    /// Passes every record to `on_record`. Returns the number of this run's offsets that the broker had
    /// already deleted.
    ///
    /// # Errors
    ///
    /// Fails if the step timeout expires before the end is reached.
    pub(super) fn read(
        mut self,
        load: &RunContext,
        mut on_record: impl FnMut(LogRecord),
    ) -> anyhow::Result<u64> {
        let from = (0..).zip(&self.remaining).map(|(partition, (next, _))| (partition, *next));
        assign(&self.reader, &load.topic, from)?;

        let deadline = Instant::now() + load.step_timeout();
        while self.remaining.iter().any(|(next, end)| next < end) {
            if Instant::now() > deadline {
                anyhow::bail!("the log could not be read to its end: {}", self.describe_remaining());
            }

            match self.reader.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => {
                    let partition = message.partition();
                    let offset = message.offset();
                    let read = message.payload().and_then(record::read);
                    if self.advance(partition, offset + 1) {
                        let padding_intact = read.is_some_and(|(_, is_intact)| is_intact);
                        on_record(LogRecord {
                            partition,
                            offset,
                            id: read.map(|(id, _)| id),
                            is_intact: padding_intact,
                        });
                    }
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    // The log may end with records that are hidden from consumers, such as control records.
                    let end = self.remaining.get(usize::try_from(partition)?).map_or(0, |(_, end)| *end);
                    if self.reader.position()?.find_partition(&load.topic, partition).is_some() {
                        self.advance(partition, end);
                    }
                }
                Some(Err(_)) | None => {}
            }
        }

        Ok(self.expired)
    }

    /// Advances a partition's position to `next`. Returns false if it has already reached `next`, or if
    /// `next` is past the end.
    fn advance(&mut self, partition: i32, next: i64) -> bool {
        let slot = usize::try_from(partition).ok().and_then(|partition| self.remaining.get_mut(partition));
        match slot {
            Some((position, end)) if *position < next && next <= *end => {
                *position = next;
                true
            }
            _ => false,
        }
    }

    fn describe_remaining(&self) -> String {
        let unread = (0..).zip(&self.remaining).filter(|(_, (next, end))| next < end);
        let unread = unread
            .map(|(partition, (next, end)): (i32, _)| format!("partition {partition} at {next} of {end}"));
        unread.collect::<Vec<_>>().join(", ")
    }
}
