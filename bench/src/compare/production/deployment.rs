//! A three-node cluster with mTLS, its topic and its client configuration. The nodes run either a real broker
//! or the floor, a minimal baseline server.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use ottla_wire::messages::MetadataRequest;

use super::tool::Tool;
use crate::client::Target;
use crate::compare::floor_process::FloorProcess;
use crate::compare::scratch::{ScratchDir, TlsIdentity};
use crate::compare::{BrokerKind, BrokerOptions, Cluster};
use crate::connection::Connection;

/// The time limit of a step, in addition to its planned duration.
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);
/// Apache Kafka rejects a request that creates 10,000 partitions.
const PARTITIONS_PER_REQUEST: u32 = 5000;
const NODES: u16 = 3;
pub(super) const TOPIC: &str = "load";
const SETTINGS: [(&str, &str); 3] = [
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// The server implementation to deploy.
pub(super) enum Server {
    /// `formatted` keeps a copy of each node's newly formatted log directory.
    Broker {
        kind: BrokerKind,
        broker_options: BrokerOptions,
        formatted: ScratchDir,
    },
    Floor {
        port: u16,
    },
}

/// On drop, the nodes are killed and then all files are deleted.
pub(super) struct Deployment {
    nodes: Nodes,
    pub target: Target,
    directory: ScratchDir,
}

enum Nodes {
    Brokers(Cluster),
    /// The reader takes the consumer's place, so its CPU and memory are not counted.
    Floor {
        nodes: Vec<FloorProcess>,
        reader: FloorProcess,
    },
}

impl Deployment {
    /// Starts the nodes and creates the topic.
    pub fn start(server: &Server, partitions: u32, client: &Path, disk: &Path) -> anyhow::Result<Self> {
        let directory = ScratchDir::create(disk, "production")?;
        std::os::unix::fs::symlink(client, directory.file("ottla-tools"))?;
        let identity = TlsIdentity::create(&directory)?;
        let lines = identity.keystore_properties().map(|(key, value)| format!("{key}={value}\n")).concat();
        std::fs::write(directory.file("client.properties"), format!("security.protocol=SSL\n{lines}"))?;

        match server {
            Server::Broker { kind, broker_options, formatted } => {
                let properties = [&SETTINGS[..], &identity.broker_properties()].concat();
                let home = directory.path().join("node");
                let mut cluster = Cluster::configure(*kind, &home, broker_options, NODES, &properties)?;
                format_once(&mut cluster, formatted)?;
                cluster.start(None)?;

                let target = identity.target(cluster.bootstrap());
                let mut deployment = Self { nodes: Nodes::Brokers(cluster), target, directory };
                deployment.create_topic(partitions)?;
                Ok(deployment)
            }
            Server::Floor { port } => {
                let nodes = start_floor(*port, partitions, &identity, &directory)?;
                Ok(Self { nodes, target: identity.target(format!("127.0.0.1:{port}")), directory })
            }
        }
    }

    pub fn is_floor(&self) -> bool {
        matches!(self.nodes, Nodes::Floor { .. })
    }

    /// The processes to measure. Fails if one has exited.
    pub fn pids(&mut self) -> anyhow::Result<Vec<u32>> {
        match &mut self.nodes {
            Nodes::Brokers(cluster) => cluster.pids(),
            Nodes::Floor { nodes, reader } => {
                reader.pid()?;
                nodes.iter_mut().map(FloorProcess::pid).collect()
            }
        }
    }

    /// Starts a tool on the topic. `arguments` are separated by spaces.
    pub fn tool(&self, name: &str, arguments: &str) -> anyhow::Result<Tool> {
        let mut command = vec![
            self.directory.file("ottla-tools"),
            name.to_owned(),
            format!("--bootstrap-server={}", self.target.bootstrap),
            format!("--command-config={}", self.directory.file("client.properties")),
            format!("--topic={TOPIC}"),
        ];
        command.extend(arguments.split_whitespace().map(str::to_owned));
        Tool::spawn(&command, &self.directory.path().join(format!("{name}.log")))
    }

    /// Creates the topic and waits until all ISRs are full.
    fn create_topic(&mut self, partitions: u32) -> anyhow::Result<()> {
        self.wait_for_isrs(0)?;

        let mut count = 0;
        while count < partitions {
            let action = if count == 0 { "--create --replication-factor=3" } else { "--alter" };
            count = partitions.min(count.saturating_add(PARTITIONS_PER_REQUEST));
            let mut tool = self.tool("kafka-topics", &format!("{action} --partitions={count}"))?;
            tool.finish(TIMEOUT).context("creating the topic")?;
            self.wait_for_isrs(count)?;
        }
        Ok(())
    }

    /// Waits until every node reports all brokers, and this many partitions with a full ISR.
    pub fn wait_for_isrs(&mut self, partitions: u32) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = self.check_isrs(partitions) {
            self.pids()?;
            ensure!(Instant::now() < deadline, "the cluster is not ready after {TIMEOUT:?}: {error:#}");
            // Frequent polls for thousands of partitions would slow the nodes down.
            std::thread::sleep(Duration::from_millis(if partitions < 1000 { 50 } else { 200 }));
        }
        Ok(())
    }

    pub fn check_isrs(&mut self, partitions: u32) -> anyhow::Result<()> {
        let Nodes::Brokers(cluster) = &mut self.nodes else { return Ok(()) };

        let tls = self.target.tls()?;
        let nodes = usize::from(NODES);
        for node in cluster.nodes() {
            let mut connection = Connection::open(node.address(), "bench")?.with_tls(tls.as_ref())?;
            let metadata = connection.call(&MetadataRequest { topics: None, ..Default::default() }, 9)?;
            ensure!(metadata.brokers.len() == nodes, "{} brokers are available", metadata.brokers.len());

            let all =
                metadata.topics.iter().filter(|topic| !topic.is_internal).flat_map(|topic| &topic.partitions);
            let full_isr_count = all
                .filter(|partition| partition.error_code == 0 && partition.isr_nodes.len() == nodes)
                .count();
            ensure!(full_isr_count == partitions as usize, "{full_isr_count} of {partitions} ISRs are full");
        }
        Ok(())
    }
}

