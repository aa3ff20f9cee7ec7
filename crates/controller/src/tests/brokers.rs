//! Broker sessions, registration, heartbeats and fencing, with a manual clock.

use ottla_config::Config;
use ottla_quorum::MetadataRecord;
use ottla_quorum::failed_leaders::RestartedLeaders;
use ottla_quorum::features::ELIGIBLE_LEADER_REPLICAS;
use ottla_quorum::image::{MetadataImage, NO_LEADER};
use ottla_wire::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest};
use ottla_wire::records::metadata::FeatureLevelRecord;
use ottla_wire::{ErrorCode, Uuid};

use super::{cluster, directory, registration, topic, uuid};
use crate::ControllerError;
use crate::brokers::sessions::BrokerSessions;
use crate::brokers::{heartbeat, registration as decisions, stalled_directories};
use crate::metadata::leader_preference::BrokerUptimes;
use crate::metadata::view::MetadataView;
use crate::upkeep::PeriodicTaskSchedule;

/// A controller without a log: only an image, the broker sessions and a manual clock.
pub(super) struct TestController {
    pub(super) image: MetadataImage,
    pub(super) brokers: BrokerSessions,
    pub(super) schedule: PeriodicTaskSchedule,
    pub(super) config: Config,
    pub(super) now: i64,
    pub(super) next_offset: i64,
    /// The brokers' recovery times. Decisions ignore them unless `uses_uptimes` is set.
    pub(super) recovered: RestartedLeaders,
    pub(super) uses_uptimes: bool,
    /// Fault injection: given a record and all records of its decision, returns whether to apply it.
    pub(super) record_filter: fn(&MetadataRecord, &[MetadataRecord]) -> bool,
}

impl TestController {
    /// Starts with active brokers whose epoch is their ID plus 10. None has sent a heartbeat yet.
    pub(super) fn new(ids: &[i32], overrides: &[(&str, &str)]) -> Self {
        let config = Config::from_overrides(overrides).expect("valid");
        let image = cluster(ids);
        let session = i64::try_from(config.quorum.session_timeout.as_millis()).expect("fits in i64");
        let mut brokers = BrokerSessions::new(session);
        brokers.activate(&image, 0);
        let schedule = PeriodicTaskSchedule::new(&config.elections, 0);

        Self {
            image,
            brokers,
            schedule,
            config,
            now: 0,
            next_offset: 1000,
            recovered: RestartedLeaders::default(),
            uses_uptimes: true,
            record_filter: |_, _| true,
        }
    }

    /// Enables eligible leader replicas.
    pub(super) fn with_elr(mut self) -> Self {
        let name = ELIGIBLE_LEADER_REPLICAS.into();
        self.write(&[FeatureLevelRecord { name, feature_level: 1, ..Default::default() }.into()]);
        self
    }

    pub(super) fn write(&mut self, records: &[MetadataRecord]) {
        for record in records.iter().filter(|candidate| (self.record_filter)(candidate, records)) {
            let applied = self.recovered.apply(record, &mut self.image);
            applied.expect("the record is valid for the image");
        }
        self.recovered.end_batch(self.now);
        self.next_offset += i64::try_from(records.len()).expect("fits in i64");
    }

    /// Creates the topic `t{n}` with one partition on these replicas, all in sync.
    pub(super) fn create_topic(&mut self, n: u8, replicas: &[i32]) {
        self.write(&topic(&format!("t{n}"), n, replicas));
    }

    pub(super) fn decide<R>(
        &mut self,
        decide: impl FnOnce(
            &MetadataView<'_>,
            &mut BrokerSessions,
            i64,
        ) -> Result<crate::ControllerResult<R>, ControllerError>,
    ) -> Result<R, ErrorCode> {
        let view = MetadataView::new(&self.image, &self.config).with_uptimes(self.uptimes());
        match decide(&view, &mut self.brokers, self.next_offset) {
            Ok(decision) => {
                self.write(&decision.records);
                Ok(decision.response)
            }
            Err(error) => Err(error.code()),
        }
    }

