//! AlterReplicaLogDirs (34): moves replicas between the log directories of this broker (KIP-113). The answer
//! says only that a move has begun. DescribeLogDirs reports its progress.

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

/// The directory for each partition. If the request names a partition twice, the last directory counts.
type TargetDirectories = BTreeMap<Str, BTreeMap<i32, Str>>;

/// Begins the moves. For a partition that is not here yet, remembers in which directory to create it.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let mut targets = TargetDirectories::new();
    for directory in request.dirs {
        // Kafka's answers have a row for each partition, so a topic without partitions has none.
        for topic in directory.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
            let places = topic.partitions.into_iter().map(|index| (index, directory.path.clone()));
            targets.entry(topic.name).or_default().extend(places);
        }
    }
    if !broker.allows(context, Operation::Alter, Resource::Cluster) {
        return response(targets, |_, _, _| ErrorCode::ClusterAuthorizationFailed);
    }
    // A rate that was set before holds from the first byte on.
    broker.catch_up().await;
    let broker = Arc::clone(broker);
    let begin = move || {
        let image = broker.image();
        response(targets, |topic, index, path| {
            let name = TopicPartition::new(topic.clone(), index);
            match broker.partitions.move_to(&image, &name, path, clock::now()) {
                Ok(()) => ErrorCode::None,
                Err(error) => {
                    warn!(partition = %name, to = path, %error, "failed to move partition to another log directory");
                    error.code()
                }
            }
        })
    };
    // A panic is logged. The client gets an answer without its partitions.
    tokio::task::spawn_blocking(begin).await.unwrap_or_default()
}

fn response(
    targets: TargetDirectories,
    outcome: impl Fn(&Str, i32, &str) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let topic = |(topic_name, places): (Str, BTreeMap<i32, Str>)| {
        let row = |(partition_index, path): (i32, Str)| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: outcome(&topic_name, partition_index, &path).code(),
            ..Default::default()
        };
        let partitions = places.into_iter().map(row).collect();
        AlterReplicaLogDirTopicResult { topic_name, partitions, ..Default::default() }
    };
    AlterReplicaLogDirsResponse { results: targets.into_iter().map(topic).collect(), ..Default::default() }
}
