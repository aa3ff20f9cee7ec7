//! The broker's membership state machine (KIP-631): builds requests to the active controller and handles the
//! responses. It does no I/O and reads no clock. [`super::lifecycle`] drives it.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_common::clock::Millis;
use ottla_common::peer::PeerError;
use ottla_controller::{BrokerRegistration, static_min_isr};
use ottla_quorum::image::{BrokerImage, Endpoint, MetadataImage};
use ottla_wire::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use ottla_wire::{ErrorCode, Uuid};
use tracing::{info, warn};

use super::stall_report::StallReport;

/// The heartbeat interval while the broker waits for unfencing or for shutdown approval.
pub(super) const WAITING_INTERVAL: Duration = Duration::from_millis(20);
/// The heartbeat interval while the controller is delaying the shutdown.
const DELAYED_SHUTDOWN_INTERVAL: Duration = Duration::from_millis(200);
/// After this many responses the shutdown counts as delayed. A normal controlled shutdown needs fewer.
const DELAYED_SHUTDOWN_THRESHOLD: u32 = 50;
/// A shutdown proceeds without approval once no controller has been reachable for this long.
const NO_CONTROLLER_TIMEOUT_MS: i64 = 5_000;
/// The same timeout if no other broker is active, which suggests that the whole cluster is stopping.
const LAST_BROKER_TIMEOUT_MS: i64 = 1_000;

/// The state that the broker requests from the controller or reports to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct DesiredBrokerState {
    pub(crate) want_unfence: bool,
    pub(crate) want_shutdown: bool,
    /// Shut down even if partitions still depend on this broker.
    pub(crate) force_stop: bool,
    pub(crate) offline_dirs: BTreeSet<Uuid>,
    pub(crate) stall_report: StallReport,
    /// The cordoned log directories; `None` until they are known.
    pub(crate) cordoned_dirs: Option<BTreeSet<Uuid>>,
    /// The endpoints to advertise, or `None` to use the configured ones.
    pub(crate) endpoints: Option<Vec<Endpoint>>,
    /// The `min.insync.replicas` in this node's file.
    pub(crate) static_min_isr: Option<i32>,
}

/// The broker's lifecycle state, according to the controller's last response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerState {
    Unregistered,
    /// The controller will never accept the registration.
    Refused(ErrorCode),
    Fenced,
    Serving,
    /// The controller does not know this registration.
    Removed,
    /// The broker may stop: no partition depends on it, or no controller is reachable.
    MayStop,
}

/// The circumstances in which a heartbeat was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatAttempt<'a> {
    pub(crate) desired: &'a DesiredBrokerState,
    pub(crate) sent_at: Millis,
    /// Whether the local metadata showed another active broker.
    pub(crate) has_active_peers: bool,
}

/// The registration and lifecycle state of one broker incarnation.
#[derive(Debug)]
pub(crate) struct BrokerMembership {
    registration: BrokerRegistrationRequest,
    epoch: i64,
    state: BrokerState,
    /// The time when requests to the controller started failing, and the latest error.
    failing: Option<(Millis, String)>,
    /// The last error from registering new endpoints, kept to avoid logging it repeatedly.
    registration_update_error: Option<String>,
    /// The number of heartbeat responses since the shutdown was requested.
    shutdown_heartbeats: u32,
}

impl BrokerMembership {
    /// A broker that is not registered yet.
    pub(crate) fn new(registration: BrokerRegistrationRequest) -> Self {
        let state = BrokerState::Unregistered;
        let failing = None;
        let registration_update_error = None;
        Self { registration, epoch: -1, state, failing, registration_update_error, shutdown_heartbeats: 0 }
    }

    #[cfg(test)]
    pub(crate) fn state(&self) -> BrokerState {
        self.state
    }

    /// The broker epoch, or -1 before registration.
    pub(crate) fn epoch(&self) -> i64 {
        self.epoch
    }

