//! Validates the backup and restore settings, and creates the store clients and threads. It sends no
//! requests.

use std::sync::Arc;

use ottla_backup::coordinator::BackupSettings;
use ottla_backup::protections::{AclMode, Protections};
use ottla_backup::restore::ClusterRestore;
use ottla_backup::{BackupError, BackupLocation, RestorePointSelector, Spawner, time};
use ottla_config::{BACKUP_STORE_PREFIX, JavaRegex, RESTORE_STORE_PREFIX, StoreProperties};
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::warn;

use crate::blocking;
use crate::config::Config;
use crate::memory;
use crate::partition::has_tiering_state;

/// The validated configuration.
pub struct BackupSetup {
    /// A dedicated runtime, created only if a store is configured.
    runtime: Option<Runtime>,
    pub(super) handle: Handle,
    pub(super) backup_location: Option<BackupLocation>,
    pub(super) restore_location: Option<BackupLocation>,
    /// `None` if the backup is off.
    pub(super) backup: Option<BackupSettings>,
    /// The cluster restore to run, and the number of brokers to wait for.
    pub(super) restore: Option<(ClusterRestore, usize)>,
    /// How long retention is suspended for restored topics.
    pub(super) retention_hold_ms: i64,
    pub(super) has_tiering: bool,
    /// Whether the restore of the cluster may leave out missing or corrupt records.
    pub(super) allows_damaged: bool,
    /// Whether a backup may be restored although this cluster enforces ACLs less strictly than its source.
    pub(super) allows_without_acls: bool,
    /// Whether the restore of the cluster brings back access that was revoked after the point.
    pub(super) allows_revoked: bool,
    /// Whether the cluster may be restored with a weaker authorizer and weaker `protections`.
    pub(super) allows_weaker_settings: bool,
    pub(super) has_offset_gap: bool,
    /// The protections of this cluster's spec. Only the operator sets them.
    pub(super) protections: Option<Protections>,
    /// The name to look for in the store before the first start.
    pub(super) name: Option<String>,
    pub(super) starts_empty: bool,
    /// Whether this is the temporary broker of a restore drill (a test restore).
    pub(super) is_drill: bool,
    pub(super) memory_bytes: Option<u64>,
}

impl BackupSetup {
    /// Must be called on the broker's runtime.
    ///
    /// # Errors
    /// A property is missing or invalid.
    pub fn open(config: &Config) -> Result<Self, BackupError> {
        check_drill(config)?;

        let mut setup = Self {
            runtime: None,
            handle: Handle::current(),
            backup_location: None,
            restore_location: None,
            backup: config.backup.is_enabled.then(|| backup_settings(config)).transpose()?,
            restore: cluster_restore(config)?,
            retention_hold_ms: config.restore.hold_retention_ms,
            has_tiering: config.remote_storage.is_enabled,
            allows_damaged: config.restore.allows_damaged,
            allows_without_acls: config.restore.allows_without_acls || config.restore.is_test_restore,
            allows_revoked: config.restore.allows_revoked || config.restore.is_test_restore,
            allows_weaker_settings: config.restore.allows_weaker_settings,
            has_offset_gap: config.restore.has_offset_gap && !config.restore.is_test_restore,
            protections: protections(config)?,
            name: config.backup.name.clone(),
            starts_empty: config.backup.starts_empty,
            is_drill: config.restore.is_test_restore,
            memory_bytes: memory::usable_memory_bytes(),
        };
        let has_restore_store = !config.restore.store.0.is_empty();
        if setup.backup.is_some()
            || !config.backup.store.0.is_empty()
            || (setup.restore.is_some() && !has_restore_store)
        {
            setup.backup_location = Some(setup.location(BACKUP_STORE_PREFIX, &config.backup.store)?);
        }
        if has_restore_store {
            setup.restore_location = Some(setup.location(RESTORE_STORE_PREFIX, &config.restore.store)?);
        }
        if setup.backup.is_none() && setup.backup_location.is_some() {
            warn!(
                "ottla.backup.store is configured, but nothing is backed up without ottla.backup.enable=true"
            );
        }
        Ok(setup)
    }

