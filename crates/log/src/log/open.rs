//! Opens and recovers a log: lists its files, decides which can be trusted, and repairs or removes the rest.
//!
//! After a clean shutdown only the last batches are checked. Otherwise every segment from the recovery point
//! on is scanned, except for the prefix covered by a resume point (a checkpoint within the active segment).
//! The log is truncated at the first corrupt or incomplete batch, and at a gap that is a proven loss.

use super::append::marker_of;
use super::gaps::{GapMarkers, SegmentBoundary};
use super::purge::PendingDeletions;
use super::resume::{ResumePoint, ResumeState};
use super::roll::hashed_jitter;
use super::segments::Segments;
use super::{Log, LogOpenOptions};
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::names;
use crate::producer::{ProducerSnapshots, ProducerStates};
use crate::segment::{RecoveredSegment, ScannedBatch, Segment, SegmentPrefix};
use crate::testing::{LogInvariant, is_enforced};
use crate::types::{LeaderEpoch, Offset, TimestampMs};
use ottla_wire::batch::Batch;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

impl Log {
    /// Opens or creates the log in `dir`, and recovers it after an unclean shutdown.
    ///
    /// # Errors
    /// Only I/O errors. Corrupt data is truncated instead of being returned as an error.
    pub fn open(
        dir: PathBuf,
        config: LogConfig,
        disk: Arc<dyn Disk>,
        options: LogOpenOptions,
        now: TimestampMs,
    ) -> Result<Self, LogError> {
        let names = list_or_create_dir(&*disk, &dir)?;
        // A crash can separate a segment's files while they are being replaced or deleted.
        let is_unfinished = |name: &String| name.ends_with(names::DELETED) || name.ends_with(names::SWAP);
        let files_are_consistent = options.had_clean_shutdown || !names.iter().any(is_unfinished);
        let names = clean_up_interrupted_work(&*disk, &dir, names)?;
        let files = LogFiles::from_names(&*disk, &dir, &names)?;

        let mut log = Self {
            epochs: LeaderEpochCache::open(disk.clone(), &dir)?,
            snapshots: ProducerSnapshots::new(disk.clone(), dir.clone(), files.snapshots),
            segments: Segments::default(),
            start: options.log_start_offset,
            local_start: options.log_start_offset,
            restored_end: options.restored_range.map_or(Offset::ZERO, |(_, end)| end),
            uploaded_end: Offset::ZERO,
            generation: 0,
            end: Offset::ZERO,
            recovery_point: options.recovery_point,
            cleaned_up_to: None,
            first_unindexed_segment: None,
            last_flush: now,
            unflushed_bytes: hashed_jitter(
                dir.file_name(),
                config.flush_bytes.min(config.segment_bytes.into()),
            ),
            dir_entries_synced: options.had_clean_shutdown || options.dir_entries_synced,
            segment_needing_dir_sync: None,
            truncations: 0,
            truncated_end: None,
            markers: files.markers,
            compaction_swaps: 0,
            producers: ProducerStates::default(),
            resume: ResumeState::default(),
            tail_cache: Arc::default(),
            position_cache: Arc::default(),
            pending_deletions: PendingDeletions::default(),
            swap: None,
            poisoned: None,
            lost_segments: Vec::new(),
            dir,
            config: Arc::new(config),
            disk,
        };

        for (base, size) in files.logs {
            let segment = Segment::existing(&log.disk, &log.dir, base, size, now);
            log.segments.insert(base, Box::new(segment));
        }

        // A restore from backup moves index files into place before their log files, so orphaned indexes are
        // expected then.
        if files_are_consistent && options.restored_range.is_none() {
            log.lost_segments = log.find_lost_segments(&names, &options);
        }
        log.remove_orphaned_indexes(&names)?;

        log.load(options, now)?;
        log.remove_markers_of_filled_gaps()?;
        log.remove_obsolete_markers()?;
        log.remove_unused_downloads(&names)?;
        log.active_segment()?.preload_first_timestamp();
        Ok(log)
    }

