//! Keeps `min.insync.replicas` at 1 for topics with two replicas when a scale-up raises the cluster's value
//! to 2. Otherwise they would reject writes whenever one broker restarts.
//!
//! Such an override is a pin. Like an owner (docs/dev/decisions/0041), it is marked by a config of an unused
//! group, so that the operator can tell it from a user's override, and remove it later.

use super::reassignment::target_replica_count;
use crate::kafka::ConfigUpdate;
use ottla_quorum::{
    MetadataImage,
    image::{ConfigResource, PartitionImage, resource_type},
    min_isr,
};

const MARK_PREFIX: &str = "__ottla_min_isr:";
/// A group property that no broker setting restricts, and its default.
const MARK_PROPERTY: &str = "share.auto.offset.reset";
const MARK_VALUE: &str = "latest";
const PINNED: &str = "1";

/// Whether the topic's `min.insync.replicas` is a pin.
pub fn is_pinned(image: &MetadataImage, topic: &str) -> bool {
    image.configs.topic(topic).get(min_isr::KEY).is_some_and(|value| &**value == PINNED)
        && image.configs.get(&mark(topic)).is_some_and(|config| config.contains_key(MARK_PROPERTY))
}

/// Whether the partition has two replicas, once its reassignment has finished.
pub fn needs_pin(partition: &PartitionImage) -> bool {
    target_replica_count(partition) == 2
}

/// The changes that pin a topic. They must be sent in one request.
pub fn pin(topic: &str) -> [ConfigUpdate; 2] {
    [set_min_isr(topic, Some(PINNED)), set_mark(topic, Some(MARK_VALUE))]
}

/// The changes that remove the obsolete pins of at most `limit` topics. All are obsolete if the spec sets the
/// cluster's minimum.
pub fn unpin(image: &MetadataImage, is_set_in_spec: bool, limit: usize) -> Vec<ConfigUpdate> {
    let groups = image.configs.of_type(resource_type::GROUP);
    let groups = groups.filter(|(_, config)| config.contains_key(MARK_PROPERTY));
    let marked = groups.filter_map(|(group, _)| group.name.strip_prefix(MARK_PREFIX));

    let is_ready = |partition: &PartitionImage| {
        !partition.is_reassigning() && (partition.replicas.len() == 1 || partition.isr.len() >= 3)
    };
    let is_obsolete = |name: &&str| {
        let is_needed = |name| {
            let topic = image.topics.by_name(name);
            topic.is_some_and(|topic| !topic.partitions.values().all(|partition| is_ready(partition)))
        };
        is_set_in_spec || !is_pinned(image, name) || !is_needed(name)
    };

    let mut updates = Vec::new();
    for name in marked.filter(is_obsolete).take(limit) {
        if is_pinned(image, name) {
            updates.push(set_min_isr(name, None));
        }
        updates.push(set_mark(name, None));
    }
    updates
}

fn mark(topic: &str) -> ConfigResource {
    ConfigResource { resource_type: resource_type::GROUP, name: format!("{MARK_PREFIX}{topic}").into() }
}

fn set_mark(topic: &str, value: Option<&str>) -> ConfigUpdate {
    ConfigUpdate { resource: mark(topic), key: MARK_PROPERTY, value: value.map(str::to_owned) }
}

fn set_min_isr(topic: &str, value: Option<&str>) -> ConfigUpdate {
    let resource = ConfigResource::topic(topic.into());
    ConfigUpdate { resource, key: min_isr::KEY, value: value.map(str::to_owned) }
}
