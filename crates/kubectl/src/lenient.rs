//! Reads the API types from resources of another release.
//!
//! Serde ignores unknown fields, but one unknown enum value would fail the whole resource. This module
//! leaves out only the affected part. The result is incomplete, so never write it back.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The readable part of an object.
pub struct Partial<T> {
    pub value: T,
    /// The JSON pointers of the parts that were left out.
    pub skipped: Vec<String>,
}

/// Reads as much of `object` as possible. `base` is a minimal valid `T`, with all required fields.
pub fn read<T: DeserializeOwned>(object: &Value, base: Value) -> serde_json::Result<Partial<T>> {
    if let Ok(value) = T::deserialize(object) {
        return Ok(Partial { value, skipped: Vec::new() });
    }

    let mut copy =
        ValidCopy { root: base, is_valid: |value| T::deserialize(value).is_ok(), skipped: Vec::new() };
    copy.add_fields("", object);
    Ok(Partial { value: T::deserialize(&copy.root)?, skipped: copy.skipped })
}

/// A copy of an object that is built field by field, and can be deserialized after each step.
struct ValidCopy {
    root: Value,
    is_valid: fn(&Value) -> bool,
    skipped: Vec<String>,
}

impl ValidCopy {
    fn add_fields(&mut self, parent: &str, object: &Value) {
        for (key, value) in object.as_object().into_iter().flatten() {
            if self.try_insert(parent, key, value.clone()) {
                continue;
            }

            let pointer = format!("{parent}/{}", key.replace('~', "~0").replace('/', "~1"));
            let exists = self.root.pointer(&pointer).is_some_and(Value::is_object);
            match value {
                Value::Object(_) if exists || self.try_insert(parent, key, Map::new().into()) => {
                    self.add_fields(&pointer, value);
                }
                Value::Array(items) if self.try_insert(parent, key, Value::Array(Vec::new())) => {
                    self.add_items(&pointer, items);
                }
                _ => self.skipped.push(pointer),
            }
        }
    }

    fn add_items(&mut self, parent: &str, items: &[Value]) {
        for (index, item) in items.iter().enumerate() {
            if !self.try_insert(parent, "", item.clone()) {
                self.skipped.push(format!("{parent}/{index}"));
            }
        }
    }

    /// Sets an object's field or appends to an array, unless that makes the document invalid.
    fn try_insert(&mut self, parent: &str, key: &str, value: Value) -> bool {
        let mut changed = self.root.clone();
        match changed.pointer_mut(parent) {
            Some(Value::Object(fields)) => drop(fields.insert(key.to_owned(), value)),
            Some(Value::Array(items)) => items.push(value),
            _ => return false,
        }

        let is_valid = (self.is_valid)(&changed);
        if is_valid {
            self.root = changed;
        }
        is_valid
    }
}
