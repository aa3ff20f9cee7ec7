//! CreateTopics: validates new topics and assigns their replicas.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ottla_config::keys::{self, Scope};
use ottla_config::{NoConfigs, normalize_value, topic_synonyms, topic_value, validate_topic_configs};
use ottla_quorum::image::MetadataImage;
use ottla_quorum::{METADATA_TOPIC, MetadataRecord};
use ottla_wire::messages::create_topics_request::CreatableTopic;
use ottla_wire::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use ottla_wire::messages::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_wire::records::metadata::{ConfigRecord, TopicRecord};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::limits::PartitionLimits;
use super::placement::{PlacementError, place};
use super::replicas::{check_assignment, new_partition};
use super::{CreateTopicsContext, MAX_PARTITIONS, MAX_RECORDS, name, with_config_layers};
use crate::{ApiError, ControllerResult};

/// Handles CreateTopics. Invalid topics fail individually, and all others are created atomically.
pub(crate) fn create_topics(
    image: &MetadataImage,
    request: &CreateTopicsRequest,
    context: &mut CreateTopicsContext<'_>,
) -> ControllerResult<CreateTopicsResponse> {
    create_topics_within(PartitionLimits::new(image, context.config), image, request, context)
}

pub(super) fn create_topics_within(
    mut limits: PartitionLimits<'_>,
    image: &MetadataImage,
    request: &CreateTopicsRequest,
    context: &mut CreateTopicsContext<'_>,
) -> ControllerResult<CreateTopicsResponse> {
    if partitions_in(request, context) > MAX_PARTITIONS {
        let response = error_response(request, &too_many_partitions());
        return ControllerResult { records: Vec::new(), response };
    }

    let names = NameValidator::new(image, request);
    let mut records = Vec::new();
    let mut results = Vec::new();
    let mut seen = BTreeSet::new();
    for topic in &request.topics {
        if !seen.insert(&topic.name) {
            continue;
        }

        let outcome = names
            .validate(image, &topic.name)
            .and_then(|()| create_topic(image, topic, &mut limits, context));
        match outcome {
            Ok(created) if records.len() + created.records.len() > MAX_RECORDS => {
                results.push(error_result(&topic.name, &too_many_partitions()));
            }
            Ok(created) => {
                limits.add(&topic.name, usize::try_from(created.response.num_partitions).unwrap_or_default());
                records.extend(created.records);
                results.push(created.response);
            }
            Err(error) => results.push(error_result(&topic.name, &error)),
        }
    }

    if request.validate_only {
        records.clear();
    }
    ControllerResult { records, response: CreateTopicsResponse { topics: results, ..Default::default() } }
}

/// The total number of partitions in the request.
fn partitions_in(request: &CreateTopicsRequest, context: &CreateTopicsContext<'_>) -> usize {
    let count = |topic: &CreatableTopic| match topic.num_partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len(),
        -1 => usize::try_from(context.config.topics.num_partitions).unwrap_or_default(),
        requested => usize::try_from(requested).unwrap_or_default(),
    };
    request.topics.iter().map(count).sum()
}

/// Builds a response that fails every topic with `error`.
pub fn error_response(request: &CreateTopicsRequest, error: &ApiError) -> CreateTopicsResponse {
    let topics = request.topics.iter().map(|topic| error_result(&topic.name, error)).collect();
    CreateTopicsResponse { topics, ..Default::default() }
}

/// Detects names that are duplicated in the request or collide with existing topics.
struct NameValidator {
    duplicates: BTreeSet<Str>,
    colliding: HashMap<String, Str>,
}

impl NameValidator {
    fn new(image: &MetadataImage, request: &CreateTopicsRequest) -> Self {
        let mut seen = BTreeSet::new();
        let duplicates = request
            .topics
            .iter()
            .filter(|topic| !seen.insert(topic.name.clone()))
            .map(|topic| topic.name.clone())
            .collect();

        let may_collide = request.topics.iter().any(|topic| name::can_collide(&topic.name));
        let colliding = if may_collide {
            let existing = image.topics.iter().filter(|topic| name::can_collide(&topic.name));
            existing.map(|topic| (name::collision_key(&topic.name), topic.name.clone())).collect()
        } else {
            HashMap::new()
        };
        Self { duplicates, colliding }
    }

