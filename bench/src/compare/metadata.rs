//! Measures the CPU time of one ISR change as the number of topics grows.
//!
//! The tool registers two brokers that exist only in the metadata, and sends AlterPartition requests on their
//! behalf.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::value_parser;
use ottla_wire::Uuid;
use ottla_wire::messages::alter_partition_request::{PartitionData, TopicData};
use ottla_wire::messages::broker_registration_request::{Feature, Listener};
use ottla_wire::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use ottla_wire::messages::{
    AlterPartitionRequest, ApiVersionsRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest,
    CreateTopicsRequest,
};

use super::node::CLUSTER_ID;
use super::results::{format_ratio, format_with_range, median};
use super::{BrokerKind, BrokerOptions, Node, NodeSlot, READY_TIMEOUT, describe_build, fresh_home_dir};
use crate::connection::Connection;
use crate::usage;

const BROKERS: [i32; 2] = [101, 102];
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const TOPICS_PER_REQUEST: usize = 100;

/// What to run.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    #[command(flatten)]
    broker_options: BrokerOptions,
    /// Numbers of topics to compare
    #[arg(long, value_delimiter = ',', default_value = "200,20000", value_parser = value_parser!(u32).range(1..=1_000_000))]
    topics: Vec<u32>,
    /// Partitions per topic
    #[arg(long, default_value_t = 10, value_parser = value_parser!(i32).range(1..100))]
    partitions: i32,
    /// Run a combined node, whose broker also applies the changes, instead of a controller
    #[arg(long)]
    combined: bool,
    /// Number of alternating runs
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    pairs: u16,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// Directory for the node's data
    #[arg(long, default_value = "target/bench-data")]
    disk: PathBuf,
}

struct Sample {
    cpu_micros: f64,
    rss_mb: f64,
    /// The highest CreateTopics latency, including any time spent on a metadata snapshot.
    max_latency_ms: f64,
}

/// Measures each topic count `--pairs` times, alternating between them, and returns the table.
///
/// # Errors
///
/// Fails if the node exits or rejects a request.
pub fn run(options: &Options) -> anyhow::Result<String> {
    let mut rows: Vec<_> = options.topics.iter().map(|topics| (*topics, Vec::new())).collect();
    for pair in 1..=options.pairs {
        for (topics, samples) in &mut rows {
            eprintln!("pair {pair} of {}: {topics} topics", options.pairs);
            samples.push(measure(options, *topics)?);
        }
    }

    let mut table = format!("Build: {}\n\n", describe_build(BrokerKind::Ottla, &options.broker_options)?);
    table.push_str("| Topics | CPU per ISR change (µs) | Ratio | RSS (MB) | Slowest request (ms) |\n");
    table.push_str("|---|---|---|---|---|\n");
    let mut first = None;
    for (topics, samples) in rows {
        let column = |value: fn(&Sample) -> f64| {
            let values: Vec<_> = samples.iter().map(value).collect();
            let median_value = median(&values).unwrap_or_default();
            (median_value, format_with_range(median_value, &values))
        };
        let (micros, cpu) = column(|sample| sample.cpu_micros);
        let rss = column(|sample| sample.rss_mb).1;
        let max_latency = column(|sample| sample.max_latency_ms).1;
        let ratio = format_ratio(micros / *first.get_or_insert(micros));
        table.push_str(&format!("| {topics} | {cpu} | {ratio} | {rss} | {max_latency} |\n"));
    }

    Ok(table)
}

fn measure(options: &Options, topics: u32) -> anyhow::Result<Sample> {
    let address = SocketAddr::from(([127, 0, 0, 1], options.broker_options.port.saturating_add(1)));
    let listeners = format!("CONTROLLER://{address}");
    let controller = [("process.roles", "controller"), ("listeners", &listeners)];
    let properties = if options.combined { &[] } else { &controller[..] };
    let mut node = Node::format(
        BrokerKind::Ottla,
        fresh_home_dir(&options.disk)?,
        &options.broker_options,
        NodeSlot::STANDALONE,
        properties,
    )?;
    node.start(None)?;
    let mut brokers = SimulatedBrokers::register_when_ready(&mut node, address)?;

    let mut ids = Vec::new();
    let mut max_latency = Duration::ZERO;
    for numbers in Vec::from_iter(0..topics).chunks(TOPICS_PER_REQUEST) {
        let start = Instant::now();
        ids.extend(brokers.create_topics(numbers, options.partitions)?);
        max_latency = max_latency.max(start.elapsed());
    }

    let pid = node.pid()?;
    let cpu = usage::cpu_seconds(pid)?;
    let start = Instant::now();
    let mut changes = 0_u32;
    let round_robin = (0..).flat_map(|epoch| ids.iter().map(move |id| (*id, epoch)));
    for (id, epoch) in round_robin.take_while(|_| start.elapsed().as_secs() < options.seconds.into()) {
        brokers.toggle_isr(id, epoch)?;
        changes += 1;
    }

    Ok(Sample {
        cpu_micros: (usage::cpu_seconds(pid)? - cpu) * 1e6 / f64::from(changes),
        rss_mb: usage::rss_bytes(pid)? as f64 / 1e6,
        max_latency_ms: max_latency.as_secs_f64() * 1e3,
    })
}

