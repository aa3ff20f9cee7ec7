//! Locks a node's log directories at startup, and checks that they are formatted for this node and one
//! cluster.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use ottla_common::random_uuid;
use ottla_log::checkpoint::MetaProperties;
use ottla_log::disk::Disk;
use ottla_log::{LogError, TimestampMs};
use ottla_wire::{Str, Uuid};
use rustix::fs::FlockOperation;
use thiserror::Error;

use super::format::{self, FormatError, FormatOptions, InitialQuorum};
use super::missing_disks;
use super::new_directories::{self, JoiningRole};
use crate::config::Config;

/// An error that makes the log directories unusable.
#[derive(Debug, Error)]
pub enum StorageError {
    /// The metadata log directory is not formatted.
    #[error("log directory {} is not formatted. If this node had data before, first check that its disk is mounted there. {}", path.display(), joining.advice())]
    NotFormatted {
        /// The directory.
        path: PathBuf,
        /// The node's role, which selects the advice in the message.
        joining: JoiningRole,
    },
    /// The metadata log directory is not formatted, although another directory is. The operator looks for the
    /// start of this message.
    #[error(
        "log directory {} is not formatted, but this node's other directories are, so the disk with the metadata log is probably not mounted. Mount it. Only if it is lost for good, and a majority of the controllers have their data, accept the loss with `{command}`. A cluster's only controller cannot recover this way",
        path.display()
    )]
    MissingMetadataDisk {
        /// The directory.
        path: PathBuf,
        /// The command that accepts the loss.
        command: String,
    },
    /// Data directories are empty, and replicas are assigned to a directory that the node does not have.
    #[error(
        "log directory {} is empty, and {count} of this node's replicas, such as {example}, are in none of its other directories, so a disk is probably not mounted. Mount it. Only if it is lost for good, accept the loss with `{command}`. Records that no other broker has are then lost (see docs/operations/disks.md#a-disk-was-not-mounted)",
        empty.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" or ")
    )]
    MissingDisk {
        /// The empty directories.
        empty: Vec<PathBuf>,
        /// The number of missing replicas.
        count: usize,
        /// The name of one of them.
        example: String,
        /// The command that accepts the loss.
        command: String,
    },
    /// A controller that has run before has no metadata log.
    #[error(
        "the metadata log ({}/__cluster_metadata-0) is missing, although {} shows that this controller has run before. Mount its disk, or set metadata.log.dir (default: the first of log.dirs) to the directory that has it. Only if it is lost for good, and a majority of the controllers have their data, accept the loss with `{command}`. A cluster's only controller cannot recover this way (see docs/operations/disks.md#move-the-metadata-log)",
        configured.display(), used.display()
    )]
    MissingMetadataLog {
        /// The configured metadata log directory.
        configured: PathBuf,
        /// A directory that the node has used.
        used: PathBuf,
        /// The command that accepts the loss.
        command: String,
    },
    /// The metadata log is not in the configured directory.
    #[error(
        "the metadata log is in {}, but metadata.log.dir (default: the first of log.dirs) is {}: set metadata.log.dir={0}",
        found.display(), configured.display()
    )]
    MetadataElsewhere {
        /// The directory that contains it.
        found: PathBuf,
        /// The configured directory.
        configured: PathBuf,
    },
    /// The only controller has topic data but no metadata log: the broker used ZooKeeper, or the log was
    /// lost.
    #[error(
        "log directory {} contains records, but the metadata log ({}/__cluster_metadata-0) that defines their topics is missing. Restore it from its previous location or from a backup. If the broker used ZooKeeper, migrate it to KRaft with Kafka 3.9 first. For a new cluster, start with empty directories",
        records.display(), configured.display()
    )]
    WithoutMetadata {
        /// A directory with records.
        records: PathBuf,
        /// The configured metadata log directory.
        configured: PathBuf,
    },
    /// A directory has records but no `meta.properties`.
    #[error(
        "log directory {} contains records but no meta.properties. Restore that file (version=1, node.id, cluster.id, directory.id). If you reformat instead, the node will not recognize its topics",
        .0.display()
    )]
    MissingMetaProperties(PathBuf),
    /// A directory's cluster ID differs from the configured ID or from that of the other directories.
    #[error("{}: cluster.id is {found}, expected {expected}: it belongs to another cluster. Check the \
        cluster ID, log.dirs and which disk is mounted there", path.display())]
    OtherCluster {
        /// The `meta.properties`.
        path: PathBuf,
        /// The ID in the file.
        found: String,
        /// The expected ID.
        expected: String,
    },
    /// A directory belongs to another node.
    #[error("{}: node.id is {found}, expected {expected}: it belongs to another node. Check node.id, \
        log.dirs and which disk is mounted there", path.display())]
    OtherNode {
        /// The `meta.properties`.
        path: PathBuf,
        /// The ID in the file.
        found: i32,
        /// The configured ID.
        expected: i32,
    },
    /// Two directories have the same ID, so one is a copy of the other.
    #[error("{} and {} have the same directory.id: one is a copy of the other. Remove the copy from \
        log.dirs", .0.display(), .1.display())]
    SameDirectory(PathBuf, PathBuf),
    /// A required entry of `meta.properties` is missing or invalid.
    #[error("{}: {reason}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        reason: String,
    },
    /// Another process holds the directory's lock.
    #[error("log directory {} is in use by another process, which holds its .lock file", .0.display())]
    Locked(PathBuf),
    /// Reading or writing a file of the directory failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Formatting an empty directory failed.
    #[error(transparent)]
    Format(#[from] Box<FormatError>),
    /// An I/O operation failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The path that was accessed.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
}

