//! The client process for librdkafka. `ParityClient.java` does the same with the Java client.

use std::collections::HashSet;
use std::fmt::Display;
use std::io::{BufWriter, Stdout, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::bail;
use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::{BorrowedMessage, DeliveryResult, Message as _};
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, ClientContext};

use super::protocol::{ClientEvent, ClientJob, ClientProperties, FlushOutcome, RUN, RecordLocation};
use crate::client::{ClientErrorLogger, assign};
use crate::record::{self, RecordId};

/// The default of `max.block.ms` in Java.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
const COMMIT_INTERVAL: Duration = Duration::from_millis(500);
/// The commit interval of Kafka Streams with exactly-once processing.
const TRANSACTION_LENGTH: Duration = Duration::from_millis(100);
const ABORT_EVERY: u64 = 10;
const CHECKED_BYTES: usize = 96;

static OUTPUT: LazyLock<Mutex<BufWriter<Stdout>>> =
    LazyLock::new(|| Mutex::new(BufWriter::with_capacity(1 << 16, std::io::stdout())));
static IS_STOPPED: AtomicBool = AtomicBool::new(false);

/// Runs the client process of a parity case until its standard input ends.
///
/// # Errors
///
/// The job or a command is not valid.
pub fn run_client(job: &str) -> anyhow::Result<()> {
    let job: Arc<ClientJob> = Arc::new(serde_json::from_str(job)?);
    thread::spawn(|| {
        while OUTPUT.lock().flush().is_ok() {
            thread::sleep(Duration::from_millis(10));
        }
    });

    for group in 0..job.groups + u32::from(job.slow_group) {
        let (job, consumer) = (Arc::clone(&job), consumer(&job, &group.to_string(), false)?);
        consumer.subscribe(&[&job.topic])?;
        thread::spawn(move || consume(&job, &consumer, group));
    }
    let producers = (0..job.producers).map(|index| NumberedProducer::new(&job, index));
    let producers = Arc::new(Mutex::new(producers.collect::<KafkaResult<Vec<_>>>()?));

    for line in std::io::stdin().lines() {
        match line?.split(' ').collect::<Vec<_>>().as_slice() {
            ["produce", interval, count] => {
                let producers = Arc::clone(&producers);
                let interval = interval.parse()?;
                let count = count.parse()?;
                IS_STOPPED.store(false, Ordering::Relaxed);
                thread::spawn(move || produce(&mut producers.lock(), interval, count));
            }
            ["stop"] => IS_STOPPED.store(true, Ordering::Relaxed),
            ["read"] => read_topic(&job)?,
            other => bail!("unknown command {other:?}"),
        }
    }
    Ok(())
}

fn emit(event: &ClientEvent) {
    // Ignore errors: if the parent process has exited, stdin closes and this process exits too.
    let _ = writeln!(OUTPUT.lock(), "{event}");
}

fn emit_error(operation: &str, error: impl Display) {
    emit(&ClientEvent::Error { operation: operation.to_owned(), message: error.to_string() });
}

fn now_ms() -> i64 {
    i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(0)
}

fn latency_ms(message: &BorrowedMessage<'_>) -> u64 {
    u64::try_from(now_ms() - message.timestamp().to_millis().unwrap_or(0)).unwrap_or(0)
}

fn config(properties: &ClientProperties) -> ClientConfig {
    properties.clone().into_iter().collect()
}

fn produce(producers: &mut [NumberedProducer], interval_ns: u64, count: u64) {
    thread::scope(|scope| {
        for producer in producers {
            scope.spawn(move || {
                if let Err(error) = producer.produce(interval_ns, count) {
                    emit_error("transaction", error);
                    producer.emit_flushed(FlushOutcome::Unknown);
                }
            });
        }
    });

    emit(&ClientEvent::Done);
}

struct NumberedProducer {
    job: Arc<ClientJob>,
    index: u32,
    client: ThreadedProducer<DeliveryReporter>,
    next_number: u64,
    value: Vec<u8>,
    transactions: u64,
    transaction_start: Option<Instant>,
}

