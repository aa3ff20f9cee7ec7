//! IncrementalAlterConfigs: changes the configs of topics, brokers, groups and client metrics subscriptions.

pub(crate) mod legacy_alter;
pub(crate) mod quotas;

use std::collections::{BTreeMap, BTreeSet};

use ottla_config::keys::{self, Scope};
use ottla_config::{
    BrokerScope, Config, ConfigError, Subscription, SubscriptionError, list_append, list_subtract,
    normalize_value, topic_value, validate_broker_configs, validate_group_configs, validate_topic_configs,
};
use ottla_quorum::image::{ConfigResource, MetadataImage, resource_type};
use ottla_quorum::{MetadataRecord, MetadataVersion};
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use ottla_wire::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use ottla_wire::records::metadata::ConfigRecord;
use ottla_wire::{ErrorCode, Str};

use crate::partitions::elr;
use crate::topics::{name, with_config_layers};
use crate::{ApiError, ControllerResult};

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Applies APPEND or SUBTRACT. The arguments are the scope, the property name, its current value and the
/// operand.
type ListOperation = fn(Scope, &str, Option<&str>, &str) -> Result<String, ConfigError>;

/// The type of resource being altered, which determines how its configs are validated.
pub(super) enum ConfigTarget {
    Topic,
    Broker(BrokerScope),
    Group,
    ClientMetrics,
}

impl ConfigTarget {
    pub(super) fn scope(&self) -> Scope {
        match self {
            Self::Topic => Scope::Topic,
            Self::Broker(_) => Scope::Broker,
            Self::Group => Scope::Group,
            Self::ClientMetrics => Scope::ClientMetrics,
        }
    }
}

/// Handles IncrementalAlterConfigs. Each resource succeeds or fails independently.
pub(crate) fn incremental_alter_configs(
    image: &MetadataImage,
    request: &IncrementalAlterConfigsRequest,
    config: &Config,
) -> ControllerResult<IncrementalAlterConfigsResponse> {
    let duplicates = duplicate_resources(
        request.resources.iter().map(|resource| (resource.resource_type, &resource.resource_name)),
    );
    let mut records = Vec::new();
    let mut responses = Vec::new();
    for resource in &request.resources {
        let outcome = if duplicates.contains(&(resource.resource_type, &resource.resource_name)) {
            Err(ApiError::new(ErrorCode::InvalidRequest, "Each resource must appear at most once."))
        } else {
            alter_resource(image, resource, config)
        };
        match outcome {
            Ok(changes) => {
                records.extend(changes);
                responses.push(response(resource, None));
            }
            Err(error) => responses.push(response(resource, Some(&error))),
        }
    }

    records.extend(elr::follow_up_records(image, &records, config));
    if request.validate_only {
        records.clear();
    }
    ControllerResult {
        records,
        response: IncrementalAlterConfigsResponse { responses, ..Default::default() },
    }
}

/// Builds a response that fails every resource with `error`.
pub fn error_response(
    request: &IncrementalAlterConfigsRequest,
    error: &ApiError,
) -> IncrementalAlterConfigsResponse {
    let responses = request.resources.iter().map(|resource| response(resource, Some(error))).collect();
    IncrementalAlterConfigsResponse { responses, ..Default::default() }
}

/// Returns the type and name of each resource that appears more than once in a request.
pub fn duplicate_resources<'a>(resources: impl Iterator<Item = (i8, &'a Str)>) -> BTreeSet<(i8, &'a Str)> {
    let mut seen = BTreeSet::new();
    resources.filter(|id| !seen.insert(*id)).collect()
}

fn alter_resource(
    image: &MetadataImage,
    resource: &AlterConfigsResource,
    config: &Config,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let target = resolve_target(image, resource.resource_type, &resource.resource_name)?;
    check_operations(&resource.configs)?;

    let id = ConfigResource { resource_type: resource.resource_type, name: resource.resource_name.clone() };
    let current = image.configs.get(&id).map(|configs| (**configs).clone()).unwrap_or_default();
    let mut new_configs = current.clone();
    let mut records = Vec::new();
    for change in &resource.configs {
        let value = new_value(image, &target, &current, change, config)?;
        match &value {
            Some(value) => new_configs.insert(change.name.clone(), value.clone()),
            None => new_configs.remove(&change.name),
        };
        // Write the value even if it is unchanged, because that makes brokers reload their keystores.
        records.push(MetadataRecord::Config(ConfigRecord {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            name: change.name.clone(),
            value,
            ..Default::default()
        }));
    }

    elr::check_config_changes(image, &records)?;
    check_result(image, &target, &current, &new_configs, config)?;
    Ok(records)
}

pub(super) fn resolve_target(image: &MetadataImage, kind: i8, name: &Str) -> Result<ConfigTarget, ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    match kind {
        resource_type::TOPIC if name.is_empty() => {
            invalid("Default topic resources are not allowed.".to_owned())
        }
        resource_type::TOPIC if name::check(name).is_err() => name::check(name).map(|()| ConfigTarget::Topic),
        resource_type::TOPIC if image.topics.by_name(name).is_none() => Err(ApiError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("The topic '{name}' does not exist."),
        )),
        resource_type::TOPIC => Ok(ConfigTarget::Topic),
        resource_type::BROKER if name.is_empty() => Ok(ConfigTarget::Broker(BrokerScope::Cluster)),
        resource_type::BROKER => match name.parse() {
            Ok(id) if image.broker(id).is_some() || image.cluster.controllers.contains_key(&id) => {
                Ok(ConfigTarget::Broker(BrokerScope::PerBroker))
            }
            Ok(id) => invalid(format!("No broker with id {id} is registered.")),
            Err(_) => invalid(format!("Node id must be an integer, but it is: {name}")),
        },
        resource_type::GROUP if name.is_empty() => {
            invalid("Default group resources are not allowed.".to_owned())
        }
        resource_type::GROUP => Ok(ConfigTarget::Group),
        resource_type::CLIENT_METRICS if name.is_empty() => {
            invalid("A client metrics subscription requires a name.".to_owned())
        }
        resource_type::CLIENT_METRICS => Ok(ConfigTarget::ClientMetrics),
        other => invalid(format!("Configs of resource type {other} cannot be altered.")),
    }
}

