//! A three-node cluster with mTLS, its topic and its client configuration. The nodes run either a real broker
//! or the floor, a minimal baseline server.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use ottla_wire::messages::MetadataRequest;

use super::Options;
use crate::client::Target;
use crate::compare::contenders::BrokerCopy;
use crate::compare::contenders::FLOOR_BUILD;
use crate::compare::floor_process::FloorProcess;
use crate::compare::scratch::{ScratchDir, TlsIdentity};
use crate::compare::store::wait_for;
use crate::compare::tool::Tool;
use crate::compare::{BrokerKind, BrokerOptions, Cluster, describe_build};
use crate::connection::Connection;
use crate::page_cache::PageCacheLimit;

/// The time limit of a step, in addition to its planned duration.
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);
/// Apache Kafka rejects a request that creates 10,000 partitions.
const PARTITIONS_PER_REQUEST: u32 = 5000;
const NODES: u16 = 3;
pub(super) const PORTS_PER_CLUSTER: u16 = 3 * NODES;
/// The disk space that a load must leave free.
const RESERVED_BYTES: u64 = 1_000_000_000;
const SETTINGS: [(&str, &str); 4] = [
    ("log.segment.delete.delay.ms", "1000"),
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
        /// The file that `broker_options` names.
        _binary: Option<BrokerCopy>,
    },
    Floor {
        port: u16,
    },
}

/// On drop, the nodes are killed and then all files are deleted.
pub(super) struct Deployment {
    nodes: Nodes,
    page_cache_limit: Option<PageCacheLimit>,
    pub target: Target,
    /// Numbers the topics, so that a new topic shares no name with a deleted one.
    topic_number: u32,
    identity: TlsIdentity,
    directory: ScratchDir,
}

enum Nodes {
    Brokers(Cluster),
    /// The reader takes the consumer's place, so its CPU and memory are not counted.
    Floor {
        nodes: Vec<FloorProcess>,
        reader: FloorProcess,
        first_port: u16,
    },
}

impl Server {
    pub fn describe_build(&self) -> anyhow::Result<String> {
        match self {
            Self::Broker { kind, broker_options, .. } => describe_build(*kind, broker_options),
            Self::Floor { .. } => Ok(FLOOR_BUILD.to_owned()),
        }
    }
}

impl Deployment {
    /// Starts a deployment without a topic.
    pub fn start(server: &Server, client: &Path, options: &Options) -> anyhow::Result<Self> {
        let first_port = match server {
            Server::Broker { broker_options, .. } => broker_options.port,
            Server::Floor { port } => *port,
        };
        let page_cache_limit = options
            .page_cache_mb
            .map(|megabytes| PageCacheLimit::create(first_port, u64::from(megabytes) * 1_000_000))
            .transpose()
            .context("--page-cache-mb needs root and the memory controller of cgroups")?;

        let directory = ScratchDir::create(&options.disk, &format!("production-{first_port}"))?;
        std::os::unix::fs::symlink(client, directory.file("ottla-tools"))?;
        let identity = TlsIdentity::create(&directory)?;
        std::fs::write(directory.file("client.properties"), identity.client_properties())?;

        let (nodes, bootstrap) = match server {
            Server::Broker { kind, broker_options, formatted, .. } => {
                let properties = [&SETTINGS[..], &identity.broker_properties()].concat();
                let home = directory.path().join("node");
                let mut cluster = Cluster::configure(*kind, &home, broker_options, NODES, &properties)?;
                format_once(&mut cluster, formatted)?;
                cluster.start(None)?;

                let bootstrap = cluster.bootstrap();
                (Nodes::Brokers(cluster), bootstrap)
            }
            Server::Floor { .. } => {
                let reader = FloorProcess::start(first_port + NODES, &identity, &[], None)?;
                (Nodes::Floor { nodes: Vec::new(), reader, first_port }, format!("127.0.0.1:{first_port}"))
            }
        };

        let target = identity.target(bootstrap);
        let mut deployment = Self { nodes, page_cache_limit, target, topic_number: 0, identity, directory };
        deployment.limit_page_cache()?;
        Ok(deployment)
    }

