//! Deploys the cluster for a parity case, with loop devices, cgroups and a network delay for each node. The
//! bystander topic carries low-rate traffic that is unrelated to the main load.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::Options;
use super::admin::{NodeAdmin, placement};
use super::case::{ClientLibrary, ParityCase};
use super::client::jobs::{BYSTANDER_PARTITIONS, BYSTANDER_TOPIC, LOAD_TOPIC, max_batch_bytes};
use super::client::protocol::ClientProperties;
use super::deadline::RunDeadline;
use super::machine::{DelayedNetwork, LoopDisk};
use crate::cgroup::{NodeLimits, is_cgroup_v2};
use crate::compare::durable::strace_wrapper;
use crate::compare::scratch::{ScratchDir, TlsIdentity};
use crate::compare::{BrokerKind, Node, NodeSlot};

/// Fewer internal partitions and shorter timeouts than the defaults, to suit a short run.
const SETTINGS: [(&str, &str); 5] = [
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("replica.lag.time.max.ms", "10000"),
    ("log.cleaner.backoff.ms", "2000"),
];

/// On drop, it saves the nodes' logs and removes everything else.
pub(super) struct ParityDeployment {
    case: ParityCase,
    pub hosts: Vec<NodeHost>,
    network: DelayedNetwork,
    tls_identity: Option<TlsIdentity>,
    tls: Option<Arc<rustls::ClientConfig>>,
    logs: PathBuf,
    directory: ScratchDir,
}

/// The fields are in the order in which they must be dropped.
pub(super) struct NodeHost {
    pub node: Node,
    limits: NodeLimits,
    pub disks: Vec<LoopDisk>,
    advertised: SocketAddr,
    wrapper: Vec<String>,
}

impl NodeHost {
    pub fn start(&mut self) -> anyhow::Result<()> {
        self.node.set_wrapper([self.wrapper.clone(), self.limits.wrapper()].concat());
        self.node.start(None)
    }
}

impl ParityDeployment {
    /// Sets up the disks and limits, and starts the nodes. Does not wait until they are ready.
    pub fn start(
        case: &ParityCase,
        kind: BrokerKind,
        options: &Options,
        logs: &Path,
    ) -> anyhow::Result<Self> {
        let directory = ScratchDir::create(&options.disk, "parity")?;
        let tls_identity = case.cluster.tls.then(|| TlsIdentity::create(&directory)).transpose()?;
        let tls = tls_identity.as_ref().map(tls_config_with_resumption).transpose()?;
        let network = DelayedNetwork::new(Duration::from_millis(case.machine.network_delay_ms.into()))?;

        let hosts = Vec::new();
        let logs = logs.to_owned();
        let mut deployment = Self { case: case.clone(), hosts, network, tls_identity, tls, logs, directory };
        for index in 0..case.cluster.nodes {
            let host =
                deployment.create_host(kind, options, NodeSlot { index, nodes: case.cluster.nodes })?;
            deployment.hosts.push(host);
        }

        std::thread::scope(|scope| {
            let formats: Vec<_> =
                deployment.hosts.iter().map(|host| scope.spawn(|| host.node.format_storage())).collect();
            formats.into_iter().try_for_each(|format| format.join().ok().context("formatting panicked")?)
        })?;
        deployment.hosts.iter_mut().try_for_each(NodeHost::start)?;
        Ok(deployment)
    }

