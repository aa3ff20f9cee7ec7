//! DescribeQuorum (55): the leader of the metadata quorum, and the progress of its voters and observers.

use ottla_controller::ApiError;
use ottla_security::{Operation, Resource};
use ottla_wire::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use ottla_wire::{ErrorCode, Uuid};

use super::RequestContext;
use crate::broker::NodeContext;

/// The first version with directory ids and the voters' addresses (KIP-853).
const DIRECTORY_IDS_VERSION: i16 = 2;

/// Requires `Describe` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    if !node.allows(context, Operation::Describe, Resource::Cluster) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        return error_response(&request, &ApiError::from(code));
    }

    let mut response = node.controller.describe_quorum(request).await;
    if context.api_version < DIRECTORY_IDS_VERSION {
        clear_directory_fields(&mut response);
    }
    response
}

pub(crate) fn error_response(_: &DescribeQuorumRequest, error: &ApiError) -> DescribeQuorumResponse {
    DescribeQuorumResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}

/// All error codes in a response.
pub(crate) fn codes(response: &DescribeQuorumResponse) -> impl Iterator<Item = i16> {
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    std::iter::once(response.error_code).chain(partitions.map(|partition| partition.error_code))
}

fn clear_directory_fields(response: &mut DescribeQuorumResponse) {
    response.nodes.clear();
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions {
        for replica in partition.current_voters.iter_mut().chain(&mut partition.observers) {
            replica.replica_directory_id = Uuid::ZERO;
        }
    }
}
