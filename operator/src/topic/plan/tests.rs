use super::*;
use crate::{
    cluster::plan::reassignment::world::FakeCluster, fixtures::topic, topic::status::digest::StatusDigest,
};
use ottla_wire::ErrorCode;
use serde_json::json;

fn existing(partitions: i32, config: &[(&str, &str)]) -> ExistingTopic {
    let config = config.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
    ExistingTopic { partitions, config: Arc::new(config), ..ExistingTopic::default() }
}

fn change(key: &str, value: Option<&str>) -> ConfigChange {
    (key.to_owned(), value.map(str::to_owned))
}

#[test]
fn a_missing_topic_is_created_as_specified() {
    let plan = plan(
        &topic("a", 0, &json!({"partitions": 3, "replicas": 1, "config": {"retention.ms": 1000}})),
        None,
    );
    let config = BTreeMap::from([("retention.ms".to_owned(), "1000".to_owned())]);
    assert_eq!(plan.steps, [TopicStep::Create { partitions: Some(3), replicas: Some(1), config }]);
}

#[test]
fn a_topic_as_specified_is_left_alone() {
    let resource = topic("a", 0, &json!({"partitions": 3, "config": {"retention.ms": 1000}}));
    assert_eq!(plan(&resource, Some(&existing(3, &[("retention.ms", "1000")]))), TopicPlan::default());
    // Fields that the spec omits are not enforced.
    assert_eq!(plan(&topic("a", 0, &json!({})), Some(&existing(7, &[]))), TopicPlan::default());
}

#[test]
fn partitions_can_increase_but_not_decrease() {
    let resource = topic("a", 0, &json!({"partitions": 3}));
    assert_eq!(plan(&resource, Some(&existing(1, &[]))).steps, [TopicStep::AddPartitions(3)]);

    let decrease = plan(&resource, Some(&existing(6, &[])));
    assert!(decrease.steps.is_empty());
    let rejection = decrease.rejected.unwrap();
    assert_eq!(rejection.reason, "PartitionsCannotGoDown");
    assert!(
        rejection.message.starts_with("spec.partitions: 3 is less than the topic's current 6"),
        "{}",
        rejection.message
    );
}

#[test]
fn configs_are_set_changed_and_reset_in_one_step() {
    let mut resource = topic("a", 0, &json!({"config": {"same": "1", "changed": "new", "added": true}}));
    let status = json!({"topicId": Uuid::from_bytes([1; 16]).to_string(), "partitions": 1});
    resource.status_digest = StatusDigest::of(&serde_json::from_value(status).unwrap());
    let current = existing(1, &[("same", "1"), ("changed", "old"), ("dropped", "x")]);
    let current = ExistingTopic { id: Uuid::from_bytes([1; 16]), ..current };
    let changes =
        vec![change("added", Some("true")), change("changed", Some("new")), change("dropped", None)];
    assert_eq!(plan(&resource, Some(&current)).steps, [TopicStep::AlterConfig(changes)]);
}

#[test]
fn an_equivalent_config_value_is_not_changed() {
    let resource =
        topic("a", 0, &json!({"config": {"cleanup.policy": "compact, delete", "preallocate": "TRUE"}}));
    let current = existing(1, &[("cleanup.policy", "compact,delete"), ("preallocate", "true")]);
    assert_eq!(plan(&resource, Some(&current)), TopicPlan::default());

    let current = existing(1, &[("cleanup.policy", "delete,compact"), ("preallocate", "false")]);
    assert_eq!(plan(&resource, Some(&current)).steps.len(), 1);
}

#[test]
fn a_rejected_field_does_not_block_other_changes() {
    let resource = topic("a", 0, &json!({"partitions": 1, "replicas": 3, "config": {"retention.ms": 5}}));
    let plan = plan(&resource, Some(&existing(2, &[])));
    assert_eq!(plan.steps, [TopicStep::AlterConfig(vec![change("retention.ms", Some("5"))])]);
    assert_eq!(plan.rejected.unwrap().reason, "PartitionsCannotGoDown");
}