struct DeliveryReporter {
    producer: u32,
}

impl ClientContext for DeliveryReporter {}

impl ProducerContext for DeliveryReporter {
    /// The record's number.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        match result {
            Ok(message) => {
                let partition = message.partition();
                let offset = message.offset().max(-1);
                let record =
                    RecordLocation { producer: self.producer, number: number as u64, partition, offset };
                emit(&ClientEvent::Acked { record, latency_ms: latency_ms(message) });
            }
            Err((error, _)) => emit_error("produce", error),
        }
    }
}

impl NumberedProducer {
    fn new(job: &Arc<ClientJob>, index: u32) -> KafkaResult<Self> {
        let mut config = config(&job.producer_properties);
        if job.transactional {
            config.set("transactional.id", format!("{}-{index}", job.topic));
        }

        let client: ThreadedProducer<_> = config.create_with_context(DeliveryReporter { producer: index })?;
        if job.transactional {
            client.init_transactions(BLOCK_TIMEOUT)?;
        }

        let job = Arc::clone(job);
        let value = Vec::new();
        Ok(Self { job, index, client, next_number: 0, value, transactions: 0, transaction_start: None })
    }

    /// Fails if a transaction cannot be started or completed.
    fn produce(&mut self, interval_ns: u64, count: u64) -> KafkaResult<()> {
        let start = now_ms();
        // Stagger the producers, so that they do not all send at the same time.
        let stagger_ns = interval_ns * u64::from(self.index) / u64::from(self.job.producers);

        for step in 0..count {
            let send_time_ms = start + ((step * interval_ns + stagger_ns) / 1_000_000).cast_signed();
            if !self.wait_until(send_time_ms)? {
                break;
            }
            if self.job.transactional && self.transaction_start.is_none() {
                self.client.begin_transaction()?;
                self.transaction_start = Some(Instant::now());
            }
            self.send(send_time_ms);
        }
        self.flush()
    }

    /// Returns false if the load was stopped.
    fn wait_until(&mut self, send_time_ms: i64) -> KafkaResult<bool> {
        while !IS_STOPPED.load(Ordering::Relaxed) {
            if self.transaction_start.is_some_and(|start| start.elapsed() >= TRANSACTION_LENGTH) {
                self.flush()?;
            }
            match u64::try_from(send_time_ms - now_ms()) {
                Ok(0) | Err(_) => return Ok(true),
                Ok(wait) => thread::sleep(Duration::from_millis(wait.min(20))),
            }
        }
        Ok(false)
    }