    pub(super) fn uptimes(&self) -> BrokerUptimes {
        if self.uses_uptimes {
            BrokerUptimes::new(&self.recovered, self.now)
        } else {
            BrokerUptimes::default()
        }
    }

    pub(super) fn register(&mut self, request: &BrokerRegistrationRequest) -> Result<i64, ErrorCode> {
        let now = self.now;
        self.decide(|view, brokers, next| decisions::register_broker(view, brokers, request, 4, next, now))
    }

    /// Registers a new incarnation of the broker, which reports `previous_epoch` as its last clean shutdown.
    pub(super) fn restart(
        &mut self,
        id: i32,
        incarnation: u8,
        previous_epoch: i64,
    ) -> Result<i64, ErrorCode> {
        let mut broker = registration(id, incarnation);
        broker.previous_epoch = previous_epoch;
        let request = broker.request(self.image.cluster_id.clone());
        self.register(&request)
    }

    pub(super) fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
    ) -> Result<BrokerHeartbeatResponse, ErrorCode> {
        let now = self.now;
        self.decide(|view, brokers, next| heartbeat::heartbeat(view, brokers, request, next, now))
    }

    /// Sends a normal heartbeat from a broker that is caught up.
    pub(super) fn send_heartbeat(&mut self, id: i32) -> BrokerHeartbeatResponse {
        let request = self.heartbeat_request(id);
        self.heartbeat(&request).expect("registered")
    }

    pub(super) fn heartbeat_request(&self, id: i32) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: self.epoch(id),
            current_metadata_offset: self.next_offset - 1,
            ..Default::default()
        }
    }

    pub(super) fn epoch(&self, id: i32) -> i64 {
        self.image.broker(id).map_or(-1, |broker| broker.epoch)
    }

    pub(super) fn fence(&mut self, id: i32) {
        let epoch = self.epoch(id);
        self.decide(|view, _, _| decisions::fence_broker(view, id, epoch)).expect("registered");
    }

    pub(super) fn unfence(&mut self, id: i32) {
        let epoch = self.epoch(id);
        self.decide(|view, _, _| decisions::unfence_broker(view, id, epoch)).expect("registered");
    }

    pub(super) fn run_periodic_tasks(&mut self) {
        self.schedule.limit_leader_skew(&self.image, &self.uptimes(), self.now);
        for task in self.schedule.due_tasks(&mut self.brokers, self.now) {
            let records =
                task.records(&MetadataView::new(&self.image, &self.config).with_uptimes(self.uptimes()));
            self.write(&records);
            let view = MetadataView::new(&self.image, &self.config).with_uptimes(self.uptimes());
            self.schedule.complete(task, records.len(), &view, &mut self.brokers, self.now);
        }
    }

    /// Advances the clock in steps, running the periodic tasks as the controller thread would.
    pub(super) fn advance(&mut self, millis: i64) {
        let until = self.now + millis;
        while self.now < until {
            self.now = (self.now + 250).min(until);
            self.run_periodic_tasks();
        }
    }

    /// Advances the clock while these brokers send heartbeats. Fenced brokers stay fenced.
    pub(super) fn advance_with_heartbeats(&mut self, millis: i64, ids: &[i32]) {
        self.heartbeat_every(1000, millis, ids);
    }

    pub(super) fn heartbeat_every(&mut self, interval: i64, millis: i64, ids: &[i32]) {
        for _ in 0..millis / interval {
            for id in ids {
                let want_fence = !self.is_active(*id);
                let request = BrokerHeartbeatRequest { want_fence, ..self.heartbeat_request(*id) };
                self.heartbeat(&request).expect("registered");
            }
            self.advance(interval);
        }
    }

    pub(super) fn is_active(&self, id: i32) -> bool {
        self.image.active_broker(id).is_some()
    }

    /// Leader, ISR and ELR of the topic's partition.
    pub(super) fn leader_isr_elr(&self, n: u8) -> (i32, Vec<i32>, Vec<i32>) {
        let partition = self.image.partition(&format!("t{n}"), 0).expect("the partition exists");
        (partition.leader, partition.isr.clone(), partition.elr.clone())
    }
}

