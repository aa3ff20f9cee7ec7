//! Tells a disk that is missing from one that is new (`docs/dev/decisions/0043`). A node does not start if
//! its other directories prove that an empty one held replicas or the metadata log. `format` accepts the
//! loss.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ottla_log::checkpoint::MetaProperties;
use ottla_log::disk::{Disk, OpenMode};
use ottla_quorum::image::directory_id;
use ottla_quorum::{METADATA_DIR, MetadataImage};
use ottla_wire::Uuid;

use super::contents;
use super::directories::{Directories, StorageError};
use super::new_directories::{JoiningRole, is_only_controller};
use crate::config::Config;

/// The entry in the `meta.properties` of the metadata log directory that lists the IDs of directories which
/// the node has already run without. Replicas that have no other copy stay assigned to them indefinitely.
const LOST_DIRECTORIES: &str = "ottla.lost.directory.ids";

/// Fails if a data directory is empty and unformatted, while the metadata log assigns replicas to a directory
/// that the node does not have.
pub(super) fn check_data_directories(
    config: &Config,
    disk: &dyn Disk,
    directories: &Directories,
) -> Result<(), StorageError> {
    // A directory that is unreadable, or has lost only its `meta.properties`, may have any ID.
    let mut unidentified = directories.failed.len();
    let mut empty = Vec::new();
    for path in directories.all.iter().map(|directory| &directory.path) {
        if MetaProperties::read(disk, path)?.is_some() {
            continue;
        }

        if contents::has_records(disk, path).map_err(io_error(path))? {
            unidentified += 1;
        } else {
            empty.push(path.clone());
        }
    }
    if empty.is_empty() || config.is_run_by_operator() {
        return Ok(());
    }

    // The quorum reports an unreadable metadata log when it opens.
    let metadata_log = config.metadata_log_dir.join(METADATA_DIR);
    let Ok(loaded) = ottla_quorum::load::load(disk, &metadata_log, &directories.cluster_id) else {
        return Ok(());
    };

    let mut missing = missing_replicas(config, disk, directories, loaded.replay.image());
    let meta = MetaProperties::read(disk, &config.metadata_log_dir)?.unwrap_or_default();
    let lost = meta.others.get(LOST_DIRECTORIES).cloned().unwrap_or_default();
    missing.retain(|id, _| !lost.split(',').any(|lost| lost == id.to_string()));
    if missing.len() <= unidentified {
        return Ok(());
    }

    let replicas: Vec<String> = missing.into_values().flatten().collect();
    Err(StorageError::MissingDisk {
        empty,
        count: replicas.len(),
        example: replicas.into_iter().next().unwrap_or_default(),
        command: format_command(config, &directories.cluster_id),
    })
}

/// Records the directories that the node runs without, so that a disk that is added later is not taken for
/// one of them. Writes only if they have changed.
///
/// # Errors
/// `meta.properties` cannot be read or written.
pub fn record_lost_directories(
    config: &Config,
    disk: &dyn Disk,
    directories: &Directories,
    image: &MetadataImage,
) -> Result<(), StorageError> {
    // An unreadable directory may come back, or be an empty mount point at the next start.
    if !directories.failed.is_empty() {
        return Ok(());
    }

    let missing = missing_replicas(config, disk, directories, image);
    let lost: Vec<String> = missing.keys().map(Uuid::to_string).collect();
    let Some(before) = MetaProperties::read(disk, &config.metadata_log_dir)? else { return Ok(()) };

    let mut meta = before.clone();
    meta.others.remove(LOST_DIRECTORIES);
    if !lost.is_empty() {
        meta.others.insert(LOST_DIRECTORIES.to_owned(), lost.join(","));
    }
    if meta != before {
        meta.write(disk, &config.metadata_log_dir)?;
    }
    Ok(())
}

