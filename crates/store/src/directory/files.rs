//! The blocking file operations of the directory backend.
//!
//! A write goes to `.ottla-staging/<name>.<random>` next to its target, so a delete finds the leftovers of a
//! killed writer without scanning the other objects. Several processes share the root without locks:
//! only `rmdir` removes directories, and a writer recreates one that disappears before it holds a file.
//! The root itself is never created or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirEntry, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;

use crate::error::{failure, unavailable};
use crate::extent::ReadRange;
use crate::key::{self, STAGING};
use crate::page::PageBuilder;
use crate::{ListedObject, ObjectMetadata, ObjectPage, StoreError, StoreErrorKind};

const STAGING_ATTEMPTS: usize = 100;

#[derive(Debug, Clone)]
pub(super) struct Root(pub(super) Arc<Path>);

/// The effect of a write on an object with the same key.
#[derive(Debug, Clone, Copy)]
pub(super) enum OverwriteMode {
    Replace,
    Keep,
}

impl Root {
    pub(super) fn check(&self) -> Result<(), StoreError> {
        match if_present(fs::metadata(&self.0)).map_err(io_failure)? {
            Some(metadata) if metadata.is_dir() => Ok(()),
            _ => Err(failure(StoreErrorKind::BucketNotFound, "the root directory is missing or not mounted")),
        }
    }

    pub(super) fn write(
        &self,
        key: &str,
        mode: OverwriteMode,
        fill: impl FnOnce(&mut File) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let (parent, name) = split(key)?;
        self.check()?;

        let staging = parent.join(STAGING);
        let (staged, mut file) = self.create_staging_file(&staging, name).map_err(io_failure)?;
        let written = fill(&mut file).and_then(|()| file.sync_all().map_err(io_failure));
        drop_from_page_cache(&file, 0, None);
        // NFS keeps a placeholder for a file that is removed while it is open.
        drop(file);

        let move_result = written.and_then(|()| move_into_place(&staged, &self.0.join(key), mode));
        // If this fails, deleting the key removes the file.
        let _ = fs::remove_file(&staged);
        self.prune(&staging);
        move_result?;

        // Another writer may have created an ancestor and not synced it yet.
        parent.ancestors().try_for_each(|directory| self.sync(directory)).map_err(io_failure)
    }

    pub(super) fn read(&self, key: &str, range: &ReadRange) -> Result<Bytes, StoreError> {
        key::parse(key)?;
        let missing = || failure(StoreErrorKind::NotFound, "no such file");
        let mut file = if_present(File::open(self.0.join(key))).map_err(io_failure)?.ok_or_else(missing)?;
        let metadata = file.metadata().map_err(io_failure)?;
        if metadata.is_dir() {
            return Err(missing());
        }

        let (start, length) = range.resolve_bounds(metadata.len())?;
        let mut data = Vec::with_capacity(length);
        file.seek(SeekFrom::Start(start)).map_err(io_failure)?;
        if (&file).take(length as u64).read_to_end(&mut data).map_err(io_failure)? < length {
            return Err(failure(StoreErrorKind::Corrupt, "the file was truncated during the read"));
        }

        drop_from_page_cache(&file, start, NonZeroU64::new(length as u64));
        Ok(data.into())
    }

    pub(super) fn stat(&self, key: &str) -> Result<Option<ObjectMetadata>, StoreError> {
        key::parse(key)?;
        self.metadata(key).map_err(io_failure)
    }

    pub(super) fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        let mut by_parent: BTreeMap<&Path, Vec<&str>> = BTreeMap::new();
        for key in keys {
            let (parent, name) = split(key)?;
            by_parent.entry(parent).or_default().push(name);
        }

