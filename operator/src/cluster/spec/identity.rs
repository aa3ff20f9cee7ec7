//! Assigns node IDs, the cluster ID and directory IDs. All are assigned before a node's first pod exists, and
//! are recorded on its PVCs. A retained PVC is therefore always reused by the same node.
//!
//! The PVCs also record the initial voters. That set is final as soon as the first pod may exist. Each
//! initial voter formats its empty log with the same list, no matter how late it starts. A controller that is
//! added later starts with an empty list, and becomes a voter afterward.

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Pod},
};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    cluster::Role,
    ids::{ClusterId, NodeId, Uuid},
    names::{self, pool_and_id},
};
use std::collections::{BTreeMap, BTreeSet};

/// All IDs of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// The Kafka cluster ID.
    pub cluster_id: ClusterId,
    /// The nodes, by ID.
    pub nodes: BTreeMap<NodeId, NodeIdentity>,
    /// The initial voters, sorted by ID. They may no longer be in `nodes`.
    pub initial_voters: Vec<InitialVoter>,
}

/// The IDs of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The pool that it belongs to.
    pub pool: String,
    /// The log directories, by volume ID.
    pub directories: BTreeMap<i32, Directory>,
}

/// A member of the initial quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialVoter {
    /// Its node ID.
    pub id: NodeId,
    /// Its pool.
    pub pool: String,
    /// The ID of its metadata log directory.
    pub directory: Uuid,
}

/// A log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The Kafka directory ID.
    pub id: Uuid,
    /// Whether it has been formatted.
    pub formatted: bool,
    /// The progress of its removal from the node.
    pub removal: RemovalPhase,
}

/// The phase of a volume's removal from its node, as recorded on its PVC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RemovalPhase {
    /// The volume is not being removed.
    #[default]
    No,
    /// The directory gets no new partitions, and its replicas are moving to the node's other directories.
    Emptying,
    /// The directory is empty. The node stops using it at its next restart.
    Empty,
    /// The node runs without it.
    Gone,
}

impl RemovalPhase {
    /// The annotation value, or `None` if the volume is not being removed.
    pub fn as_str(self) -> Option<&'static str> {
        match self {
            Self::No => None,
            Self::Emptying => Some("emptying"),
            Self::Empty => Some("empty"),
            Self::Gone => Some("gone"),
        }
    }

    /// Parses the annotation. An unknown value is treated as a volume that still holds data.
    pub fn of(claim: &PersistentVolumeClaim) -> Self {
        match claim.annotations().get(names::VOLUME_REMOVAL).map(String::as_str) {
            None => Self::No,
            Some("empty") => Self::Empty,
            Some("gone") => Self::Gone,
            Some(_) => Self::Emptying,
        }
    }

    /// Whether the node must keep the volume even if the spec no longer lists it.
    pub fn holds_data(self) -> bool {
        matches!(self, Self::No | Self::Emptying)
    }
}

/// The IDs recorded on one PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PvcRecord {
    pvc_name: String,
    node: NodeId,
    pool: String,
    volume: i32,
    cluster_id: ClusterId,
    directory: Directory,
    /// Whether the node is an initial voter.
    is_initial_voter: bool,
}

/// An error that prevents assigning IDs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// A PVC has the cluster's label, but lacks a valid annotation that the operator writes.
    #[error(
        "PVC {claim}: annotation {key} is missing or invalid, so the PVC cannot be adopted; correct the \
         annotation"
    )]
    Unreadable {
        /// The name of the PVC.
        claim: String,
        /// The annotation key.
        key: &'static str,
    },
    /// A PVC has a different cluster ID.
    #[error(
        "PVC {claim}: annotation ottla.dev/cluster-id is {found}, but this cluster's ID is {expected}. If \
         the PVC belongs to another cluster, give this KafkaCluster another name, or delete the PVC once \
         its data is no longer needed. Otherwise, correct the annotation"
    )]
    ClusterIds {
        /// The name of the PVC.
        claim: String,
        /// The cluster ID on the PVC.
        found: String,
        /// The cluster ID in use.
        expected: String,
    },
}

