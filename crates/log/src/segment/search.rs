//! Searches a segment by offset or timestamp, and truncates it.

use super::scan::PositionedBatch;
use super::view::checked_position;
use super::{MaxTimestamp, Segment};
use crate::error::LogError;
use crate::index::{Entry, OffsetEntry};
use crate::types::{Offset, TimestampMs};

impl Segment {
    /// The first batch whose last offset is `offset` or above.
    pub(crate) fn find(&self, offset: Offset) -> Result<Option<PositionedBatch>, LogError> {
        self.view()?.find(offset)
    }

    /// The last batch; `None` if there is none. Walks from the last index entry.
    pub(crate) fn last_batch(&self) -> Result<Option<PositionedBatch>, LogError> {
        let mut walk = self.walk_from(self.checked_position(self.offset_index.last()?)?)?;
        let mut last = None;
        while let Some(batch) = walk.next()? {
            last = Some(batch);
        }
        Ok(last)
    }

    /// The first batch at or above `from` with a timestamp of `at` or later.
    pub(crate) fn find_by_timestamp(
        &self,
        at: TimestampMs,
        from: Offset,
    ) -> Result<Option<PositionedBatch>, LogError> {
        let times = self.time_index.view();
        let entry = match times.and_then(|times| times.last_where((1, 2), |entry| entry.timestamp < at.0)) {
            Err(error) if error.is_unusable_index() => None,
            other => other?,
        };

        let indexed = entry.map_or(self.base, |entry| self.base.plus(i64::from(entry.relative_offset())));
        self.view()?
            .walk_before(indexed.max(from))?
            .find(|batch| batch.header.max_timestamp >= at.0 && batch.header.last_offset() >= from.0)
    }

    pub(super) fn checked_position(&self, entry: Option<OffsetEntry>) -> Result<u64, LogError> {
        checked_position(entry, self.size, &self.path)
    }

    /// Prepares the segment for further appends. Scans the batches after the last index entry, because the
    /// indexes record neither their largest timestamp nor their size.
    pub(crate) fn resume(&mut self) -> Result<(), LogError> {
        let last_entry = self.offset_index.last()?;
        let mut walk = self.walk_from(self.checked_position(last_entry)?)?;
        let mut max = self.max_timestamp()?;
        while let Some(batch) = walk.next()? {
            if batch.header.max_timestamp > max.timestamp.0 {
                max = MaxTimestamp {
                    timestamp: TimestampMs(batch.header.max_timestamp),
                    offset: Offset(batch.header.last_offset()),
                };
            }
        }

        *self.max_timestamp.get_mut() = Some(max);
        self.bytes_since_index_entry = self.size - self.checked_position(last_entry)?;
        Ok(())
    }

    /// Truncates the segment at the batch that contains `offset`. Returns the new end offset.
    pub(crate) fn truncate_to(&mut self, offset: Offset, now: TimestampMs) -> Result<Offset, LogError> {
        self.invalidate_snapshots();
        let Some(first_removed) = self.find(offset)? else { return Ok(offset) };
        let end = offset.min(Offset(first_removed.header.base_offset)).max(self.base);

        self.file()?.set_len(first_removed.position).map_err(|e| LogError::io("truncate", self.path(), e))?;
        self.size = first_removed.position;
        self.size_at_open = self.size_at_open.min(self.size);
        self.file.set_unsynced();

        let below = |entry: &dyn Fn() -> i32| self.base.plus(i64::from(entry())) < end;
        self.offset_index.truncate_where(|entry| below(&|| entry.relative_offset))?;
        self.time_index.truncate_where(|entry| below(&|| entry.relative_offset))?;
        self.txn_index.truncate_to(end)?;

        *self.max_timestamp.get_mut() = None;
        if self.size == 0 {
            *self.first_timestamp.get_mut() = None;
            self.created = now;
        }
        self.resume()?;
        Ok(end)
    }
}
