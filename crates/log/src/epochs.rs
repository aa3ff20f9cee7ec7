//! The leader epoch cache (KIP-101): the start offset of each epoch, stored in `leader-epoch-checkpoint`.
//!
//! Epochs and start offsets are both strictly increasing. The file always contains every epoch that starts
//! below the active segment. Recovery restores later epochs from the resume point (a recovery checkpoint
//! within the active segment) and that segment's batches.

use crate::checkpoint;
use crate::disk::Disk;
use crate::error::LogError;
use crate::types::{LeaderEpoch, Offset};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// An epoch and the offset of its first batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// Its first offset.
    pub start: Offset,
}

/// The leader epochs of one log (Kafka's `LeaderEpochFileCache`).
#[derive(Debug)]
pub(crate) struct LeaderEpochCache {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    /// Shared with views, and copied on write.
    entries: Arc<Vec<EpochStart>>,
    saved_entries: Vec<EpochStart>,
    staged: bool,
}

impl LeaderEpochCache {
    /// Loads the checkpoint in `dir`. A missing file yields an empty cache.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self, LogError> {
        let path = dir.join(checkpoint::LEADER_EPOCH);
        let read = match checkpoint::read_entries(&*disk, &path, parse) {
            Err(LogError::Corrupt { reason, .. }) => {
                // The file can be rebuilt from the epochs in the batch headers, so it must not block broker
                // startup.
                tracing::warn!(
                    path = %path.display(), %reason,
                    "ignoring a damaged leader epoch checkpoint; opening the log without it"
                );
                None
            }
            other => other?,
        };

