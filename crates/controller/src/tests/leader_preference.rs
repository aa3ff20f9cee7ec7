//! Leader selection after consecutive broker failures, with a manual clock.

use ottla_quorum::Now;
use ottla_quorum::failed_leaders::RestartedLeaders;
use ottla_quorum::image::PartitionImage;
use ottla_wire::ErrorCode;
use ottla_wire::messages::{BrokerHeartbeatRequest, ElectLeadersRequest};

use super::brokers::TestController;
use super::partitions::set_isr;
use crate::metadata::leader_preference::{BrokerUptimes, RecoveryTimes};
use crate::metadata::view::MetadataView;
use crate::partitions::elections;

/// Longer than the reconnect window, within which all clients reconnect to a recovered broker. In ms.
const AFTER_RECONNECT_MS: i64 = 12_000;

impl TestController {
    /// Returns whether the election skipped an in-sync replica that had just recovered. Panics if it chose
    /// such a replica although clients were connected to another candidate.
    pub(super) fn skipped_recovered_replica(&self, before: &PartitionImage, after: &PartitionImage) -> bool {
        let uptimes = BrokerUptimes::new(&self.recovered, self.now);
        let is_preferred_election =
            after.preferred_leader() == Some(after.leader) && self.is_active(before.leader);
        if before.leader == after.leader || after.leader < 0 || is_preferred_election {
            return false;
        }

        let view = MetadataView::new(&self.image, &self.config);
        let may_lead = |id: &i32| self.is_active(*id) && view.is_replica_online(*id, after);
        let others: Vec<i32> = after.isr.iter().copied().filter(may_lead).collect();
        for other in &others {
            let wait = uptimes.transfer_delay_ms(after.leader, *other);
            assert!(wait == 0, "{wait} ms too early, as {other} could lead: {before:?} became {after:?}");
        }

        others.iter().any(|other| uptimes.transfer_delay_ms(*other, after.leader) > 0)
    }

    /// Crashes the broker, and brings it back into the ISR after `millis`.
    fn crash_for(&mut self, id: i32, millis: i64) {
        self.fence(id);
        self.brokers.end_session(id);
        self.now += millis;

        let incarnation = u8::try_from(self.now % 250 + 2).expect("small");
        self.restart(id, incarnation, -1).expect("registered");
        self.send_heartbeat(id);
        assert_eq!(set_isr(self, 1, &[1, 2, 3]), ErrorCode::None);
    }

    fn leader(&self) -> i32 {
        self.leader_isr_elr(1).0
    }
}

fn cluster() -> TestController {
    let mut controller =
        TestController::new(&[1, 2, 3], &[("leader.imbalance.check.interval.seconds", "300")]);
    controller.create_topic(1, &[1, 2, 3]);
    controller
}

#[test]
fn skips_a_just_recovered_broker_if_another_can_lead() {
    let mut controller = cluster();
    controller.crash_for(1, 2_000);
    assert_eq!(controller.leader(), 2);

    controller.now += 300;
    controller.fence(2);
    assert_eq!(controller.leader(), 3, "1 is the first replica, but clients have not reconnected to it");
}

#[test]
fn a_broker_that_was_only_paused_leads_again_at_once() {
    let mut controller = cluster();
    controller.fence(1);
    controller.send_heartbeat(1);
    assert_eq!(set_isr(&mut controller, 1, &[1, 2, 3]), ErrorCode::None);

    controller.fence(2);
    assert_eq!(controller.leader(), 1);
}

#[test]
fn a_skipped_broker_regains_leadership_after_the_reconnect_window() {
    let mut controller = cluster();
    controller.crash_for(1, 500);
    controller.advance_with_heartbeats(1_000, &[1, 2, 3]);

    controller.fence(2);
    controller.advance_with_heartbeats(5_000, &[1, 3]);
    assert_eq!(controller.leader(), 3);
    controller.advance_with_heartbeats(6_000, &[1, 3]);
    assert_eq!(controller.leader(), 1);
}

#[test]
fn elects_in_replica_order_after_the_reconnect_window() {
    let mut controller = cluster();
    controller.crash_for(1, 2_000);
    controller.now += AFTER_RECONNECT_MS;
    controller.fence(2);
    assert_eq!(controller.leader(), 1);
}

#[test]
fn prefers_the_longest_uptime_but_elects_any_recovered_broker_if_necessary() {
    let mut controller = cluster();
    controller.crash_for(1, 500);
    controller.now += 3_000;
    controller.crash_for(2, 500);
    assert_eq!(controller.leader(), 3);

    controller.now += 300;
    controller.fence(3);
    assert_eq!(controller.leader(), 1, "1 has been up longer than 2");
    controller.fence(1);
    assert_eq!(controller.leader(), 2);
}

