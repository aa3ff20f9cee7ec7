use super::super::{ReassignmentInputs, ReassignmentPlan, world::FakeCluster};
use crate::{
    cluster::spec::reassignment::BalanceSettings,
    context::load::{BrokerSpace, ClusterLoad, PartitionLoad},
};
use ottla_api::balance::{BalanceMode, BalanceStatus};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const RACKS: [&str; 3] = ["a", "b", "c"];

fn balancing_cluster(brokers: i32, has_racks: bool, settings: Value) -> FakeCluster {
    let racks = RACKS.iter().cycle().map(|rack| has_racks.then_some(*rack));
    let mut fixture = FakeCluster::new(&(0..brokers).zip(racks).collect::<Vec<_>>());
    fixture.resource.throttle = 50 * MIB;
    fixture.resource.balance = Some(BalanceSettings::of(&serde_json::from_value(settings).unwrap()).unwrap());
    let space = BrokerSpace { capacity: 8000 * GIB, headroom: 4000 * GIB, file_systems: 1 };
    let space = (0..brokers).map(|id| (id, space)).collect();
    fixture.load = Some(Arc::new(ClusterLoad { space, ..ClusterLoad::default() }));
    fixture
}

fn load(fixture: &mut FakeCluster) -> &mut ClusterLoad {
    Arc::make_mut(fixture.load.as_mut().unwrap())
}

/// Each partition is given as its replicas, size and produced bytes per second.
fn topic(fixture: &mut FakeCluster, name: &str, partitions: &[(&[i32], u64, u64)]) {
    fixture.topic(name, &partitions.iter().map(|partition| partition.0).collect::<Vec<_>>());
    let loads =
        partitions.iter().map(|&(_, size, rate_in)| PartitionLoad { size, rate_in, rate_out: rate_in });
    load(fixture).partitions.insert(name.to_owned(), (0..).zip(loads).collect());
}

fn status(fixture: &FakeCluster) -> BalanceStatus {
    fixture.plan().balance.unwrap()
}

/// Disk usage and traffic by broker, computed from the metadata and independently of the planner.
fn loads(fixture: &FakeCluster) -> [BTreeMap<i32, f64>; 2] {
    let [mut disk, mut traffic] =
        [(); 2].map(|()| fixture.desired_brokers.iter().map(|id| (*id, 0.0)).collect::<BTreeMap<_, _>>());
    for (topic, index, partition) in fixture.partitions() {
        let load = fixture.load.as_ref().unwrap().partitions[&**topic][&index];
        partition.replicas.iter().for_each(|id| *disk.get_mut(id).unwrap() += load.size as f64);
        *traffic.get_mut(&partition.leader).unwrap() += load.traffic() as f64;
    }
    [disk, traffic]
}

/// The least amount that must move to bring all loads within 20% of the mean.
fn min_load_to_move(loads: &BTreeMap<i32, f64>) -> f64 {
    let mean = loads.values().sum::<f64>() / loads.len() as f64;
    let excess: f64 = loads.values().map(|load| (load - 1.2 * mean).max(0.0)).sum();
    excess.max(loads.values().map(|load| (0.8 * mean - load).max(0.0)).sum())
}

/// Reconciles until no more requests are planned, and returns the bytes copied. `is_killed` simulates an
/// operator crash right after the status write.
fn reconcile_until_idle(fixture: &mut FakeCluster, mut is_killed: impl FnMut() -> bool) -> u64 {
    let mut copied = 0;
    for _ in 0..1000 {
        let plan = fixture.plan();
        if is_killed() {
            fixture.apply(&ReassignmentPlan {
                status: plan.status,
                balance: plan.balance,
                ..ReassignmentPlan::default()
            });
            continue;
        }

        for planned_move in plan.moves_to_start.iter().filter(|planned| planned.added().next().is_some()) {
            copied +=
                fixture.load.as_ref().unwrap().partitions[&*planned_move.topic][&planned_move.partition].size;
        }

        fixture.apply(&plan);
        fixture.finish_all();
        if !plan.has_requests() && !plan.is_in_progress {
            return copied;
        }
    }
    panic!("balancing does not end: {:?}", status(fixture));
}

