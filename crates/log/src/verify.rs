//! Verifies every batch in a partition directory, without changing any file.

use crate::disk::{Disk, OpenMode};
use crate::error::LogError;
use crate::names;
use crate::segment::{HeaderWalk, OffsetOrder};
use crate::types::Offset;
use ottla_wire::batch::Batch;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

pub(crate) const LOST_SEGMENT: &str = "the segment is missing or empty, but its index has entries";

/// The result of a check.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LogVerifyReport {
    /// From the first segment's base offset to the offset after the last valid batch.
    pub offsets: Range<Offset>,
    /// Records in valid batches.
    pub records: i64,
    /// Offsets within `offsets` that no valid batch covers. Compaction leaves such gaps.
    pub missing_offsets: i64,
    /// The first of those gaps.
    pub first_gap: Option<Range<Offset>>,
    /// The first problem of each corrupt segment, with its file and position.
    pub corruptions: Vec<String>,
}

/// Checks the CRCs and offsets of all segments in `dir`, or of the segment with the base offset `only`.
///
/// # Errors
/// A file cannot be read, or `dir` has no segment.
pub fn verify(disk: &dyn Disk, dir: &Path, only: Option<Offset>) -> Result<LogVerifyReport, LogError> {
    let files = disk.list(dir).map_err(|e| LogError::io("list", dir, e))?;
    let bases = |file_extension: &str| -> BTreeSet<Offset> {
        let parsed = files.iter().filter_map(|name| names::parse(name));
        parsed.filter_map(|(base, extension)| (extension == file_extension).then_some(base)).collect()
    };
    let logs = bases(names::LOG);
    let indexes = bases(names::INDEX);
    let Some(start) = only.or(logs.first().copied()) else {
        return Err(LogError::Corrupt { path: dir.to_path_buf(), reason: "no segment found".into() });
    };

    let mut report = LogVerifyReport { offsets: start..start, ..LogVerifyReport::default() };
    for base in logs.union(&indexes).copied().filter(|base| only.is_none_or(|only| only == *base)) {
        let end = logs.range(base.plus(1)..).next().copied().unwrap_or(Offset::MAX);
        match report.add_segment(disk, dir, base..end) {
            Err(error @ LogError::Corrupt { .. }) => report.corruptions.push(error.to_string()),
            other => other?,
        }
    }
    Ok(report)
}

impl LogVerifyReport {
    fn add_segment(&mut self, disk: &dyn Disk, dir: &Path, offsets: Range<Offset>) -> Result<(), LogError> {
        let base = offsets.start;
        let path = dir.join(names::file_name(base, names::LOG));
        let corrupt = |reason: String| LogError::Corrupt { path: path.clone(), reason };
        let size = disk.len(&path).map_err(|e| LogError::io("stat", &path, e))?.unwrap_or_default();

        self.skip_to(base);
        if size == 0 {
            return if has_index_entries(disk, dir, base) {
                Err(corrupt(LOST_SEGMENT.into()))
            } else {
                Ok(())
            };
        }

        let file = disk.open(&path, OpenMode::Read).map_err(|e| LogError::io("open", &path, e))?;
        let mut walk = HeaderWalk::new(path.clone(), file.clone(), 0, size);
        let mut order = OffsetOrder::new(offsets, base);
        while let Some(batch) = walk.next()? {
            let mut raw = vec![0; batch.header.size_in_bytes()];
            file.read_at(&mut raw, batch.position).map_err(|e| LogError::io("read", &path, e))?;
            let checked = Batch::parse(&raw.into()).and_then(|parsed| parsed.verify_crc());
            checked.map_err(|error| corrupt(format!("at position {}: {error}", batch.position)))?;
            order.check(batch).map_err(|error| corrupt(error.to_string()))?;

            self.skip_to(Offset(batch.header.base_offset));
            self.offsets.end = Offset(batch.header.next_offset());
            self.records += i64::from(batch.header.record_count);
        }
        Ok(())
    }

    fn skip_to(&mut self, offset: Offset) {
        if self.offsets.end < offset {
            self.missing_offsets = self.missing_offsets.saturating_add(offset.0 - self.offsets.end.0);
            self.first_gap.get_or_insert(self.offsets.end..offset);
            self.offsets.end = offset;
        }
    }
}

/// Whether a segment's indexes show that it had records. Apache Kafka fills unused index space with zeros.
pub(crate) fn has_index_entries(disk: &dyn Disk, dir: &Path, base: Offset) -> bool {
    [names::INDEX, names::TIME_INDEX].into_iter().any(|extension| {
        let mut first = [0; 8];
        let file = disk.open(&dir.join(names::file_name(base, extension)), OpenMode::Read);
        file.and_then(|file| file.read_at(&mut first, 0)).is_ok() && first != [0; 8]
    })
}
