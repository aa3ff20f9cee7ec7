//! Transaction workloads that use transaction version 2, as the Java producer does.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use ottla_wire::Str;
use ottla_wire::batch::{BatchBuilder, Record, batches};
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::{EndTxnRequest, FetchRequest, InitProducerIdRequest, ListOffsetsRequest};

use super::{Measurements, TOPIC, Target, call_with_retry, produce};
use crate::compare::{GIB, Node};
use crate::connection::Connection;

/// The offered load: total commits per second if the broker responded instantly.
const OFFERED_COMMITS_PER_SECOND: u64 = 8_000;
/// The rate of the latency workload in KiB/s. It writes once per `WRITE_INTERVAL`.
const RATE: u64 = 19_200;
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_TRANSACTIONAL_IDS: usize = 100_000;

/// Runs the workloads with commits every 10 and 100 ms, on 1 and 16 partitions.
pub(super) fn run_workloads(target: &Target) -> anyhow::Result<Measurements> {
    target.find_coordinator(1)?;

    let mut measurements = Measurements::new();
    for (ms, partitions) in [(10, 1), (10, 16), (100, 1), (100, 16)] {
        let interval = Duration::from_millis(ms);
        let name = format!("{ms} ms, {partitions} partitions");
        measurements
            .push((format!("transactions a second: {name}"), peak_rate(target, interval, partitions)?));

        let (reads, cpu) = run_fixed_rate(target, interval, partitions)?;
        let last_write = |due: Duration| last_write_time(due, interval);
        measurements.extend([
            (format!("... at 20 MB/s, p99 ms to a reader: {name}"), p99_ms(&reads, |due| due)?),
            (format!("... of these, after the last write: {name}"), p99_ms(&reads, last_write)?),
            (format!("... CPU-s/GiB: {name}"), cpu),
        ]);
    }

    Ok(measurements)
}

/// Measures the memory usage of idle transactional IDs.
pub(super) fn memory(target: &Target) -> anyhow::Result<Measurements> {
    target.find_coordinator(1)?;

    target.run_concurrently((0..16).collect(), |client| {
        let mut connection = target.connect()?;
        (client..IDLE_TRANSACTIONAL_IDS).step_by(16).try_for_each(|index| {
            init_producer_id(&mut connection, &format!("idle-{index}").into()).map(drop)
        })
    })?;

    Ok(vec![(format!("RSS MB with {IDLE_TRANSACTIONAL_IDS} transactional ids"), target.rss_mb()?)])
}

/// Measures transactions per second with enough producers to saturate the broker. Each transaction writes a 1
/// KiB record to every partition.
fn peak_rate(target: &Target, interval: Duration, partitions: i32) -> anyhow::Result<f64> {
    let count = OFFERED_COMMITS_PER_SECOND * u64::try_from(interval.as_millis())? / 1_000;
    rate(target, count, interval, partitions)
}

/// Measures transactions per second without rate limiting. Each transaction writes one 1 KiB record to
/// [`TOPIC`].
pub(crate) fn unthrottled_transaction_rate(
    node: &mut Node,
    producers: u64,
    duration: Duration,
) -> anyhow::Result<f64> {
    let target = Target { address: node.address(), pid: node.pid()?, duration, round: 0, share_topics: 0 };
    target.find_coordinator(1)?;
    rate(&target, producers, Duration::ZERO, 1)
}

fn rate(target: &Target, count: u64, interval: Duration, partitions: i32) -> anyhow::Result<f64> {
    let producers = (0..count).map(|index| Producer::new(target, format!("most-{index}"), partitions));
    let producers = producers.collect::<Result<Vec<_>, _>>()?;

    let start = Instant::now();
    let (counts, seconds, _) = target.run_concurrently(producers, |mut producer| {
        let mut count = 0_u32;
        while start.elapsed() < target.duration {
            let due = Instant::now() + interval;
            producer.write(1, 0)?;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            producer.commit()?;
            count += 1;
        }
        Ok(count)
    })?;

    Ok(f64::from(counts.into_iter().sum::<u32>()) / seconds)
}