/// Topics of 20 partitions with one replica per rack. Sizes and rates have a long tail, and low broker IDs
/// get more replicas.
fn skewed_cluster(brokers: i32, topics: usize, random: &mut fastrand::Rng) -> FakeCluster {
    let mut fixture = balancing_cluster(brokers, true, json!({"mode": "auto", "maxMovedPerDay": "900Ti"}));
    for number in 0..topics {
        let size = (128 * MIB) << random.u32(0..7);
        let rate = 1024 << random.u32(0..9);
        let mut partition = || {
            let mut pick = |rack| random.i32(0..brokers / 3).min(random.i32(0..brokers / 2)) * 3 + rack;
            let mut replicas = [pick(0), pick(1), pick(2)];
            replicas.rotate_left(random.usize(0..3).min(random.usize(0..4)));
            (replicas, size + random.u64(0..size), rate + random.u64(0..rate))
        };

        let partitions: Vec<_> = (0..20).map(|_| partition()).collect();
        let partitions: Vec<_> = partitions.iter().map(|spec| (spec.0.as_slice(), spec.1, spec.2)).collect();
        topic(&mut fixture, &format!("t{number}"), &partitions);
    }
    fixture
}

fn assert_converges(fixture: &mut FakeCluster, seed: u64, is_killed: impl FnMut() -> bool) {
    let needed = min_load_to_move(&loads(fixture)[0]);
    let copied = reconcile_until_idle(fixture, is_killed) as f64;
    assert_eq!(
        loads(fixture).map(|by_broker| min_load_to_move(&by_broker)),
        [0.0; 2],
        "seed {seed}: {:?}",
        status(fixture)
    );
    println!("seed {seed}: copied {:.3} times the necessary bytes", copied / needed);
    assert!(copied <= 1.3 * needed, "seed {seed}: copied {copied} bytes, needed {needed}");
    for (topic, index, partition) in fixture.partitions() {
        let racks: BTreeSet<_> = partition.replicas.iter().map(|id| id % 3).collect();
        assert_eq!((racks.len(), partition.replicas.len()), (3, 3), "seed {seed}: {topic}-{index}");
    }
    assert!(
        fixture.resource.status.is_empty()
            && fixture.image.configs.iter().all(|(_, values)| values.is_empty())
    );

    let mut random = fastrand::Rng::with_seed(seed);
    for measured in load(fixture).partitions.values_mut().flat_map(|topic| topic.values_mut()) {
        (measured.size, measured.rate_out) =
            (measured.size / 100 * random.u64(99..=101), measured.rate_out / 100 * random.u64(95..=105));
    }
    let after = fixture.plan();
    assert!(!after.has_requests(), "seed {seed}: noise starts balancing again");
    assert_eq!(after.balance.unwrap().state, "Balanced", "seed {seed}");
}

/// Unlike the wall clock, it does not depend on what else the machine runs.
fn thread_cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
    let (_, after_name) = stat.rsplit_once(") ").unwrap();
    let user_and_system = after_name.split(' ').skip(11).take(2);
    Duration::from_millis(user_and_system.map(|ticks| ticks.parse::<u64>().unwrap() * 10).sum())
}

#[test]
fn thirty_brokers_with_ten_thousand_partitions_converge() {
    let mut fixture = skewed_cluster(30, 500, &mut fastrand::Rng::with_seed(1));
    let timed = |_| {
        let start = thread_cpu_time();
        let status = status(&fixture);
        assert!(status.disk_spread_percent > 50 && status.traffic_spread_percent > 50, "{status:?}");
        thread_cpu_time().saturating_sub(start)
    };

    let fastest = (0..3).map(timed).min().unwrap();
    println!("a plan takes {fastest:?}");
    assert_converges(&mut fixture, 1, || false);
    assert!(cfg!(debug_assertions) || fastest.as_secs() < 1, "{fastest:?}");
}

#[test]
fn balancing_converges_although_the_operator_is_killed() {
    for seed in 0..10 {
        let mut random = fastrand::Rng::with_seed(seed);
        assert_converges(&mut skewed_cluster(12, 40, &mut random), seed, || random.u8(0..4) == 0);
    }
}

/// Brokers 0 and 1 have all data, and broker 0 has all traffic.
fn uneven_cluster(settings: Value) -> FakeCluster {
    let mut fixture = balancing_cluster(3, false, settings);
    topic(&mut fixture, "orders", &[(&[0, 1][..], GIB, MIB); 12]);
    fixture
}

#[test]
fn a_proposal_changes_nothing_and_shows_the_load_before_and_after() {
    let plan = uneven_cluster(json!({})).plan();
    assert!(!plan.has_requests() && !plan.is_in_progress && plan.status.is_empty());

    let status = plan.balance.unwrap();
    assert_eq!(
        (&*status.state, status.traffic_spread_percent, status.disk_spread_percent),
        ("Proposed", 200, 100)
    );
    let traffic: Vec<_> =
        status.brokers.iter().map(|broker| (broker.traffic >> 21, broker.traffic_after >> 21)).collect();
    assert_eq!(traffic, [(12, 4), (0, 4), (0, 4)]);
    assert_eq!((status.replica_moves, status.brokers[2].disk_bytes_after >> 30), (7, 7));
}

