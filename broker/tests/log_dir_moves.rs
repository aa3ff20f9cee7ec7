//! Moving replicas between a node's log directories (AlterReplicaLogDirs), under load and across crashes and
//! restarts.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::node::Node;
use ottla_log::disk::StdDisk;
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla_wire::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use ottla_wire::messages::describe_log_dirs_response::DescribeLogDirsPartition;
use ottla_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, DescribeLogDirsRequest, ProduceRequest,
};
use ottla_wire::{ErrorCode, Str};

use crate::common::pair::NodePair;
use crate::common::process::{BrokerProcess, free_port};
use crate::common::{Client, TEST_TIMEOUT, batch, only_partition, produce_request, start_node_on};
use crate::configs::replication::{BROKER, set_configs};
use crate::configs::topic::until;

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const PARTITIONS: i32 = 3;

pub fn path(dir: &Path, name: &str) -> String {
    dir.join(name).display().to_string()
}

pub fn log_dirs(dir: &Path) -> String {
    format!("{},{}", path(dir, "d0"), path(dir, "d1"))
}

pub async fn start(dir: &Path, overrides: &[(&str, &str)]) -> (Node, Client) {
    let dirs = log_dirs(dir);
    let node =
        start_node_on(Arc::new(StdDisk), &[&[("log.dirs", &*dirs)], overrides].concat()).await.unwrap();
    let client = Client::connect(node.address("PLAINTEXT").unwrap()).await;
    (node, client)
}

