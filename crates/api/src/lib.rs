//! The API `ottla.dev/v1alpha1`: resource types, CEL rules, object names and condition reasons.
//!
//! Errors that can be detected from the object alone are rejected at admission, by the schema or a CEL rule.
//! Errors that depend on the cluster's state are reported as conditions. A field is added only once it has an
//! effect.

pub mod balance;
pub mod cluster;
pub mod conditions;
pub mod connect;
pub mod export;
pub mod ids;
pub mod json;
pub mod names;
pub mod network;
pub mod object_store;
pub mod pods;
pub mod properties;
pub mod reasons;
pub mod reassignment;
pub mod rollout;
pub mod tenant;
pub mod tls_route;
pub mod topic;
pub mod user;

pub use cluster::{KafkaCluster, KafkaClusterSpec, KafkaClusterStatus};
pub use connect::{KafkaConnect, KafkaConnector};
pub use object_store::{KafkaObjectStore, KafkaObjectStoreSpec};
pub use tenant::KafkaTenant;
pub use topic::{KafkaTopic, KafkaTopicSpec, KafkaTopicStatus};
pub use user::{KafkaUser, KafkaUserSpec, KafkaUserStatus};

use kube::core::DeserializeGuard;
use properties::{AUTHORIZER_CLASS, OPERATOR_OWNED_KEYS};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The API group.
pub const GROUP: &str = "ottla.dev";

/// Parses a duration such as `90s`, `5m`, `12h` or `7d`.
pub fn duration(text: &str) -> Option<std::time::Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 24 * 3600,
        _ => return None,
    };
    Some(std::time::Duration::from_secs(number.parse::<u64>().ok()?.saturating_mul(seconds)))
}

/// A `KafkaCluster` from the API server, or the error from deserializing it.
pub type GuardedCluster = DeserializeGuard<KafkaCluster>;

/// Whether data is deleted together with its resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// The data is kept.
    #[default]
    Retain,
    /// The data is deleted.
    Delete,
}

/// Kafka properties, with strings, numbers or booleans as values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ConfigMapping(pub BTreeMap<String, serde_json::Value>);

/// An entry of a [`ConfigMapping`] that cannot be rendered as a Kafka property.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("config[{key}]: {reason}")]
pub struct ConfigValueError {
    /// The property name.
    pub key: String,
    /// The problem with the name or value.
    pub reason: &'static str,
}

impl ConfigMapping {
    /// Nothing is configured.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Renders all values as strings, as Kafka expects them.
    ///
    /// # Errors
    /// Fails on the first entry with an invalid name, or whose value is null, a list, an object, or text that
    /// does not fit on one line of a properties file.
    pub fn rendered(&self) -> Result<BTreeMap<String, String>, ConfigValueError> {
        self.0.iter().map(|(key, value)| Ok((key.clone(), render(key, value)?))).collect()
    }

    /// Renders all values as strings for a JSON request, which allows any name and text of several lines.
    ///
    /// # Errors
    /// Fails on the first entry whose value is null, a list or an object.
    pub fn rendered_for_json(&self) -> Result<BTreeMap<String, String>, ConfigValueError> {
        self.0.iter().map(|(key, value)| Ok((key.clone(), render_scalar(key, value)?))).collect()
    }
}

fn render(key: &str, value: &serde_json::Value) -> Result<String, ConfigValueError> {
    let invalid = |reason| ConfigValueError { key: key.to_owned(), reason };
    if key.is_empty()
        || key.len() > 255
        || !key.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b))
    {
        return Err(invalid("not a valid property name (at most 255 letters, digits, '.', '-' and '_')"));
    }

    if value.as_str().is_some_and(|text| text.contains(['\n', '\r', '\0'])) {
        return Err(invalid("the value must be a single line"));
    }

    render_scalar(key, value)
}