/// Runs one fixed-rate producer and a `read_committed` consumer. Returns the timing of each batch, and the
/// broker's CPU-seconds per GiB.
fn run_fixed_rate(
    target: &Target,
    interval: Duration,
    partitions: i32,
) -> anyhow::Result<(Vec<BatchTiming>, f64)> {
    let mut producer = Producer::new(target, "steady".to_owned(), partitions)?;
    let mut reader = Reader::new(target, partitions)?;
    let writes = u32::try_from(target.duration.as_millis() / WRITE_INTERVAL.as_millis())?;
    let records = RATE * u64::try_from(WRITE_INTERVAL.as_millis())? / 1_000 / u64::try_from(partitions)?;

    let start = Instant::now();
    let mut write = || {
        for (done, due) in (1..=writes).map(|done| (done, WRITE_INTERVAL * (done - 1))) {
            std::thread::sleep(due.saturating_sub(start.elapsed()));
            producer.write(records, u64::try_from(due.as_micros())?)?;
            if done == writes || (WRITE_INTERVAL * done).as_millis().is_multiple_of(interval.as_millis()) {
                producer.commit()?;
            }
        }
        Ok(Vec::new())
    };
    let batches = usize::try_from(writes)? * usize::try_from(partitions)?;
    let mut read = || reader.read(batches, start);

    let both: Vec<&mut (dyn FnMut() -> anyhow::Result<Vec<BatchTiming>> + Send)> =
        vec![&mut write, &mut read];
    let (results, _, cpu) = target.run_concurrently(both, |client| client())?;
    Ok((results.concat(), cpu * GIB / (batches as f64 * records as f64 * 1_024.0)))
}

/// When a batch was scheduled and when it was read, both relative to the start of the load.
#[derive(Clone, Copy)]
struct BatchTiming {
    scheduled_at: Duration,
    read_at: Duration,
}

/// `since` maps a batch's scheduled time to the start of its latency measurement.
fn p99_ms(reads: &[BatchTiming], since: impl Fn(Duration) -> Duration) -> anyhow::Result<f64> {
    let mut latencies: Vec<_> =
        reads.iter().map(|read| read.read_at.saturating_sub(since(read.scheduled_at))).collect();
    latencies.sort();
    Ok(latencies.get(latencies.len() * 99 / 100).context("nothing was read")?.as_secs_f64() * 1e3)
}

/// The scheduled time of the last write in the same transaction. No broker can expose a record before then.
fn last_write_time(scheduled_at: Duration, interval: Duration) -> Duration {
    let into_transaction = Duration::from_nanos_u128(scheduled_at.as_nanos() % interval.as_nanos());
    scheduled_at - into_transaction + interval - WRITE_INTERVAL
}

fn init_producer_id(connection: &mut Connection, id: &Str) -> anyhow::Result<(i64, i16)> {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.clone()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    call_with_retry(connection, &request, 5, |response| response.error_code)
        .map(|response| (response.producer_id, response.producer_epoch))
}

struct Producer {
    connection: Connection,
    id: Str,
    producer: (i64, i16),
    partitions: i32,
    sequence: i32,
}

impl Producer {
    fn new(target: &Target, id: String, partitions: i32) -> anyhow::Result<Self> {
        let mut connection = target.connect()?;
        let id = Str::from(id);
        let producer = init_producer_id(&mut connection, &id)?;
        Ok(Self { connection, id, producer, partitions, sequence: 0 })
    }

