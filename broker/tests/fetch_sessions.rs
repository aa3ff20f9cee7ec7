//! Fetch sessions over the wire (KIP-227).

use crate::common::{TestNode, batch, fetch_request, values};
use crate::metrics::scrape;
use ottla_wire::messages::FetchRequest;
use ottla_wire::messages::fetch_request::{FetchPartition, ForgottenTopic};
use ottla_wire::{ErrorCode, Str};

/// An incremental fetch request that leaves the session's partitions unchanged.
fn incremental_fetch(session_id: i32, session_epoch: i32) -> FetchRequest {
    let mut request = fetch_request("t", 0, 0);
    request.topics.clear();
    (request.session_id, request.session_epoch, request.max_wait_ms) = (session_id, session_epoch, 200);
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn incremental_fetches_return_only_changed_partitions() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 2, &[]).await;

    let mut full = fetch_request("t", 0, 0);
    let other = FetchPartition { partition: 1, ..full.topics[0].partitions[0].clone() };
    full.topics[0].partitions.push(other);
    (full.session_epoch, full.max_wait_ms) = (0, 200);
    let response = client.call(&full, 12).await;
    let id = response.session_id;
    assert!(id > 0, "a session was opened");
    assert_eq!(response.responses[0].partitions.len(), 2);

    let unchanged = client.call(&incremental_fetch(id, 1), 12).await;
    assert_eq!((unchanged.session_id, unchanged.responses.len()), (id, 0), "nothing new");

    client.produce("t", 1, batch(&["news"], None)).await;
    let changed = client.call(&incremental_fetch(id, 2), 12).await;
    let partitions = &changed.responses[0].partitions;
    assert_eq!((partitions.len(), partitions[0].partition_index), (1, 1));
    assert_eq!(values(&partitions[0]), [(0, "news".into())]);

    let mut forget = incremental_fetch(id, 3);
    let forgotten = ForgottenTopic { topic: Str::from("t"), partitions: vec![1], ..Default::default() };
    forget.forgotten_topics_data = vec![forgotten];
    assert_eq!(client.call(&forget, 12).await.responses.len(), 0, "removed from the session");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_session_requests_return_errors() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;
    let mut full = fetch_request("t", 0, 0);
    (full.session_epoch, full.max_wait_ms) = (0, 1);
    let id = client.call(&full, 12).await.session_id;

    let wrong_epoch = client.call(&incremental_fetch(id, 5), 12).await;
    assert_eq!(wrong_epoch.error_code, ErrorCode::InvalidFetchSessionEpoch.code());
    let wrong_id = client.call(&incremental_fetch(id + 1, 1), 12).await;
    assert_eq!(wrong_id.error_code, ErrorCode::FetchSessionIdNotFound.code());
    let with_topic_ids = client.call(&incremental_fetch(id, 1), 13).await;
    assert_eq!(with_topic_ids.error_code, ErrorCode::FetchSessionTopicIdError.code());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_reads_only_changed_partitions_and_counts_min_bytes_across_them() {
    const READS: &str = "kafka_server_brokertopicmetrics_totalfetchrequests_total";
    let node = TestNode::start().await;
    let mut consumer = node.client().await;
    let mut producer = node.client().await;
    producer.create_topic("t", 100, &[]).await;

    let at = |partition, offset| fetch_request("t", partition, offset).topics.remove(0);
    let full =
        FetchRequest { topics: (0..100).map(|index| at(index, 0)).collect(), ..incremental_fetch(0, 0) };
    let id = consumer.call(&full, 12).await.session_id;
    consumer.call(&incremental_fetch(id, 1), 12).await;

    let before = scrape(&node).await[READS];
    let records = batch(&["news"], None);
    let min_bytes = 2 * i32::try_from(records.len()).unwrap();
    let mut topics = Vec::new();
    for round in 0..50 {
        consumer
            .send(
                &FetchRequest {
                    topics,
                    min_bytes,
                    max_wait_ms: i32::MAX,
                    ..incremental_fetch(id, round + 2)
                },
                12,
            )
            .await;
        for partition in [round, round + 50] {
            producer.produce("t", partition, records.clone()).await;
        }

        let (_, response) = consumer.receive::<FetchRequest>(12).await;
        let record_counts =
            response.responses[0].partitions.iter().map(|data| (data.partition_index, values(data).len()));
        assert_eq!(record_counts.collect::<Vec<_>>(), [(round, 1), (round + 50, 1)]);
        topics = vec![at(round, 1), at(round + 50, 1)];
    }

    // Four per request, and 100 every five seconds. Reading all partitions would make it 5,000.
    let reads = scrape(&node).await[READS] - before;
    assert!(reads < 1_000.0, "{reads}");
    node.stop().await;
}