#[test]
fn fences_a_broker_when_its_session_expires() {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.create_topic(1, &[1, 2, 3]);
    controller.brokers.record_fetch(1);

    for _ in 0..9 {
        controller.advance(1000);
        controller.send_heartbeat(2);
        controller.send_heartbeat(3);
    }
    assert!(controller.is_active(1), "the timeout is reached but not exceeded");

    controller.advance(1);
    assert!(!controller.is_active(1));
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2, 3], vec![]));
    assert!(controller.is_active(2) && controller.is_active(3));

    controller.advance(20_000);
    assert_eq!(controller.leader_isr_elr(1).0, NO_LEADER, "all brokers are eventually fenced");
}

#[test]
fn sessions_do_not_expire_during_a_controller_stall() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.advance(5000);

    controller.now += 60_000;
    controller.run_periodic_tasks();
    assert!(controller.is_active(1) && controller.is_active(2));

    controller.advance(5000);
    assert!(!controller.is_active(1), "time before the stall still counts");
}

#[test]
fn uses_the_configured_session_timeout() {
    for (configured, ms) in [("5000", 5000), ("20000", 20_000)] {
        let mut controller = TestController::new(&[1], &[("broker.session.timeout.ms", configured)]);
        controller.send_heartbeat(1);
        controller.advance(ms);
        assert!(controller.is_active(1));
        controller.advance(250);
        assert!(!controller.is_active(1));
    }
}

/// Three brokers that have been sending a heartbeat every `interval` ms.
fn with_heartbeat_history(interval: i64) -> TestController {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.heartbeat_every(interval, 10_000, &[1, 2, 3]);
    controller
}

#[test]
fn early_fencing_timeout_scales_with_the_heartbeat_interval() {
    for (interval, timeout) in [(500, 2500), (1000, 4000), (2000, 8000)] {
        let mut controller = with_heartbeat_history(interval);
        let last_contact = controller.now;

        while controller.is_active(3) {
            controller.heartbeat_every(interval, interval, &[1, 2]);
        }

        let silence_ms = controller.now - last_contact;
        assert!(
            (timeout..=timeout + interval + 250).contains(&silence_ms),
            "every {interval} ms: fenced after {silence_ms}"
        );
        assert!(controller.is_active(1) && controller.is_active(2));
    }
}

#[test]
fn rapid_heartbeats_do_not_shorten_the_early_fencing_timeout() {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.heartbeat_every(2000, 10_000, &[1, 2, 3]);
    controller.heartbeat_every(20, 2000, &[3]);
    controller.heartbeat_every(2000, 6000, &[1, 2]);
    assert!(controller.is_active(3));
}

#[test]
fn does_not_fence_early_when_most_brokers_miss_heartbeats() {
    let mut controller = with_heartbeat_history(500);
    controller.heartbeat_every(500, 8500, &[1]);
    assert!(controller.is_active(2) && controller.is_active(3));
    controller.heartbeat_every(500, 1000, &[1]);
    assert!(!controller.is_active(2) && !controller.is_active(3), "sessions still expire");
}

#[test]
fn short_controller_stalls_do_not_cause_early_fencing() {
    let mut controller = with_heartbeat_history(500);
    for _ in 0..10 {
        controller.now += 2400;
        controller.run_periodic_tasks();
        controller.heartbeat_every(500, 500, &[1, 2, 3]);
    }
    assert!((1..=3).all(|id| controller.is_active(id)));
}

#[test]
fn fences_a_broker_early_if_it_does_not_fetch_after_failover() {
    for (fetches, timeout_ms) in [(false, 3000), (true, 9500)] {
        let mut controller = with_heartbeat_history(500);
        controller.brokers.activate(&controller.image, controller.now);
        if fetches {
            controller.brokers.record_fetch(3);
        }

        controller.heartbeat_every(500, timeout_ms - 1000, &[1, 2]);
        assert!(controller.is_active(3));
        controller.heartbeat_every(500, 1000, &[1, 2]);
        assert!(!controller.is_active(3), "fetches: {fetches}");
    }
}