    fn create_host(&self, kind: BrokerKind, options: &Options, slot: NodeSlot) -> anyhow::Result<NodeHost> {
        let path = |name: &str| self.directory.path().join(format!("node{}-{name}", slot.index + 1));
        let disks = (0..self.case.cluster.disks).map(|disk| LoopDisk::mount(path(&format!("disk{disk}"))));
        let disks = disks.collect::<anyhow::Result<Vec<_>>>()?;
        let advertised =
            self.network.route_to((Ipv4Addr::LOCALHOST, slot.port(options.broker_options.port)).into())?;

        let directories: Vec<_> =
            disks.iter().map(|disk| disk.log_directory().display().to_string()).collect();
        let directories = directories.join(",");
        let listener = format!("{}://{advertised}", if self.case.cluster.tls { "SSL" } else { "PLAINTEXT" });
        let mut properties =
            [&SETTINGS[..], &[("log.dirs", &directories), ("advertised.listeners", &listener)]].concat();
        properties.extend(self.tls_identity.iter().flat_map(TlsIdentity::broker_properties));
        let node = Node::configure(kind, path("home"), &options.broker_options, slot, &properties)?;

        let mut limits = NodeLimits::new(slot.index);
        if kind == BrokerKind::Ottla && self.case.machine.memory_limit {
            limits.limit_memory(self.case.recommended_memory())?;
        }
        Ok(NodeHost { node, limits, disks, advertised, wrapper: self.wrapper(kind, options) })
    }

    fn wrapper(&self, kind: BrokerKind, options: &Options) -> Vec<String> {
        let machine = &self.case.machine;
        let variable = match kind {
            BrokerKind::Ottla => format!("TOKIO_WORKER_THREADS={}", machine.workers),
            // The class data sharing archive from `tests/setup.sh` speeds up JVM startup. It is ignored if
            // missing.
            BrokerKind::Apache => {
                let archive = options.broker_options.peers.join("kafka/broker.jsa");
                format!("JAVA_TOOL_OPTIONS=\"-XX:SharedArchiveFile={}\"", archive.display())
            }
        };

        let mut wrapper = vec!["env".to_owned(), variable];
        if machine.fsync_delay_ms > 0 {
            wrapper.extend(strace_wrapper(Path::new("/dev/null"), machine.fsync_delay_ms));
        }
        wrapper
    }

    pub fn limit_dirty_pages(&self) -> anyhow::Result<()> {
        let machine = &self.case.machine;
        // With cgroup v1, dirty pages can exhaust a memory limit. With cgroup v2, a memory limit would scale
        // the dirty page limit down further.
        let is_needed = if machine.memory_limit { !is_cgroup_v2() } else { machine.disk_speed.is_some() };
        if is_needed {
            self.disks()
                .try_for_each(LoopDisk::limit_dirty_pages)
                .context("this case needs Linux 6.2 or newer")?;
        }
        Ok(())
    }

    /// Throttles disks and CPUs. This is done after startup, which would otherwise take too long.
    pub fn throttle(&mut self) -> anyhow::Result<()> {
        let machine = &self.case.machine;
        for host in &mut self.hosts {
            if let Some(millicores) = machine.cpu_millicores {
                host.limits.limit_cpu(millicores)?;
            }
            if let Some(speed) = machine.disk_speed {
                host.disks.iter().try_for_each(|disk| {
                    host.limits.limit_disk(
                        &disk.device,
                        speed.iops.into(),
                        u64::from(speed.mb_per_s) * 1_000_000,
                    )
                })?;
            }
            host.limits.add(host.node.pid()?)?;
        }
        Ok(())
    }

    pub fn create_topics(&mut self, deadline: RunDeadline) -> anyhow::Result<()> {
        self.wait_until_healthy(deadline)?;
        let cluster = &self.case.cluster;
        let mut admin = self.admin(1)?;

        let min_isr = |replicas: u16| ("min.insync.replicas", replicas.div_ceil(2).to_string());
        let bystander = placement(BYSTANDER_PARTITIONS, cluster.nodes, cluster.nodes, 0);
        admin.create_topic(BYSTANDER_TOPIC, bystander, &[min_isr(cluster.nodes)])?;

        if let Some(quota) = cluster.quota_mb_per_s.map(|mb| f64::from(mb) * 1e6) {
            admin.set_quotas(
                LOAD_TOPIC,
                &[("producer_byte_rate", quota), ("consumer_byte_rate", 4.0 * quota)],
            )?;
        }

        let configs = [
            min_isr(cluster.replicas),
            ("segment.bytes", cluster.segment_bytes.to_string()),
            ("max.message.bytes", (max_batch_bytes(&self.case) + 12).to_string()),
            ("cleanup.policy", if cluster.compacted { "compact" } else { "delete" }.to_owned()),
        ];
        admin.create_topic(
            LOAD_TOPIC,
            placement(cluster.partitions, cluster.replicas, cluster.nodes, 0),
            &configs,
        )?;

        for mut admin in self.admins() {
            let key = (LOAD_TOPIC.to_owned(), 0);
            deadline.retry(|| {
                admin.fetch_metadata()?.partitions.remove(&key).context("a node does not know the topic")
            })?;
        }
        Ok(())
    }

