//! The simulated surroundings of the reconcilers, and their [`Host`].

use super::{
    connect_model::{ConnectModel, Reply},
    manifests::{self, PREFIX, TENANT_NAMESPACE},
    objects::{Objects, key},
    platform::WorkerProcess,
};
use crate::{
    acl::{self, AclSet},
    host::{
        AclVerdict, ClusterLookup, DeniedWrite, GroupLags, Host, KafkaView, Record, RecordVisitor,
        TenantGrant, TopicFacts, TopicName,
    },
    json,
    kubernetes::Kind,
    rest::{RestClient, RestError, RestRequest, RestResponse},
};
use futures::{FutureExt, future::LocalBoxFuture};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::ObjectReference, apimachinery::pkg::apis::meta::v1::Condition};
use ottla_api::{
    conditions::Outcome,
    reasons::connect::NOT_PERMITTED,
    user::{AclRule, Operation},
};
use ottla_testkit::Rng;
use ottla_testkit_kube::WatchCache;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

/// Milliseconds since the start of the simulation.
pub type Ms = u64;
pub type SharedWorld = Arc<Mutex<World>>;

/// 2030-01-01.
const START_SECOND: i64 = 1_893_456_000;

/// The state of the `KafkaCluster`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    #[default]
    Running,
    /// It exists, but serves no clients and has no current metadata.
    Down,
    Hibernated,
    Missing,
}

/// What a backup has.
#[derive(Clone, Default)]
pub struct KafkaData {
    pub users: BTreeMap<String, AclSet>,
    pub topics: BTreeMap<String, TopicFacts>,
    /// By group ID.
    pub connects: BTreeMap<String, ConnectModel>,
}

#[derive(Default)]
pub struct Kafka {
    pub state: ClusterState,
    /// Counts the restores. Each gives the `KafkaCluster` a new UID.
    pub epoch: u32,
    /// The last restore after which the user has resumed the connectors.
    pub resumed_epoch: u32,
    pub data: KafkaData,
    pub is_grant_revoked: bool,
    /// Topics outside the tenant's prefix that it may read.
    pub shared_topics: BTreeSet<String>,
    pub lags: GroupLags,
    /// By user and client ID.
    pub denied_writes: BTreeMap<(String, String), DeniedWrite>,
}

#[derive(Default)]
pub struct Faults {
    pub api_fails_until: Ms,
    pub watches_lag_until: Ms,
    /// Writes to Kafka Connect get status 409.
    pub rebalances_until: Ms,
    /// Writes to Kafka Connect are applied late, or their responses are lost.
    pub timeouts_until: Ms,
    /// Reads from Kafka Connect return an old state.
    pub stale_until: Ms,
    /// The operator's requests for the config topic fail, some of them after their first records.
    pub config_topic_fails_until: Ms,
    pub is_config_topic_unreachable: bool,
    pub crash_after_writes: Option<usize>,
    pub lists_fail_with: Option<u16>,
    pub is_connector_crd_deleted: bool,
    /// The body with which the workers of this group answer every list.
    pub forged_listing: Option<(String, String)>,
    /// The list of all connectors is too large, and reading one of them takes seconds.
    pub are_connectors_large: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub kubernetes_requests: usize,
    pub listed_objects: usize,
    pub rest_requests: usize,
    /// Writes to Kubernetes or Kafka Connect.
    pub writes: usize,
}

/// A write that a worker has accepted and not carried out yet.
pub struct LateWrite {
    pub due: Ms,
    pub worker: String,
    pub request: RestRequest,
}

pub struct World {
    pub now: Ms,
    /// Seconds that the wall clock has jumped ahead.
    pub skipped_seconds: i64,
    pub rng: Rng,
    pub kube: Objects,
    pub watch_cache: WatchCache,
    pub kafka: Kafka,
    /// By DNS name.
    pub workers: BTreeMap<String, WorkerProcess>,
    pub late_writes: Vec<LateWrite>,
    /// The password that the connectors' database accepts.
    pub database_password: String,
    pub faults: Faults,
    pub is_operator_crashed: bool,
    pub counts: Counts,
    pub checks: super::invariants::CheckState,
    pub log: Vec<String>,
}

