//! Reports each partition's log directory to the controller (AssignReplicasToDirs). It does not block or read
//! a clock, so both tokio (`node::monitor`) and the simulation can drive it.
//!
//! The driver calls [`DirAssignmentReporter::next_request`] at startup and at the deadline. Without a
//! deadline, it calls it after each new image and when [`ReplicaManager::assignments_changed`] returns.

use std::collections::BTreeMap;

use ottla_common::clock::Millis;
use ottla_common::peer::PeerError;
use ottla_quorum::image::MetadataImage;
use ottla_wire::messages::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use ottla_wire::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};
use ottla_wire::{ErrorCode, Uuid};
use tracing::warn;

use super::{Placement, ReplicaManager};

const RETRY_BACKOFF_MS: i64 = 1_000;

/// Retries the request until the controller accepts it.
#[derive(Debug, Default)]
pub(crate) struct DirAssignmentReporter {
    retry_at: Option<Millis>,
}

impl DirAssignmentReporter {
    /// The request to send if any directory assignment in `image` is outdated. Pass its response to
    /// [`DirAssignmentReporter::handle_response`] before calling this again.
    pub(crate) fn next_request(
        &mut self,
        partitions: &ReplicaManager,
        image: &MetadataImage,
        broker_epoch: i64,
    ) -> Option<AssignReplicasToDirsRequest> {
        self.retry_at = None;
        let misplaced = partitions.unreported_dir_assignments(image);
        (!misplaced.is_empty()).then(|| request(partitions.config.node_id, broker_epoch, &misplaced))
    }

    /// Schedules a retry if the request failed.
    pub(crate) fn handle_response(
        &mut self,
        result: Result<AssignReplicasToDirsResponse, PeerError>,
        now: Millis,
    ) {
        let error = match result {
            Ok(response) if response.error_code == 0 => return,
            Ok(response) => ErrorCode::try_from(response.error_code).unwrap_or_default().to_string(),
            Err(error) => error.to_string(),
        };

        warn!(error, "failed to report log directory assignments to the controller; retrying");
        self.retry_at = Some(now.plus(RETRY_BACKOFF_MS));
    }

    /// The time at which a failed request is retried.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        self.retry_at
    }
}

fn request(broker_id: i32, broker_epoch: i64, placements: &[Placement]) -> AssignReplicasToDirsRequest {
    let mut by_directory: BTreeMap<Uuid, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
    for (topic_id, partition_index, directory) in placements {
        let partition = PartitionData { partition_index: *partition_index, ..Default::default() };
        by_directory.entry(*directory).or_default().entry(*topic_id).or_default().push(partition);
    }

    let topic = |(topic_id, partitions)| TopicData { topic_id, partitions, ..Default::default() };
    let directory = |(id, topics): (Uuid, BTreeMap<_, _>)| DirectoryData {
        id,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    };
    let directories = by_directory.into_iter().map(directory).collect();
    AssignReplicasToDirsRequest { broker_id, broker_epoch, directories, ..Default::default() }
}
