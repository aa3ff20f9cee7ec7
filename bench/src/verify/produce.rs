//! An idempotent producer that sends records on schedule and tracks their delivery reports.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::{Condvar, Mutex};
use rdkafka::ClientContext;
use rdkafka::config::FromClientConfigAndContext as _;
use rdkafka::error::KafkaError;
use rdkafka::message::{DeliveryResult, Message as _};
use rdkafka::producer::{BaseRecord, NoCustomPartitioner, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::statistics::Statistics;
use rdkafka::types::RDKafkaErrorCode;

use super::{RunContext, seconds};
use crate::checker::SendHistory;
use crate::client::ClientErrorLogger;
use crate::record::{self, Random, RecordId};

pub(super) struct RunningProducer {
    reports: Arc<DeliveryReports>,
    thread: JoinHandle<()>,
}

/// State shared between librdkafka's callbacks and the sender thread.
struct DeliveryReports {
    load: Arc<RunContext>,
    sends: Mutex<SendHistory>,
    error_logger: ClientErrorLogger,
    /// Logs failed records. It has a separate limit, so that connection errors cannot suppress them.
    failure_logger: ClientErrorLogger,
    /// The latest epoch of each producer ID. librdkafka's `epoch_cnt` omits the bumps that it performs
    /// locally.
    epochs: Mutex<HashMap<i64, u64>>,
    new_statistics: Condvar,
}

type Client = ThreadedProducer<ReportingContext, NoCustomPartitioner>;

struct ReportingContext(Arc<DeliveryReports>);

impl ClientContext for ReportingContext {
    fn error(&self, error: KafkaError, reason: &str) {
        let is_fatal = matches!(error, KafkaError::Global(RDKafkaErrorCode::Fatal));
        let logger = if is_fatal { &self.0.failure_logger } else { &self.0.error_logger };
        logger.log_error(&format!("{error}: {reason}"));
    }

    fn stats(&self, statistics: Statistics) {
        if let Some(eos) = statistics.eos
            && let Ok(epoch) = u64::try_from(eos.producer_epoch)
        {
            self.0.epochs.lock().insert(eos.producer_id, epoch);
        }
        self.0.new_statistics.notify_all();
    }
}

impl ProducerContext for ReportingContext {
    /// The record's number.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        let reports = &self.0;
        let number = number as u64;
        let now = reports.load.now();

        match result {
            Ok(message) => {
                reports.sends.lock().record_ack(number, message.offset());
                reports.load.series.lock().record_ack(
                    message.partition(),
                    reports.load.schedule.due(number),
                    now,
                );
            }
            Err((error, _)) => reports.record_failure(number, error, now),
        }
    }
}

impl DeliveryReports {
    /// Waits for the next statistics callback, so that a bump just before the last record is counted.
    fn count_epoch_bumps(&self) {
        let mut epochs = self.epochs.lock();
        self.new_statistics.wait_for(&mut epochs, self.load.step_timeout());
        let used: u64 = epochs.values().map(|latest| latest + 1).sum();
        self.load.epoch_bumps.fetch_add(used.saturating_sub(1), Ordering::Relaxed);
    }

    fn record_failure(&self, number: u64, error: &KafkaError, now: u64) {
        self.failure_logger.log_error(&format!("record {number} failed: {error}"));
        self.sends.lock().record_failure(number);
        self.load.series.lock().record_failure(now);
    }
}

impl RunningProducer {
    pub(super) fn start(load: &Arc<RunContext>, producer: u32) -> anyhow::Result<Self> {
        let reports = Arc::new(DeliveryReports {
            load: Arc::clone(load),
            sends: Mutex::new(SendHistory::new(producer)),
            error_logger: ClientErrorLogger::new(format!("producer {producer}")),
            failure_logger: ClientErrorLogger::new(format!("producer {producer}")),
            epochs: Mutex::default(),
            new_statistics: Condvar::new(),
        });
        let client = client(load, &reports, producer)?;

        let shared = Arc::clone(&reports);
        let thread = std::thread::Builder::new()
            .name(format!("producer {producer}"))
            .spawn(move || Sender { reports, client, producer }.run())?;
        Ok(Self { reports: shared, thread })
    }