    fn validate(&self, image: &MetadataImage, topic: &Str) -> Result<(), ApiError> {
        if self.duplicates.contains(topic) {
            return Err(ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name."));
        }
        if **topic == *METADATA_TOPIC {
            return Err(ApiError::new(
                ErrorCode::InvalidRequest,
                format!("Creation of internal topic {METADATA_TOPIC} is prohibited."),
            ));
        }

        name::check(topic)?;
        if image.topics.by_name(topic).is_some() {
            return Err(ApiError::new(
                ErrorCode::TopicAlreadyExists,
                format!("Topic '{topic}' already exists."),
            ));
        }

        if !name::can_collide(topic) {
            return Ok(());
        }
        match self.colliding.get(&name::collision_key(topic)) {
            Some(other) => Err(ApiError::new(
                ErrorCode::InvalidTopicException,
                format!("Topic '{topic}' collides with existing topic: {other}"),
            )),
            None => Ok(()),
        }
    }
}

fn create_topic(
    image: &MetadataImage,
    topic: &CreatableTopic,
    limits: &mut PartitionLimits<'_>,
    context: &mut CreateTopicsContext<'_>,
) -> Result<ControllerResult<CreatableTopicResult>, ApiError> {
    let configs = checked_configs(image, topic, context)?;
    let replicas = replicas_of(image, topic, context)?;
    limits.check(&topic.name, replicas.len())?;
    (context.record_mutations)(replicas.len())?;

    let topic_id = (context.generate_id)()?;
    let mut records =
        vec![MetadataRecord::Topic(TopicRecord { name: topic.name.clone(), topic_id, ..Default::default() })];
    records.extend(configs.iter().map(|(key, value)| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ottla_quorum::image::resource_type::TOPIC,
            resource_name: topic.name.clone(),
            name: key.clone(),
            value: Some(value.clone()),
            ..Default::default()
        })
    }));
    for (index, replicas) in (0..).zip(&replicas) {
        records.push(new_partition(image, topic_id, index, replicas)?);
    }

    let response = CreatableTopicResult {
        name: topic.name.clone(),
        topic_id,
        error_code: ErrorCode::None.code(),
        error_message: None,
        num_partitions: i32::try_from(replicas.len()).unwrap_or(i32::MAX),
        replication_factor: replicas
            .first()
            .map_or(-1, |first| i16::try_from(first.len()).unwrap_or(i16::MAX)),
        configs: Some(effective_configs(image, &configs, topic, context)),
        ..Default::default()
    };
    Ok(ControllerResult { records, response })
}

fn checked_configs(
    image: &MetadataImage,
    topic: &CreatableTopic,
    context: &CreateTopicsContext<'_>,
) -> Result<BTreeMap<Str, Str>, ApiError> {
    let invalid = |message: String| ApiError::new(ErrorCode::InvalidConfig, message);
    let mut configs = BTreeMap::new();
    for config in &topic.configs {
        let value = config
            .value
            .clone()
            .ok_or_else(|| invalid(format!("Null value not supported for topic configs: {}", config.name)))?;
        configs.insert(config.name.clone(), Str::from(normalize_value(Scope::Topic, &config.name, &value)));
    }

    with_config_layers(context.config, image, |layers| validate_topic_configs(layers, &NoConfigs, &configs))
        .map_err(|errors| invalid(errors.to_string()))?;
    Ok(configs)
}

/// The replicas of each partition, in the order of the partitions.
fn replicas_of(
    image: &MetadataImage,
    topic: &CreatableTopic,
    context: &mut CreateTopicsContext<'_>,
) -> Result<Vec<Vec<i32>>, ApiError> {
    if topic.assignments.is_empty() {
        automatic_assignment(image, topic, context)
    } else {
        manual_assignment(image, topic)
    }
}

