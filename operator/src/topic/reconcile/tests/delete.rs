//! Tests when deleting a `KafkaTopic` deletes its topic, using full reconciliations. The deletion record is
//! the stored list of deletable topics. A "held" deletion awaits the user's confirmation.

use super::*;
use crate::topic::deletion::plan::CONFIRM_ANNOTATION;
use kube::ResourceExt;
use ottla_api::topic::TopicDeletion;

const CRD: &str = "/kafkatopics.ottla.dev";
const NAMESPACE: &str = "/namespaces/shop";
const CLUSTER: &str = "/kafkaclusters/demo";

/// A cluster with the topics `t0`, `t1` and so on, each with a resource.
struct DeletionFixture {
    fixture: Arc<Fixture>,
    address: String,
    state: TopicState,
    now: u64,
}

impl DeletionFixture {
    async fn new(count: usize) -> Self {
        let mut setup = Self::unreconciled(count).await;
        setup.settle().await;
        setup
    }

    async fn unreconciled(count: usize) -> Self {
        let (fixture, address) = Fixture::new(0).await;
        let setup = Self { fixture, address, state: TopicState::default(), now: 0 };
        setup.apply(0..count);
        setup
    }

    fn apply(&self, range: std::ops::Range<usize>) {
        for object in range.map(|index| resource(&format!("t{index}"))) {
            lock(&self.fixture.topics)
                .apply_event(None, Event::Apply(serde_json::from_value(object).unwrap()));
        }
    }

    /// Creates the resource of `t0` again, with a field that is rejected.
    fn apply_rejected(&self, field: &str, value: Value) {
        let mut object = resource("t0");
        object["spec"][field] = value;
        lock(&self.fixture.topics).apply_event(None, Event::Apply(serde_json::from_value(object).unwrap()));
    }

    fn delete(&self, range: std::ops::Range<usize>) {
        range.for_each(|index| self.fixture.delete(&[&format!("t{index}")]));
    }

    /// Deletes a resource without a delete event, as while the operator is down.
    fn delete_unobserved(&self, index: usize) {
        self.delete(index..index + 1);
        lock(&self.fixture.topics).deletions.remove(&self.fixture.key, &format!("t{index}"));
    }

    fn delete_with_retain(&self, index: usize) {
        let mut object = resource(&format!("t{index}"));
        object["spec"]["deletionPolicy"] = json!("Retain");
        lock(&self.fixture.topics).apply_event(None, Event::Delete(serde_json::from_value(object).unwrap()));
    }

    async fn reconcile(&mut self) {
        self.now += 10;
        self.fixture.reconcile(&self.address, &mut self.state, self.now).await;
    }

    /// Reconciles until the state is stable. Returns the number of topics in Kafka.
    async fn settle(&mut self) -> usize {
        for _ in 0..3 {
            self.reconcile().await;
        }
        lock(&self.fixture.metadata).image.topics.len()
    }

    /// Simulates a restore: the cluster gets a new UID, and the deletion record is unchanged.
    fn restore(&mut self) {
        lock(&self.fixture.cluster).metadata.uid = Some("restored".into());
        self.state = TopicState::default();
    }

    /// Simulates an upgrade: rewrites the deletion record in the format of earlier releases.
    fn upgrade(&mut self) {
        for map in lock(&self.fixture.config_maps).values_mut() {
            map["data"].as_object_mut().unwrap().remove("cluster");
        }
        self.state = TopicState::default();
    }

    fn limit(&self, max: i32) {
        lock(&self.fixture.cluster).spec.topic_deletion = Some(TopicDeletion { max_unconfirmed: Some(max) });
    }

    /// Sets the confirmation annotation that the `count`th `TopicDeletionHeld` event suggests.
    async fn confirm(&self, count: usize) {
        let note = self.fixture.events("TopicDeletionHeld", count).await.pop().unwrap();
        let value = note.rsplit('=').next().unwrap().to_owned();
        lock(&self.fixture.cluster).annotations_mut().insert(CONFIRM_ANNOTATION.into(), value);
    }
}

#[tokio::test]
async fn a_rejected_resource_deletes_its_topic_only_if_it_has_taken_effect_before() {
    let rejected =
        [("partitions", json!(1)), ("replicas", json!(9)), ("config", json!({"cleanup.policy": INVALID}))];
    for ((field, value), was_ready) in rejected.iter().flat_map(|case| [(case, false), (case, true)]) {
        let mut cluster = DeletionFixture::unreconciled(0).await;
        lock(&cluster.fixture.metadata).topic("t0", &[&[0], &[0]]);
        let mut valid = resource("t0");
        valid["spec"]["partitions"] = json!(2);
        let mut invalid = valid.clone();
        invalid["spec"][*field] = value.clone();

        for mut object in was_ready.then_some(valid).into_iter().chain([invalid]) {
            object["status"] = lock(&cluster.fixture.statuses).get("t0").cloned().unwrap_or_default();
            lock(&cluster.fixture.topics)
                .apply_event(None, Event::Apply(serde_json::from_value(object).unwrap()));
            assert_eq!(cluster.settle().await, 1);
        }

        cluster.delete(0..1);
        assert_eq!(cluster.settle().await, usize::from(!was_ready), "{field}");
    }
}

