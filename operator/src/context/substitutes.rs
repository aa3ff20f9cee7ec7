//! Stand-ins for `KafkaCluster`s that do not parse, so that their topics and users are still reconciled.

use crate::triggers::ClusterKey;
use ottla_api::{Guarded, KafkaCluster};
use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Each such cluster with its last valid spec.
#[derive(Debug, Default)]
pub struct Substitutes(Mutex<HashMap<ClusterKey, KafkaCluster>>);

impl Substitutes {
    /// Sets the stand-in of a cluster.
    pub fn set(&self, cluster: KafkaCluster) {
        self.lock().insert(ClusterKey::of(&cluster), cluster);
    }

    /// The cluster parses again, or is gone.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.lock().remove(cluster);
    }

    /// The cluster if it parses, otherwise its stand-in if it has one.
    pub fn resolve(&self, cluster: &Guarded) -> Option<KafkaCluster> {
        let invalid = match &cluster.0 {
            Ok(cluster) => return Some(cluster.clone()),
            Err(invalid) => invalid,
        };
        let all = self.lock();
        let known = all.get(&ClusterKey::of(cluster)).filter(|it| it.metadata.uid == invalid.metadata.uid)?;
        Some(KafkaCluster { metadata: invalid.metadata.clone(), ..known.clone() })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ClusterKey, KafkaCluster>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
