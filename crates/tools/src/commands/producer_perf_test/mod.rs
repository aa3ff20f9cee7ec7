//! `kafka-producer-perf-test`.

mod statistics;

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::{ArgGroup, Parser, value_parser};
use tokio::time::Instant;

use super::Tool;
use crate::arguments::ensure_usage;
use crate::java;
use crate::output::Output;
use crate::producer::{Producer, Record};
use crate::properties::{self, Properties};
use statistics::Statistics;

/// Random values are slices of a pool of this many letters, which exceeds the window of the compression
/// codecs.
const LETTER_POOL_SIZE: usize = 8 << 20;

/// Produces records at a given rate and prints throughput and latency.
#[derive(Debug, Parser)]
#[command(infer_long_args = true, group = ArgGroup::new("payload").required(true))]
pub struct ProducerPerfTest {
    /// Brokers to connect to, separated by commas
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Number of records to produce
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..))]
    num_records: u64,
    /// Maximum records per second; -1 is unlimited
    #[arg(long, value_name = "RATE")]
    throughput: f64,
    /// Size of each value, filled with random uppercase letters
    #[arg(long, group = "payload", value_name = "BYTES", value_parser = value_parser!(u32).range(1..))]
    record_size: Option<u32>,
    /// Values are chosen from this file
    #[arg(long, group = "payload", value_name = "FILE")]
    payload_file: Option<PathBuf>,
    /// Regular expression that separates the values in --payload-file
    #[arg(long, value_name = "REGEX", default_value = "\\n")]
    payload_delimiter: regex::Regex,
    /// Values count up from 0
    #[arg(long, group = "payload")]
    payload_monotonic: bool,
    /// Use numeric keys, in sequence or at random
    #[arg(long, value_name = "HOW", default_value = "none", value_parser = ["none", "range", "random"])]
    key_distribution: String,
    /// Exclusive upper bound of the numeric keys
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..))]
    record_key_range: Option<u64>,
    /// Random seed; the same seed produces the same records
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    random_seed: i64,
    /// Number of warm-up records to exclude from a second, steady-state summary
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    warmup_records: u64,
    /// Interval between progress reports
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = value_parser!(u64).range(1..))]
    reporting_interval: u64,
    /// Produce in transactions with this transactional ID
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Produce in transactions, and commit each after this long (default: 3000 if only an ID is given)
    #[arg(long, value_name = "MS", value_parser = value_parser!(u64).range(1..))]
    transaction_duration_ms: Option<u64>,
    /// Properties of the producer
    #[arg(long, value_name = "KEY=VALUE", num_args = 1..)]
    command_property: Vec<String>,
    /// File with producer properties
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Has no effect: these metrics exist only in the Java client
    #[arg(long)]
    print_metrics: bool,
    /// Deprecated: use --command-property
    #[arg(long, value_name = "KEY=VALUE", num_args = 1.., conflicts_with = "command_property")]
    producer_props: Vec<String>,
    /// Deprecated: use --command-config
    #[arg(long = "producer.config", value_name = "FILE", conflicts_with = "command_config")]
    producer_config: Option<PathBuf>,
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((u128::from(mixed ^ (mixed >> 31)) * end as u128) >> 64).unwrap_or_default()
    }
}

/// The source of record values.
enum Values {
    Letters { letters: Vec<u8>, size: usize },
    FromFile(Vec<String>),
    Monotonic(String),
}

impl Values {
    fn next(&mut self, number: u64, random: &mut Random) -> Option<&[u8]> {
        match self {
            Self::Letters { letters, size } => {
                letters.get(random.below(letters.len() - *size + 1)..)?.get(..*size)
            }
            Self::FromFile(payloads) => payloads.get(random.below(payloads.len())).map(String::as_bytes),
            Self::Monotonic(last) => {
                *last = number.to_string();
                Some(last.as_bytes())
            }
        }
    }
}

/// A record's send time and value size.
type Tag = (Instant, usize);

/// Statistics for the whole run, the steady state and the current reporting interval.
struct RunStatistics {
    all: Statistics,
    steady: Option<Statistics>,
    window: Statistics,
    has_announced_steady: bool,
    reporting_interval: Duration,
}

impl RunStatistics {
    fn record_deliveries(&mut self, producer: &mut Producer<Tag>, now: Instant, out: Output) {
        for ((sent, size), outcome) in producer.deliveries() {
            if let Err(reason) = outcome {
                stderrln!("ERROR failed to send a record: {reason}");
                continue;
            }

            let steady = self.steady.as_mut().filter(|steady| steady.started_at <= sent);
            [&mut self.all, &mut self.window]
                .into_iter()
                .chain(steady)
                .for_each(|statistics| statistics.record(size, now - sent));

            if now - self.window.started_at >= self.reporting_interval {
                if self.steady.is_some() && !std::mem::replace(&mut self.has_announced_steady, true) {
                    out.text("In steady state.");
                }
                std::mem::replace(&mut self.window, Statistics::new(now)).show_window(now, out);
            }
        }
    }
}

