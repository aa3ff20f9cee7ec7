//! A share session with one broker. It has a dedicated connection, because a disconnect ends the session.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::Context as _;
use ottla_client::Connection;
use ottla_wire::messages::share_acknowledge_request::{
    self as acknowledge, AcknowledgePartition, AcknowledgeTopic,
};
use ottla_wire::messages::share_fetch_request::{self as fetch, FetchPartition, FetchTopic, ForgottenTopic};
use ottla_wire::messages::share_fetch_response::PartitionData;
use ottla_wire::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use ottla_wire::{ErrorCode, Request, Str, Uuid};

use super::delivery::{AcknowledgeType, Acknowledgments, Delivery};
use crate::client::{Client, ClientError, Result, ServerError, check};
use crate::consumer::ConsumerRecord;
use crate::partition::TopicPartition;

/// The epochs that open and close a session.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// The result of the acknowledgments for one partition.
pub struct AcknowledgeResult {
    pub partition: TopicPartition,
    pub acks: Acknowledgments,
    /// The error, if the acknowledgments failed. The records will then be redelivered.
    pub error: Option<String>,
}

/// The result of a ShareFetch or ShareAcknowledge request.
#[derive(Default)]
pub struct RequestOutcome {
    pub acknowledged: Vec<AcknowledgeResult>,
    /// The partitions whose leader must be looked up again.
    pub stale_leaders: Vec<i32>,
    /// A fatal error.
    pub failure: Option<anyhow::Error>,
}

/// A session for some partitions of one topic.
pub struct ShareSession {
    pub node: i32,
    pub topic_id: Uuid,
    topic: Str,
    connection: Option<Connection>,
    /// The session epoch of the next request.
    epoch: i32,
    /// The partitions in the broker's session.
    partitions: BTreeSet<i32>,
    deliveries: VecDeque<Delivery>,
    /// The acknowledgments to send with the next request.
    pub pending_acks: BTreeMap<i32, Acknowledgments>,
}

impl ShareSession {
    /// Creates a session. The first fetch opens it on the broker.
    pub fn new(node: i32, topic: Str, topic_id: Uuid) -> Self {
        let (connection, partitions, deliveries, pending_acks) = Default::default();
        Self { node, topic_id, topic, connection, epoch: INITIAL_EPOCH, partitions, deliveries, pending_acks }
    }

    pub fn is_open(&self) -> bool {
        self.epoch != INITIAL_EPOCH
    }

    pub fn has_records(&self) -> bool {
        !self.deliveries.is_empty()
    }

    /// Returns the next buffered record.
    pub fn next(&mut self, checks_crc: bool) -> anyhow::Result<Option<ConsumerRecord>> {
        while let Some(first) = self.deliveries.front_mut() {
            let acks = self.pending_acks.entry(first.partition().partition).or_default();
            if let Some(next) = first.next(checks_crc, acks).with_context(|| first.partition().to_string())? {
                return Ok(Some(next));
            }
            self.deliveries.pop_front();
        }
        Ok(None)
    }

    /// Fetches the `assigned` partitions, and sends the pending acknowledgments in the same request.
    pub async fn fetch(
        &mut self,
        client: &Client,
        template: ShareFetchRequest,
        assigned: BTreeSet<i32>,
    ) -> RequestOutcome {
        let mut outcome = self.take_pending_acks();
        let request = self.fetch_request(template, &assigned, &outcome.acknowledged);
        self.partitions = assigned;

        let wait = Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
        let response = self.send(client, &request, wait).await;
        match response
            .and_then(|body| Ok(check(body.error_code, body.error_message.as_ref()).map(|()| body)?))
        {
            Err(error) => self.fail(client, error, &mut outcome),
            Ok(response) => {
                for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
                    let partition = TopicPartition::new(&self.topic, data.partition_index);
                    if let Err(error) = self.handle_partition(&partition, data, &mut outcome) {
                        outcome.failure = Some(error.context(partition.to_string()));
                    }
                }
            }
        }

