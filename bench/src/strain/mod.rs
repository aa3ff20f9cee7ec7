//! The `stress_bytes` subcommand: runs a fixed-rate load, alone and alongside clients that stress the broker.
//! Measures their effect on the load's latency and on the broker's memory usage.

mod loads;

use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde::Serialize;

use self::loads::StressClients;
use crate::cgroup::{CgroupUsage, NodeLimits};
use crate::client::{Target, Topic};
use crate::compare::{
    BrokerKind, BrokerOptions, Node, NodeSlot, child_command, fresh_home_dir, wait_for_exit,
};
use crate::connection::Connection;
use crate::load::flood::{FloodOptions, flood};
use crate::load::{self, LoadOutcome, MB, Priority};
use crate::usage::{self, MemoryPeak};

/// The topic that is read from disk.
const COLD_TOPIC: &str = "cold";
/// The topic that receives the large requests.
const LARGE_TOPIC: &str = "large";
/// How long a broker may take to be ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for the broker to settle after a scenario.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// One way to strain a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// No other clients
    Alone,
    /// A consumer that reads data outside the page cache
    ColdReader,
    /// Consumers that repeatedly fetch 50 MB and never read the responses
    SlowConsumers,
    /// Producers that send 100 MB requests
    LargeFrames,
    /// Idle connections
    Idle,
    /// All of these at once
    All,
}

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The broker
    #[command(flatten)]
    pub broker_options: BrokerOptions,
    /// Measure Apache Kafka instead of Ottla
    #[arg(long)]
    pub apache: bool,
    /// Scenarios to run, in order
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "alone,cold-reader,slow-consumers,large-frames,idle,all,alone"
    )]
    pub with: Vec<Scenario>,
    /// The load's rate, MB/s of values of 1 KiB
    #[arg(long, default_value_t = 20.0)]
    pub rate: f64,
    /// The load's partitions
    #[arg(long, default_value_t = 8)]
    pub partitions: u32,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 20.0)]
    pub seconds: f64,
    /// MB that the cold reader has to read
    #[arg(long, default_value_t = 5_000)]
    pub cold: u64,
    /// Maximum rate of the cold reader, in MB/s
    #[arg(long, default_value_t = 100.0)]
    pub cold_rate: f64,
    /// Slow consumers
    #[arg(long, default_value_t = 100)]
    pub slow: usize,
    /// Number of producers that send large requests
    #[arg(long, default_value_t = 20)]
    pub large: u32,
    /// Combined rate of those producers after their first request, in MB/s
    #[arg(long, default_value_t = 50.0)]
    pub large_rate: f64,
    /// Idle connections
    #[arg(long, default_value_t = 2_000)]
    pub idle: usize,
    /// Memory limit of the broker in MiB, including its page cache, as in a container
    #[arg(long)]
    pub memory: Option<u64>,
    /// Directory on a disk
    #[arg(long, default_value = "target/bench-data")]
    pub disk: PathBuf,
}

/// The results of one scenario.
#[derive(Debug, Clone, Serialize)]
pub struct ScenarioResult {
    /// The scenario.
    #[serde(rename = "with")]
    pub scenario: Scenario,
    /// The outcome of the measured load.
    pub outcome: LoadOutcome,
    /// The broker's peak RSS, in bytes.
    #[serde(rename = "resident")]
    pub peak_rss: u64,
    /// CPU-seconds of the broker.
    pub cpu: f64,
    /// Cores used by processes other than the broker, the load generator and the stress clients.
    #[serde(rename = "others")]
    pub other_process_cores: f64,
    /// Bytes that the stress clients read and wrote.
    #[serde(rename = "strain")]
    pub stress_bytes: u64,
    /// The usage of the broker's cgroup, if it has a memory limit.
    #[serde(rename = "group")]
    pub cgroup_usage: Option<CgroupUsage>,
}

/// Runs the load once per scenario.
///
/// # Errors
///
/// Fails if the broker or a load generator fails, for example because the broker was OOM-killed.
pub fn run(options: &Options) -> anyhow::Result<Vec<ScenarioResult>> {
    raise_open_file_limit();
    let kind = if options.apache { BrokerKind::Apache } else { BrokerKind::Ottla };
    println!("Build: {}\n", crate::compare::describe_build(kind, &options.broker_options)?);

    let mut limit: Option<NodeLimits> = None;
    if let Some(mib) = options.memory {
        limit.insert(NodeLimits::new(0)).limit_memory(mib << 20)?;
    }
    let properties = [
        ("log.retention.check.interval.ms", "1000"),
        ("log.initial.task.delay.ms", "1000"),
        ("max.connections", "10000"),
    ];

    let mut node = Node::format(
        kind,
        fresh_home_dir(&options.disk)?,
        &options.broker_options,
        NodeSlot::STANDALONE,
        &properties,
    )?;
    node.set_wrapper(limit.as_ref().map(NodeLimits::wrapper).unwrap_or_default());
    node.start(None)?;
    let mut bench = Bench { options, node, limit: limit.as_ref() };
    bench.prepare()?;

    let mut rows = Vec::new();
    for (number, scenario) in options.with.iter().enumerate() {
        eprintln!("{scenario:?}");
        rows.push(bench.run_scenario(number, *scenario).with_context(|| format!("{scenario:?}"))?);
        std::thread::sleep(SETTLE_TIME);
    }

    bench.node.stop()?;
    Ok(rows)
}

