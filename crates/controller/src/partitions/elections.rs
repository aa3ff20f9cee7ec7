//! Leader elections that clients request (ElectLeaders, KIP-460), and the controller's periodic ones.
//! Periodic elections restore preferred leaders and, if configured, elect unclean leaders for offline
//! partitions.

use std::sync::Arc;

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::{NO_LEADER, PartitionImage, TopicImage};
use ottla_wire::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use ottla_wire::messages::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_wire::{ErrorCode, Str};

use super::change::{Election, PartitionChange};
use crate::metadata::view::MetadataView;
use crate::{ApiError, ControllerResult};

/// The maximum number of elections in one request, as in Kafka.
const MAX_ELECTIONS: usize = 10_000;
/// The maximum number of elections in one run of a periodic task.
pub(crate) const MAX_PERIODIC_ELECTIONS: usize = 1000;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Elects leaders for the partitions in the request, or for all that need it.
pub(crate) fn elect_leaders(
    view: &MetadataView<'_>,
    request: &ElectLeadersRequest,
) -> ControllerResult<ElectLeadersResponse> {
    let election = match request.election_type {
        PREFERRED => Election::Preferred,
        UNCLEAN => Election::Unclean,
        _ => return ControllerResult::without_records(error_response(ErrorCode::InvalidRequest)),
    };

    let mut records = Vec::new();
    let replica_election_results = match &request.topic_partitions {
        None => elect_all(view, election, &mut records),
        Some(topics) => topics
            .iter()
            .map(|requested| {
                let elect = |index: &i32| {
                    let outcome = elect(view, &requested.topic, *index, election);
                    result(*index, outcome.map(|record| records.push(record)).err())
                };
                let partition_result = requested.partitions.iter().map(elect).collect();
                ReplicaElectionResult {
                    topic: requested.topic.clone(),
                    partition_result,
                    ..Default::default()
                }
            })
            .collect(),
    };
    if records.len() > MAX_ELECTIONS {
        return ControllerResult::without_records(error_response(ErrorCode::PolicyViolation));
    }

    // A partition that is listed twice gets only one election.
    let mut seen = std::collections::BTreeSet::new();
    records.retain(|record| match record {
        MetadataRecord::PartitionChange(change) => seen.insert((change.topic_id, change.partition_id)),
        _ => true,
    });

    let response = ElectLeadersResponse { replica_election_results, ..Default::default() };
    ControllerResult { records, response }
}

pub(crate) fn error_response(code: ErrorCode) -> ElectLeadersResponse {
    ElectLeadersResponse { error_code: code.code(), ..Default::default() }
}

/// Moves leadership back to eligible preferred replicas that clients have had time to reconnect to. Changes
/// at most `MAX_PERIODIC_ELECTIONS` partitions.
pub(crate) fn rebalance(view: &MetadataView<'_>) -> Vec<MetadataRecord> {
    let due =
        |_: &TopicImage, partition: &PartitionImage| preferred_leader_delay_ms(view, partition) == Some(0);
    elect_matching(view, Election::Preferred, due)
}

/// The time until the next preferred election that is waiting for clients to reconnect, if there is one.
pub(crate) fn next_rebalance_delay_ms(view: &MetadataView<'_>) -> Option<i64> {
    let partitions = view.image.topics.iter().flat_map(|topic| topic.partitions.values());
    partitions
        .filter_map(|partition| preferred_leader_delay_ms(view, partition))
        .filter(|wait| *wait > 0)
        .min()
}

/// How long to delay the request so that clients can reconnect to all the new leaders. Returns 0 if that
/// would take more than half of the request's timeout.
pub(crate) fn request_delay_ms(view: &MetadataView<'_>, request: &ElectLeadersRequest) -> i64 {
    if request.election_type != PREFERRED {
        return 0;
    }

    let wait = |partition: &Arc<PartitionImage>| preferred_leader_delay_ms(view, partition).unwrap_or(0);
    let max_delay = match &request.topic_partitions {
        None => view.image.topics.iter().flat_map(|topic| topic.partitions.values()).map(wait).max(),
        Some(topics) => topics
            .iter()
            .filter_map(|requested| {
                Some((view.image.topics.by_name(&requested.topic)?, &requested.partitions))
            })
            .flat_map(|(topic, indexes)| indexes.iter().filter_map(|index| topic.partitions.get(index)))
            .map(wait)
            .max(),
    };
    max_delay.filter(|wait| *wait <= i64::from(request.timeout_ms) / 2).unwrap_or(0)
}