    /// Removes index files that have no log file.
    fn remove_orphaned_indexes(&self, files: &[String]) -> Result<(), LogError> {
        for name in files {
            if let Some((base, names::INDEX | names::TIME_INDEX | names::TXN_INDEX)) = names::parse(name)
                && !self.segments.contains_key(&base)
            {
                remove(&*self.disk, &self.dir.join(name))?;
            }
        }
        Ok(())
    }

    fn load(&mut self, mut options: LogOpenOptions, now: TimestampMs) -> Result<(), LogError> {
        // Restored segments are durable before they become part of the log.
        options.recovery_point = options.recovery_point.max(self.restored_end);
        let min_end_offset = options.log_start_offset.max(self.restored_end);

        let resume_point = self.load_resume_point(&options)?;
        if self.segments.is_empty() {
            self.initialize_empty_log(LogOpenOptions { log_start_offset: min_end_offset, ..options }, now)?;
        } else {
            self.load_segments(options, resume_point, now)?;
        }

        if self.end < min_end_offset {
            tracing::warn!(dir = %self.dir.display(), end = %self.end, start = %min_end_offset,
                "log ends before its start offset; resetting it to an empty log at the start offset");
            self.try_start_at(min_end_offset, now)?;
        }

        let first = self.segments.first_key_value().map_or(Offset::ZERO, |(base, _)| *base);
        self.local_start = first.max(options.log_start_offset);
        self.start = if self.config.tiering.is_some() { options.log_start_offset } else { self.local_start };
        if let Some(restored) = options.restored_range {
            self.apply_restored_range(restored, options.log_start_offset);
        }

        self.recover_local_epochs()?;
        // A checkpoint beyond the log end predates a truncation, and different records may have been appended
        // since.
        self.cleaned_up_to = options.cleaned_up_to.filter(|cleaned| *cleaned <= self.end);

        self.epochs.truncate_from_end(self.end);
        self.epochs.truncate_from_start(self.start);
        let active = self.active_segment()?.base();
        self.epochs.save_below(active)
    }

    /// Creates the first segment of an empty log. It is not durable until the first flush.
    fn initialize_empty_log(&mut self, options: LogOpenOptions, now: TimestampMs) -> Result<(), LogError> {
        let offset = options.log_start_offset;
        let segment = Segment::create(&self.disk, &self.dir, offset, &self.config, now)?;
        self.segments.insert(offset, Box::new(segment));

        self.dir_entries_synced = options.dir_entries_synced;
        self.snapshots.remove_above(Offset(-1))?;
        self.producers = ProducerStates::empty(offset);
        (self.end, self.recovery_point) = (offset, offset);
        Ok(())
    }

    fn load_segments(
        &mut self,
        options: LogOpenOptions,
        mut resume_point: Option<ResumePoint>,
        now: TimestampMs,
    ) -> Result<(), LogError> {
        if options.had_clean_shutdown {
            self.repair_indexes(Offset(i64::MAX))?;
            if self.resume_clean(now)? {
                return Ok(());
            }
            // The log is damaged, possibly below the resume point.
            if resume_point.take().is_some() {
                self.discard_resume_point()?;
            }
        }

        self.dir_entries_synced = options.dir_entries_synced;
        let is_resumed = resume_point.is_some();
        match self.recover(&options, resume_point, now) {
            // An index was already damaged when the resume point was written.
            Err(LogError::Corrupt { .. }) if is_resumed => {
                self.discard_resume_point()?;
                self.recover(&options, None, now)?;
            }
            recovered => recovered?,
        }

        // The scanned data may only be in the page cache, so it is not durable until the next flush.
        self.recovery_point = options.recovery_point.min(self.end);
        Ok(())
    }

