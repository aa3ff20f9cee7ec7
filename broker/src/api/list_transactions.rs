//! ListTransactions (66): the transactional ids that a broker coordinates.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_coordinators::transaction::{Transaction, TransactionState};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::list_transactions_response::TransactionState as ListedTransaction;
use ottla_wire::messages::{ListTransactionsRequest, ListTransactionsResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::Broker;
use crate::config::re2::Pattern;

/// Kafka states that are valid in a filter, but that Ottla never reports.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Lists the ids that pass all filters of the request.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let names = TransactionState::ALL.map(TransactionState::name);
    let is_unknown = |state: &&Str| !names.contains(&&***state) && !TRANSIENT_STATES.contains(&&***state);
    let unknown: BTreeSet<Str> = request.state_filters.iter().filter(is_unknown).cloned().collect();
    let visible = |transaction: &ListedTransaction| {
        broker.would_allow(
            context,
            Operation::Describe,
            Resource::TransactionalId(&transaction.transactional_id),
        )
    };

    match list(broker, &request).await {
        Ok(listed) => ListTransactionsResponse {
            unknown_state_filters: unknown.into_iter().collect(),
            transaction_states: listed.into_iter().filter(visible).collect(),
            ..Default::default()
        },
        Err(error) => ListTransactionsResponse { error_code: error.code(), ..Default::default() },
    }
}

async fn list(
    broker: &Broker,
    request: &ListTransactionsRequest,
) -> Result<Vec<ListedTransaction>, ErrorCode> {
    let pattern = request.transactional_id_pattern.as_ref().filter(|pattern| !pattern.is_empty());
    let pattern = pattern
        .map(|text| Pattern::new(text))
        .transpose()
        .map_err(|_| ErrorCode::InvalidRegularExpression)?;
    let is_requested =
        |state: TransactionState| request.state_filters.iter().any(|name| **name == *state.name());
    let states = TransactionState::ALL
        .map(|state| (request.state_filters.is_empty() || is_requested(state)).then_some(state));
    let producers: Arc<BTreeSet<i64>> = Arc::new(request.producer_id_filters.iter().copied().collect());
    let longer_than = request.duration_filter;

    let listed = broker.transactions.list(move |transactions, context| {
        let passes = |(_, transaction): &(&Str, &Transaction)| {
            states.contains(&Some(transaction.state))
                && (producers.is_empty() || producers.contains(&transaction.producer.id))
                && (longer_than < 0
                    || context.now.wall_ms.saturating_sub(transaction.started_ms) > longer_than)
        };
        transactions.list(context).filter(passes).map(row).collect()
    });

    let mut listed = listed.await?;
    listed.retain(|transaction| {
        pattern.as_ref().is_none_or(|pattern| pattern.matches(&transaction.transactional_id))
    });
    Ok(listed)
}

fn row((id, transaction): (&Str, &Transaction)) -> ListedTransaction {
    ListedTransaction {
        transactional_id: id.clone(),
        producer_id: transaction.producer.id,
        transaction_state: Str::from_static(transaction.state.name()),
        ..Default::default()
    }
}
