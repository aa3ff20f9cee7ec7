//! ElectLeaders (43): the active controller elects leaders for partitions (KIP-460).

use ottla_controller::ApiError;
use ottla_security::{Operation, Resource};
use ottla_wire::ErrorCode;
use ottla_wire::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use ottla_wire::messages::{ElectLeadersRequest, ElectLeadersResponse};

use super::RequestContext;
use crate::broker::NodeContext;

/// The first version with a top-level error code.
const TOP_LEVEL_ERROR_VERSION: i16 = 1;

/// Requires `Alter` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let code = if node.allows(context, Operation::Alter, Resource::Cluster) {
        let response = node.controller.elect_leaders(request.clone()).await;
        match ErrorCode::try_from(response.error_code) {
            Ok(ErrorCode::None) => return response,
            code => code.unwrap_or(ErrorCode::UnknownServerError),
        }
    } else {
        ErrorCode::ClusterAuthorizationFailed
    };

    let mut response = error_response(&request, &ApiError::from(code));
    if context.api_version < TOP_LEVEL_ERROR_VERSION {
        response.error_code = 0;
    }
    response
}

pub(crate) fn error_response(request: &ElectLeadersRequest, error: &ApiError) -> ElectLeadersResponse {
    let partition = |partition_id: &i32| PartitionResult {
        partition_id: *partition_id,
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    };
    let topics = request.topic_partitions.iter().flatten().map(|topic| ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(partition).collect(),
        ..Default::default()
    });

    ElectLeadersResponse {
        error_code: error.code.code(),
        replica_election_results: topics.collect(),
        ..Default::default()
    }
}
