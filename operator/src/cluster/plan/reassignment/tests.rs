use super::{world::FakeCluster, *};
use crate::{cluster::spec::reassignment::Reassignment, fixtures, kafka::ConfigUpdate};
use ottla_quorum::image::ConfigResource;
use std::sync::Arc;

const NO_RACKS: [(i32, Option<&str>); 3] = [(0, None), (1, None), (2, None)];
const RATE: &str = "leader.replication.throttled.rate";
const CORDON: &str = "cordoned.log.dirs";

fn set(resource: ConfigResource, key: &'static str, value: &str) -> ConfigUpdate {
    ConfigUpdate { resource, key, value: Some(value.to_owned()) }
}

#[test]
fn cordons_throttles_and_drains_a_removed_broker_and_then_cleans_up() {
    let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None), (3, None)]);
    fixture.topic("orders", &[&[3, 0], &[1, 3], &[0, 1]]);
    fixture.remove_broker(3);

    let plan = fixture.plan();
    let moved: Vec<_> =
        plan.moves_to_start.iter().map(|planned| (planned.partition, planned.to.clone())).collect();
    assert_eq!(
        moved,
        [(0, vec![2, 0]), (1, vec![1, 2])],
        "to the emptiest broker; the third partition stays"
    );
    assert_eq!(plan.status.partitions, ["orders-0", "orders-1"]);
    let topic = ConfigResource::topic("orders".into());
    for expected in [
        set(ConfigResource::broker(3), CORDON, "*"),
        set(ConfigResource::broker(2), "follower.replication.throttled.rate", "1000"),
        set(ConfigResource::broker(3), RATE, "1000"),
        set(topic.clone(), "leader.replication.throttled.replicas", "0:3,0:0,1:1,1:3"),
        set(topic, "follower.replication.throttled.replicas", "0:2,1:2"),
    ] {
        assert!(plan.config_updates.contains(&expected), "{expected:?}: {:?}", plan.config_updates);
    }

    fixture.apply(&plan);
    assert_eq!(fixture.plan().moves_to_start, [], "ongoing moves finish first");
    fixture.converge();
    assert_eq!(fixture.replica_and_leader_counts(3).0, 0);
    assert_eq!(fixture.image.configs.topic("orders").len(), 0);
    assert_eq!(fixture.image.configs.broker(3).len(), 1, "cordoned as long as it runs");
    assert!(fixture.plan().has_settings_on(3));

    fixture.stopped.insert(3);
    fixture.converge();
    assert!(!fixture.plan().has_settings_on(3));
    assert_eq!(fixture.image.configs.iter().count(), 0);
    assert_eq!(fixture.plan(), ReassignmentPlan::default());
}

#[test]
fn rejects_a_scale_down_below_the_replication_factor() {
    let mut fixture = FakeCluster::new(&NO_RACKS);
    fixture.topic("fine", &[&[0, 1]]);
    fixture.topic("orders", &[&[0, 1, 2]]);
    fixture.remove_broker(2);

    let plan = fixture.plan();
    assert_eq!(
        plan.rejection.as_deref(),
        Some("topic orders has replication factor 3, but only 2 eligible brokers would remain")
    );
    assert!(!plan.has_requests() && !plan.is_in_progress);
}

#[test]
fn cancels_reassignments_when_a_scale_down_is_reverted() {
    let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None), (3, None)]);
    fixture.topic("orders", &[&[3, 0], &[1, 3]]);
    let before = fixture.image.topics.clone();

    fixture.remove_broker(3);
    fixture.apply(&fixture.plan());
    assert_eq!(fixture.reassigning_partitions().len(), 2);

    (fixture.desired_brokers, fixture.leaving) = ((0..4).collect(), BTreeSet::new());
    let plan = fixture.plan();
    assert_eq!(plan.cancel.len(), 2);
    fixture.apply(&plan);
    fixture.converge();

    let replicas = |image: &ottla_quorum::image::TopicsImage| {
        let sorted = |p: &Arc<PartitionImage>| p.replicas.iter().copied().collect::<BTreeSet<_>>();
        image.iter().flat_map(|t| t.partitions.values().map(sorted)).collect::<Vec<_>>()
    };
    assert_eq!(replicas(&fixture.image.topics), replicas(&before));
    assert_eq!(fixture.image.configs.iter().count(), 0);
    assert_eq!(fixture.plan(), ReassignmentPlan::default());
}