impl StorageError {
    /// Whether this is an I/O failure, as opposed to unexpected directory contents.
    fn is_io_failure(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::Log(LogError::Io { .. }))
    }

    /// Whether the error is caused by a full disk.
    pub fn is_no_space(&self) -> bool {
        let full = |source: &io::Error| source.kind() == io::ErrorKind::StorageFull;
        match self {
            Self::Io { source, .. } => full(source),
            Self::Log(error) => error.is_no_space(),
            _ => false,
        }
    }
}

/// One log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    /// The directory's path.
    pub path: PathBuf,
    /// Its `directory.id`.
    pub id: Uuid,
    /// Whether its `meta.properties` is still to be written.
    is_new: bool,
}

/// All log directories of a node, locked as long as this value lives.
#[derive(Debug)]
pub struct Directories {
    /// The cluster's id.
    pub cluster_id: Str,
    /// The directories in the order of `log.dirs`, followed by `metadata.log.dir` if it is separate.
    pub all: Vec<Directory>,
    /// The unreadable entries of `log.dirs`, with their errors. The node runs without them.
    pub failed: Vec<(PathBuf, StorageError)>,
    /// The `directory.id` of the metadata log directory.
    pub metadata_id: Uuid,
    node_id: i32,
    _locks: Vec<File>,
}

impl Directories {
    /// Locks the directories and reads their `meta.properties`. If all are empty and `format_if_empty` is
    /// set, formats them. Otherwise nothing is written: a new directory alongside formatted ones is left for
    /// [`Directories::write_missing_meta_properties`]. An unreadable directory is skipped, unless it is the
    /// metadata log directory.
    ///
    /// # Errors
    /// The directories are unformatted, in use, or belong to another node or cluster. Also fails if a disk is
    /// missing, or if the metadata log directory or every data directory is unreadable.
    pub fn open(config: &Config, disk: &dyn Disk, now: TimestampMs) -> Result<Directories, StorageError> {
        let mut locks = Vec::new();
        let mut paths = Vec::new();
        let mut failed = Vec::new();
        for path in self::paths(config) {
            match lock(disk, &path)
                .and_then(|lock| MetaProperties::read(disk, &path).map(|_| lock).map_err(Into::into))
            {
                Ok(lock) => {
                    locks.push(lock);
                    paths.push(path);
                }
                Err(error) if error.is_io_failure() && path != config.metadata_log_dir => {
                    failed.push((path, error));
                }
                Err(error) => return Err(error),
            }
        }

        if failed.len() == config.log_dirs.len()
            && let Some((_, error)) = failed.pop()
        {
            return Err(error);
        }

        let mut meta_properties = read_all(disk, &paths)?;
        new_directories::check_metadata_location(config, disk, &paths)?;
        if failed.is_empty()
            && meta_properties.iter().all(|(_, meta)| meta.is_none())
            && config.format_if_empty
        {
            new_directories::check_no_records(disk, &paths)?;
            format::run(&auto_format_options(config)?, disk, now).map_err(Box::new)?;
            meta_properties = read_all(disk, &paths)?;
        }

        if meta_properties.iter().any(|(path, meta)| meta.is_none() && *path == config.metadata_log_dir) {
            new_directories::check_no_records(disk, std::slice::from_ref(&config.metadata_log_dir))?;
        }
        new_directories::check_metadata(config, disk, &paths)?;
        let cluster_id = check_identities(config, &meta_properties)?;
        missing_disks::check_metadata_log(config, disk, &paths, &cluster_id)?;

        let all = meta_properties
            .into_iter()
            .map(|(path, meta)| directory(path, meta))
            .collect::<Result<Vec<_>, _>>()?;
        check_unique_ids(&all)?;
        let metadata = all.iter().find(|directory| directory.path == config.metadata_log_dir);
        let metadata_id = metadata.map(|directory| directory.id).unwrap_or_default();
        let directories = Directories {
            cluster_id: cluster_id.into(),
            all,
            failed,
            metadata_id,
            node_id: config.node_id,
            _locks: locks,
        };

        missing_disks::check_data_directories(config, disk, &directories)?;
        Ok(directories)
    }

    /// Writes `meta.properties` for directories that are new or have no ID yet. Call this only after the
    /// metadata has proved readable, so that a rejected directory stays untouched.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write_missing_meta_properties(&mut self, disk: &dyn Disk) -> Result<(), StorageError> {
        for directory in self.all.iter_mut().filter(|directory| directory.is_new) {
            let mut meta = MetaProperties::read(disk, &directory.path)?.unwrap_or_else(|| {
                tracing::warn!(
                    directory = %directory.path.display(),
                    "formatting a log directory as a new disk. If it had data before, its disk is not \
                     mounted (see docs/operations/disks.md#a-disk-was-not-mounted)"
                );
                MetaProperties::default()
            });

            meta.cluster_id = Some(self.cluster_id.to_string());
            meta.node_id = Some(self.node_id);
            meta.directory_id = Some(directory.id.to_string());
            meta.write(disk, &directory.path)?;
            directory.is_new = false;
        }
        Ok(())
    }
}

