//! Names, creates, opens and removes a partition's subdirectory in a log directory.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_log::checkpoint::PartitionMetadata;
use ottla_log::disk::Disk;
use ottla_log::{Log, LogConfig, LogError, LogOpenOptions, Offset, TimestampMs};
use ottla_wire::Uuid;
use tracing::{info, warn};

use super::LogDirectory;
use crate::partition::TopicPartition;

/// Suffix of directories whose topic was deleted.
pub(super) const DELETED: &str = "-delete";
/// Suffix of directories that no topic of the image accounts for.
pub(super) const STRAY: &str = "-stray";
/// Suffix of future replicas, which replace the original once copied (see `alter_log_dirs`).
pub(in crate::partition) const FUTURE: &str = "-future";

/// Opens or creates a partition's log, and writes `partition.metadata` if it is missing.
pub(in crate::partition) fn open(
    directory: &LogDirectory,
    name: &TopicPartition,
    topic_id: Uuid,
    config: LogConfig,
    options: LogOpenOptions,
    now: TimestampMs,
) -> Result<Log, LogError> {
    open_at(directory, directory.path().join(name.to_string()), topic_id, config, options, now)
}

/// Like [`open`], for a new partition. A failure removes the new subdirectory: the partition may later be
/// created in another log directory, and it would be unclear which of the two is valid.
pub(in crate::partition) fn create(
    directory: &LogDirectory,
    name: &TopicPartition,
    topic_id: Uuid,
    config: LogConfig,
    restored_range: Option<(Offset, Offset)>,
    now: TimestampMs,
) -> Result<Log, LogError> {
    let disk = directory.disk();
    let path = directory.path().join(name.to_string());
    let mut existed = !matches!(disk.len(&path), Ok(None));
    if existed && self::topic_id(&**disk, &path)? != Some(topic_id) {
        rename_stray(directory, &path)?;
        existed = false;
    }

    let created = open(
        directory,
        name,
        topic_id,
        config,
        LogOpenOptions { restored_range, ..LogOpenOptions::default() },
        now,
    );
    if created.is_err()
        && !existed
        && let Err(error) = disk.remove_dir_all(&path)
    {
        warn!(
            path = %path.display(), %error,
            "failed to remove the directory of a partition whose creation failed; check the disk and its \
             permissions"
        );
    }

    created
}

/// Renames a directory that an older topic of the same name left behind, for example on a full disk.
fn rename_stray(directory: &LogDirectory, path: &Path) -> Result<(), LogError> {
    let disk = directory.disk();
    let stray = with_suffix(path, &format!(".{}{STRAY}", unique_suffix()));
    let renamed = disk.rename(path, &stray).and_then(|()| disk.sync_dir(directory.path()));
    renamed.map_err(|source| match source.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => LogError::NoSpace { path: path.to_owned() },
        _ => LogError::Io { action: "rename", path: path.to_owned(), source },
    })?;

    warn!(
        kept_as = %stray.display(),
        "renamed a stray partition directory that has the name of a new partition; its data is kept: delete \
         the directory if you do not need it"
    );
    Ok(())
}

/// Like [`open`], at an explicit path.
pub(in crate::partition) fn open_at(
    directory: &LogDirectory,
    path: PathBuf,
    topic_id: Uuid,
    config: LogConfig,
    options: LogOpenOptions,
    now: TimestampMs,
) -> Result<Log, LogError> {
    let disk = directory.disk();
    let log = Log::open(path.clone(), config, Arc::clone(disk), options, now)?;
    if self::topic_id(&**disk, &path)?.is_none() {
        PartitionMetadata { topic_id: topic_id.to_string() }.write(&**disk, &path)?;
    }
    Ok(log)
}

