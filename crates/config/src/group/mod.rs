//! The broker's defaults and limits for groups, and per-group config overrides.

pub(crate) mod share;

use std::time::Duration;

use self::share::{OffsetReset, ShareGroups};
use crate::dynamic::{
    BrokerLayers, ConfigSource, Lookup, Synonym, changed_entries, check, reject_new_errors, unknown_key_error,
};
use crate::error::{ConfigError, ConfigErrors, Origin};
use crate::keys::{self, Key, Scope};
use crate::reader::Reader;
use crate::syntax::topic_name;

/// The group coordinator's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCoordinatorConfig {
    /// `group.min.session.timeout.ms`.
    pub min_session_timeout: Duration,
    /// `group.max.session.timeout.ms`.
    pub max_session_timeout: Duration,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`.
    pub max_size: i32,
    /// `group.consumer.*`. The keys above are for classic groups.
    pub consumer: ConsumerGroups,
    /// `group.streams.*`.
    pub streams: StreamsGroups,
    /// `group.share.*`.
    pub share: ShareGroups,
}

/// The settings that consumer, share and streams groups each have under `group.KIND`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// `session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// The allowed range for a group's override.
    pub session_timeouts: Bounds,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// The allowed range for a group's override.
    pub heartbeat_intervals: Bounds,
    /// `assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// The allowed range for a group's override.
    pub assignment_intervals: Bounds,
    /// `max.size`.
    pub max_size: i32,
}

/// The settings for streams groups (KIP-1071).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroups {
    /// Whether `group.coordinator.rebalance.protocols` includes `streams`.
    pub is_enabled: bool,
    /// Sessions, heartbeats and size.
    pub membership: Membership,
    /// `group.streams.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.streams.num.standby.replicas`.
    pub standby_replicas: i32,
    /// `group.streams.max.standby.replicas`.
    pub max_standby_replicas: i32,
    /// `group.streams.rack.aware.assignment.tags`, comma-separated.
    pub rack_tags: String,
    /// `group.streams.task.offset.interval.ms`.
    pub task_offset_interval_ms: i32,
    /// `group.streams.acceptable.recovery.lag`.
    pub acceptable_recovery_lag: i64,
}

/// The settings for groups that use the consumer protocol (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent setting")]
pub struct ConsumerGroups {
    /// Whether `group.coordinator.rebalance.protocols` includes `consumer`.
    pub is_enabled: bool,
    /// Sessions, heartbeats and size.
    pub membership: Membership,
    /// `group.consumer.assignor.offload.enable`.
    pub offloads_assignor: bool,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: i32,
    /// `group.consumer.assignors`.
    pub assignors: Vec<String>,
    /// `group.consumer.migration.policy` is `upgrade` or `bidirectional`.
    pub allows_upgrade: bool,
    /// `group.consumer.migration.policy` is `downgrade` or `bidirectional`.
    pub allows_downgrade: bool,
}

/// The inclusive minimum and maximum for a group-level override.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds(pub i32, pub i32);

impl Bounds {
    pub(super) fn read(read: &Reader<'_>, kind: &str, name: &str) -> Self {
        let bound = |min_or_max| read.number(&format!("group.{kind}.{min_or_max}.{name}"));
        Self(bound("min"), bound("max"))
    }

    /// Clamps `value` to the bounds.
    pub fn clamp_value(self, value: i32) -> i32 {
        value.min(self.1).max(self.0)
    }
}

impl GroupCoordinatorConfig {
    pub(super) fn read(read: &Reader<'_>) -> Self {
        Self {
            min_session_timeout: read.millis("group.min.session.timeout.ms"),
            max_session_timeout: read.millis("group.max.session.timeout.ms"),
            initial_rebalance_delay: read.millis("group.initial.rebalance.delay.ms"),
            max_size: read.number("group.max.size"),
            consumer: ConsumerGroups::read(read),
            streams: StreamsGroups::read(read),
            share: ShareGroups::read(read),
        }
    }
}

