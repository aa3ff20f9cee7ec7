//! A broker's settings for backup and restore.

use std::collections::BTreeMap;
use std::fmt;

use crate::Settings;
use crate::reader::Reader;

/// The property prefix for the object store that the cluster is backed up to.
pub const BACKUP_STORE_PREFIX: &str = "ottla.backup.store.";
/// The property prefix for the object store to restore from.
pub const RESTORE_STORE_PREFIX: &str = "ottla.restore.store.";

/// A store's properties without their prefix. `Debug` hides the values, which can be credentials.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoreProperties(pub BTreeMap<String, String>);

/// `ottla.backup.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupConfig {
    /// `ottla.backup.enable`.
    pub is_enabled: bool,
    /// `ottla.backup.store.*`.
    pub store: StoreProperties,
    /// `ottla.backup.interval.ms`.
    pub interval_ms: i64,
    /// `ottla.backup.retention.ms`.
    pub retention_ms: i64,
    /// `ottla.backup.exclude.topics`.
    pub excluded_topics: Option<String>,
    /// `ottla.backup.name`: a cluster that has never served looks for a backup with this name.
    pub name: Option<String>,
    /// `ottla.backup.start.empty`.
    pub starts_empty: bool,
}

/// `ottla.restore.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreConfig {
    /// `ottla.restore.brokers`. If not 0, a new cluster waits for this many brokers and then restores a
    /// backup.
    pub brokers: usize,
    /// `ottla.restore.store.*`.
    pub store: StoreProperties,
    /// `ottla.restore.cluster.id`.
    pub cluster_id: Option<String>,
    /// `ottla.restore.time`.
    pub time: Option<String>,
    /// `ottla.restore.hold.retention.ms`: how long restored records are exempt from `retention.ms`.
    pub hold_retention_ms: i64,
    /// `ottla.restore.allow.partial`.
    pub allows_partial: bool,
    /// `ottla.restore.allow.outdated`.
    pub allows_outdated: bool,
    /// `ottla.restore.allow.damaged`.
    pub allows_damaged: bool,
    /// `ottla.restore.allow.without.acls`.
    pub allows_without_acls: bool,
    /// `ottla.restore.allow.revoked`.
    pub allows_revoked: bool,
    /// `ottla.restore.allow.weaker.settings`.
    pub allows_weaker_settings: bool,
    /// `ottla.restore.offset.gap`.
    pub has_offset_gap: bool,
    /// `ottla.backup.protections`, in JSON. With the prefix `ottla.restore`, release 0.3.0 would not start.
    pub protections: Option<String>,
    /// `ottla.restore.drill`: whether this is the temporary broker of a test restore.
    pub is_test_restore: bool,
}

impl BackupConfig {
    pub(crate) fn read(read: &Reader<'_>) -> Self {
        Self {
            is_enabled: read.flag("ottla.backup.enable"),
            store: StoreProperties::with_prefix(read.0, BACKUP_STORE_PREFIX),
            interval_ms: read.number("ottla.backup.interval.ms"),
            retention_ms: read.number("ottla.backup.retention.ms"),
            excluded_topics: non_empty(read, "ottla.backup.exclude.topics"),
            name: non_empty(read, "ottla.backup.name"),
            starts_empty: read.flag("ottla.backup.start.empty"),
        }
    }
}

impl RestoreConfig {
    pub(crate) fn read(read: &Reader<'_>) -> Self {
        Self {
            brokers: read.number("ottla.restore.brokers"),
            store: StoreProperties::with_prefix(read.0, RESTORE_STORE_PREFIX),
            cluster_id: non_empty(read, "ottla.restore.cluster.id"),
            // Keep an empty value, so that an unset template variable does not select the latest restore
            // point.
            time: read.optional_text("ottla.restore.time"),
            hold_retention_ms: read.number("ottla.restore.hold.retention.ms"),
            allows_partial: read.flag("ottla.restore.allow.partial"),
            allows_outdated: read.flag("ottla.restore.allow.outdated"),
            allows_damaged: read.flag("ottla.restore.allow.damaged"),
            allows_without_acls: read.flag("ottla.restore.allow.without.acls"),
            allows_revoked: read.flag("ottla.restore.allow.revoked"),
            allows_weaker_settings: read.flag("ottla.restore.allow.weaker.settings"),
            has_offset_gap: read.flag("ottla.restore.offset.gap"),
            protections: non_empty(read, "ottla.backup.protections"),
            is_test_restore: read.flag("ottla.restore.drill"),
        }
    }
}

impl StoreProperties {
    fn with_prefix(settings: &Settings, prefix: &str) -> Self {
        Self(
            settings
                .iter()
                .filter_map(|(name, setting)| {
                    Some((name.strip_prefix(prefix)?.to_owned(), setting.value.clone()))
                })
                .collect(),
        )
    }
}

impl fmt::Debug for StoreProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

pub(crate) fn is_store_key(name: &str) -> bool {
    [BACKUP_STORE_PREFIX, RESTORE_STORE_PREFIX].iter().any(|prefix| name.starts_with(prefix))
}

fn non_empty(read: &Reader<'_>, key: &str) -> Option<String> {
    read.optional_text(key).filter(|value| !value.is_empty())
}
