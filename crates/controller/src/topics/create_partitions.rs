//! CreatePartitions: adds partitions to topics. Topics never shrink.

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::Config;
use ottla_quorum::image::{MetadataImage, TopicImage};
use ottla_quorum::{MIN_RESTORED_EPOCH, MetadataRecord};
use ottla_wire::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_wire::messages::create_partitions_response::CreatePartitionsTopicResult;
use ottla_wire::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_wire::{ErrorCode, Str};

use super::create::{placement_error, placement_seed, too_many_partitions};
use super::limits::PartitionLimits;
use super::placement::place;
use super::replicas::{check_assignment, new_partition};
use super::{MAX_PARTITIONS, MutationQuotaRecorder};
use crate::{ApiError, ControllerResult};

/// Handles CreatePartitions. Each topic succeeds or fails independently.
pub(crate) fn create_partitions(
    image: &MetadataImage,
    request: &CreatePartitionsRequest,
    config: &Config,
    record_mutations: MutationQuotaRecorder<'_>,
) -> ControllerResult<CreatePartitionsResponse> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &request.topics {
        *counts.entry(&topic.name).or_default() += 1;
    }

    if partitions_in(image, request) > MAX_PARTITIONS {
        return ControllerResult {
            records: Vec::new(),
            response: error_response(request, &too_many_partitions()),
        };
    }

    let mut limits = PartitionLimits::new(image, config);
    let mut records = Vec::new();
    let mut results = Vec::new();
    let mut seen = BTreeSet::new();
    for topic in &request.topics {
        if !seen.insert(&topic.name) {
            continue;
        }

        let outcome = if counts.get(&*topic.name).is_some_and(|count| *count > 1) {
            Err(ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name."))
        } else if request.timeout_ms <= 0 {
            Err(ApiError::timed_out())
        } else {
            add_partitions(image, topic, &mut limits, &mut *record_mutations)
        };
        match outcome {
            Ok(added) => {
                limits.add(&topic.name, added.len());
                records.extend(added);
                results.push(result(&topic.name, None));
            }
            Err(error) => results.push(result(&topic.name, Some(&error))),
        }
    }

    if request.validate_only {
        records.clear();
    }
    ControllerResult { records, response: CreatePartitionsResponse { results, ..Default::default() } }
}

/// The total number of partitions that the request adds.
fn partitions_in(image: &MetadataImage, request: &CreatePartitionsRequest) -> usize {
    let count = |topic: &CreatePartitionsTopic| {
        count_new_partitions(image.topics.by_name(&topic.name)?, topic.count).ok()
    };
    request.topics.iter().filter_map(count).sum()
}

/// Builds a response that fails every topic with `error`.
pub fn error_response(request: &CreatePartitionsRequest, error: &ApiError) -> CreatePartitionsResponse {
    let results = request.topics.iter().map(|topic| result(&topic.name, Some(error))).collect();
    CreatePartitionsResponse { results, ..Default::default() }
}

fn add_partitions(
    image: &MetadataImage,
    requested: &CreatePartitionsTopic,
    limits: &mut PartitionLimits<'_>,
    record_mutations: MutationQuotaRecorder<'_>,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let topic = image.topics.by_name(&requested.name).ok_or_else(|| {
        ApiError::new(ErrorCode::UnknownTopicOrPartition, "This server does not host this topic-partition.")
    })?;
    let additional = count_new_partitions(topic, requested.count)?;

    let replication_factor = topic.partitions.values().next().map_or(1, |partition| partition.replicas.len());
    let replicas = match &requested.assignments {
        None => {
            place(image, additional, replication_factor, placement_seed(&topic.id) + topic.partitions.len())
                .map_err(|error| placement_error(additional, replication_factor, &error))?
        }
        Some(assignments) => {
            if assignments.len() != additional {
                return Err(ApiError::new(
                    ErrorCode::InvalidReplicaAssignment,
                    format!(
                        "Attempted to add {additional} additional partition(s), but only {} assignment(s) were \
                         specified.",
                        assignments.len()
                    ),
                ));
            }
            assignments
                .iter()
                .map(|assignment| {
                    check_assignment(image, &assignment.broker_ids, &[], Some(replication_factor))
                        .map(|()| assignment.broker_ids.clone())
                })
                .collect::<Result<_, _>>()?
        }
    };

    limits.check(&requested.name, additional)?;
    record_mutations(additional)?;

    let first = topic.partitions.keys().next_back().map_or(0, |last| last.saturating_add(1));
    let leader_epoch = first_leader_epoch(topic);
    let records = (first..).zip(&replicas).map(|(index, replicas)| {
        let mut record = new_partition(image, topic.id, index, replicas)?;
        if let MetadataRecord::Partition(partition) = &mut record {
            partition.leader_epoch = leader_epoch;
        }
        Ok(record)
    });
    records.collect()
}

/// If the topic was restored from a backup, new partitions start at its lowest leader epoch instead of 0. A
/// running client may have cached these partitions before the restore, and would ignore a lower epoch.
fn first_leader_epoch(topic: &TopicImage) -> i32 {
    let lowest = topic.partitions.values().map(|partition| partition.leader_epoch).min();
    lowest.filter(|epoch| *epoch >= MIN_RESTORED_EPOCH).unwrap_or(0)
}

fn count_new_partitions(topic: &TopicImage, count: i32) -> Result<usize, ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidPartitions, message));
    let current = topic.partitions.len();
    match usize::try_from(count) {
        Ok(count) if count > current => Ok(count - current),
        Ok(count) if count == current => invalid(format!("Topic already has {current} partition(s).")),
        _ => invalid(format!(
            "The topic {} currently has {current} partition(s); {count} would not be an increase.",
            topic.name
        )),
    }
}

fn result(name: &Str, error: Option<&ApiError>) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult {
        name: name.clone(),
        error_code: error.map_or(ErrorCode::None, |error| error.code).code(),
        error_message: error.map(|error| error.message.clone()),
        ..Default::default()
    }
}
