//! Kubernetes' built-in controllers: garbage collection, namespace deletion, StatefulSets with one replica
//! and `OnDelete`, and PVC binding and protection.

use super::{
    api::{
        Actor::Kubernetes, EVENTS, Key, NAMESPACES, Object, PODS, PVCS, STATEFUL_SETS, items, text, timestamp,
    },
    kubelet::Volume,
    world::World,
};
use serde_json::json;
use std::collections::BTreeSet;

/// A StorageClass that does not exist, and one whose provisioner creates no volume.
pub const MISSING_CLASS: &str = "fsat";
pub const BROKEN_CLASS: &str = "broken";

impl World {
    /// Runs the controllers for the namespaces in which something changed.
    pub fn run_controllers(&mut self) {
        let changes = self.kube.changes[self.reconciled_version..]
            .iter()
            .filter(|change| change.after.key.kind != "leases");
        let has_orphans =
            changes.clone().any(|change| change.is_removed || has_absent_owner(self, &change.after));
        let namespaces: BTreeSet<_> = changes.map(|change| change.after.key.namespace.clone()).collect();
        self.reconciled_version = self.kube.changes.len();

        if has_orphans {
            let orphans: Vec<_> =
                self.kube.all().filter(|object| has_absent_owner(self, object)).cloned().collect();
            for orphan in orphans.iter() {
                drop(self.kube.delete(&orphan.key, Kubernetes));
            }
        }

        for namespace in namespaces {
            self.kube.list(PVCS, &namespace).iter().for_each(|pvc| self.reconcile_pvc(pvc));
            self.kube.list(STATEFUL_SETS, &namespace).iter().for_each(|set| self.reconcile_stateful_set(set));
            self.kube.list(PODS, &namespace).iter().for_each(|pod| self.schedule(pod));
        }

        for namespace in self.kube.list(NAMESPACES, "").iter().filter(|namespace| namespace.is_terminating())
        {
            self.empty_namespace(namespace);
        }
    }

    /// Deletes the objects of one random kind per tick.
    fn empty_namespace(&mut self, namespace: &Object) {
        let objects = self.kube.all().filter(|object| object.key.namespace == namespace.key.name);
        let kinds: Vec<_> = objects.map(|object| object.key.kind.clone()).collect();
        let Some(kind) = kinds.get(self.rng.below(kinds.len())) else {
            return drop(self.kube.patch(
                &namespace.key,
                Kubernetes,
                &json!({"metadata": {"finalizers": null}}),
            ));
        };

        for object in self.kube.list(kind, &namespace.key.name) {
            drop(self.kube.delete(&object.key, Kubernetes));
        }
    }

    fn reconcile_pvc(&mut self, pvc: &Object) {
        let patch = if pvc.is_terminating() {
            let pods = self.kube.list(PODS, &pvc.key.namespace);
            let mounts = |pod: &Object| {
                pod["spec"]["nodeName"].is_string() && mounted_pvcs(pod).any(|name| name == pvc.key.name)
            };
            if pods.iter().any(|pod| mounts(pod)) {
                return;
            }
            json!({"metadata": {"finalizers": null}})
        } else if [MISSING_CLASS, BROKEN_CLASS].contains(&text(&pvc["spec"]["storageClassName"])) {
            json!({"status": {"phase": "Pending"}})
        } else if pvc["status"]["phase"].is_null() {
            let name = pvc["spec"]["volumeName"].as_str().map_or(format!("pv-{}", pvc.uid()), str::to_owned);
            self.volumes.entry(name.clone()).or_insert(Volume::Empty);
            let capacity = &pvc["spec"]["resources"]["requests"];
            json!({"spec": {"volumeName": name, "storageClassName": "standard"},
                "status": {"phase": "Bound", "capacity": capacity}})
        } else {
            return;
        };

        self.kube.patch(&pvc.key, Kubernetes, &patch).unwrap();
    }

    fn reconcile_stateful_set(&mut self, set: &Object) {
        // The StatefulSet of a Bitnami cluster is simulated in `adoption::source`.
        if set["spec"]["template"].is_null() {
            return;
        }

        let generation = &set["metadata"]["generation"];
        if set["status"]["observedGeneration"] != *generation {
            let status =
                json!({"status": {"observedGeneration": generation, "replicas": set["spec"]["replicas"]}});
            self.kube.patch(&set.key, Kubernetes, &status).unwrap();
        }

        let key = set.key.sibling(PODS, &format!("{}-0", set.key.name));
        match (self.kube.get(&key), set["spec"]["replicas"] == 0) {
            (None, false) => {
                let mut pod = set["spec"]["template"].clone();
                (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
                pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "StatefulSet",
                    "name": set.key.name, "uid": set.uid()}]);
                pod["status"] = json!({"phase": "Pending"});
                self.create_pod(set, &key, pod);
            }
            (Some(_), true) => drop(self.kube.delete(&key, Kubernetes)),
            _ => {}
        }
    }

    /// As in Kubernetes, a refusal shows only in an event of the StatefulSet. The next change in the
    /// namespace causes a retry.
    fn create_pod(&mut self, set: &Object, key: &Key, pod: serde_json::Value) {
        let event_key = set.key.sibling(EVENTS, &set.key.name);
        let Err(refusal) = self.admit(key, &pod) else {
            drop(self.kube.create(key, pod, Kubernetes));
            return drop(self.kube.delete(&event_key, Kubernetes));
        };

        let event = json!({"type": "Warning", "reason": "FailedCreate", "note": refusal.2,
            "regarding": {"kind": "StatefulSet", "name": set.key.name}, "deprecatedLastTimestamp": timestamp(0)});
        if self.kube.patch(&event_key, Kubernetes, &event).is_err() {
            drop(self.kube.create(&event_key, event, Kubernetes));
        }
    }
}

/// The names of the PVCs that a pod mounts.
pub fn mounted_pvcs(pod: &Object) -> impl Iterator<Item = &str> {
    items(&pod["spec"]["volumes"])
        .iter()
        .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

fn has_absent_owner(world: &World, object: &Object) -> bool {
    let owners = items(&object["metadata"]["ownerReferences"]);
    let is_absent = |owner: &serde_json::Value| {
        let key =
            object.key.sibling(&format!("{}s", text(&owner["kind"]).to_lowercase()), text(&owner["name"]));
        world.kube.get(&key).is_none_or(|stored| owner["uid"] != stored.uid())
    };
    !owners.is_empty() && owners.iter().all(is_absent)
}
