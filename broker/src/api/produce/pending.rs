//! A produce request whose batches are appended: waits for replication, then builds the response.

use std::sync::Arc;

use ottla_log::{LogAppendInfo, Offset};
use ottla_wire::messages::ProduceResponse;
use ottla_wire::messages::produce_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use ottla_wire::{ErrorCode, Str, Uuid};
use tokio::time::Instant;

use super::TOPIC_IDS_VERSION;
use super::failure::ProduceFailure;
use crate::api::call::Call;
use crate::api::leader_hint::{HintedNode, LeaderHints};
use crate::broker::Broker;
use crate::net::HandlerOutcome;
use crate::partition::{Partition, RequiredAcks};
use crate::request::{FatalRequestError, RequestContext};

/// From this version on, NOT_LEADER_OR_FOLLOWER comes with the partition's current leader.
const LEADER_HINTS_VERSION: i16 = 10;

/// A produce request whose batches are appended and may still wait for replication.
#[doc(alias = "DelayedProduce")]
pub(super) struct PendingProduce {
    pub(super) acks: Option<RequiredAcks>,
    pub(super) deadline: Instant,
    pub(super) throttle_time_ms: i32,
    pub(super) topics: Vec<TopicProduceStatus>,
}

pub(super) struct TopicProduceStatus {
    pub(super) name: Str,
    pub(super) id: Uuid,
    pub(super) partitions: Vec<PartitionProduceStatus>,
}

pub(super) struct PartitionProduceStatus {
    pub(super) index: i32,
    /// The partition, if the batch must wait for replication or for a pending leader change.
    pub(super) waiting_on: Option<Arc<Partition>>,
    pub(super) outcome: Result<LogAppendInfo, ProduceFailure>,
}

impl PendingProduce {
    pub(super) fn is_waiting(&self) -> bool {
        self.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.waiting_on.is_some())
    }

    /// Frees the request's memory.
    pub(super) fn release_memory(&mut self) {
        for topic in &mut self.topics {
            topic.name = Str::from(&*topic.name);
        }
    }

    /// The memory that this holds, in bytes.
    pub(super) fn memory(&self) -> usize {
        let of_topic = |topic: &TopicProduceStatus| {
            size_of_val(topic) + topic.name.len() + size_of_val(topic.partitions.as_slice())
        };
        size_of::<Call>() + size_of_val(self) + self.topics.iter().map(of_topic).sum::<usize>()
    }

    /// Waits until every batch can be acknowledged, or until the request times out. A timeout does not undo
    /// the appends.
    pub(super) async fn wait(&mut self) {
        for partition in self.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let (Some(target), Ok(appended)) = (&partition.waiting_on, &partition.outcome) else {
                continue;
            };

            let end = Offset(appended.last_offset.0 + 1);
            let completed = async {
                match self.acks {
                    Some(RequiredAcks::All) => {
                        target.wait_committed_in_epoch(appended.leader_epoch, end).await
                    }
                    _ => target.wait_acknowledgeable(appended).await,
                }
            };
            match tokio::time::timeout_at(self.deadline, completed).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => partition.outcome = Err(error.into()),
                // An error would close the connection, and drop the requests behind this one.
                Err(_) if self.acks == Some(RequiredAcks::None) => {}
                Err(_) => partition.outcome = Err(ErrorCode::RequestTimedOut.into()),
            }
        }
    }

    /// Completes an acks=0 request, which has no response. An error closes the connection.
    pub(super) fn finish_without_response(self) -> Result<HandlerOutcome, FatalRequestError> {
        let mut outcomes = self.topics.into_iter().flat_map(|topic| topic.partitions).map(|p| p.outcome);
        match outcomes.find_map(Result::err) {
            None => Ok(HandlerOutcome::Nothing),
            Some(failure) => Err(FatalRequestError::UnackedProduce(failure.code)),
        }
    }

    pub(super) fn response(self, broker: &Broker, context: &RequestContext) -> ProduceResponse {
        let throttle_time_ms = self.throttle_time_ms;
        let image = broker.committed_image();
        let mut hints = (context.api_version >= LEADER_HINTS_VERSION)
            .then(|| LeaderHints::new(&image, &context.listener));

        let mut responses = Vec::with_capacity(self.topics.len());
        for topic in self.topics {
            let row = |partition| partition_response(&topic.name, partition, hints.as_mut());
            responses.push(TopicProduceResponse {
                partition_responses: topic.partitions.into_iter().map(row).collect(),
                name: if context.api_version < TOPIC_IDS_VERSION {
                    topic.name.clone()
                } else {
                    Str::default()
                },
                topic_id: topic.id,
                ..Default::default()
            });
        }

        let node = |(node_id, node): (i32, HintedNode)| NodeEndpoint {
            node_id,
            host: node.host,
            port: node.port,
            rack: node.rack,
            ..Default::default()
        };
        let node_endpoints = hints.into_iter().flat_map(LeaderHints::into_nodes).map(node).collect();
        ProduceResponse { responses, throttle_time_ms, node_endpoints, ..Default::default() }
    }
}

fn partition_response(
    topic: &str,
    produced: PartitionProduceStatus,
    hints: Option<&mut LeaderHints<'_>>,
) -> PartitionProduceResponse {
    let index = produced.index;
    match produced.outcome {
        Ok(appended) => PartitionProduceResponse {
            index,
            base_offset: appended.base_offset.0,
            log_append_time_ms: appended.log_append_time.0,
            log_start_offset: appended.log_start_offset.0,
            ..Default::default()
        },
        Err(failure) => {
            let mut current_leader = LeaderIdAndEpoch::default();
            if let Some(hints) = hints.filter(|_| failure.code == ErrorCode::NotLeaderOrFollower) {
                (current_leader.leader_id, current_leader.leader_epoch) = hints.leader(topic, index);
            }
            PartitionProduceResponse {
                index,
                error_code: failure.code.code(),
                base_offset: -1,
                log_append_time_ms: -1,
                log_start_offset: failure.log_start_offset,
                record_errors: failure.records,
                error_message: failure.message,
                current_leader,
                ..Default::default()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_wire::ApiKey;

    use super::*;
    use crate::telemetry::RequestTiming;

    #[test]
    fn a_pending_response_does_not_retain_the_request_frame() {
        let frame = Bytes::from(b"client and topic".to_vec());
        let text = |range| Str::try_from(frame.slice(range)).unwrap();
        let timing = RequestTiming {
            api: ApiKey::Produce,
            version: 9,
            received_at: std::time::Instant::now(),
            bytes: frame.len(),
        };
        let context = RequestContext { client_id: Some(text(0..6)), ..RequestContext::example(9) };
        let mut call = Call { api: ApiKey::Produce, context, timing, permit: None, charges_send_time: true };
        let topic = TopicProduceStatus { name: text(11..16), id: Uuid::ZERO, partitions: Vec::new() };
        let mut pending =
            PendingProduce { acks: None, deadline: Instant::now(), throttle_time_ms: 0, topics: vec![topic] };
        assert!(!frame.is_unique());

        call.release_memory();
        pending.release_memory();
        assert!(frame.is_unique());
        assert_eq!((call.context.client(), &*pending.topics[0].name), ("client", "topic"));
    }
}
