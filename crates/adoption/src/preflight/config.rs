//! Translates the nodes' effective properties into `spec.config`, `spec.nodeConfig` and `spec.authorization`.

use std::collections::BTreeSet;

use ottla_api::properties::is_operator_owned;
use ottla_config::keys::{self, Status, UpdateMode};
use serde_json::{Value, json};

use super::node::SourceNode;
use super::survey::{Findings, Survey};
use crate::json::merged;
use crate::platform::KafkaProperties;

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Their defaults differ between Kafka versions, or the operator derives them from the cluster's size.
const ALWAYS_PINNED: [&str; 6] = [
    "default.replication.factor",
    "log.message.timestamp.after.max.ms",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// Other fields of the KafkaCluster express these, and those of [`is_operator_owned`].
/// A final dot makes a prefix.
const STRUCTURAL: [&str; 11] = [
    "broker.rack",
    "config.providers.",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.mechanism.",
    "ssl.client.auth",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.",
    "ssl.truststore.",
    "super.users",
];

#[derive(Debug, PartialEq, Eq)]
enum Treatment {
    Keep,
    Omit,
    Drop,
    Refuse(&'static str),
}

fn treatment(key: &str, value: &str) -> Treatment {
    const PLUGIN: Treatment = Treatment::Refuse("Ottla cannot load Java plugins");
    let known = keys::broker(key).or_else(|| keys::of_listener_override(key));
    let name = known.map_or(key, |it| it.name);
    let is_structural = |it: &&str| name == *it || (it.ends_with('.') && name.starts_with(it));
    let is_default = value.is_empty() || known.is_some_and(|it| it.default_text() == Some(value));
    let is_class = name.ends_with(".class") || name.ends_with(".class.name");
    match name {
        _ if STRUCTURAL.iter().any(is_structural) || (is_class && is_default) => Treatment::Omit,
        "authorizer.class.name" if value == STANDARD_AUTHORIZER => Treatment::Omit,
        _ if is_operator_owned(name) && !is_class => Treatment::Omit,
        "replica.selector.class" if value.ends_with(".RackAwareReplicaSelector") => Treatment::Keep,
        "remote.log.storage.system.enable" if value.eq_ignore_ascii_case("true") => {
            Treatment::Refuse("a cluster with tiered storage cannot be adopted")
        }
        "cordoned.log.dirs" if !is_default => Treatment::Refuse("the paths of log directories change"),
        // Throttles stay in the metadata, and cannot be set in a file.
        _ if name.ends_with(".throttled.rate") || name.starts_with("replica.alter.log.dirs.io.") => {
            Treatment::Omit
        }
        "allow.everyone.if.no.acl.found" => Treatment::Keep,
        "controller.quorum.auto.join.enable" => Treatment::Drop,
        _ if is_class && known.is_some() => PLUGIN,
        _ if known.is_none_or(|it| it.status == Status::NoEffect) => Treatment::Drop,
        _ if value.contains("${") || known.is_some_and(keys::Key::is_sensitive) => {
            Treatment::Refuse("its value is secret, and cannot be copied into a KafkaCluster")
        }
        _ => Treatment::Keep,
    }
}

pub(crate) fn belongs_in_spec(key: &str, value: &str) -> bool {
    treatment(key, value) == Treatment::Keep
}

/// A key that any broker sets is read from all of them. Strimzi applies changes dynamically, so only the pods
/// that have restarted since have them in their files.
fn kept(node: &SourceNode, nodes: &[SourceNode], findings: &mut Findings) -> KafkaProperties {
    let of_brokers =
        nodes.iter().filter(|it| it.is_broker()).flat_map(|it| it.file.keys().chain(it.effective.own.keys()));
    let pinned = ALWAYS_PINNED
        .into_iter()
        .chain(of_brokers.map(String::as_str))
        .filter(|key| !node.get(key).is_empty());
    let set = node.file.keys().chain(node.effective.own.keys()).map(String::as_str);
    let mut kept = KafkaProperties::new();
    for key in set.chain(pinned) {
        match treatment(key, node.get(key)) {
            Treatment::Keep => drop(kept.insert(key.to_owned(), node.get(key).to_owned())),
            Treatment::Omit => {}
            Treatment::Drop => {
                findings.notes.insert(format!("{key} is dropped: it has no effect in Ottla"));
            }
            Treatment::Refuse(why) => {
                findings.refusals.insert(format!("{key} is set, but {why}: remove it first"));
            }
        }
    }
    kept
}

pub(super) fn spec(survey: &Survey, findings: &mut Findings) -> Value {
    merged(&properties(&survey.nodes, findings), &json!({"authorization": authorization(survey, findings)}))
}

fn properties(nodes: &[SourceNode], findings: &mut Findings) -> Value {
    let all: Vec<_> = nodes.iter().map(|node| (node, kept(node, nodes, findings))).collect();
    let mut common = all.iter().find(|it| it.0.is_broker()).map(|it| it.1.clone()).unwrap_or_default();
    common.retain(|key, value| {
        let is_shared = all.iter().all(|(node, own)| !node.is_broker() || own.get(key) == Some(value));
        // A dedicated controller has no client listeners.
        is_shared && (!key.starts_with("listener.name.") || nodes.iter().all(SourceNode::is_broker))
    });
    let mut overrides = Vec::new();
    for (node, mut own) in all {
        own.retain(|key, value| common.get(key) != Some(value));
        let is_for_brokers = |key: &str| {
            keys::broker(key)
                .is_some_and(|it| ottla_config::is_dynamic(it) && it.mode == UpdateMode::ClusterWide)
        };
        own.retain(|key, _| {
            let is_replaced = !node.is_broker() && is_for_brokers(key);
            findings.notes.extend(is_replaced.then(|| format!("controllers get the brokers' {key}")));
            !is_replaced
        });
        overrides.extend((!own.is_empty()).then(|| json!({"node": node.id, "config": own})));
    }
    json!({
        "config": common,
        "nodeConfig": (!overrides.is_empty()).then_some(overrides),
    })
}

fn authorization(survey: &Survey, findings: &mut Findings) -> Option<Value> {
    let is_enabled = |node: &SourceNode| !node.get("authorizer.class.name").is_empty();
    if survey.nodes.iter().any(|node| is_enabled(node) != is_enabled(&survey.broker)) {
        findings.refusals.insert("only some nodes have an authorizer: set it on all of them".to_owned());
    }
    let principals = survey.nodes.iter().flat_map(|node| node.get("super.users").split(';'));
    let users: BTreeSet<_> = principals.filter_map(|it| it.trim().strip_prefix("User:")).collect();
    is_enabled(&survey.broker).then(|| json!({"type": "simple", "superUsers": users}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_and_security_settings_are_kept_or_refused() {
        for key in [
            "log.retention.ms",
            "log.retention.hours",
            "log.cleanup.policy",
            "allow.everyone.if.no.acl.found",
            "ssl.enabled.protocols",
            "ssl.principal.mapping.rules",
            "listener.name.plain-9092.max.connections",
        ] {
            assert_eq!(treatment(key, "1"), Treatment::Keep, "{key}");
        }
        for key in [
            "authorizer.class.name",
            "principal.builder.class",
            "client.quota.callback.class",
            "create.topic.policy.class.name",
            "listener.name.tls-9093.oauthbearer.sasl.server.callback.handler.class",
            "delegation.token.secret.key",
        ] {
            assert!(matches!(treatment(key, "org.example.Custom"), Treatment::Refuse(_)), "{key}");
        }
        assert_eq!(treatment("config.providers.strimzienv.class", "org.example.Env"), Treatment::Omit);
        assert_eq!(treatment("listener.name.tls-9093.ssl.keystore.key", "${a:b}"), Treatment::Omit);
        assert_eq!(treatment("inter.broker.protocol.version", "3.9"), Treatment::Drop);
    }

    #[test]
    fn a_dynamic_change_is_kept_for_all_nodes_whatever_their_files_say() {
        const KEY: &str = "log.retention.ms";
        let node = |role: &str, in_file: Option<&str>| {
            let mut node = SourceNode::default();
            node.file.insert("process.roles".to_owned(), role.to_owned());
            node.file.extend(in_file.map(|it| (KEY.to_owned(), it.to_owned())));
            node.effective.all.extend(node.is_broker().then(|| (KEY.to_owned(), "-1".to_owned())));
            node
        };
        let nodes = [node("broker", None), node("broker", Some("-1")), node("controller", Some("1000"))];
        let mut findings = Findings::default();
        assert_eq!(properties(&nodes, &mut findings), json!({"config": {KEY: "-1"}, "nodeConfig": null}));
        assert!(findings.refusals.is_empty());
    }
}
