//! DescribeTransactions (65): producer, state and partitions of transactional ids.

use std::sync::Arc;

use futures::future::join_all;
use ottla_coordinators::group::record::copy_str;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::describe_transactions_response::{TopicData, TransactionState};
use ottla_wire::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use ottla_wire::{ErrorCode, Str};

use super::{RequestContext, duplicates};
use crate::broker::Broker;

/// Describes transactional ids that this broker coordinates.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    duplicates::limit(&mut request.transactional_ids, |id| Some(id.clone()));
    let described = request.transactional_ids.into_iter().map(|transactional_id| async move {
        match describe(broker, context, &transactional_id).await {
            Ok(state) => TransactionState { transactional_id, ..state },
            Err(error) => {
                TransactionState { transactional_id, error_code: error.code(), ..Default::default() }
            }
        }
    });
    DescribeTransactionsResponse { transaction_states: join_all(described).await, ..Default::default() }
}

async fn describe(
    broker: &Broker,
    context: &RequestContext,
    id: &Str,
) -> Result<TransactionState, ErrorCode> {
    if !broker.allows(context, Operation::Describe, Resource::TransactionalId(id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }

    let owned_id = copy_str(id);
    let transaction = broker.transactions.read(id, move |transactions, write_context| {
        transactions.describe(&owned_id, write_context).cloned().ok_or(ErrorCode::TransactionalIdNotFound)
    });
    let transaction = transaction.await?;

    let visible = |(topic, _): &(Str, _)| broker.allows(context, Operation::Describe, Resource::Topic(topic));
    let topic = |(topic, partitions)| TopicData { topic, partitions, ..Default::default() };
    Ok(TransactionState {
        transaction_state: transaction.state.name().into(),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.started_ms,
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        topics: transaction.topics().into_iter().filter(visible).map(topic).collect(),
        ..Default::default()
    })
}
