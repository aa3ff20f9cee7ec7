//! A three-node cluster with mTLS, its topic and its client configuration.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use ottla_wire::messages::MetadataRequest;

use super::tool::Tool;
use crate::client::Target;
use crate::compare::{Cluster, Kind, Programs, home};
use crate::connection::Connection;

/// The time limit of a step, in addition to its planned duration.
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);
/// Apache Kafka rejects a request that creates 10,000 partitions.
const PARTITIONS_PER_REQUEST: u32 = 5000;
const NODES: u16 = 3;
const SETTINGS: [(&str, &str); 6] = [
    ("inter.broker.listener.name", "SSL"),
    ("listener.security.protocol.map", "SSL:SSL,CONTROLLER:SSL"),
    ("ssl.client.auth", "required"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// On drop, the nodes are killed and then all files are deleted.
pub(super) struct Deployment {
    pub cluster: Cluster,
    target: Target,
    directory: Directory,
}

struct Directory(PathBuf);

impl Deployment {
    /// Starts the nodes. Nodes and clients share one self-signed certificate.
    pub fn start(kind: Kind, programs: &Programs, client: &Path, disk: &Path) -> anyhow::Result<Self> {
        let directory = Directory(home(disk)?);
        std::fs::create_dir(&directory.0)?;
        std::os::unix::fs::symlink(client, directory.file("ottla-tools"))?;
        let (keystore, truststore) = (directory.file("keystore.pem"), directory.file("truststore.pem"));
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        std::fs::write(&keystore, identity.signing_key.serialize_pem() + &identity.cert.pem())?;
        std::fs::write(&truststore, identity.cert.pem())?;
        let tls = [
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &keystore),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &truststore),
        ];
        let lines = tls.map(|(key, value)| format!("{key}={value}\n")).concat();
        std::fs::write(directory.file("client.properties"), format!("security.protocol=SSL\n{lines}"))?;
        let properties = [&SETTINGS[..], &tls].concat();
        let mut cluster = Cluster::format(kind, &directory.0.join("node"), programs, NODES, &properties)?;
        cluster.start(None)?;
        let settings = [("ca", &truststore), ("certificate", &truststore), ("key", &keystore)]
            .map(|(name, file)| (format!("ssl.{name}.location"), file.clone()));
        let target = Target { bootstrap: cluster.bootstrap(), settings: settings.into() };
        Ok(Self { cluster, target, directory })
    }

    /// Starts a tool on the topic. `arguments` are separated by spaces.
    pub fn tool(&self, name: &str, arguments: &str) -> anyhow::Result<Tool> {
        let mut command = vec![
            self.directory.file("ottla-tools"),
            name.to_owned(),
            format!("--bootstrap-server={}", self.target.bootstrap),
            format!("--command-config={}", self.directory.file("client.properties")),
            "--topic=load".to_owned(),
        ];
        command.extend(arguments.split_whitespace().map(str::to_owned));
        Tool::spawn(&command, &self.directory.0.join(format!("{name}.log")))
    }

    /// Creates the topic and waits until all ISRs are full.
    pub fn create_topic(&mut self, partitions: u32) -> anyhow::Result<()> {
        self.wait_for_isrs(0)?;
        let mut count = 0;
        while count < partitions {
            let action = if count == 0 { "--create --replication-factor=3" } else { "--alter" };
            count = partitions.min(count.saturating_add(PARTITIONS_PER_REQUEST));
            let tool = self.tool("kafka-topics", &format!("{action} --partitions={count}"))?;
            tool.finish(TIMEOUT).context("creating the topic")?;
            self.wait_for_isrs(count)?;
        }
        Ok(())
    }

    /// Waits until every node reports all brokers, and this many partitions with a full ISR.
    pub fn wait_for_isrs(&mut self, partitions: u32) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = self.check_isrs(partitions) {
            self.cluster.pids()?;
            ensure!(Instant::now() < deadline, "the cluster is not ready after {TIMEOUT:?}: {error:#}");
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    pub fn check_isrs(&mut self, partitions: u32) -> anyhow::Result<()> {
        let (tls, nodes) = (self.target.tls()?, usize::from(NODES));
        for node in self.cluster.nodes() {
            let mut connection = Connection::open(node.address(), "bench")?.encrypted(tls.as_ref())?;
            let metadata = connection.call(&MetadataRequest { topics: None, ..Default::default() }, 9)?;
            ensure!(metadata.brokers.len() == nodes, "{} brokers are available", metadata.brokers.len());
            let all = metadata.topics.iter().filter(|it| !it.is_internal).flat_map(|it| &it.partitions);
            let full = all.filter(|it| it.error_code == 0 && it.isr_nodes.len() == nodes).count();
            ensure!(full == partitions as usize, "{full} of {partitions} ISRs are full");
        }
        Ok(())
    }
}

impl Directory {
    fn file(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
