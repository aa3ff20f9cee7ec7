//! Derives a connector's ACLs from its spec, and refuses a spec whose ACLs would fail without an error.

use super::facts::{Config, WorkerFacts, invalid};
use crate::{
    acl::{self, Acl, AclScope, AclSet},
    workers::spec::ExactlyOnce,
};
use ottla_api::{
    conditions::Outcome,
    connect::{
        KafkaConnectorSpec,
        properties::{TOLERANCE, is_tolerant},
    },
    user::{Operation, ResourceType},
};

/// The longest name in an ACL rule.
const MAX_NAME_BYTES: usize = 249;
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const TOPIC_PATTERN: &str = "topics.regex";
const OFFSETS_TOPIC: &str = "offsets.storage.topic";

/// The ACLs without which a connector can lose records, as far as they are known without a worker. With
/// `errors.tolerance=all`, a task drops a record that it may not write. A task that may not read only fails.
pub fn provisional_acls(spec: &KafkaConnectorSpec) -> AclSet {
    let config = spec.config.rendered_for_json().unwrap_or_default();
    let mut acls = declared_acls(spec, &config);
    acls.extend(dead_letter_acls(&config).unwrap_or_default());
    acls.retain(has_valid_name);
    acls
}

pub fn check_names(acls: &AclSet) -> Result<(), Outcome> {
    let Some(acl) = acls.iter().find(|acl| !has_valid_name(acl)) else { return Ok(()) };
    Err(invalid(format!(
        "the ACL \"{acl}\" needs a name of 1 to {MAX_NAME_BYTES} characters; change that name"
    )))
}

fn has_valid_name(acl: &Acl) -> bool {
    (1..=MAX_NAME_BYTES).contains(&acl.scope.name.len())
}

/// Brokers hide the topics that a consumer may not see, so the sink would read nothing and report no error.
pub fn check_topic_pattern(config: &Config, acls: &AclSet) -> Result<(), Outcome> {
    let has_pattern = config.get(TOPIC_PATTERN).is_some_and(|pattern| !pattern.trim().is_empty());
    if has_pattern && !acls.iter().any(|acl| acl.allows_on_any_topic(Operation::Read)) {
        return Err(invalid(format!(
            "spec.config[{TOPIC_PATTERN}]: the connector may not read any topic; add a rule with the operation \
             Read for the matching topics to spec.acls"
        )));
    }
    Ok(())
}

/// A source that tolerates errors would drop every record, and report no error.
pub fn check_tolerance(config: &Config, declared: &AclSet) -> Result<(), Outcome> {
    let skips_records = config.get(TOLERANCE).is_some_and(|tolerance| is_tolerant(tolerance));
    if skips_records && !declared.iter().any(Acl::is_topic_write) {
        return Err(invalid(format!(
            "spec.writes: the connector may not write any topic, so with {TOLERANCE}=all it would drop every \
             record; list its topics in spec.writes"
        )));
    }
    Ok(())
}

pub fn may_create(topic: &str, acls: &AclSet) -> bool {
    let may_create_any = |acl: &Acl| {
        acl.scope.resource_type == ResourceType::Cluster
            && matches!(acl.operation, Operation::Create | Operation::All)
    };
    acls.iter().any(|acl| may_create_any(acl) || acl.allows_on_topic(Operation::Create, topic))
}

pub fn declared_acls(spec: &KafkaConnectorSpec, config: &Config) -> AclSet {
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

pub fn sink_acls(group: &str, config: &Config) -> Result<AclSet, Outcome> {
    use Operation::{Delete, Read};

    // Resetting a sink's offsets deletes its group.
    let mut acls = AclScope::literal(ResourceType::Group, group).allow(&[Read, Delete]);
    acls.extend(topic_acls(config, "topics", &[Read])?);
    acls.extend(dead_letter_acls(config)?);
    Ok(acls)
}

pub fn source_acls(name: &str, config: &Config, facts: &WorkerFacts<'_>) -> Result<AclSet, Outcome> {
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
pub fn topic_acls(config: &Config, key: &str, operations: &[Operation]) -> Result<AclSet, Outcome> {
    let mut acls = AclSet::new();
    for topic in listed_topics(config, key) {
        if !topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
            return Err(invalid(format!(
                "spec.config[{key}]: {topic} is not a topic name; use only letters, digits, '.', '_' and '-'"
            )));
        }
        acls.extend(AclScope::literal(ResourceType::Topic, topic).allow(operations));
    }
    Ok(acls)
}

/// The topics in a property with a list of them, apart from placeholders.
pub fn listed_topics<'a>(config: &'a Config, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let topics = config.get(key).into_iter().flat_map(|list| list.split(',')).map(str::trim);
    topics.filter(|topic| !topic.is_empty() && !topic.contains("${"))
}
