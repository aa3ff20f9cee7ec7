//! The loop of one `KafkaConnect` and its connectors.
//!
//! A reconciliation never waits for a write to Kafka Connect or for a health check. Those run as jobs, whose
//! results a later reconciliation picks up. A step that is blocked does not stop the steps after it.

mod access;
mod apply;
mod connectors;
mod denials;
mod downloads;
mod inbox;
mod listing;
mod monitor;
mod observe;
mod observed;
mod ownership;
mod revocation;
mod secret_cache;
mod status;
mod workload;

pub use inbox::Inbox;

use crate::{
    acl::{Acl, AclSet},
    connector::{decision::ConnectorMemory, undeclared_writes::UndeclaredWrites},
    host::{GroupLags, Host, Settings},
    kubernetes::{Kind, KubeError, Kubernetes},
    overview::Overview,
    resource::is_degraded,
    workers::admission::{ConnectKey, GroupClaims},
};
use denials::Denials;
use futures::{FutureExt, StreamExt, channel::mpsc, future::LocalBoxFuture};
use inbox::JobResult;
use jiff::Timestamp;
use kube::Client;
use listing::{LargeResponses, ListingReader};
use monitor::WorkerMonitor;
use observed::Observed;
use ottla_api::conditions::Outcome;
use ottla_api::reasons::connect::APPLY_REFUSED;
use ownership::OwnershipSync;
use secret_cache::SecretCache;
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Kafka Connect has no watch, so its state is polled.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The interval while a change is in progress, and after an error.
const BUSY_INTERVAL: Duration = Duration::from_secs(2);
/// Collects the events of a burst into one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(300);
/// How often all objects are read again, in case a watch has missed something.
const RESYNC_INTERVAL: Duration = Duration::from_secs(600);
/// The same while the workers are blocked. The cause may be a foreign object, which no watch covers.
const BLOCKED_RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// What all loops share.
pub struct Shared {
    pub client: Client,
    pub settings: Settings,
    pub claims: RefCell<GroupClaims>,
    host: Rc<dyn Host>,
    overview: Overview,
    large_responses: LargeResponses,
}

impl Shared {
    pub fn new(client: Client, host: Rc<dyn Host>, settings: Settings, overview: Overview) -> Self {
        Self {
            client,
            settings,
            claims: RefCell::default(),
            host,
            overview,
            large_responses: LargeResponses::default(),
        }
    }
}

/// Why a step cannot go on.
#[derive(Clone, Debug)]
enum Blocker {
    Problem(Outcome),
    /// It is only reported if it lasts.
    Transient(Outcome),
}

impl From<Outcome> for Blocker {
    fn from(outcome: Outcome) -> Self {
        Self::Problem(outcome)
    }
}

impl From<KubeError> for Blocker {
    fn from(error: KubeError) -> Self {
        let outcome = Outcome::degraded(APPLY_REFUSED, error.to_string(), false);
        if error.is_rejection() { Self::Problem(outcome) } else { Self::Transient(outcome) }
    }
}

impl Blocker {
    fn is_lasting_problem(&self) -> bool {
        matches!(self, Self::Problem(outcome) if is_degraded(outcome))
    }
}

/// Since when a state has lasted without interruption.
#[derive(Default)]
struct Stopwatch(Option<Instant>);

impl Stopwatch {
    /// Returns how long the state has lasted.
    fn update(&mut self, is_active: bool) -> Duration {
        self.0 = is_active.then(|| self.0.unwrap_or_else(Instant::now));
        self.elapsed().unwrap_or_default()
    }

    /// `None` if the state does not apply.
    fn elapsed(&self) -> Option<Duration> {
        self.0.map(|since| since.elapsed())
    }
}

type Job = LocalBoxFuture<'static, JobResult>;

/// The state of a loop. All of it can be rebuilt after a restart.
struct ConnectLoop {
    key: ConnectKey,
    shared: Rc<Shared>,
    kube: Kubernetes,
    inbox: Rc<Inbox>,
    jobs: mpsc::UnboundedSender<Job>,

    observed: Observed,
    next_resync: Instant,
    /// The digest of each object after its last apply, with the API server's defaults.
    applied_digests: BTreeMap<(Kind, String), String>,
    secrets: SecretCache,

    monitor: WorkerMonitor,
    listing_reader: ListingReader,
    /// The pod that answered last. It also gets the writes.
    preferred_worker: Option<String>,
    /// By UID.
    connectors: BTreeMap<String, ConnectorMemory>,
    /// `None` before the first poll has ended.
    lags: Option<Option<Rc<GroupLags>>>,
    next_lag_poll: Instant,
    ownership: OwnershipSync,
    denials: Denials,

    /// The ACLs that the generated user is known to have in Kafka.
    granted_acls: AclSet,
    /// The user's ACLs that nothing needs any more, and since when.
    unneeded_acls: BTreeMap<Acl, Instant>,
    undeclared_writes: UndeclaredWrites,

    transient_blocker: Stopwatch,
    missing_workers: Stopwatch,
    unready_pods: Stopwatch,
    missing_listing: Stopwatch,
}

/// Runs until neither the `KafkaConnect` nor any of its connectors exists.
pub async fn run(key: ConnectKey, shared: Rc<Shared>, inbox: Rc<Inbox>) {
    let (sender, jobs) = mpsc::unbounded::<Job>();
    let running_jobs = jobs.for_each_concurrent(None, async |job| inbox.report_result(job.await));
    let mut connect_loop = ConnectLoop::new(key, shared, Rc::clone(&inbox), sender);

    tokio::select! {
        biased;
        () = running_jobs => {}
        () = connect_loop.run() => {}
    }
}

