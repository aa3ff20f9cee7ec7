//! Splits a partition's backed-up records into chunks that can be converted to segments independently. An
//! *extent* is one partition's consecutive batches in a backup object.

use std::ops::Range;

use ottla_log::Offset;

use super::partition::PartitionPlan;

/// An offset range of a partition that starts at an extent boundary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreChunk {
    /// It can start below the log start offset.
    pub offsets: Range<Offset>,
    /// The bytes to download.
    pub bytes: u64,
    /// The producer ID and the first offset of each transaction that is open at its start.
    pub open_transactions: Vec<(i64, Offset)>,
}

impl PartitionPlan {
    /// Returns the newest part of `missing`. It exceeds `max_bytes` only to include at least one batch, so a
    /// chunk without batches covers all of `missing`.
    pub fn newest_chunk(&self, missing: &Range<Offset>, max_bytes: u64) -> RestoreChunk {
        let oldest = self.extents.partition_point(|extent| extent.offsets.end <= missing.start);
        let mut first = self.extents.partition_point(|extent| extent.offsets.start < missing.end);
        let mut bytes = 0_u64;
        let mut has_batches = false;
        for extent in self.extents_in(missing).iter().rev() {
            if has_batches && bytes.saturating_add(extent.bytes) > max_bytes {
                break;
            }
            bytes = bytes.saturating_add(extent.bytes);
            has_batches |= extent.bytes > 0 && extent.offsets.end <= missing.end;
            first -= 1;
        }

        let start = self.extents.get(first).unwrap_or(&self.added).offsets.start;
        let start = if first <= oldest { start.min(missing.start) } else { start };
        let previous = first.checked_sub(1).and_then(|index| self.extents.get(index));
        let open = previous.into_iter().flat_map(|extent| &extent.open);
        RestoreChunk {
            offsets: start..missing.end,
            bytes,
            open_transactions: open.map(|transaction| (transaction.producer_id, transaction.first)).collect(),
        }
    }
}
