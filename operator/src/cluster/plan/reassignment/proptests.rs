//! Property tests on random clusters, with added and removed brokers, replication factor changes, operator
//! crashes and manual reassignments. Invariants are checked after every step and at the end.

use super::{layout::Move, slots::MAX_CONCURRENT_MOVES, world::FakeCluster, *};
use crate::fixtures::TestRng;
use ottla_quorum::image::ConfigResource;
use std::collections::BTreeMap;

const RACKS: [Option<&str>; 3] = [Some("a"), Some("b"), Some("c")];

/// Creates topics with Kafka's round-robin placement, from a random start broker.
fn create_topics(fixture: &mut FakeCluster, rng: &mut TestRng, brokers: usize) {
    for topic in 0..=rng.below(12) {
        let start = rng.below(brokers);
        let shift = rng.below(brokers);
        let factor = 1 + rng.below(brokers.min(3));
        let partitions: Vec<Vec<i32>> = (0..=rng.below(40))
            .map(|partition| {
                let first = start + partition;
                let step = 1 + (shift + partition / brokers) % (brokers - 1).max(1);
                let follower = |n: usize| first + 1 + (step + n - 1) % (brokers - 1).max(1);
                let places = (0..factor).map(|n| if n == 0 { first } else { follower(n) });
                places.map(|place| i32::try_from(place % brokers).unwrap()).collect()
            })
            .collect();
        let partitions: Vec<&[i32]> = partitions.iter().map(Vec::as_slice).collect();
        fixture.topic(&format!("t{topic}"), &partitions);
    }
}

/// Runs one reconciliation, during which the operator may crash.
fn reconcile(fixture: &mut FakeCluster, rng: &mut TestRng) -> ReassignmentPlan {
    let plan = fixture.plan();
    let manual_moves: Vec<_> = fixture
        .reassigning_partitions()
        .into_iter()
        .filter(|(topic, index)| is_user_move(fixture, topic, *index))
        .collect();
    assert!(
        !plan.cancel.iter().any(|partition| manual_moves.contains(partition)),
        "canceled a user's reassignment"
    );

    if !rng.one_in(8) {
        fixture.apply(&plan);
        return plan;
    }

    // The operator wrote the status, and crashed after sending only some of the requests.
    fixture.resource.status = plan.status.clone();
    let applied_updates = rng.below(plan.config_updates.len() + 1);
    let started_moves = rng.below(plan.moves_to_start.len() + 1);
    plan.config_updates.iter().take(applied_updates).for_each(|setting| fixture.apply_setting(setting));
    if applied_updates == plan.config_updates.len() {
        plan.moves_to_start.iter().take(started_moves).for_each(|planned| fixture.start_move(planned));
    }
    plan
}

fn is_user_move(fixture: &FakeCluster, topic: &str, index: i32) -> bool {
    !fixture.resource.status.partitions.contains(&name(topic, index))
}

/// Checks the invariants that must hold after every step.
fn check_invariants(fixture: &FakeCluster, factors: &BTreeMap<(Str, i32), usize>) {
    assert!(fixture.reassigning_partitions().len() <= MAX_CONCURRENT_MOVES + 1);
    for (topic, index, partition) in fixture.partitions() {
        let original = factors[&(topic.clone(), index)];
        let requested = fixture.requested_factors.get(topic).copied().unwrap_or(original);
        let target = target_replica_count(partition);
        assert_eq!(
            partition.replicas.iter().collect::<BTreeSet<_>>().len(),
            partition.replicas.len(),
            "two on one broker"
        );
        assert!(target == original || target == requested, "{topic}-{index}");
        assert!(partition.isr.len() >= original.min(requested), "the ISR shrank");
    }
}

fn racks(fixture: &FakeCluster, brokers: &[i32]) -> usize {
    brokers.iter().map(|id| fixture.image.broker(*id).unwrap().rack.clone()).collect::<BTreeSet<_>>().len()
}

