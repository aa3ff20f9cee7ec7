//! Decides which of a cluster's members (topics, users, tenants and Kafka Connect) are exported. Resources
//! that are in effect get an owner annotation, so that they still win name conflicts after a restore.

use std::collections::BTreeSet;

use jiff::Timestamp;
use ottla_api::names::OWNER;
use ottla_api::tenant::GRANTED_AT;
use ottla_api::user::EXPORTED_AT;
use serde_json::{Map, Value};

use crate::connect_resources::connect_of;
use crate::object::{
    CONNECT, CONNECTOR, TENANT, TOPIC, USER, annotate, annotation, has_field, has_reason, is_terminating,
    kind, kind_and_name, list, name, set, text,
};

/// Condition reasons of rejected resources. Such a resource has no effect now, but could take effect in a
/// restored cluster.
const REJECTION_REASONS: [&str; 3] = ["Conflict", "PrefixOverlaps", "TopicExists"];

pub fn belongs_to_cluster(object: &Value, cluster: &Value) -> bool {
    text(object, "/spec/cluster") == name(cluster)
        && ["", text(cluster, "/metadata/namespace")].contains(&text(object, "/spec/clusterNamespace"))
}

/// The cluster's members, with a warning for each one that is left out.
pub fn select<'a>(cluster: &Value, objects: &'a [Value], warnings: &mut Vec<String>) -> Vec<&'a Value> {
    let is_member = |object: &&Value| {
        let connect = connect_of(object, objects)
            .filter(|connect| exclusion_reason(connect, &BTreeSet::new()).is_none());
        belongs_to_cluster(connect.unwrap_or(object), cluster)
    };
    let mut members: Vec<_> = objects.iter().filter(is_member).collect();
    let owned_topics: BTreeSet<&str> = members
        .iter()
        .copied()
        .filter(|member| kind(member) == TOPIC && is_in_effect(member))
        .map(topic_name)
        .collect();

    members.retain(|member| {
        let Some(cause) = exclusion_reason(member, &owned_topics) else { return true };
        warnings.push(format!("{} is left out, because {cause}", kind_and_name(member)));
        false
    });
    members
}

/// Adds the annotations with the owner, the export time and the grant times. The operator needs them after a
/// restore, because the status is not exported.
pub fn with_export_annotations(member: &Value, now: Timestamp) -> Value {
    if [CONNECT, CONNECTOR].contains(&kind(member)) {
        return with_explicit_group(member);
    }

    let mut annotated = member.clone();
    if is_in_effect(member) {
        annotate(&mut annotated, OWNER, name(member));
    }

    // Keep the old export time while a part of that export is withheld. A newer time would apply it.
    if !has_reason(member, "AccessWithdrawn") && !has_reason(member, "ConfigWithheld") {
        annotate(&mut annotated, EXPORTED_AT, &format!("{now:.3}"));
    }
    if let Some(times) = grant_times(member) {
        annotate(&mut annotated, GRANTED_AT, &times);
    }
    annotated
}

/// The default group of a KafkaConnect has its namespace, and a restore may use another. The workers would
/// then find neither their connectors nor their offsets.
pub fn with_explicit_group(resource: &Value) -> Value {
    let mut explicit = resource.clone();
    if kind(resource) == CONNECT && !has_field(resource, "/spec/groupId") {
        let group = format!("{}.{}", text(resource, "/metadata/namespace"), name(resource));
        set(&mut explicit, &["spec", "groupId"], group.into());
    }
    explicit
}

/// When a tenant's namespaces got its prefix, as JSON. An older operator does not record that.
fn grant_times(member: &Value) -> Option<String> {
    if let Some(recorded) = member.pointer("/status/grantedAt") {
        return Some(recorded.to_string());
    }
    if kind(member) != TENANT || annotation(member, GRANTED_AT).is_some() {
        return None;
    }

    // A tenant that has not taken effect has no grant yet.
    member.pointer("/status/usage")?;
    let created = member.pointer("/metadata/creationTimestamp")?;
    let namespaces = list(member, "/spec/namespaces").iter().filter_map(Value::as_str);
    let times: Map<_, _> = namespaces.map(|namespace| (namespace.to_owned(), created.clone())).collect();
    Some(Value::Object(times).to_string())
}

fn exclusion_reason(member: &Value, owned_topics: &BTreeSet<&str>) -> Option<String> {
    if is_terminating(member) {
        let access = if kind(member) == USER { ". Its access may still be in the backup" } else { "" };
        return Some(format!("it is being deleted{access}"));
    }
    if let Some(reason) = REJECTION_REASONS.iter().find(|reason| has_reason(member, reason)) {
        return Some(format!("it is rejected with {reason}. Correct or delete it"));
    }
    if kind(member) != TOPIC || is_in_effect(member) {
        return None;
    }

    // The `Conflict` reason is not yet set while a KafkaTopic is new or its cluster is hibernated.
    if owned_topics.contains(topic_name(member)) {
        return Some("another KafkaTopic owns its topic. Correct or delete it".to_owned());
    }
    has_field(member, "/spec/restore").then(|| "its spec.restore has not succeeded".to_owned())
}

fn is_in_effect(member: &Value) -> bool {
    let has_created = |field: &str| !list(member, &format!("/status/made/{field}")).is_empty();
    match kind(member) {
        TOPIC => has_field(member, "/status/topicId"),
        TENANT => has_field(member, "/status/usage"),
        _ => {
            has_field(member, "/status/secret")
                || ["acls", "passwords", "quotas"].into_iter().any(has_created)
        }
    }
}

fn topic_name(topic: &Value) -> &str {
    topic.pointer("/spec/topicName").and_then(Value::as_str).unwrap_or_else(|| name(topic))
}
