//! The API server's objects: UIDs, resource versions, generations, finalizers and graceful deletion.

use crate::{
    fields::Owners,
    kinds::{NAMESPACES, PODS, PVCS, SERVICES},
    object::{Key, Object, has_default_status, items, timestamp},
    rejection::Rejection,
};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The author of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor {
    /// The code under test.
    Operator,
    /// A person, a GitOps tool or the kubectl plugin.
    User,
    /// A controller or a kubelet.
    Kubernetes,
}

/// A write that changed something. Its resource version is its position in the log, from 1.
#[derive(Clone, Debug)]
pub struct Change {
    /// `None` if the object is new.
    pub before: Option<Arc<Object>>,
    /// The new version, or the last one if the object is removed.
    pub after: Arc<Object>,
    /// Whether the object is gone.
    pub is_removed: bool,
    /// The author.
    pub by: Actor,
}

/// The object after a write.
pub type WriteResult = Result<Arc<Object>, Rejection>;

/// All objects and their history.
#[derive(Default)]
pub struct Store {
    objects: BTreeMap<Key, Arc<Object>>,
    /// The log of all writes.
    pub changes: Vec<Change>,
    /// The time for the timestamps of objects. The simulation sets it.
    pub now: Timestamp,
    /// Status fields that the operator sets with merge patches. Applying a status does not remove them.
    pub patched_status_fields: BTreeSet<String>,
    /// Whether new Services get an address. Only `cluster-ip` listeners and adopted nodes need one.
    pub allocates_cluster_ips: bool,
    /// Whether an object that is marked for deletion gets a new generation, as it does in Kubernetes.
    pub increments_generation_on_deletion: bool,
    node_ports: u16,
}

impl Store {
    /// The current version of an object.
    pub fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.objects.get(key).cloned()
    }

    /// The objects of a kind in a namespace, or in all if it is empty.
    pub fn list(&self, kind: &str, namespace: &str) -> Vec<Arc<Object>> {
        let from = self.objects.range(Key::new(kind, namespace, "")..);
        let is_in = |key: &Key| key.kind == kind && (namespace.is_empty() || key.namespace == namespace);
        from.take_while(|(key, _)| is_in(key)).map(|(_, object)| Arc::clone(object)).collect()
    }

    /// The objects of all kinds.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.objects.values()
    }

    /// The objects of a kind as they were at an earlier resource version.
    pub(crate) fn list_at(&self, kind: &str, version: usize) -> Vec<Arc<Object>> {
        let mut all: BTreeMap<_, _> =
            self.list(kind, "").into_iter().map(|object| (object.key.clone(), object)).collect();
        for change in self.changes[version..].iter().rev().filter(|change| change.after.key.kind == kind) {
            all.remove(&change.after.key);
            all.extend(change.before.clone().map(|object| (object.key.clone(), object)));
        }
        all.into_values().collect()
    }

    /// Creates an object. Its namespace must exist.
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
        let before = self.get(key).ok_or_else(|| Rejection::not_found(key))?;
        let mut value = Value::clone(&before);
        let mut owners = before.owners.clone();
        change(&mut value);
        if ["metadata", "spec", "data"].iter().any(|part| value[part] != before[part]) {
            owners.update(&before, &value);
        }
        self.replace(before, value, owners, by)
    }

    /// Applies a JSON merge patch.
    pub fn patch(&mut self, key: &Key, by: Actor, patch: &Value) -> WriteResult {
        self.update(key, by, |value| json_patch::merge(value, patch))
    }

    /// A server-side apply by the operator.
    pub fn apply(&mut self, key: &Key, config: &Value, is_forced: bool) -> WriteResult {
        let before = self.get(key);
        let (mut value, mut owners) =
            before.as_ref().map(|object| (Value::clone(object), object.owners.clone())).unwrap_or_default();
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
        self.delete_with_grace(key, by, None)
    }

    /// `seconds` replaces a pod's grace period. A kubelet does not cut short one that has begun.
    pub(crate) fn delete_with_grace(&mut self, key: &Key, by: Actor, seconds: Option<i64>) -> WriteResult {
        let before = self.get(key).ok_or_else(|| Rejection::not_found(key))?;
        if before.is_terminating() {
            return Ok(before);
        }

        let is_graceful = key.kind == PODS && before["spec"]["nodeName"].is_string();
        if !is_graceful && items(&before["metadata"]["finalizers"]).is_empty() {
            return Ok(self.remove(before, by));
        }

        let grace = seconds.or(before["spec"]["terminationGracePeriodSeconds"].as_i64()).unwrap_or_default();
        let mut value = Value::clone(&before);
        value["metadata"]["deletionTimestamp"] = timestamp(self.now, grace);
        value["metadata"]["deletionGracePeriodSeconds"] = json!(grace);
        if self.increments_generation_on_deletion {
            increment_generation(&mut value, &before);
        }
        let owners = before.owners.clone();
        Ok(self.commit(key, value, owners, false, by))
    }

    /// Removes an object at once.
    pub fn remove(&mut self, object: Arc<Object>, by: Actor) -> Arc<Object> {
        self.commit(&object.key, Value::clone(&object), Owners::default(), true, by)
    }

    fn insert(&mut self, key: &Key, mut value: Value, owners: Owners, by: Actor) -> WriteResult {
        let namespace = Key::new(NAMESPACES, "", &key.namespace);
        if !key.namespace.is_empty()
            && self.get(&namespace).ok_or_else(|| Rejection::not_found(&namespace))?.is_terminating()
        {
            return Err(Rejection(403, "Forbidden", format!("{namespace} is being terminated")));
        }

        let uid = format!("uid-{:06}", self.changes.len());
        let server_metadata = json!({"name": key.name, "uid": uid, "generation": 1, "creationTimestamp": timestamp(self.now, 0)});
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
        if value == **before {
            let same = Arc::new(before.with_owners(owners));
            self.objects.insert(key.clone(), Arc::clone(&same));
            return Ok(same);
        }

        if value["spec"] != before["spec"] {
            increment_generation(&mut value, &before);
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

        let after = Arc::new(Object::new(key, value, owners));
        let before = if is_removed {
            self.objects.remove(key)
        } else {
            self.objects.insert(key.clone(), Arc::clone(&after))
        };
        self.changes.push(Change { before, after: Arc::clone(&after), is_removed, by });
        after
    }
}

fn increment_generation(value: &mut Value, before: &Value) {
    value["metadata"]["generation"] = json!(before["metadata"]["generation"].as_i64().unwrap() + 1);
}
