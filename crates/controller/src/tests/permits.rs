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

    fn ask_among(&mut self, node: i32, at_a_time: usize) -> Verdict {
        let view = View::new(&self.controller.image, &self.controller.config);
        self.permits.ask(&view, &self.voters, node, at_a_time, self.controller.now)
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
        let mut wish = self.controller.beat_of(node);
        wish.want_shut_down = true;
        while !self.controller.heartbeat(&wish).expect("registered").should_shut_down {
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
fn one_node_may_stop_and_the_next_when_it_is_back_and_in_sync() {
    let mut world = World::new();
    world.granted(1);
    let away = Verdict::Refused(vec![
        Blocker::Away { node: 1 },
        Blocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![3], min_isr: 2 },
        Blocker::Majority { voters: vec![3] },
    ]);
    assert_eq!(world.ask(2), away, "1 may go at any moment");

    world.stop(1);
    assert_eq!(world.ask(2), away, "1 has gone");
    world.controller.now += 10 * LEASE;
    assert_eq!(world.ask(2), away, "its permit has lapsed, and it is still away");
    assert_eq!(world.ask(1), Verdict::NotNeeded);

    world.start(1, 2);
    assert!(matches!(world.ask(2), Verdict::Refused(_)), "it is not in sync yet");
    assert_eq!(set_isr(&mut world.controller, 1, &[2, 3, 1]), ErrorCode::None);
    world.granted(2);
}

#[test]
fn a_permit_that_is_not_used_lapses() {
    let mut world = World::new();
    world.granted(1);

    world.controller.now += LEASE - 1;
    assert!(matches!(world.ask(2), Verdict::Refused(_)));
    world.controller.now += 1;
    world.granted(2);

    world.permits.give_back(2);
    world.granted(3);
}

#[test]
fn a_controller_that_has_been_restarted_leaves_the_turn_to_the_next() {
    let mut world = World::new();
    world.voters = [7, 8, 9].map(|id| VoterState { id, caught_up: true }).into();
    world.register_controller(7, 1);
    world.granted(7);
    assert!(matches!(world.ask(8), Verdict::Refused(_)), "7 may go at any moment");

    world.register_controller(7, 2);
    world.voters[0].caught_up = false;
    assert!(matches!(world.ask(8), Verdict::Refused(_)), "7 is back and does not keep up yet");

    world.voters[0].caught_up = true;
    world.granted(8);
}

#[test]
fn a_new_controller_waits_and_sees_who_is_away() {
    let mut world = World::new();
    world.granted(1);

    world.permits = Permits::new(LEASE, world.controller.now);
    let silent = Blocker::NewController { until_ms: world.controller.now + LEASE };
    assert_eq!(world.ask(2), Verdict::Refused(vec![silent]));

    world.stop(1);
    world.controller.now += LEASE;
    let Verdict::Refused(blockers) = world.ask(2) else { panic!("1 is away") };
    assert_eq!(blockers[0], Blocker::Away { node: 1 });
}

#[test]
fn a_broker_that_was_told_to_stop_serves_on_until_others_can_do_without_it() {
    let mut world = World::new();
    assert!(!world.is_missed(1));
    assert!(world.is_missed(2), "1 is about to go");
    assert!(matches!(world.ask(3), Verdict::Refused(_)), "whoever asks hears of 1, too");

    world.stop(1);
    assert!(world.is_missed(2));

    world.start(1, 2);
    assert!(world.is_missed(2), "1 is not in sync yet");
    assert_eq!(set_isr(&mut world.controller, 1, &[2, 3, 1]), ErrorCode::None);
    assert!(!world.is_missed(2));
}

#[test]
fn a_permit_is_what_a_broker_that_was_told_to_stop_goes_by() {
    let mut world = World::new();
    world.granted(1);
    world.controller.fence(3);
    assert!(!world.is_missed(1), "it was asked for before 3 was gone");
    assert!(world.is_missed(2));
}

#[test]
fn a_permit_is_for_one_stop() {
    let mut world = World::new();
    world.controller.topic(2, &[1, 2, 3]);
    world.granted(1);
    world.stop(1);
    world.start(1, 2);
    assert_eq!(set_isr(&mut world.controller, 1, &[2, 3, 1]), ErrorCode::None);

    world.controller.fence(3);
    assert!(world.is_missed(1), "it is in sync for one of two partitions, and 3 is gone");
}

#[test]
fn a_first_controller_has_no_predecessor_to_wait_for() {
    let mut world = World::new();
    (world.permits, world.controller.now) = (Permits::first(LEASE), 5);
    world.granted(1);
}

#[test]
fn a_node_alone_need_not_wait_for_others() {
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
    let mut world = World::new();
    world.controller.fence(3);
    world.voters[2].caught_up = false;

    let blockers = vec![
        Blocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![2], min_isr: 2 },
        Blocker::Majority { voters: vec![2] },
    ];
    assert_eq!(world.ask(1), Verdict::Refused(blockers));
    assert_eq!(world.ask(3), Verdict::NotNeeded);
}

