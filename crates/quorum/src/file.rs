//! Atomic replacement of small files.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use ottla_log::disk::{Disk, OpenMode};

/// Writes a temporary file, syncs it, renames it, and syncs the directory. After a crash, the file has either
/// its old or its new content.
pub(crate) fn write_atomically(disk: &dyn Disk, path: &Path, suffix: &str, bytes: &[u8]) -> io::Result<()> {
    let temp_path = with_suffix(path, suffix);
    let file = disk.open(&temp_path, OpenMode::Truncate)?;
    if let Err(error) = file.write_at(&[IoSlice::new(bytes)], 0) {
        // On a full disk, the partial file would use up space that is being freed.
        drop(file);
        disk.remove_file(&temp_path)?;
        return Err(error);
    }

    file.sync()?;
    drop(file);
    disk.rename(&temp_path, path)?;
    sync_parent(disk, path)
}

/// Reads the whole file. Returns `None` if it does not exist.
pub(crate) fn read_if_exists(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    match disk.read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Makes creations, renames and removals in the file's directory durable.
pub(crate) fn sync_parent(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| disk.sync_dir(parent))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
