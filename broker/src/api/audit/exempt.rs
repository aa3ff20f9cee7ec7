//! The APIs that have no audit lines. Produce, SASL and the controllers' inter-node APIs are dispatched
//! separately, and have none either.

use ottla_wire::messages;

use super::{AuditWriter, Audited};
use crate::broker::NodeContext;
use crate::request::RequestContext;

macro_rules! exempt {
    ($($request:ident,)+) => {
        #[cfg(test)]
        const EXEMPT: &[&str] = &[$(stringify!($request)),+];

        $(impl Audited for messages::$request {
            #[inline]
            fn is_change(&self, _: &NodeContext, _: &RequestContext) -> bool {
                false
            }

            fn report(&self, _: &Self::Response, _: &mut AuditWriter<'_>) {}
        })+
    };
}

exempt! {
    // Reads.
    ApiVersionsRequest, ConsumerGroupDescribeRequest, DescribeAclsRequest, DescribeClientQuotasRequest,
    DescribeConfigsRequest, DescribeDelegationTokenRequest, DescribeGroupsRequest, DescribeLogDirsRequest,
    DescribeProducersRequest, DescribeQuorumRequest, DescribeShareGroupOffsetsRequest,
    DescribeTopicPartitionsRequest, DescribeTransactionsRequest, DescribeUserScramCredentialsRequest,
    FetchRequest, FindCoordinatorRequest, GetTelemetrySubscriptionsRequest, ListConfigResourcesRequest,
    ListGroupsRequest, ListOffsetsRequest, ListPartitionReassignmentsRequest, ListTransactionsRequest,
    MetadataRequest, OffsetFetchRequest, OffsetForLeaderEpochRequest, ShareGroupDescribeRequest,
    StreamsGroupDescribeRequest,

    // The routine work of producers and consumers.
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ConsumerGroupHeartbeatRequest, EndTxnRequest,
    HeartbeatRequest, JoinGroupRequest, PushTelemetryRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest,
    SyncGroupRequest, TxnOffsetCommitRequest,

    // Requests between brokers.
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apis_that_are_named_like_a_change_are_not_exempt() {
        let verbs =
            "Add Alter Assign Create Delete Elect Expire Register Remove Renew Reset Unregister Update";
        let is_change = |request: &&str| verbs.split(' ').any(|verb| request.contains(verb));
        let suspects: Vec<_> = EXEMPT.iter().copied().filter(is_change).collect();

        let routine = [
            "AddOffsetsToTxnRequest",
            "AddPartitionsToTxnRequest",
            "StreamsGroupTopologyDescriptionUpdateRequest",
            "DeleteShareGroupStateRequest",
        ];
        assert_eq!(suspects, routine, "implement Audited for an API that makes administrative changes");
    }
}
