//! Reads the objects of Kubernetes, Strimzi and Helm as JSON, and builds merge patches (RFC 7386).

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value, json};

/// Access by JSON pointer. A missing field reads as empty.
pub(crate) trait Fields {
    fn at(&self, pointer: &str) -> &Value;

    fn text(&self, pointer: &str) -> &str {
        self.at(pointer).as_str().unwrap_or_default()
    }

    fn items(&self, pointer: &str) -> &[Value] {
        self.at(pointer).as_array().map_or(&[], Vec::as_slice)
    }

    fn entries(&self, pointer: &str) -> Map<String, Value> {
        self.at(pointer).as_object().cloned().unwrap_or_default()
    }

    fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.at("/metadata/labels").get(key)?.as_str()
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.at("/metadata/annotations").get(key)?.as_str()
    }

    fn has_labels(&self, selector: &Map<String, Value>) -> bool {
        selector.iter().all(|(key, value)| self.label(key) == value.as_str())
    }

    fn condition(&self, type_: &str) -> &Value {
        self.items("/status/conditions")
            .iter()
            .find(|condition| condition.at("/type") == type_)
            .unwrap_or(&Value::Null)
    }

    fn is_condition_true(&self, condition: &str) -> bool {
        self.condition(condition).at("/status") == "True"
    }

    fn is_terminating(&self) -> bool {
        !self.at("/metadata/deletionTimestamp").is_null()
    }

    fn is_generation_observed(&self) -> bool {
        self.at("/status/observedGeneration") == self.at("/metadata/generation")
    }

    /// A value of a Secret.
    fn decoded(&self, key: &str) -> Option<String> {
        String::from_utf8(BASE64_STANDARD.decode(self.at("/data").get(key)?.as_str()?).ok()?).ok()
    }
}

impl Fields for Value {
    fn at(&self, pointer: &str) -> &Value {
        self.pointer(pointer).unwrap_or(&Value::Null)
    }
}

pub(crate) fn secret(name: &str, labels: &Value, data: &[(&str, &str)]) -> Value {
    let data: Value = data.iter().map(|(key, value)| (*key, BASE64_STANDARD.encode(value))).collect();
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "Opaque",
        "metadata": {"name": name, "labels": labels}, "data": data,
    })
}

/// The object after a merge patch.
pub(crate) fn merged(object: &Value, patch: &Value) -> Value {
    let mut patched = object.clone();
    json_patch::merge(&mut patched, patch);
    patched
}

pub(crate) fn without_nulls(object: &Value) -> Value {
    merged(&Value::Null, object)
}

/// The merge patch that undoes `patch`. Later changes to other fields are preserved.
pub(crate) fn inverse(original: &Value, patch: &Value) -> Value {
    let Value::Object(changes) = patch else { return original.clone() };
    changes
        .iter()
        .map(|(key, change)| (key, inverse(original.get(key).unwrap_or(&Value::Null), change)))
        .collect()
}

/// The merge patch from `before` to `after`. Unchanged fields are omitted.
pub(crate) fn difference(before: &Value, after: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (before, after) else { return after.clone() };
    let removed = old.keys().filter(|key| !new.contains_key(*key)).map(|key| (key, Value::Null));
    let changed = new.iter().filter(|(key, value)| old.get(*key) != Some(*value));
    changed
        .map(|(key, value)| (key, difference(old.get(key).unwrap_or(&Value::Null), value)))
        .chain(removed)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_contains_only_changed_fields() {
        let before = json!({"same": 1, "removed": 2, "nested": {"same": [3], "list": [4]}});
        let after = json!({"same": 1, "added": {"n": 2}, "nested": {"same": [3], "list": [5]}});
        let patch = json!({"removed": null, "added": {"n": 2}, "nested": {"list": [5]}});
        assert_eq!(difference(&before, &after), patch);
    }

    #[test]
    fn the_inverse_restores_changed_added_and_removed_fields_and_keeps_later_ones() {
        let original =
            json!({"labels": {"a": "1", "b": "2"}, "owners": [{"uid": "x"}], "strategy": {"n": 1}});
        let patch = json!({"labels": {"a": "9", "c": "3"}, "owners": null, "strategy": null});
        assert_eq!(merged(&original, &patch), json!({"labels": {"a": "9", "b": "2", "c": "3"}}));
        let later = json!({"labels": {"team": "shop"}});
        let undone = merged(&merged(&merged(&original, &patch), &later), &inverse(&original, &patch));
        assert_eq!(undone, merged(&original, &later));
    }
}
