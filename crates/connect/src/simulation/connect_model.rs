//! A Kafka Connect cluster behind its REST API, with the plugins of `TestConnectors.java`.
//!
//! A connector's property `marker` names a condition of the outside world. While that is in `markers`, the
//! property `failure` makes its `validation`, its `connector` or its `task` fail, or makes its validation
//! `hang` or throw an `exception`. With `idle`, it creates no tasks.

use super::world::Ms;
use crate::rest::RestRequest;
use ottla_api::connect::{TargetState, names::connector_path};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const SOURCE: &str = "TestConnectors$TestSourceConnector";
pub const SINK: &str = "TestConnectors$TestSinkConnector";
/// A worker applies a change this long after it was written to the config topic.
const APPLY_DELAY: Ms = 1000;

pub type Config = BTreeMap<String, String>;

/// A connector or a task, as the status topic has it.
#[derive(Clone, Debug, PartialEq)]
pub struct Instance {
    pub state: &'static str,
    pub worker: String,
    trace: Option<String>,
}

impl Instance {
    pub fn is_unauthorized(&self) -> bool {
        self.state == "FAILED"
            && self.trace.as_ref().is_some_and(|trace| trace.contains("AuthorizationException"))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Connector {
    pub config: Config,
    pub target: TargetState,
    /// `None` until a worker has started it.
    pub instance: Option<Instance>,
    pub tasks: Vec<Instance>,
    /// The config that the tasks run with, which follows `config` after a delay.
    pub started_config: Config,
    /// How often a config was written, each of which restarts it.
    pub config_writes: u32,
    /// Whether the report of its previous worker has overwritten that of the current one.
    pub is_reported_unassigned: bool,
    /// Whether a task with `errors.tolerance=all` has skipped records that it was not allowed to write.
    pub has_dropped_records: bool,
    /// Whether a task did that in the last step.
    pub is_dropping_records: bool,
    /// The topics that its tasks have read or written since the last reset.
    pub active_topics: BTreeSet<String>,
    /// When the workers next act on it.
    pub due: Ms,
    needs_restart: bool,
}

/// What the connectors depend on.
pub trait Surroundings {
    /// The IDs of the workers that can start a task.
    fn members(&self) -> Vec<String>;
    /// Whether the group has noticed that this worker is gone. The tasks of a killed worker keep their state
    /// until then.
    fn has_left(&self, worker: &str) -> bool;
    /// The value of a property, with placeholders resolved by this worker.
    fn resolve(&self, worker: &str, value: &str) -> String;
    /// Why a task with this config cannot work, other than its marker.
    fn task_error(&self, worker: &str, name: &str, config: &Config) -> Option<String>;
}

/// The status and the body of a response. `None` if the request hangs.
pub type Reply = Option<(u16, Value)>;

#[derive(Clone, Default)]
pub struct ConnectModel {
    pub connectors: BTreeMap<String, Connector>,
    /// What reads return while the workers' copies lag.
    pub stale_copy: Option<BTreeMap<String, Connector>>,
    pub markers: BTreeSet<String>,
    /// The keys of the config topic's target states that belong to no connector.
    pub unused_keys: BTreeSet<String>,
    /// The lines of each stack trace.
    pub trace_lines: usize,
}

fn error(code: u16, message: String) -> Reply {
    Some((code, json!({"error_code": code, "message": message})))
}

impl ConnectModel {
    /// The connector that a request is about.
    pub fn subject(request: &RestRequest) -> Option<String> {
        let in_body = request.body.as_ref().and_then(|body| body["name"].as_str()).map(str::to_owned);
        let encoded =
            request.path.split(['/', '?']).nth(2).filter(|_| request.path.starts_with("/connectors/"));
        in_body.or_else(|| Some(form_urlencoded::parse(encoded?.as_bytes()).next()?.0.into_owned()))
    }

    /// Handles a request at a healthy worker. `resolve` replaces its placeholders.
    pub fn handle(&mut self, request: &RestRequest, now: Ms, resolve: &dyn Fn(&str) -> String) -> Reply {
        let name = Self::subject(request).unwrap_or_default();
        let body = request.body.clone().unwrap_or_default();
        let path =
            request.path.replacen(&connector_path(&name), "/connectors/NAME", usize::from(!name.is_empty()));

        match (request.method, path.as_str()) {
            ("GET", path) => self.read(path, &name),
            ("POST", "/connectors") => self.create(&name, &body, now, resolve),
            ("PUT", "/connectors/NAME/config") => self.set_config(&name, &body, now, resolve),
            ("PUT", path) if path.ends_with("/config/validate") => self.validate(&body, resolve),
            ("PUT", "/connectors/NAME/topics/reset") => self.reset_topics(&name),
            (method, path) => self.change(method, path, &name, now),
        }
    }

    /// The keys of the config topic's records.
    pub fn keys(&self) -> Vec<String> {
        let connectors = self.connectors.keys().map(|name| format!("connector-{name}"));
        connectors.chain(self.unused_keys.iter().cloned()).collect()
    }

    /// Applies a record that the operator appends to the config topic. Returns the connector that it changes.
    pub fn append<'a>(&mut self, key: &'a str, value: Option<&str>) -> Option<&'a str> {
        let (kind, name) = ["target-state-", "commit-"]
            .into_iter()
            .find_map(|kind| Some((kind, key.strip_prefix(kind)?)))
            .unwrap_or_else(|| panic!("the key {key} is not modeled"));
        let value = value.map(|value| serde_json::from_str::<Value>(value).unwrap());

        let Some(connector) = self.connectors.get_mut(name) else {
            match value {
                Some(_) => self.unused_keys.insert(key.to_owned()),
                None => self.unused_keys.remove(key),
            };
            return None;
        };
        match (kind, value.unwrap()) {
            ("commit-", value) if value["tasks"] == 0 => connector.tasks.clear(),
            ("target-state-", value) if value["state.v2"] == "STOPPED" => {
                connector.target = TargetState::Stopped;
            }
            (_, value) => panic!("{key} with {value} is not modeled"),
        }
        Some(name)
    }

