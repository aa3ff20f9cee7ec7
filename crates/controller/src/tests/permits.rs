//! Restart permits (short leases that allow a node to stop) and delayed shutdowns.

use super::brokers::TestController;
use super::partitions::set_isr;
use crate::metadata::view::MetadataView;
use crate::permits::{PermitDecision, RestartBlocker, RestartImpact, RestartPermits, VoterState};
use ottla_quorum::image::ControllerImage;
use ottla_wire::{ErrorCode, Uuid};
use std::sync::Arc;

const LEASE: i64 = 30_000;

struct TestCluster {
    controller: TestController,
    permits: RestartPermits,
    voters: Vec<VoterState>,
}

impl TestCluster {
    /// Three combined nodes, and a topic with three replicas and `min.insync.replicas=2`.
    fn new() -> Self {
        let mut controller = TestController::new(&[1, 2, 3], &[("min.insync.replicas", "2")]);
        controller.create_topic(1, &[1, 2, 3]);
        controller.now = 100_000;
        let voters = [1, 2, 3].map(|id| VoterState { id, caught_up: true });
        Self { controller, permits: RestartPermits::new(LEASE, 0), voters: voters.into() }
    }

    fn request(&mut self, node: i32) -> PermitDecision {
        self.request_with_limit(node, 1)
    }

    fn request_with_limit(&mut self, node: i32, max_concurrent: usize) -> PermitDecision {
        let view = MetadataView::new(&self.controller.image, &self.controller.config);
        self.permits.request(&view, &self.voters, node, max_concurrent, self.controller.now)
    }

    fn is_shutdown_delayed(&mut self, node: i32) -> bool {
        let view = MetadataView::new(&self.controller.image, &self.controller.config);
        self.permits.must_delay_shutdown(&view, &self.voters, node, self.controller.now)
    }

    fn assert_granted(&mut self, node: i32) -> PermitDecision {
        let impact = RestartImpact::default();
        assert_eq!(
            self.request(node),
            PermitDecision::Granted { until_ms: self.controller.now + LEASE, impact }
        );
        self.request(node)
    }

    /// Sends a caught-up heartbeat from every active broker except `silent`.
    fn heartbeat_all_except(&mut self, silent: i32) {
        for id in [1, 2, 3] {
            if id != silent && self.controller.is_active(id) {
                self.controller.send_heartbeat(id);
            }
        }
    }

    /// Shuts the broker down gracefully.
    fn stop(&mut self, node: i32) {
        self.heartbeat_all_except(-1);
        let mut shutdown = self.controller.heartbeat_request(node);
        shutdown.want_shut_down = true;
        while !self.controller.heartbeat(&shutdown).expect("registered").should_shut_down {
            self.heartbeat_all_except(node);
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
        self.controller.restart(node, incarnation, -1).expect("its session has ended");
        self.controller.send_heartbeat(node);
        self.voters[usize::try_from(node - 1).expect("an id")].caught_up = true;
    }
}

#[test]
fn grants_the_next_permit_once_the_restarted_node_is_in_sync() {
    let mut cluster = TestCluster::new();
    cluster.assert_granted(1);
    let denied = PermitDecision::Denied(vec![
        RestartBlocker::NodeUnavailable { node: 1 },
        RestartBlocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![3], min_isr: 2 },
        RestartBlocker::LosesMajority { voters: vec![3] },
    ]);
    assert_eq!(cluster.request(2), denied, "1 may stop at any moment");

    cluster.stop(1);
    assert_eq!(cluster.request(2), denied, "1 has stopped");
    cluster.controller.now += 10 * LEASE;
    assert_eq!(cluster.request(2), denied, "its permit has expired, but it is still down");
    assert_eq!(cluster.request(1), PermitDecision::NotNeeded);

    cluster.start(1, 2);
    assert!(matches!(cluster.request(2), PermitDecision::Denied(_)), "it is not in sync yet");
    assert_eq!(set_isr(&mut cluster.controller, 1, &[2, 3, 1]), ErrorCode::None);
    cluster.assert_granted(2);
}

