//! Runs the tiered storage tasks on dedicated threads, so that a slow store delays no other request.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::peer::Connect as _;
use ottla_store::{Store, StoreConfig, StoreConfigError};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::cleanup_watch::CleanupWatch;
use super::cluster::{ClusterEnvironment, find_topic_and_leader};
use super::{NextStep, StatePartition, TaskError, TieredPartition, TieredStorage};
use crate::blocking;
use crate::cluster_client::ClusterClients;
use crate::config::RemoteStorageConfig;
use crate::memory;
use crate::partition::ReplicaManager;

/// The polling interval for new partitions, subscriptions and stale reads.
const TICK: Duration = Duration::from_millis(200);
/// The number of ticks between runs that unpin unused prefetched data, so that the cache can evict it.
const TICKS_PER_UNPIN: u64 = 25;
const SECOND: Duration = Duration::from_secs(1);
/// The maximum retry backoff, and the maximum interval between ownership checks.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Failures of other nodes are logged only after this time, because every leader change causes some.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// An error that prevents tiered storage from starting.
#[derive(Debug, thiserror::Error)]
pub enum TieringStartError {
    /// The store's properties are invalid.
    #[error("tiered storage: {0}")]
    Store(#[from] StoreConfigError),
    /// The threads cannot be started.
    #[error("cannot start the threads of tiered storage: {0}")]
    Threads(#[from] std::io::Error),
}

/// The store and the threads. Dropping it ends all tasks.
#[derive(Debug)]
pub struct TieringRuntime {
    /// Taken out only by `drop`.
    runtime: Option<Runtime>,
    handle: Handle,
    store: (Arc<dyn Store>, String),
}

impl TieringRuntime {
    /// Returns `None` if tiered storage is disabled. Makes no network requests.
    ///
    /// # Errors
    /// The store's properties are invalid, unless they were written for a Java plugin: earlier releases
    /// started with those.
    pub fn open(config: &RemoteStorageConfig) -> Result<Option<Self>, TieringStartError> {
        if !config.is_enabled {
            return Ok(None);
        }

        let reason = match (&config.unsupported, open_store(config)) {
            (Some(reason), _) => reason.clone(),
            (None, Err(error)) if config.plugin_class.is_some() || config.store.is_empty() => {
                error.to_string()
            }
            (None, store) => {
                let store = store?;
                let mut builder = Builder::new_multi_thread();
                builder.worker_threads(blocking::cores().div_ceil(4)).max_blocking_threads(32);
                let runtime = builder.thread_name("tiering").enable_all().build()?;
                return Ok(Some(Self { handle: runtime.handle().clone(), runtime: Some(runtime), store }));
            }
        };

        error!(%reason, "tiered storage is off on this broker, so it cannot upload, read or expire the \
            records of tiered topics (see docs/operations/tiered-storage.md)");
        Ok(None)
    }

    /// Runs tiered storage until `stopping`.
    pub fn start(
        &self,
        config: &RemoteStorageConfig,
        partitions: Arc<ReplicaManager>,
        clients: ClusterClients,
        stopping: CancellationToken,
    ) -> Arc<TieredStorage> {
        let cluster =
            Arc::new(ClusterEnvironment::new(partitions.context().node_id, clients, self.handle.clone()));
        let environment = (Arc::clone(&cluster) as _, Arc::clone(&cluster.state));
        let storage = TieredStorage::new(environment, self.store.clone(), config, partitions);

        let driver = Driver { storage: Arc::clone(&storage), cluster, stopping };
        let _entered = self.handle.enter();
        driver.spawn(driver.clone().supervise());
        storage
    }
}

impl Drop for TieringRuntime {
    fn drop(&mut self) {
        // This may be dropped inside an async task, which must not block.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

fn open_store(config: &RemoteStorageConfig) -> Result<(Arc<dyn Store>, String), StoreConfigError> {
    let properties = memory::with_upload_buffer(config.store.clone(), memory::plan().tiering_upload_bytes);
    let config = StoreConfig::parse(&properties)?;
    config.warnings.iter().for_each(|warning| warn!("{warning}"));
    let store = ottla_store::open(&config)?;

    info!(
        location = config.location(),
        upload_buffer_bytes = config.upload_budget_bytes,
        "configured the object store of tiered storage"
    );
    Ok((store, config.prefix))
}

#[derive(Clone)]
struct Driver {
    storage: Arc<TieredStorage>,
    cluster: Arc<ClusterEnvironment>,
    stopping: CancellationToken,
}

impl Driver {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<Option<()>> {
        tokio::spawn(self.stopping.clone().run_until_cancelled_owned(task))
    }

    async fn supervise(self) {
        let storage = &self.storage;
        self.wait_for_topics().await;
        self.spawn(self.clone().run_ownership_checks());

        let mut consumers = BTreeMap::<_, JoinHandle<_>>::new();
        let mut loaders = BTreeMap::new();
        for tick in 0..u64::MAX {
            storage
                .attach_new()
                .into_iter()
                .for_each(|tiered| drop(self.spawn(self.clone().run_partition_task(tiered))));

            let led_partitions = (0..storage.config().metadata_partitions)
                .map(StatePartition::Metadata)
                .filter(|log| self.leads(*log));
            led_partitions.for_each(|log| storage.state.subscribe(log));
            for (log, _) in storage.state.positions() {
                loaders.entry(log).or_insert_with(|| self.spawn(self.clone().load_and_clean_up(log)));
            }

            consumers.retain(|_, task| !task.is_finished());
            for (leader, _) in self.cluster.assignments().iter().map(|assignment| assignment.leader) {
                consumers.entry(leader).or_insert_with(|| self.spawn(self.clone().consume(leader)));
            }

            storage.drop_stale_reads();
            if tick % TICKS_PER_UNPIN == 0 {
                storage.segments.unpin_unused_prefetches();
            }
            let _woken = timeout(TICK, storage.partitions.tier_needed()).await;
        }
    }

    async fn wait_for_topics(&self) {
        let mut retry = Retry::with_max_backoff(SECOND);
        loop {
            let exist = self.cluster.ensure_topics(&self.storage.config()).await;
            let exist = exist.inspect_err(|error| self.storage.ownership.record_blocking_error(error));
            if retry.ok_or_back_off(&"the internal topics", exist).await == Some(true) {
                return;
            }
            sleep(TICK / 4).await;
        }
    }

    fn leads(&self, state_partition: StatePartition) -> bool {
        find_topic_and_leader(&self.cluster.clients.controller.image(), state_partition)
            .is_ok_and(|(_, (leader, _))| leader == self.storage.node_id())
    }

    fn interval(&self) -> Duration {
        self.storage.config().task_interval
    }

    /// Periodically checks that no other cluster writes to this cluster's bucket prefix.
    async fn run_ownership_checks(self) {
        let pause = self.interval().clamp(SECOND, MAX_BACKOFF);
        let cluster_id = self.cluster.clients.controller.image().cluster_id.clone();
        let mut retry = Retry::with_max_backoff(pause);
        let mut unproven = Retry::with_max_backoff(pause);

        loop {
            if retry
                .ok_or_back_off(&"the object store", self.storage.check_ownership(&cluster_id).await)
                .await
                .is_some()
            {
                let warning = self.storage.sharing_warning().map(TaskError::Unavailable);
                unproven.record(&"the object store", warning.as_ref());
                sleep(pause).await;
            }
        }
    }

    /// Loads a partition of an internal topic, and cleans up after deleted topics.
    async fn load_and_clean_up(self, state_partition: StatePartition) {
        let mut retry = Retry::with_max_backoff(MAX_BACKOFF);
        let name = state_partition.name();
        let mut cleanup_timer = CleanupWatch::default();

        loop {
            let mut result = self.storage.load(state_partition).await;
            if result.is_ok()
                && (self.leads(state_partition)
                    || self.is_cleanup_overdue(state_partition, &mut cleanup_timer))
            {
                result = self
                    .storage
                    .delete_orphans(state_partition, &self.cluster.clients.controller.image())
                    .await;
            }

            // Cleanup for the topic of bucket ownership claims is done and recorded by the ownership check.
            if state_partition != StatePartition::Claims {
                self.storage.record_cleanup(state_partition, &result);
            }
            if retry.ok_or_back_off(&name, result).await.is_some() {
                sleep(self.interval()).await;
            }
        }
    }

    fn is_cleanup_overdue(&self, state_partition: StatePartition, cleanup_timer: &mut CleanupWatch) -> bool {
        let bytes = self.storage.undeleted_bytes(state_partition, &self.cluster.clients.controller.image());
        cleanup_timer.is_overdue(bytes, self.interval(), self.storage.monotonic())
    }

    async fn consume(self, leader: i32) {
        let mut peer = self.cluster.clients.connections.peer(leader);
        let mut retry = Retry::with_max_backoff(SECOND);
        loop {
            let mut assignments = self.cluster.assignments();
            assignments.retain(|assignment| assignment.leader.0 == leader);
            if assignments.is_empty() {
                return;
            }

            retry
                .ok_or_back_off(
                    &"the internal topics",
                    self.cluster.consume(&self.storage, &mut peer, &assignments).await,
                )
                .await;
        }
    }

    async fn run_partition_task(self, tiered: Arc<TieredPartition>) {
        let mut retry = Retry::with_max_backoff(self.interval().clamp(SECOND, MAX_BACKOFF));
        loop {
            let mut step = pin!(tiered.step());
            let result = loop {
                match timeout(self.interval().max(SECOND), &mut step).await {
                    Ok(result) => break result,
                    // The lag metrics keep rising while an upload hangs.
                    Err(_) => drop(tiered.refresh_view().await),
                }
            };

            let pause = match retry.ok_or_back_off(tiered.partition.name(), result).await {
                None | Some(NextStep::Now) => continue,
                Some(NextStep::Soon) => self.interval().min(SECOND),
                Some(NextStep::Later) => self.interval(),
                Some(NextStep::Never) => return,
            };
            let _woken = timeout(pause, tiered.woken.notified()).await;
        }
    }
}

/// Backs off after failures, and logs a repeated failure once per minute.
struct Retry {
    max_backoff: Duration,
    failing_since: Option<Instant>,
    logged: Option<Instant>,
}

impl Retry {
    fn with_max_backoff(max_backoff: Duration) -> Self {
        Self { max_backoff, failing_since: None, logged: None }
    }

    async fn ok_or_back_off<T>(
        &mut self,
        subject: &(dyn Display + Sync),
        result: Result<T, TaskError>,
    ) -> Option<T> {
        if let Some(failing_for) = self.record(subject, result.as_ref().err()) {
            sleep(failing_for.clamp(TICK / 2, self.max_backoff)).await;
        }
        result.ok()
    }

    /// Returns how long the task has been failing.
    fn record(&mut self, subject: &dyn Display, error: Option<&TaskError>) -> Option<Duration> {
        let Some(error) = error else {
            self.failing_since = None;
            return None;
        };

        let failing_for = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let is_transient =
            matches!(error, TaskError::Unavailable(_) | TaskError::Partition(_) | TaskError::Follow(_));
        if (is_transient && failing_for < WARN_AFTER)
            || self.logged.is_some_and(|at| at.elapsed() < 60 * SECOND)
        {
            debug!(%subject, %error, "a tiered storage task failed; retrying");
        } else {
            self.logged = Some(Instant::now());
            warn!(%subject, %error, "a tiered storage task failed; retrying");
        }
        Some(failing_for)
    }
}
