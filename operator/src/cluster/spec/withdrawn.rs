//! Finds *withdrawn* volumes: those that left the spec before a pod formatted them, as after the revert of a
//! misspelled StorageClass. They hold no partitions, so their nodes drop them at once. A removal would wait
//! for a broker that may be unable to start with them.
//!
//! Nothing records this. If a pod formats such a volume after all, the volume is drained like any other.

use super::identity::{RemovalPhase, has_formatted};
use crate::{
    cluster::observe::{
        Observed, find_by_name,
        last_served::{self, LastReadySnapshot},
        pod,
    },
    fault_injection::Bug,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use ottla_api::{KafkaCluster, names};

/// Whether the PVC's volume is withdrawn from a node that has a StatefulSet.
pub fn is_withdrawn(claim: &PersistentVolumeClaim, cluster: &KafkaCluster, observed: &Observed) -> bool {
    let is_marked_as_used =
        [names::FORMATTED, names::ADOPTED_AS].iter().any(|key| claim.annotations().contains_key(*key));
    if is_marked_as_used || !RemovalPhase::of(claim).holds_data() || Bug::UnusedVolumeHoldsData.is_injected()
    {
        return false;
    }

    let name = claim.name_any();
    let Some((volume, pool, id)) = names::parse_pvc_name(&cluster.name_any(), &name) else { return false };
    let Some(pool) = cluster.spec.node_pools.iter().find(|candidate| candidate.name == pool) else {
        return false;
    };
    let node = names::node(&cluster.name_any(), &pool.name, id);
    if pool.storage.volumes.iter().any(|desired| desired.id == volume)
        || find_by_name(&observed.stateful_sets, &node).is_none()
        || was_ready_with(claim, &node, observed)
    {
        return false;
    }

    // The annotation is written only after the operator has seen the pod format the volume.
    let pod = find_by_name(&observed.pods, &names::pod(&node));
    !pod.is_some_and(|pod| {
        pod::mounts(pod.spec.as_ref(), &name) && (has_formatted(pod) || pod::is_running(pod))
    })
}

/// Whether the node was last ready with this PVC. The API server may have refused to mark it as formatted.
fn was_ready_with(claim: &PersistentVolumeClaim, node: &str, observed: &Observed) -> bool {
    // A PVC that is not bound may have replaced the one that the node used.
    let is_bound = claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound");
    let set = find_by_name(&observed.stateful_sets, node);
    let map = find_by_name(&observed.config_maps, node);

    is_bound
        && last_served::newest(set, map)
            .and_then(LastReadySnapshot::from_annotations)
            .is_some_and(|snapshot| snapshot.mounts(&claim.name_any()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, observed_running, validated};
    use serde_json::json;
    use std::collections::BTreeMap;

    /// The volumes of a node after the second one has left the spec. By default its pod is pending with both.
    fn volumes_after_revert(change: impl FnOnce(&mut Observed)) -> Vec<i32> {
        let two_volumes = json!([{"id": 0, "size": "5Gi"}, {"id": 1, "size": "5Gi", "class": "fsat"}]);
        let mut observed =
            observed_running(&cluster(|spec| spec["nodePools"][0]["storage"]["volumes"] = two_volumes));
        observed.pods[0].status = None;
        change(&mut observed);

        let reverted = validated(&cluster(|_| {}), &observed).unwrap();
        reverted.nodes[0].volumes.iter().map(|volume| volume.id).collect()
    }

    fn annotate(observed: &mut Observed, key: &str, value: &str) {
        observed.pvcs[1].annotations_mut().insert(key.to_owned(), value.to_owned());
    }

    #[test]
    fn a_volume_that_no_pod_has_formatted_is_dropped_at_once() {
        assert_eq!(volumes_after_revert(|_| {}), [0]);
        assert_eq!(volumes_after_revert(|observed| observed.pods.clear()), [0]);
        assert_eq!(
            volumes_after_revert(|observed| annotate(observed, names::VOLUME_REMOVAL, "emptying")),
            [0]
        );

        let deleted = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        assert_eq!(
            volumes_after_revert(|observed| observed.pvcs[1].metadata.deletion_timestamp = deleted),
            [0]
        );
    }

    #[test]
    fn a_bound_volume_with_which_the_node_was_ready_stays_without_its_mark_and_its_pod() {
        let volumes = |phase: &str, was_mounted: bool| {
            volumes_after_revert(|observed| {
                let one_volume = observed_running(&cluster(|_| {}));
                let last_ready = if was_mounted { &*observed } else { &one_volume };
                let snapshot = LastReadySnapshot::of(&last_ready.stateful_sets[0], &BTreeMap::new()).unwrap();
                observed.stateful_sets[0]
                    .annotations_mut()
                    .insert(names::LAST_READY_REVISION.to_owned(), serde_json::to_string(&snapshot).unwrap());

                observed.pvcs[1].status = serde_json::from_value(json!({"phase": phase})).unwrap();
                observed.pods.clear();
            })
        };

        assert_eq!(volumes("Bound", true), [0, 1]);
        assert_eq!(volumes("Bound", false), [0]);
        assert_eq!(volumes("Pending", true), [0]);
    }

    #[test]
    fn a_volume_that_may_hold_partitions_stays_until_it_is_drained() {
        assert_eq!(volumes_after_revert(|observed| annotate(observed, names::FORMATTED, "true")), [0, 1]);
        assert_eq!(volumes_after_revert(|observed| observed.stateful_sets.clear()), [0, 1]);

        let format = json!({"name": names::FORMAT_CONTAINER, "image": "", "imageID": "", "ready": false,
            "restartCount": 0, "state": {"terminated": {"exitCode": 0}}});
        for status in [
            json!({"initContainerStatuses": [format]}),
            json!({"conditions": [{"type": "Ready", "status": "True"}]}),
        ] {
            let status = serde_json::from_value(status).unwrap();
            assert_eq!(volumes_after_revert(|observed| observed.pods[0].status = status), [0, 1]);
        }
    }
}
