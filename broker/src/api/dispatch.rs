//! The table of the APIs that brokers serve. An API that is not in it is not advertised.

use std::pin::pin;
use std::sync::Arc;

use ottla_wire::{ApiKey, Decoder, messages};

use super::FatalRequestError;
use super::audit::PendingAudit;
use super::call::Call;
use super::open::ParsedFrame;
use crate::broker::Broker;
use crate::net::{
    ConnectionContext, FetchMemory, Frame, HandlerFuture, HandlerOutcome, Service, ServiceResources, timed,
};

/// Throttles the client for the request's processing time, and sets the response's `throttle_time_ms`.
/// `no_throttle_field` marks responses without that field. `unthrottled` skips this step: Fetch throttles in
/// its handler, and transaction marker and share state requests are never throttled.
macro_rules! throttled {
    ($call:ident, $broker:ident, $response:ident, $spent:ident, unthrottled) => {
        let _ = $spent;
    };
    ($call:ident, $broker:ident, $response:ident, $spent:ident, no_throttle_field) => {
        $call.context.throttle_time(&$broker.quotas, $spent);
    };
    ($call:ident, $broker:ident, $response:ident, $spent:ident,) => {
        let pause = $call.context.throttle_time(&$broker.quotas, $spent);
        $response.throttle_time_ms = $response.throttle_time_ms.max(pause);
    };
}

macro_rules! apis {
    ($($api:ident: $request:ident => $module:ident $(($extra:ident))? $($how:ident)?),+ $(,)?) => {
        /// The APIs that are served, each in all its stable versions.
        pub const SERVED: &[ApiKey] = &[ApiKey::Produce, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, $(ApiKey::$api),+];

        fn route(broker: Arc<Broker>, call: Call, body: Decoder) -> Result<HandlerFuture, FatalRequestError> {
            match call.api {
                ApiKey::Produce => super::produce::start(broker, call, body),
                $(ApiKey::$api => {
                    let request = call.decode::<messages::$request>(body)?;
                    Ok(Box::pin(async move {
                        let audit = PendingAudit::begin(&broker.node, &call.context, &request);
                        #[allow(unused_mut, reason = "a response without a throttle time is not modified")]
                        let (mut response, spent) =
                            timed(pin!(super::$module::handle(&broker, &call.context, request $(, $extra)?))).await;
                        audit.finish(&response);
                        throttled!(call, broker, response, spent, $($how)?);
                        call.encode(&response).map(HandlerOutcome::Now)
                    }))
                })+
                other => Err(FatalRequestError::UnknownApi(other.code())),
            }
        }
    };
}

