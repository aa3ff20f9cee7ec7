//! The API server's objects: UIDs, resource versions, generations, finalizers and graceful deletion.

use super::{NAMESPACES, PODS, PVCS, SERVICES, fields::Owners, items, text};
use crate::clock;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Deref,
    sync::{Arc, OnceLock},
};

/// Identifies an object. `kind` is the plural of its URL, and `namespace` is empty if it has none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl Key {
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
    pub key: Key,
    value: Value,
    owners: Owners,
    json: OnceLock<String>,
}

impl Deref for Object {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.value
    }
}

impl Object {
    pub fn json(&self) -> &str {
        self.json.get_or_init(|| self.value.to_string())
    }

    pub fn uid(&self) -> &str {
        text(&self["metadata"]["uid"])
    }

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

    pub fn is_ready(&self) -> bool {
        self.condition("Ready")["status"] == "True"
    }

    pub fn secret(&self) -> Secret {
        Secret::deserialize(&self.value).unwrap()
    }
}

/// The author of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor {
    Operator,
    User,
    Kubernetes,
}

/// A write that changed something. Its resource version is its position in the log, from 1.
#[derive(Clone, Debug)]
pub struct Change {
    pub before: Option<Arc<Object>>,
    /// The new version, or the last one if the object is removed.
    pub after: Arc<Object>,
    pub is_removed: bool,
    pub by: Actor,
}

