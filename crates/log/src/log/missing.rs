//! Detects lost segment files. They are only reported, because compaction also leaves offset gaps, and there
//! is not always evidence that a log was compacted.

use super::{Log, LogOpenOptions};
use crate::names;
use crate::types::Offset;
use crate::verify::{LOST_SEGMENT, has_index_entries};
use std::path::PathBuf;

impl Log {
    /// Drains the messages about segment files that were missing or empty when the log was opened.
    pub fn take_lost_segments(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lost_segments)
    }

    /// Finds nonempty indexes whose log file is missing or empty. Must run before orphaned index files are
    /// removed.
    pub(super) fn find_lost_segments(&self, files: &[String], options: &LogOpenOptions) -> Vec<String> {
        // After a crash, files above the recovery point may never have reached the disk.
        let mut bases: Vec<_> = files
            .iter()
            .filter_map(|name| names::parse(name))
            .filter_map(|(base, extension)| (extension == names::INDEX).then_some(base))
            .filter(|base| options.had_clean_shutdown || *base < options.recovery_point)
            .filter(|base| self.segments.get(base).is_none_or(|segment| segment.size() == 0))
            .filter(|base| self.base_after(*base).is_none_or(|next| next > options.log_start_offset))
            .filter(|base| has_index_entries(&*self.disk, &self.dir, *base))
            .collect();
        bases.sort();
        bases.into_iter().map(|base| format!("{}: {LOST_SEGMENT}", self.log_file(base).display())).collect()
    }

    /// Base offset of the first segment above `base`.
    pub(super) fn base_after(&self, base: Offset) -> Option<Offset> {
        self.segments.range(base.plus(1)..).next().map(|(base, _)| *base)
    }

    pub(super) fn log_file(&self, base: Offset) -> PathBuf {
        self.dir.join(names::file_name(base, names::LOG))
    }
}
