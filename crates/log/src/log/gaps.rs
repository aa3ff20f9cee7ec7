//! Decides what an offset gap between two segments means to recovery (`docs/dev/decisions/0042`).
//!
//! Compaction leaves such gaps, and so does a power loss that takes the tail of a rolled segment. The batches
//! do not show which it was, so two kinds of empty marker files record what is known:
//!
//! - `<base>.ottla-unflushed`: the previous segment ended exactly at `base`, and was not durable yet. Only
//!   this marker proves that a gap is a loss.
//! - `<start>.ottla-gap`: recovery kept a gap that nothing explains. A follower compares it with its leader's
//!   log before it fetches on.

use super::{Log, LogOpenOptions};
use crate::disk::OpenMode;
use crate::error::LogError;
use crate::names;
use crate::testing::{LogInvariant, is_enforced};
use crate::types::Offset;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;

/// The offsets in the names of a log's marker files.
#[derive(Debug, Default)]
pub(super) struct GapMarkers {
    /// The base offsets of segments that were rolled before their predecessor was durable.
    pub(super) unflushed_rolls: BTreeSet<Offset>,
    /// The start offsets of unverified gaps.
    pub(super) unverified_gaps: BTreeSet<Offset>,
    /// Whether a full disk left some of the unverified gaps without a file.
    pub(super) has_unwritten_gaps: bool,
}

/// Recovery's verdict on the boundary between two segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SegmentBoundary {
    /// There is no gap, or one that a power loss cannot have caused.
    Intact,
    /// The first segment has lost its tail.
    LostRecords,
    /// There is a gap, and only another replica can tell why.
    UnverifiedGap,
}

impl Log {
    /// The gaps that recovery kept although they may be losses, in ascending order.
    pub fn unverified_gaps(&self) -> impl DoubleEndedIterator<Item = Range<Offset>> {
        self.markers.unverified_gaps.iter().filter_map(move |start| self.gap_from(*start))
    }

    /// The first of the [unverified gaps](Log::unverified_gaps).
    #[must_use]
    pub fn unverified_gap(&self) -> Option<Range<Offset>> {
        self.unverified_gaps().next()
    }

    /// The start of the first unverified gap, or else the log end offset. A follower fetches from here.
    #[must_use]
    pub fn verified_end(&self) -> Offset {
        self.unverified_gap().map_or(self.end, |gap| gap.start)
    }

    /// Records that the unverified gaps that start below `offset` are no loss. Does no I/O.
    pub fn accept_gaps_below(&mut self, offset: Offset) {
        let remaining = self.markers.unverified_gaps.split_off(&offset);
        for start in std::mem::replace(&mut self.markers.unverified_gaps, remaining) {
            self.pending_deletions.add([self.marker_path(start, names::GAP)], 0);
        }
    }

    /// Lowers `offset` to the start of an unverified gap that it lies in or ends. A log that ended there
    /// would count the gap's offsets as its own.
    pub(super) fn before_unverified_gaps(&self, mut offset: Offset) -> Offset {
        for gap in self.unverified_gaps().rev() {
            if gap.start < offset && offset <= gap.end {
                offset = gap.start;
            }
        }
        offset
    }

    /// Judges the boundary between the records recovered so far and the segment at `base`.
    pub(super) fn boundary_before(&self, base: Offset, options: &LogOpenOptions) -> SegmentBoundary {
        let was_flushed = self.end < options.recovery_point;
        let was_cleaned = options.cleaned_up_to.is_some_and(|cleaned| base <= cleaned);
        if base <= self.end || was_flushed || was_cleaned || !is_enforced(LogInvariant::TruncateCorrupt) {
            return SegmentBoundary::Intact;
        }

        if self.markers.unflushed_rolls.contains(&base) {
            SegmentBoundary::LostRecords
        } else if self.config.compact || !is_enforced(LogInvariant::VerifyGaps) {
            SegmentBoundary::Intact
        } else if is_enforced(LogInvariant::KeepUnexplainedGaps) {
            SegmentBoundary::UnverifiedGap
        } else {
            SegmentBoundary::LostRecords
        }
    }