    fn limit_page_cache(&mut self) -> anyhow::Result<()> {
        let pids = self.pids()?;
        self.page_cache_limit.iter().try_for_each(|limit| limit.add(&pids))
    }

    pub fn topic(&self) -> String {
        format!("load{}", self.topic_number)
    }

    /// Fails unless the disk has room for all replicas of this many bytes.
    pub fn check_space(&self, bytes: u64) -> anyhow::Result<()> {
        let needed_mb = (bytes * u64::from(NODES) + RESERVED_BYTES) / 1_000_000;
        let free_mb = self.directory.free_bytes()? / 1_000_000;
        ensure!(
            needed_mb <= free_mb,
            "the load needs {needed_mb} MB on --disk, but {free_mb} MB are free; \
             lower the rate, --seconds, --peak-mb or --backlog-mb"
        );
        Ok(())
    }

    pub fn is_floor(&self) -> bool {
        matches!(self.nodes, Nodes::Floor { .. })
    }

    /// The floor has none.
    pub fn log_dirs(&mut self) -> Vec<PathBuf> {
        match &mut self.nodes {
            Nodes::Brokers(cluster) => cluster.nodes().map(|node| node.home().join("data")).collect(),
            Nodes::Floor { .. } => Vec::new(),
        }
    }

    /// The processes to measure. Fails if one has exited, or if their page cache is not as requested.
    pub fn pids(&mut self) -> anyhow::Result<Vec<u32>> {
        self.page_cache_limit.iter_mut().try_for_each(PageCacheLimit::check)?;

        match &mut self.nodes {
            Nodes::Brokers(cluster) => cluster.pids(),
            Nodes::Floor { nodes, reader, .. } => {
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
            format!("--topic={}", self.topic()),
        ];
        command.extend(arguments.split_whitespace().map(str::to_owned));
        Tool::spawn(&command, &self.directory.path().join(format!("{name}.log")))
    }

    /// Creates the topic and waits until all ISRs are full.
    pub fn create_topic(&mut self, partitions: u32) -> anyhow::Result<()> {
        self.topic_number += 1;
        // The floor has no topics, so its nodes start and stop with their partitions.
        if let Nodes::Floor { nodes, first_port, .. } = &mut self.nodes {
            *nodes = start_floor(*first_port, partitions, &self.identity, &self.directory)?;
            return self.limit_page_cache();
        }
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

    /// Deletes the topic and waits until its files are gone, so that no measurement includes their removal.
    pub fn delete_topic(&mut self) -> anyhow::Result<()> {
        if let Nodes::Floor { nodes, .. } = &mut self.nodes {
            nodes.clear();
            return Ok(std::fs::remove_dir_all(self.directory.file("floor"))?);
        }
        self.tool("kafka-topics", "--delete")?.finish(TIMEOUT).context("deleting the topic")?;

        let prefix = format!("{}-", self.topic());
        for log_dir in &self.log_dirs() {
            wait_for("the removal of the topic's files", || {
                let mut entries = std::fs::read_dir(log_dir)?.flatten();
                Ok(!entries.any(|entry| entry.file_name().to_string_lossy().starts_with(&prefix)))
            })?;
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
) -> anyhow::Result<Vec<FloorProcess>> {
    let ports = first_port..first_port + NODES;
    let nodes = ports.clone().map(|port| {
        let mut arguments = vec![
            format!("--directory={}", home.file(&format!("floor/{port}"))),
            format!("--partitions={partitions}"),
            format!("--reader={}", ports.end),
        ];
        arguments.extend(ports.clone().filter(|peer| *peer != port).map(|peer| format!("--copies={peer}")));
        FloorProcess::start(port, identity, &arguments, None)
    });
    nodes.collect()
}