fn run(seed: u64) {
    let mut rng = TestRng::new(seed);
    let has_racks = rng.one_in(2);
    let rack = |id: usize| if has_racks { RACKS[id % 3] } else { None };
    let brokers = 2 + rng.below(6);
    let ids: Vec<_> = (0..brokers).map(|id| (i32::try_from(id).unwrap(), rack(id))).collect();
    let mut fixture = FakeCluster::new(&ids);
    create_topics(&mut fixture, &mut rng, brokers);

    let factors: BTreeMap<_, _> = fixture
        .partitions()
        .map(|(topic, index, partition)| ((topic.clone(), index), partition.replicas.len()))
        .collect();
    let rack_counts: BTreeMap<_, _> = fixture
        .partitions()
        .map(|(topic, index, partition)| ((topic.clone(), index), racks(&fixture, &partition.replicas)))
        .collect();

    let user_topic = ConfigResource::topic("t0".into());
    let has_user_throttle = rng.one_in(3);
    if has_user_throttle {
        fixture.set_config(user_topic.clone(), "leader.replication.throttled.replicas", Some("0:0"));
        let moved = fixture.partition("t0", 0).replicas.clone();
        if moved.len() > 1 {
            let to = moved.iter().rev().copied().collect();
            fixture.start_move(&Move { topic: "t0".into(), partition: 0, from: moved, to });
        }
    }

    let added: Vec<i32> = (brokers..brokers + rng.below(4)).map(|id| i32::try_from(id).unwrap()).collect();
    for id in added.iter() {
        fixture.add_broker(*id, rack(usize::try_from(*id).unwrap()));
    }
    let removed: BTreeSet<i32> =
        (0..rng.below(3)).map(|_| i32::try_from(rng.below(brokers)).unwrap()).collect();
    let can_remove = fixture.desired_brokers.len() > removed.len();
    removed.iter().filter(|_| can_remove).for_each(|id| fixture.remove_broker(*id));
    let is_reverted = rng.one_in(4);
    let topics: Vec<Str> = fixture.image.topics.iter().map(|topic| topic.name.clone()).collect();
    let resized = topics.into_iter().filter(|_| rng.one_in(4)).collect::<Vec<_>>();
    fixture.requested_factors =
        resized.into_iter().map(|name| (name, 1 + rng.below(fixture.desired_brokers.len().min(4)))).collect();

    let mut idle_rounds = 0;
    for step in 0.. {
        assert!(step < 3000, "seed {seed}: does not converge: {:?}", fixture.plan());
        let plan = reconcile(&mut fixture, &mut rng);
        check_invariants(&fixture, &factors);

        for (topic, index) in fixture.reassigning_partitions() {
            if rng.one_in(2) {
                fixture.finish(&topic, index);
            }
        }
        if is_reverted && step == 3 {
            let restored_brokers = std::mem::take(&mut fixture.leaving);
            fixture.desired_brokers.extend(restored_brokers);
        }

        idle_rounds = if plan.has_requests() || !fixture.reassigning_partitions().is_empty() {
            0
        } else {
            idle_rounds + 1
        };
        if idle_rounds >= 3 && step > 4 {
            break;
        }
    }

    // If a scale-down is reverted, the replicas that have already moved stay on their new brokers.
    check_final_state(&fixture, seed, &added, if is_reverted { None } else { Some(&rack_counts) });
    let is_user_config = |resource: &ConfigResource| has_user_throttle && *resource == user_topic;
    let cordoned =
        |resource: &ConfigResource| fixture.leaving.iter().any(|id| *resource == ConfigResource::broker(*id));
    assert!(
        fixture.image.configs.iter().all(|(resource, _)| is_user_config(resource) || cordoned(resource)),
        "seed {seed}: a config was left behind"
    );
    assert!(
        !has_user_throttle || fixture.image.configs.get(&user_topic).is_some_and(|values| values.len() == 1)
    );
}

fn check_final_state(
    fixture: &FakeCluster,
    seed: u64,
    added: &[i32],
    rack_counts: Option<&BTreeMap<(Str, i32), usize>>,
) {
    let is_rejected = fixture.plan().rejection.is_some();
    let remaining_brokers: Vec<i32> = fixture.desired_brokers.iter().copied().collect();
    for (topic, index, partition) in fixture.partitions() {
        let size = fixture.requested_factors.get(topic).copied().unwrap_or(partition.replicas.len());
        assert_eq!(partition.replicas.len(), size, "seed {seed}: {topic}-{index}");
        assert!(
            is_rejected || !partition.replicas.iter().any(|id| fixture.leaving.contains(id)),
            "seed {seed}"
        );
        let Some(rack_counts) = rack_counts else { continue };
        let before = rack_counts[&(topic.clone(), index)];
        let possible = racks(fixture, &remaining_brokers).min(partition.replicas.len()).min(before);
        assert!(
            racks(fixture, &partition.replicas) >= possible,
            "seed {seed}: {topic}-{index} spans fewer racks"
        );
    }

    if !fixture.leaving.is_empty() || racks(fixture, &remaining_brokers) > 1 {
        return;
    }

    let total = |of: fn((usize, usize)) -> usize| {
        remaining_brokers.iter().map(|id| of(fixture.replica_and_leader_counts(*id))).sum::<usize>()
    };
    let replicas = total(|counts| counts.0);
    let leaders = total(|counts| counts.1);
    // Of each topic a broker may have one more than an even share.
    let rounding_allowance = fixture.image.topics.iter().count();
    for id in added {
        let (replica_count, leader_count) = fixture.replica_and_leader_counts(*id);
        assert!(
            (replica_count + 1) * remaining_brokers.len() >= replicas,
            "seed {seed}: {id} has {replica_count} of {replicas}"
        );
        assert!(
            rack_counts.is_none() || replica_count <= replicas / remaining_brokers.len() + rounding_allowance,
            "seed {seed}: {id} has {replica_count} of {replicas}"
        );
        assert!(
            (leader_count + 2) * remaining_brokers.len() >= leaders,
            "seed {seed}: {id} leads {leader_count} of {leaders}"
        );
    }
}

