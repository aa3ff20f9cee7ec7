//! InitProducerId (22): assigns a producer ID and epoch. A transactional producer also fences its previous
//! instance.

use std::sync::Arc;

use ottla_coordinators::transaction::Producer;
use ottla_security::{Operation, ResourceType};
use ottla_wire::messages::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_wire::{ErrorCode, Str};

use super::{RequestContext, transactions};
use crate::broker::Broker;

/// The first version that supports PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

/// Responds with the producer's ID and epoch.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let (producer, error) = match init(broker, context, &request).await {
        Ok(producer) => (producer, ErrorCode::None),
        Err(error) => (Producer { id: -1, epoch: -1 }, error),
    };
    InitProducerIdResponse {
        error_code: transactions::code_for_version(context, FENCED_FROM, error),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..Default::default()
    }
}

async fn init(
    broker: &Broker,
    context: &RequestContext,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    authorize(broker, context, request.transactional_id.as_ref())?;

    let current = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ErrorCode::InvalidRequest),
        (id, epoch) => Some(Producer { id, epoch }),
    };
    let Some(id) = &request.transactional_id else {
        return Ok(Producer { id: transactions::fresh_producer_id(broker).await?, epoch: 0 });
    };

    let timeout_ms = request.transaction_timeout_ms;
    if !id.is_empty() && !(1..=broker.config.transaction_coordinator.max_timeout_ms).contains(&timeout_ms) {
        return Err(ErrorCode::InvalidTransactionTimeout);
    }

    transactions::run_with_producer_id(broker, id, move |transactions, id, new_id, write_context| {
        transactions.init_producer_id(id, timeout_ms, current, new_id, write_context)
    })
    .await
}

fn authorize(broker: &Broker, context: &RequestContext, id: Option<&Str>) -> Result<(), ErrorCode> {
    if let Some(id) = id {
        return transactions::authorize(broker, context, id);
    }

    // `Write` on any topic implies permission to write idempotently (KIP-679).
    let allowed = broker.allows_cluster_wide(context, Operation::IdempotentWrite)
        || broker.allows_some(context, Operation::Write, ResourceType::Topic);
    if allowed { Ok(()) } else { Err(ErrorCode::ClusterAuthorizationFailed) }
}
