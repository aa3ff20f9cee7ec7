//! Who a node is: its id, the cluster's id and its directories' ids. All are assigned before the node's first
//! pod exists, and recorded on its claims. So a claim that was kept is taken up again by the same node, and
//! never by another.
//!
//! The claims also say who the quorum began with. That is settled when the first pod may exist, and never
//! changes. Each of the first voters writes the same list into its empty log, however late it comes. A
//! controller that is added later starts with an empty list, and becomes a voter afterwards.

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

/// The ids of a whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Kafka's cluster id.
    pub cluster_id: ClusterId,
    /// The nodes, by id.
    pub nodes: BTreeMap<NodeId, NodeIdentity>,
    /// Those that the quorum begins or began with, by id; they need not be among `nodes` any more.
    pub first_voters: Vec<FirstVoter>,
}

/// The ids of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The pool that it belongs to.
    pub pool: String,
    /// Directory id and formatted, by volume id.
    pub directories: BTreeMap<i32, Directory>,
}

/// A member of the first quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstVoter {
    /// Its id.
    pub id: NodeId,
    /// Its pool.
    pub pool: String,
    /// Id of the directory with the metadata log.
    pub directory: Uuid,
}

/// A log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Directory {
    /// Kafka's directory id.
    pub id: Uuid,
    /// Formatted once already.
    pub formatted: bool,
    /// Whether it is on its way out of the node.
    pub removal: Removal,
}

/// How far a volume is that is taken out of its node; recorded on its claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Removal {
    /// It stays.
    #[default]
    No,
    /// Its directory gets no new partitions, and those in it move to the node's others.
    Emptying,
    /// Nothing is in it: the node goes on without it from its next restart on.
    Empty,
    /// The node runs without it.
    Gone,
}

impl Removal {
    /// As in the annotation; none for what stays.
    pub fn as_str(self) -> Option<&'static str> {
        match self {
            Self::No => None,
            Self::Emptying => Some("emptying"),
            Self::Empty => Some("empty"),
            Self::Gone => Some("gone"),
        }
    }

    /// Reads the annotation. Anything else there is taken for a volume that still holds data.
    pub fn of(claim: &PersistentVolumeClaim) -> Self {
        match claim.annotations().get(names::LEAVING).map(String::as_str) {
            None => Self::No,
            Some("empty") => Self::Empty,
            Some("gone") => Self::Gone,
            Some(_) => Self::Emptying,
        }
    }

    /// Whether the node has the volume although nobody asks for it.
    fn holds_data(self) -> bool {
        matches!(self, Self::No | Self::Emptying)
    }
}

/// What the claims say, read back.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Recorded {
    claim: String,
    node: NodeId,
    pool: String,
    volume: i32,
    cluster_id: ClusterId,
    directory: Directory,
    /// Whether the node is among the first voters.
    first_voter: bool,
}

/// Why ids cannot be assigned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// A claim carries the cluster's label and not what the operator writes beside it.
    #[error(
        "PVC {claim}: annotation {key} is missing or invalid, so the PVC cannot be adopted; correct the \
         annotation"
    )]
    Unreadable {
        /// Name of the claim.
        claim: String,
        /// Which annotation.
        key: &'static str,
    },
    /// Claims of two clusters.
    #[error(
        "PVC {claim}: annotation ottla.dev/cluster-id is {found}, but this cluster's ID is {expected}. If \
         the PVC belongs to another cluster, give this KafkaCluster another name, or delete the PVC once \
         its data is no longer needed. Otherwise, correct the annotation"
    )]
    ClusterIds {
        /// Name of the claim.
        claim: String,
        /// Its cluster id.
        found: String,
        /// The cluster id in use.
        expected: String,
    },
}

