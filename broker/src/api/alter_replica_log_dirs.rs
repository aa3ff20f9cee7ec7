//! AlterReplicaLogDirs (34): moves replicas between the log directories of this broker (KIP-113). The
//! response only confirms that a move has started. DescribeLogDirs reports its progress.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::clock;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use ottla_wire::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use ottla_wire::{ErrorCode, Str};
use tracing::warn;

use super::RequestContext;
use crate::broker::Broker;
use crate::partition::TopicPartition;

/// A request can name thousands of partitions with one long topic name or path.
const MAX_LOGGED_FAILURES: usize = 100;

/// The target directory of each partition. If the request names a partition twice, the last entry wins.
type TargetDirectories = BTreeMap<Str, BTreeMap<i32, Str>>;

/// Starts the moves. For a partition that this broker does not host yet, records the directory to create it
/// in.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let mut targets = TargetDirectories::new();
    for directory in request.dirs {
        // As in Kafka, a topic without partitions is omitted from the response.
        for topic in directory.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
            let paths = topic.partitions.into_iter().map(|index| (index, directory.path.clone()));
            targets.entry(topic.name).or_default().extend(paths);
        }
    }

    if !broker.allows(context, Operation::Alter, Resource::Cluster) {
        return response(targets, |_, _, _| ErrorCode::ClusterAuthorizationFailed);
    }

    // Wait for the latest metadata, so that a throttle that was just set applies from the first byte.
    broker.wait_for_latest_metadata().await;

    let broker = Arc::clone(broker);
    // After a panic, which is logged, the client gets an empty response.
    tokio::task::spawn_blocking(move || start_moves(&broker, targets)).await.unwrap_or_default()
}

fn start_moves(broker: &Broker, targets: TargetDirectories) -> AlterReplicaLogDirsResponse {
    let image = broker.image();
    let mut failures = 0;
    let response = response(targets, |topic, index, path| {
        let name = TopicPartition::new(topic.clone(), index);
        let Err(error) = broker.partitions.move_to(&image, &name, path, clock::now()) else {
            return ErrorCode::None;
        };

        failures += 1;
        if failures <= MAX_LOGGED_FAILURES {
            warn!(partition = %name, to = path, %error, "failed to move partition to another log directory");
        }
        error.code()
    });

    if failures > MAX_LOGGED_FAILURES {
        let count = failures - MAX_LOGGED_FAILURES;
        warn!(count, "failed to move more partitions to another log directory; the client got their errors");
    }
    response
}

fn response(
    targets: TargetDirectories,
    mut outcome: impl FnMut(&Str, i32, &str) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let topic = |(topic_name, paths): (Str, BTreeMap<i32, Str>)| {
        let row = |(partition_index, path): (i32, Str)| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: outcome(&topic_name, partition_index, &path).code(),
            ..Default::default()
        };
        let partitions = paths.into_iter().map(row).collect();
        AlterReplicaLogDirTopicResult { topic_name, partitions, ..Default::default() }
    };
    AlterReplicaLogDirsResponse { results: targets.into_iter().map(topic).collect(), ..Default::default() }
}
