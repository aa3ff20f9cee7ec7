//! InitializeShareGroupState, ReadShareGroupState, WriteShareGroupState, DeleteShareGroupState and
//! ReadShareGroupStateSummary (83 to 87): requests from other brokers to this broker's share coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinators::group::record::owned;
use ottla_coordinators::share_state::Key;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;

use super::RequestContext;
use crate::broker::Broker;
use crate::share_leader::{StateRequest, decide};

/// Responds once the changes to all partitions are replicated.
pub async fn handle<R: StateRequest>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: R,
) -> R::Response {
    let (group, topics) = request.into_rows();
    let may = broker.allows(context, Operation::ClusterAction, Resource::Cluster);
    if may && (group.is_empty() || topics.iter().any(|(_, rows)| rows.is_empty())) {
        return R::response(Vec::new());
    }

    let group = owned(&group);
    let mut decisions = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (topic_id, rows) in topics {
        for asked in rows {
            let partition = R::partition(&asked);
            let key = Key { group: group.clone(), topic_id, partition };
            let decision = may.then(|| decide::<R>(broker.share_states(), key, asked));
            decisions.entry(topic_id).or_default().insert(partition, decision);
        }
    }

    let mut results = Vec::new();
    for (topic_id, decisions) in decisions {
        let mut rows = Vec::new();
        for (partition, decision) in decisions {
            let decided = match decision {
                Some(decision) => decision.await,
                None => Err(ErrorCode::ClusterAuthorizationFailed),
            };
            rows.push(R::row(partition, decided));
        }
        results.push((topic_id, rows));
    }

    R::response(results)
}
