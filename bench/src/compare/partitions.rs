//! Benchmarks a node with many partitions. Measures the time to create them, to write to all of them, and to
//! restart after a graceful shutdown and after kill -9. Also measures their effect on memory usage, file
//! descriptors and produce latency.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::create_topics_request::CreatableTopic;
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::{CreateTopicsRequest, ProduceRequest};
use ottla_wire::{Records, Str};

use super::node::{BrokerKind, BrokerOptions, Node, NodeSlot};
use super::{child_command, first_ack, fresh_home_dir, wait_for_exit};
use crate::connection::Connection;
use crate::load::LoadOutcome;
use crate::usage;

/// How long any single step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const PARTITIONS_PER_REQUEST: usize = 500;

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The broker
    #[command(flatten)]
    pub broker_options: BrokerOptions,
    /// Measure Apache Kafka instead of Ottla
    #[arg(long)]
    pub apache: bool,
    /// Total number of partitions
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub partitions: u32,
    /// Number of topics, all created by one request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub topics: u32,
    /// Number of partitions in the baseline latency load
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    pub few: u32,
    /// File descriptor limit of the broker
    #[arg(long, default_value_t = 20_000)]
    pub descriptors: u64,
    /// MB/s of the load
    #[arg(long, default_value_t = 5.0)]
    pub rate: f64,
    /// Duration of the load in seconds; 0 skips it
    #[arg(long, default_value_t = 20.0)]
    pub seconds: f64,
    /// Directory for the data
    #[arg(long, default_value = "target/bench-data")]
    pub disk: PathBuf,
}

/// The benchmark's results, in seconds, bytes and milliseconds.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the `Display` output labels each field")]
pub struct PartitionResults {
    pub partitions: u32,
    pub create: StepTime,
    pub produce: StepTime,
    pub rss: u64,
    pub descriptors: usize,
    pub stop: f64,
    pub clean_start: StepTime,
    pub clean_start_rss: u64,
    pub unclean_start: StepTime,
    pub unclean_start_rss: u64,
    pub few_partitions: LoadResult,
    pub few_with_many_idle: LoadResult,
    pub many_partitions: LoadResult,
    pub rss_after_load: u64,
    /// CPU cores used by unrelated processes.
    pub other_cores: f64,
}

/// The wall-clock time and the broker's CPU time for one step. CPU time is more reliable on a busy host.
#[derive(Debug, Default, Clone, Copy)]
#[expect(missing_docs, reason = "the type's comment describes both fields")]
pub struct StepTime {
    pub seconds: f64,
    pub cpu: f64,
}

/// The result of one load. Latencies are in milliseconds.
#[derive(Debug, Default, Clone, Copy)]
#[expect(missing_docs, reason = "the results table labels each field")]
pub struct LoadResult {
    pub partitions: u32,
    pub p50: f64,
    pub p99: f64,
    pub rate: f64,
    /// CPU-seconds of the broker, and of the generator.
    pub cpu: (f64, f64),
}

/// Starts nodes and runs all measurements on them.
///
/// # Errors
///
/// Fails if the broker rejects a request, exits or times out.
pub fn run(options: &Options) -> anyhow::Result<PartitionResults> {
    let mut results = PartitionResults { partitions: options.partitions, ..PartitionResults::default() };
    let start = Instant::now();
    let host_cpu = usage::host_cpu_seconds()?;
    let mut own_cpu = usage::cpu_seconds(std::process::id())?;

    if options.seconds > 0.0 {
        let mut bench = Bench::start(options)?;
        results.few_partitions = bench.run_load("few", options.few)?;
        own_cpu -= bench.finish()?;
    }

    let mut bench = Bench::start(options)?;
    bench.measure_lifecycle(&mut results)?;
    own_cpu -= bench.finish()?;

    let host_cpu = usage::host_cpu_seconds()? - host_cpu + own_cpu - usage::cpu_seconds(std::process::id())?;
    results.other_cores = host_cpu.max(0.0) / start.elapsed().as_secs_f64();
    Ok(results)
}

struct Bench<'a> {
    options: &'a Options,
    node: Node,
    /// The CPU-seconds of brokers and load generators that have exited.
    cpu: f64,
}

impl<'a> Bench<'a> {
    fn start(options: &'a Options) -> anyhow::Result<Self> {
        let kind = if options.apache { BrokerKind::Apache } else { BrokerKind::Ottla };
        let mut node = Node::format(
            kind,
            fresh_home_dir(&options.disk)?,
            &options.broker_options,
            NodeSlot::STANDALONE,
            &[],
        )?;
        node.set_open_file_limit(options.descriptors);
        node.start(None)?;

        let mut bench = Self { options, node, cpu: 0.0 };
        bench.create_topics("start", 1, 1)?;
        Ok(bench)
    }

