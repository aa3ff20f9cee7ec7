//! A topic's configuration: its overrides on top of the broker's dynamic and static defaults.
//!
//! An invalid stored value, which another release may have written, never falls back to a default that
//! deletes records. See `SAFE_FALLBACKS`.

pub(super) mod tiering;

use ottla_log::{CompressionLevels, CompressionType, LogConfig};
use ottla_wire::batch::{Compression, TimestampType};

use crate::dynamic::{
    BrokerLayers, ConfigSource, Lookup, NoConfigs, Synonym, changed_entries, reject_new_errors,
    validate_topic_config,
};
use crate::error::{ConfigError, ConfigErrors};
use crate::keys;
use crate::reader::{Bounded, saturating_from};
use crate::value::{Value, list};

/// A topic's typed configuration. Times are in ms and sizes in bytes, and -1 means unlimited wherever it does
/// in Kafka.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicConfig {
    /// The settings for the topic's partition logs.
    pub log: LogConfig,
    /// `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// `unclean.leader.election.enable`.
    pub unclean_leader_election: bool,
    /// `leader.replication.throttled.replicas`.
    pub leader_throttled_replicas: Vec<String>,
    /// `follower.replication.throttled.replicas`.
    pub follower_throttled_replicas: Vec<String>,
    /// `errors.deadletterqueue.group.enable`.
    pub is_dlq_enabled: bool,
}

impl TopicConfig {
    /// Resolves the effective configuration. For invalid values, see [`crate::invalid_stored_values`].
    pub fn resolve(layers: &BrokerLayers<'_>, overrides: &dyn Lookup) -> TopicConfig {
        let read = TopicReader { layers, overrides };
        TopicConfig {
            log: log_config(&read),
            min_insync_replicas: read.number("min.insync.replicas"),
            unclean_leader_election: read.flag("unclean.leader.election.enable"),
            leader_throttled_replicas: read.list("leader.replication.throttled.replicas"),
            follower_throttled_replicas: read.list("follower.replication.throttled.replicas"),
            is_dlq_enabled: read.flag("errors.deadletterqueue.group.enable"),
        }
    }
}

/// All values of a topic config, highest precedence first and ending with the broker's default. They are not
/// normalized or converted.
pub fn topic_synonyms(name: &str, layers: &BrokerLayers<'_>, overrides: &dyn Lookup) -> Vec<Synonym> {
    let Some(key) = keys::topic(name) else { return Vec::new() };
    let topic_override = overrides.lookup(name).map(|value| Synonym {
        name: key.name,
        value: value.to_owned(),
        source: ConfigSource::DynamicTopic,
    });
    topic_override.into_iter().chain(layers.synonyms(&key.synonyms)).collect()
}

/// The replacements for invalid stored values, chosen so that no data is lost. Other properties fall back to
/// the next value in precedence order.
const SAFE_FALLBACKS: [(&str, &str); 11] = [
    ("cleanup.policy", ""),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("delete.retention.ms", "9223372036854775807"),
    ("min.compaction.lag.ms", "9223372036854775807"),
    ("unclean.leader.election.enable", "false"),
    ("remote.storage.enable", "true"),
    ("remote.log.delete.on.disable", "false"),
    ("remote.log.copy.disable", "false"),
    ("local.retention.ms", "-1"),
    ("local.retention.bytes", "-1"),
];

/// A topic config's effective value as normalized text, in the topic property's unit.
pub fn topic_value(name: &str, layers: &BrokerLayers<'_>, overrides: &dyn Lookup) -> Option<String> {
    let key = keys::topic(name)?;
    let fallback =
        SAFE_FALLBACKS.iter().find(|(property, _)| *property == name).map(|(_, value)| (*value).to_owned());

    topic_synonyms(name, layers, overrides)
        .iter()
        .find_map(|synonym| key.normalize(&in_topic_unit(synonym)).ok().or_else(|| fallback.clone()))
        .or_else(|| key.default_text().map(str::to_owned))
}

/// Converts a broker value to the topic property's unit: hours and minutes become milliseconds. A negative
/// retention becomes -1 (unlimited), and a negative flush interval becomes `i64::MAX` (never).
pub(super) fn in_topic_unit(synonym: &Synonym) -> String {
    let unlimited = match synonym.name {
        name if name.starts_with("log.retention.") => Some(-1),
        name if name.starts_with("log.flush.") => Some(i64::MAX),
        _ => None,
    };
    let millis = match synonym.name.rsplit_once('.') {
        Some((_, "hours")) => 3_600_000,
        Some((_, "minutes")) => 60_000,
        _ if unlimited.is_some() => 1,
        _ => return synonym.value.clone(),
    };

    match synonym.value.trim().parse::<i64>() {
        Ok(count) => {
            let scaled = count.saturating_mul(millis);
            unlimited.filter(|_| count < 0).unwrap_or(scaled).to_string()
        }
        Err(_) => synonym.value.clone(),
    }
}

/// Validates a change to a topic's configs. Unchanged values are skipped, because an old topic may have
/// properties and values that this release does not support.
///
/// # Errors
/// The unknown properties, invalid values or conflicts that the change introduces.
pub fn validate_topic_configs(
    layers: &BrokerLayers<'_>,
    before: &dyn Lookup,
    after: &dyn Lookup,
) -> Result<(), ConfigErrors> {
    let validate = |(key, value)| validate_topic_config(key, value).err();
    let errors: Vec<_> = changed_entries(before, after).filter_map(validate).collect();
    if !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }

    let before = TopicReader { layers, overrides: before };
    let after = TopicReader { layers, overrides: after };
    tiering::check_disabling(&before, &after)?;
    reject_new_errors(conflicts(&before), conflicts(&after))
}

