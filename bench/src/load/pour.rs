//! The `pour` subcommand: produces records with librdkafka, at a fixed rate or unthrottled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::config::FromClientConfigAndContext as _;
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use rdkafka::message::{DeliveryResult, Message as _};
use rdkafka::producer::{BaseRecord, NoCustomPartitioner, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::types::RDKafkaErrorCode;

use super::{LoadOutcome, MB, Options};
use crate::client::{ClientErrorLogger, Topic, watermarks};
use crate::record::{self, Random, RecordId};
use crate::schedule::Schedule;
use crate::series::{Series, nanoseconds};
use crate::usage;

/// The number of prebuilt values, which are sent round-robin. Generating one per record would compete with
/// the broker for CPU.
const VALUES: u64 = 1024;
/// How long to wait for the last acknowledgments.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// Time to establish connections before the load starts.
const START_DELAY: Duration = Duration::from_millis(500);

/// Produces for the configured duration, and waits for all acknowledgments.
///
/// # Errors
///
/// Fails if the topic cannot be created, or if librdkafka rejects a property.
pub fn pour(options: &Options) -> anyhow::Result<LoadOutcome> {
    // Set the priority before spawning any thread, because threads inherit it.
    options.priority.apply()?;

    let partitions = options.target.ensure_topic(&Topic {
        name: options.topic.clone(),
        partitions: options.partitions,
        replication: options.replication,
        configs: options.topic_configs.clone(),
    })?;
    let stats = Arc::new(ProduceStats::new(options, usize::try_from(partitions)?));
    let client = client(options, &stats)?;
    let _ = client.client().fetch_metadata(Some(&options.topic), Duration::from_secs(5));

    let producer = LoadProducer { options, stats: &stats, client, partitions: partitions.unsigned_abs() };
    let Some(schedule) = stats.schedule else { return producer.run_unthrottled() };
    producer.run_at_rate(schedule);
    let _ = producer.client.flush(FLUSH_TIMEOUT);
    stats.outcome(options)
}

type Client = ThreadedProducer<CountingContext, NoCustomPartitioner>;

fn client(options: &Options, stats: &Arc<ProduceStats>) -> anyhow::Result<Client> {
    let mut config = options.target.config();
    config.set("client.id", "pour").set("enable.idempotence", "true").set("acks", "all");
    config.set("linger.ms", options.linger.to_string());
    // The queue is bounded, so that a generator that is faster than the broker waits.
    config.set("queue.buffering.max.kbytes", "65536").set("queue.buffering.max.messages", "65536");
    if stats.schedule.is_none() {
        // With a callback per record, the generator would saturate its core before the broker does.
        config.set("delivery.report.only.error", "true").set("linger.ms", "5");
    }
    for (key, value) in &options.target.settings {
        config.set(key, value);
    }

    let context =
        CountingContext { stats: Arc::clone(stats), error_logger: ClientErrorLogger::new("pour".to_owned()) };
    Client::from_config_and_context(&config, context).context("producer")
}

/// Counts acknowledged and failed records.
struct ProduceStats {
    start: Instant,
    schedule: Option<Schedule>,
    ramp_up_end_ns: u64,
    record_bytes: u64,
    series: Mutex<Series>,
    acked: AtomicU64,
    /// Records acknowledged between the end of the ramp-up and the end of sending.
    acked_in_window: AtomicU64,
    failed: AtomicU64,
    end_ns: u64,
}

impl ProduceStats {
    fn new(options: &Options, partitions: usize) -> Self {
        let seconds = |count: f64| Duration::try_from_secs_f64(count).unwrap_or_default();
        Self {
            start: Instant::now() + START_DELAY,
            schedule: options.records_per_second().map(Schedule::new),
            ramp_up_end_ns: nanoseconds(seconds(options.ramp)),
            record_bytes: u64::from(options.size),
            series: Mutex::new(Series::new(partitions, seconds(options.ramp))),
            acked: AtomicU64::new(0),
            acked_in_window: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            end_ns: nanoseconds(seconds(options.seconds)),
        }
    }

    fn now(&self) -> u64 {
        nanoseconds(self.start.elapsed())
    }

    fn record_ack(&self, partition: i32, number: u64) {
        let now = self.now();
        self.acked.fetch_add(1, Ordering::Relaxed);
        if (self.ramp_up_end_ns..self.end_ns).contains(&now) {
            self.acked_in_window.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(schedule) = self.schedule {
            self.series.lock().record_ack(partition, schedule.due(number), now);
        }
    }

    fn outcome(&self, options: &Options) -> anyhow::Result<LoadOutcome> {
        let series = self.series.lock();
        let records = self.acked.load(Ordering::Relaxed);
        let window_bytes = self.acked_in_window.load(Ordering::Relaxed) * self.record_bytes;
        Ok(LoadOutcome {
            records,
            bytes: records * self.record_bytes,
            failed: self.failed.load(Ordering::Relaxed),
            rate: window_bytes as f64 / (options.seconds - options.ramp).max(0.001) / MB,
            cpu: usage::cpu_seconds(std::process::id())?,
            latency: series.latency(),
            rows: series.rows(),
        })
    }
}

struct CountingContext {
    stats: Arc<ProduceStats>,
    error_logger: ClientErrorLogger,
}

impl ClientContext for CountingContext {
    fn error(&self, error: KafkaError, reason: &str) {
        self.error_logger.error(error, reason);
    }
}

impl ProducerContext for CountingContext {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        match result {
            Ok(message) => self.stats.record_ack(message.partition(), number as u64),
            Err((error, _)) => {
                self.stats.failed.fetch_add(1, Ordering::Relaxed);
                self.error_logger.log_error(&error.to_string());
            }
        }
    }
}

struct LoadProducer<'a> {
    options: &'a Options,
    stats: &'a ProduceStats,
    client: Client,
    partitions: u32,
}