    /// `node.id`.
    pub(crate) fn id(&self) -> i32 {
        self.registration.broker_id
    }

    /// The request that registers the broker.
    pub(crate) fn registration(&self) -> BrokerRegistrationRequest {
        self.registration.clone()
    }

    /// Builds a heartbeat request. `metadata_offset` is the offset of the last applied metadata.
    pub(crate) fn heartbeat(
        &self,
        desired: &DesiredBrokerState,
        metadata_offset: i64,
    ) -> BrokerHeartbeatRequest {
        // If both `want_fence` and `want_shut_down` are set, Apache Kafka's controller fences the broker
        // before leadership has moved. That controller never delays a shutdown, so the first heartbeats set
        // only `want_shut_down`.
        let force_stop = desired.force_stop && self.shutdown_heartbeats > 0;
        let mut unknown_tagged_fields = desired.stall_report.encode();
        unknown_tagged_fields.extend(desired.static_min_isr.and_then(static_min_isr::encode));

        BrokerHeartbeatRequest {
            broker_id: self.registration.broker_id,
            broker_epoch: self.epoch,
            current_metadata_offset: metadata_offset,
            want_fence: !desired.want_unfence || force_stop,
            want_shut_down: desired.want_shutdown,
            offline_log_dirs: desired.offline_dirs.iter().copied().collect(),
            cordoned_log_dirs: desired.cordoned_dirs.as_ref().map(|ids| ids.iter().copied().collect()),
            unknown_tagged_fields,
        }
    }

    /// Handles a registration response. The caller must retry if the state is still
    /// [`BrokerState::Unregistered`].
    pub(crate) fn on_registration_response(
        &mut self,
        result: Result<BrokerRegistrationResponse, PeerError>,
        desired: &DesiredBrokerState,
        now: Millis,
    ) -> BrokerState {
        let error = match result {
            Ok(response) => match ErrorCode::try_from(response.error_code) {
                Ok(ErrorCode::None) => {
                    self.record_success(now);
                    info!(epoch = response.broker_epoch, "registered broker with the controller");
                    (self.epoch, self.state) = (response.broker_epoch, BrokerState::Fenced);
                    return self.state;
                }
                Ok(error) if is_fatal(error) => {
                    self.state = BrokerState::Refused(error);
                    return self.state;
                }
                other => PeerError(other.unwrap_or(ErrorCode::UnknownServerError).to_string()),
            },
            Err(error) => error,
        };

        self.record_failure(
            &error,
            "cannot register with the controller yet; retrying. If this persists, check the controller \
             quorum, the network, and that node.id is unique",
            now,
        );
        if desired.want_shutdown {
            self.state = BrokerState::MayStop;
        }
        self.state
    }

    /// Whether another broker is active and could take over leadership.
    pub(crate) fn has_active_peers(&self, image: &MetadataImage) -> bool {
        image.cluster.brokers.values().any(|broker| broker.id != self.id() && broker.is_active())
    }

    /// The timeout for a heartbeat response. A shutdown must finish in time even if the controller's host is
    /// down.
    pub(crate) fn heartbeat_timeout(&self, attempt: HeartbeatAttempt<'_>) -> Duration {
        if !attempt.desired.want_shutdown {
            return Duration::MAX;
        }

        let since = self.failing.as_ref().map_or(attempt.sent_at, |(since, _)| *since);
        let remaining_ms = attempt.no_controller_timeout_ms() - attempt.sent_at.since(since);
        Duration::from_millis(u64::try_from(remaining_ms).unwrap_or(0))
    }

