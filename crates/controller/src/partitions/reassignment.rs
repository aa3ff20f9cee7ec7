//! Partition reassignments (KIP-455). Adding replicas join the assignment immediately. Removing replicas stay
//! until the adding replicas are in sync.
//!
//! An ongoing reassignment may get a new target. As in Kafka before KRaft, it is computed against the
//! original replicas, and replicas that only the superseded reassignment added are dropped immediately.

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_wire::messages::alter_partition_reassignments_request::ReassignablePartition;
use ottla_wire::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use ottla_wire::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use ottla_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_wire::records::metadata::PartitionChangeRecord;
use ottla_wire::{ErrorCode, Str};

use super::change::{Election, PartitionChange};
use crate::metadata::draft::MetadataDraft;
use crate::metadata::view::MetadataView;
use crate::topics::check_assignment;
use crate::{ApiError, ControllerResult, MAX_CHANGES};

/// Starts, changes and cancels reassignments. Each partition succeeds or fails independently.
pub(crate) fn alter_reassignments(
    view: &MetadataView<'_>,
    request: &AlterPartitionReassignmentsRequest,
) -> ControllerResult<AlterPartitionReassignmentsResponse> {
    let mut draft = MetadataDraft::new(view.image);
    let mut responses = Vec::new();
    for topic in &request.topics {
        let partitions = topic.partitions.iter().map(|requested| {
            let outcome = reassign(
                &view.with_image(draft.image()),
                &topic.name,
                requested,
                request.allow_replication_factor_change,
            );
            let error = outcome.map(|record| draft.push(record.map(MetadataRecord::PartitionChange))).err();
            ReassignablePartitionResponse {
                partition_index: requested.partition_index,
                error_code: error.as_ref().map_or(ErrorCode::None, |error| error.code).code(),
                error_message: error.map(|error| error.message),
                ..Default::default()
            }
        });
        responses.push(ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        });
    }

    let records = draft.into_records();
    if records.len() > MAX_CHANGES {
        let error = ApiError::new(
            ErrorCode::PolicyViolation,
            "the reassignment needs more than 10000 changes in one request: split it into smaller \
             requests",
        );
        return ControllerResult::without_records(error_response(request, &error));
    }

    let response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        // As in Kafka, the message is empty for an empty request, and null otherwise.
        error_message: request.topics.is_empty().then(Str::default),
        responses,
        ..Default::default()
    };
    ControllerResult { records, response }
}

/// Builds a response with a top-level error.
pub fn error_response(
    request: &AlterPartitionReassignmentsRequest,
    error: &ApiError,
) -> AlterPartitionReassignmentsResponse {
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}

/// Lists the ongoing reassignments of the requested partitions, or of all partitions if `topics` is null.
pub(crate) fn list_reassignments(
    image: &MetadataImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let topics: Vec<OngoingTopicReassignment> = match &request.topics {
        None => image.topics.iter().filter_map(|topic| ongoing(topic, None)).collect(),
        Some(requested) => requested
            .iter()
            .filter_map(|topic| ongoing(image.topics.by_name(&topic.name)?, Some(&topic.partition_indexes)))
            .collect(),
    };
    ListPartitionReassignmentsResponse { error_message: None, topics, ..Default::default() }
}

fn ongoing(topic: &TopicImage, requested: Option<&[i32]>) -> Option<OngoingTopicReassignment> {
    let describe = |index: &i32, partition: &PartitionImage| {
        partition.is_reassigning().then(|| OngoingPartitionReassignment {
            partition_index: *index,
            replicas: partition.replicas.clone(),
            adding_replicas: partition.adding_replicas.clone(),
            removing_replicas: partition.removing_replicas.clone(),
            ..Default::default()
        })
    };

    let partitions: Vec<_> = match requested {
        None => topic.partitions.iter().filter_map(|(index, partition)| describe(index, partition)).collect(),
        Some(indexes) => {
            indexes.iter().filter_map(|index| describe(index, topic.partitions.get(index)?)).collect()
        }
    };
    let name: Str = topic.name.clone();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment { name, partitions, ..Default::default() })
}

