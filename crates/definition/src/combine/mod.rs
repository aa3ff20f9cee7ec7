//! Combines the resources of an earlier restore point with the newest ones. They come from the point, but
//! never protect the records less than the newest do. Brokers apply the same rule to passwords and ACLs.

use std::collections::BTreeMap;

use ottla_api::json::{items, kind, name, remove, set, text};
use ottla_backup::protections::retention_limit;
use serde_json::{Value, json};

use crate::object::{
    CLUSTER, CONFIG_MAP, CONNECT, CONNECTOR, STORE, TENANT, TOPIC, USER, kafka_name, kind_and_name,
};
use crate::retention::{LIMITS, RetentionLimit};

/// The fields of a cluster's spec that decide who has access.
const ACCESS_FIELDS: [&str; 4] = ["listeners", "authorization", "security", "networkPolicies"];
/// The prefixes of the broker properties that do, and the default cleanup policy, which has no order.
const ACCESS_PROPERTIES: [&str; 9] = [
    "log.cleanup.policy",
    "allow.everyone.",
    "delegation.token.",
    "listener.name.",
    "ottla.authorizer.",
    "ottla.oauthbearer.",
    "sasl.",
    "ssl.",
    "super.users",
];
/// The lists in a cluster's spec whose items have a `config`, and the key that identifies an item.
const NODE_LISTS: [(&str, &str); 2] = [("nodePools", "name"), ("nodeConfig", "node")];

/// Whose access a restore to an earlier point gives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Access {
    /// What both the point and the end of the backup allow.
    #[default]
    NeverWider,
    /// What the point allows, even if it was withdrawn later.
    OfThePoint,
}

/// The resources to restore. A warning names each one that is left out.
pub fn combine(point: &[Value], newest: &[Value], access: Access, warnings: &mut Vec<String>) -> Vec<Value> {
    let later: BTreeMap<_, _> = newest.iter().map(|resource| (identity(resource), resource)).collect();
    let defaults = LIMITS.map(|limit| {
        let clusters = point.iter().chain(newest).filter(|resource| kind(resource) == CLUSTER);
        clusters.map(|cluster| shortest_default(cluster, &limit)).max().unwrap_or(limit.default)
    });

    // The newest stores are those that the backup has worked with.
    let mut combined = Vec::from_iter(newest.iter().filter(|resource| kind(resource) == STORE).cloned());
    for resource in point.iter().filter(|resource| kind(resource) != STORE) {
        let later = later.get(&identity(resource)).copied();
        let restored = match access {
            Access::NeverWider => without_withdrawn_access(resource, later),
            Access::OfThePoint => Some(resource.clone()),
        };
        let Some(mut restored) = restored else {
            warnings.push(format!(
                "{} is left out, because it was removed after the point",
                kind_and_name(resource)
            ));
            continue;
        };

        match (kind(resource), later) {
            (CLUSTER, Some(later)) => update_cluster(&mut restored, later),
            (TOPIC, Some(later)) => keep_longer_retention(&mut restored, later, defaults),
            _ => {}
        }
        combined.push(restored);
    }

    combined
}

/// A resource that was renamed still stands for the same thing in Kafka.
fn identity(resource: &Value) -> (&str, &str) {
    (kind(resource), kafka_name(resource).unwrap_or(name(resource)))
}

/// `None` if nothing of the resource's access is left.
fn without_withdrawn_access(resource: &Value, later: Option<&Value>) -> Option<Value> {
    match (kind(resource), later) {
        (USER | TENANT | CONNECT, None) => None,
        (USER, Some(later)) => Some(narrowed_user(resource, later)),
        (TENANT, Some(later)) => {
            let mut tenant = later.clone();
            keep_common_items(&mut tenant, resource, "/spec/namespaces");
            (!items(&tenant, "/spec/namespaces").is_empty()).then_some(tenant)
        }
        (TOPIC, later) => {
            let mut topic = resource.clone();
            keep_common_items(&mut topic, later.unwrap_or(&Value::Null), "/spec/readers");
            Some(topic)
        }
        // Its ACLs follow from most of its spec.
        (CONNECTOR, Some(later)) => Some(later.clone()),
        // The restored config topic has it, so it needs a resource that stops it.
        (CONNECTOR, None) => {
            let mut connector = resource.clone();
            remove(&mut connector, "/spec", "acls");
            remove(&mut connector, "/spec", "writes");
            set(&mut connector, &["spec", "state"], json!("stopped"));
            Some(connector)
        }
        (CLUSTER, Some(later)) => Some(with_access_of(resource, later)),
        (CONFIG_MAP, Some(later)) => Some(later.clone()),
        _ => Some(resource.clone()),
    }
}

fn keep_common_items(resource: &mut Value, other: &Value, pointer: &str) {
    if let Some(Value::Array(own)) = resource.pointer_mut(pointer) {
        own.retain(|item| items(other, pointer).contains(item));
    }
}

