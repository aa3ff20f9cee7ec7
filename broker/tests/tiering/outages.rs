//! The store is down, or its objects are damaged.

use std::sync::Arc;

use ottla_log::testing::FaultyDisk;
use ottla_wire::batch::BatchBuilder;
use ottla_wire::messages::ElectLeadersRequest;

use super::replicas::{create_tiered_topic, local_log_start_offset, reassign};
use super::*;
use crate::common::pair::NodePair;
use crate::common::start_node_on;

async fn until_lag(node: &Node, segments: f64) {
    for (name, lag) in [("remotecopylagsegments", segments), ("remotecopylagbytes", segments * BATCH_BYTES)] {
        until_eq(name, Some(lag), async || topic_metric(node, name).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_raises_the_lag_of_the_leader_and_deletes_nothing() {
    let store = DirectoryBackend::new();
    let pair = NodePair::start_with(&store.settings(&[]), &store.settings(&[])).await;
    let nodes = [&pair.controller, &pair.broker];
    let mut client = create_tiered_topic(&nodes, &TIERED).await;
    client.append("t", 0, 0..2).await;
    until_eq("the local starts", [1, 1], async || nodes.map(local_log_start_offset)).await;

    store.unmount();
    client.append("t", 0, 2..5).await;
    until_an_upload_fails(nodes[0]).await;
    until_lag(nodes[0], 3.0).await;
    let metric = "ottla_remote_store_reachable";
    until_eq(metric, 0.0, async || scrape_node(nodes[0]).await[metric]).await;
    let report = store_report(nodes[0]);
    assert_eq!((report.state, report.copy_lag_segments), (StoreState::Unreachable, 3));
    assert!(report.message.contains(&store.root), "{report:?}");

    reassign(&pair, "t", &[2, 1]).await;
    let election = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
    assert_eq!(client.call(&election, 2).await.error_code, 0);
    until_lag(nodes[0], 0.0).await;
    until_lag(nodes[1], 3.0).await;
    assert_eq!(nodes.map(local_log_start_offset), [1, 1]);

    store.mount();
    until_eq("the local starts", [4, 4], async || nodes.map(local_log_start_offset)).await;
    until_lag(nodes[1], 0.0).await;
    pair.client().await.assert_reads(0..5).await;
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_resume_and_free_space_on_a_disk_at_its_reserve() {
    let store = DirectoryBackend::new();
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(dir.path()).unwrap();
    let data = dir.path().join("data");
    let settings = store.settings(&[
        ("log.dirs", data.to_str().unwrap()),
        ("ottla.disk.reserve.bytes", "4000000"),
        ("log.segment.delete.delay.ms", "0"),
    ]);

    // Start with the store down, so that the broker must record its ownership of the bucket prefix on the
    // full disk.
    store.unmount();
    let node = start_node_on(Arc::new(disk.clone()), &settings).await.unwrap();
    let mut client = connect(&node).await;
    client.create_topic("t", 1, &TIERED).await;
    client.append("t", 0, 0..4).await;
    until_lag(&node, 3.0).await;

    disk.set_space_left(Some(3_500_000));
    until("the disk is at its reserve", || node.broker().partitions.directories()[0].file_system().is_low())
        .await;
    let rejected = client.produce("t", 0, numbered_batch(BatchBuilder::new(0), 4)).await;
    assert_eq!(rejected.error_code, ErrorCode::KafkaStorageError.code());
    let files = async || [".log", ".deleted"].map(|suffix| files_in(&data.join("t-0"), suffix).len());
    assert_eq!(files().await, [4, 0]);

    store.mount();
    until_eq("the number of segments and deleted files", [1, 0], files).await;
    client.assert_reads(0..4).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_and_missing_objects_are_errors_until_they_are_restored() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start_filled(&store.settings(&[("remote.fetch.max.wait.ms", "50")]), 3).await;

    let logs = store.objects("t").into_iter().filter(|object| object.extension().unwrap() == "log");
    let logs: Vec<_> = logs.map(|path| (std::fs::read(&path).unwrap(), path)).collect();
    let mut damaged = logs[0].0.clone();
    damaged[100] ^= 1;
    std::fs::write(&logs[0].1, damaged).unwrap();
    std::fs::remove_file(&logs[1].1).unwrap();

    let mut fetch = async |offset| {
        let row = client.fetch("t", 0, offset).await;
        (row.error_code, values(&row))
    };
    for (offset, error) in [(0, ErrorCode::CorruptMessage), (1, ErrorCode::KafkaStorageError)] {
        until_eq("the response", (error.code(), vec![]), async || fetch(offset).await).await;
    }

    for (offset, (content, path)) in (0..).zip(logs) {
        std::fs::write(path, content).unwrap();
        until_eq("the response", (0, expected_records(offset..offset + 1)), async || fetch(offset).await)
            .await;
    }
    node.stop().await;
}
