//! Tests how an observer's image is published, without a network.

use super::*;
use futures::{FutureExt, StreamExt};
use ottla_quorum::{FetchOutcome, MetadataRecord, MetadataVersion, QuorumResponse};
use ottla_wire::{
    Records,
    batch::{BatchBuilder, Record},
    messages::{
        FetchResponse,
        fetch_response::{FetchableTopicResponse, PartitionData},
    },
    records::metadata::{NoOpRecord, RegisterBrokerRecord, TopicRecord},
};

fn key() -> ClusterKey {
    ClusterKey { namespace: "shop".into(), name: "demo".into() }
}

/// A followed cluster with an unreachable controller, and an observer that the test feeds directly.
struct Fixture {
    metadata: Metadata,
    observer: Observer,
    next_offset: i64,
}

impl Fixture {
    fn new() -> Self {
        let metadata = Metadata::new(Arc::default());
        metadata.follow(&key(), "id", vec!["127.0.0.1:1".into()], ConnectionSecurity::default());
        Self { metadata, observer: Observer::new("id".into(), 0), next_offset: 0 }
    }

    fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.metadata.clusters.lock()[&key()].cluster)
    }

    /// Delivers a committed record from the leader.
    fn commit(&mut self, record: impl Into<MetadataRecord>) {
        let value = record.into().at(MetadataVersion::LATEST).encode().unwrap();
        let mut batch = BatchBuilder::new(self.next_offset).leader_epoch(1);
        batch.push(Record { timestamp: 0, key: None, value: Some(value), headers: Vec::new() });
        self.next_offset += 1;

        let partition = PartitionData {
            high_watermark: self.next_offset,
            records: Some(Records::from(batch.build())),
            ..PartitionData::default()
        };
        let topic =
            FetchableTopicResponse { partitions: vec![partition], ..FetchableTopicResponse::default() };
        let response = FetchResponse { responses: vec![topic], ..FetchResponse::default() };

        let outcome = self.observer.receive(QuorumResponse::Fetch(Box::new(response))).unwrap();
        assert_eq!(outcome, FetchOutcome::CaughtUp);
        self.cluster().confirm(&self.observer, "first:9090");
    }

    fn create_topic(&mut self, name: &str) {
        let [first, ..] = name.as_bytes() else { return };
        let topic_id = ottla_wire::Uuid::from_bytes([*first; 16]);
        self.commit(TopicRecord { name: name.into(), topic_id, ..TopicRecord::default() });
    }
}

#[tokio::test(start_paused = true)]
async fn debounces_changes_and_ignores_no_op_records() {
    let mut fixture = Fixture::new();
    let mut same_namespace = Box::pin(fixture.metadata.changes(Some("shop")));
    let mut other_namespace = Box::pin(fixture.metadata.changes(Some("elsewhere")));
    let mut all = Box::pin(fixture.metadata.changes(None));

    fixture.create_topic("a");
    fixture.create_topic("b");
    assert_eq!(same_namespace.next().await, Some(key()));
    assert_eq!(all.next().await, Some(key()));

    let started = Instant::now();
    fixture.create_topic("c");
    assert_eq!(same_namespace.next().await, Some(key()));
    assert!(started.elapsed() >= TOPICS_DEBOUNCE, "a new topic can wait");

    fixture.commit(RegisterBrokerRecord::default());
    assert_eq!(same_namespace.next().await, Some(key()));
    assert!(started.elapsed() < TOPICS_DEBOUNCE + DEBOUNCE * 2, "a new broker is urgent");

    fixture.commit(NoOpRecord::default());
    tokio::time::sleep(DEBOUNCE * 2).await;
    assert_eq!(same_namespace.next().now_or_never(), None);
    assert_eq!(other_namespace.next().now_or_never(), None);
    assert_eq!(fixture.metadata.image(&key()).map(|image| image.offset()), Some(4));
}

#[tokio::test(start_paused = true)]
async fn stale_image_is_hidden_until_confirmed_again() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.metadata.image(&key()), None);

    fixture.create_topic("a");
    let mut changes = Box::pin(fixture.metadata.changes(None));
    tokio::time::advance(STALE_AFTER).await;
    assert_eq!(fixture.metadata.image(&key()), None);

    fixture.commit(NoOpRecord::default());
    assert!(fixture.metadata.image(&key()).is_some());
    assert_eq!(changes.next().await, Some(key()), "subscribers are notified");
}

#[tokio::test(start_paused = true)]
async fn the_active_controller_is_the_last_one_that_confirmed_the_metadata() {
    let metadata = Metadata::new(Arc::default());
    let observer = Observer::new("id".into(), 0);
    metadata.set_image_from(&key(), MetadataImage::default(), "first:9090".into());
    let cluster = Arc::clone(&metadata.clusters.lock()[&key()].cluster);

    cluster.confirm(&observer, "second:9090");
    assert_eq!(metadata.active_controller(&key()).as_deref(), Some("second:9090"));

    tokio::time::advance(STALE_AFTER).await;
    assert_eq!(metadata.active_controller(&key()), None);
}

#[tokio::test(start_paused = true)]
async fn new_cluster_id_discards_the_image() {
    let mut fixture = Fixture::new();
    fixture.create_topic("a");

    fixture.metadata.follow(&key(), "id", vec!["127.0.0.1:2".into()], ConnectionSecurity::default());
    assert!(fixture.metadata.image(&key()).is_some());
    assert_eq!(fixture.cluster().controllers(), ["127.0.0.1:2"]);

    fixture.metadata.follow(&key(), "other", vec!["127.0.0.1:1".into()], ConnectionSecurity::default());
    assert_eq!(fixture.metadata.image(&key()), None);

    fixture.metadata.follow(&key(), "other", Vec::new(), ConnectionSecurity::default());
    assert!(fixture.metadata.clusters.lock().is_empty());
}

#[tokio::test]
async fn a_cluster_over_the_memory_budget_is_dropped_until_it_fits() {
    let mut fixture = Fixture::new();
    for name in ["a", "b", "c"] {
        fixture.create_topic(name);
    }

    let is_discarded = |limit| fixture.cluster().discard_if_too_large(&fixture.observer, limit);
    assert!(!is_discarded(None) && !is_discarded(Some(6_000)) && fixture.metadata.image(&key()).is_some());
    assert!(is_discarded(Some(4_000)));
    assert!(fixture.metadata.is_too_large(&key()) && fixture.metadata.image(&key()).is_none());

    fixture.commit(NoOpRecord::default());
    assert!(!fixture.metadata.is_too_large(&key()));
}
