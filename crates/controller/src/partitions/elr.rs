//! Keeps eligible leader replicas (ELR, KIP-966) consistent with `min.insync.replicas`. A replica that is
//! eligible under one value may not be under another, so changing the value clears the ELR. All brokers must
//! agree on the value, so per-broker overrides are not allowed. Unlike in Kafka, the cluster-wide value that
//! replaces them is the highest that any node asks for (see [`min_isr`]).

use std::sync::Arc;

use ottla_config::Config;
use ottla_quorum::image::{
    ConfigResource, MetadataImage, NO_LEADER, PartitionImage, TopicImage, effective_min_isr, resource_type,
};
use ottla_quorum::{MetadataRecord, MetadataVersion, features, min_isr};
use ottla_wire::ErrorCode;
use ottla_wire::records::metadata::{ClearElrRecord, ConfigRecord, PartitionChangeRecord};

use crate::ApiError;
use crate::metadata::view::MetadataView;

fn is_enabled(image: &MetadataImage) -> bool {
    image.features.level(features::ELIGIBLE_LEADER_REPLICAS) > 0
}

/// While ELR is enabled, rejects changing a per-broker value or deleting the cluster-wide default.
pub(crate) fn check_config_changes(
    image: &MetadataImage,
    changes: &[MetadataRecord],
) -> Result<(), ApiError> {
    if !is_enabled(image) {
        return Ok(());
    }

    let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidConfig, message));
    for change in min_isr_changes(changes).filter(|record| record.resource_type == resource_type::BROKER) {
        if !change.resource_name.is_empty() {
            return invalid("Broker-level min.insync.replicas cannot be altered while ELR is enabled.");
        }
        if change.value.is_none() {
            return invalid("Cluster-level min.insync.replicas cannot be removed while ELR is enabled.");
        }
    }
    Ok(())
}

/// The records that must follow an administrator's config `changes`.
pub(crate) fn follow_up_records(
    image: &MetadataImage,
    changes: &[MetadataRecord],
    config: &Config,
) -> Vec<MetadataRecord> {
    let mut records = clear_records(image, changes, config);
    if min_isr_changes(changes).any(min_isr::is_cluster_wide) {
        records.extend(min_isr::end_derivation(image));
    }
    records
}

/// The records that raise a derived cluster-wide value to `requested`, if it is lower.
pub(crate) fn raise_records(image: &MetadataImage, requested: i32, config: &Config) -> Vec<MetadataRecord> {
    if min_isr::derived(image).is_none_or(|current| current >= requested) {
        return Vec::new();
    }

    let mut records = min_isr::derived_records(requested).to_vec();
    records.extend(clear_records(image, &records, config));
    records
}

/// The records that clear the ELRs of the topics whose minimum `changes` alter, and restore the replicas that
/// are still eligible. Kafka clears the other topics' ELRs too, which can lose records.
fn clear_records(image: &MetadataImage, changes: &[MetadataRecord], config: &Config) -> Vec<MetadataRecord> {
    if !is_enabled(image) || min_isr_changes(changes).next().is_none() {
        return Vec::new();
    }

    let mut changed_image = image.clone();
    // Ignore invalid records here. They are rejected when they are written.
    for change in changes.iter() {
        drop(changed_image.apply(change));
    }
    let before = MetadataView::new(image, config);
    let after = MetadataView::new(&changed_image, config);

    let mut records = Vec::new();
    for topic in image.topics.iter() {
        let is_affected = topic.partitions.values().any(|partition| partition.has_elr())
            && before.election_config(topic).min_isr != after.election_config(topic).min_isr;
        if is_affected {
            records.push(ClearElrRecord { topic_name: topic.name.clone(), ..Default::default() }.into());
            records.extend(restore_records(&after, topic));
        }
    }
    records
}

/// Restores the ELR of partitions with an empty ISR, which could otherwise never have a clean election again.
/// The members still have all acknowledged records. The ELR is truncated to the new minimum ISR size, so that
/// the elected member cannot acknowledge writes without the other members.
fn restore_records(view: &MetadataView<'_>, topic: &TopicImage) -> Vec<MetadataRecord> {
    let min_isr = view.election_config(topic).min_isr;
    let offline =
        topic.partitions.iter().filter(|(_, partition)| partition.isr.is_empty() && partition.has_elr());

    let record = |(index, partition): (&i32, &Arc<PartitionImage>)| {
        let mut elr = partition.elr.clone();
        elr.sort_by_key(|id| !partition.last_known_elr.contains(id));
        elr.truncate(effective_min_isr(min_isr, &partition.replicas));
        elr.sort_unstable();
        MetadataRecord::PartitionChange(PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: *index,
            eligible_leader_replicas: Some(elr),
            last_known_elr: Some(partition.last_known_elr.clone()),
            ..Default::default()
        })
    };
    offline.map(record).collect()
}

/// The records to write before enabling ELR. `in_files` is the highest minimum in a node's file.
pub(crate) fn enable_records(image: &MetadataImage, in_files: i32) -> Vec<MetadataRecord> {
    let mut records = cluster_wide_records(image, in_files);
    if image.metadata_version().is_some_and(MetadataVersion::has_eligible_leader_replicas) {
        records.extend(image.topics.iter().flat_map(|topic| last_known_leader_records(topic)));
    }
    records
}

/// Replaces the per-broker overrides with a cluster-wide value that lowers no broker's minimum.
fn cluster_wide_records(image: &MetadataImage, in_files: i32) -> Vec<MetadataRecord> {
    let mut deletions = Vec::new();
    let mut highest_override = 0;
    for (resource, configs) in image.configs.of_type(resource_type::BROKER) {
        let Some(value) = configs.get(min_isr::KEY).filter(|_| !resource.name.is_empty()) else { continue };
        highest_override = highest_override.max(value.trim().parse().unwrap_or(0));
        deletions.push(min_isr::record(resource.clone(), None));
    }

    let mut records = match min_isr::cluster_wide(image) {
        None => min_isr::derived_records(in_files.max(highest_override)).to_vec(),
        Some(current) if current < highest_override => {
            vec![min_isr::record(ConfigResource::default_broker(), Some(highest_override))]
        }
        Some(_) => Vec::new(),
    };
    records.extend(deletions);
    records
}

/// Makes the last ISR member of each offline partition its last known leader. Otherwise the partition would
/// have no replica to elect once that broker returns from an unclean shutdown.
fn last_known_leader_records(topic: &TopicImage) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (index, partition) in &topic.partitions {
        if partition.leader == NO_LEADER && partition.isr.len() == 1 && partition.last_known_elr.is_empty() {
            records.push(MetadataRecord::PartitionChange(PartitionChangeRecord {
                topic_id: topic.id,
                partition_id: *index,
                last_known_elr: Some(partition.isr.clone()),
                ..Default::default()
            }));
        }
    }
    records
}

fn min_isr_changes(changes: &[MetadataRecord]) -> impl Iterator<Item = &ConfigRecord> {
    changes.iter().filter_map(|change| match change {
        MetadataRecord::Config(record) if &*record.name == min_isr::KEY => Some(record),
        _ => None,
    })
}