/// Assigns an ID to every node in the spec. In order of preference, it uses IDs from the previous
/// reconciliation, from StatefulSets, from retained PVCs, and then the lowest IDs that are free in all pools.
/// It never uses an ID in the pool's `leaving` list.
///
/// `new_uuid` generates each cluster or directory ID that is not recorded yet.
///
/// # Errors
/// The PVCs contradict each other or the status.
pub fn assign(
    cluster: &KafkaCluster,
    claims: &[PersistentVolumeClaim],
    sets: &[StatefulSet],
    mut new_uuid: impl FnMut() -> Uuid,
) -> Result<ClusterIdentity, IdentityError> {
    let read = |claim| read(&cluster.name_any(), claim);
    let replaced = super::replaced_pvc::missing(claims, sets);
    let recorded = claims.iter().chain(&replaced).map(read).collect::<Result<Vec<_>, _>>()?;
    let cluster_id = cluster_id(cluster, &recorded, &mut new_uuid)?;

    let known: BTreeSet<(String, NodeId)> = recorded
        .iter()
        .map(|r| (r.pool.clone(), r.node))
        .chain(sets.iter().filter_map(pool_and_id))
        .collect();
    let mut used_ids: BTreeSet<NodeId> = known.iter().map(|(_, node)| *node).collect();
    used_ids.extend(cluster.spec.node_pools.iter().flat_map(|pool| &pool.leaving).map(|id| NodeId(*id)));
    let deployed: BTreeSet<NodeId> = sets.iter().filter_map(pool_and_id).map(|(_, node)| node).collect();
    let previous = cluster.status.as_ref().map(|s| s.node_ids.as_slice()).unwrap_or_default();

    let mut nodes = BTreeMap::new();
    for pool in &cluster.spec.node_pools {
        let candidates = known.iter().filter(|(name, _)| *name == pool.name).map(|(_, node)| *node);
        let mut candidates: Vec<NodeId> = candidates.filter(|node| !pool.leaving.contains(&node.0)).collect();
        // Current nodes sort first, so that a removed node returns only on a scale-up.
        candidates.sort_by_key(|node| (!previous.contains(&node.0), !deployed.contains(node), *node));

        for index in 0..usize::try_from(pool.replicas).unwrap_or(0) {
            let node = candidates.get(index).copied().unwrap_or_else(|| lowest_free(&mut used_ids));
            let mut directories: BTreeMap<i32, Directory> = recorded
                .iter()
                .filter(|r| r.node == node && r.directory.removal.holds_data())
                .map(|r| (r.volume, r.directory))
                .collect();
            for volume in &pool.storage.volumes {
                let known = recorded.iter().find(|r| r.node == node && r.volume == volume.id);
                let directory = || known.map_or_else(|| Directory::new(new_uuid()), |r| r.directory);
                directories.entry(volume.id).or_insert_with(directory);
            }
            nodes.insert(node, NodeIdentity { pool: pool.name.clone(), directories });
        }
    }

    let initial_voters = find_initial_voters(cluster, &nodes, &recorded, !sets.is_empty());
    Ok(ClusterIdentity { cluster_id, nodes, initial_voters })
}

impl Directory {
    /// An unformatted directory.
    pub fn new(id: Uuid) -> Self {
        Self { id, formatted: false, removal: RemovalPhase::No }
    }
}

impl ClusterIdentity {
    /// Marks directories as formatted if the pod that was created to format them has completed
    /// [`names::FORMAT_CONTAINER`].
    pub fn mark_formatted(&mut self, pods: &[Pod]) {
        for pod in pods {
            let id = pod.labels().get(names::NODE).and_then(|v| v.parse().ok()).map(NodeId);
            let Some(node) = id.and_then(|id| self.nodes.get_mut(&id)) else { continue };
            let is_listed = |d: &&mut Directory| formatted_directories(pod).any(|id| id == d.id.to_string());
            node.directories.values_mut().filter(is_listed).for_each(|d| d.formatted = true);
        }
    }
}

