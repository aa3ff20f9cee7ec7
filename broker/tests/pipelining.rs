//! Pipelined requests on one connection are processed in order, and their responses are sent in order.

use crate::common::{TestNode, batch, fetch_request, only_partition, produce_request};
use ottla_wire::Str;
use ottla_wire::messages::{ApiVersionsRequest, FetchRequest, ProduceRequest};

#[tokio::test(flavor = "multi_thread")]
async fn produces_keep_their_order() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;

    let values: Vec<String> = (0..200).map(|n| n.to_string()).collect();
    let mut sent = Vec::new();
    for value in &values {
        sent.push(client.send(&produce_request("t", 0, batch(&[value], None), -1), 9).await);
    }

    for (offset, id) in sent.into_iter().enumerate() {
        let (correlation_id, response) = client.receive::<ProduceRequest>(9).await;
        assert_eq!(correlation_id, id);
        assert_eq!(only_partition(response).base_offset, offset as i64);
    }

    let fetched_values: Vec<String> =
        client.read_all("t", 0).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(fetched_values, values);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fast_response_does_not_overtake_a_slow_one() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;
    let mut slow = fetch_request("t", 0, 0);
    slow.max_wait_ms = 300;
    let quick = ApiVersionsRequest {
        client_software_name: Str::from("test"),
        client_software_version: Str::from("1"),
        ..Default::default()
    };

    let first = client.send(&slow, 12).await;
    let second = client.send(&quick, 3).await;
    assert_eq!(client.receive::<FetchRequest>(12).await.0, first);
    assert_eq!(client.receive::<ApiVersionsRequest>(3).await.0, second);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acks_0_gets_no_response_and_closes_the_connection_on_failure() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;

    client.send(&produce_request("t", 0, batch(&["silent"], None), 0), 9).await;
    let after = client.produce("t", 0, batch(&["heard"], None)).await;
    assert_eq!(after.base_offset, 1, "the first batch was appended without a response");

    client.send(&produce_request("nowhere", 9, batch(&["lost"], None), 0), 9).await;
    assert!(client.is_closed().await);
    node.stop().await;
}