    /// Runs all measurements on one node, from partition creation to the restart after kill -9.
    fn measure_lifecycle(&mut self, results: &mut PartitionResults) -> anyhow::Result<()> {
        results.create = self.create_topics("many", self.options.topics, self.options.partitions)?;
        results.produce = self.produce_to_all()?;
        (results.rss, results.descriptors) = self.resource_usage()?;

        if self.options.seconds > 0.0 {
            results.few_with_many_idle = self.run_load("few", self.options.few)?;
            if self.options.topics == 1 {
                results.many_partitions = self.run_load("many-0", self.options.partitions)?;
            }
        }
        (results.rss_after_load, _) = self.resource_usage()?;

        let since = Instant::now();
        self.cpu += usage::cpu_seconds(self.node.pid()?)?;
        self.node.stop()?;
        results.stop = since.elapsed().as_secs_f64();
        results.clean_start = self.start_to_first_ack()?;
        (results.clean_start_rss, _) = self.resource_usage()?;

        self.produce_to_all()?;
        self.cpu += usage::cpu_seconds(self.node.pid()?)?;
        self.node.kill();
        results.unclean_start = self.start_to_first_ack()?;
        (results.unclean_start_rss, _) = self.resource_usage()?;
        Ok(())
    }

    fn finish(mut self) -> anyhow::Result<f64> {
        let cpu = self.cpu + usage::cpu_seconds(self.node.pid()?)?;
        self.node.kill();
        Ok(cpu)
    }

    /// Times a single request that creates `topics` topics with `partitions` partitions in total. Only the
    /// connection attempt is retried.
    fn create_topics(&mut self, name: &str, topics: u32, partitions: u32) -> anyhow::Result<StepTime> {
        let topic = |index: u32| CreatableTopic {
            name: Str::from(format!("{name}-{index}")),
            num_partitions: i32::try_from(partitions / topics).unwrap_or(1).max(1),
            replication_factor: 1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest {
            topics: (0..topics).map(topic).collect(),
            timeout_ms: i32::try_from(STEP_TIMEOUT.as_millis())?,
            ..CreateTopicsRequest::default()
        };

        let mut connection = self.connection()?;
        let timer = self.start_timer()?;
        let response = connection.call(&request, 7)?;
        let time = timer.elapsed(self)?;

        for topic in response.topics {
            let message = topic.error_message.as_deref().unwrap_or_default();
            anyhow::ensure!(
                topic.error_code == 0,
                "{}: error code {} {message}",
                topic.name,
                topic.error_code
            );
        }
        Ok(time)
    }

    /// Writes a record of 1 KiB to each partition with acks=all, and measures the time for all of them.
    fn produce_to_all(&mut self) -> anyhow::Result<StepTime> {
        let mut connection = self.connection()?;
        let per_topic = self.options.partitions / self.options.topics;
        let all: Vec<(u32, u32)> = (0..self.options.topics)
            .flat_map(|topic| (0..per_topic.max(1)).map(move |partition| (topic, partition)))
            .collect();

        let timer = self.start_timer()?;
        for chunk in all.chunks(PARTITIONS_PER_REQUEST) {
            produce(&mut connection, chunk)?;
        }
        timer.elapsed(self)
    }

    fn start_to_first_ack(&mut self) -> anyhow::Result<StepTime> {
        let timer = StepTimer { start: Instant::now(), cpu: 0.0 };
        self.node.start(None)?;
        first_ack::wait(self.node.address(), "start-0", timer.start + STEP_TIMEOUT)?;
        timer.elapsed(self)
    }

    fn start_timer(&mut self) -> anyhow::Result<StepTimer> {
        Ok(StepTimer { cpu: usage::cpu_seconds(self.node.pid()?)?, start: Instant::now() })
    }

    /// The broker's RSS and its number of open file descriptors.
    fn resource_usage(&mut self) -> anyhow::Result<(u64, usize)> {
        let pid = self.node.pid()?;
        let open_files = std::fs::read_dir(format!("/proc/{pid}/fd"))?.count();
        Ok((usage::rss_bytes(pid)?, open_files))
    }

    /// Runs the load on a topic, creating the topic if necessary.
    fn run_load(&mut self, topic: &str, partitions: u32) -> anyhow::Result<LoadResult> {
        let options = self.options;
        let mut arguments = vec![std::env::current_exe()?.display().to_string(), "pour".to_owned()];
        for (name, value) in [
            ("--bootstrap", self.node.address().to_string()),
            ("--topic", topic.to_owned()),
            ("--partitions", partitions.to_string()),
            ("--rate", options.rate.to_string()),
            ("--seconds", options.seconds.to_string()),
            ("--ramp", (options.seconds / 4.0).to_string()),
        ] {
            arguments.extend([name.to_owned(), value]);
        }

        let output_file = std::env::temp_dir().join(format!("ottla-partitions-{}.json", std::process::id()));
        let timer = self.start_timer()?;
        let child = child_command(&arguments, None)?.stdout(std::fs::File::create(&output_file)?).spawn()?;
        let timeout = Duration::try_from_secs_f64(options.seconds)? + STEP_TIMEOUT;
        let exit = wait_for_exit(child, timeout).with_context(|| arguments.join(" "));
        let text = std::fs::read(&output_file)?;
        let _ = std::fs::remove_file(&output_file);
        exit?;

        let outcome: LoadOutcome = serde_json::from_slice(&text)?;
        anyhow::ensure!(outcome.failed == 0, "{} records failed", outcome.failed);
        self.cpu += outcome.cpu;
        let p50 = outcome.latency.p50_ms;
        let p99 = outcome.latency.p99_ms;
        let cpu = (timer.elapsed(self)?.cpu, outcome.cpu);
        Ok(LoadResult { partitions, p50, p99, rate: outcome.rate, cpu })
    }

    /// Connects as soon as the broker listens.
    fn connection(&self) -> anyhow::Result<Connection> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            match Connection::open(self.node.address(), "partitions") {
                Ok(connection) => return Ok(connection),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
    }
}

/// A step that is still being measured.
struct StepTimer {
    start: Instant,
    cpu: f64,
}

impl StepTimer {
    fn elapsed(&self, bench: &mut Bench<'_>) -> anyhow::Result<StepTime> {
        let seconds = self.start.elapsed().as_secs_f64();
        Ok(StepTime { seconds, cpu: usage::cpu_seconds(bench.node.pid()?)? - self.cpu })
    }
}

impl fmt::Display for StepTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} (CPU {:.2})", self.seconds, self.cpu)
    }
}

