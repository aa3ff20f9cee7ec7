//! Compaction (`cleanup.policy=compact`): the last record of each key stays, at its offset and in its order.
//!
//! A cleaning has three steps. [`Log::cleaning`] takes a note of the segments, under the log's lock.
//! [`Cleaning::run`] then reads the dirty segments into an [`OffsetMap`] and writes all segments below anew,
//! without the records that a later one supersedes. It takes the lock again only to put each new segment in
//! place of its sources.
//!
//! Invariants:
//! - nothing at or above min(last stable offset, active segment, `min.compaction.lag.ms`, recovery point)
//!   changes;
//! - a tombstone stays for `delete.retention.ms` after the first cleaning that saw it (KIP-534: the batch's
//!   header has the time);
//! - the last batch of each producer and the last batch of every written segment stay, if need be without
//!   records: so sequence numbers are not lost, nor the offsets up to the next segment. Recovery takes the
//!   range of an interrupted swap from that batch, and tiering takes an empty file for a lost segment;
//! - a segment with nothing but the empty batch at its end is merged into the next one of the same cleaning,
//!   without that batch. librdkafka fails after about ten responses that have batches but no records;
//! - a crash at any step leaves the old segments or the new one, as `log/swap.rs` says.
//!
//! Records of committed transactions are cleaned like all others. Those of aborted transactions go at once,
//! and supersede nothing. A marker goes in two steps (`markers`): the first cleaning that meets no batch of
//! its transaction gives it a delete horizon, and one after that time removes it. It stays while its
//! producer's epoch is nowhere else in the log, and while the caller [keeps markers](Cleaning::keep_markers).
//!
//! [`Log::cleaning`]: crate::Log::cleaning

mod build;
mod filter;
mod group;
mod markers;
mod offset_map;
mod raw_record;
mod round;
mod token_bucket;
mod writer;

#[cfg(test)]
mod tests;

pub use crate::log::cleaning::{CleanError, Cleanable, Cleaning, LogAccess, filthiest};
pub use offset_map::{DEFAULT_LOAD_FACTOR, OffsetMap};
pub use round::Cleaned;
pub use token_bucket::TokenBucket;

use crate::log::cleaning::{Aborted, Replacement, Source};

/// How much memory one cleaning may use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Buffers {
    /// Bytes of the offset map: `log.cleaner.dedupe.buffer.size` divided by the threads.
    pub dedupe_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`: how full the map may become, above 0 and up to 1.
    pub load_factor: f64,
    /// Bytes read and bytes written at a time: half of `log.cleaner.io.buffer.size` divided by the threads. A
    /// larger batch is read whole.
    pub io_bytes: usize,
}

impl Default for Buffers {
    fn default() -> Self {
        Self { dedupe_bytes: 128 << 20, load_factor: DEFAULT_LOAD_FACTOR, io_bytes: 256 << 10 }
    }
}

/// Learns of every byte read and written. It may wait, to keep a cleaning within
/// `log.cleaner.io.max.bytes.per.second`.
pub trait Pace {
    /// Called after `bytes` were read, or before they are written. False ends the cleaning.
    fn spend(&mut self, bytes: usize) -> bool;
}

/// Never waits: the cleaning is as fast as the disk.
#[derive(Clone, Copy, Debug)]
pub struct Unhurried;

impl Pace for Unhurried {
    fn spend(&mut self, _: usize) -> bool {
        true
    }
}
