//! The `format` command. It writes the same files to empty log directories as `kafka-storage format`:
//! `meta.properties`, `bootstrap.checkpoint` with the initial feature levels, and, for a controller of a new
//! dynamic quorum, the first metadata snapshot with the voters.

use std::path::PathBuf;

use ottla_common::random_uuid;
use ottla_log::checkpoint::MetaProperties;
use ottla_log::disk::Disk;
use ottla_log::{LogError, TimestampMs};
use ottla_quorum::bootstrap::{self, Bootstrap};
use ottla_quorum::dependencies;
use ottla_quorum::features::{self, FeatureError, KRaftVersion};
use ottla_quorum::metadata_version::MetadataVersion;
use ottla_quorum::snapshot::SnapshotError;
use ottla_quorum::voters::{Voter, VoterEndpoint, VoterSet};
use ottla_wire::{Str, Uuid};
use thiserror::Error;

use super::directories::{self, StorageError};
use super::initial_users::InitialScramUser;
use super::{contents, missing_disks, new_directories};
use crate::config::Config;
use crate::storage::FormatArgs;

/// An error that prevented or interrupted formatting.
#[derive(Debug, Error)]
pub enum FormatError {
    /// A directory is formatted already.
    #[error("log directory {} is already formatted: use --ignore-formatted to skip it and format the others", .0.display())]
    AlreadyFormatted(PathBuf),
    /// The cluster ID is invalid.
    #[error(
        "{0:?} is not a valid cluster ID. For an existing cluster, copy cluster.id from any node's meta.properties. For a new cluster, run `ottla-broker random-uuid`"
    )]
    ClusterId(String),
    /// The initial voters are not specified.
    #[error(
        "controller.quorum.voters is not set, so a quorum option is required. To join an existing cluster, use --no-initial-controllers. Only for a new cluster, use --standalone on its first node, or the same --initial-controllers on all initial controllers"
    )]
    NoControllers,
    /// A quorum option was passed although `controller.quorum.voters` is set.
    #[error(
        "controller.quorum.voters defines a static quorum: omit --standalone, --initial-controllers and --no-initial-controllers"
    )]
    StaticVoters,
    /// A directory has records whose topics a new quorum would not know.
    #[error(
        "log directory {} contains records: --standalone or --initial-controllers would create a new cluster without their topics. To join an existing cluster, use --no-initial-controllers. For a new cluster, start with empty directories",
        .0.display()
    )]
    HasRecords(PathBuf),
    /// `--initial-controllers` is malformed or inconsistent with this node's configuration.
    #[error("--initial-controllers: {0}")]
    InitialControllers(String),
    /// There is no such release.
    #[error("unknown release {0}: supported versions are {first} to {last}", first = MetadataVersion::MINIMUM, last = MetadataVersion::LATEST)]
    Release(String),
    /// This broker does not support a feature or level.
    #[error(transparent)]
    Feature(#[from] FeatureError),
    /// The release does not support SCRAM users.
    #[error("{0}")]
    Users(String),
    /// Two feature settings conflict.
    #[error("{0}")]
    Features(String),
    /// A directory belongs to another node or cluster, or cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A checkpoint cannot be written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A file of the directory cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// An I/O operation failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// The source of the quorum's initial voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InitialQuorum {
    /// A static quorum, from `controller.quorum.voters`.
    Static,
    /// This node alone.
    Standalone,
    /// No voters are written, because the node joins an existing quorum.
    Existing,
    /// `id@host:port:directory-id,…`
    Listed(String),
}

/// The parameters of formatting.
#[derive(Debug)]
pub struct FormatOptions<'a> {
    /// The node's configuration.
    pub config: &'a Config,
    /// The cluster ID.
    pub cluster_id: String,
    /// The initial voters.
    pub controllers: InitialQuorum,
    /// The release that determines the default feature levels. Defaults to the latest.
    pub release: Option<String>,
    /// Overrides for individual features.
    pub features: Vec<(String, i16)>,
    /// The initial SCRAM users.
    pub users: Vec<InitialScramUser>,
    /// Whether to skip directories that are already formatted.
    pub ignore_formatted: bool,
}