    /// Rebuilds the index files below `end` that are missing or end in the middle of an entry.
    fn repair_indexes(&mut self, end: Offset) -> Result<(), LogError> {
        for (base, segment) in self.segments.range_mut(..end) {
            if segment.indexes_look_sane()? {
                continue;
            }

            tracing::warn!(dir = %self.dir.display(), base = %segment.base(),
                "rebuilding damaged indexes from the segment's records; no action is needed");
            // A corrupt log file is handled by recovery, or when it is read.
            if let Err(error) = segment
                .rebuild_indexes(&self.config)
                .and_then(|()| segment.sync().map_err(LogError::for_rebuildable_file))
                && !matches!(error, LogError::Corrupt { .. })
            {
                return Err(error);
            }

            if segment.has_unwritten_indexes() {
                self.first_unindexed_segment.get_or_insert(*base);
            }
        }
        Ok(())
    }

    /// Loads the log after a clean shutdown. Returns `false` if the last batches are corrupt.
    fn resume_clean(&mut self, now: TimestampMs) -> Result<bool, LogError> {
        let active = self.active_segment_mut()?;
        let resumed = active.resume().and_then(|()| active.last_batch());
        let last = match resumed {
            Ok(last) => last,
            Err(LogError::Corrupt { path, reason }) => {
                tracing::warn!(path = %path.display(), reason, "log is corrupt despite a clean shutdown; running recovery");
                return Ok(false);
            }
            Err(other) => return Err(other),
        };

        self.end = last.map_or(active.base(), |batch| Offset(batch.header.next_offset()));
        self.recovery_point = self.end;
        self.remove_stray_snapshots()?;
        self.producers = self.replay_producers(self.end, now)?;
        Ok(true)
    }

    /// Scans all segments from the recovery point's segment on. With a resume point, that is the active
    /// segment.
    fn recover(
        &mut self,
        options: &LogOpenOptions,
        resume_point: Option<ResumePoint>,
        now: TimestampMs,
    ) -> Result<(), LogError> {
        let first = self.floor_segment_base(options.recovery_point).unwrap_or_default();
        let bases: Vec<_> = self.segments.range(first..).map(|(base, _)| *base).collect();

        self.repair_indexes(first)?;
        self.epochs.truncate_from_end(first);
        let skip = resume_point.map(|point| self.restore(point));
        if skip.is_none() {
            self.producers = self.replay_producers(first, now)?;
        }

        let file_count = self.segments.len() + self.snapshots.len();
        let mut unverified_gaps = BTreeSet::new();
        self.end = first;
        for base in bases {
            let boundary = self.boundary_before(base, options);
            if boundary == SegmentBoundary::UnverifiedGap {
                unverified_gaps.insert(self.end);
            }

            let recovered = match boundary {
                SegmentBoundary::LostRecords => truncation_at_gap(self.end, base),
                _ => self.recover_segment(base, skip.as_ref())?,
            };
            if let Some((bytes, reason)) = &recovered.truncation {
                tracing::warn!(dir = %self.dir.display(), segment = %base, end = %recovered.end, bytes, reason,
                    "truncated the log at its first invalid batch during recovery; this is expected \
                     after a crash or power loss, otherwise check the disk");
            }

            self.end = recovered.end;
            if recovered.truncation.is_some() && is_enforced(LogInvariant::TruncateCorrupt) {
                self.drop_segments_after(base)?;
                break;
            }
        }

        self.drop_trailing_gaps(&mut unverified_gaps)?;
        if let Some(first) = unverified_gaps.first() {
            tracing::info!(dir = %self.dir.display(), %first, count = unverified_gaps.len(),
                "found offset gaps between segments during recovery, left by compaction or by a power loss");
        }
        self.mark_unverified_gaps(&unverified_gaps)?;

        self.producers.set_end(self.end);
        self.snapshots.remove_above(self.end)?;
        // Otherwise a crash could resurrect the deleted files after new records were appended.
        if self.segments.len() + self.snapshots.len() < file_count {
            self.sync_dir()?;
        }
        self.remove_stray_snapshots()
    }

    fn recover_segment(
        &mut self,
        base: Offset,
        skip: Option<&SegmentPrefix>,
    ) -> Result<RecoveredSegment, LogError> {
        let Some(segment) = self.segments.get_mut(&base) else {
            return Ok(RecoveredSegment { end: self.end, truncation: None });
        };

        let producers = &mut self.producers;
        let epochs = &mut self.epochs;
        producers.set_end(base);
        segment.recover(&self.config, skip, is_enforced(LogInvariant::TruncateCorrupt), |segment, batch| {
            epochs.assign(LeaderEpoch(batch.header.partition_leader_epoch), Offset(batch.header.base_offset));
            replay_batch(producers, segment, batch)
        })
    }