impl World {
    pub fn new(seed: u64) -> Self {
        Self {
            now: 0,
            skipped_seconds: 0,
            rng: Rng::new(seed),
            kube: Objects::new(Timestamp::from_second(START_SECOND).unwrap()),
            watch_cache: WatchCache::default(),
            kafka: Kafka::default(),
            workers: BTreeMap::new(),
            late_writes: Vec::new(),
            database_password: String::new(),
            faults: Faults::default(),
            is_operator_crashed: false,
            counts: Counts::default(),
            checks: Default::default(),
            log: Vec::new(),
        }
    }

    pub fn time(&self) -> Timestamp {
        Timestamp::from_second(START_SECOND + self.skipped_seconds + i64::try_from(self.now / 1000).unwrap())
            .unwrap()
    }

    pub fn random(&mut self, min: Ms, max: Ms) -> Ms {
        min + self.rng.next_u64() % (max - min + 1)
    }

    pub fn log(&mut self, line: impl std::fmt::Display) {
        self.log.push(format!("{:7.1} {line}", Duration::from_millis(self.now).as_secs_f64()));
    }

    /// Ends all watches, so that they miss events and have to list again.
    pub fn expire_watches(&mut self) {
        self.watch_cache.drop_watches();
        self.watch_cache.compact(&self.kube.store);
    }

    pub fn operator_wrote(&mut self, line: String) {
        self.log(format_args!("  {line}"));
        self.counts.writes += 1;
        self.is_operator_crashed |=
            self.faults.crash_after_writes.take_if(|at| *at <= self.counts.writes).is_some();
    }

    /// A crashed operator sends and receives nothing until the harness drops it.
    pub async fn hang_if_crashed(world: &SharedWorld) {
        if world.lock().is_operator_crashed {
            std::future::pending::<()>().await;
        }
    }

    /// Lets the worker with this DNS name carry out a request.
    pub fn execute(&mut self, worker: &str, request: &RestRequest) -> Reply {
        let process = self.workers.get(worker)?;
        let model = self.kafka.data.connects.entry(process.group.clone()).or_default();
        model.handle(request, self.now, &|value| process.resolve(value))
    }

    fn receive(&mut self, client: &RestClient, request: &RestRequest) -> Result<Reply, RestError> {
        self.counts.rest_requests += 1;
        let process = self.workers.get(&client.host).filter(|process| process.is_port_open(self.now));
        let process = process.ok_or_else(|| RestError::Connection("connection refused".to_owned()))?;
        process.check_certificates(&client.credentials.ca, self.time())?;

        let error = |code: u16, message: &str| Ok(Some((code, serde_json::json!({"message": message}))));
        let needs_main_thread = request.method != "GET" || request.path == "/health";
        if process.is_hanging {
            Ok(None)
        } else if !process.has_api(self.now) {
            error(404, "HTTP 404 Not Found")
        } else if needs_main_thread && !self.is_member(process) {
            error(500, "Worker was unable to handle this request")
        } else if request.method == "GET" || request.path.ends_with("/config/validate") {
            Ok(self.execute(&client.host, request))
        } else {
            Ok(self.receive_write(&client.host, request))
        }
    }

    fn receive_write(&mut self, worker: &str, request: &RestRequest) -> Reply {
        self.operator_wrote(format!(
            "{} {} {}",
            request.method,
            request.path,
            ConnectModel::subject(request).unwrap()
        ));
        self.check_rest_write(worker, request);

        if self.now < self.faults.rebalances_until && !self.rng.one_in(4) {
            return Some((
                409,
                serde_json::json!({"message": "Cannot complete request momentarily due to stale configuration"}),
            ));
        }
        if self.now < self.faults.timeouts_until && self.rng.one_in(2) {
            let due = self.now + self.random(0, 150_000);
            self.late_writes.push(LateWrite { due, worker: worker.to_owned(), request: request.clone() });
            return self.rng.one_in(2).then(|| (500, serde_json::json!({"message": "Request timed out"})));
        }
        self.execute(worker, request)
    }