#[test]
fn failover_restarts_the_session_timeout() {
    let mut controller = TestController::new(&[1], &[]);
    controller.advance(8000);
    controller.brokers.activate(&controller.image, controller.now);
    controller.advance(8000);
    assert!(controller.is_active(1));
    controller.advance(2000);
    assert!(!controller.is_active(1));
}

#[test]
fn unfences_a_broker_once_it_has_caught_up_to_its_registration() {
    let mut controller = TestController::new(&[1], &[]);
    let epoch = controller.restart(4, 1, -1).expect("new");
    assert_eq!(epoch, 1000, "the epoch is the offset at which its records begin");

    let mut request = controller.heartbeat_request(4);
    request.current_metadata_offset = epoch - 1;
    let behind = controller.heartbeat(&request).expect("registered");
    assert_eq!((behind.is_caught_up, behind.is_fenced), (false, true));

    request.current_metadata_offset = epoch;
    request.want_fence = true;
    let waiting = controller.heartbeat(&request).expect("registered");
    assert_eq!((waiting.is_caught_up, waiting.is_fenced), (true, true), "want_fence is still set");

    request.want_fence = false;
    let ready = controller.heartbeat(&request).expect("registered");
    assert_eq!((ready.is_caught_up, ready.is_fenced), (true, false));
    assert!(controller.is_active(4));
}

#[test]
fn rejects_a_heartbeat_with_a_stale_epoch() {
    let mut controller = TestController::new(&[1], &[]);
    let mut request = controller.heartbeat_request(1);
    request.broker_epoch -= 1;
    assert_eq!(controller.heartbeat(&request), Err(ErrorCode::StaleBrokerEpoch));
    request.broker_id = 9;
    assert_eq!(controller.heartbeat(&request), Err(ErrorCode::StaleBrokerEpoch));
}

#[test]
fn rejects_a_duplicate_registration_until_the_session_expires() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.send_heartbeat(1);
    controller.advance(2000);
    assert_eq!(controller.restart(1, 2, -1), Err(ErrorCode::DuplicateBrokerRegistration));
    controller.advance(8000);
    assert!(controller.restart(1, 2, -1).is_ok());
    assert!(controller.restart(2, 2, -1).is_ok(), "the old incarnation never sent a heartbeat");
}

#[test]
fn a_broker_can_register_immediately_after_its_session_ends() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.send_heartbeat(1);
    controller.brokers.end_session(1);

    let epoch = controller.restart(1, 2, -1).expect("the ID is free");
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2], vec![]), "broker 1 lost its leadership");
    assert_eq!(controller.epoch(1), epoch);
    assert!(!controller.is_active(1));
}

#[test]
fn registering_the_same_incarnation_amends_the_registration() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.send_heartbeat(1);

    let mut broker = registration(1, 1);
    broker.endpoints[0].port = 19092;
    let request = broker.request(controller.image.cluster_id.clone());
    assert_eq!(controller.register(&request), Ok(11), "the epoch stays");

    let amended = controller.image.broker(1).expect("registered");
    assert_eq!((amended.endpoints[0].port, amended.fenced), (19092, false));
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1, 2], vec![]));
}

#[test]
fn rejects_invalid_registrations_with_kafkas_error_codes() {
    use ErrorCode as E;
    let mut controller = TestController::new(&[1, 2], &[]);
    let good = || registration(5, 1).request("cluster".into());
    let changed = |change: fn(&mut BrokerRegistrationRequest)| {
        let mut request = good();
        change(&mut request);
        request
    };

    let before = controller.image.clone();
    for (request, code) in [
        (changed(|req| req.cluster_id = "another".into()), E::InconsistentClusterId),
        (changed(|req| req.is_migrating_zk_broker = true), E::BrokerIdNotRegistered),
        (changed(|req| req.log_dirs.clear()), E::InvalidRegistration),
        (changed(|req| req.log_dirs = vec![uuid(50), uuid(50)]), E::InvalidRegistration),
        (changed(|req| req.log_dirs = vec![Uuid::ZERO]), E::InvalidRegistration),
        (changed(|req| req.log_dirs = vec![directory(2)]), E::InvalidRegistration),
        (changed(|req| req.features.clear()), E::InvalidRegistration),
        (
            changed(|req| req.features.iter_mut().for_each(|f| f.max_supported_version = 3)),
            E::UnsupportedVersion,
        ),
    ] {
        assert_eq!(controller.register(&request), Err(code), "{request:?}");
        assert_eq!(controller.image, before);
    }
    assert!(controller.register(&good()).is_ok());

    let mut controller = TestController::new(&[1], &[]).with_elr();
    let older = changed(|req| req.features.retain(|feature| &*feature.name != ELIGIBLE_LEADER_REPLICAS));
    assert_eq!(
        controller.register(&older),
        Err(E::UnsupportedVersion),
        "the broker does not support a finalized feature"
    );
    assert!(controller.register(&good()).is_ok());
}

