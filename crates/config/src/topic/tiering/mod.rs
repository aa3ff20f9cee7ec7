//! A topic's tiered storage settings (KIP-405, KIP-950, KIP-1241) and their validation.
//!
//! A replica stops using its remote data when [`resolve`] returns `None`. Whether a topic is tiered therefore
//! depends only on topic-level configs, never on a broker property.

use ottla_log::TieringConfig;

use super::TopicReader;
use crate::reader::Reader;
use crate::storage::remote_storage;
use crate::{BrokerLayers, ConfigError, NoConfigs, Settings};

const ENABLE: &str = "remote.storage.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const POLICY: &str = "cleanup.policy";
pub(super) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

const UNLIMITED: i64 = -1;
/// The `local.retention.*` sentinel that means the same as the total retention.
const SAME_AS_TOTAL: i64 = -2;
/// The `remote.copy.lag.*` sentinel that means the same as the local retention.
const SAME_AS_LOCAL: i64 = -1;

pub(super) fn resolve(read: &TopicReader<'_>) -> Option<TieringConfig> {
    if !read.flag(ENABLE) || (overrides_cleanup_policy(read) && has_compact_policy(read)) {
        return None;
    }
    let [time, size] = RetentionLimits::read(read);
    Some(TieringConfig {
        local_retention_ms: time.local,
        local_retention_bytes: size.local,
        is_copy_disabled: read.flag(COPY_DISABLE),
        copy_lag_ms: time.lag,
        copy_lag_bytes: size.lag,
    })
}

/// The settings of a topic that contradict `remote.storage.enable=true`.
///
/// The caller compares the errors before and after a change, and rejects only new errors. The messages
/// therefore include the values and the source of the cleanup policy, so that an existing conflict does not
/// mask a different one.
pub(super) fn conflicts(read: &TopicReader<'_>) -> Vec<ConfigError> {
    if !read.flag(ENABLE) {
        return Vec::new();
    }

    let mut messages = Vec::new();
    if !Reader(read.layers.static_settings).flag(remote_storage::ENABLE) {
        messages.push(format!(
            "{ENABLE}=true requires tiered storage: set {}=true on all brokers and controllers",
            remote_storage::ENABLE
        ));
    }
    if has_compact_policy(read) {
        let key =
            if overrides_cleanup_policy(read) { POLICY } else { "the broker default log.cleanup.policy" };
        messages.push(format!(
            "{key} contains compact, but a topic with {ENABLE}=true cannot be compacted: set {POLICY}=delete"
        ));
    }

    for limits in RetentionLimits::read(read) {
        messages.extend(limits.conflicts(""));
        let unit = limits.unit;
        let [total, local] =
            ["retention", "local.retention"].map(|name| read.number::<i64>(&format!("{name}.{unit}")));
        if read.flag(COPY_DISABLE) && local != SAME_AS_TOTAL && local != total {
            messages.push(format!(
                "local.retention.{unit} ({local}) must be -2 or equal to retention.{unit} ({total}) while \
                 {COPY_DISABLE}=true"
            ));
        }
    }

    messages.into_iter().map(ConfigError::Conflict).collect()
}

/// Rejects a change that disables tiering unless `remote.log.delete.on.disable` is true.
pub(super) fn check_disabling(before: &TopicReader<'_>, after: &TopicReader<'_>) -> Result<(), ConfigError> {
    if before.flag(ENABLE) && !after.flag(ENABLE) && !after.flag(DELETE_ON_DISABLE) {
        return Err(ConfigError::Conflict(format!(
            "{ENABLE} cannot be removed or set to false without deleting the topic's remote data. To stop \
             uploads and keep the data, set {COPY_DISABLE}=true instead. To delete it, also set \
             {DELETE_ON_DISABLE}=true"
        )));
    }
    Ok(())
}

/// Conflicts among the broker defaults that tiered topics inherit, if tiered storage is enabled.
pub(crate) fn conflicting_defaults(settings: &Settings) -> Vec<ConfigError> {
    if !Reader(settings).flag(remote_storage::ENABLE) {
        return Vec::new();
    }
    let read = TopicReader { layers: &BrokerLayers::static_only(settings), overrides: &NoConfigs };
    RetentionLimits::read(&read)
        .iter()
        .flat_map(|limits| limits.conflicts("log."))
        .map(ConfigError::Conflict)
        .collect()
}

fn overrides_cleanup_policy(read: &TopicReader<'_>) -> bool {
    read.overrides.lookup(POLICY).is_some()
}

fn has_compact_policy(read: &TopicReader<'_>) -> bool {
    read.list(POLICY).iter().any(|policy| policy == "compact")
}

/// Total retention, local retention and copy lag in one unit. Each is [`UNLIMITED`] or at least 0.
struct RetentionLimits {
    unit: &'static str,
    total: i64,
    local: i64,
    lag: i64,
}

impl RetentionLimits {
    /// The limits by time and by size.
    fn read(read: &TopicReader<'_>) -> [Self; 2] {
        ["ms", "bytes"].map(|unit| {
            let number = |stem: &str| read.number::<i64>(&format!("{stem}.{unit}"));
            // `retention.bytes` accepts any negative number.
            let total = number("retention").max(UNLIMITED);
            let local =
                Some(number("local.retention")).filter(|limit| *limit != SAME_AS_TOTAL).unwrap_or(total);
            let lag =
                Some(number("remote.copy.lag")).filter(|limit| *limit != SAME_AS_LOCAL).unwrap_or(local);
            Self { unit, total, local, lag }
        })
    }

    /// Checks that lag ≤ local ≤ total. The messages put `prefix` before each key.
    fn conflicts(&self, prefix: &str) -> Vec<String> {
        let Self { unit, total, local, lag } = *self;
        let mut messages = Vec::new();
        if total != UNLIMITED && (local == UNLIMITED || local > total) {
            messages.push(format!(
                "{prefix}local.retention.{unit} ({local}) must not be unlimited or more than \
                 {prefix}retention.{unit} ({total})"
            ));
        }
        if local != UNLIMITED && lag > local {
            messages.push(format!(
                "{prefix}remote.copy.lag.{unit} ({lag}) must not be more than the effective \
                 {prefix}local.retention.{unit} ({local})"
            ));
        }
        messages
    }
}

#[cfg(test)]
mod tests;
