//! ListConfigResources (74): the resources that have configs, by type (KIP-1142). Version 0 lists only client
//! metrics subscriptions.

use std::sync::Arc;

use ottla_quorum::image::resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::list_config_resources_response::ConfigResource;
use ottla_wire::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::Broker;

/// The resource types, in the order in which they are listed.
const RESOURCE_TYPES: [i8; 5] = [GROUP, CLIENT_METRICS, BROKER_LOGGER, BROKER, TOPIC];

/// Lists the resources in the metadata image.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    if !broker.allows(context, Operation::DescribeConfigs, Resource::Cluster) {
        return error_response(ErrorCode::ClusterAuthorizationFailed);
    }

    let supported: &[i8] = if context.api_version == 0 { &[CLIENT_METRICS] } else { &RESOURCE_TYPES };
    let requested = &request.resource_types;
    if requested.iter().any(|kind| !supported.contains(kind)) {
        return error_response(ErrorCode::UnsupportedVersion);
    }

    let selected = supported.iter().filter(|kind| requested.is_empty() || requested.contains(kind));
    let config_resources = selected.flat_map(|kind| list_resources(broker, context, *kind)).collect();
    ListConfigResourcesResponse { config_resources, ..Default::default() }
}

fn list_resources(broker: &Broker, context: &RequestContext, kind: i8) -> Vec<ConfigResource> {
    let image = broker.image();
    let names: Vec<Str> = match kind {
        TOPIC => image.topics.iter().map(|topic| topic.name.clone()).collect(),
        BROKER | BROKER_LOGGER => {
            let reachable = |id: &&i32| {
                let found = image.broker(**id).filter(|broker| !broker.fenced);
                found.is_some_and(|broker| broker.endpoint(context.listener.as_str()).is_some())
            };
            image.cluster.brokers.keys().filter(reachable).map(|id| Str::from(id.to_string())).collect()
        }
        _ => {
            let of_kind = image.configs.iter().filter(|(resource, _)| resource.resource_type == kind);
            of_kind.map(|(resource, _)| resource.name.clone()).collect()
        }
    };

    let row = |resource_name| ConfigResource { resource_name, resource_type: kind, ..Default::default() };
    names.into_iter().map(row).collect()
}

fn error_response(code: ErrorCode) -> ListConfigResourcesResponse {
    ListConfigResourcesResponse { error_code: code.code(), ..Default::default() }
}
