//! A replica's leader epoch history. After an unclean election, the store can hold other records for the
//! same offsets, and only this history tells them apart.

use ottla_log::{EpochStart, LeaderEpoch, LogView, Offset};

use crate::RemoteSegment;

/// The offsets and leader epochs of a replica's log at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    /// The log start offset.
    pub start: Offset,
    /// The local log start offset.
    pub local_start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// Oldest first.
    pub epochs: Vec<EpochStart>,
    /// [`LogView::generation`].
    pub generation: u64,
}

impl Lineage {
    /// The current state of `log`.
    #[must_use]
    pub fn of(log: &LogView) -> Self {
        Self {
            start: log.start_offset(),
            local_start: log.local_start_offset(),
            end: log.end_offset(),
            epochs: log.leader_epochs().to_vec(),
            generation: log.generation(),
        }
    }

    /// The offset below which the segment's records are this log's. `None` if they have none in common.
    #[must_use]
    pub fn usable_end(&self, segment: &RemoteSegment) -> Option<Offset> {
        let end = segment.common_end(|epoch| self.end_of(epoch));
        (end > segment.offsets.start.max(self.start)).then_some(end)
    }

    /// Whether the whole segment belongs to this log.
    #[must_use]
    pub fn contains(&self, segment: &RemoteSegment) -> bool {
        self.usable_end(segment) == Some(segment.offsets.end)
    }

    /// The leader epoch of an offset.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.iter().rfind(|entry| entry.start <= offset).map(|entry| entry.epoch)
    }

    fn end_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let index = self.epochs.binary_search_by_key(&epoch, |entry| entry.epoch).ok()?;
        Some(self.epochs.get(index + 1).map_or(self.end, |next| next.start))
    }
}
