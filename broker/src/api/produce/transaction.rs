//! Verifies transactional batches. Before a partition appends the first batch of a transaction, the
//! coordinator must confirm that the partition is in the transaction or, in newer request versions, add it
//! (KIP-890).

use ottla_security::{Operation, Resource};
use ottla_wire::batch::BatchHeader;
use ottla_wire::messages::ProduceRequest;
use ottla_wire::{ErrorCode, Records, Str};

use super::appending::WaitLimit;
use super::batches::{PartitionBatch, ProduceBatches};
use super::failure::ProduceFailure;
use crate::broker::Broker;
use crate::partition::Verification;
use crate::request::RequestContext;

/// The first version that supports TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;
/// From this version on, the leader adds the partition, and each transaction has an epoch of its own.
const TRANSACTION_V2_FROM: i16 = 12;

/// Whether any batch is transactional. A transactional ID in the request does not imply that.
pub(super) fn is_transactional(request: &ProduceRequest) -> bool {
    let mut data = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    data.any(|data| match &data.records {
        Some(Records::Bytes(records)) => {
            BatchHeader::parse(records).is_ok_and(|header| header.is_transactional())
        }
        _ => false,
    })
}

/// Returns the error if the client lacks `Write` permission on the transactional ID.
pub(super) fn authorization_error(
    broker: &Broker,
    context: &RequestContext,
    id: Option<&str>,
) -> Option<ErrorCode> {
    let is_allowed =
        id.is_some_and(|id| broker.allows(context, Operation::Write, Resource::TransactionalId(id)));
    (!is_allowed).then_some(ErrorCode::TransactionalIdAuthorizationFailed)
}

/// Verifies with the coordinator the partitions in which the transaction is not open yet. Their batches get a
/// verification guard, or fail. A failure does not affect the request's other batches.
pub(super) async fn verify(broker: &Broker, id: &Str, version: i16, batches: &mut ProduceBatches) {
    let producers: Vec<_> =
        batches.iter_mut().filter_map(|batch| header(batch).as_ref().map(producer)).collect();
    let Some(first @ (producer_id, epoch)) = producers.first().copied() else { return };
    if producers.iter().any(|other| *other != first) {
        let message = "all transactional batches in a request must have the same producer ID and epoch";
        batches.iter_mut().for_each(|batch| {
            batch.accepted = Err(ProduceFailure::with_message(ErrorCode::InvalidProducerIdMapping, message));
        });
        return;
    }

    let adds_partitions = version >= TRANSACTION_V2_FROM;
    if !broker.verifier.needs_coordinator(!adds_partitions) {
        return;
    }

    let limit = WaitLimit::of(broker, batches);
    let mut partitions = Vec::new();
    let mut batches_to_verify = Vec::new();
    for batch in batches.iter_mut() {
        if let Some(partition) = start_verification(batch, adds_partitions, limit).await {
            partitions.push(partition);
            batches_to_verify.push(batch);
        }
    }

    let codes = broker.verifier.verify(id, producer_id, epoch, !adds_partitions, partitions).await;
    for (batch, code) in batches_to_verify.into_iter().zip(codes).filter(|(_, code)| *code != ErrorCode::None)
    {
        reject_batch(batch, to_produce_failure(code, version));
    }
}

/// The batch's header, if the batch is transactional and has not failed.
fn header(batch: &PartitionBatch) -> Option<BatchHeader> {
    let header = BatchHeader::parse(&batch.accepted.as_ref().ok()?.records).ok()?;
    (header.is_transactional() && header.has_producer_id()).then_some(header)
}

fn producer(header: &BatchHeader) -> (i64, i16) {
    (header.producer_id, header.producer_epoch)
}

/// Starts verification if the batch needs it, and then returns the partition to send to the coordinator.
async fn start_verification(
    batch: &mut PartitionBatch,
    adds_partitions: bool,
    limit: WaitLimit<'_>,
) -> Option<(Str, i32)> {
    let BatchHeader { producer_id, producer_epoch, base_sequence, .. } = header(batch)?;
    let accepted = batch.accepted.as_mut().ok()?;

    let started = accepted.partition.run_when_unlocked(
        || limit.is_reached(&accepted.partition),
        move |partition| {
            partition.begin_verification(producer_id, producer_epoch, base_sequence, adds_partitions)
        },
    );
    match started.await.unwrap_or_else(|| Err(limit.reject(accepted))) {
        Ok(guard) => {
            accepted.verification = Verification::Passed(guard);
            let name = accepted.partition.name();
            guard.map(|_| (name.topic.clone(), name.partition))
        }
        Err(error) => {
            batch.accepted = Err(error.into());
            None
        }
    }
}

fn reject_batch(batch: &mut PartitionBatch, failure: ProduceFailure) {
    if let (ErrorCode::NotEnoughReplicas, Ok(accepted), Some(header)) =
        (failure.code, &batch.accepted, header(batch))
    {
        accepted.partition.record_unverified(&header);
    }
    batch.accepted = Err(failure);
}

/// Maps the coordinator's error to the producer's. Older clients treat unexpected Produce errors as fatal.
fn to_produce_failure(code: ErrorCode, version: i16) -> ProduceFailure {
    // Every client retries after NOT_ENOUGH_REPLICAS, without refreshing its metadata.
    let retriable = || {
        ProduceFailure::with_message(
            ErrorCode::NotEnoughReplicas,
            format!("failed to verify that the partition is in the transaction: {code}"),
        )
    };
    let not_in_transaction = || {
        ProduceFailure::with_message(
            ErrorCode::InvalidTxnState,
            "the partition was not added to the transaction, or the transaction has already ended; abort it \
             and start a new one",
        )
    };

    match code {
        ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => retriable(),
        ErrorCode::ConcurrentTransactions if version < TRANSACTION_V2_FROM => retriable(),
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch.into(),
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => not_in_transaction(),
        ErrorCode::InvalidTxnState => not_in_transaction(),
        ErrorCode::ClusterAuthorizationFailed => ProduceFailure::with_message(
            ErrorCode::InvalidTxnState,
            "this broker is not authorized to verify the transaction with its coordinator: grant the \
             brokers' principal ClusterAction on the cluster",
        ),
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use ErrorCode as E;

    use super::*;

    #[test]
    fn maps_coordinator_errors_to_codes_that_the_client_version_supports() {
        for (coordinator_error, expected) in [
            (E::NotCoordinator, [E::NotEnoughReplicas; 3]),
            (E::NetworkException, [E::NotEnoughReplicas; 3]),
            (
                E::ConcurrentTransactions,
                [E::NotEnoughReplicas, E::NotEnoughReplicas, E::ConcurrentTransactions],
            ),
            (E::TransactionAbortable, [E::InvalidTxnState, E::TransactionAbortable, E::TransactionAbortable]),
            (E::ProducerFenced, [E::InvalidProducerEpoch; 3]),
            (E::ClusterAuthorizationFailed, [E::InvalidTxnState; 3]),
            (E::InvalidProducerIdMapping, [E::InvalidProducerIdMapping; 3]),
        ] {
            assert_eq!(
                [10, 11, 12].map(|version| to_produce_failure(coordinator_error, version).code),
                expected,
                "{coordinator_error}"
            );
        }
    }
}
