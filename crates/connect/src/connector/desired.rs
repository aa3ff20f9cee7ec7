//! Derives a connector's config and ACLs from its spec, and checks them against the workers.

use super::{
    derived_acls,
    facts::{Config, WorkerFacts, invalid, missing},
    plugin_clients::PluginClients,
    references::{self, References},
};
use crate::{
    acl::AclSet,
    rest::responses::{ConfigHash, Plugin, RunningConnector},
};
use kube::ResourceExt;
use ottla_api::{
    KafkaConnector,
    conditions::Outcome,
    connect::{
        KafkaConnectSpec, KafkaConnectorSpec,
        properties::{SINK_GROUP, apache_sink_group, owned_connector_hint},
    },
    reasons::connector::PLUGIN_NOT_FOUND,
    user::Permission,
};

const TASKS_MAX: &str = "tasks.max";
const OVERRIDE_POLICY: &str = "connector.client.config.override.policy";
const OVERRIDE_ALLOWLIST: &str = "connector.client.config.override.allowlist";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredConnector {
    pub config: Config,
    pub hash: ConfigHash,
    pub acls: AclSet,
    /// `None` for a source.
    pub sink_group: Option<String>,
    /// Whether a new resource with the same spec would get another group.
    pub is_group_inherited: bool,
    /// The topics of `spec.writes` that the connector may not create.
    pub required_topics: Vec<String>,
    /// The same for a sink's `topics`.
    pub read_topics: Vec<String>,
    pub references: References,
}

/// The checks that need no worker. Returns `spec.config` as text.
pub fn validate(spec: &KafkaConnectorSpec) -> Result<Config, Outcome> {
    let config = spec.config.rendered_for_json().map_err(|error| invalid(format!("spec.{error}")))?;
    for key in config.keys() {
        if let Some(hint) = owned_connector_hint(key) {
            return Err(invalid(format!("spec.config[{key}] is set by the operator: {hint}")));
        }
    }
    tasks_max(spec, &config)?;

    if spec.acls.iter().any(|rule| rule.type_ == Permission::Deny) {
        let message = "spec.acls: a deny rule would apply to the workers and all their connectors; remove it";
        return Err(invalid(message.to_owned()));
    }
    Ok(config)
}

/// Resolves the spec. `running` is the connector with its name, if there is one.
pub fn resolve(
    resource: &KafkaConnector,
    running: Option<&RunningConnector>,
    facts: &WorkerFacts<'_>,
) -> Result<DesiredConnector, Outcome> {
    let spec = &resource.spec;
    let name = resource.connector_name();
    let mut config = validate(spec)?;
    let plugin = find_plugin(&spec.class, facts)?;

    config.insert("name".to_owned(), name.clone());
    config.insert("connector.class".to_owned(), spec.class.clone());
    config.insert(TASKS_MAX.to_owned(), tasks_max(spec, &config)?.to_string());
    let default_group = default_sink_group(&name, facts);
    let sink_group = plugin.is_sink.then(|| choose_sink_group(&config, resource, running, &default_group));
    let is_group_inherited =
        !config.contains_key(SINK_GROUP) && sink_group.as_ref().is_some_and(|group| *group != default_group);
    if let Some(group) = &sink_group {
        set_sink_group(&mut config, group, &name);
    }

    let mut acls = task_acls(resource, &config, sink_group.as_deref(), facts)?;
    let clients = PluginClients { config: &mut config, acls: &mut acls, name: &name, facts };
    clients.add(&plugin.class, sink_group.as_deref(), &spec.client_prefixes)?;
    derived_acls::check_names(&acls)?;

    let is_required = |topic: &&str| !topic.ends_with('*') && !derived_acls::may_create(topic, &acls);
    let written = spec.writes.iter().map(String::as_str);
    let read = derived_acls::listed_topics(&config, "topics").filter(|_| plugin.is_sink);
    Ok(DesiredConnector {
        hash: ConfigHash::of(&config),
        references: references::check(&config, facts)?,
        required_topics: written.filter(is_required).map(str::to_owned).collect(),
        read_topics: read.filter(is_required).map(str::to_owned).collect(),
        config,
        acls,
        sink_group,
        is_group_inherited,
    })
}

