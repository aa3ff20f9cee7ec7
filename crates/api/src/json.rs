//! Reads and edits Kubernetes objects as raw JSON, which keeps the fields that this release does not know.
//!
//! A `pointer` is a JSON pointer (RFC 6901). A field that is missing or has another type reads as empty.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The value at `pointer`, or null.
pub fn at<'a>(object: &'a Value, pointer: &str) -> &'a Value {
    object.pointer(pointer).unwrap_or(&Value::Null)
}

/// Whether the value at `pointer` exists and is not null.
pub fn has_field(object: &Value, pointer: &str) -> bool {
    !at(object, pointer).is_null()
}

/// The string at `pointer`.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    at(object, pointer).as_str().unwrap_or_default()
}

/// The items of the list at `pointer`.
pub fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    at(object, pointer).as_array().map_or(&[], Vec::as_slice)
}

/// A copy of the map at `pointer`.
pub fn entries(object: &Value, pointer: &str) -> Map<String, Value> {
    at(object, pointer).as_object().cloned().unwrap_or_default()
}

/// The value at `pointer`, if it exists and has this type.
pub fn parse<T: DeserializeOwned>(object: &Value, pointer: &str) -> Option<T> {
    T::deserialize(object.pointer(pointer)?).ok()
}

/// Its `kind`.
pub fn kind(object: &Value) -> &str {
    text(object, "/kind")
}

/// Its `metadata.name`.
pub fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// Its `metadata.namespace`.
pub fn namespace(object: &Value) -> &str {
    text(object, "/metadata/namespace")
}

/// Its `metadata.uid`.
pub fn uid(object: &Value) -> &str {
    text(object, "/metadata/uid")
}

/// Its `metadata.resourceVersion`.
pub fn resource_version(object: &Value) -> &str {
    text(object, "/metadata/resourceVersion")
}

/// Its `metadata.generation`.
pub fn generation(object: &Value) -> Option<i64> {
    at(object, "/metadata/generation").as_i64()
}

/// The value of a label.
pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    at(object, "/metadata/labels").get(key)?.as_str()
}

/// The value of an annotation.
pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    at(object, "/metadata/annotations").get(key)?.as_str()
}

/// Whether it is being deleted.
pub fn is_terminating(object: &Value) -> bool {
    has_field(object, "/metadata/deletionTimestamp")
}

/// The status condition of this type, or null.
pub fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    let mut conditions = items(object, "/status/conditions").iter();
    conditions.find(|condition| at(condition, "/type") == type_).unwrap_or(&Value::Null)
}

/// Whether the condition of this type has the status `True`.
pub fn is_condition_true(object: &Value, type_: &str) -> bool {
    text(condition(object, type_), "/status") == "True"
}

/// The decoded value of a Secret's key.
pub fn secret_bytes(secret: &Value, key: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(secret.get("data")?.get(key)?.as_str()?).ok()
}

/// The decoded value of a Secret's key, if it is text.
pub fn secret_text(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(secret_bytes(secret, key)?).ok()
}

/// Encodes a value for a Secret's `data`.
pub fn secret_value(bytes: impl AsRef<[u8]>) -> Value {
    BASE64_STANDARD.encode(bytes).into()
}

/// Sets the field at `path`, and creates the objects that lead to it.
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

/// Removes a key from the object at the pointer `parent`.
pub fn remove(object: &mut Value, parent: &str, key: &str) -> Option<Value> {
    object.pointer_mut(parent)?.as_object_mut()?.remove(key)
}

/// Sets an annotation.
pub fn annotate(object: &mut Value, key: &str, value: &str) {
    set(object, &["metadata", "annotations", key], value.into());
}

/// Sets a Secret's key.
pub fn set_secret_text(secret: &mut Value, key: &str, text: &str) {
    set(secret, &["data", key], secret_value(text));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_missing_or_mistyped_field_reads_as_empty() {
        let object = json!({"number": 1, "null": null, "metadata": {"labels": {"a": 1}}});
        for pointer in ["/number", "/null", "/missing", "/number/child"] {
            assert_eq!(text(&object, pointer), "");
            assert!(items(&object, pointer).is_empty() && entries(&object, pointer).is_empty());
            assert_eq!(has_field(&object, pointer), pointer == "/number");
        }
        assert_eq!(label(&object, "a"), None);
    }

    #[test]
    fn setting_a_field_creates_its_parents_and_keeps_its_siblings() {
        let mut secret = json!({"metadata": {"name": "ada", "annotations": null}});
        annotate(&mut secret, "ottla.dev/owner", "shop");
        set_secret_text(&mut secret, "password", "ä");

        assert_eq!((name(&secret), annotation(&secret, "ottla.dev/owner")), ("ada", Some("shop")));
        assert_eq!(text(&secret, "/data/password"), "w6Q=");
        assert_eq!(secret_text(&secret, "password").as_deref(), Some("ä"));
    }

    #[test]
    fn a_condition_is_found_by_its_type() {
        let conditions =
            json!([{"type": "Degraded", "status": "False"}, {"type": "Ready", "status": "True"}]);
        let object = json!({"status": {"conditions": conditions}});
        let are_true = ["Degraded", "Ready", "Other"].map(|type_| is_condition_true(&object, type_));
        assert_eq!(are_true, [false, true, false]);
    }
}
