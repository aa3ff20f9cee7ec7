//! Reads and builds Kubernetes objects as JSON. That passes the user's parts of a pod through unchanged, and
//! adds no code for each kind.

use aws_lc_rs::digest::{SHA256, digest as sha256};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The string at this JSON pointer, or an empty one.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The items of the list at this JSON pointer, or none.
pub fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// The value at this JSON pointer, if it exists and has this type.
pub fn parse<T: DeserializeOwned>(object: &Value, pointer: &str) -> Option<T> {
    T::deserialize(object.pointer(pointer)?).ok()
}

pub fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

pub fn uid(object: &Value) -> &str {
    text(object, "/metadata/uid")
}

pub fn resource_version(object: &Value) -> &str {
    text(object, "/metadata/resourceVersion")
}

pub fn generation(object: &Value) -> Option<i64> {
    object.pointer("/metadata/generation")?.as_i64()
}

pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/labels")?.get(key)?.as_str()
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.pointer("/metadata/annotations")?.get(key)?.as_str()
}

pub fn is_terminating(object: &Value) -> bool {
    !text(object, "/metadata/deletionTimestamp").is_empty()
}

/// The decoded value of a Secret's key.
pub fn secret_bytes(secret: &Value, key: &str) -> Option<Vec<u8>> {
    STANDARD.decode(secret.get("data")?.get(key)?.as_str()?).ok()
}

/// The decoded value of a Secret's key, if it is text.
pub fn secret_text(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(secret_bytes(secret, key)?).ok()
}

/// A value for a Secret's `data`.
pub fn secret_value(bytes: impl AsRef<[u8]>) -> Value {
    STANDARD.encode(bytes).into()
}

/// Sets the field at `path`, and creates the objects that lead to it.
pub fn set(object: &mut Value, path: &[&str], value: Value) {
    let Some((key, rest)) = path.split_first() else {
        *object = value;
        return;
    };

    if !object.is_object() {
        *object = Value::Object(serde_json::Map::new());
    }
    if let Value::Object(fields) = object {
        set(fields.entry(*key).or_insert(Value::Null), rest, value);
    }
}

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
