//! Bootstraps a follower whose next records are only in tiered storage. Its log restarts at the end of a
//! remote segment, with that segment's leader epochs and producer snapshot. Other partitions keep fetching
//! meanwhile.

use std::sync::Arc;

use ottla_log::Offset;
use ottla_tiering::RemoteSegment;
use tracing::info;

use super::{TaskError, TieredPartition, TieringCounter};
use crate::partition::RemoteTier as _;

/// Special ListOffsets timestamps.
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

impl TieredPartition {
    pub(super) async fn bootstrap(&self) -> Result<(), TaskError> {
        let storage = &self.storage;
        let leadership = self.partition.leadership();
        let leader = (leadership.leader, leadership.epoch);
        let local_log = self.partition.lineage()?;

        let list_offset =
            |timestamp| storage.environment.list_offset(leader, self.partition.name().clone(), timestamp);
        let start = list_offset(EARLIEST).await?;
        let mut target = list_offset(EARLIEST_LOCAL).await?;
        if local_log.end.max(start) >= target {
            return Ok(());
        }

        if storage.config().follower_skips_uploaded && local_log.start == local_log.end {
            // Leaders before Kafka 4.2 do not know this timestamp (KIP-1023).
            target = target.max(list_offset(EARLIEST_PENDING_UPLOAD).await.unwrap_or(target));
        }

        self.counters.add(TieringCounter::BootstrapRequests, 1);
        self.counters
            .count_if_error(TieringCounter::BootstrapErrors, self.restart(leader, start, target).await)
    }

    async fn restart(&self, leader: (i32, i32), start: Offset, target: Offset) -> Result<(), TaskError> {
        let storage = &self.storage;
        let prefix =
            storage.segments.prefix_through(start, &*self.segment_reaching(leader, target).await?).await?;

        let partition = Arc::clone(&self.partition);
        let partitions = Arc::clone(&storage.partitions);
        let now = storage.environment.now();
        let restart = move || {
            let end = partition.restart_after(leader.1, &prefix, now)?;
            info!(partition = %partition.name(), %start, %end, "this follower continues after the records in tiered storage");
            // If this fails, the fetcher writes the checkpoints before its next append.
            partitions.checkpoint_truncations_of([partition]);
            Ok(())
        };
        storage.blocking(restart).await
    }

    /// The first segment that ends at or after `target` without a gap, and is wholly in the leader's log.
    async fn segment_reaching(
        &self,
        leader: (i32, i32),
        target: Offset,
    ) -> Result<Arc<RemoteSegment>, TaskError> {
        let remote = self.remote_log().unwrap_or_default();
        let name = self.partition.name();
        let mut candidates: Vec<_> = remote
            .finished()
            .filter(|segment| (segment.offsets.start..=segment.offsets.end).contains(&target))
            .collect();
        candidates.sort_by_key(|segment| segment.offsets.end);

        for segment in candidates {
            let Some(epoch) = segment.epoch_at(segment.offsets.end.plus(-1)) else { continue };
            if self.storage.environment.epoch_end(leader, name.clone(), epoch).await?
                >= Some(segment.offsets.end)
            {
                return Ok(Arc::clone(segment));
            }
        }

        Err(TaskError::Unavailable(format!(
            "no remote segment reaches the leader's local log at offset {target} yet"
        )))
    }
}
