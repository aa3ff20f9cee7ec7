//! Uploads the records of a restored partition, newest first. So the remote segments never have a gap, they
//! show where to resume, and every replica learns their leader epochs as it does after losing its own.
//!
//! These uploads use neither the copiers nor the quota. New segments would wait for them and fill the disk.

use std::ops::Range;

use ottla_client::admin::StoreState;
use ottla_log::{LeaderEpoch, Offset, SegmentExport, SegmentIndexes};

use super::{TaskError, TieredPartition, TieredStorage, TieringCounter};
use crate::partition::RemoteTier as _;

impl TieredStorage {
    /// Whether uploads are allowed. They are not while the first check of the prefix is running.
    ///
    /// # Errors
    /// Another cluster owns the prefix, or the store has failed.
    pub fn accepts_imports(&self) -> Result<bool, TaskError> {
        let report = self.ownership.report(self.monotonic());
        if matches!(report.state, StoreState::Fenced | StoreState::Unreachable) {
            return Err(TaskError::Unavailable(report.message));
        }
        Ok(report.state == StoreState::Ready)
    }
}

impl TieredPartition {
    /// The restored offsets that tiered storage lacks. `None` while that is unknown.
    pub fn missing_history(&self) -> Option<Range<Offset>> {
        let restored = self.partition.offsets_in_backup();
        let remote = self.remote_log().filter(|it| !self.may_be_deleted(it))?;
        (self.partition.is_tiered() == Some(true)).then(|| restored.start..remote.covered_from(restored.end))
    }

    /// Uploads the segment that ends [`Self::missing_history`]. Returns false if it is no longer needed.
    ///
    /// # Errors
    /// The store, the disk or another node failed.
    pub async fn import(
        &self,
        epoch: LeaderEpoch,
        mut export: SegmentExport,
        indexes: SegmentIndexes,
    ) -> Result<bool, TaskError> {
        export.generation = self.partition.lineage()?.generation;
        let is_next = self.missing_history().is_some_and(|it| !it.is_empty() && it.end == export.offsets.end);
        if !is_next || self.partition.check_leader(epoch.0).is_err() || !self.storage.accepts_imports()? {
            return Ok(false);
        }

        let size = export.size;
        self.counters.add(TieringCounter::CopyRequests, 1);
        self.counters.check(TieringCounter::CopyErrors, self.copy(epoch, export, indexes).await)?;
        self.counters.add(TieringCounter::CopyBytes, size);
        Ok(true)
    }
}
