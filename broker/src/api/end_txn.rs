//! EndTxn (26): commits or aborts a transaction. The response does not wait for the markers.

use std::sync::Arc;

use ottla_coordinators::transaction::{Producer, TransactionProtocol};
use ottla_wire::ErrorCode;
use ottla_wire::messages::{EndTxnRequest, EndTxnResponse};

use super::{RequestContext, transactions};
use crate::broker::Broker;

/// The first version that supports PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;
/// From this version on, every commit or abort bumps the producer epoch (KIP-890).
const EPOCH_BUMP_VERSION: i16 = 5;

/// Responds with the producer ID and epoch for the next transaction.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: EndTxnRequest,
) -> EndTxnResponse {
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let completion = (
        request.committed,
        if context.api_version >= EPOCH_BUMP_VERSION {
            TransactionProtocol::Two
        } else {
            TransactionProtocol::One
        },
    );

    let ended = async {
        transactions::authorize(broker, context, &request.transactional_id)?;
        if broker.backup.refuses_writes() {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        transactions::run_with_producer_id(
            broker,
            &request.transactional_id,
            move |shard, id, new_id, write_context| {
                shard.end_txn(id, producer, completion, new_id, write_context)
            },
        )
        .await
    };

    match ended.await {
        Ok(next) => EndTxnResponse { producer_id: next.id, producer_epoch: next.epoch, ..Default::default() },
        Err(error) => EndTxnResponse {
            error_code: transactions::code_for_version(context, FENCED_FROM, error),
            ..Default::default()
        },
    }
}
