//! Validates and loads the resume point, a recovery checkpoint within the active segment.

use super::format::ResumePoint;
use crate::checkpoint::{MAX_LEN, RESUME_POINT};
use crate::error::LogError;
use crate::log::{Log, LogOpenOptions};
use crate::producer::ProducerStates;
use crate::segment::SegmentPrefix;
use crate::types::Offset;
use std::ops::RangeInclusive;

impl Log {
    /// Returns the resume point if it is valid. An invalid one is deleted durably, so that it cannot match
    /// again after the log has changed.
    pub(in crate::log) fn load_resume_point(
        &mut self,
        options: &LogOpenOptions,
    ) -> Result<Option<ResumePoint>, LogError> {
        let path = self.dir.join(RESUME_POINT);
        let raw = match self.disk.len(&path).map_err(|e| LogError::io("stat", &path, e))? {
            None => return Ok(None),
            Some(..=MAX_LEN) => self.disk.read(&path).ok(),
            Some(_) => None,
        };

        // If the disk is failing, the full recovery reports that.
        let valid = raw.and_then(|raw| ResumePoint::decode(&raw)).filter(|(point, checksum)| {
            self.matches_resume_point(point, *checksum, options).unwrap_or(false)
        });
        let Some((point, _)) = valid else {
            tracing::debug!(path = %path.display(), "deleting a resume point that does not match the log");
            return self.discard_resume_point().map(|()| None);
        };

        (self.resume.offset, self.resume.position) = (Some(point.prefix.end()), point.prefix.size());
        Ok(Some(point))
    }

    fn matches_resume_point(
        &self,
        point: &ResumePoint,
        checksum: u32,
        options: &LogOpenOptions,
    ) -> Result<bool, LogError> {
        let active = self.active_segment()?;
        let prefix = &point.prefix;

        // Every broker lowers the recovery point when it truncates. Without this check, batches that were
        // truncated and fetched again would match although they were never flushed.
        let is_flushed = options.had_clean_shutdown || prefix.end() <= options.recovery_point;
        let was_cleaned = options.cleaned_up_to > Some(prefix.base);
        if !is_flushed || was_cleaned || !active.starts_with(prefix)? {
            return Ok(false);
        }

        // DeleteRecords drops epochs, which are needed again if the new log start offset was not saved.
        let first = active.first_offset()?.max(options.log_start_offset);
        let has_epochs = point.epochs.first().is_some_and(|epoch| epoch.start <= first);
        // A clean start restores nothing from the file, so it need not read the indexes.
        Ok(has_epochs && (options.had_clean_shutdown || active.prefix_files(prefix)?.checksum()? == checksum))
    }

    /// The producer state at the resume point, if its offset is `within` this range and its file is intact.
    pub(in crate::log) fn producers_of_resume_point(
        &self,
        within: RangeInclusive<Offset>,
    ) -> Option<ProducerStates> {
        let offset = self.resume.offset.filter(|offset| within.contains(offset))?;
        let (point, _) = ResumePoint::decode(&self.disk.read(&self.dir.join(RESUME_POINT)).ok()?)?;
        (point.prefix.end() == offset).then_some(point.producers)
    }

    /// Restores the producers and epochs, and returns the part of the segment that the recovery skips.
    pub(in crate::log) fn restore(&mut self, point: ResumePoint) -> SegmentPrefix {
        self.producers = point.producers;
        point.epochs.iter().for_each(|entry| self.epochs.assign(entry.epoch, entry.start));
        point.prefix
    }
}
