//! Benchmarks Apache Kafka and Ottla alternately under the same load. A pair is one run of each broker.
//!
//! The load generators are subcommands of this binary: `pour` produces, `drain` consumes, and `flood` sends
//! prebuilt batches.

pub mod backup;
mod cluster;
mod contenders;
pub mod coordinators;
pub mod durable;
mod first_ack;
mod floor_process;
pub mod metadata;
mod node;
pub mod parity;
pub mod partitions;
pub mod peak;
mod phase;
pub mod production;
mod results;
pub(crate) mod scratch;
pub mod security;
mod store;
pub mod tiering;
mod tool;
pub mod training;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;

pub use self::cluster::Cluster;
pub(crate) use self::contenders::describe_build;
use self::contenders::rotated;
pub use self::node::{BrokerKind, BrokerOptions, Node, NodeSlot, child_command};
use self::phase::LoadRun;
pub use self::phase::wait_for_exit;
pub use self::results::{BenchMetric, Results};
use self::results::{BrokerResults, Generator};

/// Bytes per GiB.
const GIB: f64 = 1_073_741_824.0;
/// The CPUs of the broker and the load generator, in benchmarks that pin them.
const BROKER_CPU: usize = 0;
const GENERATOR_CPU: usize = 1;
/// How long a broker may take to be ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Topic properties that bound a partition's size on a tmpfs.
const TMPFS_TOPIC_CONFIGS: [&str; 4] =
    ["retention.bytes=67108864", "segment.bytes=33554432", "file.delete.delay.ms=1000", "retention.ms=60000"];

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The brokers
    #[command(flatten)]
    pub broker_options: BrokerOptions,
    /// Number of nodes per cluster, each both broker and controller. Partitions have up to three replicas
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,
    /// Number of alternating runs of each broker
    #[arg(long, default_value_t = 5)]
    pub pairs: usize,
    /// Warm-up time after each broker start, in seconds
    #[arg(long, default_value_t = 60.0)]
    pub warm_up: f64,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 30.0)]
    pub seconds: f64,
    /// Run one short pair as a smoke test
    #[arg(long)]
    pub quick: bool,
    /// Fixed rates to test, in MB/s
    #[arg(long, value_delimiter = ',', default_values_t = [20, 40])]
    pub rates: Vec<u32>,
    /// Numbers of partitions
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16])]
    pub partitions: Vec<u32>,
    /// The producer's linger.ms
    #[arg(long, default_value_t = 1.0)]
    pub linger: f64,
    /// Directory on a disk, for the fixed-rate loads
    #[arg(long, default_value = "target/bench-data")]
    pub disk: PathBuf,
    /// Directory on a tmpfs, for peak throughput
    #[arg(long, default_value = "/dev/shm")]
    pub tmpfs: PathBuf,
    /// Directory for results.json, results.md and the plots
    #[arg(long, default_value = "target/bench-results")]
    pub output: PathBuf,
}

/// Runs all pairs. Writes the results after each pair, so that an interrupted run leaves partial results.
///
/// # Errors
///
/// Fails if a broker or a load generator fails or times out.
pub fn run(mut options: Options) -> anyhow::Result<Results> {
    if options.quick {
        (options.pairs, options.warm_up, options.seconds) = (1, 5.0, 6.0);
    }
    std::fs::create_dir_all(&options.output)?;

    let mut results = Results { nodes: options.nodes, runs: Vec::new() };
    for pair in 1..=options.pairs {
        for &kind in rotated(&[BrokerKind::Apache, BrokerKind::Ottla], pair) {
            let name = results::name(kind);
            eprintln!("pair {pair} of {}: {name}", options.pairs);
            let broker_results =
                measure_broker(&options, kind).with_context(|| format!("pair {pair}, {name}"))?;
            results.runs.push(broker_results);
        }
        results.write(&options.output)?;
    }

    Ok(results)
}

