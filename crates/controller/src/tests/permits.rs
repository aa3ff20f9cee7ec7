//! Restart permits and delayed shutdowns.

use super::brokers::Controller;
use super::partitions::set_isr;
use crate::metadata::view::View;
use crate::permits::{Blocker, Cost, Permits, Verdict, VoterState};
use ottla_quorum::image::ControllerImage;
use ottla_wire::{ErrorCode, Uuid};
use std::sync::Arc;

const LEASE: i64 = 30_000;

struct World {
    controller: Controller,
    permits: Permits,
    voters: Vec<VoterState>,
}

impl World {
    /// Three combined nodes, and a topic with three replicas and `min.insync.replicas=2`.
    fn new() -> Self {
        let mut controller = Controller::new(&[1, 2, 3], &[("min.insync.replicas", "2")]);
        controller.topic(1, &[1, 2, 3]);
        controller.now = 100_000;
        let voters = [1, 2, 3].map(|id| VoterState { id, caught_up: true });
        Self { controller, permits: Permits::new(LEASE, 0), voters: voters.into() }
    }

    fn ask(&mut self, node: i32) -> Verdict {
        self.ask_among(node, 1)
    }

    fn ask_among(&mut self, node: i32, max_concurrent: usize) -> Verdict {
        let view = View::new(&self.controller.image, &self.controller.config);
        self.permits.ask(&view, &self.voters, node, max_concurrent, self.controller.now)
    }

    fn is_missed(&mut self, node: i32) -> bool {
        let view = View::new(&self.controller.image, &self.controller.config);
        self.permits.would_miss(&view, &self.voters, node, self.controller.now)
    }

    fn granted(&mut self, node: i32) -> Verdict {
        let cost = Cost::default();
        assert_eq!(self.ask(node), Verdict::Granted { until_ms: self.controller.now + LEASE, cost });
        self.ask(node)
    }

    /// Sends a caught-up heartbeat from every active broker except `silent`.
    fn beat_all_but(&mut self, silent: i32) {
        for id in [1, 2, 3] {
            if id != silent && self.controller.is_active(id) {
                self.controller.beat(id);
            }
        }
    }

    /// Shuts the broker down gracefully.
    fn stop(&mut self, node: i32) {
        self.beat_all_but(-1);
        let mut shutdown = self.controller.beat_of(node);
        shutdown.want_shut_down = true;
        while !self.controller.heartbeat(&shutdown).expect("registered").should_shut_down {
            self.beat_all_but(node);
        }

        self.voters[usize::try_from(node - 1).expect("an id")].caught_up = false;
    }

    /// Registers an incarnation of a controller-only node.
    fn register_controller(&mut self, id: i32, incarnation: u8) {
        let incarnation_id = Uuid::from_bytes([incarnation; 16]);
        let endpoints = Vec::new();
        let features = Vec::new();
        let registered =
            ControllerImage { id, incarnation_id, zk_migration_ready: false, endpoints, features };
        Arc::make_mut(&mut self.controller.image.cluster).controllers.insert(id, Arc::new(registered));
    }

    fn start(&mut self, node: i32, incarnation: u8) {
        self.controller.restart(node, incarnation, -1).expect("its session is over");
        self.controller.beat(node);
        self.voters[usize::try_from(node - 1).expect("an id")].caught_up = true;
    }
}

#[test]
fn grants_the_next_permit_once_the_restarted_node_is_in_sync() {
    let mut cluster = World::new();
    cluster.granted(1);
    let denied = Verdict::Refused(vec![
        Blocker::Away { node: 1 },
        Blocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![3], min_isr: 2 },
        Blocker::Majority { voters: vec![3] },
    ]);
    assert_eq!(cluster.ask(2), denied, "1 may stop at any moment");

    cluster.stop(1);
    assert_eq!(cluster.ask(2), denied, "1 has stopped");
    cluster.controller.now += 10 * LEASE;
    assert_eq!(cluster.ask(2), denied, "its permit has expired, but it is still down");
    assert_eq!(cluster.ask(1), Verdict::NotNeeded);

    cluster.start(1, 2);
    assert!(matches!(cluster.ask(2), Verdict::Refused(_)), "it is not in sync yet");
    assert_eq!(set_isr(&mut cluster.controller, 1, &[2, 3, 1]), ErrorCode::None);
    cluster.granted(2);
}

