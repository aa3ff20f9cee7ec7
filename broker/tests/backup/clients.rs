//! Clients that keep running while their cluster or topic is restored to a restore point (a consistent state
//! in the backup).

use ottla_wire::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_wire::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use ottla_wire::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use ottla_wire::messages::{
    CreatePartitionsRequest, HeartbeatRequest, OffsetCommitRequest, OffsetForLeaderEpochRequest,
};

use super::*;

async fn assert_fenced(client: &mut Client, producer: Producer) {
    assert_eq!(init_transactions(client, producer).await, Err(ErrorCode::ProducerFenced));
    for topic in ["t", "other"] {
        produce_transactional(client, producer, topic, "half").await.unwrap_err();
    }
    assert_eq!(end_transaction(client, producer, true).await, Err(ErrorCode::InvalidProducerIdMapping));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_is_aborted_and_its_producer_is_fenced() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &[]).await;
    client.create_topic("other", 1, &[]).await;
    let producer = init_transactions(&mut client, NEW_PRODUCER).await.unwrap();
    produce_transactional(&mut client, producer, "t", "committed").await.unwrap();
    let old_producer = end_transaction(&mut client, producer, true).await.unwrap();
    produce_transactional(&mut client, old_producer, "t", "open").await.unwrap();
    destroy(node).await;

    let (node, mut client) = start(&store.restore(&[])).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:committed");
    assert_fenced(&mut client, old_producer).await;
    let restarted = init_transactions(&mut client, NEW_PRODUCER).await.unwrap();
    assert_fenced(&mut client, old_producer).await;
    produce_transactional(&mut client, restarted, "t", "new").await.unwrap();
    end_transaction(&mut client, restarted, true).await.unwrap();
    wait_until_restored(&mut client).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:committed 4:new");
    assert_eq!(client.list_offset("other", 0, LATEST).await, 0);
    node.stop().await;
}

async fn send(client: &mut Client, id: i64, sequence: i32) -> i16 {
    client.produce("t", 0, batch(&["x"], Some((id, 0, sequence)))).await.error_code
}

/// Three idempotent producers that have each written one record to `t`.
async fn producers(client: &mut Client) -> [i64; 3] {
    let mut ids = [0; 3];
    for id in &mut ids {
        *id = new_producer_id(client).await;
        assert_eq!(send(client, *id, 0).await, 0);
    }
    ids
}

async fn assert_producers_continue(node: TestNode, settings: &[(&str, &str)], ids: [i64; 3]) {
    let mut client = node.client().await;
    assert_eq!(send(&mut client, ids[0], 10).await, 0, "at once");
    wait_until_restored(&mut client).await;
    assert_eq!(send(&mut client, ids[1], 10).await, 0, "after the download");

    let (node, mut client) = start_in(node.stop().await, settings).await;
    assert_eq!(send(&mut client, ids[2], 10).await, 0, "after a restart");
    for id in ids {
        assert_eq!(send(&mut client, id, 20).await, ErrorCode::OutOfOrderSequenceNumber.code());
    }
    assert_eq!(consume(&mut client, "t", 0).await, "0:x 1:x 2:x 3:x 4:x 5:x");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotent_producers_continue_after_a_cluster_restore() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &[]).await;
    let ids = producers(&mut client).await;
    destroy(node).await;
    let settings = store.restore(&[]);
    assert_producers_continue(start(&settings).await.0, &settings, ids).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotent_producers_continue_after_a_topic_restore() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &[]).await;
    let ids = producers(&mut client).await;
    let restore_point = next_restore_point(&mut client).await;
    delete_topic(&mut client, "t").await;
    next_restore_point(&mut client).await;
    restore_topic(&mut client, topic_restore_request("t", Some(restore_point))).await.unwrap();
    assert_producers_continue(node, &store.backup(&[]), ids).await;
}

fn leader_epoch(node: &TestNode) -> i32 {
    node.node.broker().image().partition("t", 0).unwrap().leader_epoch
}