    /// Waits until every record is acknowledged or has failed, or until the run's deadline.
    pub(super) fn finish(self) -> anyhow::Result<SendHistory> {
        self.thread.join().map_err(|_| anyhow::anyhow!("a producer's thread panicked"))?;
        let producer = self.reports.sends.lock().producer();
        Ok(std::mem::replace(&mut *self.reports.sends.lock(), SendHistory::new(producer)))
    }
}

fn client(load: &Arc<RunContext>, reports: &Arc<DeliveryReports>, producer: u32) -> anyhow::Result<Client> {
    // `--patience` is the timeout of each final step, in seconds.
    let timeout = load.options.patience + load.options.seconds;
    let mut config = load.options.target.config();
    config.set("client.id", format!("verify-{producer}"));
    config.set("enable.idempotence", "true").set("acks", "all");
    config.set("compression.type", &load.options.compression);
    config.set("linger.ms", load.options.linger.to_string());
    // Records must not expire before the run's own deadline.
    config.set("message.timeout.ms", seconds(timeout).as_millis().to_string());
    config.set("retry.backoff.ms", "50").set("retry.backoff.max.ms", "500");
    for (key, value) in &load.options.target.settings {
        config.set(key, value);
    }
    config.set("statistics.interval.ms", "1000");

    let client = Client::from_config_and_context(&config, ReportingContext(Arc::clone(reports)))
        .context("producer")?;
    // Connect now. A failure will surface when sending.
    let _ = client.client().fetch_metadata(Some(&load.topic), Duration::from_secs(1));
    Ok(client)
}

/// The state of the sender thread.
struct Sender {
    reports: Arc<DeliveryReports>,
    client: Client,
    producer: u32,
}

impl Sender {
    fn run(self) {
        let load = Arc::clone(&self.reports.load);
        let deadline = load.start + seconds(load.options.seconds) + load.step_timeout();
        let mut random = Random::new(load.run ^ (u64::from(self.producer) << 32));
        let mut value = Vec::new();
        let size = usize::try_from(load.options.size).unwrap_or(record::HEADER);

        for number in 0..load.count {
            let partition = i32::try_from(random.below(load.partitions.unsigned_abs())).unwrap_or(0);
            record::write(RecordId { run: load.run, producer: self.producer, number }, size, &mut value);

            let send_time_ns = load.schedule.due(number);
            wait_until(load.start + Duration::from_nanos(send_time_ns));
            if load.stop_sending.load(Ordering::Relaxed) {
                break;
            }

            self.reports.sends.lock().record_send(partition);
            load.series.lock().record_send(partition, send_time_ns);
            if let Err(error) = self.send(&value, partition, number, deadline) {
                self.reports.record_failure(number, &error, load.now());
            }
            if Instant::now() > deadline {
                break;
            }
        }

        if let Err(error) = self.client.flush(deadline.saturating_duration_since(Instant::now())) {
            self.reports.error_logger.log_error(&format!("flush: {error}"));
        }
        self.reports.count_epoch_bumps();
    }

    /// Enqueues a record. While the client's queue is full, retries until `deadline`.
    fn send(&self, value: &[u8], partition: i32, number: u64, deadline: Instant) -> Result<(), KafkaError> {
        let opaque = usize::try_from(number).unwrap_or(usize::MAX);
        let mut record = BaseRecord::<(), [u8], usize>::with_opaque_to(&self.reports.load.topic, opaque)
            .partition(partition)
            .payload(value);

        loop {
            match self.client.send(record) {
                Ok(()) => return Ok(()),
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), unsent))
                    if Instant::now() < deadline =>
                {
                    record = unsent;
                    std::thread::sleep(Duration::from_millis(1));
                }
                Err((error, _)) => return Err(error),
            }
        }
    }
}

fn wait_until(at: Instant) {
    let delay = at.saturating_duration_since(Instant::now());
    if !delay.is_zero() {
        std::thread::sleep(delay);
    }
}
