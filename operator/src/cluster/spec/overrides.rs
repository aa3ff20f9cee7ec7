//! Parses `podOverrides`, a partial pod template. Kubernetes may be newer than this release, so unknown
//! fields are passed through for the API server to validate ([`super::unknown_fields`]). All other Kubernetes
//! types embedded in the spec are parsed strictly.

use super::{Invalid, pods, unknown_fields};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use ottla_api::{cluster::NodePool, names};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// Returns the overrides as a pod template, and separately their unknown fields.
///
/// # Errors
/// A field is invalid or reserved by the operator.
pub fn parse(pool: &NodePool) -> Result<(Option<PodTemplateSpec>, Option<Value>), Invalid> {
    let Some(value) = &pool.pod_overrides else { return Ok((None, None)) };

    let field = format!("spec.nodePools[{}].podOverrides", pool.name);
    let mut value = value.clone();
    default_containers(&mut value);
    stringify_quantities(&mut value);

    let (template, recognized) = round_trip::<PodTemplateSpec>(&field, &value)?;
    check_reserved_keys(&field, &template)?;
    Ok((Some(template), unknown_fields::extract(&value, &recognized)))
}

/// Rejects overrides of the labels, annotations and variables that the operator relies on.
fn check_reserved_keys(field: &str, template: &PodTemplateSpec) -> Result<(), Invalid> {
    if let Some(metadata) = &template.metadata {
        pods::check_keys(&format!("{field}.metadata.labels"), &metadata.labels.clone().unwrap_or_default())?;
        pods::check_keys(
            &format!("{field}.metadata.annotations"),
            &metadata.annotations.clone().unwrap_or_default(),
        )?;
    }

    let containers = template.spec.iter().flat_map(|s| &s.containers);
    let broker = containers.filter(|c| c.name == names::BROKER_CONTAINER);
    broker
        .flat_map(|c| c.env.iter().flatten())
        .try_for_each(|v| pods::check_not_reserved(&format!("{field}, variable {}", v.name), &v.name))
}

/// Parses an embedded Kubernetes type, and rejects unknown fields instead of dropping them. `type_name`
/// describes the type in error messages.
///
/// # Errors
/// A field is invalid or unknown.
pub fn parse_strict<T: DeserializeOwned + Serialize>(
    field: &str,
    value: &Value,
    type_name: &str,
) -> Result<T, Invalid> {
    let (parsed, recognized) = round_trip(field, value)?;
    match first_unknown_path(value, &recognized) {
        Some(path) => Err(invalid_field(format!("{field}{path}"), format!("is not a field of {type_name}"))),
        None => Ok(parsed),
    }
}

/// Deserializes `value`, and serializes the result again to show which fields were recognized.
fn round_trip<T: DeserializeOwned + Serialize>(field: &str, value: &Value) -> Result<(T, Value), Invalid> {
    let invalid = |e: serde_json::Error| invalid_field(field.to_owned(), e.to_string());
    let parsed: T = serde_json::from_value(value.clone()).map_err(invalid)?;
    let recognized = serde_json::to_value(&parsed).map_err(invalid)?;
    Ok((parsed, recognized))
}

/// Accepts `cpu: 2` as well as `cpu: "2"`, as Kubernetes does.
fn stringify_quantities(value: &mut Value) {
    match value {
        Value::Object(map) => map.iter_mut().for_each(|(key, inner)| match inner {
            Value::Object(amounts) if key == "requests" || key == "limits" => {
                for amount in amounts.values_mut().filter(|v| v.is_number()) {
                    *amount = Value::String(amount.to_string());
                }
            }
            _ => stringify_quantities(inner),
        }),
        Value::Array(list) => list.iter_mut().for_each(stringify_quantities),
        _ => {}
    }
}

/// `spec.containers` is required in the type and optional in an override.
fn default_containers(template: &mut Value) {
    if let Some(spec) = template.get_mut("spec").and_then(Value::as_object_mut) {
        spec.entry("containers").or_insert_with(|| serde_json::json!([]));
    }
}

/// The first path in `input` that is missing from `recognized`.
fn first_unknown_path(input: &Value, recognized: &Value) -> Option<String> {
    use Value::{Array, Null, Object};
    match (input, recognized) {
        (Object(input), Object(recognized)) => {
            input.iter().filter(|(_, v)| **v != Null).find_map(|(key, value)| {
                let inner = match recognized.get(key) {
                    None => String::new(),
                    Some(other) => first_unknown_path(value, other)?,
                };
                Some(format!(".{key}{inner}"))
            })
        }
        (Array(input), Array(recognized)) => {
            input.iter().zip(recognized).enumerate().find_map(|(index, (value, other))| {
                first_unknown_path(value, other).map(|inner| format!("[{index}]{inner}"))
            })
        }
        _ => None,
    }
}

fn invalid_field(field: String, reason: impl Into<String>) -> Invalid {
    Invalid::Spec { field, reason: reason.into() }
}
