//! Derives a connector's config and ACLs from its spec, and checks them against the workers.

use crate::{
    acl::{self, Acl, AclScope, AclSet},
    placeholders::{self, Placeholder},
    rest::responses::{ConfigHash, Plugin, RunningConnector},
    secrets::SecretSummaries,
    workers::{
        properties::{POD_NAME, readable_directories},
        spec::{AppliedSpec, ExactlyOnce},
    },
};
use kube::ResourceExt;
use ottla_api::{
    KafkaConnect, KafkaConnector,
    conditions::Outcome,
    connect::{
        KafkaConnectSpec, KafkaConnectorSpec,
        names::USER_DIRECTORY,
        properties::{SINK_GROUP, apache_sink_group, owned_connector_hint},
    },
    user::{Operation, PatternType, Permission, ResourceType},
};
use std::collections::{BTreeMap, BTreeSet};

/// The longest name in an ACL rule.
const MAX_NAME_BYTES: usize = 249;
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const TOPIC_PATTERN: &str = "topics.regex";
const OFFSETS_TOPIC: &str = "offsets.storage.topic";
const OVERRIDE_POLICY: &str = "connector.client.config.override.policy";
const OVERRIDE_ALLOWLIST: &str = "connector.client.config.override.allowlist";

type Config = BTreeMap<String, String>;

/// What the workers have.
pub struct WorkerFacts<'a> {
    pub connect: &'a KafkaConnect,
    pub applied: &'a AppliedSpec,
    pub secrets: &'a SecretSummaries,
    /// The plugins of all healthy workers.
    pub plugins: &'a BTreeSet<Plugin>,
    /// Whether a restart is pending, which may add what is missing.
    pub is_changing: bool,
    /// Whether the workers have only the ACLs that the operator derives.
    pub needs_acls: bool,
}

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
    /// Whether it reads mounted Secrets or variables.
    pub has_references: bool,
}

/// The checks that need no worker. Returns `spec.config` as text.
pub fn validate(spec: &KafkaConnectorSpec) -> Result<Config, Outcome> {
    let config = spec.config.rendered_for_json().map_err(|error| invalid(format!("spec.{error}")))?;
    for key in config.keys() {
        if let Some(hint) = owned_connector_hint(key) {
            return Err(invalid(format!("spec.config[{key}] is set by the operator: {hint}")));
        }
    }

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
    let has_references = check_references(&config, facts)?;

    config.insert("name".to_owned(), name.clone());
    config.insert("connector.class".to_owned(), spec.class.clone());
    config.insert("tasks.max".to_owned(), spec.tasks_max.unwrap_or(1).to_string());
    let default_group = default_sink_group(&name, facts);
    let sink_group = plugin.is_sink.then(|| choose_sink_group(&config, resource, running, &default_group));
    let is_group_inherited =
        !config.contains_key(SINK_GROUP) && sink_group.as_ref().is_some_and(|group| *group != default_group);
    if let Some(group) = &sink_group {
        set_sink_group(&mut config, group, &name);
    }

    let mut acls = declared_acls(spec, &config);
    acls.extend(match &sink_group {
        Some(group) => sink_acls(group, &config)?,
        None => source_acls(&name, &config, facts)?,
    });
    if let Some(acl) = acls.iter().find(|acl| !has_valid_name(acl)) {
        let message =
            format!("the ACL \"{acl}\" needs a name of 1 to {MAX_NAME_BYTES} characters; change that name");
        return Err(invalid(message));
    }
    if plugin.is_sink && facts.needs_acls {
        check_topic_pattern(&config, &acls)?;
    }

    let required_topics =
        spec.writes.iter().filter(|topic| !topic.ends_with('*') && !may_create(topic, &acls));
    Ok(DesiredConnector {
        hash: ConfigHash::of(&config),
        required_topics: required_topics.cloned().collect(),
        config,
        acls,
        sink_group,
        is_group_inherited,
        has_references,
    })
}

/// The ACLs without which a connector can lose records, as far as they are known without a worker. With
/// `errors.tolerance=all`, a task drops a record that it may not write. A task that may not read only fails.
pub fn provisional_acls(spec: &KafkaConnectorSpec) -> AclSet {
    let config = spec.config.rendered_for_json().unwrap_or_default();
    let mut acls = declared_acls(spec, &config);
    acls.extend(dead_letter_acls(&config).unwrap_or_default());
    acls.retain(has_valid_name);
    acls
}

