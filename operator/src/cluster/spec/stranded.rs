//! Restarts stranded brokers: those that are no longer in the spec and have no StatefulSet, but still host
//! replicas that partitions need. This can happen during a scale-down, or when the cluster is recreated with
//! fewer nodes.
//!
//! Such a broker is rendered as a member of its pool until it has a StatefulSet again. The usual scale-down
//! then moves its replicas and removes it.

use crate::cluster::observe::Observed;
use kube::ResourceExt;
use ottla_api::{KafkaCluster, ids::NodeId, names};
use ottla_quorum::MetadataImage;
use std::collections::BTreeSet;

/// Adds the stranded brokers to `resource`, and returns their IDs. `desired_ids` are the nodes in the spec.
pub fn include(
    resource: &mut KafkaCluster,
    desired_ids: &[NodeId],
    observed: &Observed,
    image: &MetadataImage,
) -> Vec<NodeId> {
    let mut added = Vec::new();
    for (pool, id) in stopped_nodes(&resource.name_any(), desired_ids, observed) {
        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
        if image.broker(id.0).is_some()
            && partitions.any(|partition| {
                partition.replicas.contains(&id.0) && (partition.leader < 0 || partition.isr.len() < 2)
            })
            && let Some(pool) = resource.spec.node_pools.iter_mut().find(|candidate| candidate.name == pool)
        {
            pool.replicas = pool.replicas.saturating_add(1);
            pool.leaving.retain(|leaving| *leaving != id.0);
            added.push(id);
        }
    }

    if !added.is_empty() {
        // Otherwise the pool could grow by another node that has retained PVCs.
        resource.status.get_or_insert_default().node_ids =
            desired_ids.iter().chain(&added).map(|id| id.0).collect();
    }
    added
}

/// The pools and IDs of the removed nodes that have no StatefulSet, and whose PVCs are all usable.
fn stopped_nodes(cluster: &str, desired_ids: &[NodeId], observed: &Observed) -> BTreeSet<(String, NodeId)> {
    let mut excluded: BTreeSet<_> = observed.stateful_sets.iter().filter_map(names::pool_and_id).collect();
    let mut nodes = BTreeSet::new();
    for claim in &observed.pvcs {
        let node =
            names::parse_pvc_name(cluster, &names::canonical_pvc_name(claim)).map(|(_, pool, id)| (pool, id));
        let is_lost = claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Lost"));
        if is_lost || claim.metadata.deletion_timestamp.is_some() {
            excluded.extend(node);
        } else {
            nodes.extend(node.filter(|(_, id)| !desired_ids.contains(id)));
        }
    }

    &nodes - &excluded
}