impl ConnectLoop {
    fn new(key: ConnectKey, shared: Rc<Shared>, inbox: Rc<Inbox>, jobs: mpsc::UnboundedSender<Job>) -> Self {
        Self {
            kube: Kubernetes::new(shared.client.clone(), Rc::clone(&shared.host), &key.namespace),
            observed: Observed::new(&key.name),
            key,
            shared,
            inbox,
            jobs,
            next_resync: Instant::now(),
            applied_digests: BTreeMap::new(),
            secrets: SecretCache::default(),
            monitor: WorkerMonitor::default(),
            listing_reader: ListingReader::default(),
            preferred_worker: None,
            connectors: BTreeMap::new(),
            lags: None,
            next_lag_poll: Instant::now(),
            ownership: OwnershipSync::default(),
            denials: Denials::default(),
            granted_acls: AclSet::new(),
            unneeded_acls: BTreeMap::new(),
            undeclared_writes: UndeclaredWrites::default(),
            transient_blocker: Stopwatch::default(),
            missing_workers: Stopwatch::default(),
            unready_pods: Stopwatch::default(),
            missing_listing: Stopwatch::default(),
        }
    }

    async fn run(&mut self) {
        let mut retry_delay = BUSY_INTERVAL;
        loop {
            let start = Instant::now();
            let result = self.reconcile().await;
            self.shared.host.count_reconcile(result.is_ok(), start.elapsed());

            let connect = self.observed.connect.as_ref().map(|parsed| &parsed.resource);
            let connectors = self.observed.connectors.values().map(|parsed| &parsed.resource);
            self.shared.overview.set(&self.key.namespace, &self.key.name, connect, connectors);
            if result.is_ok()
                && connect.is_none()
                && self.observed.connectors.is_empty()
                && !self.inbox.has_changes()
            {
                return;
            }

            let delay = match result {
                Ok(()) => {
                    retry_delay = BUSY_INTERVAL;
                    if self.is_busy() { BUSY_INTERVAL } else { IDLE_INTERVAL }
                }
                Err(error) => {
                    let ConnectKey { namespace, name } = &self.key;
                    tracing::warn!(connect = name, namespace, %error, "failed to reconcile a KafkaConnect; will retry");
                    retry_delay = (retry_delay * 2).min(IDLE_INTERVAL * 2);
                    retry_delay / 2
                }
            };
            drop(timeout(delay, self.inbox.wait()).await);
            sleep(DEBOUNCE).await;
        }
    }

    async fn reconcile(&mut self) -> Result<(), KubeError> {
        self.take_events();
        self.observed.refresh(&self.kube).await?;
        let Some(connect) = self.observed.connect.clone().filter(|parsed| !parsed.is_terminating()) else {
            self.shared.claims.borrow_mut().release(&self.key);
            return self.reconcile_orphans().await;
        };

        let killed = self.kill_workers_of_deleted_cluster(&connect.resource).await;
        let mut pass = self.observe(connect).await?;
        let assessments = self.assess_connectors(&pass);

        let mut blockers = Vec::from_iter(killed.err().map(Blocker::from));
        let granted = self.provide_access(&pass, &assessments.acls, &mut blockers).await;
        let ownership_problem = self.sync_ownership(&mut pass).await?;
        self.run_workers(&pass, &mut blockers).await;
        blockers.extend(ownership_problem.map(Blocker::Problem));
        if blockers.iter().any(Blocker::is_lasting_problem) {
            self.next_resync = self.next_resync.min(Instant::now() + BLOCKED_RESYNC_INTERVAL);
        }

        let connectors = self.reconcile_connectors(&pass, &assessments, &granted).await;
        self.report(&pass, blockers).await.and(connectors)
    }

    fn take_events(&mut self) {
        let now = Instant::now();
        let events = self.inbox.take();
        for (key, resource_version) in events.changes {
            self.observed.note_change(key, resource_version.as_ref());
        }
        if events.needs_resync || now >= self.next_resync {
            self.observed.mark_all_stale();
            self.next_resync = now + RESYNC_INTERVAL;
        }

        let time = self.time();
        for result in events.results {
            match result {
                JobResult::Probe(probe) => self.monitor.record(probe),
                JobResult::Lags(lags) => self.lags = Some(lags),
                JobResult::Ownership(result) => self.ownership.end(result, now),
                JobResult::Denials(denials) => self.denials.end(denials),
                JobResult::Action { uid, result, invalid_properties } => {
                    if let Some(memory) = self.connectors.get_mut(&uid) {
                        memory.end(result, now, time);
                        memory.invalid_properties = invalid_properties;
                    }
                }
            }
        }
    }

    /// Starts a request in the background.
    fn start_job(&self, job: impl AsyncFnOnce(&dyn Host) -> JobResult + 'static) {
        let host = Rc::clone(&self.shared.host);
        // The receiver lives as long as the loop.
        drop(self.jobs.unbounded_send(async move { job(&*host).await }.boxed_local()));
    }

    /// The time in whole seconds, as Kubernetes stores it.
    fn time(&self) -> Timestamp {
        Timestamp::from_second(self.shared.host.now().as_second()).unwrap_or_default()
    }
}

impl Drop for ConnectLoop {
    fn drop(&mut self) {
        self.shared.overview.remove(&self.key);
    }
}
