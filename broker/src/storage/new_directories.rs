//! Checks for directories that appear to be new. A node does not start if they actually contain data. If they
//! are empty, the error explains how to format them without harming an existing cluster.

use std::path::{Path, PathBuf};

use ottla_log::disk::Disk;

use super::contents;
use super::directories::StorageError;
use crate::config::Config;

/// The role of an unformatted node, which determines how to format its directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoiningRole {
    /// A controller in a dynamic quorum (KIP-853).
    Controller,
    /// One of `controller.quorum.voters`.
    StaticVoter,
    /// A broker-only node.
    Broker,
}

impl JoiningRole {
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

/// Fails if the metadata log is in a directory other than the configured one. The node would otherwise start
/// without any topics.
pub(super) fn check_metadata_location(
    config: &Config,
    disk: &dyn Disk,
    paths: &[PathBuf],
) -> Result<(), StorageError> {
    let configured = &config.metadata_log_dir;
    let has_metadata = |path: &Path| {
        contents::has_metadata(disk, path).map_err(|source| StorageError::Io { path: path.into(), source })
    };
    if has_metadata(configured)? {
        return Ok(());
    }

    for found in paths.iter().filter(|path| *path != configured) {
        if has_metadata(found)? {
            return Err(StorageError::MetadataElsewhere {
                found: found.clone(),
                configured: configured.clone(),
            });
        }
    }
    Ok(())
}

/// Whether no other controller can have this cluster's metadata log.
pub(super) fn is_only_controller(config: &Config) -> bool {
    match config.quorum.voters.as_slice() {
        [] => config.format_if_empty && config.roles.controller,
        [only] => only.id == config.node_id,
        _ => false,
    }
}

/// Fails if a cluster's only controller has records but has lost its metadata log.
pub(super) fn check_metadata(
    config: &Config,
    disk: &dyn Disk,
    paths: &[PathBuf],
) -> Result<(), StorageError> {
    let configured = &config.metadata_log_dir;
    let failed = |path: &Path, source| StorageError::Io { path: path.into(), source };
    if !is_only_controller(config)
        || !contents::is_metadata_dir_empty(disk, configured).map_err(|e| failed(configured, e))?
    {
        return Ok(());
    }

    for records in paths {
        if contents::has_records(disk, records).map_err(|error| failed(records, error))? {
            return Err(StorageError::WithoutMetadata {
                records: records.clone(),
                configured: configured.clone(),
            });
        }
    }
    Ok(())
}

/// Checks that directories without `meta.properties` contain no records.
pub(super) fn check_no_records(disk: &dyn Disk, paths: &[PathBuf]) -> Result<(), StorageError> {
    for path in paths {
        let has_records = contents::has_records(disk, path);
        if has_records.map_err(|source| StorageError::Io { path: path.clone(), source })? {
            return Err(StorageError::MissingMetaProperties(path.clone()));
        }
    }
    Ok(())
}
