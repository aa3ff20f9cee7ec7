//! Log compaction (`cleanup.policy=compact`): retains the latest record of each key, preserving offsets and
//! order.
//!
//! A compaction run has three steps. [`Log::prepare_compaction`] snapshots the segment list under the log's
//! lock. [`CompactionJob::run`] reads the dirty segments into an offset map, and rewrites all segments up
//! to the end of the map without the superseded records. It reacquires the lock only to swap each new segment
//! in for its sources.
//!
//! Invariants:
//! - Nothing at or above min(last stable offset, active segment, `min.compaction.lag.ms`, recovery point)
//!   changes.
//! - A tombstone is retained for `delete.retention.ms` after the first run that covered it. The batch header
//!   stores this delete horizon (KIP-534).
//! - The last batch of each producer and of each written segment is retained, if necessary as an empty batch.
//!   This preserves sequence numbers and the offset range up to the next segment. Recovery derives the range
//!   of an interrupted swap from that batch, and tiering treats an empty file as a lost segment.
//! - A segment that contains only this final empty batch is merged into the next segment of the same run, and
//!   the batch is dropped. librdkafka fails after about ten responses that have batches but no records.
//! - Records are streamed, so memory use does not depend on a batch's decompressed size. See `rewrite`.
//! - A crash at any step leaves either the old segments or the new one. See `log/swap.rs`.
//!
//! Records of committed transactions are compacted like any others. Aborted records are removed immediately
//! and supersede nothing. A marker is removed in two steps (see `markers`): the first run that finds no batch
//! of its transaction sets a delete horizon, and a run after that time removes it. It is retained while no
//! other batch records its producer's epoch, or while the caller
//! [keeps markers](CompactionJob::keep_markers).
//!
//! [`Log::prepare_compaction`]: crate::Log::prepare_compaction

mod build;
mod filter;
mod group;
mod markers;
mod offset_map;
mod rewrite;
mod round;
mod scan;
mod token_bucket;
mod writer;

#[cfg(test)]
mod tests;

pub use crate::log::cleaning::{CleanError, CleanableRange, CompactionJob, LogAccess, filthiest};
pub use offset_map::DEFAULT_LOAD_FACTOR;
pub use round::CleaningStats;
pub use token_bucket::TokenBucket;

use crate::log::cleaning::{AbortedTxnRanges, ReplacementSegment, SourceSegment};
use offset_map::OffsetMap;

/// Memory limits of one compaction run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanerBuffers {
    /// Size of the offset map: `log.cleaner.dedupe.buffer.size` divided by the thread count.
    pub dedupe_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`: how full the map may become, above 0 and up to 1.
    pub load_factor: f64,
    /// Size of each read and write: half of `log.cleaner.io.buffer.size`, divided by the thread count. A
    /// larger batch is still read in full.
    pub io_bytes: usize,
}

impl Default for CleanerBuffers {
    fn default() -> Self {
        Self { dedupe_bytes: 128 << 20, load_factor: DEFAULT_LOAD_FACTOR, io_bytes: 256 << 10 }
    }
}

/// Accounts for all cleaner I/O, and may block to enforce `log.cleaner.io.max.bytes.per.second`.
pub trait IoThrottler {
    /// Called after reading `bytes`, or before writing them. Returning `false` aborts the run.
    fn maybe_throttle(&mut self, bytes: usize) -> bool;
}

/// A throttler that never blocks.
#[derive(Clone, Copy, Debug)]
pub struct Unthrottled;

impl IoThrottler for Unthrottled {
    fn maybe_throttle(&mut self, _: usize) -> bool {
        true
    }
}