fn measure_broker(options: &Options, kind: BrokerKind) -> anyhow::Result<BrokerResults> {
    let mut broker_results = BrokerResults::new(kind);
    if options.nodes == 1 {
        start_to_first_ack(options, &mut broker_results)?;
    }
    measure_fixed_rates(options, &mut broker_results)?;
    measure_peak(options, &mut broker_results)?;
    Ok(broker_results)
}

/// Returns the path of this process's working directory under `directory`, after deleting any leftovers
/// there.
///
/// # Errors
///
/// Returns any I/O error.
pub fn fresh_home_dir(directory: &Path) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(directory)?;
    let home = std::path::absolute(directory)?.join(format!("ottla-bench-{}", std::process::id()));
    if home.exists() {
        std::fs::remove_dir_all(&home)?;
    }
    Ok(home)
}

/// Stops a node that has a topic, starts it again, and measures the time until it acknowledges a record.
fn start_to_first_ack(options: &Options, broker_results: &mut BrokerResults) -> anyhow::Result<()> {
    let mut bench = Bench::new(options, broker_results.kind, &options.disk, &[], None)?;
    bench.produce("start", 1, 1.0, 1.0, &[])?;

    for _ in 0..3 {
        bench.cluster.stop()?;
        let start = Instant::now();
        bench.cluster.start(None)?;
        first_ack::wait(bench.cluster.first_address()?, "start", start + READY_TIMEOUT)?;
        broker_results.record(BenchMetric::Start, start.elapsed().as_secs_f64() * 1000.0);
    }

    bench.cluster.stop()
}

/// Runs loads at fixed rates. Each is written and then read from the page cache.
fn measure_fixed_rates(options: &Options, broker_results: &mut BrokerResults) -> anyhow::Result<()> {
    let mut bench = Bench::new(options, broker_results.kind, &options.disk, &[], None)?;
    let max_rate = options.rates.iter().max().copied().unwrap_or(20);
    bench.produce("warm-up", 16, f64::from(max_rate), options.warm_up / 2.0, &[])?;
    bench.consume("warm-up", f64::from(max_rate), options.warm_up)?;
    bench.delete("warm-up")?;

    for partitions in &options.partitions {
        for rate in &options.rates {
            let topic = format!("load-{partitions}-{rate}");
            let rate = *rate;
            let partitions = *partitions;
            let produced = bench.produce(&topic, partitions, f64::from(rate), options.seconds, &[])?;
            broker_results.record_produce(rate, partitions, &produced);
            let consumed = bench.consume(&topic, f64::from(rate), options.seconds)?;
            broker_results.record_consume(rate, partitions, &consumed);
            bench.delete(&topic)?;
        }
    }

    bench.cluster.stop()
}

/// Writes as fast as possible, with the broker on one CPU and the generator on the other.
fn measure_peak(options: &Options, broker_results: &mut BrokerResults) -> anyhow::Result<()> {
    let retention_checks =
        [("log.retention.check.interval.ms", "1000"), ("log.initial.task.delay.ms", "1000")];
    let mut bench = Bench::new(
        options,
        broker_results.kind,
        &options.tmpfs,
        &retention_checks,
        Some((BROKER_CPU, GENERATOR_CPU)),
    )?;
    let partitions = options.partitions.iter().max().copied().unwrap_or(16);
    bench.produce("warm-up", partitions, 0.0, options.warm_up / 2.0, &TMPFS_TOPIC_CONFIGS)?;

    // Prebuilt batches are sent to a single node, which must lead all partitions.
    let generators = [Generator::Records, Generator::LargeRecords, Generator::Batches];
    for generator_kind in
        generators.into_iter().filter(|generator| options.nodes == 1 || *generator != Generator::Batches)
    {
        let topic = format!("peak-{generator_kind:?}").to_lowercase();
        let load_run = bench.produce_unthrottled(generator_kind, &topic, partitions)?;
        broker_results.record_peak(generator_kind, &load_run);
        bench.delete(&topic)?;
    }

    bench.cluster.stop()
}

