//! A broker stops during an upload, or starts while the remote log metadata is offline.

use ottla_tiering::metadata;

use super::replicas::{create_tiered_topic, reassign};
use super::*;
use crate::common::fetch_request;
use crate::common::pair::NodePair;

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_upload_is_cleaned_up_and_excluded_from_the_remote_size() {
    for (uploaded_objects, suffix) in [".indexes", ".log", ".rsm-manifest"].into_iter().enumerate() {
        let store = S3Mock::start().await;
        store.hold_only(Operation::Upload, suffix);
        let (node, mut client) = start(&store.settings(&[])).await;
        client.create_topic("t", 1, &TIERED).await;
        client.append("t", 0, 0..2).await;
        until("the upload hangs", || store.request_count(Operation::Upload, suffix) == 1).await;
        let dir = node.stop().await;
        assert_eq!(store.segment_objects(), uploaded_objects, "a stopping broker does not clean up");
        store.release();

        let node = TestNode::start_in(dir, &store.settings(&[])).await;
        let mut client = node.client().await;
        client.until_offset("t", 0, EARLIEST_LOCAL, 1).await;
        client.assert_reads(0..2).await;
        let size = async || topic_metric(&node.node, "remotelogsizebytes").await;
        until_eq("the remote size", Some(BATCH_BYTES), size).await;
        set_configs(&mut client, TOPIC, "t", &[("retention.bytes", "1")]).await;
        until("both attempts are deleted", || store.segment_objects() == 0).await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_fetches_wait_until_the_metadata_has_loaded() {
    let store = DirectoryBackend::new();
    let pair = NodePair::start_with(&store.settings(&[]), &store.settings(&[])).await;
    reassign(&pair, metadata::TOPIC, &[2]).await;
    let mut client = create_tiered_topic(&[&pair.controller], &TIERED).await;
    client.append("t", 0, 0..3).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 2).await;
    let [first, second] = *pair.configs;
    pair.broker.stop().await;
    pair.controller.stop().await;

    let leader = ottla_broker::node::start(first).await.unwrap();
    let mut client = connect(&leader).await;
    client.until_offset("t", 0, EARLIEST, 0).await;
    let mut request = fetch_request("t", 0, 0);
    (request.min_bytes, request.max_wait_ms) = (1, 400);
    let began = Instant::now();
    assert_eq!(client.fetch_partitions(&request).await[0].error_code, ErrorCode::ReplicaNotAvailable.code());
    assert!(began.elapsed() >= Duration::from_millis(390), "an immediate error causes a retry storm");
    client.assert_reads(2..3).await;

    let other = ottla_broker::node::start(second).await.unwrap();
    client.assert_reads(0..3).await;
    other.stop().await;
    leader.stop().await;
}