#[test]
fn leaders_change_first_and_replica_moves_are_throttled() {
    let mut fixture = uneven_cluster(json!({"mode": "auto"}));
    let first = fixture.plan();
    assert!(
        first.config_updates.is_empty() && first.moves_to_start.iter().all(|planned| planned.to == [1, 0]),
        "{first:?}"
    );
    while fixture.plan().moves_to_start.iter().all(|planned| planned.added().next().is_none()) {
        assert!(fixture.plan().has_requests());
        fixture.apply(&fixture.plan());
    }

    let copying = fixture.plan();
    assert_eq!(copying.status.throttled_brokers, [0, 1, 2]);
    fixture.apply(&copying);

    let running = fixture.plan();
    assert!(running.moves_to_start.is_empty() && running.cancel.is_empty() && running.is_in_progress);
    assert!(
        running
            .describe(fixture.resource.rebalance)
            .unwrap()
            .contains("7 replica move(s) of 7168 MiB remain")
    );

    let cancelled = |inputs: ReassignmentInputs<'_>| super::super::plan(&inputs).cancel.len();
    assert_eq!(cancelled(ReassignmentInputs { is_draining: true, ..fixture.inputs() }), 7);
    assert_eq!(
        cancelled(ReassignmentInputs { blocker: Some("a rolling restart".to_owned()), ..fixture.inputs() }),
        7
    );

    let mut faster = (*fixture.load.clone().unwrap()).clone();
    faster
        .partitions
        .values_mut()
        .flat_map(|topic| topic.values_mut())
        .for_each(|partition| partition.rate_in = 25 * MIB);
    assert_eq!(cancelled(ReassignmentInputs { load: Some(Arc::new(faster)), ..fixture.inputs() }), 7);

    fixture.resource.balance.as_mut().unwrap().mode = BalanceMode::Propose;
    assert_eq!(fixture.plan().cancel.len(), 7, "turning off auto mode cancels the replica moves");
}

#[test]
fn a_pending_election_is_not_reported_as_scaling() {
    let mut fixture = uneven_cluster(json!({"mode": "auto"}));
    fixture.apply(&fixture.plan());

    // A node drain interrupts the balancing, and the election request fails.
    let interrupted = super::super::plan(&ReassignmentInputs { is_draining: true, ..fixture.inputs() });
    fixture.apply(&ReassignmentPlan { elect: Vec::new(), ..interrupted });

    let plan = fixture.plan();
    assert!(!plan.elect.is_empty() && plan.moves_to_start.is_empty(), "{plan:?}");
    assert_eq!(status(&fixture).message, "a preferred leader election must finish first");
    assert!(plan.describe(fixture.resource.rebalance).unwrap().starts_with("electing the preferred leader"));
}

#[test]
fn a_pending_cancellation_is_not_reported_as_scaling() {
    let mut fixture = uneven_cluster(json!({"mode": "auto"}));
    fixture.start_move(&super::Move {
        topic: "orders".into(),
        partition: 1,
        from: vec![0, 1],
        to: vec![0, 2],
    });
    fixture.resource.status.partitions = vec!["orders-1".to_owned()];

    assert_eq!(status(&fixture).message, "earlier reassignments are being canceled");
    assert_eq!(
        fixture.plan().describe(fixture.resource.rebalance).unwrap(),
        "canceling the reassignment of 1 partition(s)"
    );
}

#[test]
fn the_data_budget_resets_each_day() {
    let mut fixture = uneven_cluster(json!({"mode": "auto", "maxMovedPerDay": "4Gi"}));
    let mut random = fastrand::Rng::with_seed(0);
    assert_eq!(
        reconcile_until_idle(&mut fixture, || random.u8(0..4) > 0),
        4 * GIB,
        "a request that fails costs nothing"
    );
    let waiting = status(&fixture);
    assert!(waiting.state == "Waiting" && waiting.message.contains("4096 MiB of 4096 MiB"), "{waiting:?}");

    fixture.today = "2027-01-02".to_owned();
    assert_eq!(reconcile_until_idle(&mut fixture, || false), 3 * GIB);
    assert_eq!(status(&fixture).state, "Balanced");
}