    pub(crate) fn on_heartbeat_response(
        &mut self,
        result: Result<BrokerHeartbeatResponse, PeerError>,
        attempt: HeartbeatAttempt<'_>,
        now: Millis,
    ) -> BrokerState {
        let desired = attempt.desired;
        let error_of = |response: &BrokerHeartbeatResponse| {
            let error = ErrorCode::try_from(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
            (error != ErrorCode::None).then_some(error)
        };

        self.state = match result.map(|response| (error_of(&response), response)) {
            Ok((None, response)) => {
                self.record_success(now);
                self.shutdown_heartbeats =
                    self.shutdown_heartbeats.saturating_add(u32::from(desired.want_shutdown));
                state_from_response(&response)
            }
            // Another incarnation is registered, or the broker was unregistered. No partition depends on this
            // incarnation, and it cannot serve under this epoch.
            Ok((Some(error @ (ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered)), _)) => {
                let error = PeerError(error.to_string());
                self.record_failure(
                    &error,
                    "this broker's registration with the controller is no longer valid: it was unregistered, \
                     or another process registered with its node.id. Check that node.id is unique, and \
                     restart this broker if it does not register again",
                    attempt.sent_at,
                );
                if desired.want_shutdown { BrokerState::MayStop } else { BrokerState::Removed }
            }
            Ok((Some(error), _)) => {
                let error = PeerError(error.to_string());
                self.on_heartbeat_failure(
                    &error,
                    "the controller rejected this broker's heartbeat; retrying. If this persists, check the \
                     active controller's log",
                    attempt,
                    now,
                )
            }
            Err(error) => self.on_heartbeat_failure(
                &error,
                "failed to send a heartbeat to the controller; retrying. If this persists, check the \
                 controller quorum and the network",
                attempt,
                now,
            ),
        };
        self.state
    }

    /// Resets the state and returns true if an earlier incarnation is `registered` in place of this one, so
    /// that the broker must register again. This happens when a frozen controller resumes and processes an
    /// old request. The log directories distinguish an earlier incarnation from another broker with the same
    /// ID: this process has locked them, so no other can be using them.
    pub(crate) fn reset_if_displaced(&mut self, registered: Option<&BrokerImage>) -> bool {
        let registration = &self.registration;
        let is_earlier = |broker: &BrokerImage| {
            broker.epoch > self.epoch
                && broker.incarnation_id != registration.incarnation_id
                && broker.log_dirs.iter().any(|directory| registration.log_dirs.contains(directory))
        };

        let is_displaced = self.state == BrokerState::Removed && registered.is_some_and(is_earlier);
        if is_displaced {
            // Another incarnation was registered in between, so the broker cannot claim a clean shutdown.
            self.registration.previous_broker_epoch = -1;
            (self.epoch, self.state) = (-1, BrokerState::Unregistered);
        }
        is_displaced
    }

    /// The request that registers changed endpoints. `None` if they are already registered, or if no
    /// controller is reachable. The incarnation ID is unchanged, so both our controller and Apache Kafka's
    /// keep the epoch.
    pub(crate) fn registration_update(
        &self,
        desired: &DesiredBrokerState,
    ) -> Option<BrokerRegistrationRequest> {
        let listeners = BrokerRegistration::listeners(desired.endpoints.as_ref()?);
        let is_connected =
            matches!(self.state, BrokerState::Fenced | BrokerState::Serving) && self.failing.is_none();
        if !is_connected || listeners == self.registration.listeners {
            return None;
        }

        // Log directories that have failed in the meantime must not be registered again.
        let log_dirs = self.registration.log_dirs.iter().filter(|id| !desired.offline_dirs.contains(id));
        let log_dirs = log_dirs.copied().collect();
        Some(BrokerRegistrationRequest { listeners, log_dirs, ..self.registration.clone() })
    }

    pub(crate) fn on_registration_update_response(
        &mut self,
        result: Result<BrokerRegistrationResponse, PeerError>,
        request: BrokerRegistrationRequest,
    ) -> BrokerState {
        let result = result.and_then(|response| match ErrorCode::try_from(response.error_code) {
            Ok(ErrorCode::None) => Ok(response.broker_epoch),
            Ok(error) => Err(PeerError(error.to_string())),
            Err(_) => Err(PeerError(ErrorCode::UnknownServerError.to_string())),
        });

        match result {
            Ok(epoch) => {
                info!(epoch, "registered the broker's new advertised listeners");
                (self.registration.listeners, self.registration_update_error) = (request.listeners, None);
                if epoch != self.epoch {
                    // The controller treated the request as a new incarnation and fenced the broker.
                    (self.epoch, self.state) = (epoch, BrokerState::Fenced);
                }
            }
            Err(PeerError(reason)) if self.registration_update_error.as_ref() != Some(&reason) => {
                warn!(reason, "failed to register the broker's new advertised listeners; retrying");
                self.registration_update_error = Some(reason);
            }
            Err(_) => {}
        }
        self.state
    }

    /// The time until the next heartbeat: `interval`, or less while the broker waits for the controller.
    pub(crate) fn next_heartbeat_delay(&self, desired: &DesiredBrokerState, interval: Duration) -> Duration {
        let is_waiting = desired.want_shutdown || (desired.want_unfence && self.state == BrokerState::Fenced);
        match is_waiting {
            true if self.shutdown_heartbeats >= DELAYED_SHUTDOWN_THRESHOLD => {
                DELAYED_SHUTDOWN_INTERVAL.min(interval)
            }
            true => WAITING_INTERVAL.min(interval),
            false => interval,
        }
    }

    fn on_heartbeat_failure(
        &mut self,
        error: &PeerError,
        message: &'static str,
        attempt: HeartbeatAttempt<'_>,
        now: Millis,
    ) -> BrokerState {
        let since = self.record_failure(error, message, attempt.sent_at);
        let timed_out =
            attempt.desired.want_shutdown && now.since(since) >= attempt.no_controller_timeout_ms();
        if timed_out { BrokerState::MayStop } else { self.state }
    }

    fn record_success(&mut self, now: Millis) {
        if let Some((since, _)) = self.failing.take() {
            info!(after_ms = now.since(since), "the controller is reachable again");
        }
    }

    /// Logs the error unless it repeats the previous one. Returns the time when requests started failing.
    fn record_failure(&mut self, error: &PeerError, message: &'static str, now: Millis) -> Millis {
        let since = self.failing.as_ref().map_or(now, |(since, _)| *since);
        let reason = error.to_string();
        if self.failing.as_ref().is_none_or(|(_, last_reason)| *last_reason != reason) {
            warn!(%error, "{message}");
            self.failing = Some((since, reason));
        }
        since
    }
}

impl HeartbeatAttempt<'_> {
    fn no_controller_timeout_ms(&self) -> i64 {
        if self.has_active_peers { NO_CONTROLLER_TIMEOUT_MS } else { LAST_BROKER_TIMEOUT_MS }
    }
}

