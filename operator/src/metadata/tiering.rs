//! Finds the tiered topics in a cluster's metadata.

use ottla_quorum::{MetadataImage, image::resource_type};
use ottla_wire::Str;
use std::collections::BTreeMap;

/// The topic config that enables tiering. It has no broker default.
pub const REMOTE_STORAGE: &str = "remote.storage.enable";

/// Whether a topic with these overrides is tiered.
pub fn is_tiered(config: &BTreeMap<Str, Str>) -> bool {
    config.get(REMOTE_STORAGE).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The names of the tiered topics, in order.
pub fn tiered_topics(image: &MetadataImage) -> impl Iterator<Item = &str> {
    let topics = image.configs.iter().filter(|(resource, _)| resource.resource_type == resource_type::TOPIC);
    topics.filter(|(_, config)| is_tiered(config)).map(|(resource, _)| &*resource.name)
}
