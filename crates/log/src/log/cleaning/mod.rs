//! Types shared by the log and the cleaner: a snapshot of the segments to compact, and their replacement.

mod aborted;
mod select;
mod source;

pub(crate) use aborted::AbortedTxnRanges;
pub use select::{CleanableRange, filthiest};
pub(crate) use source::SourceSegment;

use super::Log;
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::error::LogError;
use crate::producer::LastProducerBatch;
use crate::segment::Segment;
use crate::types::Offset;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

/// A snapshot of a log for one compaction run. See [`Log::prepare_compaction`].
#[derive(Debug)]
#[must_use = "run it"]
pub struct CompactionJob {
    pub(crate) dir: PathBuf,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) config: LogConfig,
    /// All segments below `first_uncleanable`.
    pub(crate) sources: Vec<SourceSegment>,
    pub(crate) aborted: AbortedTxnRanges,
    /// The last batch or marker of each active producer, which must be retained.
    pub(crate) producers: HashMap<i64, LastProducerBatch>,
    pub(crate) keeps_markers: bool,
    pub(crate) first_dirty: Offset,
    /// The file position of `first_dirty` in its segment.
    pub(crate) dirty_position: u64,
    /// Base offset of the first uncleanable segment.
    pub(crate) first_uncleanable: Offset,
    /// The truncation count of the [`Log`] at the time of the snapshot.
    pub(crate) truncations: u64,
}

/// A cleaned segment that is ready to replace its sources.
#[derive(Debug)]
pub(crate) struct ReplacementSegment {
    pub segment: Segment,
    /// Base offset and size of each source segment.
    pub sources: Vec<(Offset, u64)>,
    pub truncations: u64,
    /// Whether compaction removed any transaction marker.
    pub dropped_markers: bool,
}

/// The reason a compaction run ended early. Completed swaps remain, and other segments are unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CleanError {
    /// The throttler aborted the run.
    #[error("cleaning was interrupted")]
    Interrupted,
    /// The log was truncated or deleted, or retention removed segments, during the run.
    #[error("log changed while it was being cleaned")]
    LogChanged,
    /// A batch needs more memory than the limit allows. Skipping it could bring back deleted keys.
    #[error("{0}")]
    NeedsMemory(String),
    /// Files cannot be read or written, or are corrupt.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Lets the cleaner lock the log for the short steps that need it.
pub trait LogAccess {
    /// Runs `work` under the log's write lock. Returns `None` if the log no longer exists.
    fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R>;
}