/// How long a preferred election must wait for clients to reconnect. `None` if the preferred replica already
/// leads or is not active.
fn preferred_leader_delay_ms(view: &MetadataView<'_>, partition: &PartitionImage) -> Option<i64> {
    let preferred = partition.preferred_leader().filter(|preferred| *preferred != partition.leader)?;
    view.image.active_broker(preferred)?;
    let has_leader = partition.leader != NO_LEADER;
    Some(if has_leader { view.uptimes.transfer_delay_ms(preferred, partition.leader) } else { 0 })
}

/// Elects any live replica for leaderless partitions that have unclean elections enabled. Changes at most
/// `MAX_PERIODIC_ELECTIONS` partitions.
pub(crate) fn elect_unclean_leaders(view: &MetadataView<'_>) -> Vec<MetadataRecord> {
    let leaderless = |topic: &TopicImage, partition: &PartitionImage| {
        partition.leader == NO_LEADER && view.election_config(topic).unclean
    };
    elect_matching(view, Election::Unclean, leaderless)
}

fn elect_matching(
    view: &MetadataView<'_>,
    election: Election,
    needs_election: impl Fn(&TopicImage, &PartitionImage) -> bool,
) -> Vec<MetadataRecord> {
    let partitions =
        view.image.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |(index, partition)| (topic, *index, partition))
        });
    partitions
        .filter(|(topic, _, partition)| needs_election(topic, partition))
        .filter_map(|(topic, index, partition)| {
            let change = PartitionChange::new(view, topic, index, partition, view.election_config(topic));
            change.election(election).build()
        })
        .map(MetadataRecord::PartitionChange)
        .take(MAX_PERIODIC_ELECTIONS)
        .collect()
}

fn elect_all(
    view: &MetadataView<'_>,
    election: Election,
    records: &mut Vec<MetadataRecord>,
) -> Vec<ReplicaElectionResult> {
    let mut results = Vec::new();
    for topic in view.image.topics.iter() {
        let mut partition_result = Vec::new();
        for index in topic.partitions.keys() {
            match elect(view, &topic.name, *index, election) {
                Ok(record) => {
                    records.push(record);
                    partition_result.push(result(*index, None));
                }
                Err(error) if error.code == ErrorCode::ElectionNotNeeded => {}
                Err(error) => partition_result.push(result(*index, Some(error))),
            }
        }
        results.push(ReplicaElectionResult {
            topic: topic.name.clone(),
            partition_result,
            ..Default::default()
        });
    }
    results
}

fn elect(
    view: &MetadataView<'_>,
    topic: &str,
    index: i32,
    election: Election,
) -> Result<MetadataRecord, ApiError> {
    let error = |code: ErrorCode| ApiError::from(code);
    let unknown = |message: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, message);
    let topic_image =
        view.image.topics.by_name(topic).ok_or_else(|| unknown(format!("No such topic as {topic}")))?;
    let partition = topic_image
        .partitions
        .get(&index)
        .ok_or_else(|| unknown(format!("No such partition as {topic}-{index}")))?;

    let not_needed = match election {
        Election::Preferred => partition.preferred_leader() == Some(partition.leader),
        _ => partition.leader != NO_LEADER,
    };
    if not_needed {
        return Err(error(ErrorCode::ElectionNotNeeded));
    }

    if let Some(wait) =
        preferred_leader_delay_ms(view, partition).filter(|wait| *wait > 0 && election == Election::Preferred)
    {
        let reason = format!(
            "The preferred leader has just restarted and clients may not have reconnected yet. Retry in {wait} ms."
        );
        return Err(ApiError::new(ErrorCode::PreferredLeaderNotAvailable, reason));
    }

    let change = PartitionChange::new(view, topic_image, index, partition, view.election_config(topic_image));
    let unavailable = match election {
        Election::Preferred => ErrorCode::PreferredLeaderNotAvailable,
        _ => ErrorCode::EligibleLeadersNotAvailable,
    };
    let record = change.election(election).build().ok_or_else(|| error(unavailable))?;
    Ok(MetadataRecord::PartitionChange(record))
}

fn result(index: i32, error: Option<ApiError>) -> PartitionResult {
    let (code, message): (_, Option<Str>) = match error {
        Some(error) => (error.code, Some(error.message)),
        None => (ErrorCode::None, None),
    };
    PartitionResult {
        partition_id: index,
        error_code: code.code(),
        error_message: message,
        ..Default::default()
    }
}