fn automatic_assignment(
    image: &MetadataImage,
    topic: &CreatableTopic,
    context: &mut CreateTopicsContext<'_>,
) -> Result<Vec<Vec<i32>>, ApiError> {
    let defaults = &context.config.topics;
    let replication_factor = match topic.replication_factor {
        -1 => defaults.replication_factor,
        requested => requested,
    };
    let replication_factor =
        usize::try_from(replication_factor).ok().filter(|count| *count > 0).ok_or_else(|| {
            ApiError::new(
                ErrorCode::InvalidReplicationFactor,
                "Replication factor must be larger than 0, or -1 to use the default value.",
            )
        })?;

    let count = match topic.num_partitions {
        -1 => defaults.num_partitions,
        requested => requested,
    };
    let count = usize::try_from(count).ok().filter(|count| *count > 0).ok_or_else(|| {
        ApiError::new(
            ErrorCode::InvalidPartitions,
            "Number of partitions was set to an invalid non-positive value.",
        )
    })?;
    if count > MAX_PARTITIONS {
        return Err(too_many_partitions());
    }

    let seed = placement_seed(&(context.generate_id)()?);
    place(image, count, replication_factor, seed)
        .map_err(|error| placement_error(count, replication_factor, &error))
}

pub(super) fn placement_error(count: usize, replication_factor: usize, error: &PlacementError) -> ApiError {
    let message = format!("Unable to replicate the partition {replication_factor} time(s): {error}");
    debug_assert!(count > 0);
    ApiError::new(ErrorCode::InvalidReplicationFactor, message)
}

/// Derives the placement seed from a random ID, so that topics start at different brokers.
pub(super) fn placement_seed(id: &Uuid) -> usize {
    id.as_bytes().iter().take(4).fold(0, |start, byte| start << 8 | usize::from(*byte))
}

fn manual_assignment(image: &MetadataImage, topic: &CreatableTopic) -> Result<Vec<Vec<i32>>, ApiError> {
    let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    if topic.replication_factor != -1 {
        return invalid(
            "A manual partition assignment was specified, but replication factor was not set to -1.",
        );
    }
    if topic.num_partitions != -1 {
        return invalid("A manual partition assignment was specified, but numPartitions was not set to -1.");
    }

    let mut by_index = BTreeMap::new();
    let mut replication_factor = None;
    for assignment in &topic.assignments {
        let index = assignment.partition_index;
        check_assignment(image, &assignment.broker_ids, &[], replication_factor)?;
        replication_factor = Some(assignment.broker_ids.len());
        if by_index.insert(index, assignment.broker_ids.clone()).is_some() {
            return Err(ApiError::new(
                ErrorCode::InvalidReplicaAssignment,
                format!("Found multiple manual partition assignments for partition {index}"),
            ));
        }
    }

    if !by_index.keys().copied().eq(0..i32::try_from(by_index.len()).unwrap_or(i32::MAX)) {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            "partitions should be a consecutive 0-based integer sequence",
        ));
    }
    if by_index.len() > MAX_PARTITIONS {
        return Err(too_many_partitions());
    }

    Ok(by_index.into_values().collect())
}

/// A new topic's effective configs and their sources, for the response. Values from the request are echoed
/// without normalization.
fn effective_configs(
    image: &MetadataImage,
    overrides: &BTreeMap<Str, Str>,
    topic: &CreatableTopic,
    context: &CreateTopicsContext<'_>,
) -> Vec<CreatableTopicConfigs> {
    let requested_value = |name: &str| {
        let entry = topic.configs.iter().rev().find(|config| &*config.name == name);
        entry.and_then(|config| config.value.clone())
    };

    with_config_layers(context.config, image, |layers| {
        let effective = |key: &'static keys::Key| CreatableTopicConfigs {
            name: Str::from(key.name),
            value: requested_value(key.name)
                .or_else(|| topic_value(key.name, layers, overrides).map(Str::from)),
            read_only: false,
            config_source: topic_synonyms(key.name, layers, overrides)
                .first()
                .map_or(ottla_config::ConfigSource::Default as i8, |synonym| synonym.source as i8),
            is_sensitive: key.is_sensitive(),
            ..Default::default()
        };
        let is_visible =
            |key: &&keys::Key| key.visibility == keys::Visibility::Public || overrides.contains_key(key.name);
        keys::all(Scope::Topic).filter(is_visible).map(effective).collect()
    })
}

pub(super) fn too_many_partitions() -> ApiError {
    ApiError::new(
        ErrorCode::PolicyViolation,
        "cannot create more than 10000 partitions in one request: split it into smaller requests",
    )
}

fn error_result(name: &Str, error: &ApiError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.clone(),
        topic_id: Uuid::ZERO,
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}
