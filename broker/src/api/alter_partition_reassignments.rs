//! AlterPartitionReassignments (45): the active controller moves replicas to other brokers (KIP-455).

use ottla_controller::{ApiError, error_responses};
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};

use super::RequestContext;
use crate::broker::NodeContext;

/// Starts or cancels reassignments. Requires `Alter` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    if node.allows(context, Operation::Alter, Resource::Cluster) {
        return node.controller.alter_partition_reassignments(request).await;
    }

    let code = ErrorCode::ClusterAuthorizationFailed;
    let error = ApiError::from(code);
    error_responses::alter_partition_reassignments(&request, &error)
}
