//! The records of a tiered topic are restored into tiered storage. Tests block that copy by corrupting a pack
//! (a backup object that contains record batches).

use ottla_broker::node::Node;
use ottla_wire::messages::AlterPartitionReassignmentsRequest;
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};

use super::downloads::offset_of_max_timestamp;
use super::*;
use crate::common::pair::NodePair;
use crate::configs::topic::{alter_topic, record};

const TIERED: [(&str, &str); 3] =
    [("internal.segment.bytes", "1000"), ("remote.storage.enable", "true"), ("local.retention.bytes", "1")];

/// A value that fills a segment.
fn large(letter: &str) -> String {
    letter.repeat(600)
}

fn local_start(node: &Node, topic: &str) -> i64 {
    node.broker().partitions.find(topic, 0).map_or(-1, |partition| partition.local_start_offset().0)
}

/// Backs up a tiered topic of four offsets and destroys the cluster. Returns its ID and its committed
/// records.
async fn back_up_tiered_cluster(store: &Store, tier: &Store) -> (String, String) {
    let (node, mut client) = start(&store.backup(&tier.tiering())).await;
    client.create_topic("t", 1, &TIERED).await;
    let producer = init_transactions(&mut client, NEW_PRODUCER).await.unwrap();
    produce_transactional(&mut client, producer, "t", "aborted").await.unwrap();
    append(&mut client, "t", &[&large("a"), &large("b")]).await;
    end_transaction(&mut client, producer, false).await.unwrap();

    until("a segment is only remote", || local_start(&node.node, "t") > 0).await;
    (destroy(node).await, format!("1:{} 2:{}", large("a"), large("b")))
}