apis! {
    Fetch: FetchRequest => fetch unthrottled,
    ListOffsets: ListOffsetsRequest => list_offsets,
    Metadata: MetadataRequest => metadata,
    OffsetCommit: OffsetCommitRequest => offset_commit,
    OffsetFetch: OffsetFetchRequest => offset_fetch,
    FindCoordinator: FindCoordinatorRequest => find_coordinator,
    JoinGroup: JoinGroupRequest => join_group,
    Heartbeat: HeartbeatRequest => heartbeat,
    LeaveGroup: LeaveGroupRequest => leave_group,
    SyncGroup: SyncGroupRequest => sync_group,
    DescribeGroups: DescribeGroupsRequest => describe_groups,
    ListGroups: ListGroupsRequest => list_groups,
    ApiVersions: ApiVersionsRequest => api_versions(SERVED),
    CreateTopics: CreateTopicsRequest => forward,
    DeleteTopics: DeleteTopicsRequest => delete_topics,
    DeleteRecords: DeleteRecordsRequest => delete_records,
    InitProducerId: InitProducerIdRequest => init_producer_id,
    OffsetForLeaderEpoch: OffsetForLeaderEpochRequest => offset_for_leader_epoch,
    AddPartitionsToTxn: AddPartitionsToTxnRequest => add_partitions_to_txn,
    AddOffsetsToTxn: AddOffsetsToTxnRequest => add_offsets_to_txn,
    EndTxn: EndTxnRequest => end_txn,
    TxnOffsetCommit: TxnOffsetCommitRequest => txn_offset_commit,
    WriteTxnMarkers: WriteTxnMarkersRequest => write_txn_markers unthrottled,
    AlterConfigs: AlterConfigsRequest => alter_configs,
    AlterReplicaLogDirs: AlterReplicaLogDirsRequest => alter_replica_log_dirs,
    DescribeLogDirs: DescribeLogDirsRequest => describe_log_dirs,
    DescribeAcls: DescribeAclsRequest => describe_acls,
    CreateAcls: CreateAclsRequest => forward,
    DeleteAcls: DeleteAclsRequest => forward,
    CreatePartitions: CreatePartitionsRequest => forward,
    CreateDelegationToken: CreateDelegationTokenRequest => delegation_tokens,
    RenewDelegationToken: RenewDelegationTokenRequest => delegation_tokens,
    ExpireDelegationToken: ExpireDelegationTokenRequest => delegation_tokens,
    DescribeDelegationToken: DescribeDelegationTokenRequest => describe_delegation_token,
    DeleteGroups: DeleteGroupsRequest => delete_groups,
    IncrementalAlterConfigs: IncrementalAlterConfigsRequest => incremental_alter_configs,
    ElectLeaders: ElectLeadersRequest => forward,
    AlterPartitionReassignments: AlterPartitionReassignmentsRequest => forward,
    ListPartitionReassignments: ListPartitionReassignmentsRequest => forward,
    UnregisterBroker: UnregisterBrokerRequest => forward,
    UnregisterController: UnregisterControllerRequest => forward,
    AddRaftVoter: AddRaftVoterRequest => forward,
    RemoveRaftVoter: RemoveRaftVoterRequest => forward,
    OffsetDelete: OffsetDeleteRequest => offset_delete,
    DescribeClientQuotas: DescribeClientQuotasRequest => describe_client_quotas,
    AlterClientQuotas: AlterClientQuotasRequest => forward,
    DescribeUserScramCredentials: DescribeUserScramCredentialsRequest => describe_user_scram_credentials,
    AlterUserScramCredentials: AlterUserScramCredentialsRequest => forward,
    DescribeQuorum: DescribeQuorumRequest => forward no_throttle_field,
    UpdateFeatures: UpdateFeaturesRequest => forward,
    DescribeCluster: DescribeClusterRequest => describe_cluster,
    DescribeConfigs: DescribeConfigsRequest => describe_configs,
    DescribeProducers: DescribeProducersRequest => describe_producers,
    DescribeTransactions: DescribeTransactionsRequest => describe_transactions,
    ListTransactions: ListTransactionsRequest => list_transactions,
    ConsumerGroupHeartbeat: ConsumerGroupHeartbeatRequest => consumer_group_heartbeat,
    ConsumerGroupDescribe: ConsumerGroupDescribeRequest => consumer_group_describe,
    GetTelemetrySubscriptions: GetTelemetrySubscriptionsRequest => get_telemetry_subscriptions,
    PushTelemetry: PushTelemetryRequest => push_telemetry,
    DescribeTopicPartitions: DescribeTopicPartitionsRequest => describe_topic_partitions,
    ListConfigResources: ListConfigResourcesRequest => list_config_resources,
    ShareGroupHeartbeat: ShareGroupHeartbeatRequest => share_group_heartbeat,
    ShareGroupDescribe: ShareGroupDescribeRequest => share_group_describe,
    ShareFetch: ShareFetchRequest => share_fetch,
    ShareAcknowledge: ShareAcknowledgeRequest => share_acknowledge,
    InitializeShareGroupState: InitializeShareGroupStateRequest => share_group_state unthrottled,
    ReadShareGroupState: ReadShareGroupStateRequest => share_group_state unthrottled,
    WriteShareGroupState: WriteShareGroupStateRequest => share_group_state unthrottled,
    DeleteShareGroupState: DeleteShareGroupStateRequest => share_group_state unthrottled,
    ReadShareGroupStateSummary: ReadShareGroupStateSummaryRequest => share_group_state unthrottled,
    StreamsGroupHeartbeat: StreamsGroupHeartbeatRequest => streams_group_heartbeat,
    StreamsGroupDescribe: StreamsGroupDescribeRequest => streams_group_describe,
    DescribeShareGroupOffsets: DescribeShareGroupOffsetsRequest => describe_share_group_offsets,
    AlterShareGroupOffsets: AlterShareGroupOffsetsRequest => alter_share_group_offsets,
    DeleteShareGroupOffsets: DeleteShareGroupOffsetsRequest => delete_share_group_offsets,
    StreamsGroupTopologyDescriptionUpdate: StreamsGroupTopologyDescriptionUpdateRequest => streams_group_topology_description_update,
}

impl Service for Broker {
    fn start(
        self: &Arc<Self>,
        peer: &mut ConnectionContext,
        frame: Frame,
    ) -> Result<HandlerFuture, FatalRequestError> {
        match Call::parse_frame(SERVED, &self.node, peer, frame)? {
            ParsedFrame::Call(call, body) if needs_fetch_memory(&call) => {
                Ok(Box::pin(fetch_with_memory(Arc::clone(self), call, body)))
            }
            ParsedFrame::Call(call, body) => route(Arc::clone(self), call, body),
            ParsedFrame::Handled(handling) => Ok(handling),
        }
    }

    fn resources(&self) -> &ServiceResources {
        &self.resources
    }
}

fn needs_fetch_memory(call: &Call) -> bool {
    call.api == ApiKey::Fetch
        && FetchMemory::is_needed_by(call.size())
        && !call.context.connection_state.is_node()
}

/// A fetch waits for its memory before it is decoded, because decoding multiplies its size.
async fn fetch_with_memory(
    broker: Arc<Broker>,
    call: Call,
    body: Decoder,
) -> Result<HandlerOutcome, FatalRequestError> {
    let memory = broker.resources.memory.fetches();
    let _permit = memory.reserve(call.size()).await;
    let max_wait_ms = memory.max_wait_ms();

    let mut request = call.decode::<messages::FetchRequest>(body)?;
    request.max_wait_ms = request.max_wait_ms.min(max_wait_ms);
    let response = super::fetch::handle(&broker, &call.context, request).await;
    call.encode(&response).map(HandlerOutcome::Now)
}
