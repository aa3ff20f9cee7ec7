//! Tiered storage (KIP-405) over the wire. Most topics here have one record per segment.

mod client;
mod configs;
mod downloads;
mod health;
mod limits;
mod outages;
mod ownership;
mod reads;
mod replicas;
mod restarts;
mod sharing;
mod stores;

use std::fmt::Debug;
use std::time::{Duration, Instant};

use ottla_broker::node::Node;
use ottla_broker::tiering::TieredStorage;
use ottla_client::admin::{StoreState, TieringReport};
use ottla_wire::ErrorCode;
use tokio::time::sleep;

use self::client::*;
use self::stores::{DirectoryBackend, Operation, S3Mock};
use crate::common::{Client, TEST_TIMEOUT, TestNode, values};
use crate::configs::replication::{BROKER, set_configs};
use crate::configs::topic::{ConfigPairs, alter_broker, alter_topic, files_in, until};
use crate::metrics::scrape_node;

const TOPIC: i8 = 2;

const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "1000");
const ENABLED: (&str, &str) = ("remote.storage.enable", "true");
/// A topic that keeps only its active segment on disk.
const TIERED: [(&str, &str); 3] = [SMALL_SEGMENTS, ENABLED, ("local.retention.bytes", "1")];

async fn start(settings: &[(&str, &str)]) -> (TestNode, Client) {
    let node = TestNode::start_with(settings).await;
    let client = node.client().await;
    (node, client)
}

/// A node with a topic `t`, whose records are all remote except for the last.
async fn start_filled(settings: &[(&str, &str)], records: i64) -> (TestNode, Client) {
    let (node, mut client) = start(settings).await;
    client.create_topic("t", 1, &TIERED).await;
    client.append("t", 0, 0..records).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, records - 1).await;
    (node, client)
}

async fn connect(node: &Node) -> Client {
    Client::connect(node.address("PLAINTEXT").unwrap()).await
}

fn storage(node: &Node) -> &TieredStorage {
    node.broker().tiering.as_ref().unwrap()
}

fn store_report(node: &Node) -> TieringReport {
    storage(node).report(&node.broker().image())
}

/// A metric of the topic `t`.
async fn topic_metric(node: &Node, name: &str) -> Option<f64> {
    scrape_node(node).await.remove(&format!("kafka_server_brokertopicmetrics_{name}{{topic=\"t\"}}"))
}

async fn until_eq<T: PartialEq + Debug>(what: &str, expected: T, mut actual: impl AsyncFnMut() -> T) {
    let began = Instant::now();
    loop {
        let actual = actual().await;
        if actual == expected {
            return;
        }

        assert!(began.elapsed() < TEST_TIMEOUT, "{what} is {actual:?} instead of {expected:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

async fn until_an_upload_fails(node: &Node) {
    let has_failed = async || topic_metric(node, "remotecopyerrors_total").await > Some(0.0);
    until_eq("a failed upload", true, has_failed).await;
}

/// Lets the periodic tasks run several times, before a test asserts that something has not happened.
async fn let_tasks_run() {
    sleep(Duration::from_millis(300)).await;
}
