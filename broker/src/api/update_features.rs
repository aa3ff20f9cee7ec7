//! UpdateFeatures (57): the active controller finalizes feature levels.

use ottla_controller::error_responses;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::RequestContext;
use crate::broker::NodeContext;

/// Updates the levels atomically. Requires `Alter` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    if !node.allows(context, Operation::Alter, Resource::Cluster) {
        return error_responses::update_features(&ErrorCode::ClusterAuthorizationFailed.into());
    }
    node.controller.update_features(request, context.api_version).await
}
