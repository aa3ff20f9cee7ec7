//! Reports failed and full log directories, which brokers cannot write to although they are ready.

use super::{ExistingVolume, VolumeNotice, existing_volumes};
use crate::{
    cluster::observe::{Observed, pod},
    context::Context,
    triggers::ClusterKey,
};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    conditions::ConditionType,
    ids::NodeId,
    reasons::cluster::{DIRECTORY_FAILED, VOLUME_FULL},
};
use ottla_quorum::MetadataImage;
use std::collections::BTreeMap;

/// The problems with the log directories of ready brokers.
pub(super) fn find_problems(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Vec<VolumeNotice> {
    let key = ClusterKey::of(cluster);
    let volumes = existing_volumes(cluster, observed);
    let mut problems = match context.metadata.image(&key) {
        Some(image) => find_failed_directories(&volumes, &image),
        None => previous_failures(cluster),
    };

    let full = context.clusters.full_volumes(&key);
    let is_full =
        |volume: &&ExistingVolume<'_>| volume.desired.is_some() && full.contains(&volume.pvc_name());
    problems.extend(volumes.iter().filter(is_full).map(full_volume_problem));
    problems
}

/// Finds brokers that have fewer online directories in the metadata than they have volumes. Only a broker's
/// log shows which one has failed, because the operator knows only the first directory's ID.
fn find_failed_directories(volumes: &[ExistingVolume<'_>], image: &MetadataImage) -> Vec<VolumeNotice> {
    let mut mounted: BTreeMap<NodeId, Vec<&ExistingVolume<'_>>> = BTreeMap::new();
    for volume in volumes.iter().filter(|volume| volume.is_mounted() && volume.pod.is_some_and(pod::is_ready))
    {
        mounted.entry(volume.node).or_default().push(volume);
    }

    let to_problem = |(node, volumes): (NodeId, Vec<&ExistingVolume<'_>>)| {
        let online = image.active_broker(node.0)?.log_dirs.len();
        let offline_count = volumes.len().checked_sub(online).filter(|offline| *offline > 0 && online > 0)?;
        // A node exits if its first volume fails.
        let first = volumes.first()?.pool.storage.volumes.first()?.id;
        let claims: Vec<_> =
            volumes.iter().filter(|volume| volume.id != first).map(|volume| volume.pvc_name()).collect();
        let pod = volumes.first()?.pod.map(ResourceExt::name_any)?;

        let message = format!(
            "node {node} cannot read or write {offline_count} of its volumes (among PVCs {}), so the replicas \
             there are offline; its log has the error. After repairing the volume, run: kubectl delete pod \
             {pod}",
            claims.join(", ")
        );
        Some(VolumeNotice::warning(DIRECTORY_FAILED, message))
    };
    mounted.into_iter().filter_map(to_problem).collect()
}

/// Repeats the last reported failure while the metadata is unavailable.
fn previous_failures(cluster: &KafkaCluster) -> Vec<VolumeNotice> {
    let conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    let mut failed = conditions.filter(|condition| {
        condition.type_ == ConditionType::VolumesReady.as_str() && condition.reason == DIRECTORY_FAILED
    });
    failed
        .next()
        .map(|condition| VolumeNotice::not_ready(DIRECTORY_FAILED, condition.message.clone()))
        .into_iter()
        .collect()
}

fn full_volume_problem(volume: &ExistingVolume<'_>) -> VolumeNotice {
    let message = format!(
        "PVC {} is full, so the broker rejects produce requests; raise its size, shorten the retention, or \
         delete topics",
        volume.pvc_name()
    );
    VolumeNotice::warning(VOLUME_FULL, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, observed_running};
    use ottla_wire::{Uuid, records::metadata::RegisterBrokerRecord};

    #[test]
    fn reports_a_broker_with_fewer_online_directories_than_volumes() {
        let cluster = cluster(|spec| {
            let volumes = serde_json::json!([{"id": 0, "size": "5Gi"}, {"id": 1, "size": "5Gi"}]);
            spec["nodePools"][0]["storage"]["volumes"] = volumes;
        });
        let observed = observed_running(&cluster);
        let message = |directories: u8, fenced| {
            let mut image = MetadataImage::empty("cluster".into());
            let log_dirs = (1..=directories).map(|id| Uuid::from_bytes([id; 16])).collect();
            let broker = RegisterBrokerRecord { broker_id: 0, log_dirs, fenced, ..Default::default() };
            image.apply(&broker.into()).unwrap();
            find_failed_directories(&existing_volumes(&cluster, &observed), &image)
                .into_iter()
                .map(|problem| problem.message)
                .next()
        };

        assert_eq!(message(2, false), None);
        assert!(message(1, false).unwrap().contains("1 of its volumes (among PVCs data-1-demo-main-0)"));
        assert_eq!(message(1, true), None, "a fenced broker's registration is stale");
        assert_eq!(message(0, false), None, "older brokers register no directories");
    }
}
