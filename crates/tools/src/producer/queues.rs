//! The record accumulator: per-partition queues of batches that wait to be sent. It does no I/O.
//!
//! A partition's batches keep their order across retries. A batch gets its sequence number when it is first
//! sent, and keeps it until the producer ID or epoch changes.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_log::compression::compress;
use ottla_wire::Str;
use ottla_wire::batch::{BatchBuilder, BatchHeader, HEADER_LEN};
use tokio::time::Instant;

use super::partitioner;
use super::settings::ProducerSettings;

/// The maximum size of a record without key, value and headers, in bytes.
const RECORD_OVERHEAD: usize = 21;

/// A record to send.
#[derive(Debug, Clone, Copy, Default)]
pub struct Record<'a> {
    /// Milliseconds since the Unix epoch.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [(Str, Option<Bytes>)],
}

impl Record<'_> {
    /// An upper bound on the encoded size, in bytes.
    pub fn size(&self) -> usize {
        let headers =
            self.headers.iter().map(|(name, value)| 10 + name.len() + value.as_ref().map_or(0, Bytes::len));
        RECORD_OVERHEAD
            + self.key.map_or(0, <[u8]>::len)
            + self.value.map_or(0, <[u8]>::len)
            + headers.sum::<usize>()
    }
}

/// A record batch for one partition, with the caller's tag for each record.
pub struct Batch<T> {
    pub partition: usize,
    pub tags: Vec<T>,
    pub created_at: Instant,
    pub attempts: u32,
    /// Bytes before compression.
    size: usize,
    builder: Option<BatchBuilder>,
    encoded: Bytes,
    /// The producer ID and epoch in the encoded batch.
    producer_id_and_epoch: Option<ProducerIdAndEpoch>,
}

/// A producer ID and epoch.
pub type ProducerIdAndEpoch = (i64, i16);

impl<T> Batch<T> {
    /// The encoded batch.
    pub fn bytes(&self) -> &Bytes {
        &self.encoded
    }

    fn seal(
        &mut self,
        id_and_epoch: Option<ProducerIdAndEpoch>,
        sequence: i32,
        settings: &ProducerSettings,
    ) -> anyhow::Result<()> {
        let (id, epoch, sequence) = id_and_epoch.map_or((-1, -1, -1), |(id, epoch)| (id, epoch, sequence));
        self.producer_id_and_epoch = id_and_epoch;

        if let Some(builder) = self.builder.take() {
            let compress_body =
                |body: &[u8]| anyhow::Ok(compress(settings.compression, settings.levels, body)?);
            let builder = builder.producer(id, epoch, sequence).transactional(settings.is_transactional);
            self.encoded = builder.build_with(settings.compression, compress_body)?;
            return Ok(());
        }

        let body = self.encoded.slice(HEADER_LEN..);
        let mut header = BatchHeader {
            producer_id: id,
            producer_epoch: epoch,
            base_sequence: sequence,
            ..BatchHeader::parse(&self.encoded)?
        };
        header.seal(&body);
        self.encoded = [&header.to_bytes()[..], &body].concat().into();
        Ok(())
    }
}

struct Queue<T> {
    batches: VecDeque<Batch<T>>,
    leader: Option<i32>,
    sequence: i32,
}

/// The batches of one topic.
pub struct RecordAccumulator<T> {
    pub settings: ProducerSettings,
    partitions: Vec<Queue<T>>,
    producer_id_and_epoch: Option<ProducerIdAndEpoch>,
    /// The sticky partition for records without a key, and the bytes assigned to it so far.
    sticky: (usize, usize),
    /// The total size of queued and in-flight batches.
    buffered_bytes: usize,
}

impl<T> RecordAccumulator<T> {
    /// `seed` selects the first sticky partition.
    pub fn new(settings: ProducerSettings, seed: usize) -> Self {
        Self {
            settings,
            partitions: Vec::new(),
            producer_id_and_epoch: None,
            sticky: (seed, 0),
            buffered_bytes: 0,
        }
    }

