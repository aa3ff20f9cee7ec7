//! Decides which of a cluster's members (topics, users, tenants and Kafka Connect) are exported. Resources
//! that are in effect get an owner annotation, so that they still win name conflicts after a restore.

use std::collections::BTreeSet;

use jiff::Timestamp;
use ottla_api::json::{annotate, annotation, has_field, is_terminating, items, kind, name, remove, text};
use ottla_api::names::OWNER;
use ottla_api::reasons::Reason;
use ottla_api::reasons::tenant::{ACCESS_WITHDRAWN, PREFIX_OVERLAPS};
use ottla_api::reasons::topic::{CONFIG_WITHHELD, CONFLICT, TOPIC_EXISTS};
use ottla_api::tenant::GRANTED_AT;
use ottla_api::user::EXPORTED_AT;
use serde_json::{Map, Value};

use crate::object::{CONNECT, CONNECTOR, TENANT, TOPIC, USER, has_reason, kafka_name, kind_and_name};
use crate::portable::with_explicit_group;

/// Condition reasons of rejected resources. Such a resource has no effect now, but could take effect in a
/// restored cluster.
const REJECTION_REASONS: [Reason; 3] = [CONFLICT, PREFIX_OVERLAPS, TOPIC_EXISTS];

/// What is known about a cluster's members so far.
#[derive(Debug)]
pub struct Members {
    cluster: String,
    namespace: String,
    connects: BTreeSet<String>,
    owned_topics: BTreeSet<String>,
    /// One for each member that is left out.
    pub warnings: Vec<String>,
}

impl Members {
    /// Starts with no member.
    pub fn of(cluster: &Value) -> Self {
        Self {
            cluster: name(cluster).to_owned(),
            namespace: text(cluster, "/metadata/namespace").to_owned(),
            connects: BTreeSet::new(),
            owned_topics: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }

    /// Whether [`Self::admits`] needs to know all other objects first.
    pub fn depends_on_others(object: &Value) -> bool {
        kind(object) == CONNECTOR || (kind(object) == TOPIC && !is_in_effect(object))
    }

    /// Whether the resource names this cluster.
    pub fn includes(&self, object: &Value) -> bool {
        text(object, "/spec/cluster") == self.cluster
            && ["", &self.namespace].contains(&text(object, "/spec/clusterNamespace"))
    }

    /// Takes note of an object of the namespace.
    pub fn note(&mut self, object: &Value) {
        if !self.includes(object) {
            return;
        }
        if kind(object) == CONNECT && exclusion_reason(object, &self.owned_topics).is_none() {
            self.connects.insert(name(object).to_owned());
        }
        if kind(object) == TOPIC && is_in_effect(object) {
            self.owned_topics.extend(kafka_name(object).map(str::to_owned));
        }
    }

    /// Whether the object is a member to export.
    pub fn admits(&mut self, object: &Value) -> bool {
        let is_connector = kind(object) == CONNECTOR && self.connects.contains(text(object, "/spec/connect"));
        if !is_connector && !self.includes(object) {
            return false;
        }

        let Some(cause) = exclusion_reason(object, &self.owned_topics) else { return true };
        self.warnings.push(format!("{} is left out, because {cause}", kind_and_name(object)));
        false
    }
}

/// Adds the annotations with the owner, the export time and the grant times. The operator needs them after a
/// restore, because the status is not exported. A definition in a backup has no time, so that it changes only
/// with its resources.
pub(crate) fn with_export_annotations(member: &Value, now: Option<Timestamp>) -> Value {
    if [CONNECT, CONNECTOR].contains(&kind(member)) {
        return with_explicit_group(member);
    }

    let mut annotated = member.clone();
    if is_in_effect(member) {
        annotate(&mut annotated, OWNER, name(member));
    }

    // Keep the old export time while a part of that export is withheld. A newer time would apply it.
    if !has_reason(member, ACCESS_WITHDRAWN) && !has_reason(member, CONFIG_WITHHELD) {
        match now {
            Some(now) => annotate(&mut annotated, EXPORTED_AT, &format!("{now:.3}")),
            None => drop(remove(&mut annotated, "/metadata/annotations", EXPORTED_AT)),
        }
    }
    if let Some(times) = grant_times(member) {
        annotate(&mut annotated, GRANTED_AT, &times);
    }
    annotated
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
    let namespaces = items(member, "/spec/namespaces").iter().filter_map(Value::as_str);
    let times: Map<_, _> = namespaces.map(|namespace| (namespace.to_owned(), created.clone())).collect();
    Some(Value::Object(times).to_string())
}

fn exclusion_reason(member: &Value, owned_topics: &BTreeSet<String>) -> Option<String> {
    if is_terminating(member) {
        let access = if kind(member) == USER { ". Its access may still be in the backup" } else { "" };
        return Some(format!("it is being deleted{access}"));
    }
    if let Some(reason) = REJECTION_REASONS.iter().find(|reason| has_reason(member, **reason)) {
        return Some(format!("it is rejected with {reason}. Correct or delete it"));
    }
    if kind(member) != TOPIC || is_in_effect(member) {
        return None;
    }

    // The `Conflict` reason is not yet set while a KafkaTopic is new or its cluster is hibernated.
    if kafka_name(member).is_some_and(|topic| owned_topics.contains(topic)) {
        return Some("another KafkaTopic owns its topic. Correct or delete it".to_owned());
    }
    has_field(member, "/spec/restore").then(|| "its spec.restore has not succeeded".to_owned())
}

fn is_in_effect(member: &Value) -> bool {
    let has_created = |field: &str| !items(member, &format!("/status/made/{field}")).is_empty();
    match kind(member) {
        TOPIC => has_field(member, "/status/topicId"),
        TENANT => has_field(member, "/status/usage"),
        _ => {
            has_field(member, "/status/secret")
                || ["acls", "passwords", "quotas"].into_iter().any(has_created)
        }
    }
}