#[tokio::test]
async fn a_partial_restore_deletes_nothing() {
    for is_old_record in [false, true] {
        let mut cluster = DeletionFixture::new(3).await;
        if is_old_record {
            cluster.upgrade();
        }

        cluster.restore();
        cluster.delete(2..3);
        assert_eq!(cluster.settle().await, 3);
        assert!(cluster.fixture.events("TopicsRetained", 1).await[0].contains(": t2."));

        cluster.state = TopicState::default();
        assert_eq!(cluster.settle().await, 3, "after an operator restart");
    }
}

#[tokio::test]
async fn an_old_record_restored_without_its_owner_deletes_nothing() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.upgrade();
    lock(&cluster.fixture.config_maps).get_mut("demo-topics").unwrap()["metadata"]["ownerReferences"] =
        json!([]);
    cluster.restore();
    cluster.delete(2..3);
    assert_eq!(cluster.settle().await, 3);
}

#[tokio::test]
async fn deletes_a_topic_after_a_complete_restore() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.restore();
    cluster.settle().await;
    cluster.delete(2..3);
    assert_eq!(cluster.settle().await, 2);
}

#[tokio::test]
async fn deletes_a_topic_recorded_by_an_earlier_release() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.upgrade();
    cluster.delete(2..3);
    assert_eq!(cluster.settle().await, 2);
}

#[tokio::test]
async fn nothing_is_deleted_while_the_namespace_cluster_or_crd_is_terminating() {
    let terminating = |uid| (200, json!({"uid": uid, "deletionTimestamp": "2026-01-01T00:00:00Z"}));
    let cases = [
        (NAMESPACE, terminating("u")),
        (CRD, terminating("u")),
        (CLUSTER, terminating("uid-demo")),
        (CLUSTER, (404, Value::Null)),
        (CLUSTER, (200, json!({"uid": "re-created"}))),
    ];

    for (path, response) in cases {
        let mut cluster = DeletionFixture::new(3).await;
        lock(&cluster.fixture.responses).insert(path, response.clone());
        cluster.delete(2..3);
        assert_eq!(cluster.settle().await, 3, "{path}: {response:?}");
    }
}

#[tokio::test]
async fn without_a_cluster_role_every_deletion_needs_confirmation() {
    let mut cluster = DeletionFixture::unreconciled(3).await;
    lock(&cluster.fixture.responses).extend([CRD, NAMESPACE].map(|path| (path, (403, Value::Null))));
    cluster.settle().await;
    cluster.delete(2..3);
    assert_eq!(cluster.settle().await, 3);
    cluster.confirm(1).await;
    assert_eq!(cluster.settle().await, 2);
}

#[tokio::test]
async fn a_deletion_over_the_limit_is_held_including_its_last_topics() {
    let mut cluster = DeletionFixture::new(6).await;
    cluster.limit(2);

    cluster.delete(0..3);
    assert_eq!(cluster.settle().await, 6);

    cluster.delete(3..4);
    cluster.state = TopicState::default();
    assert_eq!(cluster.settle().await, 6);

    cluster.confirm(2).await;
    assert_eq!(cluster.settle().await, 2);
}

#[tokio::test]
async fn one_confirmation_covers_a_deletion_that_takes_several_reconciliations() {
    let mut cluster = DeletionFixture::new(1_020).await;
    cluster.limit(10);
    cluster.delete(1..1_020);
    assert_eq!(cluster.settle().await, 1_020);
    cluster.confirm(1).await;
    assert_eq!(cluster.settle().await, 1);
}

#[tokio::test]
async fn recreating_resources_resets_their_pending_deletions() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.delete(0..3);
    cluster.settle().await;
    cluster.apply(0..3);
    cluster.settle().await;
    assert_eq!(lock(&cluster.fixture.config_maps)["demo-topics"]["data"]["held"], Value::Null);

    cluster.delete(0..1);
    cluster.reconcile().await;
    cluster.apply(0..1);
    cluster.reconcile().await;
    cluster.delete(0..1);
    cluster.reconcile().await;
    assert_eq!(lock(&cluster.fixture.metadata).image.topics.len(), 3, "the grace period applies again");
    assert_eq!(cluster.settle().await, 2);
}

#[tokio::test]
async fn a_lagging_watch_does_not_hide_a_mass_deletion() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.delete(0..1);
    lock(&cluster.fixture.unwatched_deletions).extend(["t1", "t2"]);
    assert_eq!(cluster.settle().await, 3);
    cluster.delete(1..3);
    assert_eq!(cluster.settle().await, 3);
    assert!(cluster.fixture.events("TopicDeletionHeld", 1).await[0].contains("(t0, t1, t2)"));
}