#[test]
fn an_unused_permit_expires() {
    let mut cluster = TestCluster::new();
    cluster.assert_granted(1);

    cluster.controller.now += LEASE - 1;
    assert!(matches!(cluster.request(2), PermitDecision::Denied(_)));
    cluster.controller.now += 1;
    cluster.assert_granted(2);

    cluster.permits.release(2);
    cluster.assert_granted(3);
}

#[test]
fn grants_the_next_permit_once_a_restarted_controller_has_caught_up() {
    let mut cluster = TestCluster::new();
    cluster.voters = [7, 8, 9].map(|id| VoterState { id, caught_up: true }).into();
    cluster.register_controller(7, 1);
    cluster.assert_granted(7);
    assert!(matches!(cluster.request(8), PermitDecision::Denied(_)), "7 may stop at any moment");

    cluster.register_controller(7, 2);
    cluster.voters[0].caught_up = false;
    assert!(matches!(cluster.request(8), PermitDecision::Denied(_)), "7 has restarted but not caught up");

    cluster.voters[0].caught_up = true;
    cluster.assert_granted(8);
}

#[test]
fn a_new_controller_waits_one_lease_and_detects_stopped_brokers() {
    let mut cluster = TestCluster::new();
    cluster.assert_granted(1);

    cluster.permits = RestartPermits::new(LEASE, cluster.controller.now);
    let blocker = RestartBlocker::NewController { until_ms: cluster.controller.now + LEASE };
    assert_eq!(cluster.request(2), PermitDecision::Denied(vec![blocker]));

    cluster.stop(1);
    cluster.controller.now += LEASE;
    let PermitDecision::Denied(blockers) = cluster.request(2) else { panic!("1 is down") };
    assert_eq!(blockers[0], RestartBlocker::NodeUnavailable { node: 1 });
}

#[test]
fn delays_a_shutdown_until_the_cluster_stays_available_without_the_broker() {
    let mut cluster = TestCluster::new();
    assert!(!cluster.is_shutdown_delayed(1));
    assert!(cluster.is_shutdown_delayed(2), "1 is about to stop");
    assert!(matches!(cluster.request(3), PermitDecision::Denied(_)), "1 also blocks explicit requests");

    cluster.stop(1);
    assert!(cluster.is_shutdown_delayed(2));

    cluster.start(1, 2);
    assert!(cluster.is_shutdown_delayed(2), "1 is not in sync yet");
    assert_eq!(set_isr(&mut cluster.controller, 1, &[2, 3, 1]), ErrorCode::None);
    assert!(!cluster.is_shutdown_delayed(2));
}

#[test]
fn does_not_delay_the_shutdown_of_a_permit_holder() {
    let mut cluster = TestCluster::new();
    cluster.assert_granted(1);
    cluster.controller.fence(3);
    assert!(!cluster.is_shutdown_delayed(1), "the permit was granted before 3 failed");
    assert!(cluster.is_shutdown_delayed(2));
}

#[test]
fn a_permit_is_valid_for_only_one_shutdown() {
    let mut cluster = TestCluster::new();
    cluster.controller.create_topic(2, &[1, 2, 3]);
    cluster.assert_granted(1);
    cluster.stop(1);
    cluster.start(1, 2);
    assert_eq!(set_isr(&mut cluster.controller, 1, &[2, 3, 1]), ErrorCode::None);

    cluster.controller.fence(3);
    assert!(cluster.is_shutdown_delayed(1), "it is in sync for one of two partitions, and 3 is down");
}

#[test]
fn a_first_controller_has_no_predecessor_to_wait_for() {
    let mut cluster = TestCluster::new();
    (cluster.permits, cluster.controller.now) = (RestartPermits::for_first_controller(LEASE), 5);
    cluster.assert_granted(1);
}

#[test]
fn a_single_node_cluster_gets_a_permit_immediately() {
    let mut controller = TestController::new(&[1], &[]);
    controller.create_topic(1, &[1]);
    let voters = [VoterState { id: 1, caught_up: true }];
    let mut permits = RestartPermits::new(LEASE, 0);
    let view = MetadataView::new(&controller.image, &controller.config);

    let impact = RestartImpact { partitions: vec![("t1".into(), 0)], loses_majority: true };
    assert_eq!(
        permits.request(&view, &voters, 1, 1, 5),
        PermitDecision::Granted { until_ms: 5 + LEASE, impact }
    );
}

