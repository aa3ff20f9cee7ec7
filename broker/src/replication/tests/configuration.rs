//! Tests that fetchers honor their configuration.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock;
use ottla_common::peer::{Connect, Peer, PeerError};
use ottla_log::disk::{Disk, StdDisk};
use ottla_quorum::image::MetadataImage;
use ottla_wire::messages::FetchRequest;
use ottla_wire::records::metadata::{PartitionRecord, TopicRecord};
use ottla_wire::{ApiKey, Request, Uuid, decode_exact, encode_to_bytes};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

use crate::config::Config;
use crate::partition::{LogDirectory, ReplicaManager};
use crate::replication::Replication;
use crate::storage::FileSystem;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

/// A mock leader that records requests, and then either fails immediately or never responds.
#[derive(Debug, Clone, Default)]
struct Leader {
    connections: Arc<Mutex<usize>>,
    requests: Arc<Mutex<Vec<FetchRequest>>>,
    is_down: bool,
}

impl Connect for Leader {
    type Peer = Self;

    fn peer(&self, _node: i32) -> Self {
        *self.connections.lock() += 1;
        self.clone()
    }
}

impl Peer for Leader {
    async fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        assert_eq!(R::KEY, ApiKey::Fetch);
        let version = *R::VERSIONS.end();
        let request = encode_to_bytes(&build(version), version).expect("encodable in this version");
        self.requests.lock().push(decode_exact(request, version).expect("a fetch"));

        if self.is_down {
            return Err(PeerError("gone".into()));
        }
        std::future::pending().await
    }
}

/// Partitions that broker 1 leads and broker 2 follows.
fn image(partitions: i32) -> MetadataImage {
    let mut image = MetadataImage::empty("cluster".into());
    let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() };
    image.apply(&topic.into()).unwrap();
    for partition_id in 0..partitions {
        let record = PartitionRecord {
            partition_id,
            topic_id: TOPIC,
            replicas: vec![1, 2],
            isr: vec![1],
            leader: 1,
            directories: vec![Uuid::ZERO; 2],
            ..Default::default()
        };
        image.apply(&record.into()).unwrap();
    }
    image
}

/// Follows the leader until shortly after its first request.
async fn follow(leader: &Leader, overrides: &[(&str, &str)]) {
    follow_in_phases(&[4], leader, overrides).await;
}

/// Follows the leader in phases. `partitions` gives the number of partitions, up to four, in each phase.
async fn follow_in_phases(partitions: &[i32], leader: &Leader, overrides: &[(&str, &str)]) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display().to_string();
    let base_settings = [("log.dirs", path.as_str()), ("node.id", "2")];
    let config = Config::from_overrides(&[&base_settings[..], overrides].concat()).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(StdDisk);
    let file_system = FileSystem::new(Arc::clone(&disk), dir.path(), Some(0));
    let failed = Arc::new(Notify::new());
    let directory = LogDirectory::new(dir.path().to_owned(), TOPIC, disk, file_system, failed);
    let loaded = ReplicaManager::load(Arc::new(config.clone()), vec![directory], &image(4), clock::now());

    let tracker = TaskTracker::new();
    let replication =
        Replication::new(&config, loaded.unwrap(), leader.clone(), Handle::current(), tracker.clone());

    let mut old = MetadataImage::empty("cluster".into());
    for count in partitions {
        replication.apply(&old, &image(*count));
        while leader.requests.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        old = image(*count);
    }

    replication.stop();
    tracker.close();
    tracker.wait().await;
}

#[tokio::test]
async fn fetches_use_the_configured_limits() {
    type Field = fn(&FetchRequest) -> i32;
    let cases: [(&str, i32, Field); 4] = [
        ("replica.fetch.max.bytes", 4_097, |request| request.topics[0].partitions[0].partition_max_bytes),
        ("replica.fetch.min.bytes", 7, |request| request.min_bytes),
        ("replica.fetch.response.max.bytes", 99_999, |request| request.max_bytes),
        ("replica.fetch.wait.max.ms", 123, |request| request.max_wait_ms),
    ];

    for (key, value, field) in cases {
        let leader = Leader::default();
        follow(&leader, &[]).await;
        assert_ne!(field(&leader.requests.lock()[0]), value, "{key}");

        let leader = Leader::default();
        follow(&leader, &[(key, &value.to_string())]).await;
        assert_eq!(field(&leader.requests.lock()[0]), value, "{key}");
    }
}

#[tokio::test]
async fn there_are_as_many_connections_to_a_leader_as_configured() {
    for fetchers in [1, 3] {
        let leader = Leader::default();
        follow(&leader, &[("num.replica.fetchers", &fetchers.to_string())]).await;
        assert_eq!(*leader.connections.lock(), fetchers);
    }
}

#[tokio::test]
async fn the_error_backoff_is_capped_at_the_configured_value() {
    for (backoff, often) in [("1", true), ("60000", false)] {
        let leader = Leader { is_down: true, ..Leader::default() };
        follow(&leader, &[("replica.fetch.backoff.ms", backoff)]).await;
        // With backoffs of 10, 20, 40, … ms, at most four requests fit in 100 ms.
        assert_eq!(leader.requests.lock().len() > 8, often, "{backoff} ms");
    }
}

/// Otherwise its first fetch would wait until another partition has records, or until
/// `replica.fetch.wait.max.ms` has passed.
#[tokio::test]
async fn adding_a_partition_abandons_the_in_flight_fetch() {
    let wait = [("replica.fetch.wait.max.ms", "20000")];
    // The leader never responds. The fetch that follows an abandoned one is not abandoned.
    for (partitions, expected) in [(&[4][..], vec![4]), (&[3, 4], vec![3, 4]), (&[2, 3, 4], vec![2, 3])] {
        let leader = Leader::default();
        follow_in_phases(partitions, &leader, &wait).await;
        let partition_count = |request: &FetchRequest| request.topics[0].partitions.len();
        assert_eq!(leader.requests.lock().iter().map(partition_count).collect::<Vec<_>>(), expected);
    }
}
