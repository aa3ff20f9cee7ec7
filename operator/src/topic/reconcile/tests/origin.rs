//! Tests that a `KafkaTopic` without `deletionPolicy` deletes only a topic that it created, using full
//! reconciliations.

use super::*;
use crate::topic::resource::WatchedTopic;
use ottla_wire::records::metadata::{PartitionRecord, TopicRecord};

const NAME: &str = "ledger";

struct OriginFixture {
    fixture: Arc<Fixture>,
    address: String,
    state: TopicState,
    now: u64,
}

fn shortest(name: &str) -> Value {
    let mut object = resource(name);
    object["spec"] = json!({"cluster": "demo"});
    object
}

fn with_field(field: &str, value: Value) -> Value {
    let mut object = shortest(NAME);
    object["spec"][field] = value;
    object
}

impl OriginFixture {
    /// A cluster with the `existing` topics, which clients have created.
    async fn new(existing: &[&str]) -> Self {
        let (fixture, address) = Fixture::new(0).await;
        for name in existing {
            lock(&fixture.metadata).topic(name, &[&[0]]);
        }
        Self { fixture, address, state: TopicState::default(), now: 0 }
    }

    /// A cluster whose only topic was created by its resource.
    async fn created() -> Self {
        let mut setup = Self::new(&[]).await;
        setup.apply(shortest(NAME)).await;
        assert_eq!(setup.status(NAME)["created"], true);
        setup
    }

    fn status(&self, name: &str) -> Value {
        lock(&self.fixture.statuses).get(name).cloned().unwrap_or_default()
    }

    /// Delivers a watch event for the resource, with the status that the API server has.
    fn send(&self, event: fn(WatchedTopic) -> Event<WatchedTopic>, mut object: Value) {
        object["status"] = self.status(object["metadata"]["name"].as_str().unwrap());
        lock(&self.fixture.topics).apply_event(None, event(serde_json::from_value(object).unwrap()));
    }

    async fn apply(&mut self, object: Value) {
        self.send(Event::Apply, object);
        self.settle().await;
    }

    /// Returns the number of topics that are left.
    async fn delete(&mut self, object: Value) -> usize {
        self.send(Event::Delete, object);
        self.settle().await
    }

    async fn settle(&mut self) -> usize {
        for _ in 0..3 {
            self.now += 10;
            self.fixture.reconcile(&self.address, &mut self.state, self.now).await;
        }
        lock(&self.fixture.metadata).image.topics.len()
    }

    fn restart(&mut self) {
        self.state = TopicState::default();
        lock(&self.fixture.topics).deletions.take(&self.fixture.key);
    }

    fn initial_factors(&self) -> Vec<usize> {
        let input = self.fixture.input(self.now);
        let by_topic = plan::group_by_topic(input.topics.iter().map(AsRef::as_ref));
        self.state.creations.initial_factors(&by_topic, &input.image.unwrap()).into_values().collect()
    }
}

#[tokio::test]
async fn a_created_topic_is_deleted_even_after_a_restart_and_an_edit() {
    let mut cluster = OriginFixture::created().await;
    cluster.restart();
    cluster.apply(with_field("config", json!({"retention.ms": 5}))).await;
    assert_eq!(cluster.delete(shortest(NAME)).await, 0);
}

#[tokio::test]
async fn an_adopted_topic_is_deleted_only_with_an_explicit_policy() {
    for (policy, left) in [(Value::Null, 1), (json!("Delete"), 0)] {
        let mut cluster = OriginFixture::new(&[NAME]).await;
        cluster.apply(with_field("deletionPolicy", policy.clone())).await;
        assert_eq!(cluster.status(NAME)["created"], Value::Null);
        assert_eq!(cluster.delete(with_field("deletionPolicy", policy)).await, left);
    }
}

#[tokio::test]
async fn an_adopted_topic_is_kept_if_the_policy_is_removed_just_before_the_deletion() {
    let mut cluster = OriginFixture::new(&[NAME]).await;
    cluster.apply(with_field("deletionPolicy", json!("Delete"))).await;
    assert_eq!(cluster.delete(shortest(NAME)).await, 1);
}

#[tokio::test]
async fn a_topic_that_a_client_creates_first_is_adopted() {
    let mut cluster = OriginFixture::new(&[]).await;
    cluster.apply(shortest(CREATED_BY_CLIENT)).await;
    assert_eq!(cluster.delete(shortest(CREATED_BY_CLIENT)).await, 1);
}