/// Ids for every node that `cluster` asks for: those that it had in the last pass, those on StatefulSets,
/// those on claims that were kept, then the lowest free ones over all pools; never one that its pool has as
/// leaving.
///
/// `fresh` is asked for each id that is not recorded yet.
///
/// # Errors
/// When the claims contradict each other or the status.
pub fn assign(
    cluster: &KafkaCluster,
    claims: &[PersistentVolumeClaim],
    sets: &[StatefulSet],
    mut fresh: impl FnMut() -> Uuid,
) -> Result<Identity, IdentityError> {
    let read = |claim| read(&cluster.name_any(), claim);
    let recorded = claims.iter().map(read).collect::<Result<Vec<_>, _>>()?;
    let cluster_id = cluster_id(cluster, &recorded, &mut fresh)?;
    let known: BTreeSet<(String, NodeId)> = recorded
        .iter()
        .map(|r| (r.pool.clone(), r.node))
        .chain(sets.iter().filter_map(pool_and_id))
        .collect();
    let mut taken: BTreeSet<NodeId> = known.iter().map(|(_, node)| *node).collect();
    taken.extend(cluster.spec.node_pools.iter().flat_map(|pool| &pool.leaving).map(|id| NodeId(*id)));
    let serving: BTreeSet<NodeId> = sets.iter().filter_map(pool_and_id).map(|(_, node)| node).collect();
    let asked = cluster.status.as_ref().map(|s| s.node_ids.as_slice()).unwrap_or_default();
    let mut nodes = BTreeMap::new();
    for pool in &cluster.spec.node_pools {
        let own = known.iter().filter(|(name, _)| *name == pool.name).map(|(_, node)| *node);
        let mut own: Vec<NodeId> = own.filter(|node| !pool.leaving.contains(&node.0)).collect();
        // Who stays is settled first: a node that has left comes back only where one more is asked for.
        own.sort_by_key(|node| (!asked.contains(&node.0), !serving.contains(node), *node));
        for index in 0..usize::try_from(pool.replicas).unwrap_or(0) {
            let node = own.get(index).copied().unwrap_or_else(|| lowest_free(&mut taken));
            let mut directories: BTreeMap<i32, Directory> = recorded
                .iter()
                .filter(|r| r.node == node && r.directory.removal.holds_data())
                .map(|r| (r.volume, r.directory))
                .collect();
            for volume in &pool.storage.volumes {
                let known = recorded.iter().find(|r| r.node == node && r.volume == volume.id);
                let directory = || known.map_or_else(|| Directory::new(fresh()), |r| r.directory);
                directories.entry(volume.id).or_insert_with(directory);
            }
            nodes.insert(node, NodeIdentity { pool: pool.name.clone(), directories });
        }
    }
    let first_voters = first_voters(cluster, &nodes, &recorded, !sets.is_empty());
    Ok(Identity { cluster_id, nodes, first_voters })
}

impl Directory {
    /// One that is not formatted yet.
    pub fn new(id: Uuid) -> Self {
        Self { id, formatted: false, removal: Removal::No }
    }
}

impl Identity {
    /// Marks as formatted the directories for which a pod was made that has run [`names::FORMAT_CONTAINER`]
    /// to its end.
    pub fn note_formatted(&mut self, pods: &[Pod]) {
        for pod in pods.iter().filter(|p| has_formatted(p)) {
            let id = pod.labels().get(names::NODE).and_then(|v| v.parse().ok()).map(NodeId);
            let Some(node) = id.and_then(|id| self.nodes.get_mut(&id)) else { continue };
            let formats = pod.annotations().get(names::FORMATS).map(String::as_str).unwrap_or_default();
            let is_meant = |d: &&mut Directory| formats.split(',').any(|id| id == d.id.to_string());
            node.directories.values_mut().filter(is_meant).for_each(|d| d.formatted = true);
        }
    }
}