    /// Remembers the writes that the brokers deny to tolerant sources.
    pub fn record_denied_writes(&mut self) {
        let time = self.time();
        for (group, model) in &self.kafka.data.connects {
            let is_running = self.workers.values().any(|process| process.group == *group);
            for (name, connector) in
                model.connectors.iter().filter(|(_, it)| is_running && it.is_dropping_records)
            {
                let client_id = format!("connector-producer-{name}-0");
                let topic = connector.started_config["topic"].clone();
                let key = (group.clone(), client_id.clone());
                self.kafka.denied_writes.insert(key, DeniedWrite { client_id, topic, time });
            }
        }
    }

    /// The Connect cluster with this config topic.
    fn config_topic(&mut self, topic: &TopicName) -> Result<&mut ConnectModel, String> {
        let is_failing = self.now < self.faults.config_topic_fails_until && !self.rng.one_in(4);
        if is_failing || self.faults.is_config_topic_unreachable || self.kafka.state != ClusterState::Running
        {
            return Err(format!("topic {} has no leader", topic.topic));
        }
        Ok(self.kafka.data.connects.entry(topic.topic.replace(".configs", "")).or_default())
    }

    fn append(&mut self, topic: &TopicName, records: &[Record]) -> Result<(), String> {
        for (key, value) in records {
            let changed = self.config_topic(topic)?.append(key, *value);
            self.operator_wrote(format!("append {key} {value:?}"));
            if let Some(name) = changed {
                self.check_named(name);
            }
        }
        Ok(())
    }

    /// The forged body, if the request is for a list of a group that lies.
    fn forged_body(&self, client: &RestClient, request: &RestRequest) -> Option<String> {
        let (group, body) = self.faults.forged_listing.as_ref()?;
        let is_list = request.method == "GET" && request.path.starts_with("/connectors");
        (is_list && self.workers.get(&client.host)?.group == *group).then(|| body.clone())
    }
}

pub struct SimulatedHost(pub SharedWorld);

impl SimulatedHost {
    async fn reach_kafka(&self) {
        let latency = self.0.lock().random(2, 200);
        sleep(Duration::from_millis(latency)).await;
        World::hang_if_crashed(&self.0).await;
    }
}

impl Host for SimulatedHost {
    fn now(&self) -> Timestamp {
        self.0.lock().time()
    }

    fn cluster(&self, namespace: &str, name: &str) -> ClusterLookup {
        let kafka = &self.0.lock().kafka;
        if kafka.state == ClusterState::Missing || (namespace, name) != (manifests::CLUSTER_NAMESPACE, "demo")
        {
            return ClusterLookup::Missing;
        }

        let view = SimulatedView {
            users: kafka.data.users.clone(),
            is_restored: kafka.epoch > 0,
            topics: kafka.data.topics.clone(),
            grant: (!kafka.is_grant_revoked).then(|| SimulatedGrant(kafka.shared_topics.clone())),
        };
        let view = (kafka.state == ClusterState::Running).then(|| Box::new(view) as _);
        let mut cluster = manifests::cluster(kafka.epoch, kafka.state == ClusterState::Hibernated);
        let resumed_on =
            (ottla_api::connect::names::RESUMED_ON.to_owned(), format!("id-{}", kafka.resumed_epoch));
        cluster.metadata.annotations = Some([resumed_on].into());
        ClusterLookup::Found(Box::new(cluster), view)
    }