#[test]
fn an_unused_permit_expires() {
    let mut cluster = World::new();
    cluster.granted(1);

    cluster.controller.now += LEASE - 1;
    assert!(matches!(cluster.ask(2), Verdict::Refused(_)));
    cluster.controller.now += 1;
    cluster.granted(2);

    cluster.permits.give_back(2);
    cluster.granted(3);
}

#[test]
fn grants_the_next_permit_once_a_restarted_controller_has_caught_up() {
    let mut cluster = World::new();
    cluster.voters = [7, 8, 9].map(|id| VoterState { id, caught_up: true }).into();
    cluster.register_controller(7, 1);
    cluster.granted(7);
    assert!(matches!(cluster.ask(8), Verdict::Refused(_)), "7 may stop at any moment");

    cluster.register_controller(7, 2);
    cluster.voters[0].caught_up = false;
    assert!(matches!(cluster.ask(8), Verdict::Refused(_)), "7 has restarted but not caught up");

    cluster.voters[0].caught_up = true;
    cluster.granted(8);
}

#[test]
fn a_new_controller_waits_one_lease_and_detects_stopped_brokers() {
    let mut cluster = World::new();
    cluster.granted(1);

    cluster.permits = Permits::new(LEASE, cluster.controller.now);
    let blocker = Blocker::NewController { until_ms: cluster.controller.now + LEASE };
    assert_eq!(cluster.ask(2), Verdict::Refused(vec![blocker]));

    cluster.stop(1);
    cluster.controller.now += LEASE;
    let Verdict::Refused(blockers) = cluster.ask(2) else { panic!("1 is down") };
    assert_eq!(blockers[0], Blocker::Away { node: 1 });
}

#[test]
fn delays_a_shutdown_until_the_cluster_stays_available_without_the_broker() {
    let mut cluster = World::new();
    assert!(!cluster.is_missed(1));
    assert!(cluster.is_missed(2), "1 is about to stop");
    assert!(matches!(cluster.ask(3), Verdict::Refused(_)), "1 also blocks explicit requests");

    cluster.stop(1);
    assert!(cluster.is_missed(2));

    cluster.start(1, 2);
    assert!(cluster.is_missed(2), "1 is not in sync yet");
    assert_eq!(set_isr(&mut cluster.controller, 1, &[2, 3, 1]), ErrorCode::None);
    assert!(!cluster.is_missed(2));
}

#[test]
fn does_not_delay_the_shutdown_of_a_permit_holder() {
    let mut cluster = World::new();
    cluster.granted(1);
    cluster.controller.fence(3);
    assert!(!cluster.is_missed(1), "the permit was granted before 3 failed");
    assert!(cluster.is_missed(2));
}

#[test]
fn a_permit_is_valid_for_only_one_shutdown() {
    let mut cluster = World::new();
    cluster.controller.topic(2, &[1, 2, 3]);
    cluster.granted(1);
    cluster.stop(1);
    cluster.start(1, 2);
    assert_eq!(set_isr(&mut cluster.controller, 1, &[2, 3, 1]), ErrorCode::None);

    cluster.controller.fence(3);
    assert!(cluster.is_missed(1), "it is in sync for one of two partitions, and 3 is down");
}

#[test]
fn a_first_controller_has_no_predecessor_to_wait_for() {
    let mut cluster = World::new();
    (cluster.permits, cluster.controller.now) = (Permits::first(LEASE), 5);
    cluster.granted(1);
}

#[test]
fn a_single_node_cluster_gets_a_permit_immediately() {
    let mut controller = Controller::new(&[1], &[]);
    controller.topic(1, &[1]);
    let voters = [VoterState { id: 1, caught_up: true }];
    let mut permits = Permits::new(LEASE, 0);
    let view = View::new(&controller.image, &controller.config);

    let cost = Cost { partitions: vec![("t1".into(), 0)], majority: true };
    assert_eq!(permits.ask(&view, &voters, 1, 1, 5), Verdict::Granted { until_ms: 5 + LEASE, cost });
}

