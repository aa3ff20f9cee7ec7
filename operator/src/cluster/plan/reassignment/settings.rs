//! The dynamic configuration that the operator sets during reassignments: cordons (KIP-1066) and throttles
//! (KIP-73).
//!
//! The operator never overwrites a user's values. It records the resources that it has configured, and resets
//! only those.

use super::layout::Move;
use crate::kafka::ConfigUpdate;
use ottla_quorum::{
    MetadataImage,
    image::{ConfigResource, resource_type},
};
use ottla_wire::Str;
use std::collections::{BTreeMap, BTreeSet};

const CORDON: [&str; 1] = ["cordoned.log.dirs"];
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The topic properties that list throttled replicas. Reassignments manage them, so they do not count as part
/// of a topic's configuration.
pub const THROTTLED_REPLICAS_KEYS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Configuration changes, and the resources whose values the operator owns afterward.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnedSettings {
    /// In the order in which to apply them.
    pub changes: Vec<ConfigUpdate>,
    /// Names of brokers or topics.
    pub owned: Vec<Str>,
}

/// Whether any reassignment is in progress, or any cordon or throttle is set.
pub fn has_reassignment_state(image: &MetadataImage) -> bool {
    let keys = || CORDON.iter().chain(&RATES).chain(&THROTTLED_REPLICAS_KEYS);
    let partitions = || image.topics.iter().flat_map(|topic| topic.partitions.values());
    image.configs.iter().any(|(_, values)| keys().any(|key| values.contains_key(*key)))
        || partitions().any(|partition| partition.is_reassigning())
}

/// Cordons `brokers`, and uncordons all other `owned` brokers.
pub fn cordons(image: &MetadataImage, brokers: &BTreeSet<i32>, owned: &[i32]) -> OwnedSettings {
    let desired = brokers.iter().map(|id| (ConfigResource::broker(*id), ["*".to_owned()])).collect();
    diff_owned(image, CORDON, &desired, owned.iter().map(|id| ConfigResource::broker(*id)))
}

/// Limits throttled replication on `brokers` to `rate` bytes per second in each direction. A cluster-wide
/// default rate counts as a user's value, and is not overridden.
pub fn rates(image: &MetadataImage, brokers: &BTreeSet<i32>, rate: u64, owned: &[i32]) -> OwnedSettings {
    let defaults = image.configs.default_broker();
    let has_no_default = !RATES.iter().any(|key| defaults.contains_key(*key));
    let brokers = brokers.iter().filter(|_| has_no_default);
    let desired = brokers.map(|id| (ConfigResource::broker(*id), [rate.to_string(), rate.to_string()]));
    diff_owned(image, RATES, &desired.collect(), owned.iter().map(|id| ConfigResource::broker(*id)))
}

/// Throttles the source and target replicas of `moves`.
pub fn throttled<'a>(
    image: &MetadataImage,
    moves: impl Iterator<Item = &'a Move>,
    owned: &[String],
) -> OwnedSettings {
    let mut replica_lists: BTreeMap<ConfigResource, [Vec<String>; 2]> = BTreeMap::new();
    for planned_move in moves.filter(|planned| planned.added().next().is_some()) {
        let [sources, targets] =
            replica_lists.entry(ConfigResource::topic(planned_move.topic.clone())).or_default();
        sources.extend(planned_move.from.iter().map(|id| format!("{}:{id}", planned_move.partition)));
        targets.extend(planned_move.added().map(|id| format!("{}:{id}", planned_move.partition)));
    }

    let desired = replica_lists.into_iter().map(|(topic, lists)| (topic, lists.map(|list| list.join(","))));
    let owned = owned.iter().map(|name| ConfigResource::topic(Str::from(name.as_str())));
    diff_owned(image, THROTTLED_REPLICAS_KEYS, &desired.collect(), owned)
}

fn diff_owned<const N: usize>(
    image: &MetadataImage,
    keys: [&'static str; N],
    desired_configs: &BTreeMap<ConfigResource, [String; N]>,
    owned: impl Iterator<Item = ConfigResource>,
) -> OwnedSettings {
    let owned: BTreeSet<ConfigResource> = owned.collect();
    let mut settings = OwnedSettings::default();
    for resource in owned.iter().chain(desired_configs.keys().filter(|resource| !owned.contains(resource))) {
        let current_config = image.configs.get(resource);
        let value =
            |key: &str| current_config.and_then(|values| values.get(key)).map(|value| value.to_string());
        let is_set = keys.iter().any(|key| value(key).is_some());
        if !exists(image, resource) || (!owned.contains(resource) && is_set) {
            continue;
        }

        let desired = desired_configs.get(resource);
        if desired.is_none() && !is_set {
            continue;
        }

        let entries = keys
            .iter()
            .enumerate()
            .map(|(index, key)| (*key, desired.and_then(|values| values.get(index)).cloned()));
        let changes = entries.filter(|(key, desired_value)| value(key) != *desired_value);
        settings.changes.extend(changes.map(|(key, value)| ConfigUpdate {
            resource: resource.clone(),
            key,
            value,
        }));
        settings.owned.push(resource.name.clone());
    }
    settings
}

/// The configuration of a deleted topic or unregistered broker is gone or cannot be altered.
fn exists(image: &MetadataImage, resource: &ConfigResource) -> bool {
    match resource.resource_type {
        resource_type::TOPIC => image.topics.by_name(&resource.name).is_some(),
        _ => resource.name.parse().is_ok_and(|id| image.broker(id).is_some()),
    }
}
