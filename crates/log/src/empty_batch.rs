//! Batches without records, which stand for offsets that a restore cannot fill.

use std::ops::Range;

use ottla_wire::batch::{BatchBuilder, BatchHeader};

use crate::types::{LeaderEpoch, Offset, TimestampMs};

/// The most offsets that a batch can span, and a segment too. The gap after a restore consists of such
/// batches, and nothing else spans as many.
pub const GAP_BATCH_OFFSETS: i64 = 1 << 31;

/// A batch that spans `offsets`, which must not be empty. If they are too many, it spans only the last.
#[must_use]
pub fn empty_batch(offsets: Range<Offset>, epoch: LeaderEpoch, max_timestamp: TimestampMs) -> Vec<u8> {
    let last = offsets.end.0.saturating_sub(1);
    let mut header = BatchHeader::parse(&BatchBuilder::new(0).build()).expect("a new batch has a header");
    header.last_offset_delta = i32::try_from(last.saturating_sub(offsets.start.0)).unwrap_or(0);
    header.base_offset = last - i64::from(header.last_offset_delta);
    header.partition_leader_epoch = epoch.0;
    header.max_timestamp = max_timestamp.0;
    header.seal(&[]);
    header.to_bytes().to_vec()
}
