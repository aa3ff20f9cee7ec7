//! The contents of a cluster that was restored from a backup.

use std::collections::BTreeSet;
use std::net::TcpListener;

use ottla_backup::protocol::TopicRestore;
use ottla_broker::config::Config;
use ottla_broker::node;
use ottla_broker::storage::format::InitialQuorum;

use super::*;
use crate::common::pair::format_node;
use crate::configs::topic::{alter_broker, alter_topic, record};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_gets_records_offsets_and_configs() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[("ottla.backup.enable", "false")], &["a", "b"]).await;
    commit_offset(&mut client, "t", 1).await;
    alter_topic(&mut client, "t", "max.message.bytes", Some("2000")).await.unwrap();
    alter_broker(&mut client, "", "message.max.bytes", Some("5000")).await.unwrap();
    assert!(!status(&mut client).await.is_coordinator && files_in(store.0.path(), "").is_empty());
    destroy(node.restart(&store.backup(&[])).await).await;

    let (node, mut client) = start(&store.restore(&[])).await;
    append(&mut client, "t", &["c"]).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:a 1:b 2:c");
    assert_eq!(committed_offset(&mut client, "t").await, 1);
    client.create_topic("new", 1, &[]).await;
    for (topic, bytes) in [("t", 3000), ("new", 6000)] {
        let response = client.produce(topic, 0, record(now_ms(), bytes)).await;
        assert_eq!(response.error_code, ErrorCode::MessageTooLarge.code(), "{topic}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_lower_the_min_isr_of_the_new_clusters_files() {
    const KEY: &str = "min.insync.replicas";
    for (source_file, chosen, new_file, expected) in
        [("1", Some("1"), "2", 2), ("1", Some("3"), "2", 3), ("2", None, "1", 1)]
    {
        let store = Store::new();
        let (node, mut client) = start(&[(KEY, source_file)]).await;
        client.create_topic("t", 1, &[]).await;
        if chosen.is_some() {
            alter_broker(&mut client, "", KEY, chosen).await.unwrap();
        }
        destroy(node.restart(&store.backup(&[(KEY, source_file)])).await).await;

        let (node, _) = start(&store.restore(&[(KEY, new_file)])).await;
        assert_eq!(
            ottla_quorum::min_isr::cluster_wide(&node.node.broker().image()),
            Some(expected),
            "{chosen:?}"
        );
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn excluded_topics_are_left_out() {
    let store = Store::new();
    let names = ["scratch-1", "tmp", "tmp2"];
    let (node, mut client) = start(&store.backup(&[("ottla.backup.exclude.topics", "scratch-.*|tmp")])).await;
    client.create_topics(&names.map(|name| (name.to_owned(), 1))).await;
    destroy(node).await;
    let (node, _) = start(&store.restore(&[])).await;
    assert_eq!(names.map(|name| has_topic(&node, name)), [false, false, true]);
    node.stop().await;
}

fn format_restoring_node(store: &Store, dir: &TempDir, id: &str, quorum: &str) -> Config {
    format_node_of_two(&store.restore(&[]), dir, id, quorum)
}

/// Formats one of two nodes that restore a cluster. Node 1 is also the controller.
pub(super) fn format_node_of_two(settings: &[(&str, &str)], dir: &TempDir, id: &str, quorum: &str) -> Config {
    let data = dir.path().join(id);
    let plain = "PLAINTEXT://127.0.0.1:0";
    let (roles, listeners, controllers) = match id {
        "1" => ("broker,controller", format!("{plain},CONTROLLER://{quorum}"), InitialQuorum::Standalone),
        _ => ("broker", plain.to_owned(), InitialQuorum::Existing),
    };

    let of_node = [
        ("ottla.restore.brokers", "2"),
        ("node.id", id),
        ("process.roles", roles),
        ("log.dirs", data.to_str().unwrap()),
        ("listeners", listeners.as_str()),
        ("advertised.listeners", plain),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.bootstrap.servers", quorum),
        ("ottla.http.listener", ""),
    ];
    format_node(&[settings, &of_node].concat(), "q1Sh-9_ISia_zwGINzRvyQ", controllers)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_waits_for_its_brokers() {
    let store = Store::new();
    let dir = tempdir().unwrap();
    let (node, mut client) = start(&store.backup(&[])).await;
    client.create_topic("t", 4, &[]).await;
    append(&mut client, "t", &["a"]).await;
    destroy(node).await;

    let quorum = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let mut first = node::start(format_restoring_node(&store, &dir, "1", &quorum));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut first).await.is_err(), "one broker is too few");
    let both =
        futures::future::try_join(first, node::start(format_restoring_node(&store, &dir, "2", &quorum)));
    let (first, second) = tokio::time::timeout(TEST_TIMEOUT, both).await.unwrap().unwrap();

    let leaders = [0, 1, 2, 3].map(|index| first.broker().image().partition("t", index).unwrap().leader);
    assert_eq!(BTreeSet::from(leaders), BTreeSet::from([1, 2]));
    let leader = if leaders[0] == 1 { &first } else { &second };
    let mut client = Client::connect(leader.address("PLAINTEXT").unwrap()).await;
    wait_until_restored(&mut client).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:a");
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_restore_properties_are_ignored_at_a_restart() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a"]).await;
    client.create_topic("deleted", 1, &[]).await;
    destroy(node).await;

    let (mut node, mut client) = start(&store.restore(&[])).await;
    append(&mut client, "t", &["b"]).await;
    delete_topic(&mut client, "deleted").await;

    for settings in [store.restore(&[]), store.restore(&[("ottla.restore.time", "2001-01-01T00:00:00Z")])] {
        (node, client) = start_in(node.stop().await, &settings).await;
        assert_eq!(consume(&mut client, "t", 0).await, "0:a 1:b");
        assert!(!has_topic(&node, "deleted"));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_remote_records_of_a_tiered_topic_are_backed_up() {
    let store = Store::new();
    let tier = Store::new();
    let tiering = tier.tiering();
    let (node, mut client) = start(&tiering).await;
    let configs = [
        ("internal.segment.bytes", "1000"),
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "1"),
    ];
    client.create_topic("t", 1, &configs).await;
    let [a, b, c] = ["a", "b", "c"].map(|letter| letter.repeat(600));
    append(&mut client, "t", &[&a, &b, &c]).await;
    let first_segment = node.dir.path().join("data/t-0/00000000000000000000.log");
    until("the first segment is only remote", || !first_segment.exists()).await;
    destroy(node.restart(&store.backup(&tiering)).await).await;
    drop(tier);

    let (node, mut client) = start(&store.restore(&[])).await;
    wait_until_restored(&mut client).await;
    assert_eq!(consume(&mut client, "t", 0).await, format!("0:{a} 1:{b} 2:{c}"));
    assert!(!has_topic(&node, ottla_tiering::metadata::TOPIC));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_limit_applies_to_the_restore_of_a_topic_but_not_of_a_cluster() {
    let store = Store::new();
    let (node, mut client) = start(&store.backup(&[])).await;
    client.create_topic("t", 3, &[]).await;
    append(&mut client, "t", &["a"]).await;
    let source = destroy(node).await;

    let (node, mut client) = start(&store.restore(&[("ottla.partition.limits", "t:2")])).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:a");

    let request = TopicRestore { source: Some(source), ..topic_restore_request("t-copy", None) };
    assert_fails(restore_topic(&mut client, request).await, "limited to 2 partitions");
    node.stop().await;
}
