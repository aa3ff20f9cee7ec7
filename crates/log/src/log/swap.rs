//! Replaces source segments with a cleaned segment, so that a crash leaves either the old or the new data.
//!
//! 1. `.cleaned` files are written and synced, without the lock.
//! 2. They are renamed to `.swap` under the lock, and the directory is synced without it. If a crash leaves
//!    any `.cleaned` file, recovery rolls the swap back. After a later crash, recovery continues with step 3.
//! 3. Under the lock, the sources are renamed to `.deleted` and the `.swap` suffix is removed. The directory
//!    is then synced without the lock.
//!
//! A truncation between steps 2 and 3 first removes the `.swap` files, because they may contain truncated
//! records.

use super::Log;
use super::cleaning::{
    AbortedTxnRanges, CleanError, CleanableRange, CompactionJob, LogAccess, ReplacementSegment, SourceSegment,
};
use crate::disk::Disk;
use crate::error::LogError;
use crate::names;
use crate::segment::{EMPTIED_SIZE, Segment};
use crate::types::{Offset, TimestampMs};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A cleaned segment whose files have the suffix `.swap`, and the segments that it replaces.
#[derive(Debug)]
pub(super) struct Swap {
    base: Offset,
    size: u64,
    files: Vec<PathBuf>,
    sources: Vec<(Offset, u64)>,
}

/// Runs steps 2 and 3 of the swap.
pub(crate) fn swap(
    access: &impl LogAccess,
    disk: &dyn Disk,
    dir: &Path,
    replacement: ReplacementSegment,
    now: TimestampMs,
) -> Result<(), CleanError> {
    let sync = || disk.sync_dir(dir).map_err(|e| LogError::sync(dir, e));

    access.with_log(|log| log.begin_swap(replacement)).unwrap_or(Err(CleanError::LogChanged))?;
    sync()?;

    access.with_log(|log| log.complete_swap(now)).unwrap_or(Err(CleanError::LogChanged))?;
    Ok(sync()?)
}

impl Log {
    /// Computes the cleanable range.
    ///
    /// # Errors
    /// When indexes cannot be read.
    pub fn cleanable_range(
        &self,
        last_stable_offset: Offset,
        now: TimestampMs,
    ) -> Result<CleanableRange, LogError> {
        let first_dirty = self.cleaned_up_to().unwrap_or(self.start);
        let first_uncleanable = self.first_uncleanable(first_dirty, last_stable_offset, now)?;
        let dirty_base = self.floor_segment_base(first_dirty).unwrap_or_default();
        let bytes = |from: Offset, to: Offset| -> u64 {
            if from < to { self.segments.range(from..to).map(|(_, segment)| segment.size()).sum() } else { 0 }
        };

        Ok(CleanableRange {
            first_dirty,
            first_uncleanable,
            clean_bytes: bytes(Offset(i64::MIN), first_dirty.min(first_uncleanable)),
            dirty_bytes: bytes(dirty_base, first_uncleanable),
            overdue_ms: self.compaction_overdue(dirty_base, now)?,
            min_ratio: self.config.min_cleanable_dirty_ratio,
            is_unfinished: first_dirty > dirty_base.max(self.start),
        })
    }

    /// Base offset of the first uncleanable segment at or after the one that contains `first_dirty`.
    fn first_uncleanable(
        &self,
        first_dirty: Offset,
        last_stable_offset: Offset,
        now: TimestampMs,
    ) -> Result<Offset, LogError> {
        let active = self.active_segment()?.base();
        // Merging segments would hide an unverified gap.
        let mut limit = last_stable_offset.min(active).min(self.recovery_point).min(self.verified_end());

        let lag = self.config.min_compaction_lag_ms;
        if lag > 0 {
            let dirty_base = self.floor_segment_base(first_dirty).unwrap_or_default();
            for (base, segment) in self.segments.range(dirty_base..active.max(dirty_base)) {
                if segment.max_timestamp()?.timestamp.0 > now.0.saturating_sub(lag) {
                    limit = limit.min(*base);
                    break;
                }
            }
        }

        Ok(self.floor_segment_base(limit.max(first_dirty)).unwrap_or(active).min(active))
    }

    /// Milliseconds by which the oldest record from `dirty_base` on exceeds `max.compaction.lag.ms`.
    fn compaction_overdue(&self, dirty_base: Offset, now: TimestampMs) -> Result<i64, LogError> {
        let cutoff = now.0.saturating_sub(self.config.max_compaction_lag_ms.max(0));
        let active = self.active_segment()?.base();
        let mut overdue = 0;
        if cutoff <= 0 || dirty_base >= active {
            return Ok(0);
        }

        for segment in self.segments.range(dirty_base..active).map(|(_, segment)| segment) {
            if let Some(first) = segment.first_timestamp()?.filter(|first| first.0 > 0) {
                overdue = overdue.max(cutoff - first.0);
            }
        }
        Ok(overdue)
    }

