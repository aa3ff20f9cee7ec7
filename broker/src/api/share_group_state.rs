//! InitializeShareGroupState, ReadShareGroupState, WriteShareGroupState, DeleteShareGroupState and
//! ReadShareGroupStateSummary (83 to 87): requests from other brokers to this broker's share coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::share_state::SharePartitionKey;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;

use super::RequestContext;
use crate::broker::Broker;
use crate::share_leader::{StateRequest, execute_locally};

/// Responds once the changes to all partitions are replicated.
pub async fn handle<R: StateRequest>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: R,
) -> R::Response {
    let (group, topics) = request.into_rows();
    let is_authorized = broker.allows(context, Operation::ClusterAction, Resource::Cluster);
    if is_authorized && (group.is_empty() || topics.iter().any(|(_, rows)| rows.is_empty())) {
        return R::response(Vec::new());
    }

    let group = copy_str(&group);
    let mut operations = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (topic_id, rows) in topics {
        for requested in rows {
            let partition = R::partition(&requested);
            let key = SharePartitionKey { group: group.clone(), topic_id, partition };
            let operation =
                is_authorized.then(|| execute_locally::<R>(broker.share_states(), key, requested));
            operations.entry(topic_id).or_default().insert(partition, operation);
        }
    }

    let mut results = Vec::new();
    for (topic_id, operations) in operations {
        let mut rows = Vec::new();
        for (partition, operation) in operations {
            let result = match operation {
                Some(operation) => operation.await,
                None => Err(ErrorCode::ClusterAuthorizationFailed),
            };
            rows.push(R::row(partition, result));
        }
        results.push((topic_id, rows));
    }

    R::response(results)
}
