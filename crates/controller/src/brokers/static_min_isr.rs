//! Reports the `min.insync.replicas` in a broker's file, in a BrokerHeartbeat tagged field that Apache Kafka
//! ignores (`docs/dev/formats.md`). Unlike the registration, heartbeats reach every new active controller.

use ottla_config::{Config, NoConfigs, topic_value};
use ottla_quorum::min_isr;
use ottla_wire::RawTaggedField;
use ottla_wire::messages::BrokerHeartbeatRequest;
use ottla_wire::private_tags::STATIC_MIN_ISR;

/// Kafka's default, which is not reported.
pub(crate) const DEFAULT: i32 = 1;

/// The value in a node's file, or the default.
pub fn of(config: &Config) -> i32 {
    let value = topic_value(min_isr::KEY, &config.layers(), &NoConfigs);
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(DEFAULT)
}

/// Encodes the value as a heartbeat's tagged field, if it is above the default.
pub fn encode(value: i32) -> Option<RawTaggedField> {
    (value > DEFAULT)
        .then(|| RawTaggedField { tag: STATIC_MIN_ISR, data: value.to_be_bytes().to_vec().into() })
}

/// The value that the heartbeat reports, or the default.
pub(crate) fn reported(request: &BrokerHeartbeatRequest) -> i32 {
    let field = request.unknown_tagged_fields.iter().find(|field| field.tag == STATIC_MIN_ISR);
    field.and_then(|field| field.data.first_chunk().copied()).map_or(DEFAULT, i32::from_be_bytes)
}
