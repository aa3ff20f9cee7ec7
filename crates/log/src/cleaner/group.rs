//! Groups the source segments that are merged into one cleaned segment.

use super::SourceSegment;
use crate::config::LogConfig;
use crate::types::Offset;

/// Splits `sources` into runs that fit into one segment: by bytes, by index size and by the range of offsets.
///
/// The offsets of the last source end below `end`.
pub(super) fn group<'a>(
    sources: &'a [SourceSegment],
    config: &LogConfig,
    end: Offset,
) -> Vec<&'a [SourceSegment]> {
    let mut groups = Vec::new();
    let mut rest = sources;
    while let Some(first) = rest.first() {
        let mut capacity = RemainingCapacity {
            base: first.base,
            bytes: u64::from(config.segment_bytes),
            index_bytes: u64::from(config.segment_index_bytes),
        };
        capacity.bytes = capacity.bytes.saturating_sub(first.size);
        capacity.index_bytes = capacity.index_bytes.saturating_sub(first.index_bytes);

        let more = rest.iter().skip(1).take_while(|source| capacity.try_add(source, end)).count();
        let (merged, remaining) = rest.split_at_checked(1 + more).unwrap_or((rest, &[]));
        groups.push(merged);
        rest = remaining;
    }
    groups
}

/// Whether the cleaned segment for `group` can start at the earlier offset `base`. The group's last segment
/// must have a batch, which marks the end of the extended offset range.
pub(super) fn can_start_at(group: &[SourceSegment], base: Offset) -> bool {
    group.last().is_some_and(|last| last.size > 0 && fits_index(base, last.next_base.plus(-1)))
}

/// Indexes store an offset in 32 bits, relative to the base offset.
fn fits_index(base: Offset, offset: Offset) -> bool {
    offset.0.saturating_sub(base.0) <= i64::from(i32::MAX)
}

struct RemainingCapacity {
    base: Offset,
    bytes: u64,
    index_bytes: u64,
}

impl RemainingCapacity {
    fn try_add(&mut self, source: &SourceSegment, end: Offset) -> bool {
        let last = source.next_base.min(end).plus(-1);
        let (Some(bytes), Some(index_bytes)) =
            (self.bytes.checked_sub(source.size), self.index_bytes.checked_sub(source.index_bytes))
        else {
            return false;
        };
        if !fits_index(self.base, last) {
            return false;
        }

        (self.bytes, self.index_bytes) = (bytes, index_bytes);
        true
    }
}