    fn send(&mut self, timestamp: i64) {
        let job = &self.job;
        let producer = self.index;
        let number = self.next_number;
        self.next_number += 1;

        record::write(RecordId { run: RUN, producer, number }, job.random_bytes, &mut self.value);
        self.value.resize(job.record_bytes, 0);
        let key =
            if job.shares_key(number) { Some(&b"shared"[..]) } else { self.value.get(..record::HEADER) };
        let mut record =
            BaseRecord::<[u8], [u8], _>::with_opaque_to(&job.topic, number.try_into().unwrap_or(0))
                .partition(job.partition_of(producer, number))
                .timestamp(timestamp)
                .payload(&self.value);
        record.key = key.filter(|_| job.compacted);

        while let Err((error, unsent)) = self.client.send(record) {
            if error.rdkafka_error_code() != Some(RDKafkaErrorCode::QueueFull) {
                return emit_error("produce", error);
            }
            record = unsent;
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Waits for all delivery reports, and ends the open transaction.
    fn flush(&mut self) -> KafkaResult<()> {
        // rdkafka's `flush` is too coarse, because it polls every 100 ms.
        while self.client.in_flight_count() > 0 {
            thread::sleep(Duration::from_millis(1));
        }

        let outcome = match self.transaction_start.take() {
            Some(_) => self.end_transaction()?,
            None => FlushOutcome::Committed,
        };
        self.emit_flushed(outcome);
        Ok(())
    }

    fn end_transaction(&mut self) -> KafkaResult<FlushOutcome> {
        self.transactions += 1;
        if !self.transactions.is_multiple_of(ABORT_EVERY) {
            match self.client.commit_transaction(BLOCK_TIMEOUT) {
                Ok(()) => return Ok(FlushOutcome::Committed),
                Err(error) => emit_error("transaction", error),
            }
        }
        self.client.abort_transaction(BLOCK_TIMEOUT).map(|()| FlushOutcome::Aborted)
    }

    fn emit_flushed(&self, outcome: FlushOutcome) {
        emit(&ClientEvent::Flushed { producer: self.index, count: self.next_number, outcome });
    }
}

fn consumer(
    job: &ClientJob,
    name: &str,
    enable_partition_eof: bool,
) -> KafkaResult<BaseConsumer<ClientErrorLogger>> {
    config(&job.consumer_properties)
        .set("group.id", format!("{}-{name}", job.topic))
        .set("enable.partition.eof", enable_partition_eof.to_string())
        .create_with_context(ClientErrorLogger::new(format!("consumer {name}")))
}

fn consume(job: &ClientJob, consumer: &BaseConsumer<ClientErrorLogger>, group: u32) {
    let mut last_commit = Instant::now();
    let mut has_uncommitted = false;
    loop {
        match consumer.poll(POLL_TIMEOUT) {
            Some(Ok(message)) => {
                process(job, &message, group);
                has_uncommitted = true;
            }
            Some(Err(error)) => report_poll_error(&error),
            None => {}
        }

        // Commit even after an empty poll. Otherwise, no commit would be attempted during an outage.
        if has_uncommitted && last_commit.elapsed() >= COMMIT_INTERVAL {
            if let Err(error) = consumer.commit_consumer_state(CommitMode::Sync) {
                emit_error("commit", error);
            }
            last_commit = Instant::now();
            has_uncommitted = false;
        }
    }
}

fn process(job: &ClientJob, message: &BorrowedMessage<'_>, group: u32) {
    if group == job.groups {
        // The slow group reads at most 1 MB or 200 records per second.
        thread::sleep(Duration::from_micros(job.record_bytes.max(5000) as u64));
    } else if let Some(record) = parse_record(job, message) {
        emit(&ClientEvent::Delivered { group: group as usize, record, latency_ms: latency_ms(message) });
    }
}

fn read_topic(job: &ClientJob) -> anyhow::Result<()> {
    let reader = consumer(job, "reader", true)?;
    let mut unfinished: HashSet<i32> = (0..job.partitions.cast_signed()).collect();
    assign(&reader, &job.topic, unfinished.iter().map(|partition| (*partition, 0)))?;

    while !unfinished.is_empty() {
        match reader.poll(POLL_TIMEOUT) {
            Some(Ok(message)) => {
                if let Some(record) = parse_record(job, &message) {
                    emit(&ClientEvent::Read { record });
                }
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => drop(unfinished.remove(&partition)),
            Some(Err(error)) => report_poll_error(&error),
            None => {}
        }
    }

    emit(&ClientEvent::Done);
    Ok(())
}

fn report_poll_error(error: &KafkaError) {
    use RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure};

    // librdkafka documents connection errors as informational, and reconnects.
    if !matches!(error.rdkafka_error_code(), Some(AllBrokersDown | BrokerTransportFailure)) {
        emit_error("poll", error);
    }
}

fn parse_record(job: &ClientJob, message: &BorrowedMessage<'_>) -> Option<RecordLocation> {
    let partition = message.partition();
    let offset = message.offset();
    let value = message.payload().filter(|value| value.len() == job.record_bytes);

    // The client checks the batch's CRC, which covers the rest of the value.
    let Some((id, true)) =
        value.and_then(|value| record::read(value.get(..job.random_bytes.min(CHECKED_BYTES))?))
    else {
        emit_error("corruption", format_args!("partition {partition}, offset {offset}"));
        return None;
    };
    Some(RecordLocation { producer: id.producer, number: id.number, partition, offset })
}
