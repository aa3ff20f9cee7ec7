//! A node's tiered storage settings (KIP-405). The settings of a topic are in `topic::tiering`.
//!
//! Kafka passes the keys under two configurable prefixes to its plugins. Their values can be credentials, so
//! no message or `Debug` output may contain them. Earlier releases ignored these keys and the plugin classes,
//! so an invalid value does not prevent startup.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::backup;
use crate::reader::{Bounded, Reader, saturating_from};
use crate::{ConfigError, Settings, keys};

/// The broker property that enables tiered storage.
pub(crate) const ENABLE: &str = "remote.log.storage.system.enable";
const STORE_CLASS: &str = "remote.log.storage.manager.class.name";
const STORE_PREFIX: &str = "remote.log.storage.manager.impl.prefix";
const METADATA_CLASS: &str = "remote.log.metadata.manager.class.name";
const METADATA_PREFIX: &str = "remote.log.metadata.manager.impl.prefix";
/// The plugin whose settings and object layout the built-in store uses.
const AIVEN_PLUGIN: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";

/// A node's tiered storage settings.
#[derive(Clone, PartialEq, Eq)]
pub struct RemoteStorageConfig {
    /// `remote.log.storage.system.enable`.
    pub is_enabled: bool,
    /// `remote.log.storage.manager.class.name`.
    pub plugin_class: Option<String>,
    /// An error message if a configured plugin has no built-in equivalent. Independent of `is_enabled`.
    pub unsupported: Option<String>,
    /// The keys under `remote.log.storage.manager.impl.prefix`, without the prefix. Can contain credentials.
    pub store: BTreeMap<String, String>,
    /// `rlmm.config.remote.log.metadata.topic.num.partitions`.
    pub metadata_partitions: i32,
    /// `rlmm.config.remote.log.metadata.topic.replication.factor`.
    pub metadata_replication_factor: i16,
    /// `rlmm.config.remote.log.metadata.topic.min.isr`.
    pub metadata_min_isr: i32,
    /// `rlmm.config.remote.log.metadata.topic.retention.ms`; -1 is unlimited.
    pub metadata_retention_ms: i64,
    /// `remote.log.manager.task.interval.ms`.
    pub task_interval: Duration,
    /// `remote.log.manager.copier.thread.pool.size`.
    pub copier_threads: usize,
    /// `remote.log.manager.expiration.thread.pool.size`.
    pub expiration_threads: usize,
    /// `remote.log.reader.threads`.
    pub reader_threads: usize,
    /// `remote.log.reader.max.pending.tasks`.
    pub max_pending_reads: usize,
    /// `remote.fetch.max.wait.ms`.
    pub fetch_max_wait: Duration,
    /// `remote.list.offsets.request.timeout.ms`.
    pub list_offsets_timeout: Duration,
    /// `remote.log.manager.copy.max.bytes.per.second`; `i64::MAX` is unlimited.
    pub copy_bytes_per_second: i64,
    /// `remote.log.manager.fetch.max.bytes.per.second`; `i64::MAX` is unlimited.
    pub fetch_bytes_per_second: i64,
    /// `remote.log.manager.copy.quota.window.size.seconds`: length of a sample.
    pub copy_quota_window: Duration,
    /// `remote.log.manager.copy.quota.window.num`: number of samples.
    pub copy_quota_windows: u32,
    /// `remote.log.manager.fetch.quota.window.size.seconds`: length of a sample.
    pub fetch_quota_window: Duration,
    /// `remote.log.manager.fetch.quota.window.num`: number of samples.
    pub fetch_quota_windows: u32,
    /// `follower.fetch.last.tiered.offset.enable` (KIP-1023).
    pub follower_skips_uploaded: bool,
    /// `ottla.remote.cache.bytes`: memory for downloaded blocks.
    pub cache_bytes: usize,
    /// `ottla.remote.takeover`: the ID of another cluster's ownership record in the bucket, which this
    /// cluster may replace. Never empty.
    pub takeover: Option<String>,
    /// `ottla.remote.allow.gaps`.
    pub allows_gaps: bool,
}

