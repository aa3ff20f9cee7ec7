//! Directories that look new. A node refuses to begin with them if they are not new at all. Otherwise it says
//! how to format them without harm to a cluster that already exists.

use std::path::{Path, PathBuf};

use ottla_log::disk::Disk;

use super::contents;
use super::directories::StorageError;
use crate::config::Config;

/// What a node without data is in its cluster. That decides how its directories are formatted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Joining {
    /// A controller among those that vote by agreement (KIP-853).
    Controller,
    /// One of `controller.quorum.voters`.
    StaticVoter,
    /// No controller.
    Broker,
}

impl Joining {
    pub(super) fn of(config: &Config) -> Self {
        match config.roles.controller {
            true if config.quorum.voters.is_empty() => Self::Controller,
            true => Self::StaticVoter,
            false => Self::Broker,
        }
    }

    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Controller => {
                "To join an existing cluster, copy cluster.id from another node's meta.properties and run `ottla-broker format --no-initial-controllers -t CLUSTER_ID -c SERVER.PROPERTIES`. Only for the first node of a new cluster, use --standalone instead, with an ID from `ottla-broker random-uuid`"
            }
            Self::StaticVoter => {
                "To join an existing cluster, copy cluster.id from another node's meta.properties and run `ottla-broker format -t CLUSTER_ID -c SERVER.PROPERTIES`. Format one controller at a time, and only while a majority of controllers have their data. For a new cluster, format all nodes with the same new ID from `ottla-broker random-uuid`"
            }
            Self::Broker => {
                "Copy cluster.id from another node's meta.properties and run `ottla-broker format -t CLUSTER_ID -c SERVER.PROPERTIES`"
            }
        }
    }
}

/// A node that found no metadata log where it looks would begin without any topic, while all is there in
/// another directory.
pub(super) fn check_metadata_place(
    config: &Config,
    disk: &dyn Disk,
    paths: &[PathBuf],
) -> Result<(), StorageError> {
    let configured = &config.metadata_log_dir;
    let has = |path: &Path| {
        contents::has_metadata(disk, path).map_err(|source| StorageError::Io { path: path.into(), source })
    };
    if has(configured)? {
        return Ok(());
    }
    for found in paths.iter().filter(|path| *path != configured) {
        if has(found)? {
            return Err(StorageError::MetadataElsewhere {
                found: found.clone(),
                configured: configured.clone(),
            });
        }
    }
    Ok(())
}

/// Detects a controller that has records but has lost its metadata log. The only controller of a cluster must
/// not start like that. Any other copies the log from the quorum.
pub(super) fn check_metadata(
    config: &Config,
    disk: &dyn Disk,
    paths: &[PathBuf],
) -> Result<(), StorageError> {
    let is_alone = match config.quorum.voters.as_slice() {
        [] => config.format_if_empty && config.roles.controller,
        [only] => only.id == config.node_id,
        _ => false,
    };
    let configured = &config.metadata_log_dir;
    let failed = |path: &Path, source| StorageError::Io { path: path.into(), source };
    if !config.roles.controller
        || !contents::is_without_metadata(disk, configured).map_err(|e| failed(configured, e))?
    {
        return Ok(());
    }
    for records in paths {
        if contents::has_records(disk, records).map_err(|error| failed(records, error))? {
            if is_alone {
                let records = records.clone();
                let configured = configured.clone();
                return Err(StorageError::WithoutMetadata { records, configured });
            }
            tracing::warn!(
                directory = %configured.display(),
                "this controller has records but no metadata log, and will copy it from the quorum. Change no \
                 other controller until this one is a voter that has caught up (see \
                 docs/operations/disks.md#move-the-metadata-log)"
            );
            break;
        }
    }
    Ok(())
}

/// A directory that is taken for a new one has to be empty.
pub(super) fn check_nameless(disk: &dyn Disk, paths: &[PathBuf]) -> Result<(), StorageError> {
    for path in paths {
        let has = contents::has_records(disk, path);
        if has.map_err(|source| StorageError::Io { path: path.clone(), source })? {
            return Err(StorageError::Nameless(path.clone()));
        }
    }
    Ok(())
}
