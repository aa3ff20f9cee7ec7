//! Tracks the assignment of replicas to log directories (KIP-858).

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::BrokerImage;
use ottla_wire::messages::assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
use ottla_wire::messages::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, assign_replicas_to_dirs_request,
};
use ottla_wire::{ErrorCode, Uuid};

use super::change::{Election, PartitionChange};
use crate::metadata::draft::MetadataDraft;
use crate::metadata::view::MetadataView;
use crate::{ControllerError, ControllerResult};

/// Handles AssignReplicasToDirs, in which a broker reports the directories of its replicas. A replica in a
/// failed directory loses its leadership.
///
/// # Errors
/// `UNSUPPORTED_VERSION` if `metadata.version` is older than KIP-858. `STALE_BROKER_EPOCH`.
pub(crate) fn assign_replicas(
    view: &MetadataView<'_>,
    request: &AssignReplicasToDirsRequest,
) -> Result<ControllerResult<AssignReplicasToDirsResponse>, ControllerError> {
    if !view.metadata_version().has_directory_assignment() {
        return Err(ControllerError::Rejected(ErrorCode::UnsupportedVersion));
    }
    let broker = view.broker_with_epoch(request.broker_id, request.broker_epoch)?;

    let mut draft = MetadataDraft::new(view.image);
    let mut directories = Vec::new();
    for directory in &request.directories {
        let topic = |topic: &assign_replicas_to_dirs_request::TopicData| {
            let assign = |partition: &assign_replicas_to_dirs_request::PartitionData| {
                let index = partition.partition_index;
                let assignment = (topic.topic_id, index, directory.id);
                let error_code = assign_replica(view, &mut draft, broker, assignment).err();
                let error_code = error_code.unwrap_or(ErrorCode::None).code();
                PartitionData { partition_index: index, error_code, ..Default::default() }
            };
            let partitions = topic.partitions.iter().map(assign).collect();
            TopicData { topic_id: topic.topic_id, partitions, ..Default::default() }
        };
        let topics = directory.topics.iter().map(topic).collect();
        directories.push(DirectoryData { id: directory.id, topics, ..Default::default() });
    }

    let response = AssignReplicasToDirsResponse { directories, ..Default::default() };
    Ok(ControllerResult { records: draft.into_records(), response })
}

pub(crate) fn error_response(code: ErrorCode) -> AssignReplicasToDirsResponse {
    AssignReplicasToDirsResponse { error_code: code.code(), ..Default::default() }
}

fn assign_replica(
    view: &MetadataView<'_>,
    draft: &mut MetadataDraft,
    broker: &BrokerImage,
    (topic_id, index, directory): (Uuid, i32, Uuid),
) -> Result<(), ErrorCode> {
    let record = {
        let view = view.with_image(draft.image());
        let topic = view.image.topics.by_id(&topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let partition = topic.partitions.get(&index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if !partition.replicas.contains(&broker.id) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }

        let config = view.election_config(topic);
        let change = PartitionChange::new(&view, topic, index, partition, config);
        if broker.has_online_dir(directory) {
            change.online_directory(broker.id, directory).build()
        } else {
            let moved = change.directory(broker.id, directory);
            moved.election(Election::for_config(config)).leaving(broker.id).build()
        }
    };

    draft.push(record.map(MetadataRecord::PartitionChange));
    Ok(())
}
