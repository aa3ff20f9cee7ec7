//! Checks that the configured location has the segments that the cluster has uploaded. Otherwise a mistyped
//! property or an outdated copy of the bucket would split them between two locations.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use ottla_store::StoreErrorKind;
use ottla_tiering::{PartitionId, RemoteSegment, SegmentState, TieringError};

use super::{StatePartition, TaskError, TieredStorage};

/// The number of segments to probe under a prefix that has no claims (ownership marker objects).
const SAMPLES: usize = 10;

impl TieredStorage {
    /// A prefix without this cluster's recent claims must have some of its segments, if there are any.
    pub(super) async fn check_unclaimed_location(&self) -> Result<(), TaskError> {
        let logs = (0..self.config().metadata_partitions).map(StatePartition::Metadata);
        try_join_all(logs.clone().map(|log| self.load(log))).await?;

        let partitions = logs.flat_map(|log| self.state.partitions(log));
        let samples: Vec<_> = partitions.filter_map(|id| self.last_segment(id)).take(SAMPLES).collect();

        let mut result = Ok(());
        for segment in samples {
            result = self.check_segment_exists(&segment).await;
            if !matches!(result, Err(TaskError::WrongLocation(_))) {
                break;
            }
        }
        result
    }

    /// Detects an outdated copy of the bucket, which has valid claims but lacks this broker's newest segment.
    pub(super) async fn check_newest_segment(&self) -> Result<(), TaskError> {
        let image = self.environment.fresh_image().await?;
        let mut local_partitions = Vec::new();
        for topic in image.topics.iter() {
            let hosted =
                topic.partitions.iter().filter(|(_, state)| state.replicas.contains(&self.node_id()));
            if self.partitions.log_config(&image, &topic.name).tiering.is_some() {
                local_partitions
                    .extend(hosted.map(|(&partition, _)| PartitionId { topic_id: topic.id, partition }));
            }
        }

        let logs: BTreeSet<_> = local_partitions.iter().map(|id| self.metadata_partition_of(*id)).collect();
        // One offline metadata partition must not stop the uploads of all others.
        join_all(logs.into_iter().map(|log| self.load(log))).await;

        let newest = local_partitions
            .into_iter()
            .filter_map(|id| self.last_segment(id))
            .max_by_key(|segment| segment.state_changed_at);
        let Some(newest) = newest else { return Ok(()) };
        self.check_segment_exists(&newest).await
    }

    fn last_segment(&self, id: PartitionId) -> Option<Arc<RemoteSegment>> {
        self.state.remote_log(self.metadata_partition_of(id), id)?.finished().next_back().cloned()
    }

    pub(super) async fn check_segment_exists(&self, segment: &RemoteSegment) -> Result<(), TaskError> {
        let missing = match self.segments.check_manifest(segment).await {
            Err(TieringError::Store(error)) if error.kind == StoreErrorKind::NotFound => error,
            // A corrupt manifest still proves that the location is correct.
            Err(error) if error.is_corruption() => return Ok(()),
            result => return Ok(result?),
        };

        let log = self.metadata_partition_of(segment.partition);
        self.environment.catch_up(log).await?;
        let remote = self.state.remote_log(log, segment.partition).unwrap_or_default();
        Err(match remote.get(segment.id) {
            Some(current) if current.state == SegmentState::CopyFinished => TaskError::WrongLocation(missing),
            _ => TaskError::Unavailable("a remote segment expired during the check of the store".into()),
        })
    }
}