    fn location(
        &mut self,
        prefix: &str,
        properties: &StoreProperties,
    ) -> Result<BackupLocation, BackupError> {
        let properties = memory::with_upload_buffer(properties.0.clone(), memory::plan().backup_upload_bytes);
        let (location, warnings) = BackupLocation::open(prefix, &properties)?;
        for warning in warnings.iter() {
            warn!("{warning}");
        }

        if self.runtime.is_none() {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(blocking::cores().div_ceil(4)).thread_name("backup").enable_all();
            self.handle =
                self.runtime.insert(builder.build().map_err(BackupError::unavailable)?).handle().clone();
        }

        let handle = self.handle.clone();
        let spawner: Spawner = Arc::new(move |task| drop(handle.spawn(task)));
        Ok(BackupLocation { spawner: Some(spawner), ..location })
    }
}

impl Drop for BackupSetup {
    fn drop(&mut self) {
        // This may be dropped in an async task, which must not block.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// How a configuration treats ACLs.
pub(super) fn acl_mode(config: &Config) -> AclMode {
    match &config.authorizer {
        None => AclMode::Ignored,
        Some(authorizer) if authorizer.is_permissive => AclMode::Ignored,
        Some(authorizer) if authorizer.allows_without_acls => AclMode::AllowsByDefault,
        Some(_) => AclMode::Strict,
    }
}

fn protections(config: &Config) -> Result<Option<Protections>, BackupError> {
    let parsed = config.restore.protections.as_deref().map(serde_json::from_str).transpose();
    parsed.map_err(|error| {
        BackupError::Refused(format!(
            "ottla.backup.protections: {error}: remove it, because only the operator sets it"
        ))
    })
}

fn check_drill(config: &Config) -> Result<(), BackupError> {
    let is_temporary =
        config.restore.brokers == 1 && !config.backup.is_enabled && !config.remote_storage.is_enabled;
    if config.restore.is_test_restore && !is_temporary {
        let message = "ottla.restore.drill is only for a temporary broker with ottla.restore.brokers=1, and \
                       without a backup or tiered storage of its own: remove it";
        return Err(BackupError::Refused(message.to_owned()));
    }
    Ok(())
}

fn backup_settings(config: &Config) -> Result<BackupSettings, BackupError> {
    if config
        .backup
        .excluded_topics
        .as_ref()
        .is_some_and(|pattern| pattern.contains(',') && !pattern.contains('{'))
    {
        let message =
            "ottla.backup.exclude.topics is one regular expression: separate names with |, not commas";
        return Err(BackupError::Refused(message.to_owned()));
    }

    let excluded = config.backup.excluded_topics.as_deref().map(JavaRegex::new).transpose();
    let excluded =
        excluded.map_err(|error| BackupError::Refused(format!("ottla.backup.exclude.topics: {error}")))?;
    let excludes = move |topic: &str| {
        has_tiering_state(topic) || excluded.as_ref().is_some_and(|regex| regex.is_match(topic))
    };

    Ok(BackupSettings {
        excludes: Arc::new(excludes),
        ..BackupSettings::new(config.backup.interval_ms, config.backup.retention_ms)
    })
}

fn cluster_restore(config: &Config) -> Result<Option<(ClusterRestore, usize)>, BackupError> {
    let restore = &config.restore;
    if restore.brokers == 0 && (restore.time.is_some() || restore.cluster_id.is_some()) {
        let message = "ottla.restore.time and ottla.restore.cluster.id need ottla.restore.brokers: set it to \
                       the number of brokers in the new cluster, or remove them";
        return Err(BackupError::Refused(message.to_owned()));
    }

    let time = restore.time.as_deref().map(time::parse).transpose();
    let time = time.map_err(|error| BackupError::Refused(format!("ottla.restore.time: {error}")))?;

    let point = RestorePointSelector { time, allows_partial: restore.allows_partial };
    let request = ClusterRestore {
        source: restore.cluster_id.clone(),
        point,
        allows_outdated: restore.allows_outdated,
    };
    Ok((restore.brokers > 0).then_some((request, restore.brokers)))
}
