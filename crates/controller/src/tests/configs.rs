//! Normalization and validation of config changes.

use std::collections::BTreeMap;

use ottla_config::Config;
use ottla_quorum::MetadataRecord;
use ottla_quorum::image::MetadataImage;
use ottla_wire::messages::AlterConfigsRequest;
use ottla_wire::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::records::metadata::ConfigRecord;
use ottla_wire::{ErrorCode, Str};

use super::{alter_resource_configs, apply, image_with_topic};
use crate::configs::legacy_alter::alter_configs;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;

fn topic_configs(image: &MetadataImage) -> BTreeMap<String, String> {
    let configs = image.configs.topic("t");
    configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

fn pairs(configs: &[(&str, &str)]) -> BTreeMap<String, String> {
    configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Replaces all of the topic's configs with AlterConfigs.
fn replace(image: &mut MetadataImage, configs: &[(&str, &str)]) -> ErrorCode {
    let configs = configs.iter().map(|(name, value)| AlterableConfig {
        name: (*name).into(),
        value: Some((*value).into()),
        ..Default::default()
    });
    let configs = configs.collect();
    let resource = AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "t".into(),
        configs,
        ..Default::default()
    };
    let request = AlterConfigsRequest { resources: vec![resource], ..Default::default() };

    let decision = alter_configs(image, &request, &Config::default_single_node());
    apply(image, &decision.records);
    ErrorCode::try_from(decision.response.responses[0].error_code).expect("a code")
}

/// Apache Kafka's controller cannot parse `" 1"` as a number.
#[test]
fn stores_normalized_values() {
    let requested = [
        ("min.insync.replicas", " 1"),
        ("cleanup.policy", "compact, compact ,delete"),
        ("preallocate", "TRUE"),
        ("compression.type", "zstd\n"),
    ];
    let normalized = pairs(&[
        ("min.insync.replicas", "1"),
        ("cleanup.policy", "compact,delete"),
        ("preallocate", "true"),
        ("compression.type", "zstd"),
    ]);

    let mut image = image_with_topic(&[1], &[1]);
    let changes = requested.map(|(key, value)| (key, SET, Some(value)));
    assert_eq!(alter_resource_configs(&mut image, TOPIC, "t", &changes).0, ErrorCode::None);
    assert_eq!(topic_configs(&image), normalized);

    let mut image = image_with_topic(&[1], &[1]);
    assert_eq!(replace(&mut image, &requested), ErrorCode::None);
    assert_eq!(topic_configs(&image), normalized);

    let changed = alter_resource_configs(
        &mut image,
        BROKER,
        "",
        &[("log.cleanup.policy", SET, Some("compact,compact"))],
    );
    assert_eq!(changed.0, ErrorCode::None);
    assert_eq!(
        image.configs.default_broker().get("log.cleanup.policy").map(|value| &**value),
        Some("compact")
    );
}

/// Kafka 3 may have stored properties that Kafka 4 has removed, and values that it rejects.
#[test]
fn alters_a_topic_with_configs_from_an_older_kafka() {
    let old = [("message.format.version", "3.0-IV1"), ("segment.bytes", "1000")];
    let mut image = image_with_topic(&[1], &[1]);
    let records = old.map(|(key, value)| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: TOPIC,
            resource_name: "t".into(),
            name: key.into(),
            value: Some(Str::from(value)),
            ..Default::default()
        })
    });
    apply(&mut image, &records);

    let set = |value| [("retention.ms", SET, Some(value))];
    assert_eq!(alter_resource_configs(&mut image, TOPIC, "t", &set("5")), (ErrorCode::None, None));
    assert_eq!(replace(&mut image, &[old[0], old[1], ("retention.ms", "6")]), ErrorCode::None);
    assert_eq!(topic_configs(&image), pairs(&[old[0], old[1], ("retention.ms", "6")]));

    let set_removed = [("message.format.version", SET, Some("2.8"))];
    assert_eq!(alter_resource_configs(&mut image, TOPIC, "t", &set_removed).0, ErrorCode::InvalidConfig);

    let cleanup = [("message.format.version", DELETE, None), ("segment.bytes", SET, Some("1048576"))];
    assert_eq!(alter_resource_configs(&mut image, TOPIC, "t", &cleanup), (ErrorCode::None, None));
    assert_eq!(topic_configs(&image), pairs(&[("segment.bytes", "1048576"), ("retention.ms", "6")]));
}

#[test]
fn removing_remote_storage_enable_requires_delete_on_disable() {
    let mut image = image_with_topic(&[1], &[1]);
    let tiered = ConfigRecord {
        resource_type: TOPIC,
        resource_name: "t".into(),
        name: "remote.storage.enable".into(),
        value: Some("true".into()),
        ..Default::default()
    };
    apply(&mut image, &[MetadataRecord::Config(tiered)]);

    let remove = ("remote.storage.enable", DELETE, None);
    assert_eq!(alter_resource_configs(&mut image, TOPIC, "t", &[remove]).0, ErrorCode::InvalidConfig);
    assert_eq!(replace(&mut image, &[("retention.ms", "5")]), ErrorCode::InvalidConfig);
    assert_eq!(topic_configs(&image), pairs(&[("remote.storage.enable", "true")]));

    let delete_on_disable = ("remote.log.delete.on.disable", SET, Some("true"));
    assert_eq!(
        alter_resource_configs(&mut image, TOPIC, "t", &[remove, delete_on_disable]),
        (ErrorCode::None, None)
    );
}
