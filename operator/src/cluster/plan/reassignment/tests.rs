use super::{world::World, *};
use crate::{cluster::spec::reassignment::Reassignment, fixtures, kafka::Setting};
use ottla_quorum::image::ConfigResource;
use std::sync::Arc;

const PLAIN: [(i32, Option<&str>); 3] = [(0, None), (1, None), (2, None)];
const RATE: &str = "leader.replication.throttled.rate";
const CORDON: &str = "cordoned.log.dirs";

fn set(resource: ConfigResource, key: &'static str, value: &str) -> Setting {
    Setting { resource, key, value: Some(value.to_owned()) }
}

#[test]
fn a_broker_that_leaves_is_cordoned_and_emptied_under_a_throttle_of_which_nothing_remains() {
    let mut world = World::new(&[(0, None), (1, None), (2, None), (3, None)]);
    world.topic("orders", &[&[3, 0], &[1, 3], &[0, 1]]);
    world.leave(3);

    let plan = world.plan();
    let moved: Vec<_> = plan.begin.iter().map(|it| (it.partition, it.to.clone())).collect();
    assert_eq!(moved, [(0, vec![2, 0]), (1, vec![1, 2])], "to who has least; the third partition stays");
    assert_eq!(plan.record.partitions, ["orders-0", "orders-1"]);
    let topic = ConfigResource::topic("orders".into());
    for expected in [
        set(ConfigResource::broker(3), CORDON, "*"),
        set(ConfigResource::broker(2), "follower.replication.throttled.rate", "1000"),
        set(ConfigResource::broker(3), RATE, "1000"),
        set(topic.clone(), "leader.replication.throttled.replicas", "0:3,0:0,1:1,1:3"),
        set(topic, "follower.replication.throttled.replicas", "0:2,1:2"),
    ] {
        assert!(plan.settings.contains(&expected), "{expected:?}: {:?}", plan.settings);
    }

    world.take(&plan);
    assert_eq!(world.plan().begin, [], "what moves is waited for");
    world.settled();
    assert_eq!(world.has(3).0, 0);
    assert_eq!(world.image.configs.topic("orders").len(), 0);
    assert_eq!(world.image.configs.broker(3).len(), 1, "cordoned as long as it runs");
    assert!(world.plan().holds(3));

    world.stopped.insert(3);
    world.settled();
    assert!(!world.plan().holds(3));
    assert_eq!(world.image.configs.iter().count(), 0);
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn replicas_that_would_not_fit_keep_every_broker_and_nothing_is_begun() {
    let mut world = World::new(&PLAIN);
    world.topic("fine", &[&[0, 1]]);
    world.topic("orders", &[&[0, 1, 2]]);
    world.leave(2);

    let plan = world.plan();
    assert_eq!(
        plan.refused.as_deref(),
        Some("topic orders has replication factor 3, but only 2 eligible brokers would remain")
    );
    assert!(!plan.has_requests() && !plan.is_under_way);
}

#[test]
fn what_was_begun_is_taken_back_when_the_spec_goes_back() {
    let mut world = World::new(&[(0, None), (1, None), (2, None), (3, None)]);
    world.topic("orders", &[&[3, 0], &[1, 3]]);
    let before = world.image.topics.clone();

    world.leave(3);
    world.take(&world.plan());
    assert_eq!(world.moving().len(), 2);

    (world.staying, world.leaving) = ((0..4).collect(), BTreeSet::new());
    let plan = world.plan();
    assert_eq!(plan.cancel.len(), 2);
    world.take(&plan);
    world.settled();

    let replicas = |image: &ottla_quorum::image::TopicsImage| {
        let sorted = |p: &Arc<PartitionImage>| p.replicas.iter().copied().collect::<BTreeSet<_>>();
        image.iter().flat_map(|t| t.partitions.values().map(sorted)).collect::<Vec<_>>()
    };
    assert_eq!(replicas(&world.image.topics), replicas(&before));
    assert_eq!(world.image.configs.iter().count(), 0);
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn what_users_set_or_move_is_left_alone() {
    let mut world = World::new(&[(0, None), (1, None), (2, None), (3, None)]);
    world.topic("mine", &[&[0, 1]]);
    world.topic("orders", &[&[3, 0]]);
    let orders = ConfigResource::topic("orders".into());
    world.set(ConfigResource::broker(0), RATE, Some("77"));
    world.set(orders.clone(), "follower.replication.throttled.replicas", Some("*"));
    let moved = Move { topic: "mine".into(), partition: 0, from: vec![0, 1], to: vec![0, 3] };
    world.begin(&moved);
    world.leave(3);

    let plan = world.plan();
    assert!(plan.cancel.is_empty() && plan.begin.iter().all(|it| &*it.topic == "orders"), "{plan:?}");
    let is_theirs = |it: &Setting| it.resource == orders || it.resource == ConfigResource::broker(0);
    assert!(!plan.settings.iter().any(is_theirs), "{:?}", plan.settings);

    world.stopped.insert(3);
    world.settled();
    assert_eq!(world.has(3).0, 0, "what was moved there meanwhile is moved off, too");
    assert_eq!(world.image.configs.broker(0).get(RATE).map(|it| &**it), Some("77"));
    assert_eq!(world.image.configs.topic("orders").len(), 1);
    assert_eq!(world.image.configs.iter().count(), 2);
}

#[test]
fn a_new_broker_waits_for_others_moves_and_for_nodes_that_are_not_ready() {
    let mut world = World::new(&PLAIN);
    world.topic("orders", &[&[0, 1], &[1, 2], &[2, 0], &[0, 1], &[1, 2], &[2, 0]]);
    world.added(3, None);
    world.busy = Some("pod demo-main-1-0 is not ready".to_owned());
    let plan = world.plan();
    assert!(!plan.has_requests() && plan.record.filling == [3]);
    let told = "rebalancing partitions onto new brokers (3); waiting: pod demo-main-1-0 is not ready";
    assert_eq!(plan.told(Rebalance::Auto).as_deref(), Some(told));

    world.busy = None;
    world.begin(&Move { topic: "orders".into(), partition: 0, from: vec![0, 1], to: vec![0, 2] });
    let plan = world.plan();
    assert_eq!(
        plan.waits.as_deref(),
        Some("partition orders-0 has a reassignment in progress that the operator did not start")
    );
    assert!(!plan.has_requests());

    world.finish_all();
    world.settled();
    assert_eq!(world.has(3).0, 3);
    assert_eq!(world.given.record, ReassignmentStatus::default());
}

#[test]
fn with_rebalance_never_a_new_broker_stays_as_it_is_until_that_changes() {
    let mut world = World::new(&PLAIN);
    world.topic("orders", &[&[0], &[1], &[2], &[0], &[1], &[2], &[0], &[1], &[2]]);
    world.added(3, None);
    world.given.rebalance = Rebalance::Never;
    assert_eq!(world.settled(), 0);
    assert_eq!((world.has(3), world.plan().told(Rebalance::Never)), ((0, 0), None));

    world.given.rebalance = Rebalance::Auto;
    world.settled();
    assert_eq!(world.has(3), (2, 2));
}

#[test]
fn topics_get_as_many_replicas_as_they_are_to_have_where_that_spreads_them_most() {
    let mut world = World::new(&[(0, Some("a")), (1, Some("a")), (2, Some("b")), (3, Some("b"))]);
    world.topic("orders", &[&[0], &[2]]);
    world.topic("bills", &[&[0, 2, 1]]);
    world.asked = [("orders".into(), 2), ("bills".into(), 2)].into();

    let plan = world.plan();
    let moved = |plan: &Plan| plan.begin.iter().map(|it| it.to.clone()).collect::<Vec<_>>();
    assert_eq!(moved(&plan), [vec![0, 2], vec![0, 3], vec![2, 1]], "{plan:?}");
    assert_eq!(plan.record.partitions.len(), 3);

    world.take(&plan);
    assert!(!world.plan().has_requests());
    world.asked = [("orders".into(), 1)].into();
    assert_eq!(
        world.plan().cancel.len(),
        2,
        "it is to have one after all; of the others nobody says anything"
    );

    world.asked.clear();
    world.finish_all();
    world.settled();
    assert_eq!(world.partitions().map(|(.., it)| it.replicas.len()).collect::<Vec<_>>(), [2, 2, 2]);
    assert_eq!(world.plan(), Plan::default());
}

#[test]
fn a_broker_may_leave_where_a_topic_is_to_have_fewer_replicas() {
    let mut world = World::new(&PLAIN);
    world.topic("orders", &[&[0, 1, 2], &[2, 0, 1]]);
    world.leave(2);
    assert!(world.plan().refused.is_some());

    world.asked = [("orders".into(), 2)].into();
    let plan = world.plan();
    assert_eq!(plan.refused, None);
    assert!(plan.begin.iter().all(|it| it.to.len() == 2 && !it.to.contains(&2)), "{plan:?}");

    world.settled();
    assert_eq!(world.has(2), (0, 0));
}

#[test]
fn who_placed_everything_on_purpose_is_not_corrected() {
    let mut world = World::new(&PLAIN);
    world.topic("orders", &[&[0], &[0], &[0], &[0], &[0], &[0], &[0], &[0]]);
    assert_eq!(world.plan(), Plan::default(), "no broker is new");
}

#[test]
fn nothing_is_planned_from_metadata_that_lacks_what_was_begun() {
    let mut world = World::new(&PLAIN);
    world.topic("orders", &[&[2], &[1]]);
    world.leave(2);
    world.given.record.metadata_offset = world.image.offset() + 2;
    let plan = world.plan();
    assert!(!plan.has_requests() && plan.record == world.given.record);

    world.given.record.metadata_offset -= 1;
    assert!(world.plan().has_requests());
}

#[test]
fn brokers_are_new_where_the_cluster_was_there_before_them() {
    let mut resource = fixtures::cluster(|_| {});
    let brokers = BTreeSet::from([0, 1]);
    let filling = |resource: &ottla_api::KafkaCluster, image: &MetadataImage| {
        let mut given = Reassignment::of(resource).unwrap();
        given.note_added(&brokers, image);
        given.record.filling
    };

    let mut world = World::new(&[(1, None)]);
    assert_eq!(filling(&resource, &world.image), [0; 0]);
    world.topic("orders", &[&[1]]);
    assert_eq!(
        filling(&resource, &world.image),
        [0],
        "it is no broker yet, and there are partitions already"
    );

    let status = ottla_api::KafkaClusterStatus { node_ids: vec![0], ..Default::default() };
    resource.status = Some(status);
    assert_eq!(filling(&resource, &MetadataImage::default()), [1]);
    assert_eq!(Reassignment::of(&resource).unwrap().throttle, 50 << 20);
}

#[test]
fn more_replicas_than_brokers_stay_do_not_block_a_scale_down() {
    for asked in [3, 11] {
        let mut world = World::new(&PLAIN);
        world.topic("orders", &[&[0], &[2]]);
        world.asked = [("orders".into(), asked)].into();
        world.leave(2);
        assert_eq!(world.plan().refused, None);

        world.settled();
        assert_eq!(world.has(2), (0, 0));
        assert!(world.partitions().all(|(.., it)| it.replicas.len() == 1));
    }
}