impl Tool for ProducerPerfTest {
    const HELP_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        ensure_usage!(
            self.warmup_records < self.num_records,
            "--warmup-records must be fewer than --num-records"
        );
        ensure_usage!(
            (self.key_distribution == "none") == self.record_key_range.is_none(),
            "--key-distribution and --record-key-range must be used together"
        );

        let mut random = Random(self.random_seed.cast_unsigned());
        let values = self.values(&mut random, out)?;
        let mut producer = self.producer(out).await?;
        if self.warmup_records > 0 {
            out.text(format!(
                "Warmup first {} records. Steady state results will print after the complete test summary.",
                self.warmup_records
            ));
        }

        let stats = self.produce_records(&mut producer, values, random, out).await?;
        stats.all.show_total(false, Instant::now(), out);
        stats.steady.iter().for_each(|steady| steady.show_total(true, Instant::now(), out));
        Ok(())
    }
}

impl ProducerPerfTest {
    async fn producer(&self, out: Output) -> anyhow::Result<Producer<Tag>> {
        let mut properties = self.properties(out)?;
        let configured_id =
            self.transactional_id.as_deref().or(properties.text("transactional.id")).map(str::to_owned);
        let generate_id = || format!("performance-producer-{}-{}", java::now(), std::process::id());
        let id = configured_id.or_else(|| self.transaction_duration_ms.map(|_| generate_id()));
        properties.set("transactional.id", "");

        let mut producer = Producer::connect(&properties, &self.topic).await?;
        if let Some(id) = id {
            producer.init_transactions(&id, properties.get("transaction.timeout.ms", 60_000)?).await?;
        }
        Ok(producer)
    }

    fn properties(&self, out: Output) -> anyhow::Result<Properties> {
        if !self.producer_props.is_empty() {
            out.deprecated("Option", "producer-props", "has been", "command-property");
        }
        if self.producer_config.is_some() {
            out.deprecated("Option", "producer.config", "has been", "command-config");
        }

        let from_file =
            Properties::from_file(self.command_config.as_deref().or(self.producer_config.as_deref()))?;
        let mut properties = from_file.with(self.command_property.iter().chain(&self.producer_props));
        properties.set_if_some("bootstrap.servers", self.bootstrap_server.as_ref());
        properties.set_default("client.id", "perf-producer-client");
        Ok(properties)
    }

    fn values(&self, random: &mut Random, out: Output) -> anyhow::Result<Values> {
        if let Some(path) = &self.payload_file {
            out.text(format!("Reading payloads from: {}", std::path::absolute(path)?.display()));
            let text = properties::read_text(path)?;
            let mut payloads: Vec<_> = self.payload_delimiter.split(&text).map(str::to_owned).collect();
            payloads.pop_if(|last| last.is_empty());
            ensure!(!payloads.is_empty(), "{} is empty", path.display());
            out.text(format!("Number of records read: {}", payloads.len()));
            return Ok(Values::FromFile(payloads));
        }

        let Some(size) = self.record_size.map(usize::try_from).transpose()? else {
            return Ok(Values::Monotonic(String::new()));
        };

        let pool_size = size.saturating_mul(usize::try_from(self.num_records)?).min(LETTER_POOL_SIZE) + size;
        let letters = (0..pool_size).map(|_| b'A' + u8::try_from(random.below(26)).unwrap_or_default());
        Ok(Values::Letters { letters: letters.collect(), size })
    }

    async fn produce_records(
        &self,
        producer: &mut Producer<Tag>,
        mut values: Values,
        mut random: Random,
        out: Output,
    ) -> anyhow::Result<RunStatistics> {
        let started_at = Instant::now();
        let reporting_interval = Duration::from_millis(self.reporting_interval);
        let mut key = Vec::new();
        let mut stats = RunStatistics {
            all: Statistics::new(started_at),
            steady: None,
            window: Statistics::new(started_at),
            has_announced_steady: false,
            reporting_interval,
        };
        let duration = Duration::from_millis(self.transaction_duration_ms.unwrap_or(3000));

        for number in 0..self.num_records {
            while !producer.throttle(self.throughput, started_at, number).await? {
                stats.record_deliveries(producer, Instant::now(), out);
            }

            let now = Instant::now();
            if number > 0 && number == self.warmup_records {
                stats.steady = Some(Statistics::new(now));
            }

            if let Some(range) = self.record_key_range {
                key.clear();
                write!(
                    key,
                    "{}",
                    if self.key_distribution == "range" {
                        number % range
                    } else {
                        random.below(usize::try_from(range)?) as u64
                    }
                )?;
            }
            let key = self.record_key_range.map(|_| &key[..]);
            let value = values.next(number, &mut random);

            producer
                .send(
                    Record { timestamp: java::now(), key, value, headers: &[] },
                    (now, value.map_or(0, <[u8]>::len)),
                    now,
                )
                .await?;
            producer.commit_after(duration, now).await?;
            stats.record_deliveries(producer, Instant::now(), out);
        }

        while producer.drain().await? {
            stats.record_deliveries(producer, Instant::now(), out);
        }
        producer.commit_after(Duration::ZERO, Instant::now()).await?;
        Ok(stats)
    }
}
