//! Kubernetes objects as raw JSON, which keeps the fields that this release does not know.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_api::reasons::Reason;
use serde_json::{Map, Value};

/// The kind `KafkaCluster`.
pub const CLUSTER: &str = "KafkaCluster";
/// The kind `ConfigMap`.
pub const CONFIG_MAP: &str = "ConfigMap";
/// The kind `KafkaConnect`.
pub const CONNECT: &str = "KafkaConnect";
/// The kind `KafkaConnector`.
pub const CONNECTOR: &str = "KafkaConnector";
/// The kind `Secret`.
pub const SECRET: &str = "Secret";
/// The kind `KafkaObjectStore`.
pub const STORE: &str = "KafkaObjectStore";
/// The kind `KafkaTenant`.
pub const TENANT: &str = "KafkaTenant";
/// The kind `KafkaTopic`.
pub const TOPIC: &str = "KafkaTopic";
/// The kind `KafkaUser`.
pub const USER: &str = "KafkaUser";

/// Empty if there is no string at this JSON pointer.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Whether the value at this JSON pointer exists and is not null.
pub fn has_field(object: &Value, pointer: &str) -> bool {
    object.pointer(pointer).is_some_and(|value| !value.is_null())
}

/// Empty if it has none.
pub fn kind(object: &Value) -> &str {
    text(object, "/kind")
}

/// Its `metadata.name`.
pub fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// The name of a topic or a user in Kafka, or a tenant's prefix. `None` for other kinds.
pub fn kafka_name(resource: &Value) -> Option<&str> {
    let field = match kind(resource) {
        TOPIC => "/spec/topicName",
        TENANT => "/spec/prefix",
        USER => "/spec/userName",
        _ => return None,
    };
    Some(resource.pointer(field).and_then(Value::as_str).unwrap_or(name(resource)))
}

/// The kind and the name, for messages.
pub fn kind_and_name(object: &Value) -> String {
    format!("{} {}", kind(object), name(object))
}

/// Whether it is being deleted.
pub fn is_terminating(object: &Value) -> bool {
    has_field(object, "/metadata/deletionTimestamp")
}

/// The value of a label.
pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/labels")?.get(key)?.as_str()
}

/// The value of an annotation.
pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/annotations")?.get(key)?.as_str()
}

/// Sets an annotation.
pub fn annotate(object: &mut Value, key: &str, value: &str) {
    set(object, &["metadata", "annotations", key], value.into());
}

/// The items of the list at this JSON pointer.
pub fn list<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Whether one of its conditions has this reason.
pub fn has_reason(object: &Value, reason: Reason) -> bool {
    list(object, "/status/conditions").iter().any(|condition| text(condition, "/reason") == reason)
}

/// Creates the parents that are missing.
pub fn set(object: &mut Value, path: &[&str], value: Value) {
    let Some((key, rest)) = path.split_first() else {
        *object = value;
        return;
    };

    if !object.is_object() {
        *object = Value::Object(Map::new());
    }
    if let Value::Object(fields) = object {
        set(fields.entry(*key).or_insert(Value::Null), rest, value);
    }
}

/// Removes a key from the object at the JSON pointer `parent`.
pub fn remove(object: &mut Value, parent: &str, key: &str) -> Option<Value> {
    object.pointer_mut(parent)?.as_object_mut()?.remove(key)
}

/// The decoded value of a Secret's key.
pub fn secret_text(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret.get("data")?.get(key)?.as_str()?).ok()?).ok()
}

/// Sets a Secret's key.
pub fn set_secret_text(secret: &mut Value, key: &str, text: &str) {
    set(secret, &["data", key], STANDARD.encode(text).into());
}
