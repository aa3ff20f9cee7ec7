//! Runs the reconcilers against the [`World`] on a paused runtime, and applies what users do.

use super::{
    api_server,
    connect_model::{ConnectModel, Connector},
    invariants::{self, PASSWORD_START, is_ready},
    manifests::{self, CONNECT},
    objects::{Key, key},
    world::{Ms, SharedWorld, SimulatedHost, World},
};
use crate::{
    OperatorImage, Overview, Settings, find_old_workers, host::TopicFacts, json, kubernetes::Kind,
    rest::RestRequest, workers::download_check,
};
use futures::future::LocalBoxFuture;
use ottla_api::connect::{TargetState, names, properties::SINK_GROUP};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use std::{rc::Rc, sync::Arc, time::Duration};
use tokio::runtime::{Builder, Runtime};

const TICK: Ms = 500;

pub struct Harness {
    shared: SharedWorld,
    /// The namespace that the methods work in.
    pub namespace: &'static str,
    pub overview: Overview,
    /// The image of the operator that starts next.
    pub operator_image: &'static str,
    operator: Option<LocalBoxFuture<'static, ()>>,
    /// When a crashed operator starts again.
    restart_at: Ms,
    runtime: Runtime,
}

impl Harness {
    /// A running Kafka cluster and operator.
    pub fn new(seed: u64, namespace: &'static str) -> Self {
        // kube draws the jitter of its watch retries from this generator.
        fastrand::seed(seed);
        Self {
            shared: Arc::new(Mutex::new(World::new(seed))),
            namespace,
            overview: Overview::default(),
            operator_image: "operator:1",
            operator: None,
            restart_at: 0,
            runtime: Builder::new_current_thread().enable_time().start_paused(true).build().unwrap(),
        }
    }

    /// Also two healthy workers that mount the database's password.
    pub fn with_workers(namespace: &'static str) -> Self {
        let mut harness = Self::new(0, namespace);
        harness.rotate_password();
        harness.apply(Kind::Connect, CONNECT, &manifests::connect());
        harness.wait_for_reason(Kind::Connect, CONNECT, "Ready", 40);
        harness
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.shared.lock()
    }

    pub fn key(&self, kind: Kind, name: &str) -> Key {
        key(kind, self.namespace, name)
    }

    pub fn group(&self) -> String {
        format!("{}.{CONNECT}", self.namespace)
    }

    pub fn worker_host(&self, ordinal: u16) -> String {
        names::pod_host(&names::pod(CONNECT, ordinal), CONNECT, self.namespace)
    }

    /// The object, or null.
    pub fn get(&self, kind: Kind, name: &str) -> Arc<Value> {
        self.world().kube.get(&self.key(kind, name)).unwrap_or_default()
    }

    /// The reason and the message of a resource's `Ready` condition.
    pub fn condition(&self, kind: Kind, name: &str) -> (String, String) {
        let resource = self.get(kind, name);
        let ready = invariants::condition(&resource, "Ready");
        (json::text(ready, "/reason").to_owned(), json::text(ready, "/message").to_owned())
    }

    pub fn connector(&self, name: &str) -> Option<Connector> {
        self.with_model(|model| model.connectors.get(name).cloned())
    }

    pub fn with_model<T>(&self, change: impl FnOnce(&mut ConnectModel) -> T) -> T {
        change(self.world().kafka.data.connects.entry(self.group()).or_default())
    }

    /// The UIDs of the workers' pods.
    pub fn pod_uids(&self) -> Vec<String> {
        let pods = self.world().kube.list(Kind::Pod);
        pods.iter()
            .filter(|(key, pod)| key.1 == self.namespace && !download_check::is_check(pod))
            .map(|(_, pod)| json::uid(pod).to_owned())
            .collect()
    }

    /// Also creates the topics that a connector reads or writes.
    pub fn apply(&self, kind: Kind, name: &str, spec: &Value) {
        let written = json::items(spec, "/writes").iter().filter_map(Value::as_str);
        for topic in written.chain(spec["config"]["topics"].as_str()) {
            let facts =
                TopicFacts { id: topic.to_owned(), partitions: 1, is_compacted: false, is_restored: false };
            self.world().kafka.data.topics.insert(topic.to_owned(), facts);
        }

        let mut world = self.world();
        world.log(format_args!("apply {kind:?} {name} {spec}"));
        let resource = world.kube.apply(&self.key(kind, name), &json!({"spec": spec}));
        if kind == Kind::Connector {
            world.checks.named_connectors.insert(invariants::connector_name(&resource).to_owned());
        }
    }

    /// Applies a JSON merge patch to a spec.
    pub fn edit(&self, kind: Kind, name: &str, patch: &Value) {
        let mut world = self.world();
        world.log(format_args!("edit {kind:?} {name} {patch}"));
        world.kube.update(&self.key(kind, name), |resource| json_patch::merge(&mut resource["spec"], patch));
    }

    pub fn delete(&self, kind: Kind, name: &str) {
        let mut world = self.world();
        world.log(format_args!("delete {kind:?} {name}"));
        world.kube.delete(&self.key(kind, name));
    }

    /// Changes the password in the database and in the Secret `db`.
    pub fn rotate_password(&self) {
        let mut world = self.world();
        let password = format!("{PASSWORD_START}-{:09}", world.now);
        world.log("rotate the password");
        world.kube.apply(&self.key(Kind::Secret, "db"), &manifests::secret(&password));
        world.database_password = password;
    }

