//! ListPartitionReassignments (46): the partitions whose replicas are being moved (KIP-455).

use ottla_controller::ApiError;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use super::RequestContext;
use crate::broker::NodeContext;

/// Requires `Describe` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let code = if !node.allows(context, Operation::Describe, Resource::Cluster) {
        ErrorCode::ClusterAuthorizationFailed
    } else if !node.controller.is_active() {
        ErrorCode::NotController
    } else {
        return node.controller.list_partition_reassignments(&request);
    };
    error_response(&request, &ApiError::from(code))
}

pub(crate) fn error_response(
    _: &ListPartitionReassignmentsRequest,
    error: &ApiError,
) -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}
