//! Kubernetes objects as raw JSON, which keeps the fields that this release does not know.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

pub const CLUSTER: &str = "KafkaCluster";
pub const CONFIG_MAP: &str = "ConfigMap";
pub const CONNECT: &str = "KafkaConnect";
pub const CONNECTOR: &str = "KafkaConnector";
pub const SECRET: &str = "Secret";
pub const STORE: &str = "KafkaObjectStore";
pub const TENANT: &str = "KafkaTenant";
pub const TOPIC: &str = "KafkaTopic";
pub const USER: &str = "KafkaUser";

/// Empty if there is no string at this JSON pointer.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub fn has_field(object: &Value, pointer: &str) -> bool {
    object.pointer(pointer).is_some_and(|value| !value.is_null())
}

pub fn kind(object: &Value) -> &str {
    text(object, "/kind")
}

pub fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// The kind and the name, for messages.
pub fn kind_and_name(object: &Value) -> String {
    format!("{} {}", kind(object), name(object))
}

pub fn is_terminating(object: &Value) -> bool {
    has_field(object, "/metadata/deletionTimestamp")
}

pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/labels")?.get(key)?.as_str()
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/annotations")?.get(key)?.as_str()
}

pub fn annotate(object: &mut Value, key: &str, value: &str) {
    set(object, &["metadata", "annotations", key], value.into());
}

/// The items of the list at this JSON pointer.
pub fn list<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

pub fn has_reason(object: &Value, reason: &str) -> bool {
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

pub fn remove(object: &mut Value, parent: &str, key: &str) -> Option<Value> {
    object.pointer_mut(parent)?.as_object_mut()?.remove(key)
}

/// The decoded value of a Secret's key.
pub fn secret_text(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret.get("data")?.get(key)?.as_str()?).ok()?).ok()
}

pub fn set_secret_text(secret: &mut Value, key: &str, text: &str) {
    set(secret, &["data", key], STANDARD.encode(text).into());
}