#[test]
fn adding_and_removing_brokers_keeps_the_invariants() {
    let seeds = std::env::var("OTTLA_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(100);
    (0..seeds).for_each(run);
}

#[test]
fn scaling_from_three_to_five_brokers_stays_balanced() {
    let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None)]);
    let orders = [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 2, 1], [1, 0, 2], [2, 1, 0]];
    let partitions: Vec<&[i32]> = (0..60).map(|n| orders[n % 6].as_slice()).collect();
    fixture.topic("a", &partitions);
    fixture.topic("b", &partitions[..48]);

    fixture.add_broker(3, None);
    fixture.add_broker(4, None);
    fixture.converge();

    // 324 replicas and 108 leaders on five brokers.
    for id in 0..5 {
        let (replicas, leaders) = fixture.replica_and_leader_counts(id);
        assert!(
            (59..=71).contains(&replicas) && (20..=23).contains(&leaders),
            "{id} has {replicas}, leads {leaders}"
        );
    }
    for topic in ["a", "b"] {
        let partitions = &fixture.image.topics.by_name(topic).unwrap().partitions;
        let replicas = |id| partitions.values().filter(|partition| partition.replicas.contains(&id)).count();
        let max = (0..5).map(replicas).max().unwrap();
        let min = (0..5).map(replicas).min().unwrap();
        assert!(max - min <= partitions.len() / 5, "{topic}: {min} to {max}");
    }
}

/// By topic, the difference between the brokers' highest and lowest leader counts.
fn leader_imbalance(fixture: &FakeCluster, brokers: &[i32]) -> BTreeMap<Str, usize> {
    let imbalance = |topic: &ottla_quorum::image::TopicImage| {
        let leads = |id: &i32| topic.partitions.values().filter(|partition| partition.leader == *id).count();
        let leader_counts: Vec<_> = brokers.iter().map(leads).collect();
        leader_counts.iter().max().unwrap() - leader_counts.iter().min().unwrap()
    };
    fixture.image.topics.iter().map(|topic| (topic.name.clone(), imbalance(topic))).collect()
}

#[test]
fn leaders_stay_balanced_per_topic_when_a_broker_is_added_and_removed() {
    for seed in 0..60 {
        let mut rng = TestRng::new(seed);
        let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None)]);
        create_topics(&mut fixture, &mut rng, 3);

        fixture.add_broker(3, None);
        fixture.converge();
        let uneven = leader_imbalance(&fixture, &[0, 1, 2, 3]);
        assert!(uneven.values().all(|by| *by <= 1), "seed {seed}: {uneven:?}");

        fixture.remove_broker(3);
        fixture.converge();
        fixture.stopped.insert(3);
        fixture.converge();
        let uneven = leader_imbalance(&fixture, &[0, 1, 2]);
        assert!(uneven.values().all(|by| *by <= 1), "seed {seed}: {uneven:?}");
    }
}

#[test]
fn a_new_broker_leads_its_share_of_every_topic() {
    let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None)]);
    let orders = [[0, 1, 2], [1, 2, 0], [2, 0, 1]];
    let partitions: Vec<&[i32]> = (0..50).map(|n| orders[n % 3].as_slice()).collect();
    fixture.topic("__consumer_offsets", &partitions);
    fixture.topic("orders", &partitions[..12]);
    fixture.topic("payments", &partitions[..24]);

    fixture.add_broker(3, None);
    fixture.converge();

    for (topic, share) in [("orders", 3), ("payments", 6), ("__consumer_offsets", 12)] {
        let partitions = &fixture.image.topics.by_name(topic).unwrap().partitions;
        let leaders = partitions.values().filter(|partition| partition.leader == 3).count();
        assert!((share..=share + 1).contains(&leaders), "{topic}: {leaders}");
    }
}