fn reassign(
    view: &MetadataView<'_>,
    name: &str,
    requested: &ReassignablePartition,
    allow_replication_factor_change: bool,
) -> Result<Option<PartitionChangeRecord>, ApiError> {
    let unknown = |message: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, message);
    let topic = view
        .image
        .topics
        .by_name(name)
        .ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
    let index = requested.partition_index;
    let partition = topic
        .partitions
        .get(&index)
        .ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;

    match &requested.replicas {
        None => cancel(view, topic, index, partition),
        Some(target) => {
            check_assignment(view.image, target, &partition.replicas, None)?;
            if !allow_replication_factor_change {
                check_replication_factor(partition, target)?;
            }
            start_reassignment(view, topic, index, partition, target)
        }
    }
}

/// Cancels a reassignment by restoring the original replicas. If only adding replicas are in sync, that may
/// lose acknowledged records.
fn cancel(
    view: &MetadataView<'_>,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
) -> Result<Option<PartitionChangeRecord>, ApiError> {
    if !partition.is_reassigning() {
        let code = ErrorCode::NoReassignmentInProgress;
        return Err(ApiError::from(code));
    }

    let replicas = original_replicas(partition);
    let Some(first) = replicas.first() else {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            "Invalid replica assignment: addingReplicas contains all replicas.",
        ));
    };

    let mut isr = without(&partition.isr, &partition.adding_replicas);
    let config = view.election_config(topic);
    if !retains_acknowledged_records(partition, &replicas) && !config.unclean {
        return Err(unclean_election_error(topic, index));
    }
    if isr.is_empty() && !partition.isr.is_empty() {
        isr.push(*first);
    }

    Ok(PartitionChange::new(view, topic, index, partition, config)
        .election(Election::for_config(config))
        .isr(isr)
        .replicas(replicas, Vec::new(), Vec::new())
        .build())
}

fn start_reassignment(
    view: &MetadataView<'_>,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
    target: &[i32],
) -> Result<Option<PartitionChangeRecord>, ApiError> {
    let original = original_replicas(partition);
    let mut adding = without(target, &original);
    let mut removing = without(&original, target);
    adding.sort_unstable();
    removing.sort_unstable();

    let replicas: Vec<i32> = target.iter().chain(&removing).copied().collect();
    let isr: Vec<i32> = partition.isr.iter().copied().filter(|id| replicas.contains(id)).collect();
    if !retains_acknowledged_records(partition, &replicas) {
        return Err(unclean_election_error(topic, index));
    }

    Ok(PartitionChange::new(view, topic, index, partition, view.election_config(topic))
        .isr(isr)
        .replicas(replicas, adding, removing)
        .build())
}

/// Whether `replicas` includes a replica with all acknowledged records: a member of the ISR or, if the ISR is
/// empty, of the ELR or else the last known ELR.
fn retains_acknowledged_records(partition: &PartitionImage, replicas: &[i32]) -> bool {
    let candidates = [&partition.isr, &partition.elr, &partition.last_known_elr];
    let up_to_date = candidates.into_iter().find(|ids| !ids.is_empty());
    up_to_date.is_none_or(|ids| ids.iter().any(|id| replicas.contains(id)))
}

/// The replicas from before the reassignment.
fn original_replicas(partition: &PartitionImage) -> Vec<i32> {
    without(&partition.replicas, &partition.adding_replicas)
}

fn without(ids: &[i32], excluded: &[i32]) -> Vec<i32> {
    ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
}

/// Checks that the replication factor is unchanged. During a reassignment, compares with the target
/// assignment.
fn check_replication_factor(partition: &PartitionImage, target: &[i32]) -> Result<(), ApiError> {
    let current = without(&partition.replicas, &partition.removing_replicas).len();
    if current == target.len() {
        return Ok(());
    }

    Err(ApiError::new(
        ErrorCode::InvalidReplicationFactor,
        format!(
            "The replication factor is changed from {current} to {}, which is not allowed by the request.",
            target.len()
        ),
    ))
}

fn unclean_election_error(topic: &TopicImage, index: i32) -> ApiError {
    ApiError::new(
        ErrorCode::InvalidReplicaAssignment,
        format!(
            "The reassignment of partition {}:{index} cannot be canceled: it would require an unclean leader election.",
            topic.name
        ),
    )
}
