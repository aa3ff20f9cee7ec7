//! Starts brokers with and without backup, and checks that a load is backed up. Once per backup interval, a
//! broker writes a restore point: a consistent state that the cluster can be restored to.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use ottla_store::Store;
use tokio::runtime::Runtime;

use super::Options;
use crate::compare::node::CLUSTER_ID;
use crate::compare::scratch::ScratchDir;
use crate::compare::store::server::{KEY_PREFIX, StoreServer};
use crate::compare::store::{as_str_pairs, wait_for, wait_for_brokers};
use crate::compare::{BrokerKind, BrokerOptions, Cluster, Node};

const NEWEST_RESTORE_POINT_METRIC: &str = "ottla_backup_newest_point_timestamp_seconds ";
const METRICS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Selects the ports and the directory, so that the two compared brokers can run at the same time.
#[derive(Debug, Clone, Copy)]
pub(super) enum ComparisonRole {
    Measured,
    Baseline,
}

/// A cluster of one node.
pub(super) struct Broker {
    pub cluster: Cluster,
    pub home: ScratchDir,
}

/// An object store with one backup.
pub(super) struct Bucket {
    pub client: Arc<dyn Store>,
    pub runtime: Runtime,
    pub store: StoreServer,
}

pub(super) struct BackedUpBroker {
    pub broker: Broker,
    pub bucket: Bucket,
}

/// Backup activity from the last restore point before a load to the first restore point after it.
pub(super) struct BackupActivity {
    pub restore_points: usize,
    pub restore_points_under_load: usize,
    pub puts: u64,
    pub upload_amplification: f64,
}

impl Broker {
    pub fn format(
        options: &Options,
        role: ComparisonRole,
        cluster_id: &str,
        properties: &[(String, String)],
    ) -> anyhow::Result<Self> {
        let home = ScratchDir::create(&options.disk, &format!("backup-{role:?}"))?;
        let broker_options = BrokerOptions {
            port: options.broker_options.port + 3 * role as u16,
            ..options.broker_options.clone()
        };
        let mut cluster = Cluster::configure(
            BrokerKind::Ottla,
            &home.path().join("node"),
            &broker_options,
            1,
            &as_str_pairs(properties),
        )?;
        cluster.nodes().try_for_each(|node| node.format_storage_as(cluster_id))?;
        Ok(Self { cluster, home })
    }

    pub fn start(
        options: &Options,
        role: ComparisonRole,
        cpu: Option<usize>,
        properties: &[(String, String)],
    ) -> anyhow::Result<Self> {
        let mut broker = Self::format(options, role, CLUSTER_ID, properties)?;
        broker.cluster.start(cpu)?;
        wait_for_brokers(&mut broker.cluster)?;
        Ok(broker)
    }

    pub fn node(&mut self) -> anyhow::Result<&mut Node> {
        self.cluster.nodes().next().context("the cluster has no nodes")
    }
}

impl Bucket {
    fn start(options: &Options, name: &str) -> anyhow::Result<Self> {
        let home = ScratchDir::create(&options.tmpfs, &format!("store-{name}"))?;
        let store = StoreServer::start(options.store, &options.broker_options, home, options.store_priority)?;
        store.endpoint.set_delay(options.delay_ms);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { client: store.client()?, runtime, store })
    }

    /// The keys in one directory of the backup.
    pub fn list(&self, directory: &str) -> anyhow::Result<Vec<String>> {
        let prefix = format!("{KEY_PREFIX}backups/{CLUSTER_ID}/{directory}/");
        Ok(self.runtime.block_on(self.client.list(&prefix))?)
    }
}

impl BackedUpBroker {
    pub fn start(
        options: &Options,
        name: &str,
        role: ComparisonRole,
        cpu: Option<usize>,
    ) -> anyhow::Result<Self> {
        let bucket = Bucket::start(options, name)?;
        let mut properties = bucket.store.properties("ottla.backup.store.");
        properties.push(("ottla.backup.enable".to_owned(), "true".to_owned()));
        Ok(Self { broker: Broker::start(options, role, cpu, &properties)?, bucket })
    }

    /// Starts `load` just after a restore point, so that every run overlaps the same number of uploads. Then
    /// waits until its records are backed up. `load` returns its result and the bytes produced.
    pub fn run<T>(
        &mut self,
        load: impl FnOnce(&mut Broker) -> anyhow::Result<(T, f64)>,
    ) -> anyhow::Result<(T, BackupActivity)> {
        let newest = self.newest_restore_point()?;
        self.wait_for_restore_point_after(newest)?;
        let before = self.bucket.list("points")?.len();
        self.bucket.store.endpoint.take_traffic();

        let (result, bytes) = load(&mut self.broker)?;
        let restore_points_under_load = self.bucket.list("points")?.len() - before;
        self.wait_until_backed_up()?;

        let traffic = self.bucket.store.endpoint.take_traffic();
        let restore_points = self.bucket.list("points")?.len() - before;
        let puts = traffic.puts;
        let uploaded = traffic.uploaded as f64;

        ensure!(bytes > 0.0 && uploaded >= bytes, "produced {bytes:.0} bytes, but uploaded {uploaded}");
        ensure!(
            restore_points > 0 && puts > restore_points as u64,
            "counted {restore_points} points and {puts} PUTs"
        );
        Ok((
            result,
            BackupActivity {
                restore_points,
                restore_points_under_load,
                puts,
                upload_amplification: uploaded / bytes,
            },
        ))
    }

    pub fn wait_until_backed_up(&mut self) -> anyhow::Result<()> {
        self.wait_for_restore_point_after(UNIX_EPOCH.elapsed()?.as_secs())
    }

    fn wait_for_restore_point_after(&mut self, time: u64) -> anyhow::Result<()> {
        wait_for("a complete restore point", || {
            std::thread::sleep(METRICS_POLL_INTERVAL);
            Ok(self.newest_restore_point()? > time)
        })
    }

    /// The Unix time of the newest complete restore point in seconds, or 0.
    fn newest_restore_point(&mut self) -> anyhow::Result<u64> {
        self.broker.cluster.pids()?;
        let response = self.broker.node()?.scrape_metrics()?;

        let value = response.lines().find_map(|line| line.strip_prefix(NEWEST_RESTORE_POINT_METRIC));
        Ok(value.context("the broker has no backup metrics; check --ottla")?.parse()?)
    }
}