/// Runs the command with options from the command line. Returns the lines to print.
///
/// # Errors
/// See [`FormatError`].
pub fn command(
    args: &FormatArgs,
    config: &Config,
    disk: &dyn Disk,
    now: TimestampMs,
) -> Result<Vec<String>, FormatError> {
    let options = FormatOptions {
        config,
        cluster_id: args.cluster_id.clone(),
        controllers: controllers(args, config)?,
        release: args.release_version.clone(),
        features: args.features.clone(),
        users: args.add_scram.clone(),
        ignore_formatted: args.ignore_formatted,
    };
    run(&options, disk, now)
}

fn controllers(args: &FormatArgs, config: &Config) -> Result<InitialQuorum, FormatError> {
    let has_quorum_option =
        args.standalone || args.no_initial_controllers || args.initial_controllers.is_some();
    match &args.initial_controllers {
        _ if has_quorum_option && !config.quorum.voters.is_empty() => Err(FormatError::StaticVoters),
        Some(list) => Ok(InitialQuorum::Listed(list.clone())),
        None if args.standalone => Ok(InitialQuorum::Standalone),
        None if args.no_initial_controllers => Ok(InitialQuorum::Existing),
        None if config.quorum.voters.is_empty() && config.roles.controller => Err(FormatError::NoControllers),
        None => Ok(InitialQuorum::Static),
    }
}

/// Formats the directories that are empty. Everything is checked before anything is written. A controller
/// that rejoins its quorum also gets an empty metadata log in place of a lost one.
///
/// # Errors
/// See [`FormatError`].
pub fn run(
    options: &FormatOptions<'_>,
    disk: &dyn Disk,
    now: TimestampMs,
) -> Result<Vec<String>, FormatError> {
    check_cluster_id(&options.cluster_id)?;
    let bootstrap = bootstrap(options)?;

    let paths = directories::paths(options.config);
    let mut empty = Vec::new();
    for (path, meta) in directories::read_all(disk, &paths)? {
        match meta {
            None => empty.push(path),
            Some(meta) => {
                directories::check_identity(options.config, &path, &meta, Some(options.cluster_id.clone()))?;
                if !options.ignore_formatted {
                    return Err(FormatError::AlreadyFormatted(path));
                }
            }
        }
    }

    let mut lines = format_all(options, disk, now, empty, &bootstrap)?;
    if matches!(options.controllers, InitialQuorum::Existing | InitialQuorum::Static) {
        lines.extend(missing_disks::accept_lost_metadata_log(options.config, disk, &paths)?);
    }
    Ok(lines)
}

fn format_all(
    options: &FormatOptions<'_>,
    disk: &dyn Disk,
    now: TimestampMs,
    mut empty: Vec<PathBuf>,
    bootstrap: &Bootstrap,
) -> Result<Vec<String>, FormatError> {
    if empty.is_empty() {
        return Ok(vec!["all log directories are already formatted".into()]);
    }

    let paths = directories::paths(options.config);
    new_directories::check_metadata_location(options.config, disk, &paths)?;
    let metadata_id = random_uuid()?;
    let voters = voters(options, metadata_id)?;
    let creates_quorum = voters.set.is_some() && empty.contains(&options.config.metadata_log_dir);
    if creates_quorum && options.config.roles.controller {
        for path in &paths {
            if contents::has_records(disk, path)? {
                return Err(FormatError::HasRecords(path.clone()));
            }
        }
    }

    // Format the metadata log directory last, because it determines whether the node counts as formatted.
    empty.sort_by_key(|path| *path == options.config.metadata_log_dir);
    empty.into_iter().map(|path| format_one(options, disk, now, path, bootstrap, &voters)).collect()
}

