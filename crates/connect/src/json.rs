//! The accessors of `ottla_api::json`, and the comparisons that Connect adds. Building Kubernetes objects as
//! JSON passes the user's parts of a pod through unchanged, and adds no code for each kind.

use aws_lc_rs::digest::{SHA256, digest as sha256};
pub use ottla_api::json::*;
use serde_json::Value;

/// Removes the fields that are null or an empty list, as the API server does. Empty objects stay, because
/// they have a meaning in `emptyDir` and in selectors.
pub fn without_unset(mut value: Value) -> Value {
    fn prune(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|_, field| !field.is_null() && !field.as_array().is_some_and(Vec::is_empty));
                fields.values_mut().for_each(prune);
            }
            Value::Array(items) => items.iter_mut().for_each(prune),
            _ => {}
        }
    }

    prune(&mut value);
    value
}

/// Whether `live` has all fields of `desired` with the same values. It may have more, such as defaults.
pub fn includes(live: &Value, desired: &Value) -> bool {
    match (live, desired) {
        (Value::Object(live), Value::Object(desired)) => {
            desired.iter().all(|(key, value)| live.get(key).is_some_and(|field| includes(field, value)))
        }
        (Value::Array(live), Value::Array(desired)) => {
            live.len() == desired.len() && live.iter().zip(desired).all(|(item, value)| includes(item, value))
        }
        _ => live == desired,
    }
}

/// The first 128 bits of the value's SHA-256, in hexadecimal.
pub fn digest(value: &Value) -> String {
    let mut canonical = value.clone();
    canonical.sort_all_objects();

    let hash = sha256(&SHA256, canonical.to_string().as_bytes());
    hash.as_ref().iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn defaults_are_no_difference_but_changed_and_added_items_are() {
        let desired = json!({"spec": {"ports": [{"port": 1}]}});
        assert!(includes(
            &json!({"spec": {"ports": [{"port": 1, "protocol": "TCP"}], "type": "a"}}),
            &desired
        ));
        assert!(!includes(&json!({"spec": {"ports": [{"port": 2}]}}), &desired));
        assert!(!includes(&json!({"spec": {"ports": [{"port": 1}, {"port": 2}]}}), &desired));
        assert!(!includes(&json!({"spec": {}}), &desired));
    }

    #[test]
    fn unset_fields_are_removed_and_empty_objects_stay() {
        let value = json!({"a": null, "b": [], "c": [{"emptyDir": {}, "d": null}]});
        assert_eq!(without_unset(value), json!({"c": [{"emptyDir": {}}]}));
    }
}
