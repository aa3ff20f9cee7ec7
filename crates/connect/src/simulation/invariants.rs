//! Checks the invariants that the header of [`super`] lists. They use the models' state, and none of the
//! operator's records.

use super::{
    connect_model::{Config, ConnectModel, Connector, state_for},
    manifests::{CONNECT, TENANT_NAMESPACE},
    objects::{Key, key, namespace},
    platform::used_acls,
    world::{ClusterState, Ms, SimulatedGrant, World},
};
use crate::{
    host::{AclVerdict, TenantGrant},
    json,
    kubernetes::Kind,
    rest::RestRequest,
    workers::access::user_acls,
};
use ottla_api::{KafkaConnector, connect::TargetState};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// All passwords start with this.
pub const PASSWORD_START: &str = "hunter";
/// How long a status may be wrong.
const STATUS_DELAY: Ms = 60_000;

#[derive(Default)]
pub struct CheckState {
    pub violation: Option<String>,
    /// When each worker was last killed, by DNS name.
    pub killed_at: BTreeMap<String, Ms>,
    /// Until then, the operator is down or has outdated information.
    pub hindered_until: Ms,
    /// Until then, ACLs can be missing without a mistake by the operator.
    pub access_disturbed_until: Ms,
    /// Until then, workers can be down without the operator's knowledge.
    pub workers_disturbed_until: Ms,
    /// The names that a `KafkaConnector` has had.
    pub named_connectors: BTreeSet<String>,
    /// The connectors that must not run, because their resource was deleted and their workers have stopped.
    pub retired_connectors: BTreeSet<String>,
    /// Since when each `KafkaConnector` wrongly claims to be ready.
    wrong_since: BTreeMap<Key, Ms>,
}

pub fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    json::items(object, "/status/conditions").iter().find(|it| it["type"] == type_).unwrap_or(&Value::Null)
}

/// Whether `kubectl wait` would return.
pub fn is_ready(object: &Value) -> bool {
    let ready = condition(object, "Ready");
    ready["status"] == "True" && ready["observedGeneration"] == object["metadata"]["generation"]
}

impl World {
    fn violate(&mut self, message: String) {
        self.log(format_args!("violation of invariant {message}"));
        self.checks.violation.get_or_insert(message);
    }

    pub fn check_no_password(&mut self, text: &str) {
        if text.contains(PASSWORD_START) {
            self.violate(format!("2: {text}"));
        }
    }

    pub fn check_kubernetes_write(&mut self, key: &Key, is_deletion: bool, body: &Value) {
        if body["status"].is_object() {
            self.check_no_password(&body["status"].to_string());
        }
        if key.0 == Kind::Pod && is_deletion {
            self.check_restart(key);
        }

        let grant = SimulatedGrant(self.kafka.shared_topics.clone());
        if key.0 == Kind::User
            && key.1 == TENANT_NAMESPACE
            && self.now > self.checks.access_disturbed_until
            && let Some(acl) =
                user_acls(body).iter().find(|acl| grant.check("", &acl.rule()) != AclVerdict::Permitted)
        {
            self.violate(format!("4: the tenant's user asks for {acl}"));
        }
    }

    pub fn check_named(&mut self, name: &str) {
        if !self.checks.named_connectors.contains(name) {
            self.violate(format!("1: connector {name} has no resource, and was changed"));
        }
    }

    pub fn check_rest_write(&mut self, worker: &str, request: &RestRequest) {
        let name = ConnectModel::subject(request).unwrap();
        let process = &self.workers[worker];
        let group = process.group.clone();
        let resources = self.connector_resources(&process.pod.1, &name);

        self.check_named(&name);
        if request.method == "DELETE"
            && !resources.is_empty()
            && !resources.iter().any(|it| json::is_terminating(it))
        {
            self.violate(format!("1: connector {name} was deleted, but its resource was not"));
        }

        let config = request.body.as_ref().map(|body| body.get("config").unwrap_or(body));
        if let Some(config) = config.map(|config| serde_json::from_value::<Config>(config.clone()).unwrap())
            && !self.has_acls(&group, &used_acls(&name, &config))
            && self.now > self.checks.access_disturbed_until
        {
            self.violate(format!("4: connector {name} was sent before its ACLs existed"));
        }
    }

    pub fn check_continuously(&mut self) {
        self.update_retired_connectors();
        if self.kafka.state != ClusterState::Running {
            self.checks.wrong_since.clear();
            return;
        }

        if let Some((host, _)) = self.workers.iter().find(|(_, process)| process.epoch != self.kafka.epoch) {
            self.violate(format!("6: {host} has outlived a restore"));
        }
        if self.kafka.resumed_epoch != self.kafka.epoch && !self.workers.is_empty() {
            self.violate(
                "6: a worker starts on the restored cluster before the user has resumed it".to_owned(),
            );
        }
        self.check_retired_connectors();
        if self.now > self.checks.access_disturbed_until {
            self.check_running_tasks_have_acls();
        }
        if self.now.is_multiple_of(5000) {
            self.check_ready_is_true();
        }
    }

    /// The connector of a resource.
    pub fn connector(&self, resource: &Value) -> Option<&Connector> {
        let connect =
            self.kube.get(&key(Kind::Connect, namespace(resource), json::text(resource, "/spec/connect")))?;
        let default_group = format!("{}.{}", namespace(resource), json::name(&connect));
        let group = json::parse(&connect, "/spec/groupId").unwrap_or(default_group);
        self.kafka.data.connects.get(&group)?.connectors.get(connector_name(resource))
    }