#[tokio::test]
async fn a_creation_survives_a_failed_status_write_but_not_a_crash_before_it() {
    for (crashes, left) in [(false, 0), (true, 1)] {
        let mut cluster = OriginFixture::new(&[]).await;
        lock(&cluster.fixture.responses).insert("/status", (403, Value::Null));
        cluster.apply(shortest(NAME)).await;
        cluster.now += 3_600;
        lock(&cluster.fixture.responses).clear();
        if crashes {
            cluster.restart();
        }

        cluster.settle().await;
        assert_eq!(cluster.delete(shortest(NAME)).await, left);
    }
}

#[tokio::test]
async fn a_watch_event_from_before_the_status_does_not_erase_the_creation() {
    let mut cluster = OriginFixture::created().await;
    lock(&cluster.fixture.topics)
        .apply_event(None, Event::Apply(serde_json::from_value(shortest(NAME)).unwrap()));
    cluster.settle().await;
    assert_eq!(cluster.delete(shortest(NAME)).await, 0);
}

#[tokio::test]
async fn a_re_created_resource_adopts_even_with_the_status_of_its_predecessor() {
    let mut cluster = OriginFixture::created().await;
    let mut successor = shortest(NAME);
    successor["metadata"]["uid"] = json!("successor");

    cluster.send(Event::Delete, shortest(NAME));
    cluster.apply(successor.clone()).await;
    assert_eq!(cluster.delete(successor).await, 1);
}

#[tokio::test]
async fn a_topic_that_a_client_has_re_created_is_adopted() {
    let mut cluster = OriginFixture::created().await;
    {
        let image = &mut lock(&cluster.fixture.metadata).image;
        let old = image.topics.by_name(NAME).unwrap().id;
        let topic_id = Uuid::from_bytes([9; 16]);
        image.apply(&RemoveTopicRecord { topic_id: old, ..Default::default() }.into()).unwrap();
        image.apply(&TopicRecord { name: NAME.into(), topic_id, ..Default::default() }.into()).unwrap();
        let partition = PartitionRecord { topic_id, replicas: vec![0], isr: vec![0], ..Default::default() };
        image.apply(&partition.into()).unwrap();
    }

    cluster.settle().await;
    assert_eq!(cluster.status(NAME)["created"], Value::Null);
    assert_eq!(cluster.delete(shortest(NAME)).await, 1);
}

#[tokio::test]
async fn a_deletion_while_the_operator_is_down_is_held_only_for_a_created_topic() {
    let mut cluster = OriginFixture::new(&["adopted"]).await;
    for name in [NAME, "adopted", "other"] {
        cluster.apply(shortest(name)).await;
    }

    cluster.send(Event::Delete, shortest(NAME));
    cluster.send(Event::Delete, shortest("adopted"));
    cluster.restart();
    assert_eq!(cluster.settle().await, 3);
    assert!(cluster.fixture.events("TopicDeletionHeld", 1).await[0].contains("(ledger)"));
}

#[tokio::test]
async fn deleting_all_resources_at_once_is_held_although_only_one_created_its_topic() {
    for (is_at_once, left) in [(true, 2), (false, 1)] {
        let mut cluster = OriginFixture::new(&["adopted"]).await;
        cluster.apply(shortest("adopted")).await;
        cluster.apply(shortest(NAME)).await;

        cluster.send(Event::Delete, shortest("adopted"));
        if !is_at_once {
            cluster.settle().await;
        }
        assert_eq!(cluster.delete(shortest(NAME)).await, left);
    }
}

#[tokio::test]
async fn only_a_topic_that_was_created_without_replicas_follows_the_default() {
    let mut cluster = OriginFixture::created().await;
    cluster.restart();
    assert_eq!(cluster.initial_factors(), [1]);

    let adopted = OriginFixture::new(&[NAME]).await;
    let explicit = OriginFixture::new(&[]).await;
    let cases = [(adopted, Value::Null), (explicit, json!(1)), (OriginFixture::created().await, json!(1))];
    for (mut cluster, replicas) in cases {
        cluster.apply(with_field("replicas", replicas)).await;
        cluster.apply(shortest(NAME)).await;
        assert!(cluster.initial_factors().is_empty());
    }
}
