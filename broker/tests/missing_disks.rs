//! A node tells a data disk that is not mounted from one that is new.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use ottla_broker::config::Config;
use ottla_broker::storage::Directories;
use ottla_common::clock;
use ottla_log::checkpoint::MetaProperties;
use ottla_log::disk::StdDisk;

use crate::common::{batch, start_node_on};
use crate::configs::topic::until;
use crate::log_dir_moves::{log_dirs, path, start};

/// Leaves a stopped node with one partition of `t` in each of `d0` and `d1`, and unmounts `d1`.
async fn unmount_a_used_disk(dir: &Path) {
    let (node, mut client) = start(dir, &[]).await;
    client.create_topic("t", 2, &[]).await;
    for partition in 0..2 {
        assert_eq!(client.produce("t", partition, batch(&["a"], None)).await.error_code, 0);
    }

    let id = MetaProperties::read(&StdDisk, &dir.join("d1")).unwrap().unwrap().directory_id.unwrap();
    let is_assigned = || {
        let log = dir.join("d0").join(ottla_quorum::METADATA_DIR);
        let loaded = ottla_quorum::load::load(&StdDisk, &log, &"".into()).unwrap();
        let directory = |index| loaded.replay.image().partition("t", index)?.directory_of(1);
        (0..2).filter_map(directory).any(|directory| directory.to_string() == id)
    };
    until("the metadata assigns a replica to the second disk", is_assigned).await;

    node.stop().await;
    std::fs::rename(dir.join("d1"), dir.join("unmounted")).unwrap();
}

/// Starts and stops a node with these directories.
async fn run_with(dirs: &str) -> Result<(), String> {
    start_node_on(Arc::new(StdDisk), &[("log.dirs", dirs)]).await?.stop().await;
    Ok(())
}

/// Runs the command that the message names.
fn follow_advice(dir: &Path, message: &str) {
    let properties = dir.join("server.properties");
    std::fs::write(&properties, format!("log.dirs={}\n", log_dirs(dir))).unwrap();

    let command =
        message.split('`').nth(1).unwrap().replace("SERVER.PROPERTIES", properties.to_str().unwrap());
    let output = Command::new(env!("CARGO_BIN_EXE_ottla-broker")).args(command.split(' ').skip(1)).output();
    assert!(output.as_ref().unwrap().status.success(), "{command}: {output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_refuses_to_start_until_its_disk_is_mounted_again() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unmount_a_used_disk(dir).await;

    for _ in 0..2 {
        let error = run_with(&log_dirs(dir)).await.unwrap_err();
        assert!(error.contains(&path(dir, "d1")) && error.contains("such as t-"), "{error}");
        assert!(!dir.join("d1/meta.properties").exists());
    }

    std::fs::remove_dir_all(dir.join("d1")).unwrap();
    std::fs::rename(dir.join("unmounted"), dir.join("d1")).unwrap();
    let (node, mut client) = start(dir, &[]).await;
    for partition in 0..2 {
        assert_eq!(client.read_all("t", partition).await, [(0, "a".into())]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_accepts_the_loss_and_a_later_disk_is_new() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unmount_a_used_disk(dir).await;

    follow_advice(dir, &run_with(&log_dirs(dir)).await.unwrap_err());
    assert_eq!(run_with(&log_dirs(dir)).await, Ok(()));
    assert_eq!(run_with(&format!("{},{}", log_dirs(dir), path(dir, "d2"))).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_first_fails_and_then_is_not_mounted_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unmount_a_used_disk(dir).await;

    // A file in its place makes the directory unreadable. That explains the missing replicas.
    std::fs::write(dir.join("d1"), "").unwrap();
    let three = format!("{},{}", log_dirs(dir), path(dir, "d2"));
    assert_eq!(run_with(&three).await, Ok(()));

    std::fs::remove_file(dir.join("d1")).unwrap();
    assert!(run_with(&three).await.unwrap_err().contains("not mounted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_disk_is_new_if_no_replica_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unmount_a_used_disk(dir).await;

    for name in ["t-0", "t-1"].into_iter().filter(|name| dir.join("unmounted").join(name).exists()) {
        std::fs::rename(dir.join("unmounted").join(name), dir.join("d0").join(name)).unwrap();
    }
    assert_eq!(run_with(&log_dirs(dir)).await, Ok(()));
    assert!(dir.join("d1/meta.properties").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_of_the_operator_uses_an_empty_volume_as_a_new_disk() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unmount_a_used_disk(dir).await;

    let mut config = Config::from_overrides(&[("log.dirs", &*log_dirs(dir))]).unwrap();
    config.format_if_empty = false;
    assert!(Directories::open(&config, &StdDisk, clock::now()).is_err());

    config.cluster_id = MetaProperties::read(&StdDisk, &dir.join("d0")).unwrap().unwrap().cluster_id;
    assert!(Directories::open(&config, &StdDisk, clock::now()).is_ok());
}