#[test]
fn leaves_manual_throttles_and_reassignments_alone() {
    let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None), (3, None)]);
    fixture.topic("mine", &[&[0, 1]]);
    fixture.topic("orders", &[&[3, 0]]);
    let orders = ConfigResource::topic("orders".into());
    fixture.set_config(ConfigResource::broker(0), RATE, Some("77"));
    fixture.set_config(orders.clone(), "follower.replication.throttled.replicas", Some("*"));
    let moved = Move { topic: "mine".into(), partition: 0, from: vec![0, 1], to: vec![0, 3] };
    fixture.start_move(&moved);
    fixture.remove_broker(3);

    let plan = fixture.plan();
    assert!(
        plan.cancel.is_empty() && plan.moves_to_start.iter().all(|planned| &*planned.topic == "orders"),
        "{plan:?}"
    );
    let is_user_setting =
        |setting: &ConfigUpdate| setting.resource == orders || setting.resource == ConfigResource::broker(0);
    assert!(!plan.config_updates.iter().any(is_user_setting), "{:?}", plan.config_updates);

    fixture.stopped.insert(3);
    fixture.converge();
    assert_eq!(fixture.replica_and_leader_counts(3).0, 0, "the manually moved replica is drained too");
    assert_eq!(fixture.image.configs.broker(0).get(RATE).map(|rate| &**rate), Some("77"));
    assert_eq!(fixture.image.configs.topic("orders").len(), 1);
    assert_eq!(fixture.image.configs.iter().count(), 2);
}

#[test]
fn rebalancing_onto_a_new_broker_waits_for_manual_reassignments_and_unready_nodes() {
    let mut fixture = FakeCluster::new(&NO_RACKS);
    fixture.topic("orders", &[&[0, 1], &[1, 2], &[2, 0], &[0, 1], &[1, 2], &[2, 0]]);
    fixture.add_broker(3, None);
    fixture.blocker = Some("pod demo-main-1-0 is not ready".to_owned());
    let plan = fixture.plan();
    assert!(!plan.has_requests() && plan.status.filling == [3]);
    let expected = "rebalancing partitions onto new brokers (3); waiting: pod demo-main-1-0 is not ready";
    assert_eq!(plan.describe(Rebalance::Auto).as_deref(), Some(expected));

    fixture.blocker = None;
    fixture.start_move(&Move { topic: "orders".into(), partition: 0, from: vec![0, 1], to: vec![0, 2] });
    let plan = fixture.plan();
    assert_eq!(
        plan.wait_reason.as_deref(),
        Some("partition orders-0 has a reassignment in progress that the operator did not start")
    );
    assert!(!plan.has_requests());

    fixture.finish_all();
    fixture.converge();
    assert_eq!(fixture.replica_and_leader_counts(3).0, 3);
    assert_eq!(fixture.resource.status, ReassignmentStatus::default());
}

#[test]
fn a_new_broker_stays_empty_while_rebalance_is_never() {
    let mut fixture = FakeCluster::new(&NO_RACKS);
    fixture.topic("orders", &[&[0], &[1], &[2], &[0], &[1], &[2], &[0], &[1], &[2]]);
    fixture.add_broker(3, None);
    fixture.resource.rebalance = Rebalance::Never;
    assert_eq!(fixture.converge(), 0);
    assert_eq!(
        (fixture.replica_and_leader_counts(3), fixture.plan().describe(Rebalance::Never)),
        ((0, 0), None)
    );

    fixture.resource.rebalance = Rebalance::Auto;
    fixture.converge();
    assert_eq!(fixture.replica_and_leader_counts(3), (2, 2));
}