fn produce(connection: &mut Connection, partitions: &[(u32, u32)]) -> anyhow::Result<()> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis();
    let now = i64::try_from(now)?;

    let mut topics: Vec<TopicProduceData> = Vec::new();
    for (topic, partition) in partitions {
        let name = Str::from(format!("many-{topic}"));
        let mut batch = BatchBuilder::new(0);
        let value = Some(Bytes::from_static(&[b'x'; 1024]));
        batch.push(Record { timestamp: now, value, ..Record::default() });
        let data = PartitionProduceData {
            index: i32::try_from(*partition)?,
            records: Some(Records::Bytes(batch.build())),
            ..PartitionProduceData::default()
        };
        match topics.last_mut().filter(|last| last.name == name) {
            Some(last) => last.partition_data.push(data),
            None => topics.push(TopicProduceData { name, partition_data: vec![data], ..Default::default() }),
        }
    }

    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: topics, ..Default::default() };
    let response = connection.call(&request, 9)?;
    for topic in response.responses {
        for partition in topic.partition_responses {
            let code = partition.error_code;
            anyhow::ensure!(code == 0, "{}-{}: error code {code}", topic.name, partition.index);
        }
    }
    Ok(())
}

impl fmt::Display for PartitionResults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mb = |bytes: u64| bytes as f64 / crate::load::MB;
        writeln!(f, "| {} partitions | result |\n|---|---|", self.partitions)?;
        writeln!(f, "| create, one request, s | {} |", self.create)?;
        writeln!(f, "| write one 1 KiB record to each partition, s | {} |", self.produce)?;
        writeln!(f, "| ... RSS afterwards, MB | {:.0} |", mb(self.rss))?;
        writeln!(f, "| ... file descriptors afterwards | {} |", self.descriptors)?;

        for load in [&self.few_partitions, &self.few_with_many_idle, &self.many_partitions] {
            if load.partitions == 0 {
                continue;
            }
            let other_partitions = if std::ptr::eq(load, &self.few_partitions) { "none" } else { "all" };
            writeln!(
                f,
                "| {:.1} MB/s to {} partitions (other partitions on the node: {other_partitions}): p50, p99 ms | \
                 {:.2}, {:.2} (CPU {:.1}, generator {:.1}) |",
                load.rate, load.partitions, load.p50, load.p99, load.cpu.0, load.cpu.1
            )?;
        }

        writeln!(f, "| RSS after the loads, MB | {:.0} |", mb(self.rss_after_load))?;
        writeln!(f, "| graceful shutdown, s | {:.2} |", self.stop)?;
        writeln!(
            f,
            "| start after graceful shutdown to the first acknowledged record, s | {} |",
            self.clean_start
        )?;
        writeln!(f, "| ... RSS afterwards, MB | {:.0} |", mb(self.clean_start_rss))?;
        writeln!(f, "| start after kill -9 to the first acknowledged record, s | {} |", self.unclean_start)?;
        writeln!(f, "| ... RSS afterwards, MB | {:.0} |", mb(self.unclean_start_rss))?;
        writeln!(f, "| CPUs used by other processes | {:.2} |", self.other_cores)
    }
}
