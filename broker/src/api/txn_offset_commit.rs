//! TxnOffsetCommit (28): a producer commits a group's offsets in its transaction. They take effect with the
//! commit marker.

use std::sync::Arc;

use ottla_common::transaction::Guard;
use ottla_coordinators::group::shard::CommitOffsets;
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_coordinators::runtime::TransactionalWriter;
use ottla_wire::batch::NO_SEQUENCE;
use ottla_wire::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use ottla_wire::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ottla_wire::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_wire::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_wire::messages::{OffsetCommitRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use ottla_wire::{ErrorCode, Str};

use super::{RequestContext, offset_commit, transactions};
use crate::broker::Broker;

/// The first version that supports COORDINATOR_LOAD_IN_PROGRESS.
const LOADING_FROM: i16 = 2;
/// The first version that supports TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 4;
/// From this version on, the request adds the group's partition to the transaction (KIP-890).
const TRANSACTION_V2_FROM: i16 = 5;
/// The first version that uses topic IDs, and supports GROUP_ID_NOT_FOUND.
const TOPIC_IDS: i16 = 6;

/// Validates and responds like OffsetCommit, but writes the offsets in the producer's transaction.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let commit_request = OffsetCommitRequest {
        group_id: request.group_id.clone(),
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id.clone(),
        group_instance_id: request.group_instance_id.clone(),
        topics: std::mem::take(&mut request.topics).into_iter().map(plain_topic).collect(),
        ..Default::default()
    };

    let uses_topic_ids = context.api_version >= TOPIC_IDS;
    let response = match transactions::authorize(broker, context, &request.transactional_id) {
        Ok(()) => {
            let write = |commit| {
                write(
                    broker,
                    context,
                    &request,
                    CommitOffsets { supports_member_epochs: uses_topic_ids, ..commit },
                )
            };
            offset_commit::validate_and_write(broker, context, commit_request, uses_topic_ids, write).await
        }
        Err(error) => offset_commit::error_response(&commit_request, error),
    };

    let topics = response.topics.into_iter().map(|topic| response_topic(context, topic)).collect();
    TxnOffsetCommitResponse { topics, ..Default::default() }
}

async fn write(
    broker: &Broker,
    context: &RequestContext,
    request: &TxnOffsetCommitRequest,
    commit: CommitOffsets,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }

    let guard = verify(broker, context, request).await?;
    let writer = TransactionalWriter {
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch,
        guard,
    };
    let outcomes = broker.groups.execute(&request.group_id, move |shard, write_context| {
        write_context.in_transaction(writer);
        shard.commit(commit, write_context)
    });
    broker.groups.wait_for_response(&request.group_id, outcomes).await
}

/// Verifies with the transaction coordinator that the group's offsets partition is in the transaction, unless
/// the transaction is already open there.
async fn verify(
    broker: &Broker,
    context: &RequestContext,
    request: &TxnOffsetCommitRequest,
) -> Result<Option<Guard>, ErrorCode> {
    let index = broker.groups.partition_for(&request.group_id).ok_or(ErrorCode::NotCoordinator)?;
    let partition = broker.partitions.find(OFFSETS_TOPIC, index).ok_or(ErrorCode::NotCoordinator)?;
    let id = request.producer_id;
    let epoch = request.producer_epoch;
    let adds_partition = context.api_version >= TRANSACTION_V2_FROM;

    let guard = partition.run_when_unlocked(
        || partition.has_other_leader(),
        move |partition| partition.begin_verification(id, epoch, NO_SEQUENCE, adds_partition),
    );
    let guard = guard.await.ok_or(ErrorCode::NotCoordinator)?;
    let guard = guard.map_err(|error| verification_error(error.code()))?;
    if guard.is_none() || !broker.verifier.needs_coordinator(!adds_partition) {
        return Ok(guard);
    }

    let partitions = vec![(Str::from_static(OFFSETS_TOPIC), index)];
    match broker
        .verifier
        .verify(&request.transactional_id, id, epoch, !adds_partition, partitions)
        .await
        .first()
    {
        Some(ErrorCode::None) => Ok(guard),
        Some(ErrorCode::NotCoordinator) | None => Err(ErrorCode::CoordinatorLoadInProgress),
        Some(error) => Err(verification_error(*error)),
    }
}

/// Maps a verification error for the client. A problem with the transaction coordinator must not make the
/// client look for a new group coordinator.
fn verification_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::NetworkException
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::ConcurrentTransactions => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::UnknownTopicOrPartition => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::ClusterAuthorizationFailed => ErrorCode::InvalidTxnState,
        other => other,
    }
}

fn plain_topic(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partition = |partition: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
        ..Default::default()
    };
    let partitions = topic.partitions.into_iter().map(partition).collect();
    OffsetCommitRequestTopic { name: topic.name, topic_id: topic.topic_id, partitions, ..Default::default() }
}

fn response_topic(
    context: &RequestContext,
    topic: OffsetCommitResponseTopic,
) -> TxnOffsetCommitResponseTopic {
    let for_version = |code: i16| match ErrorCode::try_from(code) {
        Ok(ErrorCode::CoordinatorLoadInProgress) if context.api_version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable.code()
        }
        Ok(ErrorCode::TransactionAbortable) if context.api_version < ABORTABLE_FROM => {
            ErrorCode::InvalidTxnState.code()
        }
        _ => code,
    };
    let partition = |partition: OffsetCommitResponsePartition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: for_version(partition.error_code),
        ..Default::default()
    };

    let partitions = topic.partitions.into_iter().map(partition).collect();
    TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions,
        ..Default::default()
    }
}
