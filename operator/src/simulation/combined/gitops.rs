//! A GitOps tool. It applies the repository's manifests and prunes other resources, in any order.

use super::{
    play::{CombinedRun, Phase},
    resource::{Resource, TOPIC_OWNERS},
};
use crate::simulation::{
    api::{Actor, CLUSTERS, Key, USERS},
    harness::CheckResult,
    manifests::{CLUSTER, key},
    world::World,
};
use ottla_testkit::Rng;
use serde_json::Value;

/// An object, and its manifest if Git has one.
pub struct SyncTarget {
    pub key: Key,
    manifest: Option<Value>,
}

impl CombinedRun {
    /// Syncs each object once, and waits for `pause` seconds after each.
    pub fn sync(&mut self, order: u64, pause: u64) -> CheckResult {
        if self.phase == Phase::Restoring && self.world.lock().check_condition("Restored").is_ok() {
            self.phase = Phase::Running;
        }
        if self.phase != Phase::Lost {
            self.world.lock().create_backup_store();
        }

        let mut targets = self.out_of_sync(&self.world.lock());
        let mut rng = Rng::new(order);
        while !targets.is_empty() {
            let SyncTarget { key, manifest } = targets.swap_remove(rng.below(targets.len()));
            match manifest {
                Some(manifest) => apply(&mut self.world.lock(), &key, manifest),
                None => prune(&mut self.world.lock(), &key),
            }
            self.driver.harness.run_for(pause)?;
        }
        Ok(())
    }

    /// The objects that differ from Git. A `KafkaCluster` is left alone until its restore has ended.
    pub fn out_of_sync(&self, world: &World) -> Vec<SyncTarget> {
        let repository = &self.repository;
        let mut targets: Vec<_> = Resource::all()
            .filter(|resource| self.phase != Phase::Lost || resource.tenant().is_some())
            .map(|resource| SyncTarget {
                key: resource.key(),
                manifest: repository.has(resource).then(|| repository.manifest(resource)),
            })
            .collect();
        if matches!(self.phase, Phase::Running | Phase::Recreated) {
            targets.push(SyncTarget { key: key(CLUSTERS, CLUSTER), manifest: Some(repository.cluster()) });
        }

        targets.retain(|target| match (world.kube.get(&target.key), &target.manifest) {
            (Some(object), Some(manifest)) => object.is_terminating() || object["spec"] != manifest["spec"],
            (None, None) => false,
            _ => true,
        });
        targets
    }
}

fn apply(world: &mut World, key: &Key, manifest: Value) {
    world.log(format!("gitops: applies {}/{key}", key.namespace));
    let Some(object) = world.kube.get(key) else {
        if key.kind == USERS {
            // A new user may get a new password.
            world.check_changes();
            world.invariants.secrets.remove(&key.name);
        }
        world.kube.create(key, manifest, Actor::User).unwrap();
        return;
    };

    if object["spec"]["mode"] == "paused" || manifest["spec"]["mode"] == "paused" {
        world.invariants.has_hibernated = true;
        world.faults.node_lost_at = Some(world.now);
    }
    world.kube.update(key, Actor::User, |stored| stored["spec"] = manifest["spec"].clone()).unwrap();
}

fn prune(world: &mut World, key: &Key) {
    world.log(format!("gitops: prunes {}/{key}", key.namespace));
    let Ok(object) = world.kube.delete(key, Actor::User) else { return };

    // Neither a duplicate KafkaTopic nor a failed undelete owns a topic, so pruning them must not delete it.
    if TOPIC_OWNERS.iter().any(|owner| owner.key() == *key) && object["spec"]["restore"].is_null() {
        world.invariants.deleted_topics.insert(key.name.clone());
    }
}
