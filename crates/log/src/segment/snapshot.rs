//! Read-only copies of a segment, for readers that do not hold the log's lock.
//!
//! A snapshot opens files by name when it needs them. So the segment marks its snapshots as outdated before
//! it truncates, renames or removes a file, and a reader checks that mark after it has read.

use super::Segment;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Segment {
    /// Takes a point-in-time snapshot of the segment. Does no I/O.
    pub(crate) fn snapshot(&self) -> Self {
        Self {
            disk: Arc::clone(&self.disk),
            path: Arc::clone(&self.path),
            file: Arc::clone(&self.file),
            offset_index: self.offset_index.read_only(),
            time_index: self.time_index.read_only(),
            txn_index: self.txn_index.snapshot(),
            max_timestamp: Mutex::new(*self.max_timestamp.lock()),
            first_timestamp: Mutex::new(None),
            is_outdated: Arc::clone(&self.is_outdated),
            ..*self
        }
    }

    /// Marks all snapshots that exist now as outdated.
    pub(crate) fn invalidate_snapshots(&mut self) {
        std::mem::take(&mut self.is_outdated).store(true, Ordering::SeqCst);
    }

    /// Whether the segment's files have changed, so that any result or error read from this snapshot must be
    /// discarded.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::SeqCst)
    }
}
