//! Caches the positions of the newest batches, so that fetches at the log end need no file search.

use crate::segment::{BatchInfo, PositionedBatch};
use crate::types::Offset;
use parking_lot::Mutex;
use std::collections::VecDeque;

const CAPACITY: usize = 64;

/// A batch's offsets and its byte range in the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchLocation {
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub position: u64,
    pub end: u64,
}

impl From<&PositionedBatch> for BatchLocation {
    fn from(batch: &PositionedBatch) -> Self {
        Self {
            base_offset: Offset(batch.header.base_offset),
            last_offset: Offset(batch.header.last_offset()),
            position: batch.position,
            end: batch.end(),
        }
    }
}

/// The last batches of the active segment, contiguous up to its end.
#[derive(Debug, Default)]
pub(super) struct TailCache(Mutex<VecDeque<BatchLocation>>);

impl TailCache {
    /// Adds a batch that was written at `position`.
    pub(super) fn push(&self, batch: &BatchInfo, position: u64) {
        let mut batches = self.0.lock();
        if batches.len() == CAPACITY {
            batches.pop_front();
        }

        batches.push_back(BatchLocation {
            base_offset: batch.base_offset,
            last_offset: batch.last_offset,
            position,
            end: position + u64::try_from(batch.size).unwrap_or_default(),
        });
    }

    /// The first batch whose last offset is at least `offset`, if the cache covers that offset.
    pub(super) fn find(&self, offset: Offset) -> Option<BatchLocation> {
        let batches = self.0.lock();
        if offset < batches.front()?.base_offset {
            return None;
        }
        batches.get(batches.partition_point(|batch| batch.last_offset < offset)).copied()
    }

    /// The batch that spans the byte at `position`, if it is cached.
    pub(super) fn find_by_position(&self, position: u64) -> Option<BatchLocation> {
        let batches = self.0.lock();
        let count = batches.partition_point(|batch| batch.end <= position);
        batches.get(count).filter(|batch| batch.position <= position).copied()
    }
}