#[test]
fn controlled_shutdown_waits_until_all_brokers_see_the_new_leaders() {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.create_topic(1, &[1, 2, 3]);
    for id in [1, 2, 3] {
        controller.send_heartbeat(id);
    }

    let mut shutdown = controller.heartbeat_request(1);
    shutdown.want_shut_down = true;
    let first = controller.heartbeat(&shutdown).expect("registered");
    assert_eq!((first.should_shut_down, first.is_fenced), (false, false));
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2, 3], vec![]));
    let leader_change_offset = controller.next_offset - 1;
    assert!(!controller.heartbeat(&shutdown).expect("registered").should_shut_down, "2 and 3 lag");

    controller.send_heartbeat(2);
    let mut behind = controller.heartbeat_request(3);
    behind.current_metadata_offset = leader_change_offset - 1;
    controller.heartbeat(&behind).expect("registered");
    assert!(!controller.heartbeat(&shutdown).expect("registered").should_shut_down, "3 still lags");

    controller.send_heartbeat(3);
    let last = controller.heartbeat(&shutdown).expect("registered");
    assert_eq!((last.should_shut_down, last.is_fenced), (true, true));
    assert!(!controller.is_active(1));
    assert!(controller.restart(1, 2, 11).is_ok(), "the shutdown ended its session");
}

#[test]
fn a_broker_without_leaderships_shuts_down_immediately() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[2, 1]);
    let mut shutdown = controller.heartbeat_request(1);
    shutdown.want_shut_down = true;
    assert!(controller.heartbeat(&shutdown).expect("registered").should_shut_down);
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2], vec![]));
}

#[test]
fn controlled_shutdown_continues_after_failover() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.send_heartbeat(1);
    controller.send_heartbeat(2);

    let mut shutdown = controller.heartbeat_request(1);
    shutdown.want_shut_down = true;
    controller.heartbeat(&shutdown).expect("registered");

    controller.brokers.activate(&controller.image, 0);
    assert!(controller.heartbeat(&shutdown).expect("registered").should_shut_down, "it leads nothing");
}

#[test]
fn an_offline_directory_does_not_affect_replicas_in_other_directories() {
    let mut controller = TestController::new(&[1, 2], &[]);
    let mut broker = registration(4, 1);
    broker.log_dirs.push(uuid(77));
    let request = broker.request(controller.image.cluster_id.clone());
    controller.register(&request).expect("new");
    controller.send_heartbeat(4);
    controller.create_topic(1, &[4, 1]);
    controller.create_topic(2, &[4, 2]);

    let mut report = controller.heartbeat_request(4);
    report.offline_log_dirs = vec![uuid(77)];
    controller.heartbeat(&report).expect("registered");
    assert_eq!(controller.leader_isr_elr(1).0, 4, "the replica is in another directory");

    report.offline_log_dirs = vec![directory(4), uuid(77)];
    controller.heartbeat(&report).expect("registered");
    assert_eq!(controller.leader_isr_elr(1).0, 4, "a report that all directories failed is ignored");
    let online = controller.image.broker(4).expect("registered").log_dirs.clone();
    assert_eq!(online, [directory(4)]);
}

