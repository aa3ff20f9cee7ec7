//! Selects the PVCs of removed nodes for deletion. A PVC is deleted if its pool has the deletion policy
//! `Delete` and the cluster's metadata no longer references the node.

use super::scale_down;
use crate::cluster::{
    observe::{KafkaState, Observed},
    spec::ValidatedCluster,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use ottla_api::names;

/// The PVCs to delete.
pub fn pvcs_to_delete<'a>(
    cluster: &'a ValidatedCluster,
    observed: &'a Observed,
    scale_down: &'a scale_down::ScaleDownPlan,
    kafka_state: &'a KafkaState,
) -> impl Iterator<Item = &'a PersistentVolumeClaim> {
    let is_node_removed = move |claim: &&PersistentVolumeClaim| {
        // Use the name, because the labels may have been edited.
        let Some((_, _, id)) = names::parse_pvc_name(&cluster.name, &names::canonical_pvc_name(*claim))
        else {
            return false;
        };
        let is_member =
            cluster.nodes.iter().any(|node| node.id == id) || scale_down.pending.contains_key(&id);
        !is_member && is_unreferenced(cluster, kafka_state, id.0)
    };
    let is_owned = |claim: &&PersistentVolumeClaim| {
        claim.owner_references().iter().any(|owner| owner.uid == cluster.owner.uid)
    };

    observed.pvcs.iter().filter(is_owned).filter(is_node_removed)
}

/// Whether the node is not a registered broker, hosts no replica and is not a voter. Returns false if any of
/// this is unknown, so that the PVCs are kept.
fn is_unreferenced(cluster: &ValidatedCluster, kafka_state: &KafkaState, id: i32) -> bool {
    let Some(image) = &kafka_state.image else { return false };
    let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
    // The quorum of a single-node cluster is not queried, because that node is the only voter.
    let has_no_vote = match &kafka_state.quorum {
        Some(quorum) => quorum.voters.iter().all(|voter| voter.id != id),
        None => cluster.nodes.len() == 1,
    };
    image.broker(id).is_none() && has_no_vote && !partitions.any(|partition| partition.replicas.contains(&id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::{cluster, validated},
        kafka::{Quorum, quorum::QuorumReplica},
    };
    use ottla_api::ids::NodeId;
    use ottla_quorum::{MetadataImage, MetadataRecord};
    use ottla_wire::records::metadata::RegisterBrokerRecord;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn deletes_the_pvcs_of_a_removed_node_if_the_policy_allows_and_they_are_unused() {
        for (policy, expected) in [("Delete", vec!["data-0-demo-main-2"]), ("Retain", vec![])] {
            let sized = |replicas: i32| {
                cluster(|s| {
                    s["nodePools"][0]["replicas"] = json!(replicas);
                    s["nodePools"][0]["storage"]["deletionPolicy"] = json!(policy);
                })
            };
            let observed = Observed { pvcs: crate::fixtures::initial_pvcs(&sized(3)), ..Observed::default() };
            let two = validated(&sized(2), &observed).unwrap();
            let deleted = |scale_down: &scale_down::ScaleDownPlan, kafka_state: &KafkaState| -> Vec<String> {
                pvcs_to_delete(&two, &observed, scale_down, kafka_state).map(ResourceExt::name_any).collect()
            };

            let mut state = KafkaState::default();
            let mut scale_down = scale_down::ScaleDownPlan::default();
            assert!(deleted(&scale_down, &state).is_empty(), "nothing is known");
            state.quorum = Some(Quorum::default());
            state.image = Some(Arc::new(MetadataImage::default()));
            assert_eq!(deleted(&scale_down, &state), expected);

            scale_down.pending.insert(NodeId(2), "leaves".to_owned());
            assert!(deleted(&scale_down, &state).is_empty());

            scale_down.pending.clear();
            let mut image = MetadataImage::default();
            let record = RegisterBrokerRecord { broker_id: 2, ..RegisterBrokerRecord::default() };
            image.apply(&MetadataRecord::RegisterBroker(record)).unwrap();
            assert!(
                deleted(&scale_down, &KafkaState { image: Some(Arc::new(image)), ..state.clone() })
                    .is_empty()
            );

            let directory = ottla_api::ids::Uuid::from_bytes([1; 16]);
            let voters = vec![QuorumReplica { id: 2, directory, caught_up_ms: 0, fetched_ms: 0 }];
            state.quorum = Some(Quorum { voters, ..Quorum::default() });
            assert!(deleted(&scale_down, &state).is_empty());
        }
    }

    #[test]
    fn waits_for_a_terminating_pvc_only_if_its_node_is_added_again() {
        let sized = |replicas: i32| {
            cluster(|s| {
                s["nodePools"][0]["replicas"] = json!(replicas);
                s["nodePools"][0]["storage"]["deletionPolicy"] = json!("Delete");
            })
        };
        let mut observed = Observed { pvcs: crate::fixtures::initial_pvcs(&sized(3)), ..Observed::default() };
        observed.pvcs[2].metadata.deletion_timestamp =
            Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(jiff::Timestamp::UNIX_EPOCH));

        assert!(validated(&sized(2), &observed).is_ok());
        let error = validated(&sized(3), &observed).unwrap_err();
        assert_eq!(error.to_string(), "PVC data-0-demo-main-2 is being deleted; waiting until it is gone");
    }
}
