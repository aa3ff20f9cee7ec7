//! The three nodes of the training. An instrumented process writes its profile only when it exits normally.

use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ottla_wire::messages::MetadataRequest;

use super::Options;
use crate::client::Target;
use crate::compare::scratch::{ScratchDir, TlsIdentity};
use crate::compare::store::wait_for;
use crate::compare::{BrokerKind, BrokerOptions, Cluster, Node};
use crate::connection::Connection;

pub(super) const NODES: u16 = 3;
/// Frequent polls would show in the profile.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Small internal topics, and background work that starts within the training.
const SETTINGS: [(&str, &str); 13] = [
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("log.cleaner.backoff.ms", "1000"),
    ("log.initial.task.delay.ms", "1000"),
    ("log.retention.check.interval.ms", "1000"),
    ("log.segment.delete.delay.ms", "1000"),
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.manager.task.interval.ms", "1000"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "3"),
    ("rsm.config.storage.backend.class", "directory"),
];
const AUTHORIZER: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];
const BACKUP: [(&str, &str); 2] =
    [("ottla.backup.enable", "true"), ("ottla.backup.store.storage.backend.class", "directory")];

pub(super) struct TrainingNodes {
    pub cluster: Cluster,
    pub binary: PathBuf,
    profiles: Option<PathBuf>,
}

impl TrainingNodes {
    pub fn configure(
        options: &Options,
        directory: &ScratchDir,
        identity: Option<&TlsIdentity>,
    ) -> anyhow::Result<Self> {
        // The clients must not write to another broker.
        for port in options.port..=options.port + (3 * NODES - 1) {
            TcpListener::bind(("127.0.0.1", port))
                .with_context(|| format!("port {port} is not available; choose another --port"))?;
        }

        let mut broker_options =
            BrokerOptions { ottla: options.ottla.clone(), peers: PathBuf::new(), port: options.port };
        let binary = broker_options.ottla()?;
        let binary = binary.canonicalize().with_context(|| binary.display().to_string())?;
        broker_options.ottla = Some(binary.clone());

        let store = directory.file("store");
        std::fs::create_dir(&store)?;
        let backup = directory.file("backup");
        std::fs::create_dir(&backup)?;

        let mut properties = SETTINGS.to_vec();
        properties.push(("rsm.config.storage.root", &store));
        if let Some(identity) = identity {
            properties.extend(identity.broker_properties());
            properties.extend(AUTHORIZER);
            properties.extend(BACKUP);
            properties.push(("ottla.backup.store.storage.root", &backup));
        }

        let home = directory.path().join("node");
        let mut cluster = Cluster::format(BrokerKind::Ottla, &home, &broker_options, NODES, &properties)?;
        let profiles = options.profiles.as_deref().map(std::path::absolute).transpose()?;
        if let Some(profiles) = &profiles {
            let variable = format!("LLVM_PROFILE_FILE={}/%p.profraw", profiles.display());
            cluster.nodes().for_each(|node| node.set_wrapper(vec!["env".to_owned(), variable.clone()]));
        }

        Ok(Self { cluster, binary, profiles })
    }

    pub fn start_all(&mut self, target: &Target) -> anyhow::Result<()> {
        self.cluster.start(None)?;
        self.wait_for_full_isrs(target)
    }

    pub fn start_first(&mut self, target: &Target) -> anyhow::Result<()> {
        self.first()?.start(None)?;
        self.wait_for_full_isrs(target)
    }

    pub fn stop_all(&mut self) -> anyhow::Result<()> {
        let pids = self.cluster.pids()?;
        self.cluster.nodes().try_for_each(Node::stop)?;
        pids.into_iter().try_for_each(|pid| self.check_profile(pid))
    }

    pub fn stop_first(&mut self) -> anyhow::Result<()> {
        let pid = self.first()?.pid()?;
        self.first()?.stop()?;
        self.check_profile(pid)
    }

    pub fn kill_first(&mut self) -> anyhow::Result<()> {
        let pid = self.first()?.pid()?;
        self.first()?.kill();

        // The process created the file when it started, and left it empty.
        if let Some(file) = self.profile_file(pid) {
            let _ = std::fs::remove_file(file);
        }
        Ok(())
    }

    pub fn scrape_metrics(&mut self) -> anyhow::Result<()> {
        self.cluster.nodes().try_for_each(|node| node.scrape_metrics().map(drop))
    }

    pub fn log_dirs(&mut self) -> Vec<PathBuf> {
        self.cluster.nodes().map(|node| node.home().join("data")).collect()
    }

    /// Waits until `condition` holds, and fails at once if a node exits.
    pub fn wait_until(
        &mut self,
        description: &str,
        mut condition: impl FnMut() -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        wait_for(description, || {
            std::thread::sleep(POLL_INTERVAL);
            self.cluster.pids()?;
            condition()
        })
    }

    fn wait_for_full_isrs(&mut self, target: &Target) -> anyhow::Result<()> {
        let tls = target.tls()?;
        let addresses: Vec<_> = self.cluster.nodes().map(|node| node.address()).collect();
        let nodes = addresses.len();

        let sees_full_isrs = |address| {
            let mut connection = Connection::open(address, "training")?.with_tls(tls.as_ref())?;
            let metadata = connection.call(&MetadataRequest { topics: None, ..Default::default() }, 9)?;
            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            anyhow::Ok(
                metadata.brokers.len() == nodes
                    && partitions.all(|partition| partition.isr_nodes.len() == nodes),
            )
        };
        self.wait_until("all brokers and full ISRs", || {
            Ok(addresses.iter().all(|address| sees_full_isrs(*address).unwrap_or(false)))
        })
    }

    fn first(&mut self) -> anyhow::Result<&mut Node> {
        self.cluster.nodes().next().context("the cluster has no nodes")
    }

    fn profile_file(&self, pid: u32) -> Option<PathBuf> {
        Some(self.profiles.as_ref()?.join(format!("{pid}.profraw")))
    }

    fn check_profile(&self, pid: u32) -> anyhow::Result<()> {
        let Some(file) = self.profile_file(pid) else { return Ok(()) };
        ensure!(
            std::fs::metadata(&file).is_ok_and(|metadata| metadata.len() > 0),
            "a node exited without writing {}; check that {} was built with -Cprofile-generate",
            file.display(),
            self.binary.display()
        );
        Ok(())
    }
}