fn invalid(message: String) -> Outcome {
    Outcome::degraded("InvalidSpec", message, false)
}

/// Something that the workers lack. It may only be missing until they have restarted.
fn missing(reason: &'static str, message: String, is_expected: bool) -> Outcome {
    if is_expected {
        Outcome::progressing(reason, format!("{message}, or wait until the workers have restarted"))
    } else {
        Outcome::degraded(reason, message, false)
    }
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
        missing("PluginNotFound", message, facts.is_changing)
    })
}

/// Returns whether the config refers to anything that the workers mount.
fn check_references(config: &Config, facts: &WorkerFacts<'_>) -> Result<bool, Outcome> {
    let mut has_references = false;
    for (key, value) in config {
        for placeholder in placeholders::find(value) {
            has_references = true;
            check_placeholder(&placeholder, key, facts)?;
        }
        for secret in placeholders::mounted_secrets(value) {
            has_references = true;
            check_secret(secret, None, key, facts)?;
        }
    }
    Ok(has_references)
}

/// Other providers are the user's own, or no providers at all but the syntax of a plugin.
fn check_placeholder(
    placeholder: &Placeholder<'_>,
    property: &str,
    facts: &WorkerFacts<'_>,
) -> Result<(), Outcome> {
    let Placeholder { provider, path, key } = *placeholder;
    let spec = &facts.applied.spec;
    let connect = facts.connect.name_any();
    let is_below = |directory: &&str| format!("{path}/").starts_with(&format!("{directory}/"));

    let problem = match (provider, placeholder.secret()) {
        ("dir", Some(secret)) => return check_secret(secret, Some(key), property, facts),
        ("dir", None) if path.trim_end_matches('/') == USER_DIRECTORY => {
            let secret = facts.applied.user_secret.as_ref().and_then(|name| facts.secrets.get(name));
            if secret.is_some_and(|secret| secret.has_key(key)) {
                return Ok(());
            }
            format!("the Secret of the workers' user has no key {key}; refer to another one")
        }
        ("dir", None) if !readable_directories(spec).iter().any(is_below) => {
            format!(
                "the workers may not read {path}; add a volume to spec.pods.volumes of KafkaConnect {connect}"
            )
        }
        ("env", _) if key != POD_NAME && spec.pods.env.iter().all(|variable| variable.name != key) => {
            format!("the workers have no variable {key}; add it to spec.pods.env of KafkaConnect {connect}")
        }
        _ => return Ok(()),
    };
    Err(missing("SecretNotFound", format!("spec.config[{property}]: {problem}"), facts.is_changing))
}