    /// Waits until every node reports all brokers, and a leader and a full ISR for every partition.
    pub fn wait_until_healthy(&mut self, deadline: RunDeadline) -> anyhow::Result<()> {
        for mut admin in self.admins() {
            while let Err(error) = check_healthy(&mut admin, self.hosts.len()) {
                self.check_running()?;
                deadline.check().with_context(|| format!("{error:#}"))?;
                std::thread::sleep(Duration::from_millis(200));
            }
        }
        Ok(())
    }

    pub fn check_running(&mut self) -> anyhow::Result<()> {
        self.hosts.iter_mut().try_for_each(|host| host.node.pid().map(drop))
    }

    pub fn host(&mut self, node_id: i32) -> anyhow::Result<&mut NodeHost> {
        self.hosts.get_mut(usize::try_from(node_id - 1)?).context("there is no such node")
    }

    pub fn admin(&self, node_id: i32) -> anyhow::Result<NodeAdmin> {
        self.admins().into_iter().nth(usize::try_from(node_id - 1)?).context("there is no such node")
    }

    fn admins(&self) -> Vec<NodeAdmin> {
        self.hosts.iter().map(|host| NodeAdmin::new(host.node.address(), self.tls.clone())).collect()
    }

    pub fn disks(&self) -> impl Iterator<Item = &LoopDisk> {
        self.hosts.iter().flat_map(|host| &host.disks)
    }

    /// The bootstrap servers and TLS properties for a client.
    pub fn client_properties(&self, library: ClientLibrary) -> ClientProperties {
        let servers: Vec<_> = self.hosts.iter().map(|host| host.advertised.to_string()).collect();
        let mut properties = ClientProperties::from([("bootstrap.servers".to_owned(), servers.join(","))]);

        match (&self.tls_identity, library) {
            (None, _) => {}
            (Some(identity), ClientLibrary::Librdkafka) => {
                properties.extend(identity.target(String::new()).settings);
            }
            (Some(identity), ClientLibrary::Java) => {
                let settings =
                    identity.keystore_properties().into_iter().chain([("security.protocol", "SSL")]);
                properties.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
            }
        }
        properties
    }
}

/// Enables TLS session resumption, because thousands of full handshakes would take Apache Kafka most of the
/// time limit.
fn tls_config_with_resumption(identity: &TlsIdentity) -> anyhow::Result<Arc<rustls::ClientConfig>> {
    let mut config = identity.target(String::new()).tls()?.context("the identity has no CA")?;
    Arc::make_mut(&mut config).resumption = rustls::client::Resumption::default();
    Ok(config)
}

fn check_healthy(admin: &mut NodeAdmin, nodes: usize) -> anyhow::Result<()> {
    let metadata = admin.fetch_metadata()?;
    ensure!(metadata.brokers == nodes, "{} of {nodes} brokers are available", metadata.brokers);

    let degraded = metadata
        .partitions
        .values()
        .filter(|partition| partition.leader < 0 || partition.isr.len() < partition.replicas.len())
        .count();
    ensure!(degraded == 0, "{degraded} partitions are offline or under-replicated");
    Ok(())
}

impl Drop for ParityDeployment {
    fn drop(&mut self) {
        for (id, host) in (1..).zip(&self.hosts) {
            let _ = std::fs::copy(host.node.home().join("log"), self.logs.join(format!("node{id}.log")));
        }
        self.hosts.iter_mut().for_each(|host| host.node.kill());
    }
}
