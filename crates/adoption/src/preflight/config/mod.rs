//! Translates the nodes' effective properties into `spec.config`, `spec.nodeConfig` and `spec.authorization`.

use ottla_api::ConfigMapping;
use ottla_api::cluster::{Authorization, AuthorizationType, NodeConfig};
use ottla_config::keys::{self, UpdateMode};
use ottla_convert::property::{PREALLOCATION, PropertyClass, classify, normalized};
use ottla_convert::super_users;

use super::node::SourceNode;
use crate::findings::Findings;
use crate::plan::{ALLOW_EVERYONE, SUPER_USERS};
use crate::platform::KafkaProperties;

/// Properties that are always set explicitly, because their defaults differ between Kafka versions, or the
/// operator derives them from the cluster's size.
const ALWAYS_PINNED: [&str; 6] = [
    "default.replication.factor",
    "log.message.timestamp.after.max.ms",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

/// The translated KafkaCluster spec fields.
pub(super) struct ClusterConfig {
    pub config: ConfigMapping,
    pub node_config: Vec<NodeConfig>,
    pub authorization: Option<Authorization>,
}

/// Whether the operator applies a property as cluster-wide dynamic config. All others go in the static config
/// files.
pub(crate) fn is_cluster_wide(key: &str) -> bool {
    keys::broker(key).is_some_and(|definition| {
        ottla_config::is_dynamic(definition) && definition.mode == UpdateMode::ClusterWide
    })
}

pub(super) fn translate(nodes: &[SourceNode], findings: &mut Findings) -> ClusterConfig {
    let authorization = authorization(nodes, findings);
    let all: Vec<_> = nodes.iter().map(|node| (node, portable_properties(node, nodes, findings))).collect();

    let mut common =
        all.iter().find(|entry| entry.0.is_broker()).map(|entry| entry.1.clone()).unwrap_or_default();
    common.retain(|key, value| {
        let is_shared =
            all.iter().all(|(node, properties)| !node.is_broker() || properties.get(key) == Some(value));
        // A dedicated controller has no client listeners.
        is_shared && (!key.starts_with("listener.name.") || nodes.iter().all(SourceNode::is_broker))
    });

    let mut node_config = Vec::new();
    for (node, mut properties) in all {
        properties.retain(|key, value| common.get(key) != Some(value));
        if !node.is_broker() {
            let replaced = properties.keys().filter(|key| is_cluster_wide(key));
            findings.warnings.extend(replaced.map(|key| format!("controllers get the brokers' {key}")));
            properties.retain(|key, _| !is_cluster_wide(key));
            properties
                .extend(authorization.iter().flat_map(|brokers| controller_access(node, brokers, &common)));
        }
        if !properties.is_empty() {
            node_config.push(NodeConfig { node: node.id, config: mapping(properties) });
        }
    }
    ClusterConfig { config: mapping(common), node_config, authorization }
}

fn mapping(properties: KafkaProperties) -> ConfigMapping {
    ConfigMapping(properties.into_iter().map(|(key, value)| (key, value.into())).collect())
}

/// The node's properties to carry over. A key that any broker sets is read from all of them: Strimzi applies
/// changes dynamically, so only the pods that have restarted since have them in their files.
fn portable_properties(node: &SourceNode, nodes: &[SourceNode], findings: &mut Findings) -> KafkaProperties {
    let broker_keys = nodes.iter().filter(|node| node.is_broker()).flat_map(SourceNode::keys);
    let pinned = ALWAYS_PINNED.into_iter().chain(broker_keys).filter(|key| !node.get(key).is_empty());

    let keys = node.keys().chain(pinned).filter(|key| is_portable(node, key, findings));
    keys.map(|key| (key.to_owned(), normalized(key, node.get(key)))).collect()
}

/// Whether to carry a property over. Records a finding if it is dropped or blocks the migration.
fn is_portable(node: &SourceNode, key: &str, findings: &mut Findings) -> bool {
    let mut drop_with_note = |why: &str| {
        findings.warnings.insert(format!("{key} is dropped: {why}"));
        false
    };

    let reason = match classify(key, node.get(key)) {
        PropertyClass::Portable => return true,
        PropertyClass::Managed | PropertyClass::Security | PropertyClass::Default => return false,
        PropertyClass::NoEffect | PropertyClass::Unknown => {
            return drop_with_note("it has no effect in Ottla");
        }
        // A dynamic value is in the metadata, and applies whatever the spec says.
        PropertyClass::Preallocation if node.effective_config.dynamic.contains_key(key) => PREALLOCATION,
        PropertyClass::Preallocation => return drop_with_note(PREALLOCATION),
        PropertyClass::Plugin => "Ottla cannot load Java plugins",
        PropertyClass::TieredStorage => "a cluster with tiered storage cannot be adopted",
        PropertyClass::Cordoned => "the paths of log directories change",
        PropertyClass::Secret => "its value is secret, and cannot be copied into a KafkaCluster",
    };

    findings.blockers.insert(format!("{key} is set, but {reason}: remove it first"));
    false
}

fn authorization(nodes: &[SourceNode], findings: &mut Findings) -> Option<Authorization> {
    let is_enabled = |node: &SourceNode| !node.get("authorizer.class.name").is_empty();
    if !nodes.iter().any(is_enabled) {
        return None;
    }
    if !nodes.iter().all(is_enabled) {
        findings.blockers.insert("only some nodes have an authorizer: set it on all of them".to_owned());
    }

    let super_user_lists = |of_brokers: bool| -> Vec<&str> {
        nodes.iter().filter(|node| node.is_broker() == of_brokers).map(|node| node.get(SUPER_USERS)).collect()
    };
    let users = super_users::by_role(&super_user_lists(true), &super_user_lists(false));
    for name in &users.on_some_brokers {
        findings.blockers.insert(format!(
            "User:{name} is a super user only on some brokers: give all of them the same {SUPER_USERS}"
        ));
    }
    for name in &users.only_on_controllers {
        findings.warnings.insert(format!(
            "User:{name} is a super user only on dedicated controllers, and the commit ends that"
        ));
    }
    for name in &users.new_on_controllers {
        findings.warnings.insert(format!(
            "User:{name} is a super user on the brokers, and the commit makes it one on the controllers too"
        ));
    }
    for entry in &users.malformed {
        findings.warnings.insert(format!("{entry} is dropped from {SUPER_USERS}: it is not User:NAME"));
    }
    Some(Authorization { type_: AuthorizationType::Simple, super_users: users.names })
}

/// Overrides that preserve a dedicated controller's authorization settings. The old nodes and the kubectl
/// plugin need its super users until the migration is committed, which removes that override.
fn controller_access(
    node: &SourceNode,
    brokers: &Authorization,
    common: &KafkaProperties,
) -> KafkaProperties {
    let mut overrides = KafkaProperties::new();
    let controller_super_users = super_users::by_role(&[node.get(SUPER_USERS)], &[]).names;
    if controller_super_users != brokers.super_users {
        let principals: Vec<_> = controller_super_users.iter().map(|name| format!("User:{name}")).collect();
        overrides.insert(SUPER_USERS.to_owned(), principals.join(";"));
    }

    if common.contains_key(ALLOW_EVERYONE) && node.get(ALLOW_EVERYONE).is_empty() {
        overrides.insert(ALLOW_EVERYONE.to_owned(), "false".to_owned());
    }
    overrides
}

#[cfg(test)]
mod tests;