fn tasks_max(spec: &KafkaConnectorSpec, config: &Config) -> Result<i32, Outcome> {
    let Some(text) = config.get(TASKS_MAX) else { return Ok(spec.tasks_max.unwrap_or(1)) };

    match text.trim().parse() {
        Ok(count @ 1..=1000) if spec.tasks_max.is_none_or(|field| field == count) => Ok(count),
        Ok(1..=1000) => {
            Err(invalid(format!("spec.config[{TASKS_MAX}] differs from spec.tasksMax; remove one")))
        }
        _ => Err(invalid(format!("spec.config[{TASKS_MAX}]: set a number from 1 to 1000"))),
    }
}

/// The ACLs of the clients that Kafka Connect creates for the tasks.
fn task_acls(
    resource: &KafkaConnector,
    config: &Config,
    sink_group: Option<&str>,
    facts: &WorkerFacts<'_>,
) -> Result<AclSet, Outcome> {
    let declared = derived_acls::declared_acls(&resource.spec, config);
    let derived = match sink_group {
        Some(group) => derived_acls::sink_acls(group, config)?,
        None => derived_acls::source_acls(&resource.connector_name(), config, facts)?,
    };
    let acls = &declared | &derived;

    if facts.needs_acls {
        match sink_group {
            Some(_) => derived_acls::check_topic_pattern(config, &acls)?,
            None => derived_acls::check_tolerance(config, &declared)?,
        }
    }
    Ok(acls)
}

/// Kafka Connect also accepts the simple name of a class, with or without the suffix `Connector`.
fn find_plugin<'a>(class: &str, facts: &WorkerFacts<'a>) -> Result<&'a Plugin, Outcome> {
    let has_alias = |plugin: &&Plugin| {
        let simple_name = plugin.class.rsplit(['.', '$']).next().unwrap_or_default();
        simple_name == class || simple_name.strip_suffix("Connector") == Some(class)
    };
    let exact = facts.plugins.iter().find(|plugin| plugin.class == class);

    exact.or_else(|| facts.plugins.iter().find(has_alias)).ok_or_else(|| {
        let message = format!(
            "spec.class: the workers have no connector {class}; choose one from status.connectorClasses of \
             KafkaConnect {}, or add the plugin to its spec.plugins",
            facts.connect.name_any()
        );
        missing(PLUGIN_NOT_FOUND, message, facts.is_changing)
    })
}

/// A sink keeps the group that it has, because that has its offsets.
fn choose_sink_group(
    config: &Config,
    resource: &KafkaConnector,
    running: Option<&RunningConnector>,
    default_group: &str,
) -> String {
    let current = match running {
        Some(running) => {
            running.config.sink_group.clone().or_else(|| Some(apache_sink_group(&resource.connector_name())))
        }
        None => resource.status.as_ref().and_then(|status| status.consumer_group.clone()),
    };
    config.get(SINK_GROUP).cloned().or(current).unwrap_or_else(|| default_group.to_owned())
}

/// Apache's default group lacks the workers' group ID, so equally named sinks of two Connect clusters would
/// split the records.
fn default_sink_group(name: &str, facts: &WorkerFacts<'_>) -> String {
    if may_override_group(&facts.applied.spec) {
        format!("{}.{name}", facts.connect.group_id())
    } else {
        apache_sink_group(name)
    }
}

fn may_override_group(workers: &KafkaConnectSpec) -> bool {
    let value = |key: &str| workers.config.0.get(key).and_then(|value| value.as_str()).unwrap_or_default();
    let class = value(OVERRIDE_POLICY).trim().rsplit('.').next().unwrap_or_default();

    match class.trim_end_matches("ConnectorClientConfigOverridePolicy") {
        "None" | "Principal" => false,
        "Allowlist" => value(OVERRIDE_ALLOWLIST).split(',').any(|key| key.trim() == "group.id"),
        _ => true,
    }
}

/// Apache's default needs no override, which the workers may forbid.
fn set_sink_group(config: &mut Config, group: &str, name: &str) {
    config.remove(SINK_GROUP);
    if group != apache_sink_group(name) {
        config.insert(SINK_GROUP.to_owned(), group.to_owned());
    }
}