/// The topic ID in a partition directory's `partition.metadata`, if there is a valid one.
pub(super) fn topic_id(disk: &dyn Disk, path: &Path) -> Result<Option<Uuid>, LogError> {
    match PartitionMetadata::read(disk, path) {
        Err(LogError::Corrupt { reason, .. }) => {
            warn!(path = %path.display(), reason, "partition.metadata is corrupt; treating the file as \
                missing. Check the disk's health");
            Ok(None)
        }
        other => Ok(other?.and_then(|metadata| metadata.topic_id.parse().ok())),
    }
}

/// Parses a partition directory's name. Returns `None` for any other name.
pub(super) fn partition_name(name: &str) -> Option<TopicPartition> {
    if [DELETED, STRAY, FUTURE].iter().any(|suffix| name.ends_with(suffix)) {
        return None;
    }
    split(name)
}

/// Parses the name of a future replica's directory.
pub(super) fn parse_future_dir_name(name: &str) -> Option<TopicPartition> {
    split(name.strip_suffix(FUTURE)?.rsplit_once('.')?.0)
}

fn split(name: &str) -> Option<TopicPartition> {
    let (topic, partition) = name.rsplit_once('-')?;
    if topic.is_empty() || topic == "__cluster_metadata" {
        return None;
    }
    Some(TopicPartition::new(topic, partition.parse().ok()?))
}

pub(in crate::partition) fn remove(disk: &dyn Disk, path: &Path) {
    match disk.remove_dir_all(path) {
        Ok(()) => info!(path = %path.display(), "removed a deleted partition"),
        Err(error) => {
            warn!(path = %path.display(), %error, "failed to remove the directory of a deleted partition; \
                 it still uses disk space. Check the disk and its permissions");
        }
    }
}

/// The path to which a partition directory is renamed before its removal.
pub(in crate::partition) fn deleted_path(path: &Path, unique: &str) -> PathBuf {
    with_suffix(path, &format!(".{unique}{DELETED}"))
}

/// A file name has at most 255 bytes; topic names are ASCII.
fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let prefix = name.get(..name.len().min(255_usize.saturating_sub(suffix.len()))).unwrap_or(&name);
    path.with_file_name(format!("{prefix}{suffix}"))
}

#[cfg(test)]
thread_local! {
    static NEXT_SUFFIX: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// Switches [`unique_suffix`] on this thread between random values and a fixed sequence, which makes
/// simulations reproducible.
#[cfg(test)]
pub(crate) fn set_deterministic_names(enabled: bool) {
    NEXT_SUFFIX.set(enabled.then_some(0));
}

/// Distinguishes renamed directories: 32 hexadecimal digits, as in Kafka.
pub(in crate::partition) fn unique_suffix() -> String {
    #[cfg(test)]
    if let Some(next) = NEXT_SUFFIX.get() {
        NEXT_SUFFIX.set(Some(next + 1));
        // Scrambled, so that the names sort like random ones.
        return format!(
            "{:032x}",
            (u128::from(next) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
        );
    }

    let random = || {
        let state = std::hash::RandomState::new();
        std::hash::BuildHasher::hash_one(&state, 0_u8)
    };
    format!("{:016x}{:016x}", random(), random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_partition_directory_names() {
        assert_eq!(partition_name("orders-eu-12"), Some(TopicPartition::new("orders-eu", 12)));

        let others = [
            "__cluster_metadata-0",
            "orders-12.abc-delete",
            "orders-1.abc-stray",
            "orders-x",
            "-1",
            "lost+found",
        ];
        for other in others {
            assert_eq!(partition_name(other), None, "{other}");
        }
    }

    #[test]
    fn parses_kafka_future_directory_names() {
        let unique = unique_suffix();
        assert_eq!(
            parse_future_dir_name(&format!("a.b-c-3.{unique}-future")),
            Some(TopicPartition::new("a.b-c", 3))
        );
        for other in ["a-3", "a-3.-delete", "a-x.1-future", "a-3-future"] {
            assert_eq!(parse_future_dir_name(other), None, "{other}");
        }
    }
}
