//! Audit lines for transactions that an administrator ends.

use ottla_wire::messages::{InitProducerIdRequest, WriteTxnMarkersRequest};

use super::{AuditWriter, Audited, Results, is_admin_client, is_from_broker, topic_key};
use crate::broker::NodeContext;
use crate::request::RequestContext;

impl Audited for InitProducerIdRequest {
    fn is_change(&self, _: &NodeContext, context: &RequestContext) -> bool {
        self.transactional_id.is_some() && is_admin_client(context)
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let id = self.transactional_id.as_deref().unwrap_or_default();
        log.change("TransactionalId", id, "fence producers", Some(response.error_code));
    }
}

impl Audited for WriteTxnMarkersRequest {
    fn is_change(&self, node: &NodeContext, context: &RequestContext) -> bool {
        !is_from_broker(node, context)
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let topics = response
            .markers
            .iter()
            .flat_map(|marker| marker.topics.iter().map(move |topic| (marker.producer_id, topic)));
        let results = Results::new(topics.flat_map(|(producer, topic)| {
            topic.partitions.iter().map(move |result| {
                ((producer, topic_key(&topic.name), result.partition_index), result.error_code)
            })
        }));

        for marker in &self.markers {
            let producer = marker.producer_id;
            let action = if marker.transaction_result { "commit" } else { "abort" };
            for topic in &marker.topics {
                for &index in &topic.partition_indexes {
                    let details = format!("partition={index}, producer={producer}, {action}");
                    log.change(
                        "Topic",
                        &topic.name,
                        details,
                        results.of(&(producer, topic_key(&topic.name), index)),
                    );
                }
            }
        }
    }
}