    /// Starts, stops and moves connectors and tasks.
    pub fn step(&mut self, now: Ms, surroundings: &dyn Surroundings) {
        let members = surroundings.members();
        if members.is_empty() {
            return;
        }

        for (index, (name, connector)) in self.connectors.iter_mut().enumerate() {
            if now >= connector.due {
                let runner = Runner { name, markers: &self.markers, surroundings, members: &members, index };
                runner.step(connector);
            }
        }
    }

    /// A worker that stops gracefully marks what it ran as unassigned.
    pub fn release(&mut self, worker: &str) {
        for connector in self.connectors.values_mut() {
            for instance in
                connector.instance.iter_mut().chain(&mut connector.tasks).filter(|it| it.worker == worker)
            {
                instance.state = "UNASSIGNED";
            }
        }
    }

    fn read(&self, path: &str, name: &str) -> Reply {
        let connectors = self.stale_copy.as_ref().unwrap_or(&self.connectors);
        let info = |name: &str, connector: &Connector| json!({"name": name, "config": connector.config});

        let body = match (path, connectors.get(name)) {
            ("/health", _) => json!({"status": "healthy"}),
            ("/connector-plugins", _) => {
                json!([{"class": SINK, "type": "sink"}, {"class": SOURCE, "type": "source"}])
            }
            ("/connectors", _) => json!(Vec::from_iter(connectors.keys())),
            ("/connectors?expand=status&expand=info", _) => {
                let expanded = connectors.iter().filter_map(|(name, connector)| {
                    Some((
                        name.clone(),
                        json!({"info": info(name, connector), "status": self.status(connector)?}),
                    ))
                });
                Value::Object(expanded.collect())
            }
            ("/connectors/NAME", Some(connector)) => info(name, connector),
            ("/connectors/NAME", None) => return error(404, format!("Connector {name} not found")),
            ("/connectors/NAME/status", connector) => match connector.and_then(|it| self.status(it)) {
                Some(status) => status,
                None => return error(404, format!("No status found for connector {name}")),
            },
            ("/connectors/NAME/topics", connector) => {
                json!({name: {"topics": connector.map(|it| it.active_topics.clone()).unwrap_or_default()}})
            }
            _ => panic!("GET {path} is not modeled"),
        };
        Some((200, body))
    }

    fn status(&self, connector: &Connector) -> Option<Value> {
        let frames = "\n\tat org.apache.kafka.connect.runtime.WorkerTask.run(WorkerTask.java:1)"
            .repeat(self.trace_lines + 1);
        let render = |id: Option<usize>, instance: &Instance| {
            let trace = instance.trace.as_ref().filter(|_| instance.state == "FAILED");
            let trace = trace.map(|cause| format!("org.apache.kafka.connect.errors.ConnectException: failed{frames}\nCaused by: {cause}{frames}"));
            crate::json::without_unset(
                json!({"id": id, "state": instance.state, "worker_id": instance.worker, "trace": trace}),
            )
        };

        let tasks =
            Vec::from_iter(connector.tasks.iter().enumerate().map(|(id, task)| render(Some(id), task)));
        let mut instance = connector.instance.clone()?;
        if connector.is_reported_unassigned {
            instance.state = "UNASSIGNED";
        }
        let type_ = if connector.config["connector.class"] == SINK { "sink" } else { "source" };
        Some(json!({"type": type_, "connector": render(None, &instance), "tasks": tasks}))
    }

