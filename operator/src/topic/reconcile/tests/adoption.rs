//! Tests the adoption of an existing topic, using full reconciliations.

use super::*;

const NAME: &str = "ledger";

/// A compacted topic that was created without a resource.
struct AdoptionFixture {
    fixture: Arc<Fixture>,
    address: String,
}

impl AdoptionFixture {
    async fn new() -> Self {
        let (fixture, address) = Fixture::new(0).await;
        lock(&fixture.metadata).topic(NAME, &[&[0]]);
        let setup = Self { fixture, address };
        setup.set("cleanup.policy", Some("compact"));
        setup.set("retention.ms", Some("-1"));
        setup
    }

    fn set(&self, key: &str, value: Option<&str>) {
        lock(&self.fixture.metadata).set_config(ConfigResource::topic(NAME.into()), key, value);
    }

    /// Applies the resource with the status that the API server has. The operator restarts before it
    /// reconciles.
    async fn apply(&self, config: Value) {
        self.store(config);
        self.fixture.reconcile(&self.address, &mut TopicState::default(), 0).await;
    }

    fn store(&self, config: Value) {
        let mut object = resource(NAME);
        object["spec"]["config"] = config;
        object["status"] = self.status();
        lock(&self.fixture.topics).apply_event(None, Event::Apply(serde_json::from_value(object).unwrap()));
    }

    fn status(&self) -> Value {
        lock(&self.fixture.statuses).get(NAME).cloned().unwrap_or_default()
    }

    fn config(&self) -> Value {
        let existing = plan::ExistingTopic::of(NAME, &lock(&self.fixture.metadata).image).unwrap();
        existing.config.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
    }
}

fn original() -> Value {
    json!({"cleanup.policy": "compact", "retention.ms": "-1"})
}

#[tokio::test]
async fn all_overrides_but_throttles_are_kept_and_listed() {
    let topic = AdoptionFixture::new().await;
    topic.set("compression.type", Some("zstd"));
    topic.set("min.insync.replicas", Some("2"));
    topic.set("leader.replication.throttled.replicas", Some("*"));
    let mut expected = original();
    expected["compression.type"] = json!("zstd");
    let adopted = expected.clone();
    expected["min.insync.replicas"] = json!("1");

    topic.apply(json!({"min.insync.replicas": 1})).await;
    topic.set("leader.replication.throttled.replicas", None);
    topic.apply(json!({"min.insync.replicas": 1})).await;
    assert_eq!((topic.config(), topic.status()["adoptedConfig"].clone()), (expected, adopted));

    assert_eq!(lock(&topic.fixture.status_writes).len(), 1, "the status is stable");
    let events = topic.fixture.events("TopicConfigChanged", 1).await;
    let changes = ": min.insync.replicas from 2 to 1";
    assert!(events[0].ends_with(changes), "{events:?}");
}

#[tokio::test]
async fn manual_changes_after_adoption_are_reverted_with_an_event_each_time() {
    let topic = AdoptionFixture::new().await;
    topic.apply(json!({})).await;

    for count in 1..=2 {
        topic.set("cleanup.policy", None);
        topic.set("retention.ms", Some("5"));
        topic.set("retention.bytes", Some("5"));
        topic.apply(json!({})).await;
        assert_eq!(topic.config(), original());
        assert_eq!(topic.fixture.events("TopicConfigChanged", count).await.len(), count);
    }
}

#[tokio::test]
async fn a_property_follows_the_spec_once_the_spec_has_set_it() {
    let topic = AdoptionFixture::new().await;
    topic.apply(json!({})).await;
    topic.apply(json!({"retention.ms": 7})).await;
    assert_eq!(topic.status()["adoptedConfig"], json!({"cleanup.policy": "compact"}));
    topic.apply(json!({})).await;
    assert_eq!(topic.config(), json!({"cleanup.policy": "compact"}));
}

#[tokio::test]
async fn removing_a_rejected_value_does_not_reset_the_override() {
    for rejected in [json!(INVALID), json!(["compact"])] {
        let topic = AdoptionFixture::new().await;
        topic.apply(json!({"cleanup.policy": rejected})).await;
        assert_eq!(topic.status()["conditions"][0]["reason"], "InvalidConfig");
        topic.apply(json!({})).await;
        assert_eq!(topic.config(), original());
    }
}