#[test]
fn a_voter_whose_broker_does_not_serve_may_stop_though_others_wait_for_its_replica() {
    let mut world = World::new();
    assert_eq!(set_isr(&mut world.controller, 1, &[1]), ErrorCode::None);
    let blocker = Blocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![], min_isr: 2 };
    assert_eq!(world.ask(1), Verdict::Refused(vec![blocker]));

    world.controller.fence(1);
    world.granted(1);
}

#[test]
fn where_all_replicas_are_needed_a_stop_is_granted_while_all_are_there() {
    let mut world = World::new();
    world.controller.topic(2, &[1, 2]);
    let cost = Cost { partitions: vec![("t2".into(), 0)], majority: false };
    assert_eq!(world.ask(1), Verdict::Granted { until_ms: world.controller.now + LEASE, cost });

    world.permits.give_back(1);
    assert_eq!(set_isr(&mut world.controller, 2, &[1]), ErrorCode::None);
    let blocker = Blocker::BelowMinIsr { topic: "t2".into(), partition: 0, in_sync: vec![], min_isr: 2 };
    assert_eq!(world.ask(1), Verdict::Refused(vec![blocker]));
    world.granted(3);
}

#[test]
fn several_at_a_time_where_told_so_if_nothing_ties_them() {
    let mut controller = Controller::new(&[1, 2, 3, 4], &[("min.insync.replicas", "1")]);
    controller.topic(1, &[1, 2]);
    controller.topic(2, &[3, 4]);
    controller.now = 100_000;
    let voters = [1, 7, 8].map(|id| VoterState { id, caught_up: true }).into();
    let mut world = World { controller, permits: Permits::new(LEASE, 0), voters };
    let granted = |verdict| matches!(verdict, Verdict::Granted { .. });
    let away = |node| Blocker::Away { node };

    assert!(granted(world.ask_among(2, 2)));
    assert_eq!(world.ask(3), Verdict::Refused(vec![away(2)]), "one at a time unless told otherwise");
    let lacks = Blocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![], min_isr: 1 };
    assert_eq!(world.ask_among(1, 2), Verdict::Refused(vec![away(2), lacks]), "a partition is on both");
    assert!(granted(world.ask_among(3, 2)));
    assert!(granted(world.ask_among(7, 3)));
    let majority = Blocker::Majority { voters: vec![1] };
    assert_eq!(world.ask_among(8, 4), Verdict::Refused(vec![away(7), majority]), "both vote");
}

#[test]
fn of_two_that_may_go_together_the_second_stays_if_a_partition_was_made_on_both() {
    let mut controller = Controller::new(&[1, 2, 3], &[("min.insync.replicas", "2")]);
    controller.now = 100_000;
    let voters = [7, 8, 9].map(|id| VoterState { id, caught_up: true }).into();
    let mut world = World { controller, permits: Permits::new(LEASE, 0), voters };
    for node in [1, 2] {
        assert!(matches!(world.ask_among(node, 2), Verdict::Granted { .. }));
    }

    world.controller.topic(1, &[1, 2, 3]);
    assert!(!world.is_missed(1));
    world.stop(1);
    assert!(world.is_missed(2));
}