#[test]
fn a_crashed_node_keeps_the_others_from_stopping() {
    let mut cluster = World::new();
    cluster.controller.fence(3);
    cluster.voters[2].caught_up = false;

    let blockers = vec![
        Blocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![2], min_isr: 2 },
        Blocker::Majority { voters: vec![2] },
    ];
    assert_eq!(cluster.ask(1), Verdict::Refused(blockers));
    assert_eq!(cluster.ask(3), Verdict::NotNeeded);
}

#[test]
fn a_fenced_voter_may_stop_even_with_the_last_in_sync_replica() {
    let mut cluster = World::new();
    assert_eq!(set_isr(&mut cluster.controller, 1, &[1]), ErrorCode::None);
    let blocker = Blocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![], min_isr: 2 };
    assert_eq!(cluster.ask(1), Verdict::Refused(vec![blocker]));

    cluster.controller.fence(1);
    cluster.granted(1);
}

#[test]
fn a_partition_that_needs_all_replicas_allows_a_stop_only_with_a_full_isr() {
    let mut cluster = World::new();
    cluster.controller.topic(2, &[1, 2]);
    let cost = Cost { partitions: vec![("t2".into(), 0)], majority: false };
    assert_eq!(cluster.ask(1), Verdict::Granted { until_ms: cluster.controller.now + LEASE, cost });

    cluster.permits.give_back(1);
    assert_eq!(set_isr(&mut cluster.controller, 2, &[1]), ErrorCode::None);
    let blocker = Blocker::BelowMinIsr { topic: "t2".into(), partition: 0, in_sync: vec![], min_isr: 2 };
    assert_eq!(cluster.ask(1), Verdict::Refused(vec![blocker]));
    cluster.granted(3);
}

#[test]
fn grants_concurrent_permits_to_nodes_that_share_no_partition_or_quorum() {
    let mut controller = Controller::new(&[1, 2, 3, 4], &[("min.insync.replicas", "1")]);
    controller.topic(1, &[1, 2]);
    controller.topic(2, &[3, 4]);
    controller.now = 100_000;
    let voters = [1, 7, 8].map(|id| VoterState { id, caught_up: true }).into();
    let mut cluster = World { controller, permits: Permits::new(LEASE, 0), voters };
    let granted = |decision| matches!(decision, Verdict::Granted { .. });
    let node_down = |node| Blocker::Away { node };

    assert!(granted(cluster.ask_among(2, 2)));
    assert_eq!(cluster.ask(3), Verdict::Refused(vec![node_down(2)]), "one at a time by default");
    let below_min_isr =
        Blocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![], min_isr: 1 };
    assert_eq!(
        cluster.ask_among(1, 2),
        Verdict::Refused(vec![node_down(2), below_min_isr]),
        "they share a partition"
    );
    assert!(granted(cluster.ask_among(3, 2)));
    assert!(granted(cluster.ask_among(7, 3)));
    let majority = Blocker::Majority { voters: vec![1] };
    assert_eq!(cluster.ask_among(8, 4), Verdict::Refused(vec![node_down(7), majority]), "both are voters");
}

#[test]
fn delays_the_second_permit_holder_if_a_new_partition_spans_both() {
    let mut controller = Controller::new(&[1, 2, 3], &[("min.insync.replicas", "2")]);
    controller.now = 100_000;
    let voters = [7, 8, 9].map(|id| VoterState { id, caught_up: true }).into();
    let mut cluster = World { controller, permits: Permits::new(LEASE, 0), voters };
    for node in [1, 2] {
        assert!(matches!(cluster.ask_among(node, 2), Verdict::Granted { .. }));
    }

    cluster.controller.topic(1, &[1, 2, 3]);
    assert!(!cluster.is_missed(1));
    cluster.stop(1);
    assert!(cluster.is_missed(2));
}
