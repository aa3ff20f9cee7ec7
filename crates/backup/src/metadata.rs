//! Which part of the cluster metadata is backed up.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_quorum::image::{TopicImage, resource_type};
use ottla_quorum::{MetadataImage, MetadataRecord, min_isr};

use crate::catalog::{Catalog, Point, TopicEntry};
use crate::error::BackupError;

pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub(crate) const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// This topic is not backed up: each restore point stores the outcome of the open transactions instead.
pub(crate) const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// Whether the topic has the state of consumer groups or share groups.
pub(crate) fn is_group_topic(name: &str) -> bool {
    [OFFSETS_TOPIC, SHARE_STATE_TOPIC].contains(&name)
}

/// Adds to a restore point the metadata changes since `catalog`, the state at the previous point.
pub(crate) fn record_changes(
    point: &mut Point,
    catalog: &Catalog,
    image: &MetadataImage,
    topics: &[&TopicImage],
) -> Result<(), BackupError> {
    let topics: BTreeMap<_, _> =
        topics.iter().map(|topic| (&*topic.name, topic_entry(image, topic))).collect();
    let removed = catalog.topics().filter(|name| !topics.contains_key(name));
    point.topics = removed.map(|name| (name.to_owned(), None)).collect();
    let changed = topics.into_iter().filter(|(name, entry)| catalog.topics.get(*name) != Some(entry));
    point.topics.extend(changed.map(|(name, entry)| (name.to_owned(), Some(entry))));

    let records = MetadataImage { topics: Default::default(), ..image.clone() }.to_records();
    let records =
        records.iter().filter(|entry| is_backed_up(&entry.record) && !is_derived(&entry.record, image));
    let records = records.map(|entry| entry.encode().map(Vec::from));
    let records: BTreeSet<_> = records.collect::<Result<_, _>>().map_err(BackupError::unavailable)?;
    point.removed_records = catalog.records.difference(&records).cloned().collect();
    point.added_records = records.difference(&catalog.records).cloned().collect();
    Ok(())
}

fn topic_entry(image: &MetadataImage, topic: &TopicImage) -> TopicEntry {
    let replicas = topic
        .partitions
        .values()
        .map(|partition| partition.replicas.len().saturating_sub(partition.removing_replicas.len()));
    let configs = image.configs.topic(&topic.name);
    // Throttles name brokers, and a restore reassigns the replicas.
    let configs = configs.iter().filter(|(key, _)| !key.ends_with(".replication.throttled.replicas"));
    TopicEntry {
        id: *topic.id.as_bytes(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        replicas: i16::try_from(replicas.max().unwrap_or(1)).unwrap_or(i16::MAX),
        configs: configs.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
    }
}

fn is_backed_up(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::Config(config) => match config.resource_type {
            // Approval to take over a tiered storage prefix must not carry over to a restored cluster.
            resource_type::BROKER => {
                config.resource_name.is_empty() && &*config.name != "ottla.remote.takeover"
            }
            other => [resource_type::GROUP, resource_type::CLIENT_METRICS].contains(&other),
        },
        MetadataRecord::AccessControlEntry(_)
        | MetadataRecord::UserScramCredential(_)
        | MetadataRecord::ClientQuota(_)
        | MetadataRecord::DelegationToken(_) => true,
        _ => false,
    }
}

/// Whether the record only repeats the nodes' files. A restored cluster has files of its own.
fn is_derived(record: &MetadataRecord, image: &MetadataImage) -> bool {
    matches!(record, MetadataRecord::Config(config) if min_isr::is_cluster_wide(config))
        && min_isr::derived(image).is_some()
}

/// Decodes one of a catalog's metadata records.
///
/// # Errors
/// It is corrupt, or of a kind that is never backed up.
pub fn decode_record(encoded: &[u8]) -> Result<MetadataRecord, BackupError> {
    let record = MetadataRecord::decode(Bytes::copy_from_slice(encoded)).ok().filter(is_backed_up);
    record.ok_or_else(|| BackupError::damaged("a metadata record cannot be decoded"))
}