        outcome
    }

    /// Sends the pending acknowledgments without fetching. `closes` also closes the session, which makes the
    /// broker release the remaining records.
    pub async fn acknowledge(
        &mut self,
        client: &Client,
        template: &ShareFetchRequest,
        closes: bool,
    ) -> RequestOutcome {
        let mut outcome = self.take_pending_acks();
        if !self.is_open() || (outcome.acknowledged.is_empty() && !closes) {
            return outcome;
        }

        let request = ShareAcknowledgeRequest {
            group_id: template.group_id.clone(),
            member_id: template.member_id.clone(),
            share_session_epoch: if closes { FINAL_EPOCH } else { self.epoch },
            ..self.acknowledge_request(&outcome.acknowledged)
        };

        let response = self.send(client, &request, Duration::ZERO).await;
        match response
            .and_then(|body| Ok(check(body.error_code, body.error_message.as_ref()).map(|()| body)?))
        {
            Err(error) => self.fail(client, error, &mut outcome),
            Ok(response) => {
                for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
                    outcome.record_ack_result(
                        partition.partition_index,
                        check(partition.error_code, partition.error_message.as_ref()),
                    );
                }
            }
        }

        if closes {
            self.reset();
        }
        outcome
    }

    /// Removes the pending acknowledgments and sorts them by offset, as brokers require.
    fn take_pending_acks(&mut self) -> RequestOutcome {
        let mut acknowledged = Vec::new();
        for (partition, mut acks) in std::mem::take(&mut self.pending_acks) {
            if !acks.0.is_empty() {
                acks.0.sort_by_key(|(offsets, _)| *offsets.start());
                let partition = TopicPartition::new(&self.topic, partition);
                acknowledged.push(AcknowledgeResult { partition, acks, error: None });
            }
        }
        RequestOutcome { acknowledged, ..RequestOutcome::default() }
    }

    fn fetch_request(
        &self,
        template: ShareFetchRequest,
        assigned: &BTreeSet<i32>,
        sent: &[AcknowledgeResult],
    ) -> ShareFetchRequest {
        let mut included: BTreeMap<_, _> =
            assigned.difference(&self.partitions).map(|index| (*index, Vec::new())).collect();
        for pending in sent {
            let batches = pending.acks.0.iter().map(|(offsets, ack_type)| fetch::AcknowledgementBatch {
                first_offset: *offsets.start(),
                last_offset: *offsets.end(),
                acknowledge_types: vec![*ack_type as i8],
                ..Default::default()
            });
            included.insert(pending.partition.partition, batches.collect());
        }

        let entry = |(partition_index, acknowledgement_batches)| FetchPartition {
            partition_index,
            acknowledgement_batches,
            ..Default::default()
        };
        let topic_id = self.topic_id;
        let mut request = ShareFetchRequest { share_session_epoch: self.epoch, ..template };
        if !included.is_empty() {
            let partitions = included.into_iter().map(entry).collect();
            request.topics.push(FetchTopic { topic_id, partitions, ..Default::default() });
        }

        let partitions: Vec<_> = self.partitions.difference(assigned).copied().collect();
        if !partitions.is_empty() {
            request.forgotten_topics_data.push(ForgottenTopic { topic_id, partitions, ..Default::default() });
        }
        request
    }

    fn acknowledge_request(&self, sent: &[AcknowledgeResult]) -> ShareAcknowledgeRequest {
        let mut request = ShareAcknowledgeRequest::default();
        let mut partitions = Vec::new();
        for pending in sent {
            request.is_renew_ack |=
                pending.acks.0.iter().any(|(_, ack_type)| *ack_type == AcknowledgeType::Renew);
            let batches =
                pending.acks.0.iter().map(|(offsets, ack_type)| acknowledge::AcknowledgementBatch {
                    first_offset: *offsets.start(),
                    last_offset: *offsets.end(),
                    acknowledge_types: vec![*ack_type as i8],
                    ..Default::default()
                });
            let partition_index = pending.partition.partition;
            let acknowledgement_batches = batches.collect();
            partitions.push(AcknowledgePartition {
                partition_index,
                acknowledgement_batches,
                ..Default::default()
            });
        }

        if !partitions.is_empty() {
            request.topics.push(AcknowledgeTopic {
                topic_id: self.topic_id,
                partitions,
                ..Default::default()
            });
        }
        request
    }

    async fn send<R: Request>(
        &mut self,
        client: &Client,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => client.connect(&client.address_of(self.node)?).await?,
        };

        connection.set_timeout(Duration::from_millis(client.timeout_ms().unsigned_abs().into()) + wait);
        let response = connection.send(request).await?;
        (self.connection, self.epoch) = (Some(connection), self.epoch.checked_add(1).unwrap_or(1));
        Ok(response)
    }

    fn handle_partition(
        &mut self,
        partition: &TopicPartition,
        data: PartitionData,
        outcome: &mut RequestOutcome,
    ) -> anyhow::Result<()> {
        outcome.record_ack_result(
            partition.partition,
            check(data.acknowledge_error_code, data.acknowledge_error_message.as_ref()),
        );

        match check(data.error_code, data.error_message.as_ref()) {
            // Kafka brokers return `UnknownServerError` when they cannot read a share partition's state.
            Err(error) if error.code.is_retriable() || error.code == ErrorCode::UnknownServerError => {
                outcome.stale_leaders.push(partition.partition);
            }
            Err(error) => return Err(error.into()),
            Ok(()) if data.acquired_records.is_empty() => {}
            Ok(()) => {
                let bytes = data.records.unwrap_or_default().read()?;
                self.deliveries.push_back(Delivery::new(partition.clone(), &bytes, data.acquired_records)?);
            }
        }
        Ok(())
    }

    /// After a request-level failure the session epoch is unknown, so the next fetch opens a new session.
    fn fail(&mut self, client: &Client, error: ClientError, outcome: &mut RequestOutcome) {
        outcome.acknowledged.iter_mut().for_each(|result| result.error = Some(error.to_string()));
        outcome.stale_leaders.extend(&self.partitions);
        self.reset();

        client.warn(&error);
        if !error.is_retriable() {
            outcome.failure = Some(error.into());
        }
    }

    fn reset(&mut self) {
        *self = Self::new(self.node, self.topic.clone(), self.topic_id);
    }
}

impl RequestOutcome {
    fn record_ack_result(&mut self, partition: i32, acknowledged: Result<(), ServerError>) {
        if let Some(result) =
            self.acknowledged.iter_mut().find(|result| result.partition.partition == partition)
        {
            result.error = acknowledged.err().map(|error| error.to_string());
        }
    }
}
