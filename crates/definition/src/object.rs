//! The kinds of objects in a definition, and what identifies them. `ottla_api::json` reads their fields.

use ottla_api::json::{items, kind, name, text};
use ottla_api::reasons::Reason;
use serde_json::Value;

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

/// Whether one of its conditions has this reason.
pub fn has_reason(object: &Value, reason: Reason) -> bool {
    items(object, "/status/conditions").iter().any(|condition| text(condition, "/reason") == reason)
}
