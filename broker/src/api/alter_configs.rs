//! AlterConfigs (33): the active controller replaces the configs of resources.

use std::sync::Arc;

use ottla_controller::{ApiError, alter_configs_result};
use ottla_wire::messages::alter_configs_request::AlterConfigsResource;
use ottla_wire::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::altered_resource::{
    check_cordoned_dirs, check_listener_configs, check_resource, warn_about_ignored_configs,
};
use super::{RequestContext, forward};
use crate::broker::Broker;
use crate::broker::NodeContext;

/// Forwards the request to the controller, except for resources that fail local validation. Only this broker
/// knows its log directories and keystores.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let mut rejections = Vec::new();
    for resource in &request.resources {
        let error = validate_locally(&broker.node, context, resource).await;
        rejections.push(error.map(|error| alter_configs_result(resource, Some(&error))));
    }
    if rejections.iter().all(Option::is_none) {
        return forward::handle(broker, context, request).await;
    }

    let mut is_valid = rejections.iter().map(Option::is_none);
    request.resources.retain(|_| is_valid.next().unwrap_or_default());
    let forwarded = forward::handle(broker, context, request).await;

    let mut controller_results = forwarded.responses.into_iter();
    let responses = rejections
        .into_iter()
        .filter_map(|rejection| rejection.or_else(|| controller_results.next()))
        .collect();
    AlterConfigsResponse { responses, ..forwarded }
}

async fn validate_locally(
    node: &Arc<NodeContext>,
    context: &RequestContext,
    resource: &AlterConfigsResource,
) -> Option<ApiError> {
    let id = (resource.resource_type, &*resource.resource_name);
    let values = || resource.configs.iter().filter_map(|config| Some((&config.name, config.value.as_ref()?)));
    let new_configs = || values().map(|(key, value)| (key.clone(), value.clone())).collect();
    let listener_error = check_listener_configs(node, context, id, new_configs).await;
    listener_error.or_else(|| check_cordoned_dirs(node, context, id, values()))
}

/// Replaces the configs of the resources that the principal may alter. Results are in request order.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    mut request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = std::mem::take(&mut request.resources);
    let mut rejections = Vec::with_capacity(resources.len());
    for resource in &resources {
        let id = (resource.resource_type, &*resource.resource_name);
        let configs = resource.configs.iter().map(|config| (&config.name, &config.value));
        let failure = check_resource(node, context, id, configs).await;
        rejections.push(failure.map(|error| alter_configs_result(resource, Some(&error))));
    }

    let results = |(resource, rejection): (&AlterConfigsResource, &Option<_>)| {
        rejection.is_none().then(|| resource.clone())
    };
    request.resources = resources.iter().zip(&rejections).filter_map(results).collect();
    let validate_only = request.validate_only;
    let mut results = node.controller.alter_configs(request).await.responses.into_iter();

    let mut responses = Vec::with_capacity(resources.len());
    for (resource, rejected) in resources.iter().zip(rejections) {
        let Some(response) = rejected.or_else(|| results.next()) else { continue };
        if response.error_code == 0 && !validate_only {
            let set = resource.configs.iter().map(|config| (&config.name, &config.value));
            warn_about_ignored_configs(resource.resource_type, &resource.resource_name, set);
        }
        responses.push(response);
    }

    AlterConfigsResponse { responses, ..Default::default() }
}