#[test]
fn replication_factor_changes_maximize_the_rack_spread() {
    let mut fixture = FakeCluster::new(&[(0, Some("a")), (1, Some("a")), (2, Some("b")), (3, Some("b"))]);
    fixture.topic("orders", &[&[0], &[2]]);
    fixture.topic("bills", &[&[0, 2, 1]]);
    fixture.requested_factors = [("orders".into(), 2), ("bills".into(), 2)].into();

    let plan = fixture.plan();
    let moved = |plan: &ReassignmentPlan| {
        plan.moves_to_start.iter().map(|planned| planned.to.clone()).collect::<Vec<_>>()
    };
    assert_eq!(moved(&plan), [vec![0, 2], vec![0, 3], vec![2, 1]], "{plan:?}");
    assert_eq!(plan.status.partitions.len(), 3);

    fixture.apply(&plan);
    assert!(!fixture.plan().has_requests());
    fixture.requested_factors = [("orders".into(), 1)].into();
    assert_eq!(
        fixture.plan().cancel.len(),
        2,
        "orders is back to one replica, and bills has no requested factor"
    );

    fixture.requested_factors.clear();
    fixture.finish_all();
    fixture.converge();
    assert_eq!(
        fixture.partitions().map(|(.., partition)| partition.replicas.len()).collect::<Vec<_>>(),
        [2, 2, 2]
    );
    assert_eq!(fixture.plan(), ReassignmentPlan::default());
}

#[test]
fn lowering_the_replication_factor_unblocks_a_scale_down() {
    let mut fixture = FakeCluster::new(&NO_RACKS);
    fixture.topic("orders", &[&[0, 1, 2], &[2, 0, 1]]);
    fixture.remove_broker(2);
    assert!(fixture.plan().rejection.is_some());

    fixture.requested_factors = [("orders".into(), 2)].into();
    let plan = fixture.plan();
    assert_eq!(plan.rejection, None);
    assert!(
        plan.moves_to_start.iter().all(|planned| planned.to.len() == 2 && !planned.to.contains(&2)),
        "{plan:?}"
    );

    fixture.converge();
    assert_eq!(fixture.replica_and_leader_counts(2), (0, 0));
}

#[test]
fn keeps_an_uneven_placement_if_no_broker_is_new() {
    let mut fixture = FakeCluster::new(&NO_RACKS);
    fixture.topic("orders", &[&[0], &[0], &[0], &[0], &[0], &[0], &[0], &[0]]);
    assert_eq!(fixture.plan(), ReassignmentPlan::default(), "no broker is new");
}

#[test]
fn waits_until_the_metadata_shows_the_latest_reassignments() {
    let mut fixture = FakeCluster::new(&NO_RACKS);
    fixture.topic("orders", &[&[2], &[1]]);
    fixture.remove_broker(2);
    fixture.resource.status.metadata_offset = fixture.image.offset() + 2;
    let plan = fixture.plan();
    assert!(!plan.has_requests() && plan.status == fixture.resource.status);

    fixture.resource.status.metadata_offset -= 1;
    assert!(fixture.plan().has_requests());
}

#[test]
fn a_broker_is_new_if_it_joins_an_existing_cluster() {
    let mut resource = fixtures::cluster(|_| {});
    let brokers = BTreeSet::from([0, 1]);
    let filling = |resource: &ottla_api::KafkaCluster, image: &MetadataImage| {
        let mut reassignment = Reassignment::of(resource).unwrap();
        reassignment.mark_added_brokers(&brokers, image);
        reassignment.status.filling
    };

    let mut fixture = FakeCluster::new(&[(1, None)]);
    assert_eq!(filling(&resource, &fixture.image), [0; 0]);
    fixture.topic("orders", &[&[1]]);
    assert_eq!(
        filling(&resource, &fixture.image),
        [0],
        "it is not registered yet, and there are partitions already"
    );

    let status = ottla_api::KafkaClusterStatus { node_ids: vec![0], ..Default::default() };
    resource.status = Some(status);
    assert_eq!(filling(&resource, &MetadataImage::default()), [1]);
    assert_eq!(Reassignment::of(&resource).unwrap().throttle, 50 << 20);
}

#[test]
fn an_infeasible_replication_factor_does_not_block_a_scale_down() {
    for requested in [3, 11] {
        let mut fixture = FakeCluster::new(&NO_RACKS);
        fixture.topic("orders", &[&[0], &[2]]);
        fixture.requested_factors = [("orders".into(), requested)].into();
        fixture.remove_broker(2);
        assert_eq!(fixture.plan().rejection, None);

        fixture.converge();
        assert_eq!(fixture.replica_and_leader_counts(2), (0, 0));
        assert!(fixture.partitions().all(|(.., partition)| partition.replicas.len() == 1));
    }
}