/// The controllers of the spec while no pod can have been made; afterwards those whose claims say so,
/// whatever their pools are now.
fn first_voters(
    cluster: &KafkaCluster,
    nodes: &BTreeMap<NodeId, NodeIdentity>,
    recorded: &[Recorded],
    has_sets: bool,
) -> Vec<FirstVoter> {
    let pool = |name: &str| cluster.spec.node_pools.iter().find(|p| p.name == name);
    let is_controller = |name: &str| pool(name).is_some_and(|p| p.roles.contains(&Role::Controller));
    let metadata_volume = |name: &str| pool(name)?.storage.volumes.first().map(|v| v.id);
    let is_settled = !recorded.is_empty() && (has_sets || recorded.iter().any(|r| r.directory.formatted));
    if !is_settled {
        let voter = |(id, node): (&NodeId, &NodeIdentity)| {
            let directory = node.directories.get(&metadata_volume(&node.pool)?)?.id;
            Some(FirstVoter { id: *id, pool: node.pool.clone(), directory })
        };
        return nodes.iter().filter(|(_, node)| is_controller(&node.pool)).filter_map(voter).collect();
    }
    let of_the_first = recorded.iter().filter(|r| r.first_voter);
    let lowest = |r: &Recorded| recorded.iter().filter(|o| o.node == r.node).map(|o| o.volume).min();
    let has_metadata = |r: &&Recorded| metadata_volume(&r.pool).or_else(|| lowest(r)) == Some(r.volume);
    let voters = of_the_first.filter(has_metadata);
    let voters =
        voters.map(|r| (r.node, FirstVoter { id: r.node, pool: r.pool.clone(), directory: r.directory.id }));
    voters.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Whether the pod's format container has succeeded.
pub fn has_formatted(pod: &Pod) -> bool {
    let statuses = pod.status.as_ref().and_then(|s| s.init_container_statuses.as_ref());
    statuses.into_iter().flatten().filter(|s| s.name == names::FORMAT_CONTAINER).any(|s| {
        let ended = s.state.as_ref().and_then(|s| s.terminated.as_ref());
        ended.is_some_and(|t| t.exit_code == 0)
    })
}

/// The status's cluster id, else that of the claims: a cluster whose disks are lost is not taken for another
/// one, nor one with another's disks.
fn cluster_id(
    cluster: &KafkaCluster,
    recorded: &[Recorded],
    fresh: &mut impl FnMut() -> Uuid,
) -> Result<ClusterId, IdentityError> {
    let told = cluster.status.as_ref().and_then(|s| s.cluster_id.as_ref()).and_then(|id| id.parse().ok());
    let expected = told.or_else(|| recorded.first().map(|r| r.cluster_id)).unwrap_or_else(|| fresh().into());
    match recorded.iter().find(|r| r.cluster_id != expected) {
        None => Ok(expected),
        Some(other) => Err(IdentityError::ClusterIds {
            claim: other.claim.clone(),
            found: other.cluster_id.to_string(),
            expected: expected.to_string(),
        }),
    }
}

fn lowest_free(taken: &mut BTreeSet<NodeId>) -> NodeId {
    let node = (0..).map(NodeId).find(|id| !taken.contains(id)).unwrap_or(NodeId(i32::MAX));
    taken.insert(node);
    node
}

/// Whose it is follows from its name, which nobody can change.
fn read(cluster: &str, claim: &PersistentVolumeClaim) -> Result<Recorded, IdentityError> {
    let unreadable = |key| IdentityError::Unreadable { claim: claim.name_any(), key };
    let text = |key| claim.annotations().get(key).map_or("", String::as_str);
    let says = |key: &str| claim.annotations().get(key).is_some_and(|v| v == "true");
    let (volume, pool, node) =
        names::claimed(cluster, &names::standard_name(claim)).ok_or_else(|| unreadable(names::VOLUME))?;
    Ok(Recorded {
        claim: claim.name_any(),
        node,
        pool,
        volume,
        cluster_id: text(names::CLUSTER_ID).parse().map_err(|()| unreadable(names::CLUSTER_ID))?,
        directory: Directory {
            id: text(names::DIRECTORY_ID).parse().map_err(|_| unreadable(names::DIRECTORY_ID))?,
            formatted: says(names::FORMATTED),
            removal: Removal::of(claim),
        },
        first_voter: says(names::FIRST_VOTER),
    })
}

#[cfg(test)]
mod tests {
    //! Which nodes a pool keeps, loses and gets back.

    use super::*;
    use crate::{
        cluster::observe::Observed,
        fixtures::{cluster, ids, validated},
    };
    use ottla_api::names::pool_and_id;
    use serde_json::json;

    /// So many nodes, those with `leaving` not among them, after a pass that had `before`; `sets` run and
    /// `claims` are there.
    fn stay(replicas: i32, leaving: &[i32], before: &[i32], sets: &[i32], claims: &[i32]) -> Vec<i32> {
        let all =
            validated(&cluster(|s| s["nodePools"][0]["replicas"] = json!(6)), &Default::default()).unwrap();
        let made = crate::cluster::build::foundation(&all, &Observed::default()).claims;
        let has = |of: &[i32], id: Option<(String, NodeId)>| id.is_some_and(|(_, id)| of.contains(&id.0));
        let claims: Vec<_> = made.into_iter().filter(|claim| has(claims, pool_and_id(claim))).collect();
        let workload = crate::cluster::build::workload(&all, &Default::default(), &Default::default());
        let made = workload.nodes.into_iter().map(|node| node.stateful_set);
        let sets: Vec<_> = made.filter(|set| has(sets, pool_and_id(set))).collect();
        let mut resource = cluster(|s| {
            s["nodePools"][0]["replicas"] = json!(replicas);
            s["nodePools"][0]["leaving"] = json!(leaving);
        });
        resource.status =
            Some(ottla_api::KafkaClusterStatus { node_ids: before.to_vec(), ..Default::default() });
        assign(&resource, &claims, &sets, ids()).unwrap().nodes.into_keys().map(|id| id.0).collect()
    }

    #[test]
    fn fewer_take_the_highest_away_unless_others_are_named() {
        let three = [0, 1, 2];
        assert_eq!(stay(2, &[], &three, &three, &three), [0, 1]);
        assert_eq!(stay(2, &[0], &three, &three, &three), [1, 2]);
        assert_eq!(stay(3, &[1], &three, &three, &three), [0, 2, 3], "another one takes its place");
        assert_eq!(stay(3, &[1, 3], &three, &three, &three), [0, 2, 4], "3 is not to come back either");
    }

    #[test]
    fn who_has_left_comes_back_only_where_one_more_is_asked_for() {
        let claims = [0, 1, 2, 3];
        assert_eq!(
            stay(3, &[], &[0, 2, 3], &[0, 2, 3], &claims),
            [0, 2, 3],
            "the name is taken out of leaving"
        );
        assert_eq!(
            stay(3, &[], &[0, 2, 3], &[0, 2], &claims),
            [0, 2, 3],
            "whose set was deleted is made again"
        );
        assert_eq!(stay(3, &[], &[], &[0, 2, 3], &claims), [0, 2, 3], "without a status");
        assert_eq!(stay(4, &[], &[0, 2, 3], &[0, 2, 3], &claims), [0, 1, 2, 3]);
        assert_eq!(stay(2, &[], &[], &[], &[4, 5]), [4, 5], "a new cluster takes up kept claims");
    }

    #[test]
    fn a_node_that_still_leaves_stays_when_one_more_is_asked_for() {
        assert_eq!(stay(3, &[], &[1, 2], &[0, 1, 2], &[0, 1, 2, 3]), [0, 1, 2]);
    }
}