/// `log.dirs`, plus `metadata.log.dir` if it is separate.
pub(super) fn paths(config: &Config) -> Vec<PathBuf> {
    let mut paths = config.log_dirs.clone();
    if !paths.contains(&config.metadata_log_dir) {
        paths.push(config.metadata_log_dir.clone());
    }
    paths
}

type DirectoryMeta = (PathBuf, Option<MetaProperties>);

pub(super) fn read_all(disk: &dyn Disk, paths: &[PathBuf]) -> Result<Vec<DirectoryMeta>, StorageError> {
    let read = |path: &PathBuf| Ok((path.clone(), MetaProperties::read(disk, path)?));
    paths.iter().map(read).collect()
}

/// The options for automatically formatting empty directories.
fn auto_format_options(config: &Config) -> Result<FormatOptions<'_>, StorageError> {
    let cluster_id = match &config.cluster_id {
        Some(id) => id.clone(),
        None => {
            let random = random_uuid();
            random.map_err(|source| StorageError::Io { path: "/dev/urandom".into(), source })?.to_string()
        }
    };

    let controllers =
        if config.quorum.voters.is_empty() { InitialQuorum::Standalone } else { InitialQuorum::Static };
    Ok(FormatOptions {
        config,
        cluster_id,
        controllers,
        release: None,
        features: Vec::new(),
        users: Vec::new(),
        ignore_formatted: false,
    })
}

/// Checks that the metadata log directory is formatted, and that all formatted directories belong to this
/// node and one cluster. Returns the cluster ID.
fn check_identities(config: &Config, meta_properties: &[DirectoryMeta]) -> Result<String, StorageError> {
    let mut cluster = config.cluster_id.clone();
    let mut formatted = Vec::new();
    for (path, meta) in meta_properties {
        if let Some(meta) = meta {
            cluster = Some(check_identity(config, path, meta, cluster)?);
            formatted.push(path);
        }
    }

    let path = config.metadata_log_dir.clone();
    match cluster.filter(|_| !formatted.is_empty()) {
        None => Err(StorageError::NotFormatted { path, joining: JoiningRole::of(config) }),
        Some(cluster) if formatted.contains(&&path) => Ok(cluster),
        Some(cluster) => {
            let command = missing_disks::format_command(config, &cluster);
            Err(StorageError::MissingMetadataDisk { path, command })
        }
    }
}

pub(super) fn check_identity(
    config: &Config,
    path: &Path,
    meta: &MetaProperties,
    expected: Option<String>,
) -> Result<String, StorageError> {
    let file = path.join(MetaProperties::FILE);
    let missing =
        |key: &str| StorageError::Malformed { path: file.clone(), reason: format!("{key} is missing") };
    let found = meta.cluster_id.clone().ok_or_else(|| missing("cluster.id"))?;
    let node_id = meta.node_id.ok_or_else(|| missing("node.id"))?;

    if let Some(expected) = expected.filter(|expected| *expected != found) {
        return Err(StorageError::OtherCluster { path: file, found, expected });
    }
    if node_id != config.node_id {
        return Err(StorageError::OtherNode { path: file, found: node_id, expected: config.node_id });
    }
    Ok(found)
}

fn directory(path: PathBuf, meta: Option<MetaProperties>) -> Result<Directory, StorageError> {
    let Some(text) = meta.and_then(|meta| meta.directory_id) else {
        let id = random_uuid().map_err(|source| StorageError::Io { path: path.clone(), source })?;
        return Ok(Directory { path, id, is_new: true });
    };

    match text.parse::<Uuid>() {
        Ok(id) if !id.is_zero() => Ok(Directory { path, id, is_new: false }),
        _ => Err(StorageError::Malformed {
            path: path.join(MetaProperties::FILE),
            reason: format!("{text:?} is not a valid directory.id"),
        }),
    }
}

fn check_unique_ids(all: &[Directory]) -> Result<(), StorageError> {
    for (index, one) in all.iter().enumerate() {
        if let Some(other) = all.iter().skip(index + 1).find(|other| other.id == one.id) {
            return Err(StorageError::SameDirectory(one.path.clone(), other.path.clone()));
        }
    }
    Ok(())
}

/// Locks `.lock` the same way as Apache Kafka, so that the two exclude each other.
fn lock(disk: &dyn Disk, dir: &Path) -> Result<File, StorageError> {
    let path = dir.join(".lock");
    let failed = |source: io::Error| StorageError::Io { path: path.clone(), source };
    disk.create_dir_all(dir).map_err(failed)?;
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(failed)?;

    match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => {
            Err(StorageError::Locked(dir.to_path_buf()))
        }
        Err(error) => Err(failed(error.into())),
    }
}