        let saved_entries = read.unwrap_or_default();
        let mut epochs =
            Self { path, disk, entries: Arc::default(), saved_entries: saved_entries.clone(), staged: false };
        for entry in saved_entries {
            epochs.assign(entry.epoch, entry.start);
        }
        Ok(epochs)
    }

    pub(crate) fn set_dir(&mut self, dir: &Path) {
        self.path = dir.join(checkpoint::LEADER_EPOCH);
    }

    /// Records that `epoch` starts at `start`, unless the epoch is already known. Drops conflicting entries.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start: Offset) {
        if epoch < LeaderEpoch(0) {
            return;
        }

        let conflicts = |last: EpochStart| {
            last.epoch > epoch || last.start > start || (last.start == start && last.epoch != epoch)
        };
        while self.last().is_some_and(conflicts) {
            Arc::make_mut(&mut self.entries).pop();
        }

        if self.last().is_some_and(|last| last.epoch == epoch) {
            return;
        }
        Arc::make_mut(&mut self.entries).push(EpochStart { epoch, start });
    }

    /// Replaces the file durably if the epochs changed since the last write.
    pub(crate) fn save(&mut self) -> Result<(), LogError> {
        if *self.entries == self.saved_entries && !self.staged {
            return Ok(());
        }

        let text = render(&self.entries);
        checkpoint::replace(&*self.disk, &self.path, text.as_bytes())?;
        self.saved_entries.clone_from(&self.entries);
        self.staged = false;
        Ok(())
    }

    /// Like [`LeaderEpochCache::save`], but ignores a full disk. The file then lacks some epochs until the
    /// next save, and recovery restores them from the batches.
    pub(crate) fn save_unless_disk_full(&mut self) -> Result<(), LogError> {
        match self.save() {
            Err(LogError::NoSpace { .. }) => Ok(()),
            saved => saved,
        }
    }

    /// Like [`LeaderEpochCache::save`], but only if a changed epoch starts below `active`, the active
    /// segment's base offset.
    pub(crate) fn save_below(&mut self, active: Offset) -> Result<(), LogError> {
        let below = |entries: &[EpochStart]| entries.iter().take_while(|entry| entry.start < active).count();
        let same =
            self.entries.get(..below(&self.entries)) == self.saved_entries.get(..below(&self.saved_entries));
        if same { Ok(()) } else { self.save() }
    }

    /// Writes a temporary file if the epochs changed. The caller syncs it and then calls
    /// [`LeaderEpochCache::publish`].
    pub(crate) fn stage(&mut self) -> Result<(), LogError> {
        if *self.entries == self.saved_entries {
            return Ok(());
        }

        checkpoint::stage(&*self.disk, &self.path, render(&self.entries).as_bytes())?;
        self.saved_entries.clone_from(&self.entries);
        self.staged = true;
        Ok(())
    }

    /// Renames the staged file into place, and returns whether there was one. The rename is not durable yet.
    pub(crate) fn publish(&mut self) -> Result<bool, LogError> {
        let staged = std::mem::take(&mut self.staged);
        if staged {
            checkpoint::publish(&*self.disk, &self.path)?;
        }
        Ok(staged)
    }

    /// Removes the file. The next save writes it again, unless there are no epochs.
    pub(crate) fn remove_file(&mut self) -> Result<(), LogError> {
        self.saved_entries.clear();
        self.disk.remove_file(&self.path).map_err(|e| LogError::io("remove", &self.path, e))
    }

    /// Inserts older epochs before the existing ones, in memory only.
    pub(crate) fn prepend(&mut self, older: &[EpochStart]) {
        let existing_entries = std::mem::take(&mut self.entries);
        older.iter().chain(existing_entries.iter()).for_each(|entry| self.assign(entry.epoch, entry.start));
    }

    /// Newest epoch.
    pub(crate) fn last(&self) -> Option<EpochStart> {
        self.entries.last().copied()
    }

    /// First offset of exactly this epoch.
    pub(crate) fn start_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.entries.iter().find(|entry| entry.epoch == epoch).map(|entry| entry.start)
    }

    /// The largest epoch at or below `epoch`, and its end offset. Returns `None` if `epoch` is newer than the
    /// latest epoch.
    ///
    /// If `epoch` is older than all entries, returns `epoch` itself and the start offset of the oldest entry.
    pub(crate) fn end_of(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        end_of(&self.entries, epoch, log_end)
    }

    /// Epoch of the batch at `offset`.
    pub(crate) fn at(&self, offset: Offset) -> Option<LeaderEpoch> {
        at(&self.entries, offset)
    }

    /// The epochs of the offsets in `from..to`. None of them starts below `from`.
    pub(crate) fn between(&self, from: Offset, to: Offset) -> Vec<EpochStart> {
        let first = self.at(from).map(|epoch| EpochStart { epoch, start: from });
        let later = self.entries.iter().filter(|entry| from < entry.start && entry.start < to);
        first.into_iter().chain(later.copied()).collect()
    }

    /// Removes the epochs that start at or after `end`.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        Arc::make_mut(&mut self.entries).retain(|entry| entry.start < end);
    }

    /// Removes the epochs that lie entirely below `start`, and advances the next one to `start`.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        let below = self.entries.iter().take_while(|entry| entry.start <= start).count();
        if let Some(floor) = below.checked_sub(1) {
            Arc::make_mut(&mut self.entries).drain(..floor);
            if let Some(first) = Arc::make_mut(&mut self.entries).first_mut() {
                first.start = start;
            }
        }
    }

    /// Copies another log's epochs, in memory only. A crash loses only epochs without batches, which are
    /// dropped on open anyway.
    pub(crate) fn copy_from(&mut self, other: &Self) {
        self.entries.clone_from(&other.entries);
    }

    /// All entries, oldest first.
    pub(crate) fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// A shared reference to the entries, for a log view.
    pub(crate) fn shared_entries(&self) -> Arc<Vec<EpochStart>> {
        Arc::clone(&self.entries)
    }
}