/// The initial voters and this node's directory ID.
struct InitialVoters {
    set: Option<VoterSet>,
    directory_id: Uuid,
}

/// Writes `meta.properties` last, so that a partially formatted directory is formatted again.
fn format_one(
    options: &FormatOptions<'_>,
    disk: &dyn Disk,
    now: TimestampMs,
    path: PathBuf,
    bootstrap: &Bootstrap,
    voters: &InitialVoters,
) -> Result<String, FormatError> {
    let is_metadata = path == options.config.metadata_log_dir;
    disk.create_dir_all(&path)?;
    bootstrap::write(disk, &path, bootstrap, now.0)?;
    if let Some(set) = voters.set.as_ref().filter(|_| is_metadata) {
        bootstrap::write_initial_voters(disk, &path, set, now.0)?;
    }

    let directory_id = if is_metadata { voters.directory_id } else { random_uuid()? };
    let meta = MetaProperties {
        cluster_id: Some(options.cluster_id.clone()),
        node_id: Some(options.config.node_id),
        directory_id: Some(directory_id.to_string()),
        ..MetaProperties::default()
    };
    meta.write(disk, &path)?;

    let level = bootstrap.metadata_version().map(|version| version.to_string()).unwrap_or_default();
    Ok(format!("formatted {} with metadata.version {level}", path.display()))
}

/// Kafka accepts any string, but the ID must be usable in a properties file, a header and a label.
fn check_cluster_id(id: &str) -> Result<(), FormatError> {
    let is_allowed = |c: char| c.is_ascii_graphic() && !matches!(c, '"' | '\\');
    if id.is_empty() || id.len() > 128 || !id.chars().all(is_allowed) {
        return Err(FormatError::ClusterId(id.to_owned()));
    }
    Ok(())
}

/// The default features, as in Kafka. Each level is paired with the first `metadata.version` in which it is
/// the default (4.0-IV0 and -IV2, 4.1-IV0, 4.2-IV0 and -IV1, 4.4-IV0).
const DEFAULT_FEATURES: [(&str, &[(i16, i16)]); 5] = [
    (features::ELIGIBLE_LEADER_REPLICAS, &[(1, 26)]),
    (features::GROUP_VERSION, &[(1, 22)]),
    (features::SHARE_VERSION, &[(1, 28), (2, 31)]),
    (features::STREAMS_VERSION, &[(1, 29)]),
    (features::TRANSACTION_VERSION, &[(2, 24)]),
];

/// Builds the bootstrap records. Only features that this broker supports are finalized.
fn bootstrap(options: &FormatOptions<'_>) -> Result<Bootstrap, FormatError> {
    let release = match &options.release {
        Some(name) => MetadataVersion::from_name(name).ok_or_else(|| FormatError::Release(name.clone()))?,
        None => MetadataVersion::LATEST,
    };

    let mut level = release;
    let mut others = Vec::new();
    for (name, requested) in &options.features {
        features::check(name, *requested)?;
        match name.as_str() {
            MetadataVersion::FEATURE if options.release.is_some() => {
                return Err(FormatError::Features(
                    "--release-version and --feature metadata.version are mutually exclusive".into(),
                ));
            }
            MetadataVersion::FEATURE => level = MetadataVersion::from_level(*requested).unwrap_or(level),
            KRaftVersion::FEATURE => check_kraft_version(options, *requested)?,
            _ if *requested > 0 => others.push(bootstrap::feature_level(name, *requested)),
            _ => {}
        }
    }

    for (feature, levels) in DEFAULT_FEATURES {
        if let Some((default, _)) = levels.iter().rfind(|(_, from)| level.level() >= *from)
            && options.features.iter().all(|(chosen, _)| chosen != feature)
        {
            others.push(bootstrap::feature_level(feature, *default));
        }
    }

    let mut bootstrap = Bootstrap::at(level);
    bootstrap.records.extend(others);
    for user in &options.users {
        bootstrap.records.push(user.record(level).map_err(FormatError::Users)?);
    }

    dependencies::check(|name| bootstrap.level(name))
        .map_err(|unmet| FormatError::Features(unmet.to_string()))?;
    Ok(bootstrap)
}

