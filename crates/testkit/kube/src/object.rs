//! A stored object and its key.

use crate::{fields::Owners, kinds::OBJECT_STORES};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    fmt,
    ops::Deref,
    sync::{Arc, OnceLock},
};

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The plural in its URL.
    pub kind: String,
    /// Empty if it has none.
    pub namespace: String,
    /// Empty for a collection.
    pub name: String,
}

impl Key {
    /// Copies the three parts.
    pub fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Another object in the same namespace.
    pub fn sibling(&self, kind: &str, name: &str) -> Self {
        Self::new(kind, &self.namespace, name)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

/// One version of an object.
#[derive(Debug)]
pub struct Object {
    /// Where it is stored.
    pub key: Key,
    value: Arc<Value>,
    pub(crate) owners: Owners,
    json: OnceLock<String>,
}

impl Deref for Object {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.value
    }
}

impl Object {
    pub(crate) fn new(key: &Key, value: Value, owners: Owners) -> Self {
        Self { key: key.clone(), value: Arc::new(value), owners, json: OnceLock::new() }
    }

    /// The same version with other owners.
    pub(crate) fn with_owners(&self, owners: Owners) -> Self {
        Self { key: self.key.clone(), value: self.value(), owners, json: self.json.clone() }
    }

    /// Its content, without a copy.
    pub fn value(&self) -> Arc<Value> {
        Arc::clone(&self.value)
    }

    /// Its content as text, which is rendered once.
    pub fn json(&self) -> &str {
        self.json.get_or_init(|| self.value.to_string())
    }

    /// `metadata.uid`.
    pub fn uid(&self) -> &str {
        text(&self["metadata"]["uid"])
    }

    /// Whether it is marked for deletion.
    pub fn is_terminating(&self) -> bool {
        !self["metadata"]["deletionTimestamp"].is_null()
    }

    /// A condition of the status, or null.
    pub fn condition(&self, type_: &str) -> &Value {
        items(&self["status"]["conditions"])
            .iter()
            .find(|condition| condition["type"] == type_)
            .unwrap_or(&Value::Null)
    }

    /// Whether the condition `Ready` is true, for any generation.
    pub fn is_ready(&self) -> bool {
        self.condition("Ready")["status"] == "True"
    }

    /// Whether it is one of Ottla's resources with a status.
    pub fn has_default_status(&self) -> bool {
        has_default_status(&self.key, self)
    }

    /// Parses it as a Secret. Panics if it is none.
    pub fn secret(&self) -> Secret {
        Secret::deserialize(&*self.value).unwrap()
    }
}

pub(crate) fn has_default_status(key: &Key, object: &Value) -> bool {
    text(&object["apiVersion"]).starts_with(ottla_api::GROUP) && key.kind != OBJECT_STORES
}

/// A JSON string, or "" for anything else.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of a JSON array, or none for anything else.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The time `seconds` after `now`, in Kubernetes' format.
pub fn timestamp(now: Timestamp, seconds: i64) -> Value {
    json!(Timestamp::from_second(now.as_second() + seconds).unwrap().to_string())
}
