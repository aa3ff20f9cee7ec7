//! The operator's in-memory state of each cluster.

use super::{
    definition::{DefinitionReport, DefinitionSource},
    other_operator::OperatorSightings,
    outages::Outages,
    problem_timers::ProblemTimers,
    rolls::Rolls,
    stats::ClusterStats,
    tenants::TenantAccess,
};
use crate::triggers::ClusterKey;
use jiff::Timestamp;
use ottla_api::{GuardedCluster, KafkaCluster};
use ottla_wire::Str;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The replication factor of each topic.
pub type ReplicationFactors = BTreeMap<Str, usize>;

/// What a cluster's `KafkaTopic`s determine about the replication factors of their topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedReplication {
    /// The values of `spec.replicas`.
    pub factors: ReplicationFactors,
    /// The topics that follow the cluster's default, each with the factor that it was created with.
    pub initial_factors: ReplicationFactors,
}

/// The state of one cluster that the controllers keep between reconciliations.
#[derive(Debug, Default)]
pub struct ClusterState {
    /// Since when each condition has been failing.
    pub problem_timers: ProblemTimers,
    /// The grace periods of offline partitions and unreachable listeners.
    pub outages: Outages,
    /// The most recent rolling restarts.
    pub rolls: Rolls,
    /// Whether a second operator manages the cluster.
    pub operators: OperatorSightings,
    /// By pod name, since when a StatefulSet has lacked its pod.
    pub missing_pods: BTreeMap<String, Timestamp>,
    /// What the backup's definition is built from. `None` without a backup.
    pub definition_source: Option<Arc<DefinitionSource>>,
    /// Whether the backup has that definition. `None` until that is known.
    pub definition_report: Option<DefinitionReport>,
    pub(super) tenant_access: TenantAccess,
    /// The cached results of the broker polls.
    stats: Option<ClusterStats>,
    requested_replication: Option<RequestedReplication>,
    full_volumes: BTreeSet<String>,
    /// The cluster with its last valid spec, used while the current spec does not parse.
    last_valid: Option<Box<KafkaCluster>>,
}

impl ClusterState {
    fn is_empty(&self) -> bool {
        // No `..`, so that a new field cannot be forgotten here.
        let Self {
            problem_timers,
            outages,
            rolls,
            operators,
            missing_pods,
            definition_source,
            definition_report,
            tenant_access,
            stats,
            requested_replication,
            full_volumes,
            last_valid,
        } = self;

        problem_timers.is_empty()
            && outages.is_empty()
            && rolls.is_empty()
            && *operators == OperatorSightings::default()
            && missing_pods.is_empty()
            && definition_source.is_none()
            && definition_report.is_none()
            && *tenant_access == TenantAccess::default()
            && stats.is_none()
            && requested_replication.is_none()
            && full_volumes.is_empty()
            && last_valid.is_none()
    }
}

/// The states of all clusters. Clones share them.
///
/// The closures run under one lock, so they must not access the states again.
#[derive(Clone, Debug, Default)]
pub struct ClusterStates(Arc<Mutex<BTreeMap<ClusterKey, ClusterState>>>);

impl ClusterStates {
    /// Reads the state of a cluster, if it has one.
    pub fn read<T>(&self, key: &ClusterKey, read: impl FnOnce(&ClusterState) -> T) -> Option<T> {
        self.0.lock().get(key).map(read)
    }

    /// Changes the state of a cluster. An empty state is dropped, so clearing a value never brings back the
    /// entry of a deleted cluster.
    pub fn update<T>(&self, key: &ClusterKey, change: impl FnOnce(&mut ClusterState) -> T) -> T {
        let mut states = self.0.lock();
        let state = states.entry(key.clone()).or_default();
        let result = change(state);

        if state.is_empty() {
            states.remove(key);
        }
        result
    }

    pub(super) fn remove(&self, key: &ClusterKey) {
        self.0.lock().remove(key);
    }

    pub(super) fn retain(&self, keep: impl Fn(&ClusterKey) -> bool) {
        self.0.lock().retain(|key, _| keep(key));
    }