    fn reset_topics(&mut self, name: &str) -> Reply {
        if let Some(connector) = self.connectors.get_mut(name) {
            connector.active_topics.clear();
        }
        Some((202, Value::Null))
    }

    fn validate(&self, config: &Value, resolve: &dyn Fn(&str) -> String) -> Reply {
        let config: Config = serde_json::from_value(config.clone()).unwrap();
        let is_invalid = failure(&config, &self.markers) == Some("validation");
        let errors = Vec::from_iter(is_invalid.then(|| login_error(&config, resolve)));
        let configs =
            json!([{"value": {"name": "name", "errors": []}}, {"value": {"name": "host", "errors": errors}}]);
        Some((200, json!({"configs": configs})))
    }

    fn create(&mut self, name: &str, body: &Value, now: Ms, resolve: &dyn Fn(&str) -> String) -> Reply {
        if self.connectors.contains_key(name) {
            return error(409, format!("Connector {name} already exists"));
        }

        let reply = self.set_config(name, &body["config"], now, resolve);
        if let Some(connector) = self.connectors.get_mut(name) {
            connector.target =
                serde_json::from_value(json!(body["initial_state"].as_str().unwrap().to_lowercase()))
                    .unwrap();
        }
        reply
    }

    fn set_config(&mut self, name: &str, config: &Value, now: Ms, resolve: &dyn Fn(&str) -> String) -> Reply {
        let mut config: Config = serde_json::from_value(config.clone()).unwrap();
        config.insert("name".to_owned(), name.to_owned());
        let class = &config["connector.class"];
        if ![SOURCE, SINK].contains(&class.as_str()) {
            return error(
                400,
                format!("Failed to find any class that implements Connector and which name matches {class}"),
            );
        }
        match failure(&config, &self.markers) {
            Some("hang") => return None,
            Some("exception") => return error(500, login_error(&config, resolve)),
            Some("validation") => {
                let problem = login_error(&config, resolve);
                let advice = "You can also find the above list of errors at the endpoint `/connector-plugins/{connectorType}/config/validate`";
                return error(
                    400,
                    format!(
                        "Connector configuration is invalid and contains the following 1 error(s):\n{problem}\n{advice}"
                    ),
                );
            }
            _ => {}
        }

        let code = if self.connectors.contains_key(name) { 200 } else { 201 };
        let connector = self.connectors.entry(name.to_owned()).or_insert_with(|| Connector {
            config: Config::new(),
            target: TargetState::Running,
            instance: None,
            tasks: Vec::new(),
            started_config: Config::new(),
            config_writes: 0,
            is_reported_unassigned: false,
            has_dropped_records: false,
            is_dropping_records: false,
            active_topics: BTreeSet::new(),
            needs_restart: false,
            due: 0,
        });
        connector.config = config;
        connector.config_writes += 1;
        connector.needs_restart = true;
        connector.due = now + APPLY_DELAY;
        Some((code, json!({"name": name})))
    }

    fn change(&mut self, method: &str, path: &str, name: &str, now: Ms) -> Reply {
        let Some(connector) = self.connectors.get_mut(name) else {
            return match method {
                "DELETE" => error(404, format!("Connector {name} not found")),
                _ => error(404, format!("Unknown connector {name}")),
            };
        };

        connector.due = now + APPLY_DELAY;
        let (code, target) = match (method, path) {
            ("PUT", "/connectors/NAME/pause") => (202, TargetState::Paused),
            ("PUT", "/connectors/NAME/resume") => (202, TargetState::Running),
            ("PUT", "/connectors/NAME/stop") => (204, TargetState::Stopped),
            ("POST", "/connectors/NAME/restart?includeTasks=true&onlyFailed=true") => {
                let all = connector.instance.iter_mut().chain(&mut connector.tasks);
                all.filter(|it| it.state == "FAILED").for_each(|it| it.state = "RESTARTING");
                (202, connector.target)
            }
            ("POST", "/connectors/NAME/restart") => {
                connector.needs_restart = true;
                (204, connector.target)
            }
            ("DELETE", "/connectors/NAME") => {
                self.connectors.remove(name);
                return Some((204, Value::Null));
            }
            _ => panic!("{method} {path} is not modeled"),
        };
        connector.target = target;
        Some((code, Value::Null))
    }
}