#[test]
fn balancing_waits_for_all_other_operations() {
    type Change = fn(&mut FakeCluster);
    let cases: [(Change, &str); 5] = [
        (
            |fixture| fixture.blocker = Some("a rolling restart must finish first".to_owned()),
            "rolling restart",
        ),
        (|fixture| fixture.set_isr("orders", 3, &[0]), "orders-3 is under-replicated"),
        (
            |fixture| {
                fixture.start_move(&super::Move {
                    topic: "orders".into(),
                    partition: 1,
                    from: vec![],
                    to: vec![0, 2],
                });
            },
            "did not start",
        ),
        (|fixture| fixture.requested_factors = [("orders".into(), 3)].into(), "replication factor change"),
        (|fixture| load(fixture).space.retain(|id, _| *id != 2), "load reports from all brokers"),
    ];

    for (change, expected) in cases {
        let mut fixture = uneven_cluster(json!({"mode": "auto"}));
        change(&mut fixture);
        let plan = fixture.plan();
        assert!(
            !plan.status.balancing && plan.moves_to_start.iter().all(|planned| planned.to.len() == 3),
            "{expected}"
        );
        assert!(plan.balance.as_ref().unwrap().message.contains(expected), "{:?}", plan.balance);
    }
}

#[test]
fn reports_why_balancing_is_limited() {
    let limited = |mut fixture: FakeCluster| {
        assert_eq!(reconcile_until_idle(&mut fixture, || false), 0);
        let status = status(&fixture);
        assert_eq!(status.state, "Limited");
        status.message
    };
    assert!(
        limited(uneven_cluster(json!({"mode": "auto", "excludeTopics": ["ord.*"]}))).contains("excluded")
    );

    let mut full = balancing_cluster(2, false, json!({"mode": "auto"}));
    topic(&mut full, "archive", &[(&[0][..], GIB, 0); 12]);
    load(&mut full).space.get_mut(&1).unwrap().headroom = GIB - 1;
    assert!(limited(full).contains("broker 1 lacks free space"));

    let mut even = balancing_cluster(4, false, json!({"mode": "auto"}));
    let replicas: [&[i32]; 3] = [&[0, 1, 2], &[1, 2, 0], &[2, 0, 1]];
    topic(
        &mut even,
        "even",
        &[replicas; 2].concat().into_iter().map(|assignment| (assignment, GIB, MIB)).collect::<Vec<_>>(),
    );
    load(&mut even).space.get_mut(&3).unwrap().headroom = 0;
    let message = limited(even);
    assert!(
        message.contains("broker 3 lacks free space") && !message.contains("add partitions"),
        "{message}"
    );

    let mut fast = balancing_cluster(3, false, json!({"mode": "auto"}));
    topic(&mut fast, "firehose", &[(&[0, 1][..], GIB, 30 * MIB); 12]);
    topic(&mut fast, "relay", &[(&[2][..], 0, 30 * MIB); 6]);
    assert!(limited(fast).contains("raise spec.reassignment.throttle"));

    let mut dominated = balancing_cluster(3, false, json!({"mode": "auto"}));
    topic(&mut dominated, "hot", &[(&[0, 1, 2], 0, 20 * MIB), (&[1, 0, 2], 0, MIB), (&[2, 0, 1], 0, MIB)]);
    assert!(!dominated.plan().has_requests());
    assert!(limited(dominated).contains("partition hot-0 dominates"));
}

#[test]
fn disk_usage_follows_capacity_and_an_idle_cluster_is_left_alone() {
    let mut uneven = balancing_cluster(2, false, json!({"mode": "auto"}));
    topic(&mut uneven, "one", &[(&[0][..], GIB, 0); 20]);
    topic(&mut uneven, "two", &[(&[1][..], GIB, 0); 20]);
    load(&mut uneven).space.get_mut(&1).unwrap().capacity *= 3;
    reconcile_until_idle(&mut uneven, || false);
    assert_eq!(uneven.replica_and_leader_counts(0).0, 11);

    let mut idle = balancing_cluster(3, false, json!({"mode": "auto"}));
    topic(&mut idle, "small", &[(&[0, 1][..], MIB, 100); 12]);
    assert_eq!(status(&idle).state, "Balanced");
}

#[test]
fn four_replicas_in_two_racks_stay_two_and_two() {
    let racks = ["a", "a", "b", "b", "b", "b"].map(Some);
    let mut fixture = FakeCluster {
        image: FakeCluster::new(&Vec::from_iter((0..).zip(racks))).image,
        ..balancing_cluster(6, false, json!({"mode": "auto"}))
    };
    topic(&mut fixture, "wide", &[(&[0, 1, 2, 3][..], GIB, 0); 12]);
    assert!(reconcile_until_idle(&mut fixture, || false) > 0);
    assert_eq!((fixture.replica_and_leader_counts(0).0, fixture.replica_and_leader_counts(1).0), (12, 12));
}

#[test]
fn more_replicas_than_brokers_do_not_block_balancing() {
    let mut fixture = uneven_cluster(json!({"mode": "auto"}));
    fixture.requested_factors = [("orders".into(), 33)].into();
    assert!(fixture.plan().status.balancing);
}
