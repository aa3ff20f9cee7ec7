//! Deletes remote segments: after their retention, when tiering is disabled, and when their topic is gone.
//!
//! A deletion is recorded before its objects are deleted, so that the next leader can finish it.

use std::sync::Arc;

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_quorum::MetadataImage;
use ottla_tiering::plan::{self, LeaderView};
use ottla_tiering::{RemoteSegment, SegmentState};
use tracing::info;

use super::{NextStep, StatePartition, TaskError, TieredPartition, TieredStorage, TieringCounter};
use crate::partition::PartitionError;

/// The maximum number of segments per deletion. Their objects fit into one S3 request.
const MAX_DELETE_BATCH: usize = 300;

impl TieredPartition {
    /// Raises the log start offset, or else deletes segments.
    pub(super) async fn expire(&self, view: &LeaderView) -> Result<NextStep, TaskError> {
        let storage = &self.storage;
        let partition = Arc::clone(&self.partition);
        let epoch = view.leader_epoch;

        let start = view.log_start_after_retention();
        let to_delete: Vec<_> = match view.config.tiering {
            Some(_) if start > view.lineage.start => {
                storage.blocking(move || Ok(partition.advance_log_start_offset(epoch, start)?)).await?;
                return Ok(NextStep::Now);
            }
            Some(_) => view.deletions().take(MAX_DELETE_BATCH).cloned().collect(),
            None => self.deletable_after_disabling(view).await?,
        };
        if to_delete.is_empty() {
            return Ok(NextStep::Later);
        }

        let partitions = Arc::clone(&storage.partitions);
        if !storage.blocking(move || Ok(partitions.checkpoint_log_starts(&[partition]))).await? {
            return Err(PartitionError::Storage("cannot write the log start offset checkpoint".into()).into());
        }

        self.counters.add(TieringCounter::DeleteRequests, to_delete.len() as u64);
        self.counters.count_if_error(TieringCounter::DeleteErrors, storage.delete(&to_delete).await)?;
        Ok(NextStep::Now)
    }

    /// Newest first: if tiering is enabled again, no replica may rely on the segments that overlap its log.
    async fn deletable_after_disabling(
        &self,
        view: &LeaderView,
    ) -> Result<Vec<Arc<RemoteSegment>>, TaskError> {
        let mut to_delete: Vec<_> = plan::deletable(&view.remote, view.now).cloned().collect();
        if !view.config.delete_remote_on_disable {
            to_delete.retain(|segment| segment.state == SegmentState::DeleteStarted);
        } else if !to_delete.is_empty() {
            // This broker's metadata may be stale, and tiering may have been enabled since.
            let image = self.storage.environment.fresh_image().await?;
            let config = self.storage.partitions.log_config(&image, &self.partition.name().topic);
            to_delete.retain(|_| config.tiering.is_none() && config.delete_remote_on_disable);
        }

        Ok(to_delete.split_off(to_delete.len().saturating_sub(MAX_DELETE_BATCH)))
    }
}

impl TieredStorage {
    /// Deletes the segments of deleted topics. The leader of each metadata partition does this, so that it
    /// also happens if the topic had no leader. If that leader makes no progress, other brokers that consume
    /// the partition do it.
    ///
    /// # Errors
    /// The store, the controller or the internal topic is not available.
    pub async fn delete_orphans(
        &self,
        log: StatePartition,
        cached_image: &MetadataImage,
    ) -> Result<(), TaskError> {
        let mut orphans = self.state.partitions(log);
        orphans.retain(|id| cached_image.topics.by_id(&id.topic_id).is_none());
        if orphans.is_empty() || !self.ownership.allows_writes(self.monotonic()) {
            return Ok(());
        }

        // Confirm with metadata that is newer than the list. With stale metadata, a new topic would look
        // deleted.
        let image = self.environment.fresh_image().await?;
        orphans.retain(|id| {
            image.topics.by_id(&id.topic_id).is_none() || !is_enforced(Invariant::ConfirmTopicDeletion)
        });

        let now = self.capped_now();
        for partition in orphans {
            let remote = self.state.remote_log(log, partition).unwrap_or_default();
            let to_delete: Vec<_> = plan::deletable(&remote, now).cloned().collect();
            for batch in to_delete.chunks(MAX_DELETE_BATCH) {
                self.delete(batch).await?;
            }
        }
        Ok(())
    }

    /// The bytes in the store that no partition counts any longer, because they are about to be deleted.
    pub(super) fn undeleted_bytes(&self, log: StatePartition, image: &MetadataImage) -> u64 {
        let mut bytes = 0;
        for partition in self.state.partitions(log) {
            let is_gone = image.topics.by_id(&partition.topic_id).is_none();
            let remote = self.state.remote_log(log, partition).unwrap_or_default();
            let to_delete = remote.all().filter(|segment| {
                segment.was_finished && (is_gone || segment.state == SegmentState::DeleteStarted)
            });
            bytes += to_delete.map(|segment| segment.size).sum::<u64>();
        }
        bytes
    }

    /// Deletes segments of one partition. An unfinished upload keeps its metadata, so that its objects are
    /// deleted a second time later.
    async fn delete(&self, segments: &[Arc<RemoteSegment>]) -> Result<(), TaskError> {
        let _permit = self.deleters.acquire(|| self.config().expiration_threads).await;
        if !self.ownership.allows_writes(self.monotonic()) {
            return Err(TaskError::Unavailable("the claim on the object store's prefix has expired".into()));
        }

        let except =
            |state| segments.iter().filter(|segment| segment.state != state).cloned().collect::<Vec<_>>();
        let to_start = except(SegmentState::DeleteStarted);
        let to_finish = except(SegmentState::CopyStarted);
        self.set_state(&to_start, SegmentState::DeleteStarted).await?;
        self.segments.delete(segments).await?;
        self.set_state(&to_finish, SegmentState::DeleteFinished).await?;

        if let Some(first) = segments.first() {
            let partition = format!("{}-{}", first.topic, first.partition.partition);
            info!(%partition, segments = segments.len(), "deleted segments from tiered storage");
        }
        Ok(())
    }
}
