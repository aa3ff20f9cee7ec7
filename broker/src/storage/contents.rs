//! Inspects the files in a log directory, independently of its `meta.properties`.

use std::io;
use std::path::Path;

use ottla_log::checkpoint::{CleanShutdown, HIGH_WATERMARK, RECOVERY_POINT};
use ottla_log::disk::Disk;
use ottla_quorum::METADATA_DIR;

/// Whether the directory has a metadata log: records, or a snapshot other than the one written by formatting.
pub(super) fn has_metadata(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    const INITIAL_SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";
    let is_snapshot = |name: &String| name.ends_with(".checkpoint") && name != INITIAL_SNAPSHOT;
    let metadata = dir.join(METADATA_DIR);
    Ok(list(disk, &metadata)?.iter().any(is_snapshot) || has_nonempty_segment(disk, &metadata)?)
}

/// Whether the metadata log's directory is missing or empty.
pub(super) fn is_metadata_dir_empty(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    list(disk, &dir.join(METADATA_DIR)).map(|names| names.is_empty())
}

/// Whether any partition in the directory has records.
pub(super) fn has_records(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    let is_partition = |name: &String| {
        name.rsplit_once('-').is_some_and(|(topic, index)| !topic.is_empty() && index.parse::<u32>().is_ok())
    };
    for name in list(disk, dir)?.iter().filter(|name| is_partition(name)) {
        if has_nonempty_segment(disk, &dir.join(name))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a broker has run on the directory: it has records, or files that formatting does not write.
pub(super) fn was_used(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    let is_from_broker =
        |name: &String| [RECOVERY_POINT, HIGH_WATERMARK, CleanShutdown::FILE].contains(&&**name);
    Ok(list(disk, dir)?.iter().any(is_from_broker) || has_records(disk, dir)?)
}

fn has_nonempty_segment(disk: &dyn Disk, partition: &Path) -> io::Result<bool> {
    for name in list(disk, partition)?.iter().filter(|name| name.ends_with(".log")) {
        if disk.len(&partition.join(name))?.is_some_and(|len| len > 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Lists a directory. A missing path or a regular file counts as empty.
fn list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(Vec::new())
        }
        listed => listed,
    }
}
