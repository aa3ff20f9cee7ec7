//! The partition side of transactions. There is no coordinator, so the tests write the markers themselves.

use std::time::Duration;

use crate::common::{
    Client, TestNode, batch, fetch_request, now_ms, only_partition, produce_request, values,
};
use crate::configs::topic::alter_broker;
use crate::metrics::scrape;
use ottla_broker::transaction_rpc::{Fenced, MarkerToken};
use ottla_common::transaction::Marker;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::describe_producers_request::TopicRequest;
use ottla_wire::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use ottla_wire::messages::{DescribeProducersRequest, FetchRequest, ProduceRequest, WriteTxnMarkersRequest};
use ottla_wire::{ErrorCode, Str, Uuid};

const VERIFICATION_KEY: &str = "transaction.partition.verification.enable";
const LAG: &str = "kafka_cluster_partition_laststableoffsetlag{topic=\"t\",partition=\"0\"}";
const LATE: &str = "kafka_server_replicamanager_partitionswithlatetransactionscount";
const VERIFICATIONS: &str = "kafka_server_addpartitionstotxnmanager_verification";

/// A request with one transactional record, with producer epoch 0.
fn in_transaction(partition: i32, producer: i64, value: &str) -> ProduceRequest {
    let mut records = BatchBuilder::new(0).producer(producer, 0, 0).transactional(true);
    records.push(Record {
        timestamp: now_ms(),
        value: Some(value.repeat(1000).into()),
        ..Default::default()
    });
    ProduceRequest {
        transactional_id: Some(Str::from("tx")),
        ..produce_request("t", partition, records.build(), -1)
    }
}

async fn produce(client: &mut Client, request: &ProduceRequest, version: i16) -> Vec<ErrorCode> {
    let partitions = client.call(request, version).await.responses.remove(0).partition_responses;
    partitions.iter().map(|row| ErrorCode::try_from(row.error_code).unwrap()).collect()
}

/// Writes an abort marker to partition 0 and to a nonexistent partition. Returns the result for partition 0.
pub async fn abort(client: &mut Client, producer_id: i64, producer_epoch: i16, version: i16) -> ErrorCode {
    let topics = vec![WritableTxnMarkerTopic {
        name: "t".into(),
        partition_indexes: vec![0, 9],
        ..Default::default()
    }];
    let marker = WritableTxnMarker {
        producer_id,
        producer_epoch,
        topics,
        coordinator_epoch: 5,
        transaction_version: 2,
        ..Default::default()
    };
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };

    let rows = client.call(&request, version).await.markers.remove(0).topics.remove(0).partitions;
    assert_eq!(rows[1].error_code, ErrorCode::UnknownTopicOrPartition.code());
    ErrorCode::try_from(rows[0].error_code).unwrap()
}