/// Lets this process open as many files as the system allows.
fn raise_open_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

struct Bench<'a> {
    options: &'a Options,
    node: Node,
    limit: Option<&'a NodeLimits>,
}

impl Bench<'_> {
    fn uses(&self, scenario: Scenario) -> bool {
        self.options.with.iter().any(|selected| *selected == scenario || *selected == Scenario::All)
    }

    /// Waits for the broker, creates the stress clients' topics, and warms up.
    fn prepare(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        while let Err(error) = Connection::open(self.node.address(), "ready") {
            self.node.pid()?;
            anyhow::ensure!(Instant::now() < deadline, "not ready in time: {error:#}");
            std::thread::sleep(Duration::from_millis(50));
        }

        if self.uses(Scenario::ColdReader) || self.uses(Scenario::SlowConsumers) {
            self.fill_cold_topic()?;
        }
        if self.uses(Scenario::LargeFrames) {
            let retention_configs =
                ["retention.bytes=4000000", "segment.bytes=4000000", "file.delete.delay.ms=1000"];
            self.target().ensure_topic(&Topic {
                name: LARGE_TOPIC.to_owned(),
                partitions: loads::LARGE_PARTITIONS,
                replication: 1,
                configs: retention_configs
                    .iter()
                    .filter_map(|pair| crate::client::parse_key_value(pair).ok())
                    .collect(),
            })?;
        }

        self.run_producer("warm-up", (self.options.seconds / 4.0).max(3.0)).map(|_| ())
    }

    fn fill_cold_topic(&self) -> anyhow::Result<()> {
        eprintln!("writing {} MB to be read", self.options.cold);
        let load = load::Options {
            replication: 1,
            target: self.target(),
            topic: COLD_TOPIC.to_owned(),
            partitions: 1,
            topic_configs: Vec::new(),
            rate: 0.0,
            size: 1024,
            seconds: 600.0,
            ramp: 0.0,
            linger: 0.0,
            priority: Priority::Normal,
        };
        let flood_options = FloodOptions {
            load,
            batch: 65_536,
            connections: 1,
            megabytes: Some(self.options.cold),
            topic_exists: false,
        };

        let outcome = flood(&flood_options)?;
        anyhow::ensure!(
            outcome.bytes >= self.options.cold * 1_000_000,
            "only {} bytes in time",
            outcome.bytes
        );
        Ok(())
    }

    fn start_stress_clients(&self, scenario: Scenario) -> anyhow::Result<StressClients> {
        let address = self.node.address();
        let partition_dir = self.node.home().join("data").join(format!("{COLD_TOPIC}-0"));
        let mut clients = StressClients::none();
        let includes = |part| scenario == part || scenario == Scenario::All;

        if includes(Scenario::ColdReader) {
            clients = clients.cold_reader(address, COLD_TOPIC, partition_dir, self.options.cold_rate);
        }
        if includes(Scenario::SlowConsumers) {
            clients = clients.slow_consumers(address, COLD_TOPIC, self.options.slow)?;
        }
        if includes(Scenario::Idle) {
            clients = clients.idle_connections(address, self.options.idle)?;
        }
        if includes(Scenario::LargeFrames) {
            clients = clients.large_request_producers(
                address,
                LARGE_TOPIC,
                self.options.large,
                self.options.large_rate,
            )?;
        }

        Ok(clients)
    }

    fn run_scenario(&mut self, number: usize, scenario: Scenario) -> anyhow::Result<ScenarioResult> {
        let pid = self.node.pid()?;
        let broker_cpu = usage::cpu_seconds(pid)?;
        let host_cpu = usage::host_cpu_seconds()?;
        let own_cpu = usage::cpu_seconds(std::process::id())?;
        let start = Instant::now();
        let memory = MemoryPeak::start(vec![pid]);

        let stress = self.start_stress_clients(scenario)?;
        let outcome = self.run_producer(&format!("load-{number}"), self.options.seconds);
        let peak_rss = memory.finish();
        let cgroup_usage = self.limit.map(NodeLimits::memory_usage).transpose()?;
        let stress = stress.finish().and_then(|bytes| outcome.map(|outcome| (bytes, outcome)));

        // If the broker has exited, report that instead of the resulting client errors.
        let pid = self.node.pid()?;
        let (stress, outcome) = stress?;

        let broker_cpu = usage::cpu_seconds(pid)? - broker_cpu;
        let host_cpu = usage::host_cpu_seconds()? - host_cpu;
        let own_cpu = usage::cpu_seconds(std::process::id())? - own_cpu;
        let other_cores =
            (host_cpu - broker_cpu - own_cpu - outcome.cpu).max(0.0) / start.elapsed().as_secs_f64();
        Ok(ScenarioResult {
            scenario,
            outcome,
            peak_rss,
            cpu: broker_cpu,
            other_process_cores: other_cores,
            stress_bytes: stress,
            cgroup_usage,
        })
    }

    fn target(&self) -> Target {
        Target { bootstrap: self.node.address().to_string(), settings: Vec::new() }
    }

    /// Runs the load in a process of its own, and deletes its topic afterwards.
    fn run_producer(&self, topic: &str, seconds: f64) -> anyhow::Result<LoadOutcome> {
        let options = self.options;
        let bootstrap = self.node.address().to_string();
        let program = std::env::current_exe()?.display().to_string();
        let rate = options.rate.to_string();
        let partitions = options.partitions.to_string();
        let duration = seconds.to_string();
        let ramp = (seconds / 5.0).min(3.0).to_string();
        let arguments = [
            &program,
            "pour",
            "--bootstrap",
            &bootstrap,
            "--topic",
            topic,
            "--rate",
            &rate,
            "--partitions",
            &partitions,
            "--seconds",
            &duration,
            "--ramp",
            &ramp,
            "--linger",
            "1",
        ];

        let output_file = self.node.home().join("load.json");
        let arguments = arguments.map(str::to_owned);
        let child = child_command(&arguments, None)?.stdout(File::create(&output_file)?).spawn()?;
        wait_for_exit(child, Duration::try_from_secs_f64(seconds + 120.0)?)?;
        let outcome = serde_json::from_slice(&std::fs::read(&output_file)?)?;

        self.target().delete_topic(topic)?;
        Ok(outcome)
    }
}