fn render_scalar(key: &str, value: &serde_json::Value) -> Result<String, ConfigValueError> {
    let invalid = |reason| ConfigValueError { key: key.to_owned(), reason };
    match value {
        serde_json::Value::String(text) => Ok(text.clone()),
        serde_json::Value::Bool(flag) => Ok(flag.to_string()),
        serde_json::Value::Number(number) => Ok(render_number(number)),
        _ => Err(invalid("the value must be a string, a number or a boolean")),
    }
}

/// Renders whole numbers as integers, even if written as `1e9` in YAML, because Kafka parses them as `long`.
fn render_number(number: &serde_json::Number) -> String {
    const EXACT: f64 = 9_007_199_254_740_992.0;
    match number.as_f64() {
        Some(float) if number.is_f64() && float.fract() == 0.0 && float.abs() < EXACT => {
            format!("{float:.0}")
        }
        _ => number.to_string(),
    }
}

/// Schema of a cluster's `spec.config`. It allows unknown properties, but declares the operator-owned ones so
/// that CEL rules can reject them.
pub(crate) fn cluster_config_schema(_: &mut SchemaGenerator) -> Schema {
    let owned: serde_json::Map<_, _> = OPERATOR_OWNED_KEYS
        .iter()
        .map(|(key, hint)| {
            let effect = if *key == AUTHORIZER_CLASS { "Ignored" } else { "Not allowed" };
            let schema = serde_json::json!({
                "description": format!("{effect}: {hint}."),
                "x-kubernetes-int-or-string": true,
            });
            ((*key).to_owned(), schema)
        })
        .collect();

    let rules: Vec<_> = OPERATOR_OWNED_KEYS
        .iter()
        .filter(|(key, _)| *key != AUTHORIZER_CLASS)
        .map(|(key, hint)| {
            serde_json::json!({
                "rule": format!("!has(self.{})", key.replace('.', "__dot__")),
                "message": format!("spec.config[{key}] is set by the operator: {hint}"),
                "reason": "FieldValueForbidden",
            })
        })
        .collect();

    json_schema!({
        "type": "object",
        "maxProperties": 512,
        "properties": owned,
        "x-kubernetes-preserve-unknown-fields": true,
        "x-kubernetes-validations": rules,
    })
}

/// Schema of a map of arbitrary Kafka properties, which the operator validates during reconciliation.
pub(crate) fn config_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "maxProperties": 512, "x-kubernetes-preserve-unknown-fields": true })
}

/// Schema of a map from resource names to quantities.
pub(crate) fn quantities_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 16,
        "additionalProperties": {
            "x-kubernetes-int-or-string": true,
            "anyOf": [{"type": "integer"}, {"type": "string"}],
            "maxLength": 32,
            "pattern": r"^([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?$",
        },
    })
}

/// Schema of an arbitrary object, which the operator validates during reconciliation.
pub(crate) fn open_object_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapping(value: serde_json::Value) -> ConfigMapping {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn values_render_as_kafka_reads_them() {
        let config = mapping(serde_json::json!({
            "a": "text", "b": 1, "c": true, "d": 1e9, "e": 9_223_372_036_854_775_807_i64, "f": 0.5, "g": -1
        }));
        let rendered: Vec<_> = config.rendered().unwrap().into_values().collect();
        assert_eq!(rendered, ["text", "1", "true", "1000000000", "9223372036854775807", "0.5", "-1"]);
    }

    #[test]
    fn rejects_a_non_scalar_value_and_names_the_property() {
        for bad in [serde_json::json!(null), serde_json::json!([1]), serde_json::json!({"x": 1})] {
            let error = mapping(serde_json::json!({ "retention.ms": bad })).rendered().unwrap_err();
            assert_eq!(
                error.to_string(),
                "config[retention.ms]: the value must be a string, a number or a boolean"
            );
        }
    }

    #[test]
    fn rejects_line_breaks_in_names_and_values() {
        let error = mapping(serde_json::json!({"a": "1\nnode.id=7"})).rendered().unwrap_err();
        assert_eq!(error.key, "a");

        let error = mapping(serde_json::json!({"a=1\nb": "1"})).rendered().unwrap_err();
        assert!(error.reason.starts_with("not a valid property name"));
    }
}
