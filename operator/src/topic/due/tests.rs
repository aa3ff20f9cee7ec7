use super::*;
use crate::{
    cluster::plan::reassignment::world::FakeCluster,
    fixtures::{secured_cluster, tenant, topic},
    topic::{plan::group_by_topic, status::digest::StatusDigest},
};
use ottla_api::reasons::{
    cluster::READY,
    topic::{CONFLICT, INVALID_CONFIG},
};
use ottla_quorum::image::ConfigResource;
use serde_json::json;
use std::sync::LazyLock;

const NOW: Duration = Duration::from_secs(100);
static NO_CREATIONS: LazyLock<RecentCreations> = LazyLock::new(RecentCreations::default);

fn metadata_fixture() -> FakeCluster {
    FakeCluster::new(&[(0, None)])
}

fn snapshot_of<'a, 'k>(
    by_topic: &'a ResourcesByTopic<'a>,
    cluster: &'k FakeCluster,
    attempts: &'k RecentAttempts,
) -> TopicSnapshot<'a, 'k> {
    TopicSnapshot {
        retention_guard: None,
        by_topic,
        image: &cluster.image,
        grants: None,
        attempts,
        creations: &NO_CREATIONS,
        now: NOW,
    }
}

fn names(due: &[DueTopic<'_>]) -> Vec<String> {
    due.iter().map(|entry| entry.topic.name.to_string()).collect()
}

/// Returns `topic` with the status that `snapshot` would write.
fn with_current_status(topic: &Topic, snapshot: &TopicSnapshot<'_, '_>) -> Topic {
    let due = DueTopic { name: topic.topic_name(), topic, steps: Vec::new() };
    let update = snapshot.status_update(&due, true, Timestamp::UNIX_EPOCH).unwrap();
    Topic { status_digest: StatusDigest::of(&update.status), ..topic.clone() }
}

/// The reason in the topic's status update, if it needs one.
fn reason(snapshot: &TopicSnapshot<'_, '_>, due: &DueTopic<'_>, has_response: bool) -> Option<&'static str> {
    snapshot
        .status_update(due, has_response, Timestamp::UNIX_EPOCH)
        .map(|update| update.outcome.reason.as_str())
}

#[test]
fn topics_beyond_the_limit_are_left_for_the_next_reconciliation() {
    let topics: Vec<_> = (0..9).map(|i| topic(&format!("topic-{i}"), 0, &json!({}))).collect();
    let by_topic = group_by_topic(topics.iter());
    let mut cluster = metadata_fixture();
    let attempts = RecentAttempts::default();

    let (due, count) = snapshot_of(&by_topic, &cluster, &attempts).due(4, |_| false);
    assert_eq!(
        (names(&due), count),
        (vec!["topic-0".into(), "topic-1".into(), "topic-2".into(), "topic-3".into()], 9)
    );

    (0..4).for_each(|i| cluster.topic(&format!("topic-{i}"), &[&[0]]));
    let after = snapshot_of(&by_topic, &cluster, &attempts);
    let updated: Vec<_> =
        topics.iter().take(4).map(|resource| with_current_status(resource, &after)).collect();
    let all: Vec<_> = updated.iter().chain(&topics[4..]).collect();
    let by_topic = group_by_topic(all.into_iter());
    let (due, count) = snapshot_of(&by_topic, &cluster, &attempts).due(4, |_| false);
    assert_eq!((names(&due)[0].as_str(), count), ("topic-4", 5));
}

#[test]
fn a_topic_in_sync_with_a_current_status_is_not_due() {
    let mut cluster = metadata_fixture();
    let attempts = RecentAttempts::default();
    cluster.topic("a", &[&[0]]);
    let resource = topic("a", 0, &json!({"partitions": 1}));
    let by_topic = group_by_topic([&resource].into_iter());

    let before = snapshot_of(&by_topic, &cluster, &attempts);
    let (due, _) = before.due(9, |_| false);
    assert!(due[0].steps.is_empty(), "only its status is missing");
    assert!(before.due(9, |name| name == "a").0.is_empty(), "its status writes are in backoff");

    let topics = [with_current_status(&resource, &before)];
    assert!(topics[0].is_applied());
    let by_topic = group_by_topic(topics.iter());
    assert_eq!(snapshot_of(&by_topic, &cluster, &attempts).due(9, |_| false).1, 0);

    cluster.set_config(ConfigResource::topic("a".into()), "retention.ms", Some("5"));
    assert_eq!(
        snapshot_of(&by_topic, &cluster, &attempts).due(9, |_| false).1,
        1,
        "a manual change makes it due"
    );
}

#[test]
fn a_rejected_change_is_reported_and_retried_after_a_backoff() {
    let mut cluster = metadata_fixture();
    let mut attempts = RecentAttempts::default();
    cluster.topic("a", &[&[0]]);
    let resource = topic("a", 0, &json!({"partitions": 3, "config": {"retention.ms": "x"}}));
    let by_topic = group_by_topic([&resource].into_iter());
    let steps = snapshot_of(&by_topic, &cluster, &attempts).due(9, |_| false).0[0].steps.clone();
    let [TopicStep::AddPartitions(3), alter @ TopicStep::AlterConfig(_)] = &*steps else {
        panic!("{steps:?}")
    };

    let rejection = Outcome::degraded(INVALID_CONFIG, "no", false);
    assert!(attempts.record_rejection("a", alter, rejection.clone(), NOW), "the first rejection is new");
    assert!(!attempts.record_rejection("a", alter, rejection, NOW));
    let (due, _) = snapshot_of(&by_topic, &cluster, &attempts).due(9, |_| false);
    assert_eq!(due[0].steps, [TopicStep::AddPartitions(3)], "the other change is still applied");

    let entry = DueTopic { name: "a", topic: &resource, steps: vec![alter.clone()] };
    let snapshot = snapshot_of(&by_topic, &cluster, &attempts);
    assert_eq!(reason(&snapshot, &entry, false), None, "adding partitions is pending");
    assert_eq!(reason(&snapshot, &entry, true), Some("InvalidConfig"));

    let later = TopicSnapshot { now: NOW + REJECTION_BACKOFF, ..snapshot }.due(9, |_| false).0;
    assert_eq!(later[0].steps.len(), 2);
}

#[test]
fn a_change_without_effect_is_not_repeated() {
    let mut cluster = metadata_fixture();
    let mut attempts = RecentAttempts::default();
    cluster.topic("a", &[&[0]]);
    cluster.set_config(ConfigResource::topic("a".into()), "cleanup.policy", Some("compact"));
    let resource = topic("a", 0, &json!({"config": {"cleanup.policy": "compact,compact"}}));
    let by_topic = group_by_topic([&resource].into_iter());

    let (due, _) = snapshot_of(&by_topic, &cluster, &attempts).due(9, |_| false);
    assert_eq!(due[0].steps.len(), 1);

    let no_ops = snapshot_of(&by_topic, &cluster, &attempts).no_op_steps(&due[0]);
    for step in no_ops.iter() {
        attempts.record_no_op("a", step, NOW);
    }
    let snapshot = snapshot_of(&by_topic, &cluster, &attempts);
    assert!(snapshot.due(9, |_| false).0[0].steps.is_empty());
    assert_eq!(reason(&snapshot, &due[0], true), Some("Ready"));
    assert!(!attempts.has_rejections());
}

#[test]
fn a_new_topic_reports_creating_until_it_appears_in_the_metadata() {
    let cluster = metadata_fixture();
    let attempts = RecentAttempts::default();
    let resource = topic("a", 0, &json!({}));
    let by_topic = group_by_topic([&resource].into_iter());
    let snapshot = snapshot_of(&by_topic, &cluster, &attempts);

    let (due, _) = snapshot.due(9, |_| false);
    assert_eq!(reason(&snapshot, &due[0], true), Some("Creating"));
    assert_eq!(reason(&snapshot, &due[0], false), None, "the request got no response");
    assert!(snapshot.no_op_steps(&due[0]).is_empty(), "creation is retried if the topic never appears");
}

#[test]
fn a_conflict_is_reported_only_once() {
    let mut cluster = metadata_fixture();
    let attempts = RecentAttempts::default();
    cluster.topic("a", &[&[0]]);
    let owner = topic("a", 9, &json!({}));
    let other = topic("b", 1, &json!({"topicName": "a"}));
    let by_topic = group_by_topic([&owner, &other].into_iter());

    let before = snapshot_of(&by_topic, &cluster, &attempts);
    assert_eq!(names(&before.due(9, |_| false).0), ["a", "b"]);

    let topics = [with_current_status(&owner, &before), with_current_status(&other, &before)];
    assert!(topics[0].status_digest.has_reason(READY) && topics[1].status_digest.has_reason(CONFLICT));
    assert_eq!(topics[1].status_digest.observed_topic(), ObservedTopic::Unknown, "it does not own the topic");

    let by_topic = group_by_topic(topics.iter());
    assert_eq!(snapshot_of(&by_topic, &cluster, &attempts).due(9, |_| false).1, 0);
}

#[test]
fn batches_respect_the_count_and_weight_limits() {
    let sizes = |weights: &[usize]| -> Vec<usize> {
        batches(weights, 3, 10, |weight| *weight).map(<[_]>::len).collect()
    };

    assert_eq!(sizes(&[]), [0_usize; 0]);
    assert_eq!(sizes(&[1, 1, 1, 1]), [3, 1]);
    assert_eq!(sizes(&[6, 5, 5, 1]), [1, 2, 1]);
    assert_eq!(sizes(&[99, 1, 99]), [1, 1, 1], "an oversized item gets its own batch");
}

#[test]
fn a_reader_that_names_no_tenant_is_reported_and_the_topic_is_still_applied() {
    let mut cluster = metadata_fixture();
    cluster.topic("a", &[&[0]]);
    let attempts = RecentAttempts::default();
    let grants = Grants::new(&secured_cluster(), vec![tenant("red", 0, &json!({}))], &cluster.image);

    for (reader, expected) in [("red", "Ready"), ("rde", "UnknownReader")] {
        let resource = topic("a", 0, &json!({"readers": [reader]}));
        let by_topic = group_by_topic([&resource].into_iter());
        let snapshot = TopicSnapshot { grants: Some(&grants), ..snapshot_of(&by_topic, &cluster, &attempts) };
        assert_eq!(reason(&snapshot, &snapshot.due(9, |_| false).0[0], true), Some(expected));
        assert!(snapshot.is_applied("a", &resource));
    }
}
