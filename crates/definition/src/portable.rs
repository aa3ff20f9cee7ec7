//! Removes from an object what ties it to the original cluster.

use ottla_api::cluster::state_listener_security;
use ottla_api::connect::names::RESUMED_ON;
use ottla_api::json::{has_field, kind, name, remove, set, text};
use ottla_api::names::{self, SECRETS_EXPORTED, STORE_CHANGE, STORE_TAKEOVER};
use serde_json::{Value, json};

use crate::object::{CONNECT, TOPIC};

/// Annotations that describe the original objects, or pause or approve actions on the original cluster.
const DROPPED_ANNOTATIONS: [&str; 6] = [
    names::PAUSE_RECONCILIATION,
    RESUMED_ON,
    SECRETS_EXPORTED,
    STORE_TAKEOVER,
    STORE_CHANGE,
    "kubectl.kubernetes.io/last-applied-configuration",
];

/// Strips the status, the namespace, server-side metadata and other fields tied to the original cluster.
pub fn to_portable(object: &Value) -> Value {
    let mut object = object.clone();
    remove(&mut object, "", "status");
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|key, _| ["name", "labels", "annotations"].contains(&key.as_str()));
    }
    if let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| {
            !DROPPED_ANNOTATIONS.contains(&key.as_str())
                && !key.starts_with(names::CERTIFICATE_REQUEST_PREFIX)
        });
    }
    if object.pointer("/metadata/annotations") == Some(&json!({})) {
        remove(&mut object, "/metadata", "annotations");
    }

    ottla_api::network::mask_ranges(&mut object);
    remove(&mut object, "/spec", "clusterNamespace");
    if kind(&object) == TOPIC {
        remove(&mut object, "/spec", "restore");
    }
    object
}

/// A copy of the KafkaCluster `old` that restores from `old`'s backup.
pub fn with_restore_spec(old: &Value) -> Value {
    let mut cluster = old.clone();
    let restore =
        json!({"store": text(old, "/spec/backup/store"), "clusterId": text(old, "/status/clusterId")});
    set(&mut cluster, &["spec", "restore"], restore);
    make_new(&mut cluster);
    cluster
}

/// Removes from a KafkaCluster what only the original can have.
pub(crate) fn make_new(cluster: &mut Value) {
    // The listeners of the restored cluster are new to the operator.
    if let Some(spec) = cluster.get_mut("spec") {
        state_listener_security(spec);
    }
    // A hibernated cluster would never restore.
    remove(cluster, "/spec", "mode");
    // That decision was about an earlier backup.
    remove(cluster, "/spec/backup", "startEmpty");
    // The restored cluster uploads its own remote segments.
    remove(cluster, "/spec/tieredStorage", "keyPrefix");
    // The restored cluster lacks the PVCs and Services that were inherited from Strimzi or Bitnami.
    if remove(cluster, "/spec", "adoption").is_some() {
        let listeners = cluster.pointer_mut("/spec/listeners").and_then(Value::as_array_mut);
        for listener in listeners.into_iter().flatten() {
            remove(listener, "", "advertised");
        }
    }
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