        by_parent
            .into_iter()
            .try_for_each(|(parent, names)| self.delete_in(parent, &names))
            .map_err(io_failure)
    }

    pub(super) fn list(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        key::check_prefix(directory)?;
        Ok(self.scan(directory, PageBuilder::new(None, usize::MAX)).map_err(io_failure)?.into_keys())
    }

    pub(super) fn list_page(&self, directory: &str, page: PageBuilder<'_>) -> Result<ObjectPage, StoreError> {
        key::check_prefix(directory)?;
        let names = self.scan(directory, page).map_err(io_failure)?;

        let mut objects = Vec::new();
        for ListedObject { key, .. } in names.objects {
            if let Some(metadata) = self.metadata(&key).map_err(io_failure)? {
                objects.push(ListedObject { key, modified_ms: metadata.modified_ms });
            }
        }
        Ok(ObjectPage { objects, next: names.next })
    }

    /// A file system has no ordered listing, so this reads all names in each directory that the page spans.
    fn scan(&self, directory: &str, mut page: PageBuilder<'_>) -> io::Result<ObjectPage> {
        let mut pending = BTreeSet::from([directory.to_owned()]);
        while let Some(directory) = pending.pop_first() {
            if page.needs(&directory) {
                pending
                    .extend(if_present(self.add_files_to_page(&directory, &mut page))?.unwrap_or_default());
            }
        }
        Ok(page.finish())
    }

    /// Adds the directory's files to the page, and returns its subdirectories.
    fn add_files_to_page(&self, directory: &str, page: &mut PageBuilder<'_>) -> io::Result<Vec<String>> {
        let mut subdirectories = Vec::new();
        for entry in fs::read_dir(self.0.join(directory))? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(name) = name.to_str().filter(|name| *name != STAGING) else { continue };
            match if_present(entry.file_type())? {
                Some(kind) if kind.is_dir() => subdirectories.push(format!("{directory}{name}/")),
                Some(_) => page.offer(format!("{directory}{name}"), None),
                None => {}
            }
        }

        Ok(subdirectories)
    }

    fn metadata(&self, key: &str) -> io::Result<Option<ObjectMetadata>> {
        let file = if_present(fs::metadata(self.0.join(key)))?.filter(|metadata| !metadata.is_dir());
        Ok(file.map(|file| ObjectMetadata { size: file.len(), modified_ms: modified_ms(&file) }))
    }

    fn delete_in(&self, parent: &Path, names: &[&str]) -> io::Result<()> {
        // Delete staging files first, so that a write in progress cannot recreate the object afterward.
        let staging = parent.join(STAGING);
        for entry in entries(&self.0.join(&staging))? {
            if entry.path().file_stem().is_some_and(|stem| names.iter().any(|name| stem == *name)) {
                if_present(fs::remove_file(entry.path()))?;
                self.sync(&staging)?;
            }
        }

        for name in names {
            if_present(fs::remove_file(self.0.join(parent).join(name)))?;
        }
        self.sync(parent)?;

        self.prune(&staging);
        Ok(())
    }

    fn create_staging_file(&self, staging: &Path, name: &str) -> io::Result<(PathBuf, File)> {
        for _ in 0..STAGING_ATTEMPTS {
            let path = self.0.join(staging).join(format!("{name}.{:016x}", fastrand::u64(..)));
            match self.create_directories(staging).and_then(|()| File::create_new(&path)) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle) => {}
                outcome => return outcome.map(|file| (path, file)),
            }
        }
        Err(io::Error::other("its directory was removed repeatedly"))
    }

    /// Unlike `create_dir_all`, this never creates the root.
    fn create_directories(&self, directory: &Path) -> io::Result<()> {
        let mut path = self.0.to_path_buf();
        directory.iter().try_for_each(|name| {
            path.push(name);
            match fs::create_dir(&path) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
                outcome => outcome,
            }
        })
    }

    /// A directory is missing only if all of its objects were deleted.
    fn sync(&self, directory: &Path) -> io::Result<()> {
        if_present(File::open(self.0.join(directory)))?.map_or(Ok(()), |file| file.sync_all())
    }

    /// Removes `directory` and its ancestors below the root while they are empty.
    fn prune(&self, directory: &Path) {
        for directory in directory.ancestors().filter(|ancestor| !ancestor.as_os_str().is_empty()) {
            if if_present(fs::remove_dir(self.0.join(directory))).is_err() {
                break;
            }
        }
    }
}

pub(super) fn io_failure(error: io::Error) -> StoreError {
    match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            failure(StoreErrorKind::AccessDenied, error.to_string())
        }
        _ => unavailable(error.to_string()),
    }
}

/// Objects are cold, so they should not displace the local logs. Without a length, the range is open-ended.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has this call"))]
fn drop_from_page_cache(file: &File, start: u64, length: Option<NonZeroU64>) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, start, length, rustix::fs::Advice::DontNeed);
}

fn move_into_place(staged: &Path, target: &Path, mode: OverwriteMode) -> Result<(), StoreError> {
    match mode {
        OverwriteMode::Replace => fs::rename(staged, target).map_err(io_failure),
        // NFS has no rename that keeps an existing target.
        OverwriteMode::Keep => fs::hard_link(staged, target).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => failure(StoreErrorKind::AlreadyExists, "the file already exists"),
            _ => io_failure(error),
        }),
    }
}

fn split(key: &str) -> Result<(&Path, &str), StoreError> {
    key::parse(key)?;
    let (parent, name) = key.rsplit_once('/').unwrap_or(("", key));
    Ok((Path::new(parent), name))
}

fn modified_ms(file: &fs::Metadata) -> Option<i64> {
    let since_epoch = file.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
    i64::try_from(since_epoch.as_millis()).ok()
}

fn entries(directory: &Path) -> io::Result<Vec<DirEntry>> {
    Ok(if_present(fs::read_dir(directory).and_then(Iterator::collect))?.unwrap_or_default())
}

fn if_present<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        outcome => outcome.map(Some),
    }
}
