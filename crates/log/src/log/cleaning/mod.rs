//! What the log and the cleaner exchange: a snapshot of the segments to clean, and their replacement.

mod aborted;
mod select;
mod source;

pub(crate) use aborted::Aborted;
pub use select::{Cleanable, filthiest};
pub(crate) use source::Source;

use super::Log;
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::error::LogError;
use crate::producer::Trace;
use crate::segment::Segment;
use crate::types::Offset;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

/// A log as it was when its cleaning began. See [`Log::cleaning`].
#[derive(Debug)]
#[must_use = "run it"]
pub struct Cleaning {
    pub(crate) dir: PathBuf,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) config: LogConfig,
    /// All segments below `upper`.
    pub(crate) sources: Vec<Source>,
    pub(crate) aborted: Aborted,
    /// What must stay of each producer.
    pub(crate) producers: HashMap<i64, Trace>,
    pub(crate) keeps_markers: bool,
    pub(crate) first_dirty: Offset,
    /// Where `first_dirty` lies in its segment.
    pub(crate) dirty_position: u64,
    /// Base of the first segment that stays as it is.
    pub(crate) upper: Offset,
    /// [`Log`]'s count of truncations.
    pub(crate) truncations: u64,
}

/// A cleaned segment that is to take the place of others.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub segment: Segment,
    /// Base and size of each segment that it is made from.
    pub sources: Vec<(Offset, u64)>,
    pub truncations: u64,
    /// Markers of its sources are not in it.
    pub lacks_markers: bool,
}

/// Why a cleaning ended early. Segments that it had replaced stay replaced; the others are as they were.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CleanError {
    /// [`Pace::spend`](crate::cleaner::Pace::spend) returned false.
    #[error("cleaning was interrupted")]
    Interrupted,
    /// The log was truncated, deleted, or lost segments to retention meanwhile.
    #[error("log changed while it was being cleaned")]
    Changed,
    /// Files cannot be read or written, or are damaged.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Lets a cleaning lock its log for the short steps that need it.
pub trait LogAccess {
    /// Runs `work` with the log locked for writing; `None` if there is no log any more.
    fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R>;
}