/// The controllers in the spec, as long as no pod can exist yet. After that, the nodes whose PVCs are marked
/// as initial voters, regardless of their pools' current roles.
fn find_initial_voters(
    cluster: &KafkaCluster,
    nodes: &BTreeMap<NodeId, NodeIdentity>,
    recorded: &[PvcRecord],
    has_sets: bool,
) -> Vec<InitialVoter> {
    let pool = |name: &str| cluster.spec.node_pools.iter().find(|p| p.name == name);
    let is_controller = |name: &str| pool(name).is_some_and(|p| p.roles.contains(&Role::Controller));
    let metadata_volume = |name: &str| pool(name)?.storage.volumes.first().map(|v| v.id);

    let is_final = !recorded.is_empty() && (has_sets || recorded.iter().any(|r| r.directory.formatted));
    if !is_final {
        let voter = |(id, node): (&NodeId, &NodeIdentity)| {
            let directory = node.directories.get(&metadata_volume(&node.pool)?)?.id;
            Some(InitialVoter { id: *id, pool: node.pool.clone(), directory })
        };
        return nodes.iter().filter(|(_, node)| is_controller(&node.pool)).filter_map(voter).collect();
    }

    let marked = recorded.iter().filter(|r| r.is_initial_voter);
    let lowest = |r: &PvcRecord| recorded.iter().filter(|o| o.node == r.node).map(|o| o.volume).min();
    let has_metadata = |r: &&PvcRecord| metadata_volume(&r.pool).or_else(|| lowest(r)) == Some(r.volume);
    let voters = marked.filter(has_metadata);
    let voters = voters
        .map(|r| (r.node, InitialVoter { id: r.node, pool: r.pool.clone(), directory: r.directory.id }));
    voters.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// The IDs of the directories that this pod has formatted.
pub fn formatted_directories(pod: &Pod) -> impl Iterator<Item = &str> {
    let ids = pod.annotations().get(names::DIRECTORIES_TO_FORMAT).filter(|_| has_formatted(pod));
    ids.into_iter().flat_map(|ids| ids.split(','))
}

/// Whether the pod's format container has succeeded.
pub fn has_formatted(pod: &Pod) -> bool {
    let statuses = pod.status.as_ref().and_then(|s| s.init_container_statuses.as_ref());
    statuses.into_iter().flatten().filter(|s| s.name == names::FORMAT_CONTAINER).any(|s| {
        let terminated = s.state.as_ref().and_then(|s| s.terminated.as_ref());
        terminated.is_some_and(|t| t.exit_code == 0)
    })
}

/// The cluster ID from the status, or else from the PVCs. The status takes precedence, so that a cluster
/// keeps its ID if its volumes are lost, and does not assume the ID on another cluster's volumes.
fn cluster_id(
    cluster: &KafkaCluster,
    recorded: &[PvcRecord],
    new_uuid: &mut impl FnMut() -> Uuid,
) -> Result<ClusterId, IdentityError> {
    let from_status =
        cluster.status.as_ref().and_then(|s| s.cluster_id.as_ref()).and_then(|id| id.parse().ok());
    let expected =
        from_status.or_else(|| recorded.first().map(|r| r.cluster_id)).unwrap_or_else(|| new_uuid().into());

    match recorded.iter().find(|r| r.cluster_id != expected) {
        None => Ok(expected),
        Some(other) => Err(IdentityError::ClusterIds {
            claim: other.pvc_name.clone(),
            found: other.cluster_id.to_string(),
            expected: expected.to_string(),
        }),
    }
}

fn lowest_free(used_ids: &mut BTreeSet<NodeId>) -> NodeId {
    let node = (0..).map(NodeId).find(|id| !used_ids.contains(id)).unwrap_or(NodeId(i32::MAX));
    used_ids.insert(node);
    node
}

/// The node, pool and volume are derived from the PVC's name, which is immutable.
fn read(cluster: &str, claim: &PersistentVolumeClaim) -> Result<PvcRecord, IdentityError> {
    let unreadable = |key| IdentityError::Unreadable { claim: claim.name_any(), key };
    let text = |key| claim.annotations().get(key).map_or("", String::as_str);
    let is_true = |key: &str| claim.annotations().get(key).is_some_and(|v| v == "true");
    let (volume, pool, node) = names::parse_pvc_name(cluster, &names::canonical_pvc_name(claim))
        .ok_or_else(|| unreadable(names::VOLUME))?;

    Ok(PvcRecord {
        pvc_name: claim.name_any(),
        node,
        pool,
        volume,
        cluster_id: text(names::CLUSTER_ID).parse().map_err(|()| unreadable(names::CLUSTER_ID))?,
        directory: Directory {
            id: text(names::DIRECTORY_ID).parse().map_err(|_| unreadable(names::DIRECTORY_ID))?,
            formatted: is_true(names::FORMATTED),
            removal: RemovalPhase::of(claim),
        },
        is_initial_voter: is_true(names::IS_INITIAL_VOTER),
    })
}

#[cfg(test)]
mod tests {
    //! Tests which node IDs a pool keeps, removes and reuses.

    use super::*;
    use crate::{
        cluster::observe::Observed,
        fixtures::{cluster, ids, validated},
    };
    use ottla_api::names::pool_and_id;
    use serde_json::json;

    /// The node IDs of a pool with these `replicas` and `leaving` fields. `before` are the IDs in the status,
    /// and `sets` and `claims` the IDs that have a StatefulSet and a PVC.
    fn assigned_ids(
        replicas: i32,
        leaving: &[i32],
        before: &[i32],
        sets: &[i32],
        claims: &[i32],
    ) -> Vec<i32> {
        let all =
            validated(&cluster(|s| s["nodePools"][0]["replicas"] = json!(6)), &Default::default()).unwrap();
        let objects = crate::cluster::build::prerequisites(&all, &Observed::default()).pvcs;
        let has = |ids: &[i32], id: Option<(String, NodeId)>| id.is_some_and(|(_, id)| ids.contains(&id.0));
        let claims: Vec<_> = objects.into_iter().filter(|claim| has(claims, pool_and_id(claim))).collect();
        let workload = crate::cluster::build::workload(&all, &Default::default(), &Default::default());
        let objects = workload.nodes.into_iter().map(|node| node.stateful_set);
        let sets: Vec<_> = objects.filter(|set| has(sets, pool_and_id(set))).collect();

        let mut resource = cluster(|s| {
            s["nodePools"][0]["replicas"] = json!(replicas);
            s["nodePools"][0]["leaving"] = json!(leaving);
        });
        resource.status =
            Some(ottla_api::KafkaClusterStatus { node_ids: before.to_vec(), ..Default::default() });
        assign(&resource, &claims, &sets, ids()).unwrap().nodes.into_keys().map(|id| id.0).collect()
    }

    #[test]
    fn scale_down_removes_the_highest_ids_unless_others_are_listed() {
        let three = [0, 1, 2];
        assert_eq!(assigned_ids(2, &[], &three, &three, &three), [0, 1]);
        assert_eq!(assigned_ids(2, &[0], &three, &three, &three), [1, 2]);
        assert_eq!(assigned_ids(3, &[1], &three, &three, &three), [0, 2, 3], "a new node replaces it");
        assert_eq!(assigned_ids(3, &[1, 3], &three, &three, &three), [0, 2, 4], "3 is excluded too");
    }

    #[test]
    fn a_removed_node_returns_only_on_scale_up() {
        let claims = [0, 1, 2, 3];
        assert_eq!(
            assigned_ids(3, &[], &[0, 2, 3], &[0, 2, 3], &claims),
            [0, 2, 3],
            "the ID was removed from leaving"
        );
        assert_eq!(
            assigned_ids(3, &[], &[0, 2, 3], &[0, 2], &claims),
            [0, 2, 3],
            "a node whose StatefulSet was deleted is recreated"
        );
        assert_eq!(assigned_ids(3, &[], &[], &[0, 2, 3], &claims), [0, 2, 3], "without a status");
        assert_eq!(assigned_ids(4, &[], &[0, 2, 3], &[0, 2, 3], &claims), [0, 1, 2, 3]);
        assert_eq!(assigned_ids(2, &[], &[], &[], &[4, 5]), [4, 5], "a new cluster adopts retained PVCs");
    }

    #[test]
    fn scale_up_keeps_a_node_that_is_still_being_removed() {
        assert_eq!(assigned_ids(3, &[], &[1, 2], &[0, 1, 2], &[0, 1, 2, 3]), [0, 1, 2]);
    }
}