#[test]
fn reports_a_replication_factor_change_in_progress() {
    let mut world = FakeCluster::new(&[(0, None), (1, None), (2, None)]);
    world.topic("a", &[&[0, 1], &[1]]);
    let mismatch = |world: &FakeCluster, replicas| {
        replication_mismatch(&topic("a", 0, &json!({"replicas": replicas})), &world.image)
    };

    let changing = mismatch(&world, 2).unwrap();
    assert_eq!((changing.reason.as_str(), changing.state), ("ReplicasChanging", State::ReadyProgressing));
    assert_eq!(changing.message, "spec.replicas: 1 of 2 partitions do not have 2 replicas yet");
    assert_eq!(mismatch(&world, 4).unwrap().reason, "InvalidReplicationFactor");

    world.requested_factors = [("a".into(), 2)].into();
    world.apply(&world.plan());
    assert_eq!(mismatch(&world, 2).as_ref(), Some(&changing), "the new replica is catching up");

    world.converge();
    assert_eq!(mismatch(&world, 2), None);
    assert_eq!(replication_mismatch(&topic("a", 0, &json!({})), &world.image), None);
}

#[test]
fn a_non_scalar_config_value_blocks_all_changes() {
    let plan = plan(
        &topic("a", 0, &json!({"partitions": 9, "config": {"retention.ms": [1]}})),
        Some(&existing(1, &[])),
    );
    assert!(plan.steps.is_empty());
    assert!(plan.rejected.unwrap().message.starts_with("spec.config[retention.ms]:"));
}

#[test]
fn the_oldest_resource_owns_a_new_topic() {
    let topics = [
        topic("young", 1, &json!({"topicName": "orders"})),
        topic("orders", 50, &json!({})),
        topic("twin", 50, &json!({"topicName": "orders"})),
        topic("other", 9, &json!({})),
    ];

    let mut by_topic = group_by_topic(topics.iter());
    crate::topic::owners::assign(&mut by_topic, &MetadataImage::default());

    let orders = &by_topic["orders"];
    assert_eq!(&*orders.owner.name, "orders");
    assert_eq!(orders.others.iter().map(|t| &*t.name).collect::<Vec<_>>(), ["young", "twin"]);
    assert!(by_topic["other"].others.is_empty());
    assert!(orders.conflict(orders.others[0]).message.contains("older KafkaTopic orders"));
}

#[test]
fn a_broker_rejection_names_the_spec_field() {
    let config =
        BTreeMap::from([("a.b".to_owned(), "1".to_owned()), ("retention.ms".to_owned(), "x".to_owned())]);
    let create = TopicStep::Create { partitions: None, replicas: None, config };
    let alter = TopicStep::AlterConfig(vec![change("flush.ms", Some("y")), change("no.such", Some("1"))]);
    let cases = [
        (
            &create,
            ErrorCode::InvalidConfig,
            "Invalid value x for configuration retention.ms",
            "spec.config[retention.ms]",
        ),
        (&create, ErrorCode::InvalidReplicationFactor, "", "spec.replicas"),
        (&create, ErrorCode::InvalidPartitions, "", "spec.partitions"),
        (&create, ErrorCode::InvalidTopicException, "", "spec.topicName"),
        (&create, ErrorCode::PolicyViolation, "", "spec"),
        (&alter, ErrorCode::InvalidConfig, "Unknown topic config name: no.such", "spec.config[no.such]"),
        (&alter, ErrorCode::InvalidRequest, "something", "spec.config"),
        (&TopicStep::AddPartitions(3), ErrorCode::InvalidPartitions, "", "spec.partitions"),
    ];

    for (step, code, message, expected) in cases {
        assert_eq!(rejected_field(step, code, message), expected);
    }
}
