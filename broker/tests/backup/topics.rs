//! One topic is restored into a running cluster.

use ottla_backup::protocol::TopicRestore;
use ottla_wire::messages::AlterShareGroupOffsetsRequest;
use ottla_wire::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};

use super::*;
use crate::share_groups::Member;

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_is_restored_with_its_group_offsets() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a", "b"]).await;
    commit_offset(&mut client, "t", 1).await;
    next_restore_point(&mut client).await;
    delete_topic(&mut client, "t").await;
    poll(async || committed_offset(&mut client, "t").await, |offset| *offset == -1).await;
    next_restore_point(&mut client).await;

    let request = TopicRestore { group_offsets: Some(true), ..topic_restore_request("t", None) };
    assert_eq!(restore_topic(&mut client, request).await.unwrap().groups, [("g".to_owned(), true)]);
    assert_eq!(committed_offset(&mut client, "t").await, 1);
    append(&mut client, "t", &["c"]).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:a 1:b 2:c");
    destroy(node).await;
    assert_eq!(restore_and_consume(&store.restore(&[])).await, "0:a 1:b 2:c", "it is backed up again");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_state_is_restored_under_another_name() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a"]).await;
    commit_offset(&mut client, "t", 1).await;
    let restore_point = next_restore_point(&mut client).await;
    append(&mut client, "t", &["b"]).await;
    next_restore_point(&mut client).await;

    assert_eq!(
        restore_topic(&mut client, topic_restore_request("copy", Some(restore_point))).await.unwrap().point,
        restore_point
    );
    append(&mut client, "copy", &["x"]).await;
    assert_eq!(consume(&mut client, "copy", 0).await, "0:a 1:x");
    assert_eq!(consume(&mut client, "t", 0).await, "0:a 1:b");
    assert_eq!(committed_offset(&mut client, "copy").await, -1);
    node.stop().await;
}

async fn start_share_group_at(client: &mut Client, start_offset: i64) {
    find_coordinator(client, "g", 0).await;

    let partitions = vec![AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
    let topics =
        vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions, ..Default::default() }];
    let request = AlterShareGroupOffsetsRequest { group_id: "g".into(), topics, ..Default::default() };
    poll(
        async || client.call(&request, 0).await,
        |response| response.error_code == 0 && response.responses[0].partitions[0].error_code == 0,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn share_group_offsets_are_restored_or_reported_in_a_warning() {
    let store = Store::new();
    let (node, mut client) =
        store.start_source(&[("group.share.assignment.interval.ms", "0")], &["done", "pending"]).await;
    start_share_group_at(&mut client, 1).await;
    let restore_point = next_restore_point(&mut client).await;
    delete_topic(&mut client, "t").await;
    next_restore_point(&mut client).await;

    let request =
        |name| TopicRestore { group_offsets: Some(true), ..topic_restore_request(name, Some(restore_point)) };
    assert_eq!(restore_topic(&mut client, request("t")).await.unwrap().groups, [("g".to_owned(), true)]);
    wait_until_restored(&mut client).await;
    let mut member = Member::join(&node, "m").await;
    let fetched = member.share_fetch(&[], 60_000).await;
    assert_eq!(fetched.responses[0].partitions[0].acquired_records[0].first_offset, 1);

    delete_topic(&mut client, "t").await;
    assert_fails(restore_topic(&mut client, request("t")).await, "subscribe");
    let copy = restore_topic(&mut client, request("copy")).await.unwrap();
    assert_eq!(copy.groups, [("g".to_owned(), false)]);
    assert!(copy.warnings.concat().contains("offsets: 0:1"), "{copy:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_spans_a_topic_restore_cannot_commit() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &[]).await;
    client.create_topic("other", 1, &[]).await;
    let producer = init_transactions(&mut client, NEW_PRODUCER).await.unwrap();
    for topic in ["t", "other"] {
        produce_transactional(&mut client, producer, topic, "half").await.unwrap();
    }
    next_restore_point(&mut client).await;
    delete_topic(&mut client, "t").await;
    next_restore_point(&mut client).await;

    let warnings =
        restore_topic(&mut client, topic_restore_request("t", None)).await.unwrap().warnings.concat();
    assert!(warnings.contains("aborted in t-0") && warnings.contains("transaction of tx"), "{warnings}");
    end_transaction(&mut client, producer, true).await.unwrap_err();
    for topic in ["t", "other"] {
        assert_eq!(consume(&mut client, topic, 0).await, "");
    }
    node.stop().await;
}