fn check_secret(
    name: &str,
    key: Option<&str>,
    property: &str,
    facts: &WorkerFacts<'_>,
) -> Result<(), Outcome> {
    let is_mounted = facts.applied.spec.secrets.iter().any(|mounted| mounted == name);
    let is_listed = facts.connect.spec.secrets.iter().any(|listed| listed == name);
    let connect = facts.connect.name_any();

    let (problem, is_expected) = match (facts.secrets.get(name), key) {
        _ if !is_mounted && !is_listed => (
            format!(
                "the workers do not mount Secret {name}; add it to spec.secrets of KafkaConnect {connect}"
            ),
            false,
        ),
        (None, _) => (format!("Secret {name} does not exist; create it"), false),
        (Some(secret), Some(key)) if !secret.has_key(key) => {
            (format!("Secret {name} has no key {key}; add it"), false)
        }
        _ if !is_mounted => (
            format!(
                "the workers do not mount Secret {name} yet; check the conditions of KafkaConnect {connect}"
            ),
            true,
        ),
        _ => return Ok(()),
    };
    Err(missing("SecretNotFound", format!("spec.config[{property}]: {problem}"), is_expected))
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
    match may_override_group(&facts.applied.spec) {
        true => format!("{}.{name}", facts.connect.group_id()),
        false => apache_sink_group(name),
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

fn has_valid_name(acl: &Acl) -> bool {
    (1..=MAX_NAME_BYTES).contains(&acl.scope.name.len())
}

/// Brokers hide the topics that a consumer may not see, so the sink would read nothing and report no error.
fn check_topic_pattern(config: &Config, acls: &AclSet) -> Result<(), Outcome> {
    let has_pattern = config.get(TOPIC_PATTERN).is_some_and(|pattern| !pattern.trim().is_empty());
    let reads_topics = acls.iter().any(|acl| {
        acl.scope.resource_type == ResourceType::Topic
            && matches!(acl.operation, Operation::Read | Operation::All)
    });
    if has_pattern && !reads_topics {
        return Err(invalid(format!(
            "spec.config[{TOPIC_PATTERN}]: the connector may not read any topic; add a rule with the operation \
             Read for the matching topics to spec.acls"
        )));
    }
    Ok(())
}

fn may_create(topic: &str, acls: &AclSet) -> bool {
    let mut creating = acls.iter().filter(|acl| matches!(acl.operation, Operation::Create | Operation::All));
    creating.any(|Acl { scope, .. }| match (scope.resource_type, scope.pattern_type) {
        (ResourceType::Cluster, _) => true,
        (ResourceType::Topic, PatternType::Prefix) => topic.starts_with(&scope.name),
        (ResourceType::Topic, _) => [topic, "*"].contains(&scope.name.as_str()),
        _ => false,
    })
}

fn declared_acls(spec: &KafkaConnectorSpec, config: &Config) -> AclSet {
    let mut acls = acl::from_rules(&spec.acls);
    acls.extend(write_acls(&spec.writes, config));
    acls
}

fn dead_letter_acls(config: &Config) -> Result<AclSet, Outcome> {
    topic_acls(config, DEAD_LETTER_TOPIC, &[Operation::Write, Operation::Create])
}

fn write_acls(patterns: &[String], config: &Config) -> AclSet {
    let creates_topics = config.keys().any(|key| key.starts_with("topic.creation."));
    let operations: &[_] =
        if creates_topics { &[Operation::Write, Operation::Create] } else { &[Operation::Write] };

    let scope = |pattern: &String| match pattern.strip_suffix('*') {
        Some(prefix) if !prefix.is_empty() => AclScope::prefix(ResourceType::Topic, prefix),
        _ => AclScope::literal(ResourceType::Topic, pattern),
    };
    patterns.iter().flat_map(|pattern| scope(pattern).allow(operations)).collect()
}

fn sink_acls(group: &str, config: &Config) -> Result<AclSet, Outcome> {
    use Operation::{Delete, Read};

    // Resetting a sink's offsets deletes its group.
    let mut acls = AclScope::literal(ResourceType::Group, group).allow(&[Read, Delete]);
    acls.extend(topic_acls(config, "topics", &[Read])?);
    acls.extend(dead_letter_acls(config)?);
    Ok(acls)
}

fn source_acls(name: &str, config: &Config, facts: &WorkerFacts<'_>) -> Result<AclSet, Outcome> {
    use Operation::{Create, DescribeConfigs, Read, Write};

    let mut acls = topic_acls(config, OFFSETS_TOPIC, &[Read, Write, Create, DescribeConfigs])?;
    // The ACL must exist before the first worker restarts with `enabled`.
    if ExactlyOnce::of(&facts.applied.spec) != ExactlyOnce::Disabled {
        let ids = format!("{}-{name}-", facts.connect.group_id());
        acls.extend(AclScope::prefix(ResourceType::TransactionalId, &ids).allow(&[Write]));
    }
    Ok(acls)
}

/// The ACLs for a property with a list of topics. Those that come from a placeholder need `spec.acls`.
fn topic_acls(config: &Config, key: &str, operations: &[Operation]) -> Result<AclSet, Outcome> {
    let topics = config.get(key).into_iter().flat_map(|list| list.split(',')).map(str::trim);

    let mut acls = AclSet::new();
    for topic in topics.filter(|topic| !topic.is_empty() && !topic.contains("${")) {
        if !topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
            return Err(invalid(format!(
                "spec.config[{key}]: {topic} is not a topic name; use only letters, digits, '.', '_' and '-'"
            )));
        }
        acls.extend(AclScope::literal(ResourceType::Topic, topic).allow(operations));
    }
    Ok(acls)
}