    /// Sends a request to Kafka Connect as someone other than the operator.
    pub fn call(&self, request: &RestRequest) {
        let now = self.world().now;
        self.world().log(format_args!("a user sends {} {}", request.method, request.path));
        self.with_model(|model| model.handle(request, now, &|value| value.to_owned()));
    }

    /// Creates a sink through the REST API.
    pub fn create_unmanaged_sink(&self, name: &str, topic: &str, group: Option<&str>) {
        let config = json::without_unset(
            json!({"connector.class": super::connect_model::SINK, "tasks.max": "2", "topics": topic, SINK_GROUP: group}),
        );
        self.call(&RestRequest::create(name, &serde_json::from_value(config).unwrap(), TargetState::Running));
    }

    pub fn crash_operator(&mut self, downtime: Ms) {
        let _context = self.runtime.enter();
        self.operator = None;

        let mut world = self.shared.lock();
        world.log("the operator crashes");
        world.is_operator_crashed = true;
        self.restart_at = world.now + downtime;
        world.checks.hindered_until = world.checks.hindered_until.max(self.restart_at);
    }

    pub fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds * 1000 / TICK {
            self.tick();
        }
    }

    /// Runs until `check` passes, and returns the seconds that this took.
    #[track_caller]
    pub fn run_until(&mut self, seconds: u64, check: impl Fn(&Self) -> Result<(), String>) -> u64 {
        for elapsed in 0..seconds {
            if check(self).is_ok() {
                return elapsed;
            }
            self.run_for(1);
        }
        if let Err(problem) = check(self) {
            panic!("7: after {seconds} s, {problem}");
        }
        seconds
    }

    /// Waits as the operator does before it starts a restore.
    #[track_caller]
    pub fn wait_for_old_workers(&mut self, seconds: u64) {
        let cluster = manifests::cluster(self.world().kafka.epoch, false);
        self.run_until(seconds, |harness| {
            let search = async {
                let client = api_server::client(&harness.shared);
                tokio::time::timeout(Duration::from_secs(1), find_old_workers(&cluster, &[None], &client))
                    .await
            };
            let found = harness.runtime.block_on(search);
            ensure(matches!(&found, Ok(Ok(workers)) if workers.is_empty()), || {
                format!("the search for old workers gives {found:?}")
            })
        });
    }

    /// Waits for this reason at the current generation, and returns the message.
    #[track_caller]
    pub fn wait_for_reason(&mut self, kind: Kind, name: &str, reason: &str, seconds: u64) -> String {
        self.run_until(seconds, |harness| {
            let resource = harness.get(kind, name);
            let condition = harness.condition(kind, name);
            let is_observed = resource["status"]["observedGeneration"] == resource["metadata"]["generation"];
            ensure(is_observed && condition.0 == reason, || format!("{name} has {condition:?}, not {reason}"))
        });
        self.condition(kind, name).1
    }

    /// Waits until the resource is ready and its connector matches it.
    #[track_caller]
    pub fn wait_for_connector(&mut self, name: &str, seconds: u64) -> u64 {
        self.run_until(seconds, |harness| harness.check_connector(name))
    }

    pub fn check_connector(&self, name: &str) -> Result<(), String> {
        let resource = self.get(Kind::Connector, name);
        let condition = self.condition(Kind::Connector, name);
        self.world()
            .matches_spec(&resource)
            .map_err(|problem| format!("{name} has {condition:?}, and {problem}"))?;
        ensure(is_ready(&resource) && condition.0 == "Ready", || format!("{name} has {condition:?}"))
    }

    /// The writes to Kubernetes and Kafka Connect in this time.
    pub fn writes_within(&mut self, seconds: u64) -> usize {
        let before = self.world().counts.writes;
        self.run_for(seconds);
        self.world().counts.writes - before
    }

    fn tick(&mut self) {
        if self.operator.is_some() && self.world().is_operator_crashed {
            let downtime = self.world().random(0, 20) * 1000;
            self.crash_operator(downtime);
        }
        // The requests of a crashed operator must not reach its successor's world.
        if self.operator.is_none() && self.world().now >= self.restart_at + TICK {
            self.start_operator();
        }

        let operator = &mut self.operator;
        self.runtime.block_on(async {
            let running = async {
                match operator {
                    Some(operator) => operator.await,
                    None => std::future::pending().await,
                }
            };
            assert!(
                tokio::time::timeout(Duration::from_millis(TICK), running).await.is_err(),
                "the operator has ended"
            );
        });

        let mut world = self.world();
        world.now += TICK;
        world.tick();
        world.record_denied_writes();
        if let Some(violation) = world.checks.violation.clone() {
            drop(world);
            panic!("{violation}");
        }
    }

    fn start_operator(&mut self) {
        let _context = self.runtime.enter();
        self.world().is_operator_crashed = false;

        let settings = Settings {
            scopes: vec![None],
            operator_namespace: Some("ottla-system".to_owned()),
            pod_user: Some(1),
            operator_image: OperatorImage { reference: self.operator_image.to_owned(), pull_policy: None },
            prometheus_namespaces: Vec::new(),
        };
        let host = Rc::new(SimulatedHost(Arc::clone(&self.shared)));
        self.operator =
            Some(crate::run(api_server::client(&self.shared), host, settings, self.overview.clone()));
    }
}

/// Prints the end of the log after a failure.
impl Drop for Harness {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(world) = self.shared.try_lock()
        {
            eprintln!("{}", world.log[world.log.len().saturating_sub(150)..].join("\n"));
        }
    }
}

pub fn ensure(is_true: bool, problem: impl FnOnce() -> String) -> Result<(), String> {
    if is_true { Ok(()) } else { Err(problem()) }
}
