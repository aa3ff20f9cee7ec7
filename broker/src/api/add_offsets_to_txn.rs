//! AddOffsetsToTxn (25): adds the partition that holds a group's offsets to a transaction.

use std::sync::Arc;

use ottla_coordinators::placement::{OFFSETS_TOPIC, partition_of};
use ottla_coordinators::transaction::{Producer, TransactionProtocol};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ottla_wire::{ErrorCode, Str};

use super::{RequestContext, transactions};
use crate::broker::Broker;

/// The first version that supports PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// Responds once the partition has been added.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let error = add(broker, context, &request).await.err().unwrap_or(ErrorCode::None);
    AddOffsetsToTxnResponse {
        error_code: transactions::code_for_version(context, FENCED_FROM, error),
        ..Default::default()
    }
}

async fn add(
    broker: &Broker,
    context: &RequestContext,
    request: &AddOffsetsToTxnRequest,
) -> Result<(), ErrorCode> {
    transactions::authorize(broker, context, &request.transactional_id)?;
    if !broker.allows(context, Operation::Read, Resource::Group(&request.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }

    // The offsets topic may not exist yet, because clients send FindCoordinator after this request.
    let configured = || partition_of(&request.group_id, broker.config.offsets.num_partitions);
    let index = broker.groups.partition_for(&request.group_id).or_else(configured);
    let partition = (Str::from_static(OFFSETS_TOPIC), index.ok_or(ErrorCode::CoordinatorNotAvailable)?);

    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    transactions::run_on_coordinator(
        broker,
        &request.transactional_id,
        move |transactions, id, write_context| {
            transactions.add_partitions(id, producer, &[partition], TransactionProtocol::One, write_context)
        },
    )
    .await
}
