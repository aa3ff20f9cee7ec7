//! The table of the APIs that the active controller handles. Brokers [`forward`](super::forward) these
//! requests, and controller listeners serve them directly. A broker serves only the APIs that also have a row
//! in [`dispatch`](super::dispatch).

use std::pin::pin;

use futures::future::BoxFuture;
use ottla_controller::{ApiError, error_responses};
use ottla_wire::messages::{
    AddRaftVoterRequest, AlterClientQuotasRequest, AlterConfigsRequest, AlterPartitionReassignmentsRequest,
    AlterUserScramCredentialsRequest, CreateAclsRequest, CreateDelegationTokenRequest,
    CreatePartitionsRequest, CreateTopicsRequest, DeleteAclsRequest, DeleteTopicsRequest,
    DescribeQuorumRequest, ElectLeadersRequest, ExpireDelegationTokenRequest, IncrementalAlterConfigsRequest,
    ListPartitionReassignmentsRequest, RemoveRaftVoterRequest, RenewDelegationTokenRequest,
    UnregisterBrokerRequest, UnregisterControllerRequest, UpdateFeaturesRequest,
};
use ottla_wire::{ApiKey, Decoder, ErrorCode};

use super::audit::{Audited, PendingAudit};
use super::call::Call;
use super::forward::ControllerApi;
use super::{
    FatalRequestError, RequestContext, alter_client_quotas, alter_configs, alter_partition_reassignments,
    alter_user_scram_credentials, create_acls, create_partitions, create_topics, delegation_tokens,
    delete_acls, delete_topics, describe_quorum, elect_leaders, incremental_alter_configs,
    list_partition_reassignments, raft_voters, unregister_broker, unregister_controller, update_features,
};
use crate::broker::NodeContext;
use crate::net::{Response, timed};

/// Whether any of the error codes means that this node is not the active controller.
fn has_not_controller_error(codes: impl IntoIterator<Item = i16>) -> bool {
    let not_controller = [ErrorCode::NotController.code(), ErrorCode::NotLeaderOrFollower.code()];
    codes.into_iter().any(|code| not_controller.contains(&code))
}

macro_rules! controller_apis {
    ($($api:ident: $request:ident $kind:ident {
        handler: $handler:path,
        on_error: $on_error:expr,
        codes: |$response:ident| $codes:expr,
        $(timeout: $timeout:ident,)?
        $(throttle: $throttle:ident,)?
    })+) => {
        /// The APIs that brokers forward to the controller for their clients (KIP-590).
        pub(crate) const CONTROLLER_APIS: &[ApiKey] = &[$(ApiKey::$api),+];

        $(impl ControllerApi for $request {
            const CHANGES_METADATA: bool = controller_apis!(@changes $kind);

            async fn handle_on_controller(node: &NodeContext, context: &RequestContext, request: Self) -> Self::Response {
                $handler(node, context, request).await
            }

            fn error_response(&self, error: &ApiError) -> Self::Response {
                $on_error(self, error)
            }

            fn is_not_controller($response: &Self::Response) -> bool {
                has_not_controller_error($codes)
            }

            fn throttle_time(_response: &mut Self::Response) -> Option<&mut i32> {
                controller_apis!(@throttle _response $($throttle)?)
            }

            fn timeout_ms(&self) -> Option<i32> {
                controller_apis!(@timeout self $($timeout)?)
            }
        })+

        /// Starts handling a request to one of the [`CONTROLLER_APIS`].
        pub(crate) fn dispatch<'a>(node: &'a NodeContext, call: Call, body: Decoder, sender: Sender) -> Result<ControllerFuture<'a>, FatalRequestError> {
            match call.api {
                $(ApiKey::$api => start_handler::<$request>(node, call, body, sender),)+
                other => Err(FatalRequestError::UnknownApi(other.code())),
            }
        }
    };
    (@changes changes) => { true };
    (@changes reads) => { false };
    (@throttle $response:ident $field:ident) => { Some(&mut $response.$field) };
    (@throttle $response:ident) => { None };
    (@timeout $request:ident $field:ident) => { Some($request.$field) };
    (@timeout $request:ident) => { None };
}