impl RemoteStorageConfig {
    pub(crate) fn read(read: &Reader<'_>) -> Self {
        let seconds = |key| Duration::from_secs(read.number(key));
        Self {
            is_enabled: read.flag(ENABLE),
            plugin_class: read.optional_text(STORE_CLASS),
            unsupported: unsupported_plugin_error(read),
            store: store(read),
            metadata_partitions: PARTITIONS.value(read),
            metadata_replication_factor: REPLICATION_FACTOR.value(read),
            metadata_min_isr: MIN_ISR.value(read),
            metadata_retention_ms: RETENTION.value(read),
            task_interval: read.millis("remote.log.manager.task.interval.ms"),
            copier_threads: read.number("remote.log.manager.copier.thread.pool.size"),
            expiration_threads: read.number("remote.log.manager.expiration.thread.pool.size"),
            reader_threads: read.number("remote.log.reader.threads"),
            max_pending_reads: read.number("remote.log.reader.max.pending.tasks"),
            fetch_max_wait: read.millis("remote.fetch.max.wait.ms"),
            list_offsets_timeout: read.millis("remote.list.offsets.request.timeout.ms"),
            copy_bytes_per_second: read.number("remote.log.manager.copy.max.bytes.per.second"),
            fetch_bytes_per_second: read.number("remote.log.manager.fetch.max.bytes.per.second"),
            copy_quota_window: seconds("remote.log.manager.copy.quota.window.size.seconds"),
            copy_quota_windows: read.number("remote.log.manager.copy.quota.window.num"),
            fetch_quota_window: seconds("remote.log.manager.fetch.quota.window.size.seconds"),
            fetch_quota_windows: read.number("remote.log.manager.fetch.quota.window.num"),
            follower_skips_uploaded: read.flag("follower.fetch.last.tiered.offset.enable"),
            cache_bytes: read.number("ottla.remote.cache.bytes"),
            allows_gaps: read.flag("ottla.remote.allow.gaps"),
            takeover: read.optional_text("ottla.remote.takeover").filter(|id| !id.is_empty()),
        }
    }
}

/// Shows only the keys of `store`.
impl fmt::Debug for RemoteStorageConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteStorageConfig")
            .field("is_enabled", &self.is_enabled)
            .field("plugin_class", &self.plugin_class)
            .field("unsupported", &self.unsupported)
            .field("store", &self.store.keys())
            .field("metadata_partitions", &self.metadata_partitions)
            .field("metadata_replication_factor", &self.metadata_replication_factor)
            .field("metadata_min_isr", &self.metadata_min_isr)
            .field("metadata_retention_ms", &self.metadata_retention_ms)
            .field("task_interval", &self.task_interval)
            .field("copier_threads", &self.copier_threads)
            .field("expiration_threads", &self.expiration_threads)
            .field("reader_threads", &self.reader_threads)
            .field("max_pending_reads", &self.max_pending_reads)
            .field("fetch_max_wait", &self.fetch_max_wait)
            .field("list_offsets_timeout", &self.list_offsets_timeout)
            .field("copy_bytes_per_second", &self.copy_bytes_per_second)
            .field("fetch_bytes_per_second", &self.fetch_bytes_per_second)
            .field("copy_quota_window", &self.copy_quota_window)
            .field("copy_quota_windows", &self.copy_quota_windows)
            .field("fetch_quota_window", &self.fetch_quota_window)
            .field("fetch_quota_windows", &self.fetch_quota_windows)
            .field("follower_skips_uploaded", &self.follower_skips_uploaded)
            .field("cache_bytes", &self.cache_bytes)
            .field("allows_gaps", &self.allows_gaps)
            .field("takeover", &self.takeover)
            .finish()
    }
}

/// Whether a key is under the prefix of a plugin or a backup store, so that its value must stay hidden.
pub(crate) fn is_plugin_key(settings: &Settings, name: &str) -> bool {
    let prefixes = [STORE_PREFIX, METADATA_PREFIX].map(|key| [settings.text(key), default_of(key)]);
    backup::is_store_key(name)
        || prefixes.into_iter().flatten().flatten().any(|prefix| without_prefix(name, prefix).is_some())
}