/// Rejects duplicate properties, missing values and unknown operation types in a resource's changes.
pub fn check_operations(changes: &[AlterableConfig]) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let mut seen = BTreeSet::new();
    if changes.iter().any(|change| !seen.insert(&change.name)) {
        return invalid("Error due to duplicate config keys".to_owned());
    }

    let without_value: Vec<&str> = changes
        .iter()
        .filter(|change| change.config_operation != DELETE && change.value.is_none())
        .map(|change| &*change.name)
        .collect();
    if !without_value.is_empty() {
        return invalid(format!("Null value not supported for : {}", without_value.join(", ")));
    }

    match changes.iter().find(|change| !(SET..=SUBTRACT).contains(&change.config_operation)) {
        Some(change) => invalid(format!(
            "Unknown config operation type {}: expected SET (0), DELETE (1), APPEND (2) or SUBTRACT (3)",
            change.config_operation
        )),
        None => Ok(()),
    }
}

/// The value after the change, or `None` if the property is deleted.
fn new_value(
    image: &MetadataImage,
    target: &ConfigTarget,
    current: &BTreeMap<Str, Str>,
    change: &AlterableConfig,
    config: &Config,
) -> Result<Option<Str>, ApiError> {
    let operand = change.value.as_deref().unwrap_or_default();
    let (edit, verb): (ListOperation, _) = match change.config_operation {
        APPEND => (list_append, "APPEND"),
        SUBTRACT => (list_subtract, "SUBTRACT"),
        SET => return Ok(Some(normalize_value(target.scope(), &change.name, operand).into())),
        _ => return Ok(None),
    };

    let base = match target {
        ConfigTarget::Topic => {
            with_config_layers(config, image, |layers| topic_value(&change.name, layers, current))
        }
        ConfigTarget::Group | ConfigTarget::ClientMetrics => {
            current.get(&change.name).map(ToString::to_string)
        }
        ConfigTarget::Broker(_) => {
            let dynamic_value = current.get(&change.name).map(ToString::to_string);
            let static_value = || {
                let names = &keys::broker(&change.name)?.synonyms;
                let values = config.layers().synonyms(names);
                values.into_iter().next().map(|synonym| synonym.value)
            };
            dynamic_value.or_else(static_value)
        }
    };

    edit(target.scope(), &change.name, base.as_deref(), operand).map(|value| Some(Str::from(value))).map_err(
        |_| {
            ApiError::new(
                ErrorCode::InvalidConfig,
                format!("Can't {verb} to key {} because its type is not LIST.", change.name),
            )
        },
    )
}

/// Validates the configs that the resource would have after the change.
pub(super) fn check_result(
    image: &MetadataImage,
    target: &ConfigTarget,
    current: &BTreeMap<Str, Str>,
    new_configs: &BTreeMap<Str, Str>,
    config: &Config,
) -> Result<(), ApiError> {
    let (code, result) = match target {
        ConfigTarget::Topic => (
            ErrorCode::InvalidConfig,
            with_config_layers(config, image, |layers| validate_topic_configs(layers, current, new_configs)),
        ),
        ConfigTarget::Group => (
            ErrorCode::InvalidConfig,
            with_config_layers(config, image, |layers| validate_group_configs(layers, current, new_configs)),
        ),
        ConfigTarget::ClientMetrics => return check_subscription(new_configs),
        ConfigTarget::Broker(_)
            if new_configs.contains_key(CORDONED_LOG_DIRS) && !supports_cordoned_log_dirs(image) =>
        {
            let message = "cordoned.log.dirs requires metadata.version 4.3-IV0 or later";
            return Err(ApiError::new(ErrorCode::InvalidConfig, message));
        }
        ConfigTarget::Broker(scope) => {
            let cluster = image.configs.default_broker();
            (
                ErrorCode::InvalidRequest,
                validate_broker_configs(config, &*cluster, current, new_configs, *scope),
            )
        }
    };
    result.map_err(|errors| ApiError::new(code, errors.to_string()))
}

fn check_subscription(configs: &BTreeMap<Str, Str>) -> Result<(), ApiError> {
    Subscription::read(configs).map(drop).map_err(|error| {
        let code = match error {
            SubscriptionError::Unknown(_) | SubscriptionError::Interval(_) => ErrorCode::InvalidRequest,
            SubscriptionError::Invalid { .. } => ErrorCode::InvalidConfig,
        };
        ApiError::new(code, error.to_string())
    })
}

fn supports_cordoned_log_dirs(image: &MetadataImage) -> bool {
    image.metadata_version().is_some_and(MetadataVersion::has_cordoned_log_dirs)
}

/// Builds the response for one resource.
pub fn response(resource: &AlterConfigsResource, error: Option<&ApiError>) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: error.map_or(ErrorCode::None, |error| error.code).code(),
        error_message: error.map(|error| error.message.clone()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    }
}
