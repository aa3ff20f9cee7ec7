//! Benchmarks groups and transactions, alternating between Ottla and either Apache Kafka or an earlier Ottla
//! build.
//!
//! Each client is a thread that uses the wire protocol directly, so all brokers receive the same requests and
//! no client library adds delays. The clients run on one CPU, and the broker on the other.

mod consumers;
mod groups;
mod share;
pub(super) mod transactions;

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use ottla_wire::messages::create_topics_request::CreatableTopic;
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::{CreateTopicsRequest, CreateTopicsResponse, ProduceRequest, ProduceResponse};
use ottla_wire::{ErrorCode, Records, Request, Str};

use super::node::{BrokerKind, BrokerOptions, Node, NodeSlot};
use super::results::{format_with_range, median};
use super::{BROKER_CPU, GENERATOR_CPU, fresh_home_dir};
use crate::connection::Connection;
use crate::usage;

pub(super) const TOPIC: &str = "load";
const PARTITIONS: i32 = 16;
/// How long to retry a request that the broker cannot serve yet.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Matches the Java producer's backoff while a transaction is completing.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The brokers
    #[command(flatten)]
    pub broker_options: BrokerOptions,
    /// Compare with this earlier Ottla build instead of Apache Kafka
    #[arg(long, value_name = "FILE")]
    pub before: Option<PathBuf>,
    /// Comma-separated list of loads to run
    #[arg(long, value_enum, value_delimiter = ',', default_value = "classic,consumers,share,transactions")]
    pub loads: Vec<Load>,
    /// Number of measured rounds
    #[arg(long, default_value_t = 5)]
    pub rounds: u32,
    /// Number of warm-up rounds, for the JVM's JIT compiler
    #[arg(long, default_value_t = 2)]
    pub warm_up: u32,
    /// Duration of each load in seconds; share consumers read 300,000 records for each of these seconds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub seconds: u64,
    /// How many of the 100 topics of 10 partitions each of the 100 share groups reads
    #[arg(long, default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(share::TOPICS)))]
    pub share_topics: u16,
    /// Directory for the data
    #[arg(long, default_value = "target/bench-data")]
    pub disk: PathBuf,
}

/// A kind of load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Load {
    /// Commits and rebalances of classic groups
    Classic,
    /// Groups of the consumer protocol
    Consumers,
    /// A rolling restart of a consumer group; runs once and takes minutes on Apache Kafka
    Restart,
    /// Share groups
    Share,
    /// Transactions
    Transactions,
}

/// Labeled values, in table order.
type Measurements = Vec<(String, f64)>;

/// A broker under load.
struct Target {
    address: SocketAddr,
    pid: u32,
    /// How long each load lasts.
    duration: Duration,
    /// Used to make names unique across rounds.
    round: u32,
    /// The number of topics per share group in the many-groups workload.
    share_topics: usize,
}

/// Runs all rounds. Returns the table.
///
/// # Errors
///
/// Fails if a broker does not start, or if a request fails permanently.
pub fn run(options: &Options) -> anyhow::Result<String> {
    pin_clients()?;

    let baseline_options = BrokerOptions {
        ottla: options.before.clone(),
        port: options.broker_options.port + 3,
        ..options.broker_options.clone()
    };
    let (name, kind) = if options.before.is_some() {
        ("before", BrokerKind::Ottla)
    } else {
        ("Apache Kafka", BrokerKind::Apache)
    };
    let brokers = [(kind, &baseline_options), (BrokerKind::Ottla, &options.broker_options)];
    let mut measurements = [Measurements::new(), Measurements::new()];

    let mut nodes = brokers
        .iter()
        .map(|(kind, broker_options)| start(options, *kind, broker_options))
        .collect::<Result<Vec<_>, _>>()?;
    for round in 0..options.warm_up + options.rounds {
        for (node, measurements) in nodes.iter_mut().zip(&mut measurements) {
            for load in &options.loads {
                let measured = load.run_round(&target(options, node, round)?)?;
                measurements.extend(measured.into_iter().filter(|_| round >= options.warm_up));
            }
        }
    }
    drop(nodes);

    for load in &options.loads {
        for ((kind, broker_options), measurements) in brokers.into_iter().zip(&mut measurements) {
            let mut fresh_node = start(options, kind, broker_options)?;
            measurements.extend(load.run_at_scale(&target(options, &mut fresh_node, 0)?)?);
        }
    }

    Ok(table(name, &measurements))
}

