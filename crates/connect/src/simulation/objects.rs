//! The API server's objects by [`Kind`], as users and the modeled controllers read and write them.

use super::manifests::{CLUSTER_NAMESPACE, TENANT_NAMESPACE};
use crate::{json, kubernetes::Kind};
use jiff::Timestamp;
use ottla_testkit_kube::{Actor, Key as StoreKey, Store, kinds::NAMESPACES};
use serde_json::{Value, json};
use std::sync::Arc;

/// No invariant here tells users from controllers.
const ACTOR: Actor = Actor::User;

pub const KINDS: [Kind; 10] = [
    Kind::Connect,
    Kind::Connector,
    Kind::User,
    Kind::Topic,
    Kind::StatefulSet,
    Kind::Service,
    Kind::NetworkPolicy,
    Kind::Budget,
    Kind::Pod,
    Kind::Secret,
];

/// The kind, the namespace and the name.
pub type Key = (Kind, String, String);

pub fn key(kind: Kind, namespace: &str, name: &str) -> Key {
    (kind, namespace.to_owned(), name.to_owned())
}

pub fn namespace(object: &Value) -> &str {
    json::text(object, "/metadata/namespace")
}

pub struct Objects {
    pub store: Store,
}

impl Objects {
    /// The namespaces of the cluster and of the tenant, both empty.
    pub fn new(now: Timestamp) -> Self {
        let mut store = Store::default();
        store.now = now;
        store.increments_generation_on_deletion = true;
        for name in [CLUSTER_NAMESPACE, TENANT_NAMESPACE] {
            store.create(&StoreKey::new(NAMESPACES, "", name), json!({}), ACTOR).unwrap();
        }
        Self { store }
    }

    pub fn get(&self, key: &Key) -> Option<Arc<Value>> {
        self.store.get(&store_key(key)).map(|object| object.value())
    }

    pub fn list(&self, kind: Kind) -> Vec<(Key, Arc<Value>)> {
        let objects = self.store.list(&kind.resource().plural, "");
        objects
            .iter()
            .map(|object| (key(kind, &object.key.namespace, &object.key.name), object.value()))
            .collect()
    }

    /// Creates the object, or replaces the parts that `manifest` has.
    pub fn apply(&mut self, key: &Key, manifest: &Value) -> Arc<Value> {
        if let Some(updated) = self.update(key, |object| copy_fields(manifest, object)) {
            return updated;
        }

        let mut object = key.0.manifest(json!({}));
        copy_fields(manifest, &mut object);
        self.store.create(&store_key(key), object, ACTOR).unwrap().value()
    }

    /// `None` if the object does not exist.
    pub fn update(&mut self, key: &Key, change: impl FnOnce(&mut Value)) -> Option<Arc<Value>> {
        let stored = self.store.get(&store_key(key))?;
        Some(self.store.update(&stored.key, ACTOR, change).unwrap().value())
    }

    /// An object with finalizers stays until they are removed, and a scheduled pod until it has stopped.
    pub fn delete(&mut self, key: &Key) {
        drop(self.store.delete(&store_key(key), ACTOR));
    }

    /// Removes the object at once.
    pub fn remove(&mut self, key: &Key) {
        if let Some(object) = self.store.get(&store_key(key)) {
            self.store.remove(object, ACTOR);
        }
    }
}

fn store_key((kind, namespace, name): &Key) -> StoreKey {
    StoreKey::new(&kind.resource().plural, namespace, name)
}

fn copy_fields(manifest: &Value, object: &mut Value) {
    let paths: [&[&str]; 5] = [
        &["spec"],
        &["data"],
        &["metadata", "labels"],
        &["metadata", "annotations"],
        &["metadata", "ownerReferences"],
    ];
    for path in paths {
        if let Some(value) = manifest.pointer(&format!("/{}", path.join("/"))) {
            json::set(object, path, value.clone());
        }
    }
}