    /// Snapshots the segments for a compaction run, which then proceeds without the lock.
    ///
    /// # Errors
    /// When indexes cannot be read.
    pub fn prepare_compaction(&self, cleanable: &CleanableRange) -> Result<CompactionJob, LogError> {
        self.check_usable()?;

        // A truncation may have reopened a transaction since `cleanable` was computed.
        let first_open_segment =
            self.first_open_txn_offset().and_then(|first| self.floor_segment_base(first));
        let first_uncleanable = cleanable.first_uncleanable.min(first_open_segment.unwrap_or(Offset::MAX));

        let mut aborted = AbortedTxnRanges::default();
        let mut sources = Vec::new();
        let mut dirty_position = 0;
        let mut segments = self.segments.values().peekable();
        while let Some(segment) = segments.next() {
            let next_base = segments.peek().map_or(self.end, |next| next.base());
            if segment.base() >= first_uncleanable {
                // The marker of a transaction may come long after its records.
                aborted.add(&segment.txn_index().read()?);
                continue;
            }

            if segment.base() < cleanable.first_dirty && cleanable.first_dirty < next_base {
                dirty_position =
                    segment.find(cleanable.first_dirty)?.map_or(segment.size(), |batch| batch.position);
            }
            let source = SourceSegment::new(segment, next_base)?;
            aborted.add(&source.aborted);
            sources.push(source);
        }

        Ok(CompactionJob {
            dir: self.dir.clone(),
            disk: self.disk.clone(),
            config: self.config().clone(),
            sources,
            aborted,
            producers: self.producers.last_batches(),
            keeps_markers: false,
            first_dirty: cleanable.first_dirty,
            dirty_position,
            first_uncleanable,
            truncations: self.truncations,
        })
    }

    /// Records that the log is compacted up to `end`. `truncations` is the truncation count at the start of
    /// the run. Returns `false` and does nothing if the log was truncated since.
    pub(crate) fn record_compaction_end(&mut self, end: Offset, truncations: u64) -> bool {
        let is_current = self.truncations == truncations;
        if is_current {
            self.cleaned_up_to = Some(end);
        }
        is_current
    }

    /// Sets the offset where the next compaction starts. `None` means the log start offset.
    pub fn set_cleaned_up_to(&mut self, end: Option<Offset>) {
        self.cleaned_up_to = end;
    }

    /// Whether the truncation count is unchanged and a segment still starts at `first`. Compaction merges
    /// other segments away, but always preserves the first base offset.
    pub(crate) fn has_segment_since(&self, truncations: u64, first: Option<Offset>) -> bool {
        self.truncations == truncations && first.is_none_or(|first| self.segments.contains_key(&first))
    }

    fn begin_swap(&mut self, mut replacement: ReplacementSegment) -> Result<(), CleanError> {
        let intact = |(base, size): &(Offset, u64)| {
            self.segments.get(base).is_some_and(|segment| segment.size() == *size)
        };
        let unchanged = self.truncations == replacement.truncations
            && self.swap.is_none()
            && self.poisoned.is_none()
            && replacement.sources.iter().all(intact);
        if !unchanged {
            replacement.segment.remove()?;
            return Err(CleanError::LogChanged);
        }

        if replacement.dropped_markers {
            let deleted = self.delete_snapshots_up_to(replacement.segment.base());
            self.poison_on_error(deleted)?;
        }

        let renamed = self.rename_to_swap(&replacement.segment);
        let files = self.poison_on_error(renamed)?;
        self.swap = Some(Swap {
            base: replacement.segment.base(),
            size: replacement.segment.size(),
            files,
            sources: replacement.sources,
        });
        Ok(())
    }

    /// These snapshots may list an open transaction whose marker is being removed. A replay from such a
    /// snapshot would never complete that transaction.
    fn delete_snapshots_up_to(&mut self, base: Offset) -> Result<(), LogError> {
        let bases: Vec<_> = self.segments.range(..=base).map(|(base, _)| *base).collect();
        bases.into_iter().try_for_each(|base| self.delete_snapshot(base))
    }

    fn rename_to_swap(&self, cleaned: &Segment) -> Result<Vec<PathBuf>, LogError> {
        let mut files = Vec::new();
        for path in cleaned.paths() {
            if self.disk.len(&path).map_err(|e| LogError::io("stat", &path, e))?.is_none() {
                continue;
            }

            let to = with_suffix(&without_suffix(&path, names::CLEANED), names::SWAP);
            self.disk.rename(&path, &to).map_err(|e| LogError::io("rename", &path, e))?;
            files.push(to);
        }
        Ok(files)
    }

    fn complete_swap(&mut self, now: TimestampMs) -> Result<(), CleanError> {
        let Some(swap) = self.swap.take() else { return Err(CleanError::LogChanged) };
        let done = self.replace_segments(&swap, now);
        Ok(self.poison_on_error(done)?)
    }

    fn replace_segments(&mut self, swap: &Swap, now: TimestampMs) -> Result<(), LogError> {
        self.compaction_swaps += 1;

        for (base, _) in &swap.sources {
            let Some(mut old) = self.segments.remove(base) else { continue };
            if old.size() == EMPTIED_SIZE {
                // Renaming could overwrite the large `.deleted` file of the segment that this one replaced.
                // Freeing that space under the log's lock would be slow.
                old.remove()?;
            } else {
                self.pending_deletions.add(old.rename_to_deleted()?, self.config.file_delete_delay_ms);
            }
            if *base != swap.base {
                self.delete_snapshot(*base)?;
            }
        }

        for path in &swap.files {
            let to = without_suffix(path, names::SWAP);
            self.disk.rename(path, &to).map_err(|e| LogError::io("rename", path, e))?;
        }

        let new = Segment::existing(&self.disk, &self.dir, swap.base, swap.size, now);
        self.segments.insert(swap.base, Box::new(new));
        self.position_cache = Arc::default();
        Ok(())
    }

    /// Removes a cleaned segment whose swap is pending. Truncation calls this first, because the segment may
    /// contain truncated records.
    pub(super) fn abandon_swap(&mut self) -> Result<(), LogError> {
        let Some(swap) = self.swap.take() else { return Ok(()) };
        for path in &swap.files {
            self.disk.remove_file(path).map_err(|e| LogError::io("remove", path, e))?;
        }
        self.sync_dir()
    }
}

fn without_suffix(path: &Path, suffix: &str) -> PathBuf {
    let name = path.to_string_lossy();
    PathBuf::from(name.strip_suffix(suffix).unwrap_or(&name))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.to_path_buf().into_os_string();
    name.push(suffix);
    name.into()
}