impl Load {
    fn run_round(self, target: &Target) -> anyhow::Result<Measurements> {
        match self {
            Self::Classic => Ok([groups::commits(target)?, groups::rebalances(target)?].concat()),
            Self::Consumers => consumers::rebalances(target),
            Self::Restart => Ok(Measurements::new()),
            Self::Share => share::queue(target),
            Self::Transactions => transactions::run_workloads(target),
        }
    }

    /// Measures the cost of many groups or transactional IDs on a freshly started broker.
    fn run_at_scale(self, target: &Target) -> anyhow::Result<Measurements> {
        match self {
            Self::Classic => groups::memory(target),
            Self::Consumers => consumers::many_groups(target),
            Self::Restart => consumers::rolling_restart(target),
            Self::Share => share::many_groups(target),
            Self::Transactions => transactions::memory(target),
        }
    }
}

/// Pins this thread, and the threads that it spawns later, to the load generator's CPU.
pub(super) fn pin_clients() -> anyhow::Result<()> {
    let cpu = GENERATOR_CPU.to_string();
    let link = std::fs::read_link("/proc/thread-self")?;
    let thread = link.file_name().context("/proc/thread-self has no thread ID")?;

    let pinned =
        std::process::Command::new("taskset").args(["-pc", &cpu]).arg(thread).output().context("taskset")?;
    anyhow::ensure!(pinned.status.success(), "this process cannot run on CPU {cpu}");
    Ok(())
}

fn start(options: &Options, kind: BrokerKind, broker_options: &BrokerOptions) -> anyhow::Result<Node> {
    let home = fresh_home_dir(&options.disk.join(broker_options.port.to_string()))?;
    let extra_properties = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("socket.listen.backlog.size", "4096"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ];
    let mut node = Node::format(kind, home, broker_options, NodeSlot::STANDALONE, &extra_properties)?;
    node.start(Some(BROKER_CPU))?;

    let deadline = Instant::now() + RETRY_TIMEOUT;
    while Connection::open(node.address(), "coordinators").is_err() {
        anyhow::ensure!(Instant::now() < deadline, "process {} does not listen", node.pid()?);
        std::thread::sleep(RETRY_BACKOFF);
    }

    create_topic(node.address(), TOPIC, PARTITIONS)?;
    Ok(node)
}

pub(super) fn create_topic(address: SocketAddr, name: &str, num_partitions: i32) -> anyhow::Result<()> {
    let topic =
        CreatableTopic { name: name.into(), num_partitions, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let error =
        |response: &CreateTopicsResponse| response.topics.first().map_or(-1, |topic| topic.error_code);
    call_with_retry(&mut Connection::open(address, "coordinators")?, &request, 7, error).map(drop)
}

/// Writes the first batch to partition 0, the second to partition 1, and so on.
fn produce(
    connection: &mut Connection,
    transactional_id: Option<Str>,
    topic: &str,
    batches: impl Iterator<Item = Bytes>,
) -> anyhow::Result<()> {
    produce_to(connection, transactional_id, topic, (0..).zip(batches))
}

/// Writes each batch to its partition, in one request.
pub(super) fn produce_to(
    connection: &mut Connection,
    transactional_id: Option<Str>,
    topic: &str,
    batches: impl Iterator<Item = (i32, Bytes)>,
) -> anyhow::Result<()> {
    let data = |(index, batch)| PartitionProduceData {
        index,
        records: Some(Records::Bytes(batch)),
        ..Default::default()
    };
    let partition_data = batches.map(data).collect();
    let request = ProduceRequest {
        transactional_id,
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }],
        ..Default::default()
    };

    let error = |response: &ProduceResponse| {
        let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        partitions.map(|partition| partition.error_code).find(|code| *code != 0).unwrap_or(0)
    };
    call_with_retry(connection, &request, 12, error).map(drop)
}