/// The later user, with the ALLOW rules of both versions and the DENY rules of either.
fn narrowed_user(earlier: &Value, later: &Value) -> Value {
    const RULES: &str = "/spec/authorization/acls";
    let is_deny = |rule: &Value| text(rule, "/type") == "deny";
    let was_allowed = |rule: &Value, operation: &Value| {
        items(earlier, RULES).iter().any(|old| {
            let has_same_target = ["resource", "host"].iter().all(|field| old[field] == rule[field]);
            !is_deny(old) && has_same_target && items(old, "/operations").contains(operation)
        })
    };

    let mut rules = Vec::new();
    for rule in items(later, RULES) {
        let operations =
            items(rule, "/operations").iter().filter(|it| is_deny(rule) || was_allowed(rule, it));
        let operations = Vec::from_iter(operations.cloned());
        if !operations.is_empty() {
            let mut narrowed = rule.clone();
            set(&mut narrowed, &["operations"], operations.into());
            rules.push(narrowed);
        }
    }
    let removed = items(earlier, RULES).iter().filter(|rule| !items(later, RULES).contains(rule));
    rules.extend(removed.filter(|rule| is_deny(rule)).cloned());

    let mut user = later.clone();
    if rules != items(later, RULES) {
        set(&mut user, &["spec", "authorization"], json!({"type": "simple", "acls": rules}));
    }
    user
}

fn with_access_of(earlier: &Value, later: &Value) -> Value {
    let mut cluster = earlier.clone();
    for field in ACCESS_FIELDS {
        copy_field(&mut cluster, later, field);
    }

    let Some(spec) = cluster.get_mut("spec") else { return cluster };
    copy_access_properties(spec, &later["spec"]);
    for (field, key) in NODE_LISTS {
        for item in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
            let later_item =
                items(later, &format!("/spec/{field}")).iter().find(|other| other[key] == item[key]);
            copy_access_properties(item, later_item.unwrap_or(&Value::Null));
        }
    }
    cluster
}

fn copy_field(resource: &mut Value, source: &Value, field: &str) {
    match source["spec"].get(field) {
        Some(value) => set(resource, &["spec", field], value.clone()),
        None => drop(remove(resource, "/spec", field)),
    }
}

/// Both have a `config`.
fn copy_access_properties(parent: &mut Value, source: &Value) {
    let is_access = |key: &str| ACCESS_PROPERTIES.iter().any(|prefix| key.starts_with(prefix));
    if let Some(Value::Object(config)) = parent.get_mut("config") {
        config.retain(|key, _| !is_access(key));
    }
    for (key, value) in source["config"].as_object().into_iter().flatten().filter(|(key, _)| is_access(key)) {
        set(parent, &["config", key], value.clone());
    }
}

/// Gives a cluster the later stores, the later CAs, and the later retention if that is longer.
fn update_cluster(cluster: &mut Value, later: &Value) {
    copy_field(cluster, later, "backup");
    copy_field(cluster, later, "tieredStorage");
    for field in ottla_api::export::CA_FIELDS {
        remove(cluster, "/spec/security", field);
        if let Some(ca) = later.pointer(&format!("/spec/security/{field}")) {
            set(cluster, &["spec", "security", field], ca.clone());
        }
    }

    for limit in &LIMITS {
        raise_default(cluster, limit, shortest_default(later, limit));
    }
}

fn raise_default(cluster: &mut Value, limit: &RetentionLimit, minimum: i64) {
    let Some(spec) = cluster.get_mut("spec") else { return };
    let remove_properties = |parent: &mut Value| {
        for (key, _) in limit.properties {
            remove(parent, "/config", key);
        }
    };

    for (field, _) in NODE_LISTS {
        for item in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
            if configured(item, limit).is_some_and(|own| own < minimum) {
                remove_properties(item);
            }
        }
    }
    if configured(spec, limit).unwrap_or(limit.default) < minimum {
        remove_properties(spec);
        let value = if minimum == i64::MAX { -1 } else { minimum };
        set(spec, &["config", &limit.property()], value.into());
    }
}

fn shortest_default(cluster: &Value, limit: &RetentionLimit) -> i64 {
    let common = configured(&cluster["spec"], limit).unwrap_or(limit.default);
    let nodes = NODE_LISTS.into_iter().flat_map(|(field, _)| items(cluster, &format!("/spec/{field}")));
    nodes.filter_map(|node| configured(node, limit)).fold(common, i64::min)
}

/// The limit that the `config` of `parent` sets.
fn configured(parent: &Value, limit: &RetentionLimit) -> Option<i64> {
    limit.in_properties(|key| parent["config"].get(key).map(scalar_text))
}

fn keep_longer_retention(topic: &mut Value, later: &Value, defaults: [i64; 2]) {
    let later_policy = later.pointer("/spec/config/cleanup.policy");
    if let Some(policy) = later_policy.filter(|policy| !scalar_text(policy).contains("delete")) {
        set(topic, &["spec", "config", "cleanup.policy"], policy.clone());
    }

    for (RetentionLimit { topic_key, .. }, default) in LIMITS.into_iter().zip(defaults) {
        let limit =
            |value: Option<&Value>| value.and_then(|it| retention_limit(&scalar_text(it))).unwrap_or(default);
        let pointer = format!("/spec/config/{topic_key}");
        let later_value = later.pointer(&pointer);
        if limit(later_value) <= limit(topic.pointer(&pointer)) {
            continue;
        }

        match later_value {
            Some(value) => set(topic, &["spec", "config", topic_key], value.clone()),
            None => drop(remove(topic, "/spec/config", topic_key)),
        }
    }
}

fn scalar_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests;
