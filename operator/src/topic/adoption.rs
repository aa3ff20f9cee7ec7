//! Determines which config overrides an existing topic keeps when a `KafkaTopic` adopts it.
//!
//! A resource manages a topic once its status has the topic's ID. Until then the overrides are read from
//! Kafka and left alone. The status write that records the ID also records these overrides, so adoption is
//! atomic: after a crash, or the loss of the status, it starts again with the same result.

use super::{
    plan::ExistingTopic,
    resource::{Overrides, Topic},
    status::update::ObservedTopic,
};
use crate::kafka::configs;
use ottla_api::ids::Uuid;
use std::collections::BTreeMap;

/// Whether the resource's status records that it manages the topic with this ID.
pub fn is_managed(topic: &Topic, id: Uuid) -> bool {
    matches!(topic.status_digest.observed_topic(), ObservedTopic::Exists(recorded, _) if recorded == id)
}

/// The value of `status.adoptedConfig`.
///
/// An override stays until the value in `spec.config` is in effect. Otherwise, removing a value that the
/// brokers rejected would reset the override.
pub fn adopted_config(topic: &Topic, existing: Option<&ExistingTopic>) -> Overrides {
    let Some(existing) = existing else { return topic.status_digest.adopted_config().clone() };

    let mut adopted: Vec<_> = if is_managed(topic, existing.id) {
        topic.status_digest.adopted_config().to_vec()
    } else {
        let overrides = existing.config.iter().filter(|(key, _)| !existing.is_temporary(key));
        overrides.map(|(key, value)| (Box::from(&**key), Box::from(&**value))).collect()
    };

    if let (Ok(config), false) = (&topic.config, adopted.is_empty()) {
        let pending = configs::changes(config, &*existing.config, |_| false);
        let is_in_spec = |key: &str| config.iter().any(|(spec_key, _)| **spec_key == *key);
        adopted.retain(|(key, _)| {
            !is_in_spec(key) || pending.iter().any(|(pending_key, _)| **pending_key == **key)
        });
    }

    adopted.into()
}

/// The overrides that the topic should have: the adopted ones, with `config` taking precedence.
pub fn desired_config(config: &Overrides, adopted: &Overrides) -> Overrides {
    let merged: BTreeMap<_, _> = adopted.iter().chain(config.iter()).cloned().collect();
    merged.into_iter().collect()
}