fn target(options: &Options, node: &mut Node, round: u32) -> anyhow::Result<Target> {
    Ok(Target {
        address: node.address(),
        pid: node.pid()?,
        duration: Duration::from_secs(options.seconds),
        round,
        share_topics: options.share_topics.into(),
    })
}

impl Target {
    fn connect(&self) -> anyhow::Result<Connection> {
        Connection::open(self.address, "coordinators")
    }

    /// Triggers creation of a coordinator's internal topic. `key_type` is 0 for groups and 1 for
    /// transactions.
    fn find_coordinator(&self, key_type: i8) -> anyhow::Result<()> {
        let request = ottla_wire::messages::FindCoordinatorRequest {
            key: "any".into(),
            key_type,
            ..Default::default()
        };
        call_with_retry(&mut self.connect()?, &request, 3, |response| response.error_code).map(drop)
    }

    fn rss_mb(&self) -> anyhow::Result<f64> {
        Ok(usage::rss_bytes(self.pid)? as f64 / crate::load::MB)
    }

    /// Runs each client on its own thread. Returns their results, the elapsed seconds and the broker's
    /// CPU-seconds.
    fn run_concurrently<C: Send, T: Send>(
        &self,
        clients: Vec<C>,
        run: impl Fn(C) -> anyhow::Result<T> + Sync,
    ) -> anyhow::Result<(Vec<T>, f64, f64)> {
        let start = Instant::now();
        let cpu = usage::cpu_seconds(self.pid)?;

        let run = &run;
        let results = std::thread::scope(|scope| {
            let threads: Vec<_> =
                clients.into_iter().map(|client| scope.spawn(move || run(client))).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().ok().context("a client has panicked")?)
                .collect::<Result<_, _>>()
        })?;

        Ok((results, start.elapsed().as_secs_f64(), usage::cpu_seconds(self.pid)? - cpu))
    }
}

/// Retries a request until it succeeds. `error` extracts the error code from the response.
fn call_with_retry<R: Request>(
    connection: &mut Connection,
    request: &R,
    version: i16,
    error: impl Fn(&R::Response) -> i16,
) -> anyhow::Result<R::Response> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let response = connection.call(request, version)?;
        let code = ErrorCode::try_from(error(&response)).unwrap_or(ErrorCode::UnknownServerError);
        if code == ErrorCode::None {
            return Ok(response);
        }

        let is_retriable = code.is_retriable() || code == ErrorCode::ConcurrentTransactions;
        anyhow::ensure!(is_retriable && Instant::now() < deadline, "{:?}: {code}", R::KEY);
        std::thread::sleep(RETRY_BACKOFF);
    }
}

fn table(baseline_name: &str, [baseline, ottla]: &[Measurements; 2]) -> String {
    let mut table = format!("| | {baseline_name} | Ottla | ratio |\n|---|---|---|---|\n");
    let mut shown = Vec::new();
    for (name, _) in ottla {
        let values = |measurements: &Measurements| {
            measurements.iter().filter(|entry| entry.0 == *name).map(|entry| entry.1).collect::<Vec<_>>()
        };
        let baseline = values(baseline);
        let ottla = values(ottla);
        if let (Some(baseline_median), Some(ottla_median), false) =
            (median(&baseline), median(&ottla), shown.contains(&name))
        {
            let _ = writeln!(
                table,
                "| {name} | {} | {} | {:.2} |",
                format_with_range(baseline_median, &baseline),
                format_with_range(ottla_median, &ottla),
                ottla_median / baseline_median
            );
            shown.push(name);
        }
    }

    table
}