    /// Sets the leader of each partition.
    pub fn set_leaders(&mut self, leaders: &[Option<i32>]) {
        let count = leaders.len().max(self.partitions.len());
        self.partitions.resize_with(count, || Queue { batches: VecDeque::new(), leader: None, sequence: 0 });
        self.partitions
            .iter_mut()
            .enumerate()
            .for_each(|(index, queue)| queue.leader = leaders.get(index).copied().flatten());
    }

    /// Sets the producer ID and epoch, and resets all sequence numbers.
    pub fn set_producer_id_and_epoch(&mut self, id_and_epoch: ProducerIdAndEpoch) {
        self.producer_id_and_epoch = Some(id_and_epoch);
        self.partitions.iter_mut().for_each(|queue| queue.sequence = 0);
    }

    /// The total size of queued and in-flight batches.
    pub fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Appends a record. Returns true if it started a new batch behind an existing one.
    pub fn push(&mut self, record: Record<'_>, tag: T, now: Instant) -> bool {
        let size = record.size();
        let limit = self.settings.batch_size.min(self.settings.max_request_size);
        let count = self.partitions.len();
        let partition =
            record.key.map_or_else(|| self.sticky_partition(size), |key| partitioner::of_key(key, count));
        let Some(queue) = self.partitions.get_mut(partition) else { return false };

        let fits =
            queue.batches.back().is_some_and(|last| last.builder.is_some() && last.size + size <= limit);
        if !fits {
            let new_builder = Some(BatchBuilder::new(0));
            let encoded = Bytes::new();
            queue.batches.push_back(Batch {
                partition,
                tags: Vec::new(),
                created_at: now,
                attempts: 0,
                size: 0,
                builder: new_builder,
                encoded,
                producer_id_and_epoch: None,
            });
        }

        if let Some(Batch { builder: Some(builder), tags, size: total, .. }) = queue.batches.back_mut() {
            builder.push_at(
                builder.record_count(),
                record.timestamp,
                record.key,
                record.value,
                record.headers,
            );
            self.buffered_bytes += builder.size_in_bytes() - *total;
            *total = builder.size_in_bytes();
            tags.push(tag);
        }

        !fits && queue.batches.len() > 1
    }

    /// Picks the partition for a record without a key. Switches after `batch.size` bytes, and avoids
    /// leaderless partitions.
    fn sticky_partition(&mut self, size: usize) -> usize {
        let count = self.partitions.len().max(1);
        let (current, sticky_bytes) = self.sticky;
        let has_leader =
            |index: &usize| self.partitions.get(*index).is_some_and(|queue| queue.leader.is_some());
        let should_switch = sticky_bytes > 0 && sticky_bytes + size > self.settings.batch_size;
        let first = current % count + usize::from(should_switch);
        let chosen =
            (first..first + count).map(|index| index % count).find(has_leader).unwrap_or(first % count);

        self.sticky = (chosen, if should_switch { size } else { sticky_bytes + size });
        chosen
    }

    /// For each partition with records, its leader and when its first batch is ready to send.
    pub fn ready_times(&self, linger: std::time::Duration) -> impl Iterator<Item = (Option<i32>, Instant)> {
        self.partitions.iter().filter_map(move |queue| {
            let first = queue.batches.front()?;
            let is_closed =
                queue.batches.len() > 1 || first.builder.is_none() || first.size >= self.settings.batch_size;
            Some((queue.leader, if is_closed { first.created_at } else { first.created_at + linger }))
        })
    }