fn conflicts(read: &TopicReader<'_>) -> Vec<ConfigError> {
    let mut errors = tiering::conflicts(read);
    if read.number::<i64>("min.compaction.lag.ms") > read.number("max.compaction.lag.ms") {
        let message = "min.compaction.lag.ms must not be more than max.compaction.lag.ms";
        errors.push(ConfigError::Conflict(message.into()));
    }
    errors
}

fn log_config(read: &TopicReader<'_>) -> LogConfig {
    let cleanup = read.list("cleanup.policy");
    let tiering = tiering::resolve(read);
    LogConfig {
        segment_bytes: segment_bytes(read),
        segment_ms: read.number("segment.ms"),
        segment_jitter_ms: read.number("segment.jitter.ms"),
        segment_index_bytes: read.number("segment.index.bytes"),
        index_interval_bytes: read.number("index.interval.bytes"),
        preallocate: read.flag("preallocate"),
        max_message_bytes: read.number("max.message.bytes"),
        max_decompressed_message_bytes: read.number("max.decompressed.message.bytes"),
        timestamp_type: timestamp_type(&read.text("message.timestamp.type")),
        timestamp_before_max_ms: read.number("message.timestamp.before.max.ms"),
        timestamp_after_max_ms: read.number("message.timestamp.after.max.ms"),
        compression_type: compression_type(&read.text("compression.type")),
        compression_levels: CompressionLevels {
            gzip: read.number("compression.gzip.level"),
            zstd: read.number("compression.zstd.level"),
        },
        delete: cleanup.iter().any(|policy| policy == "delete"),
        // A tiered topic ignores compaction that it inherits from the broker.
        compact: tiering.is_none() && cleanup.iter().any(|policy| policy == "compact"),
        delete_retention_ms: read.number("delete.retention.ms"),
        min_compaction_lag_ms: read.number("min.compaction.lag.ms"),
        max_compaction_lag_ms: read.number("max.compaction.lag.ms"),
        min_cleanable_dirty_ratio: read.ratio("min.cleanable.dirty.ratio"),
        retention_ms: read.number("retention.ms"),
        retention_bytes: read.number("retention.bytes"),
        tiering,
        delete_remote_on_disable: read.flag(tiering::DELETE_ON_DISABLE),
        file_delete_delay_ms: read.number("file.delete.delay.ms"),
        flush_messages: read.number("flush.messages"),
        flush_ms: read.number("flush.ms"),
        flush_bytes: read.broker_number("ottla.log.flush.bytes").unsigned_abs(),
        producer_id_expiration_ms: read.broker_number("producer.id.expiration.ms"),
        ..LogConfig::default()
    }
}

fn segment_bytes(read: &TopicReader<'_>) -> u32 {
    match read.number("internal.segment.bytes") {
        0 => read.number("segment.bytes"),
        internal => internal,
    }
}

fn timestamp_type(name: &str) -> TimestampType {
    match name {
        "LogAppendTime" => TimestampType::LogAppendTime,
        _ => TimestampType::CreateTime,
    }
}

fn compression_type(name: &str) -> CompressionType {
    match name {
        "uncompressed" => CompressionType::Fixed(Compression::None),
        "gzip" => CompressionType::Fixed(Compression::Gzip),
        "snappy" => CompressionType::Fixed(Compression::Snappy),
        "lz4" => CompressionType::Fixed(Compression::Lz4),
        "zstd" => CompressionType::Fixed(Compression::Zstd),
        _ => CompressionType::Producer,
    }
}

/// Reads a topic's effective values as typed values.
struct TopicReader<'a> {
    layers: &'a BrokerLayers<'a>,
    overrides: &'a dyn Lookup,
}

impl TopicReader<'_> {
    fn value(&self, name: &str) -> Option<Value> {
        keys::topic(name)?.parse(&topic_value(name, self.layers, self.overrides)?).ok()
    }

    fn number<T: Bounded>(&self, name: &str) -> T {
        match self.value(name) {
            Some(Value::Number(number)) => saturating_from(number),
            _ => T::default(),
        }
    }

    fn broker_number(&self, name: &'static str) -> i64 {
        let values = self.layers.synonyms(&[name]);
        values.iter().find_map(|synonym| synonym.value.trim().parse().ok()).unwrap_or_default()
    }

    fn ratio(&self, name: &str) -> f64 {
        match self.value(name) {
            Some(Value::Double(number)) => number,
            _ => 0.0,
        }
    }

    fn flag(&self, name: &str) -> bool {
        matches!(self.value(name), Some(Value::Bool(true)))
    }

    fn text(&self, name: &str) -> String {
        match self.value(name) {
            Some(Value::Text(text)) => text,
            _ => String::new(),
        }
    }

    fn list(&self, name: &str) -> Vec<String> {
        topic_value(name, self.layers, self.overrides).map(|text| list(&text)).unwrap_or_default()
    }
}

/// A topic's configuration with all defaults.
impl Default for TopicConfig {
    fn default() -> TopicConfig {
        TopicConfig::resolve(&BrokerLayers::static_only(&crate::Settings::default()), &NoConfigs)
    }
}
