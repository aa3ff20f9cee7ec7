//! Sends the ISR proposals of all partitions that this broker leads to the controller, one AlterPartition
//! request at a time. It does not block or read a clock, so both tokio (`run`) and the simulations can drive
//! it.

use std::sync::Arc;

use ottla_common::clock::Millis;
use ottla_common::peer::PeerError;
use ottla_wire::ErrorCode;
use ottla_wire::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use ottla_wire::messages::{AlterPartitionRequest, AlterPartitionResponse};
use tracing::{debug, warn};

use crate::partition::{BrokerContext, IsrProposal, Partition, ProposalOutcome};

/// From this version on the members of an ISR come with their broker epochs (KIP-903).
const MIN_VERSION_WITH_BROKER_EPOCHS: i16 = 3;
const RETRY_BACKOFF_MS: i64 = 50;

type PartitionProposal = (Arc<Partition>, IsrProposal);

/// Batches ISR proposals for the controller, and delivers their outcomes to the partitions.
#[derive(Debug)]
pub(crate) struct IsrProposer {
    context: Arc<BrokerContext>,
    /// The proposals in the current request.
    in_flight: Vec<PartitionProposal>,
    /// The end of the backoff, and the proposals to return to their partitions for a retry at that time. No
    /// request is sent until then.
    retry: Option<(Millis, Vec<(PartitionProposal, ProposalOutcome)>)>,
}

impl IsrProposer {
    pub(crate) fn new(context: Arc<BrokerContext>) -> Self {
        Self { context, in_flight: Vec::new(), retry: None }
    }

    /// Returns a builder that takes the API version. Pass the response to [`IsrProposer::handle_response`]
    /// before calling this again. On `None`, the driver waits for a proposal or the deadline.
    pub(crate) fn next_request(
        &mut self,
        broker_epoch: i64,
        now: Millis,
    ) -> Option<impl FnOnce(i16) -> AlterPartitionRequest + Send + use<>> {
        if self.next_deadline() > Some(now) {
            return None;
        }

        if let Some((_, retries)) = self.retry.take() {
            deliver_outcomes(retries);
        }

        self.in_flight = drain_proposals(&self.context);
        let node_id = self.context.node_id;
        let proposals = self.in_flight.clone();
        (!proposals.is_empty()).then_some(move |version| request(node_id, broker_epoch, &proposals, version))
    }

    /// Delivers the final outcomes, and schedules a retry for the other proposals.
    pub(crate) fn handle_response(&mut self, result: Result<AlterPartitionResponse, PeerError>, now: Millis) {
        let proposals = std::mem::take(&mut self.in_flight);
        let outcomes = match result {
            Ok(response) => parse_outcomes(&response, proposals),
            Err(error) => {
                debug!(%error, "failed to send ISR changes to the controller");
                proposals.into_iter().map(|proposal| (proposal, ProposalOutcome::Retry)).collect()
            }
        };

        let (retries, final_outcomes): (Vec<_>, Vec<_>) =
            outcomes.into_iter().partition(|(_, outcome)| *outcome == ProposalOutcome::Retry);
        deliver_outcomes(final_outcomes);
        self.retry = (!retries.is_empty()).then_some((now.plus(RETRY_BACKOFF_MS), retries));
    }

    /// The end of the retry backoff.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        self.retry.as_ref().map(|(at, _)| *at)
    }
}

fn deliver_outcomes(outcomes: Vec<(PartitionProposal, ProposalOutcome)>) {
    for ((partition, proposal), outcome) in outcomes {
        partition.complete_isr_proposal(&proposal, outcome);
    }
}

/// Drains the queue, keeping the newest proposal of each partition that still exists.
fn drain_proposals(context: &BrokerContext) -> Vec<PartitionProposal> {
    let mut proposals: Vec<PartitionProposal> = Vec::new();
    for (partition, proposal) in context.proposals.take() {
        let Some(partition) = partition.upgrade() else { continue };
        match proposals.iter_mut().find(|(other, _)| Arc::ptr_eq(other, &partition)) {
            Some(older) => older.1 = proposal,
            None => proposals.push((partition, proposal)),
        }
    }
    proposals
}

fn request(
    node_id: i32,
    broker_epoch: i64,
    proposals: &[PartitionProposal],
    version: i16,
) -> AlterPartitionRequest {
    let mut topics: Vec<TopicData> = Vec::new();
    for (partition, proposal) in proposals {
        let epoch_of = |id: i32, epoch: i64| if id == node_id { broker_epoch } else { epoch };
        let member = |(id, epoch): &(i32, i64)| BrokerState {
            broker_id: *id,
            broker_epoch: epoch_of(*id, *epoch),
            ..Default::default()
        };
        let mut data = PartitionData {
            partition_index: partition.name().partition,
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            ..Default::default()
        };
        if version >= MIN_VERSION_WITH_BROKER_EPOCHS {
            data.new_isr_with_epochs = proposal.isr.iter().map(member).collect();
        } else {
            data.new_isr = proposal.isr.iter().map(|(id, _)| *id).collect();
        }

        let topic_id = partition.topic_id();
        match topics.iter_mut().find(|topic| topic.topic_id == topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => topics.push(TopicData { topic_id, partitions: vec![data], ..Default::default() }),
        }
    }

    AlterPartitionRequest { broker_id: node_id, broker_epoch, topics, ..Default::default() }
}

/// The outcome of each proposal. It is retried if the whole request failed or the response omits it.
fn parse_outcomes(
    response: &AlterPartitionResponse,
    proposals: Vec<PartitionProposal>,
) -> Vec<(PartitionProposal, ProposalOutcome)> {
    if response.error_code != 0 {
        let error = ErrorCode::try_from(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        warn!(%error, "the controller rejected ISR changes; retrying");
    }

    let outcome = |proposal: &PartitionProposal| {
        if response.error_code != 0 {
            return ProposalOutcome::Retry;
        }

        let topic = response.topics.iter().find(|topic| topic.topic_id == proposal.0.topic_id());
        let index = proposal.0.name().partition;
        let row = topic.and_then(|topic| topic.partitions.iter().find(|row| row.partition_index == index));
        let Some(row) = row else { return ProposalOutcome::Retry };

        match ErrorCode::try_from(row.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => ProposalOutcome::Accepted {
                leader_epoch: row.leader_epoch,
                partition_epoch: row.partition_epoch,
                isr: row.isr.clone(),
            },
            error => classify_error(&proposal.0, error),
        }
    };

    proposals.into_iter().map(|proposal| (proposal.clone(), outcome(&proposal))).collect()
}

fn classify_error(partition: &Partition, error: ErrorCode) -> ProposalOutcome {
    debug!(partition = %partition.name(), %error, "the controller rejected an ISR change");
    match error {
        ErrorCode::OperationNotAttempted | ErrorCode::IneligibleReplica => ProposalOutcome::Rejected,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::InvalidUpdateVersion
        | ErrorCode::InvalidRequest
        | ErrorCode::NewLeaderElected => ProposalOutcome::Stale,
        _ => ProposalOutcome::Retry,
    }
}
