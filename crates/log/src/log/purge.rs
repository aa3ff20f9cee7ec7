//! Removes deleted files after their delay, without the log's lock.
//!
//! The log is given only the wall clock when it deletes a file. The delay therefore starts at the next purge,
//! which is given the monotonic clock.

use super::Log;
use crate::disk::Disk;
use crate::error::LogError;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The files that are scheduled for removal.
#[derive(Debug, Default)]
pub(super) struct PendingDeletions(Vec<PendingDeletion>);

#[derive(Debug)]
struct PendingDeletion {
    path: PathBuf,
    delay_ms: i64,
    /// The monotonic time of the first purge after the deletion.
    since_ms: Option<i64>,
}

impl PendingDeletions {
    pub(super) fn add(&mut self, paths: impl IntoIterator<Item = PathBuf>, delay_ms: i64) {
        self.0.extend(paths.into_iter().map(|path| PendingDeletion { path, delay_ms, since_ms: None }));
    }

    /// Updates the paths after the directory was renamed.
    pub(super) fn set_dir(&mut self, dir: &Path) {
        for deletion in &mut self.0 {
            deletion.path = dir.join(deletion.path.file_name().unwrap_or_default());
        }
    }

    fn take_due(&mut self, monotonic_ms: i64) -> Vec<PathBuf> {
        let is_due = |deletion: &mut PendingDeletion| {
            deletion.since_ms.get_or_insert(monotonic_ms).saturating_add(deletion.delay_ms) <= monotonic_ms
        };
        self.0.extract_if(.., is_due).map(|deletion| deletion.path).collect()
    }
}

/// Deleted files that are due for removal. [`PendingPurge::run`] needs no lock on the log.
#[derive(Debug)]
#[must_use = "the files stay until it is run"]
pub struct PendingPurge {
    disk: Arc<dyn Disk>,
    files: Vec<PathBuf>,
}

impl PendingPurge {
    /// Removes the files.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn run(self) -> Result<(), LogError> {
        let remove =
            |path: &PathBuf| self.disk.remove_file(path).map_err(|e| LogError::io("remove", path, e));
        self.files.iter().try_for_each(remove)
    }
}

impl Log {
    /// Removes the deleted files that a purge first saw `file.delete.delay.ms` ago. `i64::MAX` removes all.
    ///
    /// # Errors
    /// When a file cannot be removed. The remaining files are removed when the log is next opened.
    pub fn purge(&mut self, monotonic_ms: i64) -> Result<(), LogError> {
        self.prepare_purge(monotonic_ms).run()
    }

    /// Like [`Log::purge`], but [`PendingPurge::run`] removes the files without the log's lock, because
    /// removing a large file can be slow.
    pub fn prepare_purge(&mut self, monotonic_ms: i64) -> PendingPurge {
        PendingPurge { disk: Arc::clone(&self.disk), files: self.pending_deletions.take_due(monotonic_ms) }
    }

    /// Removes the pending files with this extension at once.
    pub(super) fn purge_files_with_extension(&mut self, extension: &str) -> Result<(), LogError> {
        let has_extension =
            |deletion: &mut PendingDeletion| deletion.path.extension().is_some_and(|it| it == extension);
        let deletions = self.pending_deletions.0.extract_if(.., has_extension);
        let files = deletions.map(|deletion| deletion.path).collect();
        PendingPurge { disk: Arc::clone(&self.disk), files }.run()
    }

    /// Whether any deleted files are pending for [`Log::prepare_purge`].
    #[must_use]
    pub fn has_files_to_purge(&self) -> bool {
        !self.pending_deletions.0.is_empty()
    }
}