    /// Must precede the creation of the segment at `base`. It needs no sync, because a directory's entries
    /// become durable in order.
    pub(super) fn mark_unflushed_roll(&mut self, base: Offset) -> Result<(), LogError> {
        self.create_marker(base, names::UNFLUSHED)?;
        self.markers.unflushed_rolls.insert(base);
        Ok(())
    }

    /// Durably records unverified gaps, because recovery does not see them again once the log is flushed. On
    /// a full disk the node starts without the files, and [`Log::recovery_checkpoint`] stays before the gaps.
    pub(super) fn mark_unverified_gaps(&mut self, starts: &BTreeSet<Offset>) -> Result<(), LogError> {
        if starts.is_empty() {
            return Ok(());
        }

        self.markers.unverified_gaps.extend(starts);
        self.markers.has_unwritten_gaps = true;
        match self.write_gap_markers() {
            Err(error) if error.is_no_space() => Ok(()),
            written => written,
        }
    }

    /// Leaves a marker for exactly the unverified gaps, because no recovery follows a clean shutdown.
    pub(super) fn settle_gap_markers(&mut self) -> Result<(), LogError> {
        self.purge_files_with_extension(names::GAP)?;
        if self.markers.has_unwritten_gaps { self.write_gap_markers() } else { Ok(()) }
    }

    fn write_gap_markers(&mut self) -> Result<(), LogError> {
        self.unverified_gaps().try_for_each(|gap| self.create_marker(gap.start, names::GAP))?;
        self.sync_dir()?;
        self.markers.has_unwritten_gaps = false;
        Ok(())
    }

    /// Removes the markers of gaps that have records again. Older releases and Apache Kafka fill a gap
    /// without removing its marker.
    pub(super) fn remove_markers_of_filled_gaps(&mut self) -> Result<(), LogError> {
        for start in self.markers.unverified_gaps.clone() {
            let segment = self.segments.range(..=start).next_back();
            if segment.is_some_and(|(_, segment)| matches!(segment.find(start), Ok(Some(_)))) {
                self.remove_marker(start, names::GAP)?;
                self.markers.unverified_gaps.remove(&start);
            }
        }
        Ok(())
    }

    /// Removes the markers of rolls that are flushed, and those whose segments are gone.
    ///
    /// A roll's marker must be gone before the cleaner can leave a gap there. The cleaner stays below the
    /// recovery point, and syncs the directory before it replaces a segment.
    pub(super) fn remove_obsolete_markers(&mut self) -> Result<(), LogError> {
        for base in self.markers.unflushed_rolls.clone() {
            if base <= self.recovery_point || !self.segments.contains_key(&base) {
                self.remove_marker(base, names::UNFLUSHED)?;
                self.markers.unflushed_rolls.remove(&base);
            }
        }

        for start in self.markers.unverified_gaps.clone() {
            if self.gap_from(start).is_none() {
                self.remove_marker(start, names::GAP)?;
                self.markers.unverified_gaps.remove(&start);
            }
        }
        Ok(())
    }

    /// The offsets from `start` to the next segment, unless that segment is gone or starts the log.
    fn gap_from(&self, start: Offset) -> Option<Range<Offset>> {
        self.base_after(start).filter(|end| *end > self.local_start).map(|end| start..end)
    }

    fn create_marker(&self, offset: Offset, extension: &str) -> Result<(), LogError> {
        let path = self.marker_path(offset, extension);
        self.disk.open(&path, OpenMode::Truncate).map(drop).map_err(|e| LogError::io("create", &path, e))
    }

    fn remove_marker(&self, offset: Offset, extension: &str) -> Result<(), LogError> {
        let path = self.marker_path(offset, extension);
        self.disk.remove_file(&path).map_err(|e| LogError::io("remove", &path, e))
    }

    fn marker_path(&self, offset: Offset, extension: &str) -> PathBuf {
        self.dir.join(names::file_name(offset, extension))
    }
}