#[test]
fn a_crashed_node_keeps_the_others_from_stopping() {
    let mut cluster = TestCluster::new();
    cluster.controller.fence(3);
    cluster.voters[2].caught_up = false;

    let blockers = vec![
        RestartBlocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![2], min_isr: 2 },
        RestartBlocker::LosesMajority { voters: vec![2] },
    ];
    assert_eq!(cluster.request(1), PermitDecision::Denied(blockers));
    assert_eq!(cluster.request(3), PermitDecision::NotNeeded);
}

#[test]
fn a_fenced_voter_may_stop_even_with_the_last_in_sync_replica() {
    let mut cluster = TestCluster::new();
    assert_eq!(set_isr(&mut cluster.controller, 1, &[1]), ErrorCode::None);
    let blocker =
        RestartBlocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![], min_isr: 2 };
    assert_eq!(cluster.request(1), PermitDecision::Denied(vec![blocker]));

    cluster.controller.fence(1);
    cluster.assert_granted(1);
}

#[test]
fn a_partition_that_needs_all_replicas_allows_a_stop_only_with_a_full_isr() {
    let mut cluster = TestCluster::new();
    cluster.controller.create_topic(2, &[1, 2]);
    let impact = RestartImpact { partitions: vec![("t2".into(), 0)], loses_majority: false };
    assert_eq!(
        cluster.request(1),
        PermitDecision::Granted { until_ms: cluster.controller.now + LEASE, impact }
    );

    cluster.permits.release(1);
    assert_eq!(set_isr(&mut cluster.controller, 2, &[1]), ErrorCode::None);
    let blocker =
        RestartBlocker::BelowMinIsr { topic: "t2".into(), partition: 0, in_sync: vec![], min_isr: 2 };
    assert_eq!(cluster.request(1), PermitDecision::Denied(vec![blocker]));
    cluster.assert_granted(3);
}

#[test]
fn grants_concurrent_permits_to_nodes_that_share_no_partition_or_quorum() {
    let mut controller = TestController::new(&[1, 2, 3, 4], &[("min.insync.replicas", "1")]);
    controller.create_topic(1, &[1, 2]);
    controller.create_topic(2, &[3, 4]);
    controller.now = 100_000;
    let voters = [1, 7, 8].map(|id| VoterState { id, caught_up: true }).into();
    let mut cluster = TestCluster { controller, permits: RestartPermits::new(LEASE, 0), voters };
    let granted = |decision| matches!(decision, PermitDecision::Granted { .. });
    let node_down = |node| RestartBlocker::NodeUnavailable { node };

    assert!(granted(cluster.request_with_limit(2, 2)));
    assert_eq!(cluster.request(3), PermitDecision::Denied(vec![node_down(2)]), "one at a time by default");
    let below_min_isr =
        RestartBlocker::BelowMinIsr { topic: "t1".into(), partition: 0, in_sync: vec![], min_isr: 1 };
    assert_eq!(
        cluster.request_with_limit(1, 2),
        PermitDecision::Denied(vec![node_down(2), below_min_isr]),
        "they share a partition"
    );
    assert!(granted(cluster.request_with_limit(3, 2)));
    assert!(granted(cluster.request_with_limit(7, 3)));
    let majority = RestartBlocker::LosesMajority { voters: vec![1] };
    assert_eq!(
        cluster.request_with_limit(8, 4),
        PermitDecision::Denied(vec![node_down(7), majority]),
        "both are voters"
    );
}

#[test]
fn delays_the_second_permit_holder_if_a_new_partition_spans_both() {
    let mut controller = TestController::new(&[1, 2, 3], &[("min.insync.replicas", "2")]);
    controller.now = 100_000;
    let voters = [7, 8, 9].map(|id| VoterState { id, caught_up: true }).into();
    let mut cluster = TestCluster { controller, permits: RestartPermits::new(LEASE, 0), voters };
    for node in [1, 2] {
        assert!(matches!(cluster.request_with_limit(node, 2), PermitDecision::Granted { .. }));
    }

    cluster.controller.create_topic(1, &[1, 2, 3]);
    assert!(!cluster.is_shutdown_delayed(1));
    cluster.stop(1);
    assert!(cluster.is_shutdown_delayed(2));
}
