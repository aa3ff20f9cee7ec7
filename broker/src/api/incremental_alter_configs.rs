//! IncrementalAlterConfigs (44): the active controller changes configs. Each broker changes the levels of its
//! own loggers.

use std::sync::Arc;

use ottla_controller::{ApiError, duplicate_resources, incremental_alter_result};
use ottla_quorum::image::resource_type;
use ottla_wire::ErrorCode;
use ottla_wire::messages::incremental_alter_configs_request::AlterConfigsResource;
use ottla_wire::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use ottla_wire::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::altered_resource::{
    check_cordoned_dirs, check_listener_configs, check_resource, warn_about_ignored_configs,
};
use super::{RequestContext, forward, logger_levels};
use crate::broker::Broker;
use crate::broker::NodeContext;

/// The operation that sets a key.
const SET: i8 = 0;
/// The operation that unsets a key.
const DELETE: i8 = 1;
/// The operation that removes entries from a list.
const SUBTRACT: i8 = 3;

/// Changes the configs of the resources that the principal may alter. Results are in request order.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    // The controller does not know this broker's loggers, log directories and key stores.
    let mut local_results = alter_loggers(&broker.node, context, &request).await;
    for (resource, result) in request.resources.iter().zip(&mut local_results) {
        *result = result.take().or_else(|| cordon_error(&broker.node, context, resource));
        if result.is_none() {
            *result = listener_error(&broker.node, context, resource).await;
        }
    }
    if local_results.iter().all(Option::is_none) {
        return forward::handle(broker, context, request).await;
    }

    retain_unhandled(&mut request, &local_results);
    if request.resources.is_empty() {
        let responses = local_results.into_iter().flatten().collect();
        return IncrementalAlterConfigsResponse { responses, ..Default::default() };
    }

    let forwarded = forward::handle(broker, context, request).await;
    IncrementalAlterConfigsResponse {
        responses: merge_results(local_results, forwarded.responses),
        ..forwarded
    }
}

async fn listener_error(
    node: &Arc<NodeContext>,
    context: &RequestContext,
    resource: &AlterConfigsResource,
) -> Option<AlterConfigsResourceResponse> {
    let new_configs = || {
        let mut configs = Arc::unwrap_or_clone(node.controller.image().configs.broker(node.node_id));
        for change in &resource.configs {
            match (change.config_operation, &change.value) {
                (SET, Some(value)) => configs.insert(change.name.clone(), value.clone()),
                (DELETE, _) => configs.remove(&change.name),
                _ => None,
            };
        }
        configs
    };

    let id = (resource.resource_type, &*resource.resource_name);
    Some(incremental_alter_result(
        resource,
        Some(&check_listener_configs(node, context, id, new_configs).await?),
    ))
}

fn cordon_error(
    node: &NodeContext,
    context: &RequestContext,
    resource: &AlterConfigsResource,
) -> Option<AlterConfigsResourceResponse> {
    let id = (resource.resource_type, &*resource.resource_name);
    let added = resource.configs.iter().filter(|change| change.config_operation != SUBTRACT);
    let values = added.filter_map(|change| Some((&change.name, change.value.as_ref()?)));
    check_cordoned_dirs(node, context, id, values)
        .map(|error| incremental_alter_result(resource, Some(&error)))
}

/// The active controller's part of [`handle`].
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    mut request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut local_results = alter_loggers(node, context, &request).await;
    for (resource, result) in
        request.resources.iter().zip(&mut local_results).filter(|(_, result)| result.is_none())
    {
        *result = resource_error(node, context, resource).await;
    }

    let resources = request.resources.clone();
    retain_unhandled(&mut request, &local_results);
    let validate_only = request.validate_only;
    let from_controller = node.controller.incremental_alter_configs(request).await;
    let responses = merge_results(local_results, from_controller.responses);

    let altered = |response: &&AlterConfigsResourceResponse| response.error_code == 0 && !validate_only;
    for (resource, _) in resources.iter().zip(&responses).filter(|(_, response)| altered(response)) {
        let set = resource.configs.iter().filter(|change| change.value.is_some());
        let set = set.map(|change| (&change.name, &change.value));
        warn_about_ignored_configs(resource.resource_type, &resource.resource_name, set);
    }

    IncrementalAlterConfigsResponse { responses, ..from_controller }
}

async fn resource_error(
    node: &NodeContext,
    context: &RequestContext,
    resource: &AlterConfigsResource,
) -> Option<AlterConfigsResourceResponse> {
    let id = (resource.resource_type, &*resource.resource_name);
    let configs = resource.configs.iter().map(|config| (&config.name, &config.value));
    let error = check_resource(node, context, id, configs).await?;
    Some(incremental_alter_result(resource, Some(&error)))
}

/// Keeps only the resources that have no local result.
fn retain_unhandled(
    request: &mut IncrementalAlterConfigsRequest,
    local_results: &[Option<AlterConfigsResourceResponse>],
) {
    let mut local_results = local_results.iter();
    request.resources.retain(|_| local_results.next().is_some_and(Option::is_none));
}

/// Merges the local and the controller's results in request order.
fn merge_results(
    local_results: Vec<Option<AlterConfigsResourceResponse>>,
    from_controller: Vec<AlterConfigsResourceResponse>,
) -> Vec<AlterConfigsResourceResponse> {
    let mut from_controller = from_controller.into_iter();
    local_results.into_iter().filter_map(|result| result.or_else(|| from_controller.next())).collect()
}

/// Changes this node's log levels. Returns `None` for all other resources.
async fn alter_loggers(
    node: &NodeContext,
    context: &RequestContext,
    request: &IncrementalAlterConfigsRequest,
) -> Vec<Option<AlterConfigsResourceResponse>> {
    let resources = &request.resources;
    let duplicates = duplicate_resources(
        resources.iter().map(|resource| (resource.resource_type, &resource.resource_name)),
    );

    let mut results = Vec::with_capacity(resources.len());
    for resource in resources {
        results.push(if resource.resource_type == resource_type::BROKER_LOGGER {
            let rejection = resource_error(node, context, resource).await;
            let is_duplicate = duplicates.contains(&(resource.resource_type, &resource.resource_name));
            let alter = || alter_levels(node, resource, is_duplicate, request.validate_only).err();
            Some(rejection.unwrap_or_else(|| incremental_alter_result(resource, alter().as_ref())))
        } else {
            None
        });
    }
    results
}

fn alter_levels(
    node: &NodeContext,
    resource: &AlterConfigsResource,
    is_duplicate: bool,
    validate_only: bool,
) -> Result<(), ApiError> {
    if is_duplicate {
        return Err(ApiError::new(ErrorCode::InvalidRequest, "Each resource must appear at most once."));
    }

    logger_levels::check_node(&resource.resource_name, node.node_id)?;
    logger_levels::alter(&node.loggers, &resource.configs, validate_only)
}
