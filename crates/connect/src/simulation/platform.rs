//! The controllers around the reconcilers: garbage collection, StatefulSets, the kubelet with the workers'
//! processes, and the operator's controllers for users and topics.

use super::{
    connect_model::{Config, Surroundings},
    manifests::TENANT_NAMESPACE,
    objects::{KINDS, Key, key},
    world::{ClusterState, Ms, World},
};
use crate::{
    acl::{Acl, AclScope, AclSet},
    host::TopicFacts,
    json,
    kubernetes::Kind,
    placeholders,
    rest::RestError,
    workers::{access::user_acls, download_check},
};
use jiff::Timestamp;
use ottla_api::{
    conditions::Outcome,
    connect::{
        names::{self, CONNECT},
        properties::{SINK_GROUP, apache_sink_group},
    },
    reasons::connect::NOT_PERMITTED,
    user::{Operation, PatternType, ResourceType},
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use x509_parser::pem::parse_x509_pem;

/// The times from a container's start until its port opens, and until its API exists.
const PORT_DELAY: Ms = 5000;
const API_DELAY: Ms = 8000;
const STOP_DELAY: Ms = 3000;
/// The group notices a killed worker after this time.
const SESSION_TIMEOUT: Ms = 10_000;

/// The JVM in a pod.
pub struct WorkerProcess {
    pub pod: Key,
    pub group: String,
    /// The [`super::world::Kafka::epoch`] in which it has started.
    pub epoch: u32,
    pub is_hanging: bool,
    /// Whether a plugin blocks its main thread. It still answers reads.
    pub is_stalled: bool,
    pub stopping_since: Option<Ms>,
    started_at: Ms,
    started_second: i64,
    /// The files of its Secrets at its start, by directory and name.
    files: BTreeMap<(String, String), String>,
}

impl WorkerProcess {
    pub fn is_port_open(&self, now: Ms) -> bool {
        now >= self.started_at + PORT_DELAY && self.stopping_since.is_none()
    }

    pub fn has_api(&self, now: Ms) -> bool {
        now >= self.started_at + API_DELAY
    }

    /// Like Kafka Connect, it leaves an unknown placeholder as text.
    pub fn resolve(&self, value: &str) -> String {
        let file = placeholders::find(value)
            .next()
            .and_then(|it| self.files.get(&(it.path.to_owned(), it.key.to_owned())));
        file.map_or(value, String::as_str).to_owned()
    }

    /// Checks that its certificate is valid, and that both sides have the same CA key.
    pub fn check_certificates(&self, client_ca: &[u8], now: Timestamp) -> Result<(), RestError> {
        let read = |pem: &[u8]| {
            let (_, pem) = parse_x509_pem(pem).ok()?;
            let certificate = pem.parse_x509().ok()?;
            Some((certificate.public_key().raw.to_vec(), certificate.validity().not_after.timestamp()))
        };
        let own = |file: &str| self.files[&("/mnt/ottla/tls".to_owned(), file.to_owned())].as_bytes();

        let has_same_ca = own("ca.crt") == client_ca
            || read(own("ca.crt")).map(|it| it.0) == read(client_ca).map(|it| it.0);
        // Parsing is slow in an unoptimized build, and time only passes this fast in a jump.
        let may_be_expired = now.as_second() - self.started_second > 86_400;
        if has_same_ca && (!may_be_expired || read(own("tls.crt")).unwrap().1 > now.as_second()) {
            Ok(())
        } else {
            Err(RestError::Connection("invalid peer certificate".to_owned()))
        }
    }
}

/// Whether Kafka's authorizer allows `access` because of `rule`.
fn covers(rule: &Acl, access: &Acl) -> bool {
    let is_match = match rule.scope.pattern_type {
        PatternType::Prefix => access.scope.name.starts_with(&rule.scope.name),
        _ => access.scope.name == rule.scope.name,
    };
    is_match
        && rule.scope.resource_type == access.scope.resource_type
        && [access.operation, Operation::All].contains(&rule.operation)
}

/// The ACLs that a task with this config uses.
pub fn used_acls(name: &str, config: &Config) -> AclSet {
    let Some(topic) = config.get("topics") else {
        return AclScope::literal(ResourceType::Topic, &config["topic"]).allow(&[Operation::Write]);
    };
    let group = config.get(SINK_GROUP).cloned().unwrap_or_else(|| apache_sink_group(name));
    let scopes =
        [AclScope::literal(ResourceType::Topic, topic), AclScope::literal(ResourceType::Group, &group)];
    scopes.into_iter().flat_map(|scope| scope.allow(&[Operation::Read])).collect()
}

impl World {
    pub fn tick(&mut self) {
        self.kube.store.now = self.time();
        if self.now.is_multiple_of(1000) {
            self.collect_garbage();
            self.run_stateful_sets();
            self.run_pods();
            // A request can be forwarded to another worker, but does not outlive all of them.
            if self.workers.is_empty() {
                self.late_writes.clear();
            }
            if self.kafka.state == ClusterState::Running {
                self.run_users();
                self.run_topics();
                self.run_connect_clusters();
            }
            self.check_continuously();
        }
        if self.now >= self.faults.watches_lag_until {
            self.watch_cache.send_events(&self.kube.store, self.now);
        }
    }

    /// Whether the worker is in its group, and so passes its health check.
    pub fn is_member(&self, process: &WorkerProcess) -> bool {
        self.kafka.state == ClusterState::Running
            && process.has_api(self.now)
            && process.stopping_since.is_none()
            && !process.is_hanging
            && !process.is_stalled
            && process.epoch == self.kafka.epoch
            && self.kafka.data.users.contains_key(&process.group)
    }

    /// Kills the JVM. The kubelet restarts its container.
    pub fn kill_worker(&mut self, host: &str) {
        self.workers.remove(host);
        self.checks.killed_at.insert(host.to_owned(), self.now);
    }

    pub fn has_acls(&self, group: &str, acls: &AclSet) -> bool {
        let Some(granted) = self.kafka.data.users.get(group) else { return false };
        acls.iter().all(|acl| granted.iter().any(|rule| covers(rule, acl)))
    }

    fn collect_garbage(&mut self) {
        let objects = Vec::from_iter(KINDS.into_iter().flat_map(|kind| self.kube.list(kind)));
        let uids = BTreeSet::from_iter(objects.iter().map(|(_, object)| json::uid(object)));
        for (key, object) in &objects {
            let owners = json::items(object, "/metadata/ownerReferences");
            if !owners.is_empty() && owners.iter().all(|owner| !uids.contains(json::text(owner, "/uid"))) {
                self.kube.delete(key);
            }
        }
    }

    fn run_stateful_sets(&mut self) {
        for (set_key, set) in self.kube.list(Kind::StatefulSet) {
            let template = &set["spec"]["template"];
            if set["status"]["observedGeneration"] != set["metadata"]["generation"] {
                let status = json!({"observedGeneration": json::generation(&set), "updateRevision": json::digest(template)});
                self.kube.update(&set_key, |set| set["status"] = status);
                continue;
            }

            for ordinal in 0..5 {
                let pod_key = key(Kind::Pod, &set_key.1, &format!("{}-{ordinal}", set_key.2));
                if ordinal >= set["spec"]["replicas"].as_u64().unwrap() {
                    self.kube.delete(&pod_key);
                } else if self.kube.get(&pod_key).is_none() {
                    let mut pod = template.clone();
                    pod["metadata"]["labels"]["controller-revision-hash"] =
                        set["status"]["updateRevision"].clone();
                    pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": set_key.2, "uid": json::uid(&set)}]);
                    self.kube.apply(&pod_key, &pod);
                }
            }
        }
    }

    fn run_pods(&mut self) {
        for (pod_key, pod) in self.kube.list(Kind::Pod) {
            let host = names::pod_host(&pod_key.2, json::label(&pod, CONNECT).unwrap(), &pod_key.1);
            if json::is_terminating(&pod) {
                self.stop_pod(&pod_key, &host, self.stop_delay(&pod));
                continue;
            }

            if pod["spec"]["nodeName"].is_null() {
                self.kube.update(&pod_key, |pod| pod["spec"]["nodeName"] = json!("machine"));
            }
            if !self.run_downloads(&pod_key, &pod) || download_check::is_check(&pod) {
                continue;
            }

            let is_broken = pod["spec"]["containers"][0]["image"] == "missing";
            let is_backing_off = self.checks.killed_at.get(&host).is_some_and(|at| self.now < at + 2000);
            if !is_broken && !is_backing_off && !self.workers.contains_key(&host) {
                self.workers.extend(self.start_worker(&pod_key, &pod).map(|process| (host.clone(), process)));
            }

            let is_ready = self.workers.get(&host).is_some_and(|process| process.is_port_open(self.now));
            let ready = if is_ready { "True" } else { "False" };
            if pod["status"]["conditions"][0]["status"] != ready {
                let state = is_broken.then(|| json!({"waiting": {"reason": "ImagePullBackOff"}}));
                let status = json!({
                    "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": self.time().to_string()}],
                    "initContainerStatuses": pod["status"]["initContainerStatuses"],
                    "containerStatuses": [{"name": "connect", "image": "missing", "state": state}],
                });
                self.kube.update(&pod_key, |pod| pod["status"] = status);
            }
        }
    }

    /// Whether the pod has its plugins. The server has the files that the Secret `server` lists, and the
    /// proxy `http://broken` reaches none.
    fn run_downloads(&mut self, pod_key: &Key, pod: &Value) -> bool {
        let container = &pod["spec"]["initContainers"][0];
        let exit_code = &pod["status"]["initContainerStatuses"][0]["state"]["terminated"]["exitCode"];
        if container["args"][0] != "download-plugins" || *exit_code == 0 {
            return true;
        }

        let server = self.kube.get(&key(Kind::Secret, &pod_key.1, "server")).unwrap_or_default();
        let has_route = container["env"][0]["value"] != "http://broken";
        let plugins =
            json::items(container, "/args").iter().filter_map(|it| it.as_str()?.parse::<Value>().ok());
        let mut files = plugins.flat_map(|plugin| json::items(&plugin, "/files").to_vec());
        let failed =
            files.find(|file| !has_route || server["data"][json::text(file, "/url")] != file["checksum"]);

        let status = match failed {
            None => json!({"name": container["name"], "state": {"terminated": {"exitCode": 0}}}),
            Some(file) => json!({
                "name": container["name"],
                "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                "lastState": {"terminated": {"exitCode": 1, "message": format!("starting\nfailed: {file}\n")}},
            }),
        };
        self.kube.update(pod_key, |pod| pod["status"] = json!({"initContainerStatuses": [status]}));
        false
    }

    /// Without Kafka, a worker retries its last commits until the kubelet kills it.
    fn stop_delay(&self, pod: &Value) -> Ms {
        if self.kafka.state == ClusterState::Running {
            return STOP_DELAY;
        }

        1000 * pod["metadata"]["deletionGracePeriodSeconds"].as_u64().unwrap()
    }

    fn stop_pod(&mut self, pod: &Key, host: &str, delay: Ms) {
        if let Some(process) = self.workers.get_mut(host)
            && self.now < *process.stopping_since.get_or_insert(self.now) + delay
        {
            return;
        }

        if let Some(process) = self.workers.remove(host)
            && let Some(model) = self.kafka.data.connects.get_mut(&process.group)
        {
            model.release(&format!("{host}:8443"));
        }
        self.kube.remove(pod);
    }

    /// `None` while one of its Secrets is missing.
    fn start_worker(&self, pod_key: &Key, pod: &Value) -> Option<WorkerProcess> {
        let mounts = json::items(pod, "/spec/containers/0/volumeMounts");
        let mut files = BTreeMap::new();
        for volume in json::items(pod, "/spec/volumes").iter().filter(|volume| volume["secret"].is_object()) {
            let secret =
                self.kube.get(&key(Kind::Secret, &pod_key.1, json::text(volume, "/secret/secretName")))?;
            let path = json::text(
                mounts.iter().find(|mount| mount["name"] == volume["name"]).unwrap(),
                "/mountPath",
            );
            for name in secret["data"].as_object().unwrap().keys() {
                files.insert(
                    (path.to_owned(), name.clone()),
                    json::secret_text(&secret, name).unwrap_or_default(),
                );
            }
        }

        let properties = json::annotation(pod, "ottla.dev/worker.properties").unwrap();
        Some(WorkerProcess {
            pod: pod_key.clone(),
            group: properties.lines().find_map(|line| line.strip_prefix("group.id=")).unwrap().to_owned(),
            epoch: self.kafka.epoch,
            is_hanging: false,
            is_stalled: false,
            stopping_since: None,
            started_at: self.now,
            started_second: self.time().as_second(),
            files,
        })
    }

    /// A user's Secret stands for the finalizer: the user is removed from Kafka when only the Secret is left.
    fn run_users(&mut self) {
        for (secret_key, secret) in self.kube.list(Kind::Secret) {
            if let Some(name) = json::annotation(&secret, "simulation/user-name")
                && self.kube.get(&key(Kind::User, &secret_key.1, &secret_key.2)).is_none()
            {
                self.kafka.data.users.remove(name);
                self.kube.remove(&secret_key);
            }
        }

        for (user_key, user) in self.kube.list(Kind::User) {
            let is_revoked = user_key.1 == TENANT_NAMESPACE && self.kafka.is_grant_revoked;
            let stamp = json!([json::generation(&user), is_revoked, self.kafka.epoch]);
            if user["status"]["simulated"] != stamp && self.rng.one_in(2) {
                let outcome = self.apply_user(&user_key, &user, is_revoked);
                let conditions = outcome.conditions(&[], json::generation(&user), self.time());
                self.kube.update(&user_key, |user| {
                    user["status"] = json!({"conditions": conditions, "simulated": stamp});
                });
            }
        }
    }

    fn apply_user(&mut self, user_key: &Key, user: &Value, is_revoked: bool) -> Outcome {
        let name = json::text(user, "/spec/userName");
        if is_revoked {
            self.kafka.data.users.remove(name);
            return Outcome::degraded(NOT_PERMITTED, "no KafkaTenant grants that", false);
        }

        let mut annotations = user["spec"]["template"]["secret"]["metadata"]["annotations"].clone();
        annotations["simulation/user-name"] = json!(name);
        let settings =
            "bootstrap.servers=demo:9093\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n";
        let secret = json!({
            "metadata": {"labels": {"ottla.dev/user-of": "demo"}, "annotations": annotations},
            "data": {
                "client.properties": json::secret_value(settings),
                "cluster-ca.crt": json::secret_value("the CA"),
                "password": json::secret_value("hunter-kafka"),
            },
        });
        self.kube.apply(&key(Kind::Secret, &user_key.1, &user_key.2), &secret);
        self.kafka.data.users.insert(name.to_owned(), user_acls(user));
        Outcome::ready("")
    }

    fn run_topics(&mut self) {
        for (_, topic) in self.kube.list(Kind::Topic) {
            self.kafka.data.topics.entry(json::text(&topic, "/spec/topicName").to_owned()).or_insert_with(
                || TopicFacts {
                    id: self.now.to_string(),
                    partitions: json::parse(&topic, "/spec/partitions").unwrap(),
                    is_compacted: topic["spec"]["config"]["cleanup.policy"] == "compact",
                    is_restored: false,
                },
            );
        }
    }

    fn run_connect_clusters(&mut self) {
        let now = self.now;
        for write in Vec::from_iter(self.late_writes.extract_if(.., |write| write.due <= now)) {
            if self.workers.get(&write.worker).is_some_and(|process| self.is_member(process)) {
                self.log(format_args!("late: {} {}", write.request.method, write.request.path));
                self.execute(&write.worker, &write.request);
            }
        }

        let mut models = std::mem::take(&mut self.kafka.data.connects);
        for (group, model) in &mut models {
            let is_stale = now < self.faults.stale_until;
            model.stale_copy =
                is_stale.then(|| model.stale_copy.take().unwrap_or_else(|| model.connectors.clone()));
            model.step(now, &Group { world: self, group });
        }
        self.kafka.data.connects = models;
    }
}