impl Membership {
    pub(super) fn read(read: &Reader<'_>, kind: &str) -> Self {
        let number = |name: &str| read.number(&format!("group.{kind}.{name}"));
        Self {
            session_timeout_ms: number("session.timeout.ms"),
            session_timeouts: Bounds::read(read, kind, "session.timeout.ms"),
            heartbeat_interval_ms: number("heartbeat.interval.ms"),
            heartbeat_intervals: Bounds::read(read, kind, "heartbeat.interval.ms"),
            assignment_interval_ms: number("assignment.interval.ms"),
            assignment_intervals: Bounds::read(read, kind, "assignment.interval.ms"),
            max_size: number("max.size"),
        }
    }
}

impl StreamsGroups {
    fn read(read: &Reader<'_>) -> Self {
        Self {
            is_enabled: is_enabled(read, "streams"),
            membership: Membership::read(read, "streams"),
            initial_rebalance_delay_ms: read.number("group.streams.initial.rebalance.delay.ms"),
            standby_replicas: read.number("group.streams.num.standby.replicas"),
            max_standby_replicas: read.number("group.streams.max.standby.replicas"),
            rack_tags: read.list("group.streams.rack.aware.assignment.tags").join(","),
            task_offset_interval_ms: read.number("group.streams.task.offset.interval.ms"),
            acceptable_recovery_lag: read.number("group.streams.acceptable.recovery.lag"),
        }
    }
}

fn is_enabled(read: &Reader<'_>, protocol: &str) -> bool {
    read.list("group.coordinator.rebalance.protocols").iter().any(|name| name == protocol)
}

impl ConsumerGroups {
    fn read(read: &Reader<'_>) -> Self {
        let policy = read.text("group.consumer.migration.policy").to_ascii_lowercase();
        Self {
            is_enabled: is_enabled(read, "consumer"),
            membership: Membership::read(read, "consumer"),
            offloads_assignor: read.flag("group.consumer.assignor.offload.enable"),
            regex_refresh_interval_ms: read.number("group.consumer.regex.refresh.interval.ms"),

            assignors: read.list("group.consumer.assignors"),
            allows_upgrade: ["upgrade", "bidirectional"].contains(&&*policy),
            allows_downgrade: ["downgrade", "bidirectional"].contains(&&*policy),
        }
    }
}

/// All values of a group config, highest precedence first and ending with its default.
pub fn group_synonyms(key: &Key, layers: &BrokerLayers<'_>, overrides: &dyn Lookup) -> Vec<Synonym> {
    let synonym = |source, value: &str| Synonym { name: key.name, value: value.to_owned(), source };
    let default = key.default_text().filter(|_| key.synonyms.is_empty());
    let overrides = overrides.lookup(key.name).map(|value| synonym(ConfigSource::DynamicGroup, value));
    overrides
        .into_iter()
        .chain(layers.synonyms(&key.synonyms))
        .chain(default.map(|text| synonym(ConfigSource::Default, text)))
        .collect()
}

/// Validates a change to a group's configs. Unchanged values are skipped, because the broker's bounds may
/// have been different when they were set.
///
/// # Errors
/// A property is unknown, a value is outside the broker's bounds, or the session timeout does not exceed the
/// heartbeat interval.
pub fn validate_group_configs(
    layers: &BrokerLayers<'_>,
    before: &dyn Lookup,
    after: &dyn Lookup,
) -> Result<(), ConfigErrors> {
    let validate = |(name, value): (&str, &str)| match keys::find(Scope::Group, name) {
        Some(key) => check(key, value)
            .and_then(|()| check_text(key, value))
            .and_then(|()| check_bounds(key, value, layers))
            .err(),
        None => Some(unknown_key_error(Scope::Group, name)),
    };
    let errors: Vec<_> = changed_entries(before, after).filter_map(validate).collect();
    if !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }

    reject_new_errors(conflicts(layers, before), conflicts(layers, after))
}