/// A rejected request: HTTP status, reason and message.
#[derive(Debug)]
pub struct Rejection(pub u16, pub &'static str, pub String);

pub type WriteResult = Result<Arc<Object>, Rejection>;

pub fn not_found(key: &Key) -> Rejection {
    Rejection(404, "NotFound", format!("{key} not found"))
}

#[derive(Default)]
pub struct Store {
    objects: BTreeMap<Key, Arc<Object>>,
    pub changes: Vec<Change>,
    /// Status fields that the operator sets with merge patches. Applying a status does not remove them.
    pub patched_status_fields: BTreeSet<String>,
    /// Whether new Services get an address. Only `cluster-ip` listeners and adopted nodes need one.
    pub allocates_cluster_ips: bool,
    node_ports: u16,
}

impl Store {
    pub fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.objects.get(key).cloned()
    }

    /// The objects of a kind in a namespace, or in all if it is empty.
    pub fn list(&self, kind: &str, namespace: &str) -> Vec<Arc<Object>> {
        let from = self.objects.range(Key::new(kind, namespace, "")..);
        let is_in = |key: &Key| key.kind == kind && (namespace.is_empty() || key.namespace == namespace);
        from.take_while(|(key, _)| is_in(key)).map(|(_, object)| Arc::clone(object)).collect()
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.objects.values()
    }

    /// The objects of a kind as they were at an earlier resource version.
    pub fn list_at(&self, kind: &str, version: usize) -> Vec<Arc<Object>> {
        let mut all: BTreeMap<_, _> =
            self.list(kind, "").into_iter().map(|object| (object.key.clone(), object)).collect();
        for change in self.changes[version..].iter().rev().filter(|change| change.after.key.kind == kind) {
            all.remove(&change.after.key);
            all.extend(change.before.clone().map(|object| (object.key.clone(), object)));
        }
        all.into_values().collect()
    }

    pub fn create(&mut self, key: &Key, value: Value, by: Actor) -> WriteResult {
        if self.objects.contains_key(key) {
            return Err(Rejection(409, "AlreadyExists", format!("{key} already exists")));
        }
        let mut owners = Owners::default();
        owners.update(&Value::Null, &value);
        self.insert(key, value, owners, by)
    }

    /// Stores an object of another API server, with its UID, generation and status. No field has an owner.
    pub fn load(&mut self, key: &Key, mut value: Value) {
        // Here every kind has a generation.
        if value["metadata"]["generation"].is_null() {
            value["metadata"]["generation"] = json!(1);
        }
        self.commit(key, value, Owners::default(), false, Actor::User);
    }

    /// Changes an object. A UID or resource version that `change` sets is a precondition.
    pub fn update(&mut self, key: &Key, by: Actor, change: impl FnOnce(&mut Value)) -> WriteResult {
        let before = self.get(key).ok_or_else(|| not_found(key))?;
        let mut value = before.value.clone();
        let mut owners = before.owners.clone();
        change(&mut value);
        if ["metadata", "spec", "data"].iter().any(|part| value[part] != before[part]) {
            owners.update(&before, &value);
        }
        self.replace(before, value, owners, by)
    }

    pub fn patch(&mut self, key: &Key, by: Actor, patch: &Value) -> WriteResult {
        self.update(key, by, |value| json_patch::merge(value, patch))
    }

    /// A server-side apply by the operator.
    pub fn apply(&mut self, key: &Key, config: &Value, is_forced: bool) -> WriteResult {
        let before = self.get(key);
        let (mut value, mut owners) =
            before.as_ref().map(|object| (object.value.clone(), object.owners.clone())).unwrap_or_default();
        let conflict = |field| Rejection(409, "Conflict", format!("{key}: another manager owns {field}"));
        owners.apply(&mut value, config, is_forced).map_err(conflict)?;

        match before {
            Some(before) => self.replace(before, value, owners, Actor::Operator),
            None if config["metadata"]["uid"].is_string() => Err(conflict("the UID".to_owned())),
            None => self.insert(key, value, owners, Actor::Operator),
        }
    }

    /// Deletes an object, or marks it if it has finalizers or is a scheduled pod.
    pub fn delete(&mut self, key: &Key, by: Actor) -> WriteResult {
        let before = self.get(key).ok_or_else(|| not_found(key))?;
        if before.is_terminating() {
            return Ok(before);
        }

        let is_graceful = key.kind == PODS && before["spec"]["nodeName"].is_string();
        if !is_graceful && items(&before["metadata"]["finalizers"]).is_empty() {
            return Ok(self.remove(before, by));
        }

        let grace = before["spec"]["terminationGracePeriodSeconds"].as_i64().unwrap_or_default();
        let mut value = before.value.clone();
        value["metadata"]["deletionTimestamp"] = timestamp(grace);
        value["metadata"]["deletionGracePeriodSeconds"] = json!(grace);
        let owners = before.owners.clone();
        Ok(self.commit(key, value, owners, false, by))
    }

    /// Removes an object at once.
    pub fn remove(&mut self, object: Arc<Object>, by: Actor) -> Arc<Object> {
        self.commit(&object.key, object.value.clone(), Owners::default(), true, by)
    }

    fn insert(&mut self, key: &Key, mut value: Value, owners: Owners, by: Actor) -> WriteResult {
        let namespace = Key::new(NAMESPACES, "", &key.namespace);
        if !key.namespace.is_empty() && self.get(&namespace).ok_or(not_found(&namespace))?.is_terminating() {
            return Err(Rejection(403, "Forbidden", format!("{namespace} is being terminated")));
        }

        let uid = format!("uid-{:06}", self.changes.len());
        let server_metadata =
            json!({"name": key.name, "uid": uid, "generation": 1, "creationTimestamp": timestamp(0)});
        json_patch::merge(&mut value["metadata"], &server_metadata);
        if !key.namespace.is_empty() {
            value["metadata"]["namespace"] = json!(key.namespace);
        }
        if key.kind == PVCS {
            value["metadata"]["finalizers"] = json!(["kubernetes.io/pvc-protection"]);
        }
        if self.allocates_cluster_ips && key.kind == SERVICES && value["spec"]["clusterIP"].is_null() {
            let number = self.changes.len();
            value["spec"]["clusterIP"] = json!(format!("10.96.{}.{}", number >> 8, number & 255));
        }
        self.allocate_node_ports(key, &mut value, &Value::Null);

        Ok(self.commit(key, value, owners, false, by))
    }

    fn replace(&mut self, before: Arc<Object>, mut value: Value, owners: Owners, by: Actor) -> WriteResult {
        let key = &before.key;
        if ["uid", "resourceVersion"]
            .iter()
            .any(|field| value["metadata"][field] != before["metadata"][field])
        {
            return Err(Rejection(409, "Conflict", format!("{key} has been modified")));
        }

        let is_load_balancer = |service: &Value| service["spec"]["type"] == "LoadBalancer";
        if is_load_balancer(&before)
            && is_load_balancer(&value)
            && value["spec"]["loadBalancerClass"] != before["spec"]["loadBalancerClass"]
        {
            return Err(Rejection(422, "Invalid", format!("the loadBalancerClass of {key} is immutable")));
        }

        self.allocate_node_ports(key, &mut value, &before);
        if value == before.value {
            let same = Arc::new(Object { key: key.clone(), value, owners, json: before.json.clone() });
            self.objects.insert(key.clone(), Arc::clone(&same));
            return Ok(same);
        }

        if value["spec"] != before["spec"] {
            value["metadata"]["generation"] = json!(before["metadata"]["generation"].as_i64().unwrap() + 1);
        }
        let is_finalized = before.is_terminating() && items(&value["metadata"]["finalizers"]).is_empty();
        Ok(self.commit(key, value, owners, is_finalized && key.kind != PODS, by))
    }

    fn allocate_node_ports(&mut self, key: &Key, service: &mut Value, before: &Value) {
        if key.kind != SERVICES || service["spec"]["type"] != "NodePort" {
            return;
        }

        for port in service["spec"]["ports"].as_array_mut().unwrap() {
            let existing_port =
                items(&before["spec"]["ports"]).iter().find(|old| old["name"] == port["name"]);
            if port["nodePort"].is_null() {
                self.node_ports += u16::from(existing_port.is_none());
                port["nodePort"] =
                    existing_port.map_or(json!(30_000 + self.node_ports), |old| old["nodePort"].clone());
            }
        }
    }

    fn commit(
        &mut self,
        key: &Key,
        mut value: Value,
        owners: Owners,
        is_removed: bool,
        by: Actor,
    ) -> Arc<Object> {
        value["metadata"]["resourceVersion"] = json!((self.changes.len() + 1).to_string());
        if has_default_status(key, &value) && value["status"].is_null() {
            value["status"] = ottla_api::conditions::initial_status();
        }

        let after = Arc::new(Object { key: key.clone(), value, owners, json: OnceLock::new() });
        let before = if is_removed {
            self.objects.remove(key)
        } else {
            self.objects.insert(key.clone(), Arc::clone(&after))
        };
        self.changes.push(Change { before, after: Arc::clone(&after), is_removed, by });
        after
    }
}

/// Whether the object is one of Ottla's resources with a status.
pub fn has_default_status(key: &Key, object: &Value) -> bool {
    text(&object["apiVersion"]).starts_with(ottla_api::GROUP) && key.kind != super::OBJECT_STORES
}

/// The time in `seconds` from now, in Kubernetes' format.
pub fn timestamp(seconds: i64) -> Value {
    json!(jiff::Timestamp::from_second(clock::now().as_second() + seconds).unwrap().to_string())
}
