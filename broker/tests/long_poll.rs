//! A fetch waits until data arrives, its timeout expires, or the broker shuts down.

use std::time::{Duration, Instant};

use crate::common::{TestNode, batch, fetch_request, values};
use ottla_wire::messages::{DeleteTopicsRequest, FetchRequest};
use ottla_wire::{ErrorCode, Str};

#[tokio::test(flavor = "multi_thread")]
async fn new_records_complete_a_waiting_fetch() {
    let node = TestNode::start().await;
    let mut consumer = node.client().await;
    let mut producer = node.client().await;
    producer.create_topic("t", 1, &[]).await;

    let mut request = fetch_request("t", 0, 0);
    request.max_wait_ms = 60_000;
    consumer.send(&request, 12).await;
    tokio::time::sleep(Duration::from_millis(100)).await;

    producer.produce("t", 0, batch(&["hello"], None)).await;
    let (_, response) = consumer.receive::<FetchRequest>(12).await;
    assert_eq!(values(&response.responses[0].partitions[0]), [(0, "hello".into())]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_min_bytes() {
    let node = TestNode::start().await;
    let mut consumer = node.client().await;
    let mut producer = node.client().await;
    producer.create_topic("t", 1, &[]).await;

    let mut request = fetch_request("t", 0, 0);
    (request.max_wait_ms, request.min_bytes) = (60_000, 200);
    consumer.send(&request, 12).await;
    for value in ["one", "two", "three"] {
        producer.produce("t", 0, batch(&[value], None)).await;
    }

    let (_, response) = consumer.receive::<FetchRequest>(12).await;
    assert_eq!(values(&response.responses[0].partitions[0]).len(), 3, "three batches make 200 bytes");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_completes_after_max_wait() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;
    let mut request = fetch_request("t", 0, 0);
    request.max_wait_ms = 300;

    let began = Instant::now();
    let response = client.call(&request, 12).await;
    assert!(began.elapsed() >= Duration::from_millis(290));
    assert_eq!(values(&response.responses[0].partitions[0]), []);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_deletion_completes_a_waiting_fetch() {
    let node = TestNode::start().await;
    let mut consumer = node.client().await;
    let mut admin = node.client().await;
    admin.create_topic("t", 1, &[]).await;

    let mut request = fetch_request("t", 0, 0);
    request.max_wait_ms = 60_000;
    consumer.send(&request, 12).await;
    tokio::time::sleep(Duration::from_millis(100)).await;

    let delete =
        DeleteTopicsRequest { topic_names: vec![Str::from("t")], timeout_ms: 5000, ..Default::default() };
    assert_eq!(admin.call(&delete, 5).await.responses[0].error_code, 0);

    let (_, response) = consumer.receive::<FetchRequest>(12).await;
    let code = response.responses[0].partitions[0].error_code;
    let expected = [ErrorCode::UnknownTopicOrPartition, ErrorCode::NotLeaderOrFollower];
    assert!(expected.iter().any(|error| error.code() == code), "{code}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_completes_a_waiting_fetch() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;

    let mut request = fetch_request("t", 0, 0);
    request.max_wait_ms = 60_000;
    client.send(&request, 12).await;
    tokio::time::sleep(Duration::from_millis(100)).await;

    let stopping = tokio::spawn(node.stop());
    client.receive::<FetchRequest>(12).await;
    assert!(client.is_closed().await);
    stopping.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_full_fetch_returns_all_partitions_in_request_order() {
    let node = TestNode::start().await;
    let mut consumer = node.client().await;
    let mut producer = node.client().await;
    let value = "x".repeat(1000);
    producer.create_topic("t", 6, &[]).await;
    producer.produce("t", 1, batch(&[&value], None)).await;

    let topics =
        [5, 1, 0, 4, 3, 2].into_iter().flat_map(|index| fetch_request("t", index, 0).topics).collect();
    let request = FetchRequest { topics, min_bytes: 4000, max_wait_ms: 600_000, ..fetch_request("t", 0, 0) };
    consumer.send(&request, 12).await;
    for index in [4, 2, 4] {
        tokio::time::sleep(Duration::from_millis(50)).await;
        producer.produce("t", index, batch(&[&value], None)).await;
    }

    let (_, response) = consumer.receive::<FetchRequest>(12).await;
    let rows = response.responses[0].partitions.iter().map(|data| (data.partition_index, values(data).len()));
    assert_eq!(Vec::from_iter(rows), [(5, 0), (1, 1), (0, 0), (4, 2), (3, 0), (2, 1)]);
    node.stop().await;
}
