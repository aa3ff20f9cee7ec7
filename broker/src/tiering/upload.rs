//! Uploads one segment on the leader: publishes `CopyStarted`, writes the objects and publishes
//! `CopyFinished`. Every object thus has a metadata record, even if the broker crashes.

use std::slice;
use std::sync::Arc;

use ottla_log::{LeaderEpoch, Offset, SegmentExport, SegmentIndexes};
use ottla_tiering::plan::{LeaderView, NextUpload};
use ottla_tiering::{RemoteSegment, SegmentState, metadata};
use tracing::info;

use super::{NextStep, TaskError, TieredPartition, TieringCounter};
use crate::partition::{PartitionError, RemoteTier as _};

impl TieredPartition {
    pub(super) async fn upload(&self, view: &LeaderView) -> Result<NextStep, TaskError> {
        let storage = &self.storage;
        let base = match view.next_upload() {
            NextUpload::Segment(base) => base,
            NextUpload::WhenStable => return Ok(NextStep::Soon),
            NextUpload::Nothing => return Ok(NextStep::Later),
        };

        let _permit = storage.copiers.acquire(|| storage.config().copier_threads).await;
        let now = storage.monotonic();
        if storage.copy_quota.is_exceeded(now) || !storage.ownership.allows_writes(now) {
            return Ok(NextStep::Soon);
        }

        let size = view.backlog().first().map_or(0, |segment| segment.size);
        storage.copy_quota.record(usize::try_from(size).unwrap_or(usize::MAX), now);
        let exported = self.export(view.leader_epoch, base).await;
        let Some((export, indexes)) = self.counters.count_if_error(TieringCounter::CopyErrors, exported)?
        else {
            return Ok(NextStep::Soon);
        };

        self.counters.add(TieringCounter::CopyRequests, 1);
        self.counters.count_if_error(
            TieringCounter::CopyErrors,
            self.copy(view.leader_epoch, export, indexes).await,
        )?;
        self.counters.add(TieringCounter::CopyBytes, size);
        Ok(NextStep::Now)
    }

    /// `None` if the segment or the leadership is gone.
    async fn export(
        &self,
        epoch: LeaderEpoch,
        base: Offset,
    ) -> Result<Option<(SegmentExport, SegmentIndexes)>, TaskError> {
        let partition = Arc::clone(&self.partition);
        let now = self.storage.environment.now();
        let allows_gaps = self.storage.config().allows_gaps;

        let export = move || {
            let export = match partition.export_segment(epoch, base, now) {
                Err(PartitionError::NotLeader | PartitionError::FencedLeaderEpoch(_)) => None,
                export => export?.filter(|export| export.offsets.end > partition.log_start_offset()),
            };
            let Some(mut export) = export else { return Ok(None) };
            export.allows_gap |= allows_gaps;
            export.verify().map(|indexes| Some((export, indexes))).map_err(TaskError::CorruptSegment)
        };
        self.storage.blocking(export).await
    }

    pub(super) async fn copy(
        &self,
        epoch: LeaderEpoch,
        export: SegmentExport,
        indexes: SegmentIndexes,
    ) -> Result<(), TaskError> {
        let storage = &self.storage;
        let name = self.partition.name();
        let generation = export.generation;
        let uploader = (storage.node_id(), storage.environment.new_id()?);
        let now = storage.capped_now();
        let has_aborts = !indexes.transactions.is_empty();
        let segment = Arc::new(RemoteSegment::started(
            (name.topic.clone(), self.id),
            uploader,
            &export,
            has_aborts,
            now,
        ));

        let as_slice = slice::from_ref(&segment);
        storage
            .publish(storage.metadata_partition_of(self.id), vec![metadata::encode_start(&segment)?])
            .await?;
        let uploaded = self.write_objects(&segment, export, indexes).await;
        if uploaded.is_ok() {
            storage.environment.catch_up(storage.metadata_partition_of(self.id)).await?;
        }

        if uploaded.is_err() || !self.may_finish(&segment, epoch, generation) {
            // This only frees the space early. The record stays until a later upload covers its offsets.
            drop(storage.segments.delete(as_slice).await);
            return uploaded;
        }

        storage.set_state(as_slice, SegmentState::CopyFinished).await?;
        let start = segment.offsets.start;
        let end = segment.offsets.end.plus(-1);
        info!(partition = %name, %start, %end, bytes = segment.size, "uploaded a segment to tiered storage");
        Ok(())
    }

    async fn write_objects(
        &self,
        segment: &RemoteSegment,
        export: SegmentExport,
        indexes: SegmentIndexes,
    ) -> Result<(), TaskError> {
        // The second check alone would miss a store that has come back during the upload.
        self.storage.ownership.check_is_same_store().await?;
        self.storage.segments.upload(segment, export, indexes).await?;
        self.storage.ownership.check_is_same_store().await
    }

    /// Only the leader finishes an upload, and only if it adds offsets. Apache Kafka looks up an offset in
    /// the segment that starts last before it, so a segment within another would hide the end of that one.
    fn may_finish(&self, segment: &RemoteSegment, epoch: LeaderEpoch, generation: u64) -> bool {
        let (Ok(lineage), Some(remote)) = (self.partition.lineage(), self.remote_log()) else { return false };
        let backup_end = self.partition.offsets_in_backup().end;
        let adds_offsets = if segment.offsets.end <= backup_end {
            remote.contiguous_start(backup_end) == segment.offsets.end
        } else {
            remote.uploaded_end(&lineage) < segment.offsets.end
        };

        self.partition.check_leader(epoch.0).is_ok()
            && lineage.generation == generation
            && adds_offsets
            && remote.get(segment.id).is_some_and(|current| current.state == SegmentState::CopyStarted)
    }
}
