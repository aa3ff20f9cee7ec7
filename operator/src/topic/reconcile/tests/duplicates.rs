//! Tests conflicts between several `KafkaTopic`s for one topic, using full reconciliations.

use super::*;
use ottla_api::names::OWNER;

const TOPIC: &str = "ledger";

/// A cluster with the topic `ledger`, whose retention is unlimited.
struct ConflictFixture {
    fixture: Arc<Fixture>,
    address: String,
    state: TopicState,
    now: u64,
}

fn ledger_resource(name: &str, retention: i64) -> Value {
    let mut object = resource(name);
    object["spec"] = json!({"cluster": "demo", "topicName": TOPIC, "config": {"retention.ms": retention}});
    object["spec"]["deletionPolicy"] = json!("Delete");
    object
}

fn owner() -> Value {
    ledger_resource("ledger", -1)
}

/// A conflicting resource whose name sorts before the owner's.
fn duplicate() -> Value {
    ledger_resource("clicks", 1000)
}

impl ConflictFixture {
    async fn unmanaged() -> Self {
        let (fixture, address) = Fixture::new(0).await;
        lock(&fixture.metadata).topic(TOPIC, &[&[0]]);
        lock(&fixture.metadata).set_config(ConfigResource::topic(TOPIC.into()), "retention.ms", Some("-1"));
        Self { fixture, address, state: TopicState::default(), now: 0 }
    }

    async fn with_rejected_duplicate() -> Self {
        let mut setup = Self::unmanaged().await;
        setup.apply(&[owner()]).await;
        setup.apply(&[duplicate()]).await;
        assert_eq!(setup.reason("clicks"), "Conflict");
        setup
    }

    async fn apply(&mut self, objects: &[Value]) {
        for object in objects {
            lock(&self.fixture.topics)
                .apply_event(None, Event::Apply(serde_json::from_value(object.clone()).unwrap()));
        }
        self.settle().await;
    }

    async fn delete(&mut self, objects: &[Value]) {
        for object in objects {
            let mut object = object.clone();
            object["status"] = self.status(object["metadata"]["name"].as_str().unwrap());
            lock(&self.fixture.topics)
                .apply_event(None, Event::Delete(serde_json::from_value(object).unwrap()));
        }
        self.settle().await;
    }

    async fn settle(&mut self) {
        for _ in 0..3 {
            self.now += 1000;
            self.fixture.reconcile(&self.address, &mut self.state, self.now).await;
        }
    }

    fn recreate_namespace(&mut self) {
        *lock(&self.fixture.topics) = TopicStore::default();
        lock(&self.fixture.config_maps).clear();
        lock(&self.fixture.statuses).clear();
        self.state = TopicState::default();
    }

    fn status(&self, name: &str) -> Value {
        lock(&self.fixture.statuses)[name].clone()
    }

    fn reason(&self, name: &str) -> Value {
        let status = self.status(name);
        let ready =
            status["conditions"].as_array().unwrap().iter().find(|condition| condition["type"] == "Ready");
        ready.unwrap()["reason"].clone()
    }

    fn retention(&self) -> String {
        let existing =
            plan::ExistingTopic::of(TOPIC, &lock(&self.fixture.metadata).image).expect("the topic exists");
        existing.config.get("retention.ms").unwrap().to_string()
    }
}

#[tokio::test]
async fn a_duplicate_that_is_re_created_long_before_the_owner_has_no_effect() {
    let mut cluster = ConflictFixture::with_rejected_duplicate().await;
    cluster.recreate_namespace();

    cluster.apply(&[duplicate()]).await;
    assert_eq!(cluster.retention(), "-1");

    cluster.apply(&[owner()]).await;
    assert_eq!(cluster.reason("ledger"), "Ready");
    assert_eq!(cluster.reason("clicks"), "Conflict");
}

#[tokio::test]
async fn without_a_recorded_owner_neither_resource_applies_until_one_is_deleted() {
    let mut cluster = ConflictFixture::unmanaged().await;
    cluster.apply(&[duplicate(), ledger_resource("ledger", 5000)]).await;
    assert_eq!(cluster.reason("ledger"), "Conflict");
    assert_eq!(cluster.reason("clicks"), "Conflict");
    assert_eq!(cluster.retention(), "-1");

    cluster.delete(&[duplicate()]).await;
    assert_eq!(cluster.retention(), "5000");
}

#[tokio::test]
async fn duplicate_replaces_a_deleted_owner_only_with_the_annotation() {
    let mut cluster = ConflictFixture::with_rejected_duplicate().await;
    cluster.delete(&[owner()]).await;
    assert_eq!(cluster.retention(), "-1");

    let mut new_owner = duplicate();
    new_owner["metadata"]["annotations"] = json!({OWNER: "clicks"});
    cluster.apply(&[new_owner]).await;
    assert_eq!(cluster.retention(), "1000");

    cluster.recreate_namespace();
    cluster.apply(&[owner(), duplicate()]).await;
    assert_eq!(cluster.reason("clicks"), "Ready");
}

#[tokio::test]
async fn ignores_the_deletion_policy_of_a_duplicate() {
    let mut cluster = ConflictFixture::with_rejected_duplicate().await;
    let mut retaining = owner();
    retaining["spec"]["deletionPolicy"] = json!("Retain");

    cluster.delete(&[retaining, duplicate()]).await;
    assert_eq!(cluster.retention(), "-1");
}

fn with_deletion_policy(name: &str, policy: Option<&str>) -> Value {
    let mut object = ledger_resource(name, -1);
    object["spec"]["deletionPolicy"] = json!(policy);
    object
}

#[tokio::test]
async fn a_renamed_resource_takes_over_unless_it_makes_the_topic_deletable() {
    for (old, new, reason) in [
        (Some("Retain"), Some("Retain"), "Ready"),
        (Some("Delete"), Some("Delete"), "Ready"),
        (Some("Delete"), None, "Ready"),
        (Some("Retain"), None, "Ready"),
        (Some("Retain"), Some("Delete"), "Conflict"),
        (None, Some("Delete"), "Conflict"),
    ] {
        let mut cluster = ConflictFixture::unmanaged().await;
        cluster.apply(&[with_deletion_policy("old", old)]).await;
        cluster.apply(&[with_deletion_policy("new", new)]).await;
        assert_eq!(cluster.reason("new"), "Conflict");

        cluster.state = TopicState::default();
        cluster.delete(&[with_deletion_policy("old", old)]).await;
        assert_eq!(cluster.reason("new"), reason);
        assert_eq!(cluster.retention(), "-1");
    }
}

#[tokio::test]
async fn an_identical_copy_that_was_re_created_or_edited_does_not_take_over() {
    for (field, value) in [("uid", json!("another")), ("generation", json!(2))] {
        let mut cluster = ConflictFixture::unmanaged().await;
        cluster.apply(&[owner()]).await;
        cluster.apply(&[ledger_resource("clicks", -1)]).await;
        cluster.recreate_namespace();

        let mut changed = duplicate();
        changed["metadata"][field] = value;
        cluster.apply(&[changed]).await;
        assert_eq!(cluster.reason("clicks"), "Conflict");
        assert_eq!(cluster.retention(), "-1");
    }
}
