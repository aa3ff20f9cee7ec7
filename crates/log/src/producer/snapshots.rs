//! A log's producer snapshot files. Each `<20 digits>.snapshot` holds the state below that offset.

use super::{ProducerStates, snapshot};
use crate::disk::{Disk, OpenMode};
use crate::error::LogError;
use crate::names;
use crate::types::{Offset, TimestampMs};
use std::collections::BTreeSet;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The set of snapshot files. The ones in `unsynced` are not durable yet.
#[derive(Debug)]
pub(crate) struct ProducerSnapshots {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    offsets: BTreeSet<Offset>,
    unsynced: BTreeSet<Offset>,
}

impl ProducerSnapshots {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, offsets: BTreeSet<Offset>) -> Self {
        Self { dir, disk, offsets, unsynced: BTreeSet::new() }
    }

    pub(crate) fn set_dir(&mut self, dir: &Path) {
        self.dir = dir.to_path_buf();
    }

    /// Number of snapshots.
    pub(crate) fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Adds a snapshot whose file the caller has written and synced.
    pub(crate) fn track(&mut self, offset: Offset) {
        self.offsets.insert(offset);
    }

    pub(crate) fn path(&self, offset: Offset) -> PathBuf {
        self.dir.join(names::file_name(offset, names::SNAPSHOT))
    }

    /// Writes a snapshot of the state at its end offset, unless there is one or the log has no records yet.
    pub(crate) fn write_snapshot(&mut self, states: &ProducerStates) -> Result<(), LogError> {
        let offset = states.end();
        if self.offsets.contains(&offset) || offset == Offset::ZERO {
            return Ok(());
        }

        let path = self.path(offset);
        let raw = snapshot::encode(&states.entries());
        let file = self.disk.open(&path, OpenMode::Truncate).map_err(|e| LogError::io("create", &path, e))?;
        file.write_at(&[IoSlice::new(&raw)], 0).map_err(|e| LogError::io("write", &path, e))?;

        self.offsets.insert(offset);
        self.unsynced.insert(offset);
        Ok(())
    }

    /// Loads the latest valid snapshot at or below `offset`, deleting corrupt ones. Returns an empty state at
    /// `start` if there is none.
    pub(crate) fn load(
        &mut self,
        start: Offset,
        offset: Offset,
        now: TimestampMs,
        expiration_ms: i64,
    ) -> Result<ProducerStates, LogError> {
        while let Some(newest) = self.offsets.range(..=offset).next_back().copied() {
            if newest < start {
                break;
            }

            let path = self.path(newest);
            let raw = self.disk.read(&path).map_err(|e| LogError::io("read", &path, e))?;
            match snapshot::decode(&raw) {
                Ok(entries) => return Ok(ProducerStates::from_entries(entries, newest, now, expiration_ms)),
                Err(reason) => {
                    tracing::warn!(path = %path.display(), %reason,
                        "deleting a damaged producer snapshot; producer state is rebuilt from the log");
                    self.remove(newest)?;
                }
            }
        }

        Ok(ProducerStates::empty(start))
    }

    /// Deletes the snapshots above `offset`.
    pub(crate) fn remove_above(&mut self, offset: Offset) -> Result<(), LogError> {
        let above: Vec<_> = self.offsets.range(offset.plus(1)..).copied().collect();
        above.into_iter().try_for_each(|offset| self.remove(offset))
    }

    /// Deletes all snapshots that belong to no segment, except the newest.
    pub(crate) fn remove_stray(&mut self, segments: &BTreeSet<Offset>) -> Result<(), LogError> {
        let newest = self.offsets.last().copied();
        let stray: Vec<_> =
            self.offsets.iter().filter(|o| !segments.contains(o) && Some(**o) != newest).copied().collect();
        stray.into_iter().try_for_each(|offset| self.remove(offset))
    }

    /// Deletes the snapshot at `offset`, if it exists.
    pub(crate) fn remove(&mut self, offset: Offset) -> Result<(), LogError> {
        self.unsynced.remove(&offset);
        if self.offsets.remove(&offset) {
            let path = self.path(offset);
            self.disk.remove_file(&path).map_err(|e| LogError::io("remove", &path, e))?;
        }
        Ok(())
    }

    /// Stops tracking a snapshot and returns its path, for the caller to rename.
    pub(crate) fn untrack(&mut self, offset: Offset) -> Option<PathBuf> {
        self.unsynced.remove(&offset);
        self.offsets.remove(&offset).then(|| self.path(offset))
    }

    /// Returns the paths that the caller must sync, and marks them as synced.
    pub(crate) fn take_unsynced(&mut self) -> Vec<PathBuf> {
        std::mem::take(&mut self.unsynced).into_iter().map(|offset| self.path(offset)).collect()
    }
}
