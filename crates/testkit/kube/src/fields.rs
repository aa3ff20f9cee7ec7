//! Field ownership and server-side apply. The operator is the only applier, and every list is atomic.

use serde_json::Value;
use std::collections::BTreeSet;

/// The owners of an object's fields, as JSON pointers.
#[derive(Clone, Debug, Default)]
pub struct Owners {
    applied: BTreeSet<String>,
    /// Set by a create, an update or a merge patch.
    updated: BTreeSet<String>,
}

impl Owners {
    /// Records an update, which takes ownership of the fields that it changes.
    pub fn update(&mut self, before: &Value, after: &Value) {
        for field in leaves(after).into_iter().filter(|path| before.pointer(path) != after.pointer(path)) {
            self.applied.remove(&field);
            self.updated.insert(field);
        }
        self.updated.retain(|field| after.pointer(field).is_some());
    }

    /// Applies `config` to `object`, and removes the fields that only the previous apply owned. Returns the
    /// conflicting field if the apply is not forced.
    pub fn apply(&mut self, object: &mut Value, config: &Value, is_forced: bool) -> Result<(), String> {
        let fields = leaves(config);
        for field in fields.iter().filter(|path| object.pointer(path) != config.pointer(path)) {
            if self.updated.remove(field) && !is_forced {
                return Err(field.clone());
            }
        }

        for field in self.applied.difference(&fields).filter(|path| !self.updated.contains(*path)) {
            remove(object, field);
        }
        json_patch::merge(object, config);
        self.applied = fields;
        Ok(())
    }
}

fn leaves(object: &Value) -> BTreeSet<String> {
    fn collect(value: &Value, path: String, pointers: &mut BTreeSet<String>) {
        let Value::Object(fields) = value else {
            pointers.insert(path);
            return;
        };
        for (key, value) in fields.iter().filter(|(key, _)| !path.is_empty() || *key != "status") {
            collect(value, format!("{path}/{}", key.replace('~', "~0").replace('/', "~1")), pointers);
        }
    }

    let mut pointers = BTreeSet::new();
    collect(object, String::new(), &mut pointers);
    pointers.retain(|pointer| !["/metadata/uid", "/metadata/resourceVersion"].contains(&pointer.as_str()));
    pointers
}

/// Removes a field, and the maps that this leaves empty.
fn remove(object: &mut Value, field: &str) {
    let Some((parent, key)) = field.rsplit_once('/') else { return };
    let Some(Value::Object(fields)) = object.pointer_mut(parent) else { return };
    fields.remove(&key.replace("~1", "/").replace("~0", "~"));
    if fields.is_empty() {
        remove(object, parent);
    }
}

#[test]
fn an_apply_removes_only_its_own_fields() {
    use serde_json::json;
    let mut owners = Owners::default();
    let mut object = json!({"data": {"theirs": 1}});
    owners.update(&Value::Null, &object);
    owners.apply(&mut object, &json!({"data": {"a/b": 1, "theirs": 1}}), false).unwrap();
    owners.apply(&mut object, &json!({"data": {"c": 1}}), false).unwrap();
    assert_eq!(object, json!({"data": {"c": 1, "theirs": 1}}));
    assert!(owners.apply(&mut object, &json!({"data": {"theirs": 2}}), false).is_err());
}
