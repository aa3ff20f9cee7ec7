//! Keeps eligible leader replicas (ELR, KIP-966) consistent with `min.insync.replicas`. A replica that is
//! eligible under one value may not be under another, so changing the value clears the ELR. All brokers must
//! agree on the value, so per-broker overrides are not allowed.

use std::sync::Arc;

use ottla_config::{Config, NoConfigs, topic_value};
use ottla_quorum::image::{
    ConfigResource, MetadataImage, PartitionImage, TopicImage, effective_min_isr, resource_type,
};
use ottla_quorum::{MetadataRecord, features};
use ottla_wire::records::metadata::{ClearElrRecord, ConfigRecord, PartitionChangeRecord};
use ottla_wire::{ErrorCode, Str};

use crate::ApiError;
use crate::metadata::view::MetadataView;

const MIN_ISR: &str = "min.insync.replicas";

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

/// The records that clear the ELRs affected by `changes`, followed by records that restore the replicas that
/// are still eligible under the new value.
pub(crate) fn clear_records(
    image: &MetadataImage,
    changes: &[MetadataRecord],
    config: &Config,
) -> Vec<MetadataRecord> {
    let changed: Vec<_> = min_isr_changes(changes).filter(|_| is_enabled(image)).collect();
    if changed.is_empty() {
        return Vec::new();
    }

    let topic_name = |change: &ConfigRecord| {
        let is_topic = change.resource_type == resource_type::TOPIC;
        if is_topic { change.resource_name.clone() } else { Str::default() }
    };
    let names: Vec<Str> = changed.into_iter().map(topic_name).collect();

    let mut after = image.clone();
    // Ignore invalid records here. They are rejected when they are written.
    changes.iter().for_each(|change| drop(after.apply(change)));
    let view = MetadataView::new(&after, config);

    let is_cleared =
        |topic: &&Arc<TopicImage>| names.iter().any(|name| name.is_empty() || *name == topic.name);
    let restored = image.topics.iter().filter(is_cleared).flat_map(|topic| restore_records(&view, topic));
    let restored: Vec<_> = restored.collect();
    let clear = |topic_name| MetadataRecord::ClearElr(ClearElrRecord { topic_name, ..Default::default() });
    names.into_iter().map(clear).chain(restored).collect()
}

/// Restores the ELR of partitions with an empty ISR, which could otherwise never have a clean election again.
/// The members still have all acknowledged records. The ELR is truncated to the new minimum ISR size, so that
/// the elected member cannot acknowledge writes without the other members.
fn restore_records(view: &MetadataView<'_>, topic: &TopicImage) -> Vec<MetadataRecord> {
    let min_isr = view.election_config(topic).min_isr;
    let depends_on_elr = |partition: &PartitionImage| {
        partition.isr.is_empty() && !(partition.elr.is_empty() && partition.last_known_elr.is_empty())
    };
    let offline = topic.partitions.iter().filter(|(_, partition)| depends_on_elr(partition));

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

/// The records to write before enabling ELR. They set a cluster-wide `min.insync.replicas` and delete the
/// per-broker overrides.
pub(crate) fn enable_records(image: &MetadataImage, config: &Config) -> Vec<MetadataRecord> {
    let record = |name: Str, value: Option<Str>| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: resource_type::BROKER,
            resource_name: name,
            name: MIN_ISR.into(),
            value,
            ..Default::default()
        })
    };

    let mut records = Vec::new();
    if !image.configs.default_broker().contains_key(MIN_ISR) {
        let static_value =
            topic_value(MIN_ISR, &config.layers(), &NoConfigs).unwrap_or_else(|| "1".to_owned());
        records.push(record(Str::default(), Some(Str::from(static_value))));
    }

    let is_per_broker = |resource: &ConfigResource| {
        resource.resource_type == resource_type::BROKER && !resource.name.is_empty()
    };
    let overrides = image
        .configs
        .iter()
        .filter(|(resource, configs)| is_per_broker(resource) && configs.contains_key(MIN_ISR));
    records.extend(overrides.map(|(resource, _)| record(resource.name.clone(), None)));
    records
}

fn min_isr_changes(changes: &[MetadataRecord]) -> impl Iterator<Item = &ConfigRecord> {
    changes.iter().filter_map(|change| match change {
        MetadataRecord::Config(record) if &*record.name == MIN_ISR => Some(record),
        _ => None,
    })
}
