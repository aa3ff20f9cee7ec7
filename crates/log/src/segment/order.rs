//! Validates the offsets of a segment's batches, because the CRC does not cover a batch's base offset.

use super::PositionedBatch;
use crate::types::Offset;
use std::fmt;
use std::ops::Range;

/// Checks that consecutive batches stay within their segment's offsets and never go backwards.
#[derive(Debug)]
pub(crate) struct OffsetOrder {
    segment: Range<Offset>,
    /// The offset after the last batch.
    next: Offset,
    /// The previous batch, and the lowest offset at which it was allowed to start.
    previous: Option<(PositionedBatch, Offset)>,
}

/// A batch whose offsets are impossible at its position.
#[derive(Debug)]
pub(crate) struct OutOfOrderBatch {
    pub batch: PositionedBatch,
    /// The offset range allowed at the batch's position.
    pub allowed: Range<Offset>,
}

impl OffsetOrder {
    /// Creates a checker for a segment with this offset range. The first batch must start at or above `next`.
    pub(crate) fn new(segment: Range<Offset>, next: Offset) -> Self {
        Self { segment, next, previous: None }
    }

    /// Checks the next batch. The error may be about the previous one: a base offset that is too large looks
    /// like a compaction gap until the batch after it goes backwards.
    pub(crate) fn check(&mut self, batch: PositionedBatch) -> Result<(), Box<OutOfOrderBatch>> {
        let base = Offset(batch.header.base_offset);
        let last = Offset(batch.header.last_offset());
        if base < self.next
            && let Some((previous, start)) = self.previous
            && start.plus(i64::from(previous.header.last_offset_delta)) < base
        {
            return Err(Box::new(OutOfOrderBatch { batch: previous, allowed: start..base }));
        }
        if base < self.next || last < base || last >= self.segment.end {
            return Err(Box::new(OutOfOrderBatch { batch, allowed: self.next..self.segment.end }));
        }

        (self.previous, self.next) = (Some((batch, self.next)), last.plus(1));
        Ok(())
    }
}

impl fmt::Display for OutOfOrderBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { batch: PositionedBatch { header, position }, allowed } = self;
        write!(
            f,
            "at position {position}: the batch has offsets {} to {}, but must lie within {} to {}, so it \
             is corrupt",
            header.base_offset,
            header.last_offset(),
            allowed.start,
            allowed.end.plus(-1),
        )
    }
}
