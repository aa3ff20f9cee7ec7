//! Uploads the restored records of a partition to tiered storage, newest first. In this order the remote
//! segments never have a gap, the oldest one shows where to resume, and replicas recover the leader epochs in
//! the same way as after losing their epoch checkpoint.
//!
//! These uploads bypass the copier limit and the copy quota. Otherwise new segments would queue behind them
//! and fill the disk.

use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use ottla_client::admin::StoreState;
use ottla_log::{LeaderEpoch, Offset, SegmentExport, SegmentIndexes};

use super::{TaskError, TieredPartition, TieredStorage, TieringCounter};
use crate::partition::{ImportChunk, ImportError, ImportTarget, ImportTier, Partition, RemoteTier as _};

impl From<TaskError> for ImportError {
    fn from(error: TaskError) -> Self {
        Self(error.to_string())
    }
}

impl ImportTier for TieredStorage {
    fn accepts_imports(&self) -> Result<bool, ImportError> {
        Ok(self.is_ready_for_imports()?)
    }

    fn target(&self, partition: &Arc<Partition>) -> Option<Arc<dyn ImportTarget>> {
        let replica = self.replica(partition)?;
        Some(replica)
    }
}

impl TieredStorage {
    fn is_ready_for_imports(&self) -> Result<bool, TaskError> {
        let report = self.ownership.report(self.monotonic());
        if matches!(report.state, StoreState::Fenced | StoreState::Unreachable) {
            return Err(TaskError::Unavailable(report.message));
        }
        Ok(report.state == StoreState::Ready)
    }
}

impl ImportTarget for TieredPartition {
    fn offsets_to_import(&self) -> Option<Range<Offset>> {
        let restored = self.partition.offsets_in_backup();
        let remote = self.remote_log().filter(|log| !self.may_be_deleted(log))?;
        (self.partition.is_tiered() == Some(true))
            .then(|| restored.start..remote.contiguous_start(restored.end))
    }

    fn import(&self, epoch: LeaderEpoch, chunk: ImportChunk) -> BoxFuture<'_, Result<(), ImportError>> {
        async move { self.import_chunk(epoch, chunk).await.map_err(ImportError::from) }.boxed()
    }
}

impl TieredPartition {
    async fn import_chunk(&self, epoch: LeaderEpoch, chunk: ImportChunk) -> Result<(), TaskError> {
        let partition = &self.partition;
        let mut segments = chunk.records.into_staged().map_err(TaskError::CorruptSegment)?;
        if segments.is_empty() && chunk.is_oldest {
            // No record is left before this offset, and a remote segment cannot be empty.
            partition.advance_log_start_offset(epoch, chunk.end)?;
        }

        while let Some((export, indexes)) = segments.export_next().map_err(TaskError::CorruptSegment)? {
            if !self.import_segment(epoch, export, indexes).await? {
                break;
            }
        }

        // Deleting the staged files here does not block appends, unlike the later cleanup. Skip it for a
        // deleted replica, whose path may have been reused.
        if partition.is_restoring() {
            drop(segments.delete());
        }
        Ok(())
    }

    /// Uploads the newest segment that tiered storage lacks. Returns false if it is no longer needed, the
    /// store is not ready, or this broker is no longer the leader.
    async fn import_segment(
        &self,
        epoch: LeaderEpoch,
        mut export: SegmentExport,
        indexes: SegmentIndexes,
    ) -> Result<bool, TaskError> {
        export.generation = self.partition.lineage()?.generation;
        let is_next = self
            .offsets_to_import()
            .is_some_and(|missing| !missing.is_empty() && missing.end == export.offsets.end);
        if !is_next
            || self.partition.check_leader(epoch.0).is_err()
            || !self.storage.is_ready_for_imports()?
        {
            return Ok(false);
        }

        let size = export.size;
        self.counters.add(TieringCounter::CopyRequests, 1);
        self.counters.count_if_error(TieringCounter::CopyErrors, self.copy(epoch, export, indexes).await)?;
        self.counters.add(TieringCounter::CopyBytes, size);
        Ok(true)
    }
}