    /// Checks the config and the state of a resource's connector.
    pub fn matches_spec(&self, resource: &Value) -> Result<(), String> {
        let spec = serde_json::from_value::<KafkaConnector>(resource.clone()).unwrap().spec;
        let connector = self.connector(resource).ok_or("it does not exist")?;

        let is_derived = |key: &str| {
            ["name", "connector.class", "tasks.max"].contains(&key) || key.starts_with("consumer.")
        };
        let mut config = connector.config.clone();
        config.retain(|key, _| spec.config.0.contains_key(key) || !is_derived(key));
        if config != spec.config.rendered_for_json().unwrap()
            || connector.config["connector.class"] != spec.class
        {
            return Err(format!("it has the config {:?}", connector.config));
        }

        let states =
            Vec::from_iter(connector.instance.iter().chain(&connector.tasks).map(|instance| instance.state));
        let has_tasks = connector.tasks.len() == usize::try_from(spec.tasks_max.unwrap_or(1)).unwrap();
        let is_in_state = !states.is_empty() && states.iter().all(|state| *state == state_for(spec.state));
        if is_in_state && connector.target == spec.state && (has_tasks || spec.state != TargetState::Running)
        {
            Ok(())
        } else {
            Err(format!("it has the target {:?} and the states {states:?}", connector.target))
        }
    }

    fn connector_resources(&self, namespace: &str, name: &str) -> Vec<std::sync::Arc<Value>> {
        let all = self.kube.list(Kind::Connector).into_iter();
        all.filter(|(key, resource)| key.1 == namespace && connector_name(resource) == name)
            .map(|(_, it)| it)
            .collect()
    }

    /// Once the StatefulSet asks for workers, a deletion may be too late for them.
    fn update_retired_connectors(&mut self) {
        let resources = self.kube.list(Kind::Connector);
        let remaining = resources.iter().filter(|(_, resource)| !json::is_terminating(resource));
        let remaining =
            BTreeSet::from_iter(remaining.map(|(_, resource)| connector_name(resource).to_owned()));

        let is_starting =
            self.kube.list(Kind::StatefulSet).iter().any(|(_, set)| set["spec"]["replicas"] != 0);
        let is_informed = self.now > self.checks.hindered_until;
        if self.workers.is_empty() && !is_starting && is_informed {
            self.checks.retired_connectors.extend(self.checks.named_connectors.iter().cloned());
        }
        self.checks.retired_connectors.retain(|name| !remaining.contains(name));
    }

    fn check_retired_connectors(&mut self) {
        let has_workers = self.workers.values().any(|process| self.is_member(process));
        let mut connectors = self.kafka.data.connects.values().flat_map(|model| &model.connectors);
        let running = connectors.find(|(name, connector)| {
            self.checks.retired_connectors.contains(*name) && connector.target == TargetState::Running
        });
        if let Some((name, _)) = running.filter(|_| has_workers) {
            self.violate(format!("1: connector {name} runs again, although its resource was deleted"));
        }
    }

    fn check_restart(&mut self, pod: &Key) {
        let Some(stopped) =
            self.workers.values().find(|process| process.pod == *pod && self.is_member(process))
        else {
            return;
        };
        let set = self.kube.get(&key(Kind::StatefulSet, &pod.1, pod.2.rsplit_once('-').unwrap().0));
        let replicas = set.map_or(0, |set| json::parse(&set, "/spec/replicas").unwrap());
        let is_up = |process: &&super::platform::WorkerProcess| {
            let is_deleted = self.kube.get(&process.pod).is_none_or(|pod| json::is_terminating(&pod));
            process.group == stopped.group && self.is_member(process) && !is_deleted
        };

        let is_repeated = self.kube.get(pod).is_some_and(|pod| json::is_terminating(&pod));
        if self.workers.values().filter(is_up).count() < replicas
            && !is_repeated
            && self.now > self.checks.workers_disturbed_until
        {
            self.violate(format!("3: pod {} was deleted while another worker was down", pod.2));
        }
    }

    fn check_running_tasks_have_acls(&mut self) {
        for (key, resource) in self.kube.list(Kind::Connector) {
            let group = format!("{}.{CONNECT}", key.1);
            if let Some(connector) = self.connector(&resource)
                && !json::items(&resource, "/metadata/finalizers").is_empty()
                && connector.target == TargetState::Running
                && connector.tasks.iter().any(|task| task.state == "RUNNING" || task.is_unauthorized())
                && self.kafka.data.connects.contains_key(&group)
                && !self.has_acls(&group, &used_acls(connector_name(&resource), &connector.started_config))
            {
                self.violate(format!("4: the tasks of {} have lost their ACLs", key.2));
            }
        }
    }

    fn check_ready_is_true(&mut self) {
        let previous = std::mem::take(&mut self.checks.wrong_since);
        for (key, resource) in
            self.kube.list(Kind::Connector).into_iter().filter(|(_, resource)| is_ready(resource))
        {
            let Err(problem) = self.matches_spec(&resource) else { continue };
            let since = previous.get(&key).copied().unwrap_or(self.now).max(self.checks.hindered_until);
            if self.now > since + STATUS_DELAY {
                self.violate(format!("5: {} is ready, but {problem}", key.2));
            }
            self.checks.wrong_since.insert(key, since);
        }
    }
}

pub fn connector_name(resource: &Value) -> &str {
    resource["spec"]["connectorName"].as_str().unwrap_or_else(|| json::name(resource))
}