/// The workers of one Connect cluster.
struct Group<'a> {
    world: &'a World,
    group: &'a str,
}

impl Group<'_> {
    fn process(&self, worker: &str) -> Option<&WorkerProcess> {
        self.world.workers.get(worker.trim_end_matches(":8443"))
    }
}

impl Surroundings for Group<'_> {
    fn members(&self) -> Vec<String> {
        let all = self.world.workers.iter();
        let members = all.filter(|(_, process)| process.group == self.group && self.world.is_member(process));
        members.map(|(host, _)| format!("{host}:8443")).collect()
    }

    fn has_left(&self, worker: &str) -> bool {
        match self.world.checks.killed_at.get(worker.trim_end_matches(":8443")) {
            Some(at) if self.world.now <= at + SESSION_TIMEOUT => {
                self.world.now + 1000 > at + SESSION_TIMEOUT
            }
            _ => self.process(worker).is_none_or(|process| !process.has_api(self.world.now)),
        }
    }

    fn resolve(&self, worker: &str, value: &str) -> String {
        self.process(worker).map_or_else(|| value.to_owned(), |process| process.resolve(value))
    }

    fn task_error(&self, worker: &str, name: &str, config: &Config) -> Option<String> {
        if !self.world.has_acls(self.group, &used_acls(name, config)) {
            return Some(
                "org.apache.kafka.common.errors.TopicAuthorizationException: Not authorized".to_owned(),
            );
        }
        let password = self.resolve(worker, config.get("password")?);
        (password != self.world.database_password)
            .then(|| format!("java.sql.SQLException: wrong password {password}"))
    }
}