#[test]
fn a_broker_can_lead_immediately_after_a_graceful_restart() {
    let mut controller = cluster();
    let request = BrokerHeartbeatRequest { want_shut_down: true, ..controller.heartbeat_request(1) };
    for _ in 0..2 {
        controller.heartbeat(&request).expect("registered");
        controller.send_heartbeat(2);
        controller.send_heartbeat(3);
    }
    let stopped = controller.heartbeat(&request).expect("registered");
    assert!(stopped.should_shut_down && !controller.is_active(1));
    assert_eq!(controller.leader(), 2);

    controller.now += 2_000;
    let epoch = controller.epoch(1);
    controller.restart(1, 9, epoch).expect("registered");
    controller.send_heartbeat(1);
    assert_eq!(set_isr(&mut controller, 1, &[1, 2, 3]), ErrorCode::None);

    assert_eq!(elect(&mut controller, 30_000), (0, ErrorCode::None));
    assert_eq!(controller.leader(), 1);
}

/// Requests a preferred leader election. Returns its delay in ms and its result.
fn elect(controller: &mut TestController, timeout_ms: i32) -> (i64, ErrorCode) {
    let request = ElectLeadersRequest { topic_partitions: None, timeout_ms, ..Default::default() };
    let view = MetadataView::new(&controller.image, &controller.config).with_uptimes(controller.uptimes());
    let delay = elections::request_delay_ms(&view, &request);
    controller.now += delay;

    let response =
        controller.decide(|view, _, _| Ok(elections::elect_leaders(view, &request))).expect("decided");
    let result = response.replica_election_results.first().and_then(|topic| topic.partition_result.first());
    (delay, ErrorCode::try_from(result.expect("one result").error_code).expect("a code"))
}

#[test]
fn preferred_election_waits_for_the_reconnect_window() {
    let mut controller = cluster();
    controller.crash_for(1, 2_000);
    assert_eq!(
        elect(&mut controller, 3_000),
        (0, ErrorCode::PreferredLeaderNotAvailable),
        "timeout too short"
    );
    assert_eq!(controller.leader(), 2);

    let (waited, error) = elect(&mut controller, 30_000);
    assert!((5_000..AFTER_RECONNECT_MS).contains(&waited), "{waited} ms");
    assert_eq!((error, controller.leader()), (ErrorCode::None, 1));
}

#[test]
fn auto_rebalance_retries_after_the_reconnect_window() {
    let mut controller = cluster();
    controller.advance_with_heartbeats(298_000, &[1, 2, 3]);
    controller.crash_for(1, 500);
    let leader_after = |controller: &mut TestController, millis| {
        controller.advance_with_heartbeats(millis, &[1, 2, 3]);
        controller.leader()
    };

    assert_eq!(leader_after(&mut controller, 5_000), 2, "the rebalance was deferred");
    assert_eq!(leader_after(&mut controller, AFTER_RECONNECT_MS), 1, "long before the next interval is over");
}

#[test]
fn equal_uptimes_select_the_first_candidate() {
    let uptimes = BrokerUptimes::new(&RestartedLeaders::default(), 0);
    assert_eq!(uptimes.longest_running([3, 1, 2].into_iter()), Some(3));
    assert_eq!(uptimes.longest_running(std::iter::empty()), None);
}

#[test]
fn the_reconnect_window_ends_on_time_when_the_wall_clock_steps() {
    const HOUR_MS: i64 = 3_600_000;
    let mut controller = cluster();
    controller.crash_for(1, 2_000);
    let recovered = &controller.recovered;

    // With a skew, the recovery was logged by a controller whose clock is ahead.
    for (skew_ms, step_ms) in [(0, -HOUR_MS), (0, HOUR_MS), (HOUR_MS, 0)] {
        let mut times = RecoveryTimes::default();
        let mut remaining_ms = |elapsed_ms: i64, step_ms: i64| {
            let now = Now { wall: controller.now - skew_ms + elapsed_ms + step_ms, monotonic: elapsed_ms };
            times.observe(recovered, now);
            times.uptimes(recovered, now).reconnect_remaining_ms(1)
        };

        assert_eq!(remaining_ms(0, 0), 11_000);
        assert_eq!(remaining_ms(4_000, step_ms), 7_000);
        assert_eq!(remaining_ms(AFTER_RECONNECT_MS, step_ms), 0);
    }
}