fn failure<'a>(config: &'a Config, markers: &BTreeSet<String>) -> Option<&'a str> {
    config
        .get("failure")
        .filter(|_| config.get("marker").is_some_and(|marker| markers.contains(marker)))
        .map(String::as_str)
}

/// Like many plugins, it quotes a resolved property.
fn login_error(config: &Config, resolve: &dyn Fn(&str) -> String) -> String {
    format!("login failed with password {}", resolve(config.get("password").map_or("", String::as_str)))
}

/// Moves one connector toward its config and target state.
struct Runner<'a> {
    name: &'a str,
    markers: &'a BTreeSet<String>,
    surroundings: &'a dyn Surroundings,
    members: &'a [String],
    /// Spreads the connectors over the workers.
    index: usize,
}

impl Runner<'_> {
    fn step(&self, connector: &mut Connector) {
        let is_reconfigured = std::mem::take(&mut connector.needs_restart);
        let Connector { config, target, .. } = connector.clone();
        let current =
            connector.instance.take().filter(|instance| !is_reconfigured && !self.must_start(instance));
        // A failed connector can be stopped, but not paused or resumed.
        let current = current.filter(|instance| instance.state != "FAILED" || target != TargetState::Stopped);
        let was_running = current.as_ref().is_some_and(|instance| instance.state == "RUNNING");
        let previous_state = current.as_ref().map(|instance| instance.state);

        let mut instance = current.unwrap_or_else(|| self.assign(0));
        if instance.state != "FAILED" {
            instance.state = state_for(target);
        }
        connector.is_reported_unassigned &= previous_state == Some(instance.state);

        let failure = failure(&config, self.markers);
        if instance.state == "RUNNING" && !was_running && failure == Some("connector") {
            self.fail(&mut instance, &config);
        }
        // Only a running connector generates the configs of its tasks.
        if instance.state == "RUNNING" && (connector.started_config != config || connector.tasks.is_empty()) {
            let count = if failure == Some("idle") { 0 } else { config["tasks.max"].parse().unwrap() };
            connector.tasks = vec![self.assign(0); count];
            connector.started_config = config;
        }
        connector.instance = Some(instance);

        if target == TargetState::Stopped {
            connector.tasks.clear();
        }
        connector.is_dropping_records = false;
        for (id, task) in connector.tasks.iter_mut().enumerate() {
            self.step_task(task, id, &connector.started_config, target);

            let config = &connector.started_config;
            if task.state == "RUNNING" {
                connector.active_topics.extend(config.get("topic").or(config.get("topics")).cloned());
            }

            let is_tolerant = config.get("errors.tolerance").is_some_and(|tolerance| tolerance == "all");
            if task.is_unauthorized() && is_tolerant && config["connector.class"] == SOURCE {
                task.state = "RUNNING";
                connector.has_dropped_records = true;
                connector.is_dropping_records = true;
            }
        }
    }

    fn step_task(&self, task: &mut Instance, id: usize, config: &Config, target: TargetState) {
        if self.must_start(task) {
            *task = self.assign(id + 1);
        }
        if task.state == "FAILED" || !self.members.contains(&task.worker) {
            return;
        }

        task.state = state_for(target);
        if target == TargetState::Running {
            if failure(config, self.markers) == Some("task") {
                self.fail(task, config);
            } else if let Some(cause) = self.surroundings.task_error(&task.worker, self.name, config) {
                *task = Instance { state: "FAILED", trace: Some(cause), ..task.clone() };
            }
        }
    }

    fn must_start(&self, instance: &Instance) -> bool {
        ["UNASSIGNED", "RESTARTING"].contains(&instance.state) || self.surroundings.has_left(&instance.worker)
    }

    fn assign(&self, offset: usize) -> Instance {
        let worker = self.members[(self.index + offset) % self.members.len()].clone();
        Instance { state: "UNASSIGNED", worker, trace: None }
    }

    fn fail(&self, instance: &mut Instance, config: &Config) {
        let problem = login_error(config, &|value| self.surroundings.resolve(&instance.worker, value));
        instance.state = "FAILED";
        instance.trace = Some(format!("java.sql.SQLException: {problem}"));
    }
}

pub fn state_for(target: TargetState) -> &'static str {
    match target {
        TargetState::Running => "RUNNING",
        TargetState::Paused => "PAUSED",
        TargetState::Stopped => "STOPPED",
    }
}
