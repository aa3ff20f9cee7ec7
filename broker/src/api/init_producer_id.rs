//! InitProducerId (22): gives an id to an idempotent producer.
//!
//! There are no transactions yet. A request with a transactional id gets
//! TRANSACTIONAL_ID_AUTHORIZATION_FAILED, because no client retries that error.

use std::sync::Arc;

use ottla_wire::ErrorCode;
use ottla_wire::messages::{InitProducerIdRequest, InitProducerIdResponse};
use tracing::warn;

use super::RequestContext;
use crate::broker::Broker;
use crate::security::{Operation, ResourceType};

/// No producer id, or no epoch.
const NONE: i64 = -1;

/// Gives out the next id of this broker's block, with epoch 0.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    if let Some(id) = request.transactional_id {
        return refused(match id.as_ref() {
            "" => ErrorCode::InvalidRequest,
            _ => ErrorCode::TransactionalIdAuthorizationFailed,
        });
    }
    // A producer that already has an id sends its epoch, too.
    if (request.producer_id == NONE) != (i64::from(request.producer_epoch) == NONE) {
        return refused(ErrorCode::InvalidRequest);
    }
    // Who may write to any topic may do so idempotently (KIP-679).
    if !broker.allows_everywhere(context, Operation::IdempotentWrite)
        && !broker.allows_some(context, Operation::Write, ResourceType::Topic)
    {
        return refused(ErrorCode::ClusterAuthorizationFailed);
    }
    match broker.producer_ids.next().await {
        Ok(id) => InitProducerIdResponse { producer_id: id.0, producer_epoch: 0, ..Default::default() },
        Err(error) => {
            warn!(%error, "no producer ids from the controller");
            refused(ErrorCode::CoordinatorLoadInProgress)
        }
    }
}

fn refused(error: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    }
}