/// A running cluster and the settings for its load generators.
struct Bench<'a> {
    options: &'a Options,
    cluster: Cluster,
    generator_cpu: Option<usize>,
    output_dir: PathBuf,
}

impl<'a> Bench<'a> {
    fn new(
        options: &'a Options,
        kind: BrokerKind,
        directory: &Path,
        extra_properties: &[(&str, &str)],
        cpus: Option<(usize, usize)>,
    ) -> anyhow::Result<Self> {
        let mut cluster = Cluster::format(
            kind,
            &fresh_home_dir(directory)?,
            &options.broker_options,
            options.nodes,
            extra_properties,
        )?;
        cluster.start(cpus.map(|(broker, _)| broker))?;
        Ok(Self {
            options,
            cluster,
            generator_cpu: cpus.map(|(_, generator)| generator),
            output_dir: options.output.clone(),
        })
    }

    fn produce(
        &mut self,
        topic: &str,
        partitions: u32,
        rate: f64,
        seconds: f64,
        configs: &[&str],
    ) -> anyhow::Result<LoadRun> {
        let mut arguments = vec!["pour".to_owned()];
        arguments.extend(["--partitions".to_owned(), partitions.to_string()]);
        arguments.extend(["--linger".to_owned(), self.options.linger.to_string()]);
        arguments.extend(["--seconds".to_owned(), seconds.to_string()]);
        arguments.extend(["--ramp".to_owned(), (seconds / 5.0).min(3.0).to_string()]);
        for config in configs.iter() {
            arguments.extend(["--topic-config".to_owned(), (*config).to_owned()]);
        }

        self.run_load(arguments, topic, rate, seconds + 120.0)
    }

    /// Produces without a rate limit, so either the generator or the broker is the bottleneck.
    fn produce_unthrottled(
        &mut self,
        generator: Generator,
        topic: &str,
        partitions: u32,
    ) -> anyhow::Result<LoadRun> {
        let seconds = self.options.seconds;
        let (load, size) = match generator {
            Generator::Records => ("pour", 1024),
            Generator::LargeRecords => ("pour", 8192),
            Generator::Batches => ("flood", 1024),
        };

        let mut arguments = vec![load.to_owned()];
        arguments.extend(["--partitions".to_owned(), partitions.to_string()]);
        arguments.extend(["--size".to_owned(), size.to_string()]);
        arguments.extend(["--seconds".to_owned(), seconds.to_string()]);
        arguments.extend(["--ramp".to_owned(), (seconds / 5.0).min(3.0).to_string()]);
        for config in TMPFS_TOPIC_CONFIGS {
            arguments.extend(["--topic-config".to_owned(), config.to_owned()]);
        }

        self.run_load(arguments, topic, 0.0, seconds + 120.0)
    }

    /// Consumes the records that were produced at `rate` for `seconds`.
    fn consume(&mut self, topic: &str, rate: f64, seconds: f64) -> anyhow::Result<LoadRun> {
        let timeout_seconds = seconds * 3.0 + 60.0;
        let arguments = vec!["drain".to_owned(), "--seconds".to_owned(), timeout_seconds.to_string()];
        self.run_load(arguments, topic, rate, timeout_seconds + 60.0)
    }

    fn delete(&self, topic: &str) -> anyhow::Result<()> {
        self.target().delete_topic(topic)
    }

    fn target(&self) -> crate::client::Target {
        crate::client::Target { bootstrap: self.cluster.bootstrap(), settings: Vec::new() }
    }

    fn run_load(
        &mut self,
        mut arguments: Vec<String>,
        topic: &str,
        rate: f64,
        timeout_seconds: f64,
    ) -> anyhow::Result<LoadRun> {
        arguments.extend(["--replication".to_owned(), self.options.nodes.min(3).to_string()]);
        arguments.extend(["--topic".to_owned(), topic.to_owned(), "--rate".to_owned(), rate.to_string()]);
        LoadRun::run(&mut self.cluster, &arguments, self.generator_cpu, &self.output_dir, timeout_seconds)
    }
}