    /// Dequeues the first batch of each partition on `leader`, oldest first, up to `max.request.size`.
    pub fn drain_for_leader(&mut self, leader: i32) -> anyhow::Result<Vec<Batch<T>>> {
        let mut leader_queues: Vec<_> =
            self.partitions.iter_mut().filter(|queue| queue.leader == Some(leader)).collect();
        leader_queues.sort_by_key(|queue| queue.batches.front().map(|first| first.created_at));

        let mut drained = Vec::new();
        let mut size = 0;
        for queue in leader_queues {
            let fits =
                |first: &mut Batch<T>| size == 0 || size + first.size <= self.settings.max_request_size;
            let Some(mut batch) = queue.batches.pop_front_if(fits) else { continue };
            if batch.builder.is_some() || batch.producer_id_and_epoch != self.producer_id_and_epoch {
                batch.seal(self.producer_id_and_epoch, queue.sequence, &self.settings)?;
                queue.sequence = queue.sequence.wrapping_add(i32::try_from(batch.tags.len())?) & i32::MAX;
            }
            (size, batch.attempts) = (size + batch.size, batch.attempts.saturating_add(1));
            drained.push(batch);
        }

        Ok(drained)
    }

    /// Requeues batches for a retry. They must be in send order.
    pub fn requeue(&mut self, batches: Vec<Batch<T>>) {
        for batch in batches.into_iter().rev() {
            if let Some(queue) = self.partitions.get_mut(batch.partition) {
                queue.batches.push_front(batch);
            }
        }
    }

    /// Removes the batches that have exceeded `delivery.timeout.ms`.
    pub fn remove_expired(&mut self, now: Instant) -> Vec<Batch<T>> {
        let is_expired = |batch: &mut Batch<T>| batch.created_at + self.settings.delivery_timeout <= now;
        let mut expired = Vec::new();
        for queue in &mut self.partitions {
            expired.extend(std::iter::from_fn(|| queue.batches.pop_front_if(is_expired)));
        }
        expired
    }

    /// Releases the buffer memory of a completed batch.
    pub fn release(&mut self, batch: &Batch<T>) {
        self.buffered_bytes -= batch.size;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties::Properties;

    /// Each record fills a batch.
    fn queues(leaders: &[Option<i32>], records: u8) -> RecordAccumulator<u8> {
        let mut queues = RecordAccumulator::new(
            ProducerSettings::from_properties(&Properties::default().with(&["batch.size=1".to_owned()]))
                .unwrap(),
            0,
        );
        queues.set_leaders(leaders);
        queues.set_producer_id_and_epoch((7, 0));
        for tag in 0..records {
            queues.push(Record::default(), tag, Instant::now());
        }
        queues
    }

    fn next(queues: &mut RecordAccumulator<u8>) -> (Batch<u8>, (u8, i64, i32)) {
        let batch = queues.drain_for_leader(1).unwrap().pop().unwrap();
        let parsed = ottla_wire::batch::Batch::parse(batch.bytes()).unwrap();
        parsed.verify_crc().unwrap();
        let summary = (batch.tags[0], parsed.header.producer_id, parsed.header.base_sequence);
        (batch, summary)
    }

    #[test]
    fn retried_batches_keep_order_and_sequence_until_the_producer_id_changes() {
        let mut queues = queues(&[Some(1)], 3);
        let sent = [(); 2].map(|()| next(&mut queues).0);
        queues.requeue(sent.into());
        let [(first, one), (second, two), (third, three)] = [(); 3].map(|()| next(&mut queues));
        assert_eq!([one, two, three], [(0, 7, 0), (1, 7, 1), (2, 7, 2)]);

        queues.release(&first);
        queues.requeue(vec![second, third]);
        queues.set_producer_id_and_epoch((8, 0));
        let retried = [(); 2].map(|()| next(&mut queues));
        assert_eq!(retried.each_ref().map(|entry| entry.1), [(1, 8, 0), (2, 8, 1)]);
        for entry in retried.iter() {
            queues.release(&entry.0);
        }
        assert_eq!(queues.buffered_bytes(), 0);
    }

    #[test]
    fn records_without_a_key_avoid_a_partition_without_a_leader() {
        let queues = queues(&[Some(1), None, Some(2)], 4);
        assert_eq!(
            queues.ready_times(std::time::Duration::ZERO).map(|entry| entry.0).collect::<Vec<_>>(),
            [Some(1), Some(2)]
        );
    }
}
