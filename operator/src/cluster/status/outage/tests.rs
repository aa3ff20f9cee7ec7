use super::{super::tests, *};
use crate::{
    cluster::{act::ActionOutcome, observe::Observed, spec::ValidatedCluster},
    fixtures::{cluster, validated},
};
use ottla_api::{
    KafkaCluster,
    ids::NodeId,
    reasons::cluster::{
        ADDRESS_PENDING, CERTIFICATE_ENDING, INVALID_SPEC, PARTITIONS_OFFLINE, ROUTE_REJECTED,
    },
};
use ottla_wire::{
    Uuid,
    records::metadata::{PartitionRecord, TopicRecord},
};
use serde_json::{Value, json};

/// A cluster of one node.
struct Fixture {
    resource: KafkaCluster,
    cluster: ValidatedCluster,
    observed: Observed,
    actions: ActionOutcome,
}

impl Fixture {
    fn with_pod(status: Value) -> Self {
        let resource = cluster(|_| {});
        let cluster = validated(&resource, &Observed::default()).unwrap();
        let observed = tests::observed(&cluster, "Bound", Some(status), true);
        let actions = tests::action_outcome(&cluster, &observed);
        Self { resource, cluster, observed, actions }
    }

    /// The grace period of each outage, in seconds.
    fn grace_periods(&self, image: Option<&MetadataImage>, listeners: Option<Reason>) -> Vec<u64> {
        let inputs = StatusInputs::new(&self.resource, &self.cluster, &self.observed, &self.actions);
        let outages = find(&inputs, image, listeners.map(|reason| (reason, String::new())));
        outages.keys().map(|outage| outage.grace.as_secs()).collect()
    }
}

fn image(leader: i32) -> MetadataImage {
    let topic_id = Uuid::from_bytes([1; 16]);
    let topic = TopicRecord { name: "orders".into(), topic_id, ..Default::default() };
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        leader,
        replicas: vec![0],
        isr: vec![0],
        ..Default::default()
    };

    let mut image = MetadataImage::empty("cluster".into());
    image.apply(&topic.into()).unwrap();
    image.apply(&partition.into()).unwrap();
    image
}

fn unschedulable() -> Value {
    json!({"conditions": [{"type": "PodScheduled", "status": "False"}]})
}

#[test]
fn the_grace_period_of_an_offline_partition_depends_on_its_brokers_pod() {
    for (pod, seconds) in [(tests::ready(), 30), (unschedulable(), 60), (json!({}), 300)] {
        let fixture = Fixture::with_pod(pod);
        assert_eq!(fixture.grace_periods(Some(&image(-1)), None), [seconds]);
        assert!(fixture.grace_periods(Some(&image(0)), None).is_empty());
    }
}

#[test]
fn a_rolling_restart_is_no_outage_unless_its_pod_is_stuck() {
    for (pod, outages) in [(json!({}), 0), (unschedulable(), 1)] {
        let mut fixture = Fixture::with_pod(pod);
        fixture.actions.restart.restarting.insert(NodeId(0));
        assert_eq!(fixture.grace_periods(Some(&image(-1)), None).len(), outages);
    }
}

#[test]
fn a_cluster_without_a_ready_broker_is_offline_unless_it_is_new_or_hibernated() {
    let mut fixture = Fixture::with_pod(unschedulable());
    assert!(fixture.grace_periods(None, None).is_empty());

    fixture.observed.stateful_sets[0]
        .annotations_mut()
        .insert(names::LAST_READY_TEMPLATE.to_owned(), "a".to_owned());
    assert_eq!(fixture.grace_periods(None, None), [60]);

    fixture.cluster.mode = Mode::Hibernated;
    assert!(fixture.grace_periods(None, Some(ADDRESS_PENDING)).is_empty());
}

#[test]
fn only_listener_problems_that_affect_clients_are_outages() {
    let fixture = Fixture::with_pod(tests::ready());
    assert_eq!(fixture.grace_periods(None, Some(ADDRESS_PENDING)), [300]);
    assert_eq!(fixture.grace_periods(None, Some(ROUTE_REJECTED)), [30]);
    assert!(fixture.grace_periods(None, Some(CERTIFICATE_ENDING)).is_empty());
}

#[test]
fn another_problem_keeps_its_reason_and_does_not_hide_an_outage() {
    let outages = BTreeMap::from([(PARTITIONS_OFFLINE, "no leader"), (ROUTE_REJECTED, "no match")]);
    for (outcome, expected) in [
        (Outcome::ready("fine"), PARTITIONS_OFFLINE),
        (Outcome::degraded(PARTITIONS_OFFLINE, "no leader", true), PARTITIONS_OFFLINE),
        (Outcome::degraded(INVALID_SPEC, "a typo", true), INVALID_SPEC),
    ] {
        let problem = combine(&outcome, outages.clone());
        let written = [conditions::build(
            ConditionType::Degraded,
            true,
            problem,
            &[],
            None,
            jiff::Timestamp::UNIX_EPOCH,
        )];

        assert_eq!(written[0].reason, expected);
        assert_eq!(written[0].message.matches("no leader").count(), 1);
        assert_eq!(reported_message(&written, PARTITIONS_OFFLINE), Some("no leader"));
        assert_eq!(reported_message(&written, ROUTE_REJECTED), Some("no match"));
        assert_eq!(reported_message(&written, ADDRESS_PENDING), None);
    }
}

#[test]
fn a_missing_inherited_service_is_an_outage() {
    let mut fixture = Fixture::with_pod(tests::ready());
    let config_map = json!({"metadata": {}, "data": {"old": "{}"}});
    fixture.observed.inherited.config_map = Some(serde_json::from_value(config_map).unwrap());
    assert_eq!(fixture.grace_periods(None, None), [30]);

    let service = json!({"metadata": {"name": "old"}});
    fixture.observed.inherited.services.push(serde_json::from_value(service).unwrap());
    assert!(fixture.grace_periods(None, None).is_empty());
}
