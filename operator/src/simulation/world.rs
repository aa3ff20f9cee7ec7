//! Everything outside the operator. It advances in ticks, and survives the operator's crashes.

use super::{
    admission::Admission,
    api::Store,
    invariants::InvariantState,
    kafka::Kafka,
    kubelet::{Sandbox, Scheduler, Volume},
    routes::Gateway,
};
use ottla_testkit::Rng;
use ottla_testkit_kube::WatchCache;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

/// Monotonic virtual time, in milliseconds.
pub type Ms = u64;

/// Faults that are active.
#[derive(Default)]
pub struct Faults {
    /// The operator crashes after this many more writes, before it gets the response.
    pub crash_after_writes: Option<usize>,
    /// If set, the operator crashes after each write that is not in here yet.
    pub crashed_after: Option<BTreeSet<String>>,
    pub is_operator_down: bool,
    /// Until then, some API requests are slow and some writes fail.
    pub api_fails_until: Ms,
    /// The HTTP status with which all writes to Secrets fail.
    pub secret_writes_fail_with: Option<u16>,
    /// Until then, packets between the operator and the Kafka nodes are dropped.
    pub partitioned_until: Ms,
    /// The end of the last fault that affected the operator.
    pub active_until: Ms,
    /// When a fault or hibernation last took a node down.
    pub node_lost_at: Option<Ms>,
}

pub struct World {
    pub now: Ms,
    pub rng: Rng,
    pub kube: Store,
    pub watch_cache: WatchCache,
    pub admission: Admission,
    /// The resource version that the built-in controllers have processed.
    pub reconciled_version: usize,
    pub scheduler: Scheduler,
    /// Scheduled pods, by UID.
    pub sandboxes: BTreeMap<String, Sandbox>,
    /// By name of the PersistentVolume.
    pub volumes: BTreeMap<String, Volume>,
    /// By cluster ID.
    pub clusters: BTreeMap<String, Kafka>,
    pub gateway: Gateway,
    pub faults: Faults,
    pub invariants: InvariantState,
    /// The operator's API requests, by method and kind.
    pub requests: BTreeMap<String, usize>,
    /// The operator's latest write to Kubernetes or Kafka, other than to its Lease and to events.
    pub last_write: (Ms, String),
    pub trace: Vec<String>,
    /// The first violated invariant.
    pub violation: Option<String>,
}

impl World {
    pub fn new(seed: u64) -> Self {
        Self {
            now: 0,
            rng: Rng::new(seed),
            kube: Store::default(),
            watch_cache: WatchCache::default(),
            admission: Admission::default(),
            reconciled_version: 0,
            scheduler: Scheduler::default(),
            sandboxes: BTreeMap::new(),
            volumes: BTreeMap::new(),
            clusters: BTreeMap::new(),
            gateway: Gateway::default(),
            faults: Faults::default(),
            invariants: InvariantState::default(),
            requests: BTreeMap::new(),
            last_write: (0, String::new()),
            trace: Vec::new(),
            violation: None,
        }
    }

    pub fn tick(&mut self, elapsed: Ms) {
        self.now += elapsed;
        if self.faults.is_operator_down {
            self.extend_faults_until(self.now);
        }

        self.run_controllers();
        self.run_gateway();
        self.run_kubelets();
        self.clusters.values_mut().for_each(|kafka| kafka.tick(self.now, &mut self.rng));
        self.run_empty_start();
        self.run_restore();

        self.check_changes();
        self.check_state();
        self.check_services();
        self.watch_cache.send_events(&self.kube, self.now);
    }

    /// A number in `from..to`.
    pub fn random(&mut self, from: Ms, to: Ms) -> Ms {
        from + self.rng.next_u64() % (to - from)
    }

    pub fn extend_faults_until(&mut self, until: Ms) {
        self.faults.active_until = self.faults.active_until.max(until);
    }

    pub fn log(&mut self, line: String) {
        if self.trace.last().is_some_and(|last| last.ends_with(&line)) {
            return;
        }
        let line = format!("{:8.1}  {line}", std::time::Duration::from_millis(self.now).as_secs_f64());
        tracing::info!("{line}");
        self.trace.push(line);
    }

    pub fn record_violation(&mut self, message: String) {
        if self.violation.is_none() {
            self.log(format!("VIOLATION: {message}"));
            self.violation = Some(message);
        }
    }

    /// Called after each write of the operator, to Kubernetes or to Kafka. Each is a crash point.
    pub fn operator_wrote(&mut self, description: String) {
        self.log(format!("operator: {description}"));
        if self.faults.crashed_after.as_mut().is_some_and(|seen| seen.insert(description.clone())) {
            self.faults.crash_after_writes = Some(0);
        }
        self.last_write = (self.now, description);
        self.check_changes();

        self.faults.crash_after_writes = match self.faults.crash_after_writes {
            Some(0 | 1) => {
                self.log("the operator crashes".to_owned());
                self.faults.is_operator_down = true;
                None
            }
            left => left.map(|count| count - 1),
        };
    }
}

/// The world, shared between the test and the operator's connections. All run on one thread.
#[derive(Clone)]
pub struct SharedWorld(Arc<Mutex<World>>);

impl SharedWorld {
    pub fn new(world: World) -> Self {
        Self(Arc::new(Mutex::new(world)))
    }

    pub fn lock(&self) -> MutexGuard<'_, World> {
        self.0.lock().expect("the model has not panicked")
    }

    /// Never returns once the operator has crashed. Its tasks are dropped at the end of the tick.
    pub async fn hang_if_operator_crashed(&self) {
        let is_down = self.lock().faults.is_operator_down;
        if is_down {
            std::future::pending::<()>().await;
        }
    }
}
