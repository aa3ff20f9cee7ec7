//! End-to-end tests of continuous backup and restore, with a local directory as the object store.
//!
//! A restore point is a consistent state that a cluster can be restored to. A pack is a backup object that
//! contains record batches.

mod access;
mod clients;
mod cluster;
mod damage;
mod downloads;
mod drills;
mod fallback;
mod gaps;
mod holds;
mod imports;
mod last_points;
mod rejected_restores;
mod requests;
mod tiered;
mod topics;
mod window;

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_backup::time;
use ottla_log::TimestampMs;
use ottla_log::disk::StdDisk;
use ottla_wire::ErrorCode;
use tempfile::{TempDir, tempdir};

use self::requests::*;
use crate::common::{Client, TEST_TIMEOUT, TestNode, batch, now_ms, start_node_on};
use crate::configs::topic::{ConfigPairs, FAST_RETENTION_CHECKS, files_in, until};

const ONE_COORDINATOR: (&str, &str) = ("transaction.state.log.num.partitions", "1");
/// A backup interval so long that only the first restore point is automatic. Tests request the others.
const HOURLY_BACKUPS: (&str, &str) = ("ottla.backup.interval.ms", "3600000");
const AUTHORIZER: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const MAX_TIMESTAMP: i64 = -3;

struct Store(TempDir);

impl Store {
    fn new() -> Self {
        Self(tempdir().unwrap())
    }

    fn root(&self) -> &str {
        self.0.path().to_str().unwrap()
    }

    /// The properties of a cluster that backs up to this store.
    fn backup<'a>(&'a self, overrides: &[(&'a str, &'a str)]) -> ConfigPairs<'a> {
        let defaults = [
            ("ottla.backup.enable", "true"),
            ("ottla.backup.interval.ms", "100"),
            ("ottla.backup.store.storage.backend.class", "directory"),
            ("ottla.backup.store.storage.root", self.root()),
            ONE_COORDINATOR,
        ];
        [&defaults[..], overrides].concat()
    }

    /// The properties of a cluster that restores from this store, and writes no backup.
    fn restore<'a>(&'a self, overrides: &[(&'a str, &'a str)]) -> ConfigPairs<'a> {
        let defaults = [
            ("ottla.restore.brokers", "1"),
            ("ottla.restore.store.storage.backend.class", "directory"),
            ("ottla.restore.store.storage.root", self.root()),
            ONE_COORDINATOR,
        ];
        [&defaults[..], overrides].concat()
    }

    /// The properties of a cluster that has its tiered storage in this store.
    fn tiering(&self) -> ConfigPairs<'_> {
        vec![
            ("remote.log.storage.system.enable", "true"),
            ("remote.log.manager.task.interval.ms", "50"),
            ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
            ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
            ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
            ("rsm.config.storage.backend.class", "directory"),
            ("rsm.config.storage.root", self.root()),
            FAST_RETENTION_CHECKS[0],
            FAST_RETENTION_CHECKS[1],
        ]
    }

    /// A node that backs up to this store, with these values in a topic `t`.
    async fn start_source(&self, overrides: &[(&str, &str)], values: &[&str]) -> (TestNode, Client) {
        let (node, mut client) = start(&self.backup(overrides)).await;
        client.create_topic("t", 1, &[]).await;
        append(&mut client, "t", values).await;
        (node, client)
    }

    /// Finds the pack that contains a record value, and the value's byte position in it.
    fn find_pack(&self, cluster_id: &str, value: &str) -> (PathBuf, usize) {
        let packs = files_in(&self.0.path().join(format!("backups/{cluster_id}/packs")), "");
        let search = |path: PathBuf| {
            let position = std::fs::read(&path)
                .ok()?
                .windows(value.len())
                .position(|window| window == value.as_bytes())?;
            Some((path, position))
        };
        packs.into_iter().filter_map(search).max().unwrap()
    }
}

async fn start(settings: &[(&str, &str)]) -> (TestNode, Client) {
    start_in(tempdir().unwrap(), settings).await
}

async fn start_in(dir: TempDir, settings: &[(&str, &str)]) -> (TestNode, Client) {
    let node =
        tokio::time::timeout(TEST_TIMEOUT, TestNode::start_in(dir, settings)).await.expect("the node starts");
    let client = node.client().await;
    (node, client)
}

/// Waits until everything is backed up, and destroys the cluster. Returns its ID.
async fn destroy(node: TestNode) -> String {
    next_restore_point(&mut node.client().await).await;
    let id = node.node.broker().image().cluster_id.to_string();
    node.stop().await;
    id
}

/// Starts a new cluster with these restore properties, and returns the records of `t-0`.
async fn restore_and_consume(settings: &[(&str, &str)]) -> String {
    let (node, mut client) = start(settings).await;
    let records = consume(&mut client, "t", 0).await;
    node.stop().await;
    records
}

async fn assert_start_fails(dir: &TempDir, settings: &[(&str, &str)], cause: &str) {
    let data = dir.path().join("data");
    let settings = [settings, &[("log.dirs", data.to_str().unwrap())]].concat();
    let started = tokio::time::timeout(TEST_TIMEOUT, start_node_on(Arc::new(StdDisk), &settings)).await;
    assert_fails(started.expect("the node exits"), cause);
}

#[track_caller]
fn assert_fails<T>(result: Result<T, impl ToString>, cause: &str) {
    let message = result.map_or_else(|error| error.to_string(), |_| "success".to_owned());
    assert!(message.contains(cause), "{message:?} lacks {cause:?}");
}

fn has_topic(node: &TestNode, name: &str) -> bool {
    node.node.broker().image().topics.by_name(name).is_some()
}

fn file_name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// Repeats `probe` until its result satisfies `is_expected`.
async fn poll<T: Debug>(mut probe: impl AsyncFnMut() -> T, is_expected: impl Fn(&T) -> bool) -> T {
    let began = Instant::now();
    loop {
        let result = probe().await;
        if is_expected(&result) {
            return result;
        }

        assert!(began.elapsed() < TEST_TIMEOUT, "still {result:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