controller_apis! {
    CreateTopics: CreateTopicsRequest changes {
        handler: create_topics::handle_on_controller,
        on_error: error_responses::create_topics,
        codes: |response| response.topics.iter().map(|topic| topic.error_code),
        timeout: timeout_ms,
        throttle: throttle_time_ms,
    }
    DeleteTopics: DeleteTopicsRequest changes {
        handler: delete_topics::handle_on_controller,
        on_error: error_responses::delete_topics,
        codes: |response| response.responses.iter().map(|topic| topic.error_code),
        timeout: timeout_ms,
        throttle: throttle_time_ms,
    }
    AlterConfigs: AlterConfigsRequest changes {
        handler: alter_configs::handle_on_controller,
        on_error: error_responses::alter_configs,
        codes: |response| response.responses.iter().map(|resource| resource.error_code),
        throttle: throttle_time_ms,
    }
    CreatePartitions: CreatePartitionsRequest changes {
        handler: create_partitions::handle_on_controller,
        on_error: error_responses::create_partitions,
        codes: |response| response.results.iter().map(|topic| topic.error_code),
        timeout: timeout_ms,
        throttle: throttle_time_ms,
    }
    ElectLeaders: ElectLeadersRequest changes {
        handler: elect_leaders::handle_on_controller,
        on_error: elect_leaders::error_response,
        codes: |response| [response.error_code],
        timeout: timeout_ms,
        throttle: throttle_time_ms,
    }
    IncrementalAlterConfigs: IncrementalAlterConfigsRequest changes {
        handler: incremental_alter_configs::handle_on_controller,
        on_error: error_responses::incremental_alter_configs,
        codes: |response| response.responses.iter().map(|resource| resource.error_code),
        throttle: throttle_time_ms,
    }
    AlterPartitionReassignments: AlterPartitionReassignmentsRequest changes {
        handler: alter_partition_reassignments::handle_on_controller,
        on_error: error_responses::alter_partition_reassignments,
        codes: |response| [response.error_code],
        timeout: timeout_ms,
        throttle: throttle_time_ms,
    }
    ListPartitionReassignments: ListPartitionReassignmentsRequest reads {
        handler: list_partition_reassignments::handle_on_controller,
        on_error: list_partition_reassignments::error_response,
        codes: |response| [response.error_code],
        timeout: timeout_ms,
        throttle: throttle_time_ms,
    }
    AlterClientQuotas: AlterClientQuotasRequest changes {
        handler: alter_client_quotas::handle_on_controller,
        on_error: error_responses::alter_client_quotas,
        codes: |response| response.entries.iter().map(|entry| entry.error_code),
        throttle: throttle_time_ms,
    }
    CreateAcls: CreateAclsRequest changes {
        handler: create_acls::handle_on_controller,
        on_error: create_acls::error_response,
        codes: |response| response.results.iter().map(|result| result.error_code),
        throttle: throttle_time_ms,
    }
    DeleteAcls: DeleteAclsRequest changes {
        handler: delete_acls::handle_on_controller,
        on_error: delete_acls::error_response,
        codes: |response| response.filter_results.iter().map(|result| result.error_code),
        throttle: throttle_time_ms,
    }
    AlterUserScramCredentials: AlterUserScramCredentialsRequest changes {
        handler: alter_user_scram_credentials::handle_on_controller,
        on_error: alter_user_scram_credentials::error_response,
        codes: |response| response.results.iter().map(|result| result.error_code),
        throttle: throttle_time_ms,
    }
    CreateDelegationToken: CreateDelegationTokenRequest changes {
        handler: delegation_tokens::create,
        on_error: delegation_tokens::create_error_response,
        codes: |response| [response.error_code],
        throttle: throttle_time_ms,
    }
    RenewDelegationToken: RenewDelegationTokenRequest changes {
        handler: delegation_tokens::renew,
        on_error: delegation_tokens::renew_error_response,
        codes: |response| [response.error_code],
        throttle: throttle_time_ms,
    }
    ExpireDelegationToken: ExpireDelegationTokenRequest changes {
        handler: delegation_tokens::expire,
        on_error: delegation_tokens::expire_error_response,
        codes: |response| [response.error_code],
        throttle: throttle_time_ms,
    }
    DescribeQuorum: DescribeQuorumRequest reads {
        handler: describe_quorum::handle_on_controller,
        on_error: describe_quorum::error_response,
        codes: |response| describe_quorum::codes(response),
    }
    UpdateFeatures: UpdateFeaturesRequest changes {
        handler: update_features::handle_on_controller,
        on_error: |_: &_, error: &ApiError| error_responses::update_features(error),
        codes: |response| [response.error_code],
        timeout: timeout_ms,
        throttle: throttle_time_ms,
    }
    UnregisterBroker: UnregisterBrokerRequest changes {
        handler: unregister_broker::handle_on_controller,
        on_error: unregister_broker::error_response,
        codes: |response| [response.error_code],
        throttle: throttle_time_ms,
    }
    UnregisterController: UnregisterControllerRequest changes {
        handler: unregister_controller::handle_on_controller,
        on_error: unregister_controller::error_response,
        codes: |response| [response.error_code],
        throttle: throttle_time_ms,
    }
    AddRaftVoter: AddRaftVoterRequest changes {
        handler: raft_voters::add,
        on_error: raft_voters::add_error_response,
        codes: |response| [response.error_code],
        timeout: timeout_ms,
        throttle: throttle_time_ms,
    }
    RemoveRaftVoter: RemoveRaftVoterRequest changes {
        handler: raft_voters::remove,
        on_error: raft_voters::remove_error_response,
        codes: |response| [response.error_code],
        throttle: throttle_time_ms,
    }
}

/// A request that the controller is handling.
pub(crate) type ControllerFuture<'a> = BoxFuture<'a, Result<ControllerOutcome, FatalRequestError>>;

/// The result of handling a request on a controller.
pub(crate) struct ControllerOutcome {
    /// Whether the sender must retry on another node.
    pub(crate) is_not_controller: bool,
    /// The response, in either case.
    pub(crate) response: Response,
}

/// The peer from which a controller listener has received a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    /// The client itself (KIP-919).
    Client,
    /// A broker, which writes the audit lines for its client.
    ForwardingBroker,
}

fn start_handler<R: ControllerApi + Audited>(
    node: &NodeContext,
    call: Call,
    body: Decoder,
    sender: Sender,
) -> Result<ControllerFuture<'_>, FatalRequestError> {
    let request = call.decode::<R>(body)?;
    Ok(Box::pin(async move {
        let (mut response, handler_time) = {
            let context = &call.context;
            let audit = (sender == Sender::Client).then(|| PendingAudit::begin(node, context, &request));
            let (response, time) = timed(pin!(R::handle_on_controller(node, context, request))).await;
            if let Some(audit) = audit {
                audit.finish(&response);
            }
            (response, time)
        };

        let throttle_ms = call.context.throttle_time(&node.quotas, handler_time);
        if let Some(time) = R::throttle_time(&mut response) {
            *time = throttle_ms.max(*time);
        }

        let is_not_controller = R::is_not_controller(&response);
        Ok(ControllerOutcome { is_not_controller, response: call.encode(&response)? })
    }))
}