#[tokio::test(flavor = "multi_thread")]
async fn new_records_are_tiered_while_restored_records_are_still_in_the_backup() {
    let [store, old_tier, new_tier] = [Store::new(), Store::new(), Store::new()];
    let (cluster_id, old_records) = back_up_tiered_cluster(&store, &old_tier).await;
    let (pack, _) = store.find_pack(&cluster_id, &large("a"));
    let intact = std::fs::read(&pack).unwrap();
    std::fs::write(&pack, vec![0; intact.len()]).unwrap();

    let settings = store.restore(&new_tier.tiering());
    let (node, mut client) = start(&settings).await;
    append(&mut client, "t", &[&large("c"), &large("d")]).await;
    until("a new segment is only remote", || local_start(&node.node, "t") == 5).await;

    let (node, mut client) = start_in(node.stop().await, &settings).await;
    let new = format!("4:{} 5:{}", large("c"), large("d"));
    assert_eq!(consume(&mut client, "t", 4).await, new);
    assert_eq!(client.list_offset("t", 0, EARLIEST).await, 0);

    std::fs::write(&pack, intact).unwrap();
    wait_until_restored(&mut client).await;
    let (node, mut client) = start_in(node.stop().await, &new_tier.tiering()).await;
    assert_eq!(consume(&mut client, "t", 0).await, format!("{old_records} {new}"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_reports_a_tiered_storage_prefix_that_the_old_cluster_owns() {
    let [store, tier] = [Store::new(), Store::new()];
    let (_, old_records) = back_up_tiered_cluster(&store, &tier).await;

    let mut settings = store.restore(&tier.tiering());
    let (node, mut client) = start(&settings).await;
    let problem = async || {
        status(&mut client).await.download_problem.map(|problem| problem.to_string()).unwrap_or_default()
    };
    poll(problem, |message| message.contains("its own prefix")).await;
    assert!(status(&mut client).await.remaining_bytes >= 1200);
    assert_eq!(consume(&mut client, "t", 0).await, old_records);

    settings.push(("rsm.config.key.prefix", "new/"));
    let (node, mut client) = start_in(node.stop().await, &settings).await;
    wait_until_restored(&mut client).await;
    assert_eq!(consume(&mut client, "t", 0).await, old_records);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_get_the_restored_leader_epochs_without_storing_the_records() {
    let [store, tier] = [Store::new(), Store::new()];
    let settings = store.backup(&tier.tiering());
    let pair = NodePair::start_with(&settings, &settings).await;
    let mut client = Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await;
    client.create_topic_on("t", &[1, 2]).await;
    alter_topic(&mut client, "t", "remote.storage.enable", Some("true")).await.unwrap();
    append(&mut client, "t", &["a", "b"]).await;
    next_restore_point(&mut client).await;

    restore_topic(&mut client, topic_restore_request("copy", None)).await.unwrap();
    wait_until_restored(&mut client).await;
    for node in [&pair.controller, &pair.broker] {
        assert_eq!(local_start(node, "copy"), 2);
        let replica = node.broker().partitions.find("copy", 0).unwrap();
        until("the replica knows the first epoch", || replica.epoch_at(0.into()).is_some()).await;
    }
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_finishes_the_copy() {
    let [store, tier] = [Store::new(), Store::new()];
    let settings = store.backup(&tier.tiering());
    let pair = NodePair::start_with(&settings, &settings).await;
    let image = || pair.controller.broker().image();
    let mut client = Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await;
    client.create_topic_on("t", &[1, 2]).await;
    alter_topic(&mut client, "t", "remote.storage.enable", Some("true")).await.unwrap();
    for value in ["first", "second"] {
        append(&mut client, "t", &[value]).await;
        next_restore_point(&mut client).await;
    }

    // The corrupt pack keeps the first leader from finishing.
    let (pack, _) = store.find_pack(&image().cluster_id, "second");
    let intact = std::fs::read(&pack).unwrap();
    std::fs::write(&pack, vec![0; intact.len()]).unwrap();
    restore_topic(&mut client, topic_restore_request("copy", None)).await.unwrap();
    let leader = || image().partition("copy", 0).map(|partition| partition.leader);
    until("the topic exists", || leader().is_some()).await;
    let (old, new, new_id) = match leader() {
        Some(1) => (&pair.controller, &pair.broker, 2),
        _ => (&pair.broker, &pair.controller, 1),
    };
    let problem = async || old.broker().backup.status().download_problem.map(|problem| problem.to_string());
    poll(problem, |problem| problem.as_ref().is_some_and(|message| message.contains(file_name(&pack)))).await;

    let partitions = vec![ReassignablePartition { replicas: Some(vec![new_id]), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "copy".into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { timeout_ms: 20_000, topics, ..Default::default() };
    assert_eq!(client.call(&request, 0).await.responses[0].partitions[0].error_code, 0);
    let has_moved = |node: &Node| {
        node.broker().image().partition("copy", 0).is_some_and(|partition| partition.leader == new_id)
    };
    until("the leader has changed", || has_moved(old) && has_moved(new)).await;

    std::fs::write(&pack, intact).unwrap();
    let mut client = Client::connect(new.address("PLAINTEXT").unwrap()).await;
    wait_until_restored(&mut client).await;
    assert_eq!(local_start(new, "copy"), 2);
    assert_eq!(consume(&mut client, "copy", 0).await, "0:first 1:second");
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_timestamp_is_found_when_all_restored_records_are_remote() {
    let [store, old_tier, new_tier] = [Store::new(), Store::new(), Store::new()];
    let (node, mut client) = start(&store.backup(&old_tier.tiering())).await;
    client.create_topic("t", 1, &TIERED).await;
    append(&mut client, "t", &[&large("a"), &large("b")]).await;
    assert_eq!(client.produce("t", 0, record(now_ms() + 60_000, 1)).await.error_code, 0);
    append(&mut client, "t", &[&large("c")]).await;
    destroy(node).await;

    let (node, mut client) = start(&store.restore(&new_tier.tiering())).await;
    wait_until_restored(&mut client).await;
    let (node, mut client) = start_in(node.stop().await, &new_tier.tiering()).await;
    assert_eq!(offset_of_max_timestamp(&mut client).await, 2);
    node.stop().await;
}