fn state_from_response(response: &BrokerHeartbeatResponse) -> BrokerState {
    match (response.should_shut_down, response.is_fenced) {
        (true, _) => BrokerState::MayStop,
        (false, true) => BrokerState::Fenced,
        (false, false) => BrokerState::Serving,
    }
}

/// Whether retrying the registration would fail with the same error.
fn is_fatal(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::InconsistentClusterId | ErrorCode::InvalidRegistration | ErrorCode::UnsupportedVersion
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(state: BrokerState) -> BrokerMembership {
        BrokerMembership { state, ..BrokerMembership::new(BrokerRegistrationRequest::default()) }
    }

    #[test]
    fn heartbeats_faster_while_waiting_for_the_controller() {
        let interval = Duration::from_secs(2);
        let desired = DesiredBrokerState::default();
        assert_eq!(member(BrokerState::Fenced).next_heartbeat_delay(&desired, interval), interval);

        let serve = DesiredBrokerState { want_unfence: true, ..desired };
        assert_eq!(member(BrokerState::Fenced).next_heartbeat_delay(&serve, interval), WAITING_INTERVAL);
        assert_eq!(member(BrokerState::Serving).next_heartbeat_delay(&serve, interval), interval);

        let stop = DesiredBrokerState { want_shutdown: true, ..serve };
        assert_eq!(member(BrokerState::Serving).next_heartbeat_delay(&stop, interval), WAITING_INTERVAL);
    }

    #[test]
    fn the_state_follows_the_heartbeat_response() {
        let response = |is_fenced, should_shut_down| BrokerHeartbeatResponse {
            is_fenced,
            should_shut_down,
            ..Default::default()
        };
        assert_eq!(state_from_response(&response(false, false)), BrokerState::Serving);
        assert_eq!(state_from_response(&response(true, false)), BrokerState::Fenced);
        assert_eq!(state_from_response(&response(true, true)), BrokerState::MayStop);
    }

    #[test]
    fn registers_again_when_displaced_by_an_earlier_incarnation() {
        let directory = |number| vec![Uuid::from_bytes([number; 16])];
        let registration = BrokerRegistrationRequest {
            incarnation_id: Uuid::from_bytes([2; 16]),
            log_dirs: directory(7),
            previous_broker_epoch: 3,
            ..Default::default()
        };
        let mut member =
            BrokerMembership { epoch: 5, state: BrokerState::Serving, ..BrokerMembership::new(registration) };
        let registered = |incarnation, epoch, directories| BrokerImage {
            id: 0,
            epoch,
            incarnation_id: Uuid::from_bytes([incarnation; 16]),
            endpoints: Vec::new(),
            features: Vec::new(),
            rack: None,
            fenced: true,
            in_controlled_shutdown: false,
            is_migrating_zk_broker: false,
            log_dirs: directories,
            cordoned_log_dirs: None,
        };

        let earlier = registered(1, 9, directory(7));
        assert!(!member.reset_if_displaced(Some(&earlier)), "no heartbeat has been rejected yet");

        let stale = ErrorCode::StaleBrokerEpoch.code();
        let response = BrokerHeartbeatResponse { error_code: stale, ..Default::default() };
        assert_eq!(
            member.on_heartbeat_response(
                Ok(response),
                heartbeat_attempt(&DesiredBrokerState::default(), 0),
                Millis(0)
            ),
            BrokerState::Removed
        );
        assert!(!member.reset_if_displaced(None), "it was unregistered");
        assert!(!member.reset_if_displaced(Some(&registered(2, 5, directory(7)))), "older metadata");
        assert!(
            !member.reset_if_displaced(Some(&registered(3, 9, directory(8)))),
            "another broker has its id"
        );

        assert!(member.reset_if_displaced(Some(&earlier)));
        assert_eq!((member.epoch(), member.state()), (-1, BrokerState::Unregistered));
        assert_eq!(member.registration().previous_broker_epoch, -1);
    }

    fn advertising(host: &str) -> DesiredBrokerState {
        let endpoint = Endpoint { name: "A".into(), host: host.into(), port: 9092, security_protocol: 0 };
        DesiredBrokerState {
            want_unfence: true,
            endpoints: Some(vec![endpoint]),
            ..DesiredBrokerState::default()
        }
    }

    fn registration_response(error: ErrorCode, broker_epoch: i64) -> BrokerRegistrationResponse {
        BrokerRegistrationResponse { error_code: error.code(), broker_epoch, ..Default::default() }
    }

    #[test]
    fn new_endpoints_are_retried_until_accepted_and_change_nothing_else() {
        let directories: Vec<_> = [7, 8].map(|number| Uuid::from_bytes([number; 16])).into();
        let log_dirs = directories.clone();
        let registration = BrokerRegistrationRequest { broker_id: 4, log_dirs, ..Default::default() };
        let mut member =
            BrokerMembership { epoch: 5, state: BrokerState::Serving, ..BrokerMembership::new(registration) };
        assert_eq!(
            member.registration_update(&DesiredBrokerState::default()),
            None,
            "the endpoints are unchanged"
        );

        let desired =
            DesiredBrokerState { offline_dirs: BTreeSet::from([directories[0]]), ..advertising("new") };
        let request = member.registration_update(&desired).expect("an amendment");
        assert_eq!((request.broker_id, &*request.listeners[0].host), (4, "new"));
        assert_eq!(request.log_dirs, directories[1..], "the failed directory is omitted");

        for failure in
            [Err(PeerError("gone".into())), Ok(registration_response(ErrorCode::InvalidRegistration, -1))]
        {
            assert_eq!(
                member.on_registration_update_response(failure, request.clone()),
                BrokerState::Serving
            );
            assert_eq!(member.registration_update(&desired).as_ref(), Some(&request), "retried");
        }

        assert_eq!(
            member.on_registration_update_response(Ok(registration_response(ErrorCode::None, 5)), request),
            BrokerState::Serving
        );
        assert_eq!((member.registration_update(&desired), member.epoch()), (None, 5));
        assert_eq!(member.registration().log_dirs, directories, "needed to detect earlier incarnations");
        assert!(member.registration_update(&advertising("newer")).is_some());
    }

    #[test]
    fn sends_no_amendment_without_a_working_registration() {
        let desired = advertising("new");
        for state in [BrokerState::Unregistered, BrokerState::Removed, BrokerState::MayStop] {
            assert_eq!(member(state).registration_update(&desired), None, "{state:?}");
        }

        let mut member = member(BrokerState::Serving);
        member.on_heartbeat_response(
            Err(PeerError("gone".into())),
            heartbeat_attempt(&desired, 0),
            Millis(0),
        );
        assert_eq!(member.registration_update(&desired), None, "heartbeats are failing");
    }

    #[test]
    fn an_amendment_that_returns_a_new_epoch_fences_the_broker() {
        let mut member = BrokerMembership { epoch: 5, ..member(BrokerState::Serving) };
        let request = member.registration_update(&advertising("new")).expect("an amendment");
        assert_eq!(
            member.on_registration_update_response(Ok(registration_response(ErrorCode::None, 9)), request),
            BrokerState::Fenced
        );
        assert_eq!(member.epoch(), 9);
    }

    #[test]
    fn shutdown_proceeds_after_a_timeout_without_a_controller() {
        let desired =
            DesiredBrokerState { want_unfence: true, want_shutdown: true, ..DesiredBrokerState::default() };
        for (has_active_peers, timeout_ms) in [(true, 5_000), (false, 1_000)] {
            let mut member = member(BrokerState::Serving);
            let mut fail_heartbeat = |sent, until| {
                let beat = HeartbeatAttempt { has_active_peers, ..heartbeat_attempt(&desired, sent) };
                let timeout = member.heartbeat_timeout(beat).as_millis();
                (timeout, member.on_heartbeat_response(Err(PeerError("gone".into())), beat, Millis(until)))
            };

            let full = u128::try_from(timeout_ms).expect("positive");
            assert_eq!(fail_heartbeat(1_000, 1_500), (full, BrokerState::Serving));
            assert_eq!(
                fail_heartbeat(1_700, 999 + timeout_ms),
                (full - 700, BrokerState::Serving),
                "counted from the first failed heartbeat"
            );
            assert_eq!(fail_heartbeat(999 + timeout_ms, 1_000 + timeout_ms), (1, BrokerState::MayStop));
        }

        let serving = DesiredBrokerState { want_unfence: true, ..DesiredBrokerState::default() };
        assert_eq!(
            member(BrokerState::Serving).heartbeat_timeout(heartbeat_attempt(&serving, 0)),
            Duration::MAX
        );
    }

    fn heartbeat_attempt(desired: &DesiredBrokerState, sent: i64) -> HeartbeatAttempt<'_> {
        HeartbeatAttempt { desired, sent_at: Millis(sent), has_active_peers: true }
    }
}