    /// Reads the cached results of a cluster's broker polls.
    pub fn stats<T>(&self, key: &ClusterKey, read: impl FnOnce(&ClusterStats) -> T) -> Option<T> {
        self.read(key, |state| state.stats.as_ref().map(read))?
    }

    /// Updates the cached results of a cluster's broker polls.
    pub fn update_stats<T>(&self, key: &ClusterKey, change: impl FnOnce(&mut ClusterStats) -> T) -> T {
        self.update(key, |state| change(state.stats.get_or_insert_with(ClusterStats::default)))
    }

    /// Drops the cached results of a cluster's broker polls.
    pub fn clear_stats(&self, key: &ClusterKey) {
        self.update(key, |state| state.stats = None);
    }

    /// The replication factors that a cluster's `KafkaTopic`s request. `None` until they are reconciled.
    pub fn requested_replication(&self, key: &ClusterKey) -> Option<RequestedReplication> {
        self.read(key, |state| state.requested_replication.clone())?
    }

    /// Sets the requested replication factors. Returns whether they changed.
    pub fn set_requested_replication(&self, key: &ClusterKey, factors: RequestedReplication) -> bool {
        self.update(key, |state| {
            let previous = state.requested_replication.replace(factors);
            previous != state.requested_replication
        })
    }

    /// The names of a cluster's PVCs that have no space left for producers.
    pub fn full_volumes(&self, key: &ClusterKey) -> BTreeSet<String> {
        self.read(key, |state| state.full_volumes.clone()).unwrap_or_default()
    }

    /// Records whether a PVC is full. Returns whether that changed.
    pub fn set_volume_full(&self, key: &ClusterKey, pvc: &str, is_full: bool) -> bool {
        self.update(key, |state| {
            if is_full { state.full_volumes.insert(pvc.to_owned()) } else { state.full_volumes.remove(pvc) }
        })
    }

    /// Stores the last valid version of a cluster that does not parse, so that its topics and users are still
    /// reconciled.
    pub fn set_last_valid(&self, cluster: KafkaCluster) {
        let key = ClusterKey::of(&cluster);
        self.update(&key, |state| state.last_valid = Some(Box::new(cluster)));
    }

    /// Drops the last valid version of a cluster.
    pub fn clear_last_valid(&self, key: &ClusterKey) {
        self.update(key, |state| state.last_valid = None);
    }

    /// The cluster if it parses, otherwise its last valid version, if any.
    pub fn parsed_or_last_valid(&self, cluster: &GuardedCluster) -> Option<KafkaCluster> {
        let invalid = match &cluster.0 {
            Ok(cluster) => return Some(cluster.clone()),
            Err(invalid) => invalid,
        };

        self.read(&ClusterKey::of(cluster), |state| {
            // A cluster that was re-created under the same name must not inherit the substitute.
            let last_valid =
                state.last_valid.as_deref().filter(|cluster| cluster.metadata.uid == invalid.metadata.uid)?;
            Some(KafkaCluster { metadata: invalid.metadata.clone(), ..last_valid.clone() })
        })?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> ClusterKey {
        ClusterKey { namespace: "shop".to_owned(), name: name.to_owned() }
    }

    #[test]
    fn late_updates_leave_no_entry_for_a_deleted_cluster() {
        let states = ClusterStates::default();
        let deleted = key("deleted");
        states.set_volume_full(&deleted, "data-0", true);
        states.remove(&deleted);

        states.clear_last_valid(&deleted);
        assert!(states.0.lock().is_empty());

        states.update_stats(&deleted, |reading| reading.load = None);
        states.clear_stats(&deleted);
        assert!(states.0.lock().is_empty());
    }

    #[test]
    fn dropping_a_reading_or_another_cluster_keeps_the_rest_of_the_state() {
        let states = ClusterStates::default();
        let demo = key("demo");
        states.set_volume_full(&demo, "data-0", true);
        states.update_stats(&demo, |reading| reading.load = None);

        states.clear_stats(&demo);
        states.remove(&key("other"));

        assert!(states.stats(&demo, ClusterStats::clone).is_none());
        assert_eq!(states.full_volumes(&demo).len(), 1);
    }
}
