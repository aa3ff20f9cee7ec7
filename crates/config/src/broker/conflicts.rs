//! Checks for values that are valid by themselves but not together. The checks on a node's identity and its
//! listeners are in `node`.

use super::build::{CORDONED_LOG_DIRS, RACK_AWARE, is_valid_cordon_list, log_dirs};
use crate::dynamic::{BrokerLayers, ConfigSource};
use crate::keys::{self, Scope};
use crate::reader::Reader;
use crate::storage::remote_storage;
use crate::topic::in_topic_unit;
use crate::{ConfigError, Origin, Settings};

/// Conflicts that prevent the node from starting.
pub(crate) fn fatal_conflicts(read: &Reader<'_>) -> Vec<ConfigError> {
    let long = |key: &str| read.number::<i64>(key);
    failed_checks([
        (
            ["log.retention.ms", "log.retention.minutes", "log.retention.hours"]
                .iter()
                .all(|key| !read.is_set(key) || long(key) != 0),
            "log.retention.ms, log.retention.minutes and log.retention.hours must not be 0: use -1 to keep records forever",
        ),
        (
            !matches!(long("queued.max.request.bytes"), bytes if bytes > 0 && bytes < long("socket.request.max.bytes")),
            "queued.max.request.bytes must be at least socket.request.max.bytes, or -1",
        ),
        (
            long("replica.fetch.wait.max.ms") <= long("replica.lag.time.max.ms"),
            "replica.fetch.wait.max.ms must not be more than replica.lag.time.max.ms",
        ),
        (
            ["", RACK_AWARE].contains(&read.text("replica.selector.class").as_str()),
            "replica.selector.class supports only org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ),
        (
            long("replica.fetch.wait.max.ms") <= long("replica.socket.timeout.ms"),
            "replica.fetch.wait.max.ms must not be more than replica.socket.timeout.ms",
        ),
        (
            long("max.connections.per.ip") > 0 || !read.text("max.connections.per.ip.overrides").is_empty(),
            "max.connections.per.ip may be 0 only with max.connections.per.ip.overrides: otherwise no \
             client could connect",
        ),
        (
            is_valid_cordon_list(&read.list(CORDONED_LOG_DIRS), &log_dirs(read)),
            "cordoned.log.dirs must be either * or a list of directories spelled exactly as in log.dirs",
        ),
    ])
}

/// Conflicts that are probably mistakes, but that Kafka starts with. They are warnings at startup, and errors
/// in a dynamic config change or when a file is validated before deployment.
pub(crate) fn non_fatal_conflicts(settings: &Settings) -> Vec<ConfigError> {
    let read = Reader(settings);
    let long = |key: &str| read.number::<i64>(key);
    let mut errors = failed_checks([
        (
            long("broker.heartbeat.interval.ms").saturating_mul(2) <= long("broker.session.timeout.ms"),
            "broker.heartbeat.interval.ms must be at most half of broker.session.timeout.ms",
        ),
        (
            long("group.min.session.timeout.ms") <= long("group.max.session.timeout.ms"),
            "group.min.session.timeout.ms must not be more than group.max.session.timeout.ms",
        ),
    ]);

    errors.extend(invalid_topic_defaults(settings));
    errors.extend(remote_storage::invalid_metadata_settings(&read));
    errors
}

fn failed_checks<const N: usize>(checks: [(bool, &str); N]) -> Vec<ConfigError> {
    let failed = checks.into_iter().filter(|(passed, _)| !passed);
    failed.map(|(_, text)| ConfigError::Conflict(text.into())).collect()
}

/// Broker values that are invalid as topic defaults. Topics ignore them and use the next value in precedence
/// order.
fn invalid_topic_defaults(settings: &Settings) -> Vec<ConfigError> {
    let layers = BrokerLayers::static_only(settings);
    let check_default = |key: &'static keys::Key| {
        let synonym = layers.synonyms(&key.synonyms).into_iter().next()?;
        let reason =
            key.parse(&in_topic_unit(&synonym)).err().filter(|_| synonym.source != ConfigSource::Default)?;
        let origin = settings.get(synonym.name).map_or(Origin::Request, |setting| setting.origin.clone());
        Some(ConfigError::Invalid { key: synonym.name.to_owned(), value: synonym.value, reason, origin })
    };

    keys::all(Scope::Topic).filter_map(check_default).collect()
}
