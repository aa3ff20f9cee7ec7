//! AlterPartition: a leader's request to change its ISR (KIP-497, KIP-704, KIP-903). Each partition succeeds
//! or fails independently.

use std::collections::BTreeSet;

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::{LEADER_UNCHANGED, LeaderRecoveryState, PartitionImage, TopicImage};
use ottla_wire::messages::alter_partition_request::{BrokerState, PartitionData as RequestPartition};
use ottla_wire::messages::alter_partition_response::{PartitionData, TopicData};
use ottla_wire::messages::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_wire::records::metadata::PartitionChangeRecord;
use ottla_wire::{ErrorCode, Uuid};

use super::change::{Election, PartitionChange};
use crate::metadata::view::MetadataView;
use crate::{ControllerError, ControllerResult};

/// The first version that has the broker epochs of the ISR's members.
const FIRST_WITH_EPOCHS: i16 = 3;
/// Sent when the leader does not know a broker's epoch.
const UNKNOWN_EPOCH: i64 = -1;

/// Handles an AlterPartition request with the API version `version`.
///
/// # Errors
/// `STALE_BROKER_EPOCH`: the leader is not registered with this epoch.
pub(crate) fn alter_partition(
    view: &MetadataView<'_>,
    request: &AlterPartitionRequest,
    version: i16,
) -> Result<ControllerResult<AlterPartitionResponse>, ControllerError> {
    view.broker_with_epoch(request.broker_id, request.broker_epoch)?;

    let mut records = Vec::new();
    let mut changed: BTreeSet<(Uuid, i32)> = BTreeSet::new();
    let mut topics = Vec::new();
    for requested in &request.topics {
        let topic = view.image.topics.by_id(&requested.topic_id);
        let mut partitions = Vec::new();
        for partition in &requested.partitions {
            let outcome = match topic {
                None => Err(ErrorCode::UnknownTopicId),
                // The partition appears twice, and the image does not include its first change yet.
                Some(_) if changed.contains(&(requested.topic_id, partition.partition_index)) => {
                    Err(ErrorCode::InvalidUpdateVersion)
                }
                Some(topic) => alter(view, topic, request.broker_id, partition, version),
            };

            partitions.push(match outcome {
                Ok(decision) => {
                    if !decision.records.is_empty() {
                        changed.insert((requested.topic_id, partition.partition_index));
                    }
                    records.extend(decision.records);
                    decision.response
                }
                Err(code) => partition_error(partition.partition_index, code),
            });
        }
        topics.push(TopicData { topic_id: requested.topic_id, partitions, ..Default::default() });
    }

    Ok(ControllerResult { records, response: AlterPartitionResponse { topics, ..Default::default() } })
}

pub(crate) fn error_response(code: ErrorCode) -> AlterPartitionResponse {
    AlterPartitionResponse { error_code: code.code(), ..Default::default() }
}

