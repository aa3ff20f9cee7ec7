//! Builds the leader and ISR changes of all affected partitions when a broker is fenced or unfenced.
//!
//! A list of records contains each partition at most once, so every record is valid for the original image.

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::{BrokerImage, NO_LEADER, PartitionImage, directory_id};
use ottla_wire::Uuid;
use ottla_wire::records::metadata::PartitionChangeRecord;

use super::change::{Election, PartitionChange};
use crate::metadata::view::MetadataView;

/// Removes the broker from all ISRs and moves its leadership, when it is fenced, shuts down or restarts.
pub(crate) fn remove_from_isrs(view: &MetadataView<'_>, broker: i32) -> Vec<MetadataRecord> {
    build_changes(view, |partition| partition.isr.contains(&broker), |change| change.leaving(broker))
}

/// Like `remove_from_isrs`, but only for the replicas in the `offline` log directories.
pub(crate) fn remove_offline_replicas(
    view: &MetadataView<'_>,
    broker: i32,
    offline: &[Uuid],
) -> Vec<MetadataRecord> {
    let is_affected = |partition: &PartitionImage| {
        partition.directory_of(broker).is_some_and(|directory| offline.contains(&directory))
    };
    build_changes(view, is_affected, |change| change.leaving(broker))
}

/// Like `remove_offline_replicas`, but only where another in-sync replica can lead. The disk may recover, so
/// a stall must not cause an offline partition or an unclean election.
pub(crate) fn remove_stalled_replicas(
    view: &MetadataView<'_>,
    broker: &BrokerImage,
    stalled: &[Uuid],
) -> Vec<MetadataRecord> {
    // This also covers replicas whose directory is not assigned yet.
    let are_all_stalled = broker.log_dirs.iter().all(|directory| stalled.contains(directory));
    let is_affected = |partition: &PartitionImage| {
        let can_lead = |id: &i32| {
            let is_online =
                |other: &BrokerImage| partition.directory_of(*id).is_none_or(|dir| other.has_online_dir(dir));
            *id != broker.id && view.image.active_broker(*id).is_some_and(|other| is_online(other))
        };
        partition.isr.contains(&broker.id)
            && (are_all_stalled
                || partition.directory_of(broker.id).is_some_and(|dir| stalled.contains(&dir)))
            && partition.isr.iter().any(can_lead)
    };

    build_changes(view, is_affected, |change| change.leaving(broker.id))
}

/// Like `remove_from_isrs`, but also removes the broker from all ELRs (KIP-966).
pub(crate) fn handle_unclean_shutdown(view: &MetadataView<'_>, broker: i32) -> Vec<MetadataRecord> {
    let is_affected =
        |partition: &PartitionImage| partition.isr.contains(&broker) || partition.elr.contains(&broker);
    build_changes(view, is_affected, |change| change.unclean_shutdown(broker))
}

/// Like `remove_from_isrs`, for a broker that returns with `log_dirs`. A replica in any other directory also
/// leaves the ELR, because the broker creates it again without its records.
pub(crate) fn handle_clean_shutdown(
    view: &MetadataView<'_>,
    broker: i32,
    log_dirs: &[Uuid],
) -> Vec<MetadataRecord> {
    let is_missing = |directory: Uuid| {
        let is_specific = ![directory_id::UNASSIGNED, directory_id::MIGRATING].contains(&directory);
        is_specific && !log_dirs.is_empty() && !log_dirs.contains(&directory)
    };
    let is_lost = |partition: &PartitionImage| {
        (partition.isr.contains(&broker) || partition.elr.contains(&broker))
            && partition.directory_of(broker).is_some_and(is_missing)
    };
    let is_kept = |partition: &PartitionImage| partition.isr.contains(&broker) && !is_lost(partition);

    let mut records = build_changes(view, is_kept, |change| change.leaving(broker));
    records.extend(build_changes(view, is_lost, |change| change.unclean_shutdown(broker)));
    records
}

/// Builds the changes for a broker that is permanently removed from the cluster.
pub(crate) fn handle_unregistered(view: &MetadataView<'_>, broker: i32) -> Vec<MetadataRecord> {
    let is_affected =
        |partition: &PartitionImage| partition.isr.contains(&broker) || partition.elr.contains(&broker);
    build_changes(view, is_affected, |change| change.leaving(broker))
}

/// Runs elections for leaderless partitions, now that the broker can lead again.
pub(crate) fn handle_unfenced(view: &MetadataView<'_>, broker: i32) -> Vec<MetadataRecord> {
    build_changes(view, |partition| partition.leader == NO_LEADER, |change| change.joining(broker))
}

pub(crate) fn leads_any_partition(view: &MetadataView<'_>, broker: i32) -> bool {
    let partitions = view.image.topics.iter().flat_map(|topic| topic.partitions.values());
    partitions.into_iter().any(|partition| partition.leader == broker)
}

/// Applies `change` to each affected partition, falling back to an unclean election where that is enabled.
fn build_changes(
    view: &MetadataView<'_>,
    is_affected: impl Fn(&PartitionImage) -> bool,
    change: impl for<'c> Fn(PartitionChange<'c>) -> PartitionChange<'c>,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for topic in view.image.topics.iter() {
        let mut config = None;
        for (index, partition) in &topic.partitions {
            if !is_affected(partition) {
                continue;
            }

            let config = *config.get_or_insert_with(|| view.election_config(topic));
            let builder = PartitionChange::new(view, topic, *index, partition, config);
            let record: Option<PartitionChangeRecord> =
                change(builder.election(Election::for_config(config))).build();
            records.extend(record.map(MetadataRecord::PartitionChange));
        }
    }
    records
}