    /// Deletes empty segments that follow a gap at the end of the log. No follower could fetch up to them.
    fn drop_trailing_gaps(&mut self, starts: &mut BTreeSet<Offset>) -> Result<(), LogError> {
        while let Some(start) = starts.last().copied()
            && self.base_after(start) == Some(self.end)
        {
            let empty_segment = std::mem::replace(&mut self.end, start);
            self.drop_segments_after(empty_segment)?;
            starts.remove(&start);
        }
        Ok(())
    }

    /// Deletes the segments after `base`, and `base` itself if it starts beyond the log end offset.
    fn drop_segments_after(&mut self, base: Offset) -> Result<(), LogError> {
        let keep_base = base <= self.end;
        let from = if keep_base { base.plus(1) } else { base };
        for mut segment in self.segments.split_off(&from).into_values() {
            segment.remove()?;
        }
        Ok(())
    }

    fn remove_stray_snapshots(&mut self) -> Result<(), LogError> {
        let bases: BTreeSet<_> = self.segments.keys().copied().collect();
        self.snapshots.remove_stray(&bases)
    }

    /// Rebuilds the producer state at `end` from the latest earlier snapshot or resume point and the batches
    /// after it.
    pub(super) fn replay_producers(
        &mut self,
        end: Offset,
        now: TimestampMs,
    ) -> Result<ProducerStates, LogError> {
        let first = self.segments.first_key_value().map_or(end, |(base, _)| *base);
        let snapshot = self.snapshots.load(first, end, now, self.config.producer_id_expiration_ms)?;
        let mut states = self.producers_of_resume_point(snapshot.end().plus(1)..=end).unwrap_or(snapshot);

        let from = states.end();
        let first_base = self.floor_segment_base(from).unwrap_or_default();
        for segment in self.segments.range(first_base..).map(|(_, segment)| segment) {
            if segment.base() >= end {
                break;
            }

            let Some(start) = segment.find(from)? else { continue };
            let mut walk = segment.walk_from(start.position)?;
            while let Some(batch) = walk.next()?.filter(|batch| batch.header.base_offset < end.0) {
                let control =
                    if batch.header.is_control() { Some(segment.read_batch(&batch)?) } else { None };
                let scanned = ScannedBatch { header: batch.header, control };
                states.apply(&scanned.header, marker_in(&scanned));
            }
        }

        states.set_end(end);
        Ok(states)
    }
}

fn replay_batch(
    producers: &mut ProducerStates,
    segment: &mut Segment,
    batch: &ScannedBatch,
) -> Result<(), LogError> {
    let completed = producers.apply(&batch.header, marker_in(batch));
    match completed.filter(|txn| txn.aborted && is_enforced(LogInvariant::ReplayAborted)) {
        Some(txn) => segment.txn_index_mut().push(&producers.aborted_index_entry(&txn)),
        None => Ok(()),
    }
}

fn marker_in(batch: &ScannedBatch) -> Option<crate::producer::Marker> {
    let control = batch.control.as_ref()?;
    let parsed = Batch::parse(control).ok()?;
    marker_of(&batch.header, || parsed.body())
}

fn truncation_at_gap(end: Offset, base: Offset) -> RecoveredSegment {
    RecoveredSegment { end, truncation: Some((0, format!("offsets {end} to {base} are missing"))) }
}

/// Lists the directory, creating it if it is missing.
fn list_or_create_dir(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, LogError> {
    match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            disk.create_dir_all(dir).map_err(|e| LogError::io("create", dir, e))?;
            Ok(Vec::new())
        }
        other => other.map_err(|e| LogError::io("list", dir, e)),
    }
}

/// The files of a log, by the offset in their names: log files with their sizes, snapshots and markers.
#[derive(Default)]
struct LogFiles {
    logs: BTreeMap<Offset, u64>,
    snapshots: BTreeSet<Offset>,
    markers: GapMarkers,
}

