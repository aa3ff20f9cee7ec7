//! Tiered storage health reporting: rejected object store requests, missing credentials, clock skew, and a
//! follower that cannot delete its local segments.

use super::replicas::{create_tiered_topic, local_log_start_offset};
use super::sharing::start_pair;
use super::*;

/// Waits until the status report and the reachability metric show `state`. Returns the report's message.
pub(super) async fn until_state(node: &Node, state: StoreState) -> String {
    until_eq("the store's state", state, async || store_report(node).state).await;
    let metric = "ottla_remote_store_reachable";
    until_eq(metric, state == StoreState::Ready, async || scrape_node(node).await[metric] > 0.0).await;
    store_report(node).message
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_deletions_are_reported_until_they_succeed() {
    for deletes_topic in [true, false] {
        let store = S3Mock::start().await;
        let (node, mut client) = start_filled(&store.settings(&[]), 3).await;
        store.reject(Some(Operation::Delete));
        if deletes_topic {
            client.delete_topic("t").await;
        } else {
            set_configs(&mut client, TOPIC, "t", &[("retention.bytes", "1")]).await;
        }
        let message = until_state(&node.node, StoreState::Unreachable).await;
        assert!(message.contains("failed to delete"), "{message}");

        client.create_topic("other", 1, &TIERED).await;
        client.append("other", 0, 0..2).await;
        client.until_offset("other", 0, EARLIEST_LOCAL, 1).await;
        assert_eq!(store_report(&node.node).state, StoreState::Unreachable, "an upload does not hide it");

        store.reject(None);
        until_state(&node.node, StoreState::Ready).await;
        until("the objects are deleted", || store.segment_objects() == 3).await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_uploads_are_reported_until_they_succeed_or_their_topic_is_gone() {
    let store = S3Mock::start().await;
    let (node, mut client) = start_filled(&store.settings(&[]), 2).await;
    store.reject(Some(Operation::Upload));
    client.append("t", 0, 2..3).await;
    until_state(&node.node, StoreState::Unreachable).await;
    store.reject(None);
    until_state(&node.node, StoreState::Ready).await;

    store.reject(Some(Operation::Upload));
    client.append("t", 0, 3..4).await;
    until_state(&node.node, StoreState::Unreachable).await;
    client.delete_topic("t").await;
    until_state(&node.node, StoreState::Ready).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_its_store_credentials_serves_local_records() {
    let secrets = tempfile::tempdir().unwrap();
    let missing_file = secrets.path().join("credentials").display().to_string();

    for uses_identity in [false, true] {
        let store = S3Mock::start().await;
        let mut settings = store.settings(&[]);
        settings.retain(|(key, _)| !key.starts_with("rsm.config.storage.aws."));
        if uses_identity {
            // No token is injected. The explicit endpoint keeps any token request on loopback.
            settings.push(("rsm.config.storage.workload.identity", "true"));
            settings.push(("rsm.config.storage.workload.identity.endpoint.url", &store.endpoint));
        } else {
            settings.push(("rsm.config.storage.aws.credentials.file", &missing_file));
        }

        let node = start_filled(&store.settings(&[]), 3).await.0.restart(&settings).await;
        let message = until_state(&node.node, StoreState::Unreachable).await;
        assert!(message.contains("credentials"), "{message}");

        let mut client = node.client().await;
        client.until_offset("t", 0, EARLIEST, 0).await;
        client.append("t", 0, 3..5).await;
        client.assert_reads(2..5).await;
        let remote_error = async || client.fetch("t", 0, 0).await.error_code;
        until_eq("the remote fetch's error", ErrorCode::KafkaStorageError.code(), remote_error).await;

        let node = node.restart(&store.settings(&[])).await;
        let mut client = node.client().await;
        client.until_offset("t", 0, EARLIEST_LOCAL, 4).await;
        client.assert_reads(0..5).await;
        node.stop().await;
    }
}

/// The records have timestamps in 1970, so they have expired by the broker's clock but not by the store's.
#[tokio::test(flavor = "multi_thread")]
async fn segments_expire_only_if_the_object_store_clock_agrees() {
    const TWENTY_YEARS_MS: &str = "631152000000";
    let store = S3Mock::start().await;
    store.set_year(1980);
    let node = start_filled(&store.settings(&[]), 3).await.0.restart(&store.settings(&[])).await;
    let mut client = node.client().await;
    client.until_offset("t", 0, EARLIEST, 0).await;

    set_configs(&mut client, TOPIC, "t", &[("retention.ms", TWENTY_YEARS_MS)]).await;
    client.append("t", 0, 3..4).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 4).await;
    let_tasks_run().await;
    assert_eq!(store.request_count(Operation::Delete, ""), 0);
    client.assert_reads(0..4).await;

    store.set_year(2000);
    until("all segments expire", || store.segment_objects() == 0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_cannot_delete_local_segments_is_reported() {
    let store = DirectoryBackend::new();
    let unmounted = DirectoryBackend::new();
    unmounted.link_to(&store);
    let mut pair = start_pair(&store, &unmounted).await;
    until_state(&pair.broker, StoreState::Ready).await;
    pair.broker.stop().await;
    unmounted.unlink();
    pair.broker = ottla_broker::node::start(pair.configs[1].clone()).await.unwrap();

    let nodes = [&pair.controller, &pair.broker];
    let mut client = create_tiered_topic(&nodes, &TIERED).await;
    client.append("t", 0, 0..3).await;
    until_eq("the local starts", [2, 0], async || nodes.map(local_log_start_offset)).await;

    let metric = r#"ottla_remote_follower_blocked_bytes{topic="t"}"#;
    for (node, bytes) in nodes.into_iter().zip([0.0, 2.0 * BATCH_BYTES]) {
        until_eq(metric, Some(bytes), async || scrape_node(node).await.remove(metric)).await;
    }
    let is_reported =
        || store_report(&pair.broker).warning.is_some_and(|warning| warning.contains("t-0 frees no disk"));
    until("the follower is reported", is_reported).await;

    client.delete_topic("t").await;
    until("the warning ends", || !is_reported()).await;
    pair.stop().await;
}