/// Renders the results as a table. Ratios are relative to the first run without other clients.
#[must_use]
pub fn table(rows: &[ScenarioResult]) -> String {
    let baseline_p99 =
        rows.iter().find(|row| row.scenario == Scenario::Alone).map(|row| row.outcome.latency.p99_ms);
    let has_memory_limit = rows.iter().any(|row| row.cgroup_usage.is_some());
    let mut text = String::from(
        "| other clients | p50 ms | p99 ms | ratio | p99.9 ms | MB/s | failed | RSS MB | broker's CPUs | \
         other clients' MB | CPUs used by other processes |",
    );
    text.push_str(if has_memory_limit { " group's peak MB | page cache MB | killed |\n" } else { "\n" });
    text.push_str(&"|---".repeat(if has_memory_limit { 14 } else { 11 }));
    text.push_str("|\n");

    for row in rows {
        let latency = row.outcome.latency;
        let seconds = row.outcome.rows.len().max(1) as f64;
        text.push_str(&format!(
            "| {} | {:.2} | {:.2} | {} | {:.2} | {:.1} | {} | {:.1} | {:.2} | {:.0} | {:.2} |",
            name(row.scenario),
            latency.p50_ms,
            latency.p99_ms,
            baseline_p99
                .map_or(String::new(), |baseline_p99| format!("{:.2}", latency.p99_ms / baseline_p99)),
            latency.p999_ms,
            row.outcome.rate,
            row.outcome.failed,
            row.peak_rss as f64 / MB,
            row.cpu / seconds,
            row.stress_bytes as f64 / MB,
            row.other_process_cores,
        ));
        if let Some(cgroup) = row.cgroup_usage {
            let peak = cgroup.peak as f64 / MB;
            let cached = cgroup.cached as f64 / MB;
            text.push_str(&format!(" {peak:.0} | {cached:.0} | {} |", cgroup.kills));
        }
        text.push('\n');
    }

    text
}

fn name(scenario: Scenario) -> &'static str {
    match scenario {
        Scenario::Alone => "nothing",
        Scenario::ColdReader => "a cold reader",
        Scenario::SlowConsumers => "slow consumers",
        Scenario::LargeFrames => "100 MB requests",
        Scenario::Idle => "idle connections",
        Scenario::All => "all of these",
    }
}