fn alter(
    view: &MetadataView<'_>,
    topic: &TopicImage,
    sender_id: i32,
    requested: &RequestPartition,
    version: i16,
) -> Result<ControllerResult<PartitionData>, ErrorCode> {
    let index = requested.partition_index;
    let partition = topic.partitions.get(&index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    check_epochs(partition, sender_id, requested)?;
    let isr = requested_isr(requested, version);
    let recovery_state = check_isr(partition, &isr, requested)?;
    if !isr.iter().all(|member| is_eligible(view, member)) {
        return Ok(reject_ineligible(topic, index, partition, &isr));
    }

    let config = view.election_config(topic);
    let record = PartitionChange::new(view, topic, index, partition, config)
        .election(Election::for_config(config))
        .isr(isr.iter().map(|member| member.broker_id).collect())
        .recovery_state(recovery_state)
        .build();
    let Some(record) = record else {
        return Ok(ControllerResult::without_records(response(index, partition)));
    };

    let leader = record.leader;
    let after = partition.with_change(&topic.name, &record).map_err(|_| ErrorCode::UnknownServerError)?;
    // The change may complete a reassignment and elect a new leader. The old leader must not continue with
    // the new epoch.
    let response = if leader == sender_id || leader == LEADER_UNCHANGED {
        response(index, &after)
    } else {
        partition_error(index, ErrorCode::NewLeaderElected)
    };
    Ok(ControllerResult { records: vec![MetadataRecord::PartitionChange(record)], response })
}

/// After this rejection, the leader commits records without the replica that it tried to add. A delayed
/// duplicate of its request could still arrive once that replica is eligible again, so an empty change bumps
/// the partition epoch to fence the duplicate.
fn reject_ineligible(
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
    isr: &[BrokerState],
) -> ControllerResult<PartitionData> {
    let expands_isr = isr.iter().any(|member| !partition.isr.contains(&member.broker_id));
    let empty = PartitionChangeRecord { topic_id: topic.id, partition_id: index, ..Default::default() };
    let records = expands_isr.then_some(MetadataRecord::PartitionChange(empty)).into_iter().collect();
    ControllerResult { records, response: partition_error(index, ErrorCode::IneligibleReplica) }
}

/// An epoch higher than ours was issued by a newer controller, so this one is no longer active.
fn check_epochs(
    partition: &PartitionImage,
    sender_id: i32,
    requested: &RequestPartition,
) -> Result<(), ErrorCode> {
    if requested.leader_epoch > partition.leader_epoch
        || requested.partition_epoch > partition.partition_epoch
    {
        Err(ErrorCode::NotController)
    } else if requested.leader_epoch < partition.leader_epoch {
        Err(ErrorCode::FencedLeaderEpoch)
    } else if sender_id != partition.leader {
        Err(ErrorCode::InvalidRequest)
    } else if requested.partition_epoch < partition.partition_epoch {
        Err(ErrorCode::InvalidUpdateVersion)
    } else {
        Ok(())
    }
}

fn requested_isr(requested: &RequestPartition, version: i16) -> Vec<BrokerState> {
    if version >= FIRST_WITH_EPOCHS {
        return requested.new_isr_with_epochs.clone();
    }

    let with_unknown_epoch =
        |id: &i32| BrokerState { broker_id: *id, broker_epoch: UNKNOWN_EPOCH, ..Default::default() };
    requested.new_isr.iter().map(with_unknown_epoch).collect()
}

/// The new ISR must consist of distinct replicas and include the leader. A leader that is recovering from an
/// unclean election must be its only member.
fn check_isr(
    partition: &PartitionImage,
    isr: &[BrokerState],
    requested: &RequestPartition,
) -> Result<LeaderRecoveryState, ErrorCode> {
    let members: BTreeSet<i32> = isr.iter().map(|member| member.broker_id).collect();
    let all_replicas = members.iter().all(|id| partition.replicas.contains(id));
    if members.len() != isr.len() || !all_replicas || !members.contains(&partition.leader) {
        return Err(ErrorCode::InvalidRequest);
    }

    let state = match requested.leader_recovery_state {
        0 => LeaderRecoveryState::Recovered,
        1 => LeaderRecoveryState::Recovering,
        _ => return Err(ErrorCode::InvalidRequest),
    };
    let recovering = state == LeaderRecoveryState::Recovering;
    if recovering && (isr.len() > 1 || partition.leader_recovery_state != state) {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(state)
}

/// Whether the broker is active and its epoch matches the one that the leader sent, if any.
fn is_eligible(view: &MetadataView<'_>, member: &BrokerState) -> bool {
    view.image
        .active_broker(member.broker_id)
        .is_some_and(|broker| [UNKNOWN_EPOCH, broker.epoch].contains(&member.broker_epoch))
}

fn response(index: i32, partition: &PartitionImage) -> PartitionData {
    PartitionData {
        partition_index: index,
        leader_id: partition.leader,
        leader_epoch: partition.leader_epoch,
        isr: partition.isr.clone(),
        leader_recovery_state: partition.leader_recovery_state.value(),
        partition_epoch: partition.partition_epoch,
        ..Default::default()
    }
}

fn partition_error(index: i32, code: ErrorCode) -> PartitionData {
    PartitionData { partition_index: index, error_code: code.code(), ..Default::default() }
}
