//! Group coordinator properties.

use std::time::{Duration, Instant};

use ottla_wire::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_wire::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use ottla_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_wire::messages::{
    ConsumerGroupDescribeRequest, FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, MetadataRequest, OffsetCommitRequest, SyncGroupRequest,
};
use ottla_wire::{ErrorCode, Str};

use crate::common::{Client, TEST_TIMEOUT, TestNode};

/// Joins the group, and retries until the coordinator is available.
async fn join(client: &mut Client, group: &str, session_timeout_ms: i32) -> JoinGroupResponse {
    let protocol = JoinGroupRequestProtocol { name: "range".into(), ..Default::default() };
    let mut request = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    };

    let began = Instant::now();
    while began.elapsed() < TEST_TIMEOUT {
        let response = client.call(&request, 7).await;
        match ErrorCode::try_from(response.error_code).unwrap() {
            ErrorCode::MemberIdRequired => request.member_id = response.member_id,
            ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress => {
                let find = FindCoordinatorRequest { key: group.into(), ..Default::default() };
                client.call(&find, 0).await;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            _ => return response,
        }
    }

    panic!("no coordinator");
}

const NO_REBALANCE_DELAY: (&str, &str) = ("group.initial.rebalance.delay.ms", "0");

#[tokio::test(flavor = "multi_thread")]
async fn a_session_timeout_is_within_the_configured_bounds() {
    for (settings, timeout, accepted) in [
        (&[][..], 5_999, false),
        (&[("group.min.session.timeout.ms", "5999")], 5_999, true),
        (&[], 60_000, true),
        (&[("group.max.session.timeout.ms", "59999")], 60_000, false),
    ] {
        let node = TestNode::start_with(&[settings, &[NO_REBALANCE_DELAY]].concat()).await;
        let code = join(&mut node.client().await, "g", timeout).await.error_code;
        let expected = if accepted { ErrorCode::None } else { ErrorCode::InvalidSessionTimeout };
        assert_eq!(code, expected.code(), "{settings:?} {timeout}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_rebalance_waits_for_the_initial_delay() {
    for (delay, at_least, at_most) in [("0", 0, 1_400), ("1500", 1_400, 20_000)] {
        let node = TestNode::start_with(&[("group.initial.rebalance.delay.ms", delay)]).await;
        let mut client = node.client().await;
        // This join is rejected. It only waits for the coordinator.
        join(&mut client, "g", 1).await;

        let began = Instant::now();
        assert_eq!(join(&mut client, "g", 10_000).await.error_code, 0);
        let elapsed = began.elapsed().as_millis();
        assert!((at_least..at_most).contains(&elapsed), "{delay}: {elapsed} ms");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_group_size_is_limited() {
    for (settings, rejected) in [(&[][..], false), (&[("group.max.size", "1")], true)] {
        let node = TestNode::start_with(&[settings, &[NO_REBALANCE_DELAY]].concat()).await;
        let mut first = node.client().await;
        let joined = join(&mut first, "g", 10_000).await;

        let mut second = node.client().await;
        let running_node = node;
        let second = tokio::spawn(async move { join(&mut second, "g", 10_000).await.error_code });
        if rejected {
            assert_eq!(second.await.unwrap(), ErrorCode::GroupMaxSizeReached.code());
        } else {
            until_rebalance(&mut first, &joined).await;
            second.abort();
        }
        running_node.stop().await;
    }
}

/// Waits until a heartbeat reports a rebalance.
async fn until_rebalance(client: &mut Client, joined: &JoinGroupResponse) {
    let request = HeartbeatRequest {
        group_id: "g".into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..Default::default()
    };

    let began = Instant::now();
    while client.call(&request, 4).await.error_code != ErrorCode::RebalanceInProgress.code() {
        assert!(began.elapsed() < TEST_TIMEOUT, "no rebalance");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offset_metadata_size_is_limited() {
    for (settings, expected) in [
        (&[][..], ErrorCode::None),
        (&[("offset.metadata.max.bytes", "3")], ErrorCode::OffsetMetadataTooLarge),
    ] {
        let node = TestNode::start_with(&[settings, &[NO_REBALANCE_DELAY]].concat()).await;
        let mut client = node.client().await;
        client.create_topic("t", 1, &[]).await;
        let joined = join(&mut client, "g", 1).await;
        assert_eq!(joined.error_code, ErrorCode::InvalidSessionTimeout.code(), "the coordinator is ready");

        let partition =
            OffsetCommitRequestPartition { committed_metadata: Some("note".into()), ..Default::default() };
        let topic =
            OffsetCommitRequestTopic { name: "t".into(), partitions: vec![partition], ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };

        let response = client.call(&request, 8).await;
        assert_eq!(response.topics[0].partitions[0].error_code, expected.code(), "{settings:?}");
        node.stop().await;
    }
}

/// The partition count and replication factor of the offsets topic, or `None` if it could not be created.
async fn offsets_topic(settings: &[(&str, &str)]) -> Option<(usize, usize)> {
    let node = TestNode::start_with(settings).await;
    let mut client = node.client().await;
    let find = FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    let topic = ottla_wire::messages::metadata_request::MetadataRequestTopic {
        name: Some(Str::from("__consumer_offsets")),
        ..Default::default()
    };
    let metadata = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };

    let mut created = None;
    for _ in 0..20 {
        client.call(&find, 0).await;
        let topic = client.call(&metadata, 8).await.topics.remove(0);
        if topic.error_code == 0 {
            created = Some((topic.partitions.len(), topic.partitions[0].replica_nodes.len()));
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    node.stop().await;
    created
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offsets_topic_is_created_as_configured() {
    assert_eq!(offsets_topic(&[]).await, Some((3, 1)));
    assert_eq!(offsets_topic(&[("offsets.topic.num.partitions", "5")]).await, Some((5, 1)));
    assert_eq!(offsets_topic(&[("offsets.topic.replication.factor", "2")]).await, None, "there is one node");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consumer_protocol_is_supported_only_if_enabled() {
    for (protocols, expected) in
        [("classic,consumer", ErrorCode::InvalidGroupId), ("classic", ErrorCode::UnsupportedVersion)]
    {
        let node = TestNode::start_with(&[("group.coordinator.rebalance.protocols", protocols)]).await;
        let request = ConsumerGroupDescribeRequest { group_ids: vec![Str::default()], ..Default::default() };
        assert_eq!(node.client().await.call(&request, 1).await.groups[0].error_code, expected.code());
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_above_the_batch_limit_fits_if_it_is_compressed() {
    for (codec, expected) in [("0", ErrorCode::UnknownServerError), ("1", ErrorCode::None)] {
        let node =
            TestNode::start_with(&[NO_REBALANCE_DELAY, ("offsets.topic.compression.codec", codec)]).await;
        let mut client = node.client().await;
        let JoinGroupResponse { member_id, generation_id, .. } = join(&mut client, "g", 10_000).await;

        let assignment = vec![7; 1_300_000].into();
        let assignments = vec![SyncGroupRequestAssignment {
            member_id: member_id.clone(),
            assignment,
            ..Default::default()
        }];
        let sync = SyncGroupRequest {
            group_id: "g".into(),
            member_id,
            generation_id,
            assignments,
            ..Default::default()
        };
        assert_eq!(client.call(&sync, 3).await.error_code, expected.code());
        node.stop().await;
    }
}