/// Checks the constraints on string values that the property's type does not express.
fn check_text(key: &Key, value: &str) -> Result<(), ConfigError> {
    let reason = match key.name {
        "share.auto.offset.reset" if OffsetReset::parse(value).is_none() => {
            "must be earliest, latest, or by_duration:DURATION, such as by_duration:P1DT12H"
        }
        "errors.deadletterqueue.topic.name" if value.trim().starts_with("__") => {
            "must not begin with __, which is reserved for internal topics"
        }
        "errors.deadletterqueue.topic.name" if !value.trim().is_empty() => {
            let to_error = |reason| invalid(key, value, format!("must be a valid topic name: {reason}"));
            return topic_name::check(value.trim()).map_err(to_error);
        }
        "streams.assignor.name" if value.trim() != "sticky" => "must be sticky, the only supported assignor",
        _ => return Ok(()),
    };
    Err(invalid(key, value, reason.to_owned()))
}

fn invalid(key: &Key, value: &str, reason: String) -> ConfigError {
    ConfigError::Invalid { key: key.name.into(), value: value.into(), reason, origin: Origin::Request }
}

/// Checks that `consumer.x` is between `group.consumer.min.x` and `group.consumer.max.x`, and likewise for
/// the other group types.
fn check_bounds(key: &Key, value: &str, layers: &BrokerLayers<'_>) -> Result<(), ConfigError> {
    let (Some((kind, rest)), Ok(number)) = (key.name.split_once('.'), value.trim().parse::<i64>()) else {
        return Ok(());
    };

    let rest = rest.strip_prefix("num.").unwrap_or(rest);
    for (min_or_max, sign, comparison) in [("min", -1, "at least"), ("max", 1, "at most")] {
        let Some(bound) = keys::broker(&format!("group.{kind}.{min_or_max}.{rest}")) else { continue };
        if let Some(limit) = first_number(&layers.synonyms(&[bound.name]))
            .filter(|threshold| number.saturating_sub(*threshold).signum() == sign)
        {
            let reason =
                format!("must be {comparison} {limit}, the limit set by the broker property {}", bound.name);
            return Err(invalid(key, value, reason));
        }
    }
    Ok(())
}

fn conflicts(layers: &BrokerLayers<'_>, overrides: &dyn Lookup) -> Vec<ConfigError> {
    let number =
        |name: &str| first_number(&group_synonyms(keys::find(Scope::Group, name)?, layers, overrides));
    let conflict = |kind: &str| {
        let session = format!("{kind}.session.timeout.ms");
        let heartbeat = format!("{kind}.heartbeat.interval.ms");
        (number(&session)? <= number(&heartbeat)?)
            .then(|| ConfigError::Conflict(format!("{session} must be more than {heartbeat}")))
    };
    ["consumer", "share", "streams"].into_iter().filter_map(conflict).collect()
}

fn first_number(synonyms: &[Synonym]) -> Option<i64> {
    synonyms.iter().find_map(|synonym| synonym.value.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::Config;
    use crate::dynamic::NoConfigs;

    #[test]
    fn a_dlq_topic_name_must_be_empty_or_a_valid_name_of_a_user_topic() {
        let config = Config::default_single_node();
        let is_accepted = |name: &str| {
            let configs = BTreeMap::from([("errors.deadletterqueue.topic.name", name)]);
            validate_group_configs(&BrokerLayers::static_only(&config.settings), &NoConfigs, &configs).is_ok()
        };

        for name in ["", " ", "dlq.jobs", " dlq.jobs ", &"x".repeat(249)] {
            assert!(is_accepted(name), "{name:?}");
        }
        for name in ["__mine", "dlq/jobs", "dlq jobs", "..", &"x".repeat(250)] {
            assert!(!is_accepted(name), "{name:?}");
        }
    }
}