/// `kraft.version` depends on whether the quorum is static or dynamic, and is not in the bootstrap records.
fn check_kraft_version(options: &FormatOptions<'_>, level: i16) -> Result<(), FormatError> {
    let is_static = options.controllers == InitialQuorum::Static;
    if is_static == (level == 0) {
        return Ok(());
    }

    Err(FormatError::Features(if is_static {
        "kraft.version=1 cannot be used when controller.quorum.voters is set: omit the feature".into()
    } else {
        "kraft.version=0 requires controller.quorum.voters, which is not set: omit the feature".into()
    }))
}

fn voters(options: &FormatOptions<'_>, directory_id: Uuid) -> Result<InitialVoters, FormatError> {
    match &options.controllers {
        InitialQuorum::Static | InitialQuorum::Existing => Ok(InitialVoters { set: None, directory_id }),
        InitialQuorum::Standalone => {
            let listeners = options.config.advertised_controller_listeners.iter();
            let endpoints = listeners.map(|listener| VoterEndpoint {
                name: listener.name.as_str().into(),
                host: listener.host.as_str().into(),
                port: listener.port,
            });
            let voter = Voter::standalone(options.config.node_id, directory_id, endpoints.collect());
            Ok(InitialVoters { set: Some(VoterSet::single(voter)), directory_id })
        }
        InitialQuorum::Listed(list) => {
            initial_voters(options.config, list, directory_id).map_err(FormatError::InitialControllers)
        }
    }
}

/// Parses `id@host:port:directory-id,…`. A controller uses the directory ID from its entry. A broker-only
/// node may be given the list too, to find the quorum, and uses `fallback_id`.
fn initial_voters(config: &Config, list: &str, fallback_id: Uuid) -> Result<InitialVoters, String> {
    let listener = config.controller_listener_names.first().map(ToString::to_string).unwrap_or_default();
    let mut set = VoterSet::default();
    for entry in list.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let voter = initial_voter(entry, &listener)
            .ok_or_else(|| format!("{entry:?} is not of the form ID@HOST:PORT:DIRECTORY"))?;
        if set.get(voter.id).is_some() || set.iter().any(|other| other.directory_id == voter.directory_id) {
            return Err(format!("{entry:?} has the same node ID or directory ID as another entry"));
        }
        set = set.with(voter);
    }
    if set.iter().next().is_none() {
        return Err("the list is empty: name each controller as ID@HOST:PORT:DIRECTORY".to_owned());
    }

    let listed_directory_id = set.get(config.node_id).map(|voter| voter.directory_id);
    match listed_directory_id {
        Some(directory_id) if config.roles.controller => Ok(InitialVoters { set: Some(set), directory_id }),
        Some(_) => Err(format!(
            "node {} is listed, but its process.roles does not include controller",
            config.node_id
        )),
        None if config.roles.controller => Err(format!(
            "this controller (node {}) is missing from the list of initial controllers",
            config.node_id
        )),
        None => Ok(InitialVoters { set: Some(set), directory_id: fallback_id }),
    }
}

fn initial_voter(entry: &str, listener: &str) -> Option<Voter> {
    let (id, rest) = entry.split_once('@')?;
    let (address, directory_id) = rest.rsplit_once(':')?;
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);

    let endpoint =
        VoterEndpoint { name: Str::from(listener), host: Str::from(host), port: port.parse().ok()? };
    let id = id.parse().ok().filter(|id| *id >= 0)?;
    let directory_id = directory_id.parse().ok().filter(|id: &Uuid| !id.is_zero())?;
    (!host.is_empty()).then(|| Voter::standalone(id, directory_id, vec![endpoint]))
}
