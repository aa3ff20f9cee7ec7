use super::*;
use crate::{
    cluster::plan::reassignment::world::World,
    fixtures::{secured_cluster, tenant, topic},
    topic::{plan::claimants, status::digest::StatusDigest},
};
use ottla_quorum::image::ConfigResource;
use serde_json::json;

const NOW: Duration = Duration::from_secs(100);

fn world() -> World {
    World::new(&[(0, None)])
}

fn situation<'a, 'k>(claims: &'a Claims<'a>, world: &'k World, tried: &'k Tried) -> Situation<'a, 'k> {
    Situation { claims, image: &world.image, grants: None, tried, now: NOW }
}

fn names(due: &[Due<'_>]) -> Vec<String> {
    due.iter().map(|it| it.topic.name.to_string()).collect()
}

/// Returns `topic` with the status that `snapshot` would write.
fn told(topic: &Topic, situation: &Situation<'_, '_>) -> Topic {
    let due = Due { name: topic.topic_name(), topic, steps: Vec::new() };
    let update = situation.update(&due, true, Timestamp::UNIX_EPOCH).unwrap();
    Topic { status_digest: StatusDigest::of(&update.status), ..topic.clone() }
}

/// The reason in the topic's status update, if it needs one.
fn reason(situation: &Situation<'_, '_>, due: &Due<'_>, is_answered: bool) -> Option<&'static str> {
    situation.update(due, is_answered, Timestamp::UNIX_EPOCH).map(|it| it.outcome.reason)
}

#[test]
fn a_pass_takes_on_so_many_and_the_next_one_the_rest() {
    let topics: Vec<_> = (0..9).map(|i| topic(&format!("topic-{i}"), 0, &json!({}))).collect();
    let claims = claimants(topics.iter());
    let mut world = world();
    let tried = Tried::default();

    let (due, count) = situation(&claims, &world, &tried).due(4, |_| false);
    assert_eq!(
        (names(&due), count),
        (vec!["topic-0".into(), "topic-1".into(), "topic-2".into(), "topic-3".into()], 9)
    );

    (0..4).for_each(|i| world.topic(&format!("topic-{i}"), &[&[0]]));
    let after = situation(&claims, &world, &tried);
    let told: Vec<_> = topics.iter().take(4).map(|it| told(it, &after)).collect();
    let all: Vec<_> = told.iter().chain(&topics[4..]).collect();
    let claims = claimants(all.into_iter());
    let (due, count) = situation(&claims, &world, &tried).due(4, |_| false);
    assert_eq!((names(&due)[0].as_str(), count), ("topic-4", 5));
}

#[test]
fn a_topic_as_it_should_be_that_says_so_is_not_looked_at() {
    let mut world = world();
    let tried = Tried::default();
    world.topic("a", &[&[0]]);
    let wanted = topic("a", 0, &json!({"partitions": 1}));
    let claims = claimants([&wanted].into_iter());

    let before = situation(&claims, &world, &tried);
    let (due, _) = before.due(9, |_| false);
    assert!(due[0].steps.is_empty(), "only its status is missing");
    assert!(before.due(9, |name| name == "a").0.is_empty(), "it does not take one");

    let topics = [told(&wanted, &before)];
    assert!(topics[0].is_carried_out());
    let claims = claimants(topics.iter());
    assert_eq!(situation(&claims, &world, &tried).due(9, |_| false).1, 0);

    world.set(ConfigResource::topic("a".into()), "retention.ms", Some("5"));
    assert_eq!(situation(&claims, &world, &tried).due(9, |_| false).1, 1, "by hand");
}

#[test]
fn a_refused_step_is_told_and_not_taken_again_for_a_while() {
    let mut world = world();
    let mut tried = Tried::default();
    world.topic("a", &[&[0]]);
    let wanted = topic("a", 0, &json!({"partitions": 3, "config": {"retention.ms": "x"}}));
    let claims = claimants([&wanted].into_iter());
    let steps = situation(&claims, &world, &tried).due(9, |_| false).0[0].steps.clone();
    let [Step::AddPartitions(3), alter @ Step::AlterConfig(_)] = &*steps else { panic!("{steps:?}") };

    let refusal = Outcome::degraded("InvalidConfig", "no", false);
    assert!(tried.refused("a", alter, refusal.clone(), NOW), "news");
    assert!(!tried.refused("a", alter, refusal, NOW));
    let (due, _) = situation(&claims, &world, &tried).due(9, |_| false);
    assert_eq!(due[0].steps, [Step::AddPartitions(3)], "the other one is taken all the same");

    let it = Due { name: "a", topic: &wanted, steps: vec![alter.clone()] };
    let situation = situation(&claims, &world, &tried);
    assert_eq!(reason(&situation, &it, false), None, "partitions are still to come");
    assert_eq!(reason(&situation, &it, true), Some("InvalidConfig"));

    let later = Situation { now: NOW + REFUSED_FOR, ..situation }.due(9, |_| false).0;
    assert_eq!(later[0].steps.len(), 2);
}

#[test]
fn what_the_cluster_takes_for_the_same_is_not_set_again_and_again() {
    let mut world = world();
    let mut tried = Tried::default();
    world.topic("a", &[&[0]]);
    world.set(ConfigResource::topic("a".into()), "cleanup.policy", Some("compact"));
    let wanted = topic("a", 0, &json!({"config": {"cleanup.policy": "compact,compact"}}));
    let claims = claimants([&wanted].into_iter());

    let (due, _) = situation(&claims, &world, &tried).due(9, |_| false);
    assert_eq!(due[0].steps.len(), 1);

    let idle = situation(&claims, &world, &tried).idle(&due[0]);
    idle.iter().for_each(|step| tried.idle("a", step, NOW));
    let situation = situation(&claims, &world, &tried);
    assert!(situation.due(9, |_| false).0[0].steps.is_empty());
    assert_eq!(reason(&situation, &due[0], true), Some("Ready"));
    assert!(!tried.has_refusals());
}

#[test]
fn a_topic_that_was_made_and_is_not_known_yet_is_being_created() {
    let world = world();
    let tried = Tried::default();
    let wanted = topic("a", 0, &json!({}));
    let claims = claimants([&wanted].into_iter());
    let situation = situation(&claims, &world, &tried);

    let (due, _) = situation.due(9, |_| false);
    assert_eq!(reason(&situation, &due[0], true), Some("Creating"));
    assert_eq!(reason(&situation, &due[0], false), None, "nobody has answered");
    assert!(situation.idle(&due[0]).is_empty(), "it is made again if it is not there later");
}

#[test]
fn a_resource_about_another_s_topic_is_told_so_once() {
    let mut world = world();
    let tried = Tried::default();
    world.topic("a", &[&[0]]);
    let owner = topic("a", 9, &json!({}));
    let other = topic("b", 1, &json!({"topicName": "a"}));
    let claims = claimants([&owner, &other].into_iter());

    let before = situation(&claims, &world, &tried);
    assert_eq!(names(&before.due(9, |_| false).0), ["a", "b"]);

    let topics = [told(&owner, &before), told(&other, &before)];
    assert!(topics[0].status_digest.has_reason("Ready") && topics[1].status_digest.has_reason("Conflict"));
    assert_eq!(topics[1].status_digest.found(), InKafka::Unknown, "the topic is not its own");

    let claims = claimants(topics.iter());
    assert_eq!(situation(&claims, &world, &tried).due(9, |_| false).1, 0);
}

#[test]
fn a_request_has_no_more_than_it_can_carry() {
    let of =
        |weights: &[usize]| -> Vec<usize> { batches(weights, 3, 10, |it| *it).map(<[_]>::len).collect() };

    assert_eq!(of(&[]), [0_usize; 0]);
    assert_eq!(of(&[1, 1, 1, 1]), [3, 1]);
    assert_eq!(of(&[6, 5, 5, 1]), [1, 2, 1]);
    assert_eq!(of(&[99, 1, 99]), [1, 1, 1], "a large one goes alone");
}

#[test]
fn a_reader_that_names_no_tenant_is_reported_and_the_topic_is_still_applied() {
    let mut world = world();
    world.topic("a", &[&[0]]);
    let tried = Tried::default();
    let grants = Grants::new(&secured_cluster(), vec![tenant("red", 0, &json!({}))], &world.image);

    for (reader, expected) in [("red", "Ready"), ("rde", UNKNOWN_READER)] {
        let wanted = topic("a", 0, &json!({"readers": [reader]}));
        let claims = claimants([&wanted].into_iter());
        let situation = Situation { grants: Some(&grants), ..situation(&claims, &world, &tried) };
        assert_eq!(reason(&situation, &situation.due(9, |_| false).0[0], true), Some(expected));
        assert!(situation.is_applied("a", &wanted));
    }
}