/// Whether a key under a plugin prefix has an effect.
pub(crate) fn handles_key(settings: &Settings, name: &str) -> bool {
    let read = Reader(settings);
    read.flag(ENABLE)
        && (without_prefix(name, &read.text(STORE_PREFIX)).is_some()
            || METADATA_TOPIC_KEYS.iter().any(|key| key.name(&read) == name))
}

/// Invalid settings of the metadata topic, if tiered storage is enabled. Their defaults apply instead.
pub(crate) fn invalid_metadata_settings(read: &Reader<'_>) -> Vec<ConfigError> {
    let invalid = METADATA_TOPIC_KEYS.iter().filter_map(|key| key.parse(read).err());
    if read.flag(ENABLE) { invalid.collect() } else { Vec::new() }
}

/// A setting of `__remote_log_metadata`. It is not in the property catalog, because its prefix is
/// configurable.
struct MetadataTopicKey {
    suffix: &'static str,
    default: i64,
    range: RangeInclusive<i64>,
}

const PARTITIONS: MetadataTopicKey = MetadataTopicKey::new("num.partitions", 50, 1..=i32::MAX as i64);
const REPLICATION_FACTOR: MetadataTopicKey =
    MetadataTopicKey::new("replication.factor", 3, 1..=i16::MAX as i64);
const MIN_ISR: MetadataTopicKey = MetadataTopicKey::new("min.isr", 2, 1..=i16::MAX as i64);
const RETENTION: MetadataTopicKey = MetadataTopicKey::new("retention.ms", -1, -1..=i64::MAX);
const METADATA_TOPIC_KEYS: [MetadataTopicKey; 4] = [PARTITIONS, REPLICATION_FACTOR, MIN_ISR, RETENTION];

impl MetadataTopicKey {
    const fn new(suffix: &'static str, default: i64, range: RangeInclusive<i64>) -> Self {
        Self { suffix, default, range }
    }

    fn name(&self, read: &Reader<'_>) -> String {
        format!("{}remote.log.metadata.topic.{}", read.text(METADATA_PREFIX), self.suffix)
    }

    fn parse(&self, read: &Reader<'_>) -> Result<i64, ConfigError> {
        let name = self.name(read);
        let Some(text) = read.0.text(&name) else { return Ok(self.default) };
        text.parse().ok().filter(|number| self.range.contains(number)).ok_or_else(|| {
            let min = self.range.start();
            let max = self.range.end();
            let default = self.default;
            read.invalid_secret(&name, format!("must be an integer from {min} to {max} (default: {default})"))
        })
    }

    fn value<T: Bounded>(&self, read: &Reader<'_>) -> T {
        saturating_from(self.parse(read).unwrap_or(self.default))
    }
}

fn store(read: &Reader<'_>) -> BTreeMap<String, String> {
    let prefix = read.text(STORE_PREFIX);
    let settings = read.0.iter();
    settings
        .filter_map(|(name, setting)| {
            Some((without_prefix(name, &prefix)?.to_owned(), setting.value.clone()))
        })
        .collect()
}

fn unsupported_plugin_error(read: &Reader<'_>) -> Option<String> {
    let classes =
        [(STORE_CLASS, AIVEN_PLUGIN), (METADATA_CLASS, default_of(METADATA_CLASS).unwrap_or_default())];
    classes.into_iter().find_map(|(key, supported)| {
        let class = read.optional_text(key).filter(|class| class != supported)?;
        Some(format!(
            "{key}={class} is not supported: Ottla runs no Java plugins and is compatible only with \
             {supported}. Keep topics that were tiered with another plugin on Apache Kafka brokers"
        ))
    })
}

fn default_of(key: &str) -> Option<&'static str> {
    keys::broker(key)?.default_text()
}

fn without_prefix<'a>(name: &'a str, prefix: &str) -> Option<&'a str> {
    name.strip_prefix(prefix).filter(|rest| !prefix.is_empty() && !rest.is_empty())
}

#[cfg(test)]
mod tests;