struct SimulatedBrokers {
    connection: Connection,
    epochs: [i64; 2],
    next_heartbeat: Instant,
}

impl SimulatedBrokers {
    fn register_when_ready(node: &mut Node, address: SocketAddr) -> anyhow::Result<Self> {
        let start = Instant::now();
        loop {
            node.pid()?;
            match Self::register(address) {
                Err(_) if start.elapsed() < READY_TIMEOUT => std::thread::sleep(Duration::from_millis(20)),
                registered => return registered,
            }
        }
    }

    fn register(address: SocketAddr) -> anyhow::Result<Self> {
        let mut connection = Connection::open(address, "bench")?;
        let mut epochs = [0; 2];
        let client_software_name = "bench".into();
        let client_software_version = "1".into();
        let versions =
            ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
        let supported = connection.call(&versions, 4)?.supported_features;
        let features = supported.iter().map(|feature| Feature {
            name: feature.name.clone(),
            min_supported_version: feature.min_version,
            max_supported_version: feature.max_version,
            ..Default::default()
        });

        for (broker_id, epoch) in BROKERS.into_iter().zip(&mut epochs) {
            let id = Uuid::from_bytes([u8::try_from(broker_id)?; 16]);
            let name = "PLAINTEXT".into();
            let host = address.ip().to_string().into();
            let request = BrokerRegistrationRequest {
                broker_id,
                cluster_id: CLUSTER_ID.into(),
                incarnation_id: id,
                listeners: vec![Listener { name, host, port: address.port(), ..Default::default() }],
                features: features.clone().collect(),
                log_dirs: vec![id],
                ..Default::default()
            };

            let response = connection.call(&request, 4)?;
            ensure!(response.error_code == 0, "the controller rejected broker {broker_id}: {response:?}");
            *epoch = response.broker_epoch;
        }

        Ok(Self { connection, epochs, next_heartbeat: Instant::now() })
    }

    fn heartbeat_if_due(&mut self) -> anyhow::Result<()> {
        if Instant::now() < self.next_heartbeat {
            return Ok(());
        }

        self.next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
        for (broker_id, broker_epoch) in BROKERS.into_iter().zip(self.epochs) {
            let current_metadata_offset = i64::from(i32::MAX);
            let request = BrokerHeartbeatRequest {
                broker_id,
                broker_epoch,
                current_metadata_offset,
                ..Default::default()
            };
            let response = self.connection.call(&request, 0)?;
            ensure!(!response.is_fenced, "the controller fenced broker {broker_id}: {response:?}");
        }
        Ok(())
    }

    fn create_topics(&mut self, numbers: &[u32], partitions: i32) -> anyhow::Result<Vec<Uuid>> {
        self.heartbeat_if_due()?;

        let assignment = |partition_index| CreatableReplicaAssignment {
            partition_index,
            broker_ids: BROKERS.into(),
            ..Default::default()
        };
        let topic = |number| CreatableTopic {
            name: format!("topic-{number}").into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..partitions).map(assignment).collect(),
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: numbers.iter().map(topic).collect(), ..Default::default() };

        let created = self.connection.call(&request, 7)?.topics;
        let failed = created.iter().find(|result| result.error_code != 0);
        ensure!(failed.is_none() && !created.is_empty(), "the controller rejected a topic: {failed:?}");
        Ok(created.iter().map(|result| result.topic_id).collect())
    }

    /// Shrinks the ISR of the topic's first partition at an even epoch, and expands it at an odd one.
    fn toggle_isr(&mut self, topic_id: Uuid, partition_epoch: i32) -> anyhow::Result<()> {
        self.heartbeat_if_due()?;

        let [broker_id, _] = BROKERS;
        let [broker_epoch, _] = self.epochs;
        let new_isr = if partition_epoch % 2 == 0 { vec![broker_id] } else { BROKERS.into() };
        let partitions = vec![PartitionData { new_isr, partition_epoch, ..Default::default() }];
        let topics = vec![TopicData { topic_id, partitions, ..Default::default() }];
        let request = AlterPartitionRequest { broker_id, broker_epoch, topics, ..Default::default() };

        let response = self.connection.call(&request, 2)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let changed = partitions
            .find(|partition| partition.error_code == 0 && partition.partition_epoch > partition_epoch);
        changed.map(drop).with_context(|| format!("the controller rejected an ISR change: {response:?}"))
    }
}