#[tokio::test]
async fn adoption_repeats_if_the_status_was_not_written_or_is_lost() {
    let topic = AdoptionFixture::new().await;
    lock(&topic.fixture.responses).insert("/status", (403, Value::Null));
    topic.apply(json!({})).await;
    lock(&topic.fixture.responses).clear();

    for _ in 0..2 {
        lock(&topic.fixture.statuses).clear();
        topic.apply(json!({})).await;
        assert_eq!((topic.config(), topic.status()["adoptedConfig"].clone()), (original(), original()));
    }
}

#[tokio::test]
async fn adoption_sees_an_override_that_the_cached_metadata_lacks() {
    let topic = AdoptionFixture::new().await;
    let stale = Arc::new(lock(&topic.fixture.metadata).image.clone());
    topic.set("retention.bytes", Some("-1"));
    topic.store(json!({}));

    let fixture = &topic.fixture;
    let input = topic.fixture.input(0);
    let by_topic = plan::group_by_topic(input.topics.iter().map(AsRef::as_ref));
    let cluster = input.cluster.as_ref().unwrap();
    let context = &fixture.context;
    let admin = context.kafka.admin(&fixture.key, &topic.address);
    let reconciler = TopicReconciler {
        input: &input,
        cluster,
        by_topic: &by_topic,
        retention_guard: None,
        admin,
        context,
    };

    reconciler.reconcile(stale, &mut TopicState::default(), &mut TopicProgress::default()).await.unwrap();
    assert_eq!(topic.status()["adoptedConfig"]["retention.bytes"], "-1");
}

#[tokio::test]
async fn adopted_overrides_survive_a_missing_cluster() {
    let topic = AdoptionFixture::new().await;
    topic.apply(json!({})).await;
    let input = TopicInput { cluster: None, ..topic.fixture.input(0) };
    reconcile_topics(
        &input,
        &mut TopicState::default(),
        &mut TopicProgress::default(),
        &topic.fixture.context,
    )
    .await
    .unwrap();
    assert_eq!(topic.status()["conditions"][0]["reason"], "ClusterNotFound");
    topic.apply(json!({})).await;
    assert_eq!(topic.config(), original());
}

#[tokio::test]
async fn a_topic_managed_by_an_earlier_release_is_not_adopted_again() {
    let topic = AdoptionFixture::new().await;
    let id = lock(&topic.fixture.metadata).image.topics.by_name(NAME).unwrap().id;
    let status = json!({"topicName": NAME, "topicId": id.to_string(), "partitions": 1});
    lock(&topic.fixture.statuses).insert(NAME.into(), status);
    topic.apply(json!({})).await;
    assert_eq!((topic.config(), topic.status()["adoptedConfig"].clone()), (json!({}), Value::Null));
}

#[tokio::test]
async fn recreated_resource_adopts_the_topic_despite_a_stale_status_of_its_predecessor() {
    for is_watched in [false, true] {
        let topic = AdoptionFixture::new().await;
        topic.apply(original()).await;
        let stale_status = topic.status();
        let topics = &topic.fixture.topics;
        assert!(stale_status["topicId"].is_string() && stale_status["adoptedConfig"].is_null());

        let mut successor = resource(NAME);
        successor["metadata"]["uid"] = json!("successor");
        successor["status"] = if is_watched { stale_status.clone() } else { Value::Null };
        lock(topics).apply_event(None, Event::Apply(serde_json::from_value(successor).unwrap()));
        let status_digest =
            crate::topic::status::digest::StatusDigest::of(&serde_json::from_value(stale_status).unwrap());
        lock(topics).set_status_digest(&topic.fixture.key, NAME, "uid-ledger", status_digest);

        topic.fixture.reconcile(&topic.address, &mut TopicState::default(), 0).await;
        assert_eq!((topic.config(), topic.status()["adoptedConfig"].clone()), (original(), original()));
    }
}