/// The replicas that `image` assigns to directories that the node does not have, by directory ID. Replicas
/// that someone has moved to another directory by hand are not missing.
fn missing_replicas(
    config: &Config,
    disk: &dyn Disk,
    directories: &Directories,
    image: &MetadataImage,
) -> BTreeMap<Uuid, Vec<String>> {
    let mut not_missing: BTreeSet<Uuid> = directories.all.iter().map(|directory| directory.id).collect();
    not_missing.extend([directory_id::UNASSIGNED, directory_id::MIGRATING]);
    let is_stored =
        |name: &str| directories.all.iter().any(|directory| disk.list(&directory.path.join(name)).is_ok());

    let mut missing: BTreeMap<Uuid, Vec<String>> = BTreeMap::new();
    for topic in image.topics.iter() {
        for (index, state) in &topic.partitions {
            let Some(id) = state.directory_of(config.node_id).filter(|id| !not_missing.contains(id)) else {
                continue;
            };

            let name = format!("{}-{index}", topic.name);
            if !is_stored(&name) {
                missing.entry(id).or_default().push(name);
            }
        }
    }
    missing
}

/// Fails if a controller that has run before has no metadata log. It would vote without the metadata that it
/// has acknowledged, or silently stop being a voter.
pub(super) fn check_metadata_log(
    config: &Config,
    disk: &dyn Disk,
    paths: &[PathBuf],
    cluster_id: &str,
) -> Result<(), StorageError> {
    let Some(used) = proof_of_lost_metadata_log(config, disk, paths)? else { return Ok(()) };
    let configured = config.metadata_log_dir.clone();
    if config.is_run_by_operator() {
        tracing::warn!(
            directory = %configured.display(),
            "this controller has records but no metadata log, and will copy it from the quorum. Change no \
             other controller until this one is a voter that has caught up (see \
             docs/operations/disks.md#move-the-metadata-log)"
        );
        return Ok(());
    }

    Err(StorageError::MissingMetadataLog { configured, used, command: format_command(config, cluster_id) })
}

/// Lets a controller start without its lost metadata log, by creating an empty one. Returns the line to
/// print, or `None` if there is no loss to accept.
pub(super) fn accept_lost_metadata_log(
    config: &Config,
    disk: &dyn Disk,
    paths: &[PathBuf],
) -> Result<Option<String>, StorageError> {
    if proof_of_lost_metadata_log(config, disk, paths)?.is_none() {
        return Ok(None);
    }
    super::new_directories::check_metadata_location(config, disk, paths)?;

    let log = config.metadata_log_dir.join(METADATA_DIR);
    let create = || {
        disk.create_dir_all(&log)?;
        disk.open(&log.join("00000000000000000000.log"), OpenMode::Truncate)?;
        disk.sync_dir(&log)?;
        disk.sync_dir(&config.metadata_log_dir)
    };
    create().map_err(io_error(&log))?;

    Ok(Some(format!(
        "created an empty metadata log in {}. This controller will copy the log from the quorum: change no \
         other controller until it is a voter that has caught up",
        config.metadata_log_dir.display()
    )))
}

/// A directory that shows that this controller has run before, if its metadata log is missing. The only
/// controller of a cluster has no quorum to copy the log from, so `new_directories` decides for it.
fn proof_of_lost_metadata_log(
    config: &Config,
    disk: &dyn Disk,
    paths: &[PathBuf],
) -> Result<Option<PathBuf>, StorageError> {
    let configured = &config.metadata_log_dir;
    if !config.roles.controller
        || is_only_controller(config)
        || !contents::is_metadata_dir_empty(disk, configured).map_err(io_error(configured))?
    {
        return Ok(None);
    }

    for path in paths {
        if contents::was_used(disk, path).map_err(io_error(path))? {
            return Ok(Some(path.clone()));
        }
    }
    Ok(None)
}

/// The command that formats the empty directories of a node whose other directories are intact.
pub(super) fn format_command(config: &Config, cluster_id: &str) -> String {
    let is_dynamic_controller = JoiningRole::of(config) == JoiningRole::Controller;
    let quorum_option = if is_dynamic_controller { " --no-initial-controllers" } else { "" };
    // A cluster ID can start with a dash, which only this form of the option accepts.
    format!(
        "ottla-broker format --ignore-formatted{quorum_option} --cluster-id={cluster_id} -c SERVER.PROPERTIES"
    )
}

fn io_error(path: &Path) -> impl FnOnce(std::io::Error) -> StorageError {
    move |source| StorageError::Io { path: path.to_owned(), source }
}
