//! The group coordinator's settings.

use std::time::Duration;

use ottla_config::Config;

use crate::group::classic::ClassicGroupLimits;
use crate::group::consumer::{self, Consumer};
use crate::group::modern::BrokerGroupSettings;
use crate::group::share::Share;
use crate::group::streams::{self, Streams};
use crate::runtime::CoordinatorSettings;

/// The settings that a shard needs.
#[derive(Debug, Clone)]
pub struct ShardConfig {
    /// Limits for classic groups.
    pub limits: ClassicGroupLimits,
    /// Settings for consumer groups.
    pub consumer: BrokerGroupSettings<Consumer>,
    /// Settings for share groups.
    pub share: BrokerGroupSettings<Share>,
    /// Settings for streams groups.
    pub streams: BrokerGroupSettings<Streams>,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval_ms: i64,
    /// `offsets.commit.timeout.ms` and `offsets.load.buffer.size`.
    pub runtime: CoordinatorSettings,
}

impl ShardConfig {
    /// Reads the settings from the broker config.
    pub fn of(config: &Config) -> Self {
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let millis_i32 = |duration: Duration| i32::try_from(duration.as_millis()).unwrap_or(i32::MAX);
        let node_id = config.node_id;
        let group = &config.group;

        Self {
            limits: ClassicGroupLimits {
                min_session_timeout_ms: millis_i32(group.min_session_timeout),
                max_session_timeout_ms: millis_i32(group.max_session_timeout),
                initial_rebalance_delay_ms: millis_i32(group.initial_rebalance_delay),
                max_size: usize::try_from(group.max_size).unwrap_or(1),
            },
            consumer: BrokerGroupSettings::new(
                node_id,
                &group.consumer.membership,
                consumer::ConsumerSettings::from_config(config),
            ),
            share: BrokerGroupSettings::new(node_id, &group.share.membership, ()),
            streams: BrokerGroupSettings::new(
                node_id,
                &group.streams.membership,
                streams::StreamsSettings::from_config(&group.streams),
            ),
            offset_metadata_max_bytes: usize::try_from(config.offsets.metadata_max_bytes).unwrap_or(0),
            offsets_retention_ms: millis(config.offsets.retention),
            retention_check_interval_ms: millis(config.offsets.retention_check_interval).max(1),
            runtime: CoordinatorSettings {
                commit_timeout_ms: millis(config.offsets.commit_timeout),
                compression: config.offsets.compression,
                load_buffer_bytes: usize::try_from(config.offsets.load_buffer_bytes).unwrap_or(0).max(1),
            },
        }
    }
}