#[tokio::test]
async fn uses_the_deletion_policy_from_the_delete_event() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.delete_with_retain(0);
    cluster.delete(1..2);
    assert_eq!(cluster.settle().await, 2);
    let record = lock(&cluster.fixture.config_maps)["demo-topics"]["data"].to_string();
    assert!(!record.contains("t0") && !record.contains("held"), "{record}");
    assert!(lock(&cluster.fixture.metadata).image.topics.by_name("t0").is_some());
}

#[tokio::test]
async fn an_unobserved_deletion_needs_confirmation() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.delete_unobserved(0);
    assert_eq!(cluster.settle().await, 3);
    assert!(cluster.fixture.events("TopicDeletionHeld", 1).await[0].contains("did not see the deletion"));
    cluster.delete(1..2);
    assert_eq!(cluster.settle().await, 2, "an observed deletion needs no confirmation");
    cluster.confirm(1).await;
    assert_eq!(cluster.settle().await, 1);
}

#[tokio::test]
async fn earlier_delete_event_does_not_apply_to_a_recreated_resource() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.delete(0..1);
    cluster.reconcile().await;
    cluster.apply(0..1);
    cluster.reconcile().await;
    cluster.delete_unobserved(0);
    assert_eq!(cluster.settle().await, 3);
}

#[tokio::test]
async fn retained_and_unobserved_deletions_do_not_hide_a_mass_deletion() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.delete_with_retain(0);
    cluster.delete_unobserved(1);
    cluster.delete(2..3);
    assert_eq!(cluster.settle().await, 3);
}

#[tokio::test]
async fn rejected_resource_does_not_bypass_a_pending_confirmation() {
    let rejected =
        [("restore", json!({})), ("replicas", json!(9)), ("config", json!({"cleanup.policy": INVALID}))];
    for (field, value) in rejected {
        let mut cluster = DeletionFixture::new(3).await;
        cluster.delete(0..3);
        cluster.settle().await;

        cluster.apply_rejected(field, value);
        cluster.settle().await;
        cluster.delete(0..1);
        assert_eq!(cluster.settle().await, 3, "{field}");

        cluster.confirm(1).await;
        assert_eq!(cluster.settle().await, 0, "{field}");
    }
}

#[tokio::test]
async fn a_failed_restore_neither_hides_a_mass_deletion_nor_blocks_its_confirmation() {
    let mut cluster = DeletionFixture::new(3).await;
    cluster.delete(0..3);
    cluster.apply_rejected("restore", json!({}));
    assert_eq!(cluster.settle().await, 3);
    assert!(lock(&cluster.fixture.statuses)["t0"].to_string().contains("never deleted"));

    cluster.confirm(1).await;
    assert_eq!(cluster.settle().await, 1);
}

#[tokio::test]
async fn by_default_ten_resources_can_be_deleted_at_once_but_not_more() {
    for (deleted, left) in [(10, 21), (11, 31), (30, 31)] {
        let mut cluster = DeletionFixture::new(31).await;
        cluster.delete(0..deleted);
        assert_eq!(cluster.settle().await, left, "{deleted}");
    }
}

impl DeletionFixture {
    /// Deletes the resources `interval` seconds apart. Returns the number of topics that are left.
    async fn trickle(&mut self, range: std::ops::Range<usize>, interval: u64) -> usize {
        for index in range {
            self.delete(index..index + 1);
            for delay in [0, 3] {
                self.fixture.reconcile(&self.address, &mut self.state, self.now + delay).await;
            }
            self.now += interval;
        }
        lock(&self.fixture.metadata).image.topics.len()
    }
}

#[tokio::test]
async fn deletions_that_trickle_in_stop_at_the_limit_even_across_a_restart() {
    let mut cluster = DeletionFixture::new(31).await;
    assert_eq!(cluster.trickle(0..6, 5).await, 25);
    cluster.state = TopicState::default();
    assert_eq!(cluster.trickle(6..30, 5).await, 21);
    assert!(cluster.fixture.events("TopicDeletionHeld", 1).await[0].contains("more than 10 KafkaTopics"));

    cluster.now += 3_600;
    assert_eq!(cluster.settle().await, 21, "time confirms nothing");
}

#[tokio::test]
async fn deletions_that_are_spread_over_more_than_a_minute_need_no_confirmation() {
    let mut cluster = DeletionFixture::new(31).await;
    assert_eq!(cluster.trickle(0..30, 7).await, 1);
}

#[tokio::test]
async fn resources_whose_topics_are_kept_count_toward_the_limit_for_a_minute() {
    for (delay, left) in [(0, 12), (60, 11)] {
        let mut cluster = DeletionFixture::new(12).await;
        (0..10).for_each(|index| cluster.delete_with_retain(index));
        cluster.reconcile().await;

        cluster.now += delay;
        cluster.delete(10..11);
        assert_eq!(cluster.settle().await, left, "{delay}");
    }
}

#[tokio::test]
async fn a_confirmed_deletion_does_not_count_toward_the_limit() {
    let mut cluster = DeletionFixture::new(13).await;
    cluster.delete(0..11);
    cluster.settle().await;
    cluster.confirm(1).await;
    cluster.reconcile().await;

    cluster.delete(11..12);
    assert_eq!(cluster.settle().await, 1);
}