fn move_request(moves: &[(String, &str, i32)]) -> AlterReplicaLogDirsRequest {
    let to_entry = |(path, topic, partition): &(String, &str, i32)| AlterReplicaLogDir {
        path: Str::from(path.clone()),
        topics: vec![AlterReplicaLogDirTopic {
            name: Str::from(*topic),
            partitions: vec![*partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    AlterReplicaLogDirsRequest { dirs: moves.iter().map(to_entry).collect(), ..Default::default() }
}

pub async fn move_replica(client: &mut Client, path: String, topic: &str, partition: i32) -> ErrorCode {
    let response = client.call(&move_request(&[(path, topic, partition)]), 2).await;
    ErrorCode::try_from(response.results[0].partitions[0].error_code).unwrap()
}

/// The DescribeLogDirs entries for one partition of `t` in `dir`.
async fn describe_replicas(client: &mut Client, dir: &str, partition: i32) -> Vec<DescribeLogDirsPartition> {
    let response = client.call(&DescribeLogDirsRequest { topics: None, ..Default::default() }, 4).await;
    let dir_results = response.results.into_iter().filter(|result| *result.log_dir == *dir);
    let topics = dir_results.flat_map(|result| result.topics).filter(|topic| *topic.name == *"t");
    topics.flat_map(|topic| topic.partitions).filter(|row| row.partition_index == partition).collect()
}

/// Waits until the partition is stored only in the directory `to`.
pub async fn until_moved(client: &mut Client, dir: &Path, to: &str, partition: i32) {
    let poll = async {
        loop {
            let here = path(dir, to);
            let other = path(dir, if to == "d0" { "d1" } else { "d0" });
            let here = describe_replicas(client, &here, partition).await;
            let gone = describe_replicas(client, &other, partition).await.is_empty();
            if gone && here.len() == 1 && !here[0].is_future_key {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, poll).await.expect("the move completes");
}

/// The directory that does not contain the partition.
pub fn move_target(dir: &Path, partition: i32) -> &'static str {
    if dir.join(format!("d0/t-{partition}")).exists() { "d1" } else { "d0" }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_move_back_and_forth_under_produce_load() {
    let dir = tempfile::tempdir().unwrap();
    let (mut node, mut client) = start(dir.path(), &[]).await;
    client.create_topic("t", PARTITIONS, &[]).await;

    let mut written: Vec<Vec<String>> = vec![Vec::new(); 3];
    for round in 0..3 {
        let targets: Vec<_> = (0..PARTITIONS).map(|partition| move_target(dir.path(), partition)).collect();
        for (partition, target) in (0..).zip(&targets) {
            assert_eq!(
                move_replica(&mut client, path(dir.path(), target), "t", partition).await,
                ErrorCode::None
            );
        }

        for n in 0..150 {
            for (partition, written) in (0..).zip(&mut written) {
                let value = format!("{round}/{n}/{}", "x".repeat(n * 13 % 900));
                let produced = client.produce("t", partition, batch(&[&value], None)).await;
                assert_eq!(
                    (produced.error_code, produced.base_offset),
                    (0, i64::try_from(written.len()).unwrap())
                );
                written.push(value);
            }
        }

        if round == 1 {
            node.stop().await;
            (node, client) = start(dir.path(), &[]).await;
        }

        for (partition, target) in (0..).zip(&targets) {
            until_moved(&mut client, dir.path(), target, partition).await;
        }
        for (partition, written) in (0..).zip(&written) {
            let values = client.read_all("t", partition).await.into_iter().map(|(_, value)| value);
            assert_eq!(values.collect::<Vec<_>>(), *written, "round {round}");
        }

        let image = node.broker().controller.image();
        for (partition, target) in (0..).zip(&targets) {
            let directories = node.broker().partitions.directories();
            let target = directories.iter().find(|directory| directory.path().ends_with(target)).unwrap();
            assert_eq!(image.partition("t", partition).unwrap().directory_of(1), Some(target.id()));
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crashes_during_moves_lose_no_acknowledged_records() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let dirs = format!("log.dirs={}", log_dirs(dir.path()));
    let mut acked: Vec<Vec<(i64, String)>> = vec![Vec::new(); 3];
    for round in 0..6_u64 {
        let mut process = BrokerProcess::start(dir.path(), port, &[&dirs], None).await;
        let mut client = Client::connect(process.address).await;
        if round == 0 {
            client.create_topic("t", PARTITIONS, &[]).await;
        }
        assert_acked_records(&mut client, &acked).await;

        let moves: Vec<_> = (0..PARTITIONS)
            .map(|partition| (path(dir.path(), move_target(dir.path(), partition)), "t", partition))
            .collect();
        for row in client.call(&move_request(&moves), 1).await.results {
            assert_eq!(row.partitions[0].error_code, 0);
        }

        let kill = async {
            tokio::time::sleep(Duration::from_millis(40 + round * 60)).await;
            process.kill();
        };
        let load = async {
            for n in 0.. {
                let partition = n % 3;
                let value = format!("{round}/{n}/{}", "x".repeat(n * 7 % 3000));
                let request =
                    produce_request("t", i32::try_from(partition).unwrap(), batch(&[&value], None), -1);
                if client.try_send(&request, 9).await.is_none() {
                    return;
                }
                let Some((_, response)) = client.try_receive::<ProduceRequest>(9).await else { return };
                let response = only_partition(response);
                assert_eq!(response.error_code, 0, "{:?}", response.error_message);
                acked[partition].push((response.base_offset, value));
            }
        };
        tokio::join!(kill, load);
    }

    let process = BrokerProcess::start(dir.path(), port, &[&dirs], None).await;
    let mut client = Client::connect(process.address).await;
    assert_acked_records(&mut client, &acked).await;
    assert!(acked.iter().map(Vec::len).sum::<usize>() > 100, "too few records were acknowledged");

    for partition in 0..PARTITIONS {
        let target = move_target(dir.path(), partition);
        assert_eq!(
            move_replica(&mut client, path(dir.path(), target), "t", partition).await,
            ErrorCode::None
        );
        until_moved(&mut client, dir.path(), target, partition).await;
    }
    assert_acked_records(&mut client, &acked).await;
}

/// Asserts that every acknowledged record is at its acknowledged offset.
async fn assert_acked_records(client: &mut Client, acked: &[Vec<(i64, String)>]) {
    for (partition, acked) in (0..).zip(acked).filter(|(_, acked)| !acked.is_empty()) {
        let values_by_offset: std::collections::HashMap<_, _> =
            client.read_all("t", partition).await.into_iter().collect();
        for (offset, value) in acked {
            assert_eq!(values_by_offset.get(offset), Some(value), "t-{partition} at {offset}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_are_reported_per_partition() {
    let dir = tempfile::tempdir().unwrap();
    let (node, mut client) = start(dir.path(), &[]).await;
    client.create_topic("t", 1, &[]).await;
    let current = if move_target(dir.path(), 0) == "d1" { "d0" } else { "d1" };
    let moves = [
        (path(dir.path(), current), "t", 0),
        (path(dir.path(), "d1"), "t", 7),
        (path(dir.path(), "d1"), "unknown", 0),
        ("/nowhere".to_owned(), "elsewhere", 0),
        (path(dir.path(), "d0"), "unknown", 1),
    ];

    for version in [1, 2] {
        let response = client.call(&move_request(&moves), version).await;
        let mut results: Vec<_> = response
            .results
            .iter()
            .flat_map(|topic| {
                let name = topic.topic_name.to_string();
                topic.partitions.iter().map(move |row| {
                    (name.clone(), row.partition_index, ErrorCode::try_from(row.error_code).unwrap())
                })
            })
            .collect();
        results.sort_by_key(|(name, index, _)| (name.clone(), *index));
        assert_eq!(
            results,
            [
                ("elsewhere".into(), 0, ErrorCode::LogDirNotFound),
                ("t".into(), 0, ErrorCode::None),
                ("t".into(), 7, ErrorCode::UnknownTopicOrPartition),
                ("unknown".into(), 0, ErrorCode::UnknownTopicOrPartition),
                ("unknown".into(), 1, ErrorCode::UnknownTopicOrPartition),
            ]
        );
    }
    assert!(client.call(&AlterReplicaLogDirsRequest::default(), 2).await.results.is_empty());

    // Partitions that are created later go to the directories that were requested for them.
    client.create_topic("unknown", 2, &[]).await;
    assert!(dir.path().join("d1/unknown-0").exists() && dir.path().join("d0/unknown-1").exists());
    node.stop().await;
}

/// Starts a node, and starts moving a partition of three large batches at 1,000 bytes per second.
async fn begin_slow_move(dir: &Path, overrides: &[(&str, &str)]) -> (Node, Client, &'static str) {
    let (node, mut client) = start(dir, overrides).await;
    client.create_topic("t", 1, &[]).await;
    for _ in 0..3 {
        let produced = client.produce("t", 0, batch(&[&"x".repeat(700_000)], None)).await;
        assert_eq!(produced.error_code, 0);
    }

    set_configs(&mut client, BROKER, "", &[(RATE, "1000")]).await;
    let target = move_target(dir, 0);
    // Wait until the broker has applied the throttle.
    tokio::time::timeout(TEST_TIMEOUT, node.broker().wait_for_latest_metadata()).await.unwrap();
    assert_eq!(move_replica(&mut client, path(dir, target), "t", 0).await, ErrorCode::None);
    (node, client, target)
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_are_throttled() {
    let dir = tempfile::tempdir().unwrap();
    let (node, mut client, target) = begin_slow_move(dir.path(), &[]).await;
    tokio::time::sleep(Duration::from_secs(2)).await;

    let rows = describe_replicas(&mut client, &path(dir.path(), target), 0).await;
    assert!(rows[0].is_future_key && rows[0].offset_lag == 2, "{rows:?}");
    assert!((700_000..700_200).contains(&rows[0].partition_size), "{rows:?}");
    let metrics = || node.broker().partitions.move_metrics();
    let snapshot = metrics();
    assert_eq!(
        (snapshot.partitions, snapshot.max_lag, snapshot.completed, snapshot.failed),
        (1, 2, 0, 0),
        "{snapshot:?}"
    );
    assert!(
        (1_400_000..1_400_400).contains(&snapshot.remaining_bytes) && snapshot.copied_bytes > 700_000,
        "{snapshot:?}"
    );

    set_configs(&mut client, BROKER, "", &[(RATE, "1000000000")]).await;
    until_moved(&mut client, dir.path(), target, 0).await;
    let snapshot = metrics();
    assert_eq!(
        (snapshot.partitions, snapshot.remaining_bytes, snapshot.max_lag, snapshot.completed),
        (0, 0, 0, 1),
        "{snapshot:?}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_move_rate_is_measured_over_the_configured_window() {
    let prefix = "alter.log.dirs.replication.quota.window";
    let num = format!("{prefix}.num");
    let seconds = format!("{prefix}.size.seconds");
    for (samples, length, completes) in [("1", "1", true), ("3600", "3600", true), ("3600", "1", false)] {
        let dir = tempfile::tempdir().unwrap();
        let (node, mut client, target) =
            begin_slow_move(dir.path(), &[(&*num, samples), (&*seconds, length)]).await;

        if completes {
            until_moved(&mut client, dir.path(), target, 0).await;
        } else {
            tokio::time::sleep(Duration::from_secs(4)).await;
            let rows = describe_replicas(&mut client, &path(dir.path(), target), 0).await;
            assert!(rows[0].is_future_key, "{rows:?}");
        }
        node.stop().await;
    }
}

/// The concatenated contents of a partition's segments.
fn segment_bytes(dir: &Path) -> Vec<u8> {
    let mut files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "log"));
    files.sort();
    files.iter().flat_map(|file| std::fs::read(file).unwrap()).collect()
}

async fn until_caught_up(pair: &NodePair, isr: usize) {
    let partition = |node: &Node| node.broker().partitions.find("t", 0).unwrap();
    until("the follower has everything", || {
        let image = pair.controller.broker().controller.image();
        let ends = [&pair.controller, &pair.broker].map(|node| partition(node).log_end_offset());
        ends[0] == ends[1] && image.partition("t", 0).unwrap().isr.len() == isr
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_moves_back_and_forth_and_stays_in_sync() {
    let dir = tempfile::tempdir().unwrap();
    let dirs = log_dirs(dir.path());
    let pair = NodePair::start_with(&[], &[("log.dirs", &dirs)]).await;
    let mut leader = Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await;
    let mut follower = pair.client().await;
    leader.create_topic_on("t", &[1, 2]).await;
    until("the leader replica exists", || pair.controller.broker().partitions.find("t", 0).is_some()).await;
    until("the follower replica exists", || pair.broker.broker().partitions.find("t", 0).is_some()).await;

    let mut produced_values = Vec::new();
    for round in 0..3 {
        let target = move_target(dir.path(), 0);
        for n in 0..200 {
            if n == 50 {
                assert_eq!(
                    move_replica(&mut follower, path(dir.path(), target), "t", 0).await,
                    ErrorCode::None
                );
            }
            let value = format!("{round}/{n}/{}", "x".repeat(n * 13 % 900));
            assert_eq!(leader.produce("t", 0, batch(&[&value], None)).await.error_code, 0);
            produced_values.push(value);
        }

        until_moved(&mut follower, dir.path(), target, 0).await;
        until_caught_up(&pair, 2).await;
        let follower_bytes = segment_bytes(&dir.path().join(target).join("t-0"));
        assert!(
            follower_bytes == segment_bytes(&pair.dir.path().join("1/t-0")),
            "round {round}: the replicas differ"
        );

        let image = pair.controller.broker().controller.image();
        let directories = pair.broker.broker().partitions.directories();
        let target_dir = directories.iter().find(|directory| directory.path().ends_with(target)).unwrap();
        assert_eq!(image.partition("t", 0).unwrap().directory_of(2), Some(target_dir.id()), "round {round}");
    }

    let shrinks = pair.controller.broker().partitions.context().isr_changes.counts().shrinks;
    assert_eq!(shrinks, 0, "a move does not shrink the ISR");

    // Make the moved replica the leader, and read from it.
    let moved = ReassignablePartition { replicas: Some(vec![2]), ..Default::default() };
    let topic = ReassignableTopic { name: "t".into(), partitions: vec![moved], ..Default::default() };
    let request =
        AlterPartitionReassignmentsRequest { timeout_ms: 10_000, topics: vec![topic], ..Default::default() };
    assert_eq!(leader.call(&request, 0).await.error_code, 0);
    until("it leads", || pair.broker.broker().partitions.find("t", 0).unwrap().leadership().is_leader).await;

    let values = follower.read_all("t", 0).await.into_iter().map(|(_, value)| value);
    assert_eq!(values.collect::<Vec<_>>(), produced_values);
    pair.stop().await;
}
