//! Tiered storage across restarts, new replicas and topic deletions.

use ottla_tiering::metadata;
use ottla_wire::messages::AlterPartitionReassignmentsRequest;
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};

use super::*;
use crate::common::pair::NodePair;

/// Reassigns partition 0, and waits until all its replicas are in sync.
pub(super) async fn reassign(pair: &NodePair, topic: &str, replicas: &[i32]) {
    let image = || pair.controller.broker().image();
    until("the topic exists", || image().partition(topic, 0).is_some()).await;

    let partitions = vec![ReassignablePartition { replicas: Some(replicas.to_vec()), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: topic.into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { timeout_ms: 20_000, topics, ..Default::default() };
    assert_eq!(pair.client().await.call(&request, 0).await.responses[0].partitions[0].error_code, 0);

    let is_done = || {
        image().partition(topic, 0).is_some_and(|partition| {
            partition.replicas[..] == *replicas && partition.isr.len() == replicas.len()
        })
    };
    until("the reassignment ends", is_done).await;
}

pub(super) fn local_log_start_offset(node: &Node) -> i64 {
    node.broker().partitions.find("t", 0).unwrap().local_start_offset().0
}

/// Creates `t` on these nodes, and waits until all have applied its configs. Returns a client of the leader.
pub(super) async fn create_tiered_topic(nodes: &[&Node], configs: &[(&str, &str)]) -> Client {
    let ids: Vec<_> = nodes.iter().map(|node| node.broker().partitions.context().node_id).collect();
    let mut client = connect(nodes[0]).await;
    client.create_topic_on("t", &ids).await;
    set_configs(&mut client, TOPIC, "t", configs).await;

    let is_tiered = |node: &&Node| {
        node.broker().partitions.find("t", 0).is_some_and(|partition| partition.is_tiered() == Some(true))
    };
    until("all replicas are tiered", || nodes.iter().all(is_tiered)).await;
    client.until_offset("t", 0, EARLIEST, 0).await;
    client
}

/// Adds node 2 to a partition whose offsets 0 to 4 are uploaded, and whose offsets 3 to 5 are on disk.
async fn add_replica(settings: &[(&str, &str)]) -> NodePair {
    let pair = NodePair::start_with(settings, settings).await;
    let mut client = create_tiered_topic(
        &[&pair.controller],
        &[SMALL_SEGMENTS, ENABLED, ("local.retention.bytes", "2000")],
    )
    .await;
    client.append("t", 0, 0..6).await;
    client.until_offset("t", 0, LATEST_TIERED, 4).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 3).await;

    reassign(&pair, "t", &[1, 2]).await;
    pair
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_only_the_local_log_and_can_lead() {
    let store = DirectoryBackend::new();
    let pair = add_replica(&store.settings(&[])).await;
    assert_eq!(local_log_start_offset(&pair.broker), 3);

    reassign(&pair, "t", &[2]).await;
    let mut client = pair.client().await;
    client.until_offset("t", 0, EARLIEST, 0).await;
    client.append("t", 0, 6..8).await;
    client.until_offset("t", 0, LATEST_TIERED, 6).await;
    client.assert_reads(0..8).await;
    assert_eq!(store.objects("t").len(), 7 * 3, "each segment is uploaded once");
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_follower_skips_uploaded_segments() {
    let store = DirectoryBackend::new();
    let pair = add_replica(&store.settings(&[("follower.fetch.last.tiered.offset.enable", "true")])).await;
    assert_eq!([&pair.controller, &pair.broker].map(local_log_start_offset), [3, 5]);
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_keeps_the_log_start_below_the_local_start() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start_filled(&store.settings(&[]), 4).await;
    set_configs(&mut client, TOPIC, "t", &[("retention.bytes", "2000")]).await;
    until("the first segment expires", || store.objects("t").len() == 6).await;

    for (name, percent) in [("", (BATCH_BYTES * 3.0 / 20.0).floor()), ("local", BATCH_BYTES * 100.0)] {
        let labels = r#"{topic="t",partition="0"}"#;
        let metric = format!("kafka_log_remote_remotelogmanager_{name}retentionsizeinpercent{labels}");
        until_eq(&metric, percent, async || scrape_node(&node.node).await[&metric]).await;
    }

    let node = node.restart(&store.settings(&[])).await;
    let mut client = node.client().await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 3).await;
    assert_eq!(client.offset("t", 0, EARLIEST).await, Ok(1));
    client.assert_reads(1..4).await;

    client.append("t", 0, 4..5).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 4).await;
    client.assert_reads(2..5).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_deleted_without_a_leader_loses_its_objects_but_a_recreated_one_does_not() {
    let store = DirectoryBackend::new();
    let pair = NodePair::start_with(&store.settings(&[]), &store.settings(&[])).await;
    for topic in [metadata::TOPIC, metadata::CLAIMS_TOPIC] {
        reassign(&pair, topic, &[1]).await;
    }
    let fill = async |node: &Node| {
        let mut client = create_tiered_topic(&[node], &TIERED).await;
        client.append("t", 0, 0..3).await;
        client.until_offset("t", 0, EARLIEST_LOCAL, 2).await;
    };
    fill(&pair.broker).await;
    let old = store.objects("t");
    assert_eq!(old.len(), 6);
    pair.broker.stop().await;

    let mut client = connect(&pair.controller).await;
    client.delete_topic("t").await;
    fill(&pair.controller).await;
    until("the old objects are deleted", || !old.iter().any(|object| object.exists())).await;
    let_tasks_run().await;
    assert_eq!(store.objects("t").len(), 6);
    client.assert_reads(0..3).await;
    pair.controller.stop().await;
}