/// The coordinator epoch and transaction start offset of the only producer on partition 0.
async fn describe_producer(client: &mut Client) -> (i32, i64) {
    let topics = vec![TopicRequest { name: "t".into(), partition_indexes: vec![0], ..Default::default() }];
    let response = client.call(&DescribeProducersRequest { topics, ..Default::default() }, 0).await;
    let producer = &response.topics[0].partitions[0].active_producers[0];
    (producer.coordinator_epoch, producer.current_txn_start_offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_completes_a_waiting_read_committed_fetch() {
    let node = TestNode::start_with(&[(VERIFICATION_KEY, "false")]).await;
    let mut client = node.client().await;
    let mut reader = node.client().await;
    client.create_topic("t", 1, &[]).await;
    assert_eq!(produce(&mut client, &in_transaction(0, 7, "a"), 11).await, [ErrorCode::None]);
    assert_eq!(describe_producer(&mut client).await, (-1, 0));
    assert_eq!(scrape(&node).await[LAG], 1.0);

    let wait =
        FetchRequest { isolation_level: 1, min_bytes: 500, max_wait_ms: 600_000, ..fetch_request("t", 0, 0) };
    reader.send(&wait, 12).await;
    tokio::time::sleep(Duration::from_millis(50)).await;

    assert_eq!(
        abort(&mut client, 7, 0, 2).await,
        ErrorCode::InvalidProducerEpoch,
        "transaction version 2 requires an epoch bump"
    );
    assert_eq!(abort(&mut client, -1, 0, 2).await, ErrorCode::UnknownServerError);
    assert_eq!(abort(&mut client, 7, 0, 1).await, ErrorCode::None, "v1 has no transaction version");

    let data = reader.receive::<FetchRequest>(12).await.1.responses.remove(0).partitions.remove(0);
    let aborted: Vec<_> =
        data.aborted_transactions.iter().flatten().map(|txn| (txn.producer_id, txn.first_offset)).collect();
    assert_eq!((data.last_stable_offset, aborted, values(&data).len()), (2, vec![(7, 0)], 2));
    assert_eq!(describe_producer(&mut client).await, (5, -1));
    assert_eq!(scrape(&node).await[LAG], 0.0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unverified_transactional_batch_is_not_appended() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 2, &[]).await;

    let with = |other: ProduceRequest| {
        let mut request = in_transaction(0, 7, "a");
        request.topic_data.extend(other.topic_data);
        request
    };
    let mixed = with(produce_request("t", 1, batch(&["plain"], None), -1));
    for version in [9, 12] {
        assert_eq!(
            produce(&mut client, &mixed, version).await,
            [ErrorCode::NotEnoughReplicas, ErrorCode::None]
        );
    }

    let metrics = scrape(&node).await;
    assert_eq!(
        ["failurerate_total", "timems_count"].map(|name| metrics[&format!("{VERIFICATIONS}{name}")]),
        [2.0; 2]
    );

    let two_producers = with(in_transaction(1, 8, "b"));
    assert_eq!(produce(&mut client, &two_producers, 9).await, [ErrorCode::InvalidProducerIdMapping; 2]);
    let without_id = ProduceRequest { transactional_id: None, ..in_transaction(0, 7, "a") };
    let rejected = only_partition(client.call(&without_id, 9).await);
    assert_eq!(rejected.error_code, ErrorCode::TransactionalIdAuthorizationFailed.code());
    assert_eq!(client.list_offset("t", 0, -1).await, 0);

    alter_broker(&mut client, "", VERIFICATION_KEY, Some("false")).await.unwrap();
    assert_eq!(
        produce(&mut client, &mixed, 12).await[0],
        ErrorCode::NotEnoughReplicas,
        "transaction version 2 must still add the partition"
    );
    assert_eq!(produce(&mut client, &mixed, 11).await[0], ErrorCode::None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_sends_markers_to_itself() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 2, &[]).await;

    let marker = Marker {
        producer_id: 7,
        producer_epoch: 1,
        coordinator_epoch: 5,
        commit: true,
        transaction_version: 2,
    };
    let markers = &node.node.broker().markers;
    let partitions = vec![("t".into(), 0), ("gone".into(), 0), ("t".into(), 1)];

    assert_eq!(markers.write(marker, partitions.clone()).await, Ok(()));
    assert_eq!((client.list_offset("t", 1, -1).await, describe_producer(&mut client).await), (1, (5, -1)));
    assert_eq!(markers.write(Marker { coordinator_epoch: 4, ..marker }, partitions).await, Err(Fenced));
    node.stop().await;
}

fn first_token(node: &TestNode, topic: &str) -> MarkerToken {
    let topic_id = node.node.broker().partitions.find(topic, 0).unwrap().topic_id();
    MarkerToken { sender: 1, generation: 0, topic_id, leader_epoch: 0 }
}

/// An abort of producer 7 in partition 0, as a coordinator sends it in transaction version 1.
pub async fn abort_with(client: &mut Client, topic: &str, tokens: &[MarkerToken]) -> ErrorCode {
    let topics = vec![WritableTxnMarkerTopic {
        name: topic.into(),
        partition_indexes: vec![0],
        unknown_tagged_fields: vec![MarkerToken::encode(tokens.iter().copied())],
    }];
    let marker = WritableTxnMarker { producer_id: 7, topics, coordinator_epoch: 5, ..Default::default() };
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };

    let response = client.call(&request, 1).await;
    ErrorCode::try_from(response.markers[0].topics[0].partitions[0].error_code).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_that_arrives_after_its_retry_does_not_end_the_next_transaction() {
    let node = TestNode::start_with(&[(VERIFICATION_KEY, "false")]).await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;

    let original = first_token(&node, "t");
    let retry = MarkerToken { generation: 1, ..original };
    assert_eq!(abort_with(&mut client, "t", &[retry]).await, ErrorCode::None);
    assert_eq!(produce(&mut client, &in_transaction(0, 7, "next"), 11).await, [ErrorCode::None]);

    let for_deleted_topic = MarkerToken { topic_id: Uuid::from_bytes([9; 16]), ..retry };
    for late in [original, MarkerToken { leader_epoch: 1, ..retry }, for_deleted_topic] {
        assert_eq!(abort_with(&mut client, "t", &[late]).await, ErrorCode::NotLeaderOrFollower, "{late:?}");
    }
    assert_eq!(abort_with(&mut client, "t", &[retry, retry]).await, ErrorCode::InvalidRequest);
    assert_eq!(describe_producer(&mut client).await, (5, 1), "the next transaction is still open");

    assert_eq!(abort_with(&mut client, "t", &[MarkerToken { sender: 2, ..original }]).await, ErrorCode::None);
    assert_eq!(describe_producer(&mut client).await, (5, -1));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_group_coordinator_rejects_a_marker_that_arrives_after_its_retry() {
    const OFFSETS: &str = "__consumer_offsets";
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic(OFFSETS, 1, &[("cleanup.policy", "compact")]).await;

    let original = first_token(&node, OFFSETS);
    let retry = MarkerToken { generation: 1, ..original };
    let loaded = async {
        while abort_with(&mut client, OFFSETS, &[retry]).await != ErrorCode::None {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), loaded).await.expect("the coordinator loads");

    for late in [original, MarkerToken { leader_epoch: 1, ..retry }] {
        assert_eq!(abort_with(&mut client, OFFSETS, &[late]).await, ErrorCode::NotLeaderOrFollower);
    }
    assert_eq!(client.list_offset(OFFSETS, 0, -1).await, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_older_than_the_max_timeout_counts_as_late_until_it_is_aborted() {
    let mut records = BatchBuilder::new(0).producer(7, 0, 0).transactional(true);
    records.push(Record { timestamp: now_ms() - 600_000, ..Default::default() });
    let old = ProduceRequest {
        transactional_id: Some(Str::from("tx")),
        ..produce_request("t", 0, records.build(), -1)
    };

    let node = TestNode::start_with(&[(VERIFICATION_KEY, "false")]).await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;
    assert_eq!(produce(&mut client, &old, 11).await, [ErrorCode::None]);
    assert_eq!(scrape(&node).await[LATE], 0.0);

    let node = node.restart(&[("transaction.max.timeout.ms", "60000")]).await;
    assert_eq!(scrape(&node).await[LATE], 1.0);

    assert_eq!(abort(&mut node.client().await, 7, 1, 2).await, ErrorCode::None);
    assert_eq!(scrape(&node).await[LATE], 0.0);
    node.stop().await;
}
