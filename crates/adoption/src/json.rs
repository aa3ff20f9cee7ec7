//! The accessors of `ottla_api::json`, and the checks and merge patches (RFC 7386) that adoption adds.

pub(crate) use ottla_api::json::*;
use serde_json::{Map, Value, json};

pub(crate) fn has_labels(object: &Value, selector: &Map<String, Value>) -> bool {
    selector.iter().all(|(key, value)| label(object, key) == value.as_str())
}

pub(crate) fn is_generation_observed(object: &Value) -> bool {
    at(object, "/status/observedGeneration") == at(object, "/metadata/generation")
}

pub(crate) fn secret(name: &str, labels: &Value, data: &[(&str, &str)]) -> Value {
    let data: Value = data.iter().map(|(key, value)| (*key, secret_value(value))).collect();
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
