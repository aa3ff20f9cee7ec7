//! The record delivery settings of a share group.

use ottla_config::{Config, OffsetReset};
use ottla_quorum::MetadataImage;
use ottla_quorum::features::SHARE_VERSION;
use ottla_quorum::image::{ConfigResource, resource_type};

use crate::group::Str;
use crate::group::modern::DynamicGroupConfigs;

/// The first `share.version` with dead-letter queues (KIP-1191).
const MIN_DLQ_VERSION: i16 = 2;

/// The effective delivery settings of one share group.
#[derive(Debug, Clone)]
pub struct DeliverySettings {
    /// `share.delivery.count.limit`.
    pub delivery_count_limit: i16,
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i32,
    /// `share.partition.max.record.locks`.
    pub max_locks: i32,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// `share.isolation.level` is `read_committed`.
    pub reads_committed: bool,
    /// `share.auto.offset.reset`.
    pub offset_reset: OffsetReset,
    /// `errors.deadletterqueue.topic.name`.
    pub dlq_topic: Option<Str>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_records_to_dlq: bool,
}

impl DeliverySettings {
    /// Resolves the settings. Group configs override broker configs, within the broker's bounds.
    pub fn for_group(group: &Str, config: &Config, image: &MetadataImage) -> Self {
        let broker = &config.group.share;
        let configs = DynamicGroupConfigs::of("share", group, config.node_id, image);
        let bounded = |key, (mut value, bounds)| {
            configs.apply_clamped_override(key, bounds, &mut value);
            value
        };

        let resource = ConfigResource { resource_type: resource_type::GROUP, name: group.clone() };
        let text = |key: &str| image.configs.get(&resource)?.get(key).map(|value| value.trim());
        let supports_dlq = image.features.level(SHARE_VERSION) >= MIN_DLQ_VERSION;
        let dlq_topic =
            text("errors.deadletterqueue.topic.name").filter(|name| supports_dlq && !name.is_empty());
        let is_set_to = |key, value| text(key).is_some_and(|actual| actual.eq_ignore_ascii_case(value));

        Self {
            delivery_count_limit: i16::try_from(bounded("delivery.count.limit", broker.delivery_limit))
                .unwrap_or(i16::MAX),
            lock_ms: bounded("record.lock.duration.ms", broker.lock_ms),
            max_locks: bounded("partition.max.record.locks", broker.max_locks),
            allows_renewal: !is_set_to("share.renew.acknowledge.enable", "false"),
            reads_committed: is_set_to("share.isolation.level", "read_committed"),
            offset_reset: text("share.auto.offset.reset").and_then(OffsetReset::parse).unwrap_or_default(),
            dlq_topic: dlq_topic.map(Str::from),
            copies_records_to_dlq: is_set_to("errors.deadletterqueue.copy.record.enable", "true"),
        }
    }
}
