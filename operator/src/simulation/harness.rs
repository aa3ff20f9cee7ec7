//! Runs the operator against the [`World`] in virtual time. Each operator process has its own paused tokio
//! runtime, so a crash drops all of its tasks and memory.

use super::{
    api::{self, Actor, Key, NAMESPACES},
    kafka::network,
    kubelet::KUBE_NODES,
    world::{Ms, SharedWorld, World},
};
use crate::{clock, ids, run};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use ottla_client::{
    admin::Identity,
    environment::simulated::{self, Connecting, ConnectingAdmin, Environment},
};
use ottla_testkit::Rng;
use serde_json::json;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::runtime::{Builder, Runtime};
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::sync::CancellationToken;

const TICK: Ms = 500;
/// 2030-01-01, in milliseconds since the Unix epoch.
const START: u64 = 1_893_456_000_000;

struct SimulatedEnvironment {
    world: SharedWorld,
    wall_clock: AtomicU64,
}

impl Environment for SimulatedEnvironment {
    fn connect(&self, address: &str) -> Connecting {
        Box::pin(network::connect(self.world.clone(), address.to_owned()))
    }

    fn connect_admin(&self, address: &str, name: ServerName<'static>, identity: Identity) -> ConnectingAdmin {
        Box::pin(network::connect_admin(self.world.clone(), address.to_owned(), name, identity))
    }

    fn now(&self) -> Duration {
        Duration::from_millis(self.wall_clock.load(Relaxed))
    }
}

struct Process {
    main: LocalBoxFuture<'static, anyhow::Result<()>>,
    runtime: Runtime,
}

impl Process {
    fn tick(&mut self) {
        let Self { main, runtime } = self;
        let exit = runtime.block_on(async { tokio::time::timeout(Duration::from_millis(TICK), main).await });
        assert!(exit.is_err(), "the operator has exited: {exit:?}");
    }

    fn kill(self) {
        let _entered = self.runtime.enter();
        drop(self.main);
    }
}

/// `Err` has the violated invariant.
pub type CheckResult = Result<(), String>;

pub struct Harness {
    pub world: SharedWorld,
    environment: Arc<SimulatedEnvironment>,
    operator: Option<Process>,
    /// A further installation, with its own Lease. It does not crash.
    second_operator: Option<Process>,
    /// The Lease of the operator's next start.
    pub lease_name: &'static str,
    /// How long the operator stays down after its next crash.
    pub downtime: Ms,
    /// Whether the operator's next start reconciles Kafka Connect, which has a simulation of its own.
    pub runs_connect: bool,
}

impl Harness {
    /// A Kubernetes cluster with a few nodes and a running operator.
    pub fn new(seed: u64) -> Self {
        let world = SharedWorld::new(World::new(seed));
        let environment =
            Arc::new(SimulatedEnvironment { world: world.clone(), wall_clock: AtomicU64::new(START) });
        simulated::set(Some(environment.clone()));
        ids::seeded::set(Some(Rng::new(!seed)));
        // kube draws the jitter of its watch retries from this generator.
        fastrand::seed(seed);

        let harness = Self {
            world,
            environment,
            operator: None,
            second_operator: None,
            lease_name: "ottla-operator",
            downtime: 0,
            runs_connect: false,
        };
        harness.set_wall_clock(clock::now());
        let create = |kind, name: &str, object| {
            harness.world.lock().kube.create(&Key::new(kind, "", name), object, Actor::User).unwrap();
        };
        for index in 0..KUBE_NODES {
            let addresses = json!([{"type": "InternalIP", "address": format!("192.0.2.{}", index + 1)}]);
            create("nodes", &format!("machine-{index}"), json!({"status": {"addresses": addresses}}));
        }
        for kind in [api::CLUSTERS, api::TOPICS, api::USERS, api::TENANTS, api::OBJECT_STORES] {
            create(api::CRDS, &format!("{kind}.ottla.dev"), json!({}));
        }
        let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
        create(
            "storageclasses",
            "standard",
            json!({"metadata": {"annotations": annotations}, "provisioner": "model"}),
        );

        harness.create_namespace("ottla-system");
        harness
    }

    pub fn create_namespace(&self, name: &str) {
        let namespace = json!({"metadata": {"finalizers": ["kubernetes"]}});
        self.world.lock().kube.create(&Key::new(NAMESPACES, "", name), namespace, Actor::User).unwrap();
    }

    pub fn run_for(&mut self, seconds: u64) -> CheckResult {
        (0..seconds * 1000 / TICK).try_for_each(|_| self.tick())
    }

    /// Runs until `check` passes. Fails with its last message if that takes more than `seconds`.
    pub fn run_until(&mut self, seconds: u64, check: impl Fn(&World) -> CheckResult) -> CheckResult {
        for _ in 0..seconds / 2 {
            if check(&self.world.lock()).is_ok() {
                return Ok(());
            }
            self.run_for(2)?;
        }
        check(&self.world.lock()).map_err(|why| format!("5: after {seconds} s, {why}"))
    }

    /// Advances only the wall clock.
    pub fn skip_days(&self, days: u64) {
        self.advance_wall_clock(days * 86_400_000);
    }

    pub fn set_wall_clock(&self, time: Timestamp) {
        self.environment.wall_clock.store(time.as_millisecond().unsigned_abs(), Relaxed);
        self.world.lock().kube.now = time;
    }

    fn advance_wall_clock(&self, elapsed: Ms) {
        self.set_wall_clock(Timestamp::UNIX_EPOCH + self.environment.now() + Duration::from_millis(elapsed));
    }

    fn tick(&mut self) -> CheckResult {
        if self.world.lock().faults.is_operator_down {
            self.kill();
            self.downtime = self.downtime.saturating_sub(TICK);
            self.world.lock().faults.is_operator_down = self.downtime > 0;
        } else {
            self.operator
                .get_or_insert_with(|| start(&self.world, self.lease_name, self.runs_connect))
                .tick();
            self.second_operator.iter_mut().for_each(Process::tick);
        }

        self.advance_wall_clock(TICK);
        let mut world = self.world.lock();
        world.tick(TICK);
        world.violation.clone().map_or(Ok(()), Err)
    }

    fn kill(&mut self) {
        self.operator.take().into_iter().for_each(Process::kill);
    }

    /// Installs a second operator with this Lease, or uninstalls it.
    pub fn set_second_operator(&mut self, lease_name: Option<&str>) {
        self.second_operator.take().into_iter().for_each(Process::kill);
        self.second_operator = lease_name.map(|name| start(&self.world, name, false));
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.kill();
        self.set_second_operator(None);
        simulated::set(None);
        ids::seeded::set(None);
    }
}

fn start(world: &SharedWorld, lease_name: &str, kafka_connect: bool) -> Process {
    world.lock().log("the operator starts".to_owned());
    let options = run::Options {
        identity: "operator".to_owned(),
        lease_name: lease_name.to_owned(),
        namespace: Some("ottla-system".to_owned()),
        // Fixed, so that revision hashes and seeded histories do not change with the version.
        broker_image: "ottla-broker:simulated".to_owned(),
        kafka_connect,
        ..run::Options::parse_from_defaults()
    };

    let world = world.clone();
    let main = Box::pin(async move {
        let client = api::server::client(&world);
        run::operate_with(client, &options, &CancellationToken::new(), |_, _| std::future::pending()).await
    });
    Process { main, runtime: Builder::new_current_thread().enable_time().start_paused(true).build().unwrap() }
}