/// Formats the log directories on first use and copies them for later clusters, which saves Apache Kafka
/// three JVM starts each time.
fn format_once(cluster: &mut Cluster, formatted: &ScratchDir) -> anyhow::Result<()> {
    for (index, node) in cluster.nodes().enumerate() {
        let saved = formatted.path().join(index.to_string());
        let data = node.home().join("data");
        if !saved.exists() {
            node.format_storage()?;
            std::fs::rename(&data, &saved)?;
        }

        let status = Command::new("cp").arg("-R").args([&saved, &data]).status().context("cp")?;
        ensure!(status.success(), "cannot copy {}: {status}", saved.display());
    }
    Ok(())
}

/// Starts the baseline servers. Their default segment size and retention match the brokers' configuration.
fn start_floor(
    first_port: u16,
    partitions: u32,
    identity: &TlsIdentity,
    home: &ScratchDir,
) -> anyhow::Result<Nodes> {
    let ports = first_port..first_port + NODES;
    let reader = FloorProcess::start(ports.end, identity, &[], None)?;
    let nodes = ports.clone().map(|port| {
        let mut arguments = vec![
            format!("--directory={}", home.file(&port.to_string())),
            format!("--partitions={partitions}"),
            format!("--reader={}", ports.end),
        ];
        arguments.extend(ports.clone().filter(|peer| *peer != port).map(|peer| format!("--copies={peer}")));
        FloorProcess::start(port, identity, &arguments, None)
    });
    Ok(Nodes::Floor { nodes: nodes.collect::<anyhow::Result<_>>()?, reader })
}