#[test]
fn stalled_replicas_leave_the_isr_only_if_another_replica_is_in_sync() {
    let mut controller = TestController::new(&[1, 2, 3], &[("unclean.leader.election.enable", "true")]);
    controller.create_topic(1, &[1, 2]);
    controller.create_topic(2, &[2, 1]);
    controller.create_topic(3, &[1, 3]);
    controller.fence(3);
    controller.unfence(3);

    let report = |controller: &mut TestController, id, stalled| {
        let mut request = controller.heartbeat_request(id);
        request.unknown_tagged_fields = stalled_directories::encode(&[uuid(77), stalled]);
        assert!(!controller.heartbeat(&request).expect("registered").is_fenced);
        [1, 2, 3].map(|topic| controller.leader_isr_elr(topic)).map(|(leader, isr, _)| (leader, isr))
    };

    let unchanged = [(1, vec![1, 2]), (2, vec![2, 1]), (1, vec![1])];
    assert_eq!(report(&mut controller, 1, directory(2)), unchanged, "the directory is another broker's");
    let moved = [(2, vec![2]), (2, vec![2]), (1, vec![1])];
    assert_eq!(report(&mut controller, 1, directory(1)), moved);

    let offset = controller.next_offset;
    assert_eq!(report(&mut controller, 1, directory(1)), moved);
    assert_eq!(report(&mut controller, 2, directory(2)), moved);
    assert_eq!(controller.next_offset, offset);
    assert_eq!(controller.image.broker(1).expect("registered").log_dirs, [directory(1)]);
}

#[test]
fn stall_reports_are_confirmed_with_the_offset_of_the_leader_change() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    assert!(controller.send_heartbeat(1).unknown_tagged_fields.is_empty());

    let leader_change_offset = controller.next_offset;
    for stalled in [vec![directory(1)], Vec::new()] {
        let mut request = controller.heartbeat_request(1);
        request.unknown_tagged_fields = stalled_directories::encode(&stalled);
        let response = controller.heartbeat(&request).expect("registered");
        assert_eq!(stalled_directories::confirmed_offset(&response), Some(leader_change_offset));
    }
}

#[test]
fn records_cordoned_directories_once() {
    let mut controller = TestController::new(&[1], &[]);
    let mut report = controller.heartbeat_request(1);
    report.cordoned_log_dirs = Some(vec![directory(1)]);
    controller.heartbeat(&report).expect("registered");
    let broker = controller.image.broker(1).expect("registered").clone();
    assert!(!broker.accepts_partitions());

    let offset = controller.next_offset;
    controller.heartbeat(&report).expect("registered");
    assert_eq!(controller.next_offset, offset, "nothing new");
}

#[test]
fn unregistering_removes_the_broker_from_the_image_and_all_isrs() {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.create_topic(1, &[1, 2, 3]);
    let unregister = |controller: &mut TestController, id| {
        controller.decide(|view, brokers, _| decisions::unregister_broker(view, brokers, id))
    };

    assert_eq!(unregister(&mut controller, 1), Ok(()));
    assert!(controller.image.broker(1).is_none());
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2, 3], vec![]));
    assert_eq!(unregister(&mut controller, 1), Err(ErrorCode::BrokerIdNotRegistered));
}

#[test]
fn replicas_below_min_isr_stay_eligible_until_they_stop_uncleanly() {
    let mut controller = TestController::new(&[1, 2, 3], &[("min.insync.replicas", "2")]).with_elr();
    controller.create_topic(1, &[1, 2, 3]);

    controller.fence(3);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1, 2], vec![]), "enough are in sync");
    controller.fence(2);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![2]));
    controller.fence(1);
    assert_eq!(controller.leader_isr_elr(1), (NO_LEADER, vec![], vec![1, 2]));

    controller.unfence(3);
    assert_eq!(controller.leader_isr_elr(1).0, NO_LEADER, "3 may lack acked records");
    controller.unfence(2);
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2], vec![1]));

    let mut broker = registration(1, 2);
    broker.previous_epoch = -1;
    controller.brokers.end_session(1);
    let request = broker.request(controller.image.cluster_id.clone());
    controller.register(&request).expect("no live session");
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2], vec![]), "broker 1 may have lost records");
}

