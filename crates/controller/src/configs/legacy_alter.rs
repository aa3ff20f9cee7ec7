//! AlterConfigs: replaces all configs of a resource by those in the request. It is deprecated since KIP-339,
//! but clients still use it.

use std::collections::BTreeMap;

use ottla_config::keys::Scope;
use ottla_config::{Config, normalize_value};
use ottla_quorum::MetadataRecord;
use ottla_quorum::image::{ConfigResource, MetadataImage};
use ottla_wire::messages::alter_configs_request::AlterConfigsResource;
use ottla_wire::messages::alter_configs_response::AlterConfigsResourceResponse;
use ottla_wire::messages::{AlterConfigsRequest, AlterConfigsResponse};
use ottla_wire::records::metadata::ConfigRecord;
use ottla_wire::{ErrorCode, Str};

use super::{check_result, duplicate_resources, resolve_target};
use crate::partitions::elr;
use crate::{ApiError, ControllerResult};

/// Handles AlterConfigs. Each resource succeeds or fails independently.
pub(crate) fn alter_configs(
    image: &MetadataImage,
    request: &AlterConfigsRequest,
    config: &Config,
) -> ControllerResult<AlterConfigsResponse> {
    let duplicates = duplicate_resources(
        request.resources.iter().map(|resource| (resource.resource_type, &resource.resource_name)),
    );
    let mut records = Vec::new();
    let mut responses = Vec::new();
    for resource in &request.resources {
        let outcome = if duplicates.contains(&(resource.resource_type, &resource.resource_name)) {
            Err(ApiError::new(ErrorCode::InvalidRequest, "Each resource must appear at most once."))
        } else {
            replace(image, resource, config)
        };
        let error = outcome.map(|changes| records.extend(changes)).err();
        responses.push(response(resource, error.as_ref()));
    }

    records.extend(elr::follow_up_records(image, &records, config));
    if request.validate_only {
        records.clear();
    }
    ControllerResult { records, response: AlterConfigsResponse { responses, ..Default::default() } }
}

/// Builds a response that fails every resource with `error`.
pub fn error_response(request: &AlterConfigsRequest, error: &ApiError) -> AlterConfigsResponse {
    let responses = request.resources.iter().map(|resource| response(resource, Some(error))).collect();
    AlterConfigsResponse { responses, ..Default::default() }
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

fn replace(
    image: &MetadataImage,
    resource: &AlterConfigsResource,
    config: &Config,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let target = resolve_target(image, resource.resource_type, &resource.resource_name)?;
    let new_configs = requested_configs(resource, target.scope())?;
    let id = ConfigResource { resource_type: resource.resource_type, name: resource.resource_name.clone() };
    let current = image.configs.get(&id).map(|configs| (**configs).clone()).unwrap_or_default();
    check_result(image, &target, &current, &new_configs, config)?;

    let record = |name: &Str, value: Option<&Str>| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            name: name.clone(),
            value: value.cloned(),
            ..Default::default()
        })
    };
    let changed_entries = new_configs.iter().filter(|(name, value)| current.get(*name) != Some(value));
    let removed_keys = current.keys().filter(|name| !new_configs.contains_key(*name));
    let records: Vec<_> = changed_entries
        .map(|(name, value)| record(name, Some(value)))
        .chain(removed_keys.map(|name| record(name, None)))
        .collect();

    elr::check_config_changes(image, &records)?;
    Ok(records)
}

fn requested_configs(resource: &AlterConfigsResource, scope: Scope) -> Result<BTreeMap<Str, Str>, ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let mut requested = BTreeMap::new();
    let mut without_value = Vec::new();
    let mut has_duplicates = false;
    for config in &resource.configs {
        match &config.value {
            Some(value) => {
                let value = Str::from(normalize_value(scope, &config.name, value));
                has_duplicates |= requested.insert(config.name.clone(), value).is_some();
            }
            None => without_value.push(&*config.name),
        }
    }

    if has_duplicates {
        return invalid("Error due to duplicate config keys".to_owned());
    }
    if !without_value.is_empty() {
        return invalid(format!("Null value not supported for : {}", without_value.join(", ")));
    }
    Ok(requested)
}