impl LoadProducer<'_> {
    fn run_at_rate(&self, schedule: Schedule) {
        let count = schedule.records_within(Duration::from_nanos(self.stats.end_ns));
        let (values, mut random) = self.values();
        for (number, value) in (0..count).zip(values.iter().cycle()) {
            let send_time_ns = schedule.due(number);
            let delay = (self.stats.start + Duration::from_nanos(send_time_ns))
                .saturating_duration_since(Instant::now());
            if !delay.is_zero() {
                std::thread::sleep(delay);
            }

            self.stats.series.lock().record_send(0, send_time_ns);
            self.send(value, random.below(self.partitions), number);
        }
    }

    /// Derives the acknowledged count from the partitions' end offsets, which avoids a callback per record.
    fn run_unthrottled(&self) -> anyhow::Result<LoadOutcome> {
        let reader = self.options.target.standalone_consumer("pour")?;
        let first = self.end_offset_sum(&reader)?;
        let (values, mut random) = self.values();

        let mut window_start = None;
        for (number, value) in (0..).zip(values.iter().cycle()) {
            if number % 64 == 0 {
                let now = self.stats.now();
                if window_start.is_none() && now >= self.stats.ramp_up_end_ns {
                    window_start = Some((Instant::now(), self.end_offset_sum(&reader)?));
                }
                if now >= self.stats.end_ns {
                    break;
                }
            }
            self.send(value, random.below(self.partitions), number);
        }

        let (since, before) = window_start.unwrap_or((self.stats.start, first));
        let seconds = since.elapsed().as_secs_f64().max(0.001);
        let rate = ((self.end_offset_sum(&reader)? - before) * self.stats.record_bytes) as f64 / seconds / MB;

        self.client.flush(FLUSH_TIMEOUT).context("the last acknowledgements")?;
        self.stats.acked.store(self.end_offset_sum(&reader)? - first, Ordering::Relaxed);
        Ok(LoadOutcome { rate, ..self.stats.outcome(self.options)? })
    }

    /// The number of records ever appended to the topic.
    fn end_offset_sum(&self, reader: &BaseConsumer<ClientErrorLogger>) -> anyhow::Result<u64> {
        let partitions = i32::try_from(self.partitions)?;
        let offsets = watermarks(reader, &self.options.topic, partitions, Instant::now() + FLUSH_TIMEOUT)?;
        Ok(offsets.iter().map(|(_, next)| next.unsigned_abs()).sum())
    }

    fn values(&self) -> (Vec<Vec<u8>>, Random) {
        let size = usize::try_from(self.options.size).unwrap_or(record::HEADER);
        let value = |number| {
            let mut value = Vec::new();
            record::write(RecordId { run: 0, producer: 0, number }, size, &mut value);
            value
        };
        ((0..VALUES).map(value).collect(), Random::new(1))
    }

    /// Enqueues a record, and blocks while the client's queue is full.
    fn send(&self, value: &[u8], partition: u32, number: u64) {
        let opaque = usize::try_from(number).unwrap_or(usize::MAX);
        let mut record = BaseRecord::<(), [u8], usize>::with_opaque_to(&self.options.topic, opaque)
            .partition(i32::try_from(partition).unwrap_or(0))
            .payload(value);

        loop {
            match self.client.send(record) {
                Ok(()) => return,
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), unsent)) => {
                    record = unsent;
                    std::thread::sleep(Duration::from_millis(1));
                }
                Err((error, _)) => {
                    self.stats.failed.fetch_add(1, Ordering::Relaxed);
                    return self.client.context().error_logger.log_error(&error.to_string());
                }
            }
        }
    }
}