#[test]
fn elects_the_last_known_leader_when_the_isr_and_elr_are_empty() {
    let mut controller = TestController::new(&[1, 2], &[("min.insync.replicas", "2")]).with_elr();
    controller.create_topic(1, &[1, 2]);
    controller.fence(2);
    controller.fence(1);

    for id in [1, 2] {
        let request = registration(id, 2).request(controller.image.cluster_id.clone());
        controller.register(&request).expect("no live session");
    }
    assert_eq!(controller.leader_isr_elr(1), (NO_LEADER, vec![], vec![]));

    controller.unfence(2);
    assert_eq!(controller.leader_isr_elr(1).0, NO_LEADER);
    controller.unfence(1);
    let partition = controller.image.partition("t1", 0).expect("the partition exists").clone();
    assert_eq!((partition.leader, &*partition.isr), (1, &[1][..]));
    assert_eq!(partition.leader_recovery_state.value(), 1, "it recovers first");
    assert!(partition.last_known_elr.is_empty());
}

#[test]
fn an_elr_member_stays_eligible_after_a_clean_shutdown() {
    let mut controller = TestController::new(&[1, 2], &[("min.insync.replicas", "2")]).with_elr();
    controller.create_topic(1, &[1, 2]);
    controller.fence(2);

    let mut request = registration(2, 2).request(controller.image.cluster_id.clone());
    request.previous_broker_epoch = controller.epoch(2);
    controller.register(&request).expect("no live session");
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![2]));
}

#[test]
fn periodically_elects_the_preferred_leader_if_enabled() {
    for (enabled, leader) in [("true", 1), ("false", 2)] {
        let settings =
            [("auto.leader.rebalance.enable", enabled), ("leader.imbalance.check.interval.seconds", "60")];
        let mut controller = TestController::new(&[1, 2], &settings);
        controller.create_topic(1, &[1, 2]);
        controller.fence(1);
        controller.unfence(1);
        let isr_expansion = ottla_wire::records::metadata::PartitionChangeRecord {
            topic_id: uuid(1),
            partition_id: 0,
            isr: Some(vec![1, 2]),
            ..Default::default()
        };
        controller.write(&[isr_expansion.into()]);

        controller.advance_with_heartbeats(59_000, &[1, 2]);
        assert_eq!(controller.leader_isr_elr(1).0, 2);
        controller.advance_with_heartbeats(2000, &[1, 2]);
        assert_eq!(controller.leader_isr_elr(1).0, leader, "{enabled}");
    }
}

#[test]
fn periodically_elects_an_unclean_leader_if_enabled() {
    for (enabled, leader) in [("true", 2), ("false", NO_LEADER)] {
        let mut controller =
            TestController::new(&[1, 2], &[("unclean.leader.election.interval.ms", "60000")]);
        controller.create_topic(1, &[1, 2]);
        controller.fence(2);
        controller.fence(1);
        controller.unfence(2);
        let config = ottla_wire::records::metadata::ConfigRecord {
            resource_type: 2,
            resource_name: "t1".into(),
            name: "unclean.leader.election.enable".into(),
            value: Some(enabled.into()),
            ..Default::default()
        };
        controller.write(&[config.into()]);

        controller.advance_with_heartbeats(59_000, &[1, 2]);
        assert_eq!(controller.leader_isr_elr(1).0, NO_LEADER);
        controller.advance_with_heartbeats(2000, &[1, 2]);
        assert_eq!(controller.leader_isr_elr(1).0, leader, "{enabled}");
    }
}

#[test]
fn fencing_the_last_isr_member_triggers_an_unclean_election_if_enabled() {
    for (enabled, leader) in [("true", 2), ("false", NO_LEADER)] {
        let mut controller = TestController::new(&[1, 2], &[("unclean.leader.election.enable", enabled)]);
        controller.create_topic(1, &[1, 2]);
        controller.fence(2);
        controller.unfence(2);
        assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![]));

        controller.fence(1);
        assert_eq!(controller.leader_isr_elr(1).0, leader);
    }
}