async fn end_of_epoch(client: &mut Client, leader_epoch: i32) -> i64 {
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() };
    client.call(&request, 4).await.topics[0].partitions[0].end_offset
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_gap_a_consumer_beyond_the_restore_point_detects_the_truncation() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a", "b"]).await;
    let restore_point = time::format(next_restore_point(&mut client).await);
    let first = leader_epoch(&node);
    append(&mut client, "t", &["lost"]).await;
    let node = node.restart(&[]).await;
    let later = leader_epoch(&node);
    assert!(later > first, "the consumer knows an epoch that the backup lacks");
    node.stop().await;

    let (node, mut client) = start(
        &store.restore(&[("ottla.restore.time", &restore_point), ("ottla.restore.offset.gap", "false")]),
    )
    .await;
    append(&mut client, "t", &["x", "y"]).await;
    assert_eq!([end_of_epoch(&mut client, first).await, end_of_epoch(&mut client, later).await], [2, 2]);
    wait_until_restored(&mut client).await;
    assert_eq!([end_of_epoch(&mut client, first).await, end_of_epoch(&mut client, later).await], [2, 2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restoring_twice_reuses_no_producer_id_or_leader_epoch() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a"]).await;
    let mut previous = (new_producer_id(&mut client).await, leader_epoch(&node));
    destroy(node).await;

    let mut second = 0;
    for _ in 0..2 {
        until("the clock, which seeds leader epochs, advances", || now_ms() / 1000 > second).await;
        let (node, mut client) = start(&store.restore(&[])).await;
        let current = (new_producer_id(&mut client).await, leader_epoch(&node));
        assert!(current.0 > previous.0 && current.1 > previous.1, "{current:?} after {previous:?}");
        (previous, second) = (current, now_ms() / 1000);
        node.stop().await;
    }
}

async fn commit_old_position(client: &mut Client, member_id: &str, generation: i32) -> i16 {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: 200, ..Default::default() }];
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        member_id: member_id.into(),
        generation_id_or_member_epoch: generation,
        topics: vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    client.call(&request, 2).await.topics[0].partitions[0].error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_member_cannot_overwrite_the_restored_offset_but_a_tool_can() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a"]).await;
    commit_offset(&mut client, "t", 1).await;
    destroy(node).await;
    let (node, mut tool) = start(&store.restore(&[])).await;
    assert_eq!(committed_offset(&mut tool, "t").await, 1);

    let unknown = ErrorCode::UnknownMemberId.code();
    let mut members = [node.client().await, node.client().await];
    let heartbeat = HeartbeatRequest {
        group_id: "g".into(),
        member_id: "old".into(),
        generation_id: 3,
        ..Default::default()
    };
    assert_eq!(members[0].call(&heartbeat, 1).await.error_code, unknown);
    assert_eq!(commit_old_position(&mut members[1], "old", 3).await, unknown);
    for member in &mut members {
        assert_eq!(commit_old_position(member, "", -1).await, unknown);
    }
    assert_eq!(committed_offset(&mut tool, "t").await, 1);

    assert_eq!(commit_old_position(&mut tool, "", -1).await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_is_added_again_starts_at_the_restored_epoch() {
    let store = Store::new();
    destroy(store.start_source(&[], &["a"]).await.0).await;
    let (node, mut client) = start(&store.restore(&[])).await;

    let topics =
        vec![CreatePartitionsTopic { name: "t".into(), count: 2, assignments: None, ..Default::default() }];
    let request = CreatePartitionsRequest { topics, timeout_ms: 20_000, ..Default::default() };
    assert_eq!(client.call(&request, 3).await.results[0].error_code, 0);

    let added = || node.node.broker().image().partition("t", 1).map(|partition| partition.leader_epoch);
    until("the partition exists", || added().is_some()).await;
    assert_eq!(added(), Some(leader_epoch(&node)));
    node.stop().await;
}
