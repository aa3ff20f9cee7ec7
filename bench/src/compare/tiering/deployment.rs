//! Starts brokers with tiered storage, and prepares the remote records that several benchmarks read.

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::Options;
use crate::compare::scratch::ScratchDir;
use crate::compare::store::endpoint::Traffic;
use crate::compare::store::partition::{Partition, SEGMENT_BYTES};
use crate::compare::store::server::StoreServer;
use crate::compare::store::{HISTORY_TOPIC, as_str_pairs, join, wait_for_brokers};
use crate::compare::{BrokerKind, Cluster};
use crate::load::Priority;

const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Ottla's nodes and their store.
pub(super) struct TieredDeployment {
    pub cluster: Cluster,
    pub store: StoreServer,
    pub home: ScratchDir,
}

/// One node with a partition whose closed segments are only in the store.
pub(super) struct TieredFixture {
    pub deployment: TieredDeployment,
    pub partition: Partition,
    /// The first offset on the broker's disk.
    pub local_start: i64,
    cache_bytes: u64,
}

impl TieredDeployment {
    pub fn start(options: &Options, nodes: u16) -> anyhow::Result<Self> {
        let store = StoreServer::start(
            options.store,
            &options.broker_options,
            ScratchDir::create(&options.tmpfs, "store")?,
            Priority::Idle,
        )?;
        let home = ScratchDir::create(&options.disk, "tiering")?;
        let properties = store.properties("rsm.config.");
        let cluster = start_cluster(options, BrokerKind::Ottla, &home, nodes, &as_str_pairs(&properties))?;
        Ok(Self { cluster, store, home })
    }

    /// Restarts the broker to clear its cache and reset its heap. Returns the new PID.
    pub fn restart(&mut self) -> anyhow::Result<u32> {
        self.cluster.stop()?;
        self.cluster.start(None)?;
        wait_for_brokers(&mut self.cluster)?;
        std::thread::sleep(SETTLE_TIME);
        self.cluster.pids()?.pop().context("the cluster has no nodes")
    }

    /// Writes `count` untiered partitions, each with a closed segment of `megabytes`.
    pub fn write_segments(
        &mut self,
        name: &str,
        count: usize,
        megabytes: u32,
    ) -> anyhow::Result<Vec<Partition>> {
        let segment_bytes = u64::from(megabytes) * 1_000_000;
        let topics = (0..count).map(|index| format!("{name}-{index}"));
        topics
            .map(|topic| Partition::write(&mut self.cluster, &topic, megabytes + 1, segment_bytes))
            .collect()
    }
}

impl TieredFixture {
    pub fn write(options: &Options) -> anyhow::Result<Self> {
        let mut deployment = TieredDeployment::start(options, 1)?;
        let partition =
            Partition::write(&mut deployment.cluster, HISTORY_TOPIC, options.history_mb, SEGMENT_BYTES)?;
        partition.upload()?;
        let local_start = partition.retain_locally(1)?;
        deployment.store.endpoint.set_delay(options.delay_ms);
        Ok(Self { deployment, partition, local_start, cache_bytes: options.cache_bytes() })
    }

    /// The object store traffic since the previous call. Fails if downloads plus the cache size are less than
    /// `bytes_read`.
    pub fn take_traffic(&self, bytes_read: u64) -> anyhow::Result<Traffic> {
        let traffic @ Traffic { downloaded, .. } = self.deployment.store.endpoint.take_traffic();
        ensure!(
            downloaded + self.cache_bytes >= bytes_read,
            "read {bytes_read} bytes, but the store sent only {downloaded}"
        );
        Ok(traffic)
    }
}

/// Runs `step` for all partitions at once.
pub(super) fn in_parallel<'a, T: Send>(
    partitions: &'a [Partition],
    step: impl Fn(&'a Partition) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    let step = &step;
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            partitions.iter().map(|partition| scope.spawn(move || step(partition))).collect();
        threads.into_iter().map(join).collect()
    })
}

/// Starts nodes that upload and delete promptly, and waits for them.
pub(super) fn start_cluster(
    options: &Options,
    kind: BrokerKind,
    home: &ScratchDir,
    nodes: u16,
    store: &[(&str, &str)],
) -> anyhow::Result<Cluster> {
    let common = [
        ("remote.log.storage.system.enable", "true"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", &nodes.to_string()),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
        ("ottla.remote.cache.bytes", &options.cache_bytes().to_string()),
        ("remote.log.manager.task.interval.ms", "1000"),
        ("log.retention.check.interval.ms", "1000"),
        ("log.initial.task.delay.ms", "1000"),
        ("log.segment.delete.delay.ms", "100"),
    ];
    let properties = [&common, store, &as_str_pairs(&options.broker_config)].concat();

    let mut cluster =
        Cluster::format(kind, &home.path().join("node"), &options.broker_options, nodes, &properties)?;
    cluster.start(None)?;
    wait_for_brokers(&mut cluster)?;
    Ok(cluster)
}