    /// Writes a batch to each partition. Each record's value starts with its scheduled send time.
    fn write(&mut self, records: u64, scheduled_micros: u64) -> anyhow::Result<()> {
        let value = Bytes::from([&scheduled_micros.to_be_bytes()[..], &[b'x'; 1_016]].concat());
        let timestamp = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
        let mut batch = BatchBuilder::new(0)
            .producer(self.producer.0, self.producer.1, self.sequence)
            .transactional(true);
        (0..records)
            .for_each(|_| batch.push(Record { timestamp, value: Some(value.clone()), ..Record::default() }));

        let batches = std::iter::repeat_n(batch.build(), usize::try_from(self.partitions)?);
        produce(&mut self.connection, Some(self.id.clone()), TOPIC, batches)?;
        self.sequence += i32::try_from(records)?;
        Ok(())
    }

    fn commit(&mut self) -> anyhow::Result<()> {
        let transactional_id = self.id.clone();
        let (producer_id, producer_epoch) = self.producer;
        let request = EndTxnRequest {
            transactional_id,
            producer_id,
            producer_epoch,
            committed: true,
            ..Default::default()
        };

        let next = call_with_retry(&mut self.connection, &request, 5, |response| response.error_code)?;
        (self.producer, self.sequence) = ((next.producer_id, next.producer_epoch), 0);
        Ok(())
    }
}

struct Reader {
    connection: Connection,
    positions: Vec<i64>,
}

impl Reader {
    /// Starts at the end of each partition.
    fn new(target: &Target, partitions: i32) -> anyhow::Result<Self> {
        let partition =
            |partition_index| ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() };
        let topic = ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: (0..partitions).map(partition).collect(),
            ..Default::default()
        };

        let mut connection = target.connect()?;
        let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        let mut ends: Vec<_> =
            connection.call(&request, 7)?.topics.into_iter().flat_map(|topic| topic.partitions).collect();
        ends.sort_by_key(|end| end.partition_index);
        Ok(Self { connection, positions: ends.into_iter().map(|end| end.offset).collect() })
    }

    /// Reads `count` batches.
    fn read(&mut self, count: usize, start: Instant) -> anyhow::Result<Vec<BatchTiming>> {
        let mut reads = Vec::with_capacity(count);
        while reads.len() < count {
            anyhow::ensure!(
                start.elapsed() < super::RETRY_TIMEOUT * 2,
                "{} of {count} batches were read",
                reads.len()
            );

            let response = self.connection.call(&self.request(), 12)?;
            let read_at = start.elapsed();
            for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
                anyhow::ensure!(partition.error_code == 0, "fetch: error code {}", partition.error_code);
                let position = self
                    .positions
                    .get_mut(usize::try_from(partition.partition_index)?)
                    .context("a partition")?;

                // The last batch of a response may be truncated.
                for batch in batches(&partition.records.unwrap_or_default().read()?).map_while(Result::ok) {
                    *position = batch.header.next_offset();
                    if !batch.header.is_control() {
                        let value =
                            batch.records()?.next().context("an empty batch")??.value.unwrap_or_default();
                        let scheduled_micros =
                            u64::from_be_bytes(*value.first_chunk().context("a foreign record")?);
                        reads.push(BatchTiming {
                            scheduled_at: Duration::from_micros(scheduled_micros),
                            read_at,
                        });
                    }
                }
            }
        }

        Ok(reads)
    }

    fn request(&self) -> FetchRequest {
        let partition = |(partition, offset): (i32, &i64)| FetchPartition {
            partition,
            fetch_offset: *offset,
            partition_max_bytes: 4 << 20,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: TOPIC.into(),
            partitions: (0..).zip(&self.positions).map(partition).collect(),
            ..Default::default()
        };
        FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 50 << 20,
            isolation_level: 1,
            topics: vec![topic],
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_waits_for_the_last_write_of_its_own_transaction() {
        let last = |due, interval| {
            last_write_time(Duration::from_millis(due), Duration::from_millis(interval)).as_millis()
        };
        assert_eq!([0, 10, 90, 100, 190].map(|due| last(due, 100)), [90, 90, 90, 190, 190]);
        assert_eq!([0, 10, 90].map(|due| last(due, 10)), [0, 10, 90]);
    }
}