impl LogFiles {
    /// Picks the log's files out of `names`.
    fn from_names(disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<Self, LogError> {
        let mut files = Self::default();
        for name in names {
            match names::parse(name) {
                Some((base, names::LOG)) => {
                    let path = dir.join(name);
                    let len = disk.len(&path).map_err(|e| LogError::io("stat", &path, e))?;
                    files.logs.insert(base, len.unwrap_or_default());
                }
                Some((offset, names::SNAPSHOT)) => {
                    files.snapshots.insert(offset);
                }
                Some((base, names::UNFLUSHED)) => {
                    files.markers.unflushed_rolls.insert(base);
                }
                Some((start, names::GAP)) => {
                    files.markers.unverified_gaps.insert(start);
                }
                _ => {}
            }
        }
        Ok(files)
    }
}

/// Completes or rolls back deletions, compactions and checkpoint writes that a crash interrupted. Returns the
/// remaining file names.
fn clean_up_interrupted_work(
    disk: &dyn Disk,
    dir: &Path,
    names: Vec<String>,
) -> Result<Vec<String>, LogError> {
    let unfinished = [names::DELETED, ".tmp", names::CLEANED, names::SWAP];
    if !names.iter().any(|name| unfinished.iter().any(|suffix| name.ends_with(suffix))) {
        return Ok(names);
    }

    let suffixed = |suffix: &'static str| names.iter().filter(move |name| name.ends_with(suffix));
    for name in suffixed(names::DELETED).chain(suffixed(".tmp")) {
        remove(disk, &dir.join(name))?;
    }

    // A `.cleaned` file is left by an unfinished compaction or split. The `.swap` files from its offset on
    // belong to the same operation. They are deleted first, or another crash would make them appear complete.
    if let Some(min) = suffixed(names::CLEANED).filter_map(|name| Some(names::parse(name)?.0)).min() {
        for name in
            suffixed(names::SWAP).filter(|name| names::parse(name).is_some_and(|parsed| parsed.0 >= min))
        {
            remove(disk, &dir.join(name))?;
        }
        disk.sync_dir(dir).map_err(|e| LogError::sync(dir, e))?;
    }
    for name in suffixed(names::CLEANED) {
        remove(disk, &dir.join(name))?;
    }

    finish_swaps(disk, dir)?;
    list(disk, dir)
}

/// Completes interrupted swaps: replaces the source segments with their `.swap` segments.
fn finish_swaps(disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
    let names = list(disk, dir)?;
    let swaps: Vec<_> = names.iter().filter(|name| name.ends_with(names::SWAP)).collect();
    for name in &swaps {
        let Some((base, "log.swap")) = names::parse(name) else { continue };
        let path = dir.join(name);
        let len = disk.len(&path).map_err(|e| LogError::io("stat", &path, e))?.unwrap_or_default();
        let file =
            disk.open(&path, crate::disk::OpenMode::Read).map_err(|e| LogError::io("open", &path, e))?;

        let mut walk = crate::segment::HeaderWalk::new(path, file, 0, len);
        let mut end = base.plus(1);
        while let Some(batch) = walk.next()? {
            end = Offset(batch.header.next_offset());
        }

        for old in &names {
            let replaced = |(at, extension): (Offset, &str)| {
                at >= base && at < end && !extension.ends_with(names::SWAP) && extension != names::SNAPSHOT
            };
            if names::parse(old).is_some_and(replaced) {
                remove(disk, &dir.join(old))?;
            }
        }
    }

    for name in swaps {
        let to = dir.join(name.strip_suffix(names::SWAP).unwrap_or(name));
        disk.rename(&dir.join(name), &to).map_err(|e| LogError::io("rename", &to, e))?;
    }
    Ok(())
}

fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, LogError> {
    disk.list(dir).map_err(|e| LogError::io("list", dir, e))
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), LogError> {
    disk.remove_file(path).map_err(|e| LogError::io("remove", path, e))
}
