//! Validates manual replica assignments, and builds the records for new partitions.

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::{MetadataImage, PartitionImage};
use ottla_wire::{ErrorCode, Uuid};

use crate::ApiError;
use crate::metadata::view::default_directory;

/// Validates a manual assignment. Brokers in `current` already host the partition, so they may keep it even
/// if all their log directories are cordoned. This lets a cordoned broker be drained gradually.
pub(crate) fn check_assignment(
    image: &MetadataImage,
    replicas: &[i32],
    current: &[i32],
    replication_factor: Option<usize>,
) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return invalid("The manual partition assignment includes an empty replica list.".to_owned());
    }

    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    let mut previous = None;
    for id in sorted {
        let Some(broker) = image.broker(id) else {
            return invalid(format!(
                "The manual partition assignment includes broker {id}, but no such broker is registered."
            ));
        };
        if !broker.accepts_partitions() && !current.contains(&id) {
            return invalid(format!(
                "The manual partition assignment includes broker {id}, but all its log directories are cordoned."
            ));
        }
        if previous == Some(id) {
            return invalid(format!(
                "The manual partition assignment includes the broker {id} more than once."
            ));
        }
        previous = Some(id);
    }

    match replication_factor {
        Some(expected) if expected != replicas.len() => invalid(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with \
             previous partitions, which have {expected} replica(s).",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

/// The record of a new partition. All active replicas are in sync, and the first of them leads.
pub(crate) fn new_partition(
    image: &MetadataImage,
    topic_id: Uuid,
    index: i32,
    replicas: &[i32],
) -> Result<MetadataRecord, ApiError> {
    let isr: Vec<i32> = replicas.iter().copied().filter(|id| image.active_broker(*id).is_some()).collect();
    let Some(leader) = isr.first().copied() else {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                 controlled shutdown."
            ),
        ));
    };

    let partition = PartitionImage {
        replicas: replicas.to_vec(),
        directories: replicas.iter().map(|id| default_directory(image, *id)).collect(),
        isr,
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        leader,
        leader_recovery_state: Default::default(),
        leader_epoch: 0,
        partition_epoch: 0,
    };
    let level = image.metadata_version().unwrap_or(ottla_quorum::MetadataVersion::LATEST);
    Ok(MetadataRecord::Partition(partition.to_record(topic_id, index, level)))
}