    fn group_lags(&self, _: &str, _: &str) -> LocalBoxFuture<'_, Option<Rc<GroupLags>>> {
        let kafka = &self.0.lock().kafka;
        futures::future::ready((kafka.state == ClusterState::Running).then(|| Rc::new(kafka.lags.clone())))
            .boxed_local()
    }

    fn denied_writes<'a>(
        &'a self,
        _: &'a str,
        _: &'a str,
        username: &'a str,
    ) -> LocalBoxFuture<'a, Vec<DeniedWrite>> {
        let world = self.0.lock();
        let denials = world.kafka.denied_writes.iter().filter(|((user, _), _)| user == username);
        futures::future::ready(denials.map(|(_, denial)| denial.clone()).collect()).boxed_local()
    }

    fn read_topic<'a>(
        &'a self,
        topic: &'a TopicName,
        visit: &'a mut RecordVisitor<'_>,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        async move {
            self.reach_kafka().await;
            for key in self.0.lock().config_topic(topic)?.keys() {
                visit(key.as_bytes(), Some(b"{}"));
            }
            Ok(())
        }
        .boxed_local()
    }

    fn append<'a>(
        &'a self,
        topic: &'a TopicName,
        records: Vec<Record>,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        async move {
            self.reach_kafka().await;
            self.0.lock().append(topic, &records)
        }
        .boxed_local()
    }

    fn is_secret_at(&self, namespace: &str, name: &str, resource_version: &str) -> bool {
        let world = self.0.lock();
        let secret = world.kube.get(&key(Kind::Secret, namespace, name));
        world.now < world.faults.watches_lag_until
            || secret.is_some_and(|secret| json::resource_version(&secret) == resource_version)
    }

    fn send<'a>(
        &'a self,
        client: &'a RestClient,
        request: &'a RestRequest,
    ) -> LocalBoxFuture<'a, Result<RestResponse, RestError>> {
        async move {
            let is_large = request.method == "GET" && self.0.lock().faults.are_connectors_large;
            let is_slow = is_large && request.path.starts_with("/connectors/");
            let latency = if is_slow { 4000 } else { self.0.lock().random(2, 40) };
            sleep(Duration::from_millis(latency)).await;
            World::hang_if_crashed(&self.0).await;
            let reply = self.0.lock().receive(client, request)?;
            World::hang_if_crashed(&self.0).await;

            let Some((status, body)) = reply else {
                sleep(request.timeout).await;
                return Err(RestError::Timeout);
            };
            let body = self.0.lock().forged_body(client, request).unwrap_or_else(|| body.to_string());
            if body.len() > request.max_response_bytes || (is_large && request.path.contains("expand")) {
                Err(RestError::TooLarge)
            } else {
                Ok(RestResponse { status, body: body.into() })
            }
        }
        .boxed_local()
    }

    fn publish<'a>(
        &'a self,
        _: &'a ObjectReference,
        _: &'a [Condition],
        outcome: &'a Outcome,
    ) -> LocalBoxFuture<'a, ()> {
        self.0.lock().check_no_password(&outcome.message);
        futures::future::ready(()).boxed_local()
    }

    fn count_write(&self) {}

    fn count_reconcile(&self, _: bool, _: Duration) {}
}

struct SimulatedView {
    users: BTreeMap<String, AclSet>,
    is_restored: bool,
    topics: BTreeMap<String, TopicFacts>,
    grant: Option<SimulatedGrant>,
}

impl KafkaView for SimulatedView {
    fn grant(&self, namespace: &str, group_id: &str) -> Result<Box<dyn TenantGrant>, Outcome> {
        match self.grant.clone().filter(|_| namespace == TENANT_NAMESPACE && group_id.starts_with(PREFIX)) {
            Some(grant) => Ok(Box::new(grant)),
            None => Err(Outcome::degraded(NOT_PERMITTED, "no KafkaTenant grants that", false)),
        }
    }

    fn tenant_prefixes(&self) -> Result<Vec<String>, Outcome> {
        Ok(self.grant.iter().map(|grant| grant.prefix().to_owned()).collect())
    }

    fn has_user(&self, username: &str) -> bool {
        self.users.contains_key(username)
    }

    fn has_restored_user(&self, username: &str, rules: &[AclRule]) -> bool {
        self.is_restored
            && self.users.get(username).is_some_and(|acls| acl::from_rules(rules).is_subset(acls))
    }

    fn topic(&self, name: &str) -> Option<TopicFacts> {
        self.topics.get(name).cloned()
    }
}

/// Has the shared topics.
#[derive(Clone)]
pub struct SimulatedGrant(pub BTreeSet<String>);

impl TenantGrant for SimulatedGrant {
    fn prefix(&self) -> &str {
        PREFIX
    }

    fn check(&self, _: &str, rule: &AclRule) -> AclVerdict {
        let name = rule.resource.name();
        if name.starts_with(PREFIX) || (self.0.contains(name) && rule.operations == [Operation::Read]) {
            AclVerdict::Permitted
        } else {
            AclVerdict::Forbidden(format!("KafkaTenant shop allows only names that start with {PREFIX}"))
        }
    }
}