/// See [`LeaderEpochCache::end_of`].
pub(crate) fn end_of(
    entries: &[EpochStart],
    epoch: LeaderEpoch,
    log_end: Offset,
) -> Option<(LeaderEpoch, Offset)> {
    if entries.last()?.epoch == epoch {
        return Some((epoch, log_end));
    }

    let after = entries.iter().position(|entry| entry.epoch > epoch)?;
    let end = entries.get(after)?.start;
    let floor = after.checked_sub(1).and_then(|at| entries.get(at));
    Some((floor.map_or(epoch, |entry| entry.epoch), end))
}

/// Epoch of the batch at `offset`.
pub(crate) fn at(entries: &[EpochStart], offset: Offset) -> Option<LeaderEpoch> {
    entries.iter().rev().find(|entry| entry.start <= offset).map(|entry| entry.epoch)
}

pub(crate) fn render(entries: &[EpochStart]) -> String {
    checkpoint::render(entries.iter().map(|entry| format!("{} {}", entry.epoch, entry.start)))
}

pub(crate) fn parse(fields: &[&str]) -> Option<EpochStart> {
    let [epoch, start] = fields else { return None };
    Some(EpochStart { epoch: LeaderEpoch(epoch.parse().ok()?), start: Offset(start.parse().ok()?) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::StdDisk;

    fn epochs(dir: &Path, starts: &[(i32, i64)]) -> LeaderEpochCache {
        let mut epochs = LeaderEpochCache::open(Arc::new(StdDisk), dir).unwrap();
        for (epoch, start) in starts.iter() {
            epochs.assign(LeaderEpoch(*epoch), Offset(*start));
        }
        epochs
    }

    #[test]
    fn end_of_an_epoch_is_where_the_next_begins() {
        let dir = tempfile::tempdir().unwrap();
        let epochs = epochs(dir.path(), &[(2, 10), (4, 20), (4, 25), (7, 30)]);
        let end = |epoch| epochs.end_of(LeaderEpoch(epoch), Offset(99)).map(|(e, o)| (e.0, o.0));

        assert_eq!(end(1), Some((1, 10)));
        assert_eq!(end(2), Some((2, 20)));
        assert_eq!(end(3), Some((2, 20)));
        assert_eq!(end(6), Some((4, 30)));
        assert_eq!(end(7), Some((7, 99)));
        assert_eq!(end(8), None);
        assert_eq!(epochs.at(Offset(29)), Some(LeaderEpoch(4)));
        assert_eq!(epochs.at(Offset(9)), None);
    }

    #[test]
    fn drops_conflicting_entries() {
        let dir = tempfile::tempdir().unwrap();
        let mut epochs = epochs(dir.path(), &[(1, 0), (3, 10), (5, 20)]);

        epochs.assign(LeaderEpoch(4), Offset(15));
        assert_eq!(epochs.entries().iter().map(|e| e.epoch.0).collect::<Vec<_>>(), [1, 3, 4]);

        epochs.assign(LeaderEpoch(3), Offset(12));
        assert_eq!(epochs.last(), Some(EpochStart { epoch: LeaderEpoch(3), start: Offset(10) }));

        epochs.assign(LeaderEpoch(6), Offset(10));
        assert_eq!(
            epochs.entries().iter().map(|e| (e.epoch.0, e.start.0)).collect::<Vec<_>>(),
            [(1, 0), (6, 10)]
        );
    }

    #[test]
    fn truncates_both_ends_and_writes_kafkas_format() {
        let dir = tempfile::tempdir().unwrap();
        let mut first = epochs(dir.path(), &[(0, 0), (1, 10), (2, 20)]);
        first.truncate_from_start(Offset(15));
        first.truncate_from_end(Offset(20));
        first.save().unwrap();

        let text = std::fs::read_to_string(dir.path().join(checkpoint::LEADER_EPOCH)).unwrap();
        assert_eq!(text, "0\n1\n1 15\n");
        assert_eq!(epochs(dir.path(), &[]).entries(), first.entries());
    }
}
