//! The cluster-wide `min.insync.replicas`, which eligible leader replicas require (KIP-966).
//!
//! It overrides every node's file, although it may be only a default. So a controller that sets it by itself
//! also records it as *derived*, and may then raise it to a higher value in a file. Once an administrator
//! sets it, it no longer changes by itself (`docs/dev/decisions/0048`).

use ottla_wire::Str;
use ottla_wire::records::metadata::ConfigRecord;

use crate::image::{ConfigResource, MetadataImage, resource_type};
use crate::record::MetadataRecord;

/// The name of the broker property and of the topic config.
pub const KEY: &str = "min.insync.replicas";
const DERIVED_KEY: &str = "derived.min.insync.replicas";

/// The cluster-wide value, if there is one.
pub fn cluster_wide(image: &MetadataImage) -> Option<i32> {
    image.configs.default_broker().get(KEY)?.trim().parse().ok()
}

/// The cluster-wide value, if it is derived. The values are compared, because controllers of Apache Kafka and
/// of earlier releases change one without the other.
pub fn derived(image: &MetadataImage) -> Option<i32> {
    let recorded = image.configs.get(&derived_resource())?.get(DERIVED_KEY)?.parse().ok();
    cluster_wide(image).filter(|value| Some(*value) == recorded)
}

/// Whether the record sets or deletes the cluster-wide value.
pub fn is_cluster_wide(record: &ConfigRecord) -> bool {
    record.resource_type == resource_type::BROKER && record.resource_name.is_empty() && &*record.name == KEY
}

/// The record that sets or deletes the value of a broker, or the cluster-wide one.
pub fn record(resource: ConfigResource, value: Option<i32>) -> MetadataRecord {
    config_record(resource, KEY, value)
}

/// The records that set a derived cluster-wide value.
pub fn derived_records(value: i32) -> [MetadataRecord; 2] {
    [
        record(ConfigResource::default_broker(), Some(value)),
        config_record(derived_resource(), DERIVED_KEY, Some(value)),
    ]
}

/// The record after which the cluster-wide value is no longer derived, if one is needed.
pub fn end_derivation(image: &MetadataImage) -> Option<MetadataRecord> {
    image.configs.get(&derived_resource()).map(|_| config_record(derived_resource(), DERIVED_KEY, None))
}

fn derived_resource() -> ConfigResource {
    ConfigResource { resource_type: resource_type::DERIVED, name: Str::default() }
}

fn config_record(resource: ConfigResource, key: &'static str, value: Option<i32>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: resource.resource_type,
        resource_name: resource.name,
        name: Str::from_static(key),
        value: value.map(|value| Str::from(value.to_string())),
        ..Default::default()
    })
}
