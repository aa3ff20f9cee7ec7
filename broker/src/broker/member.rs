//! The broker's membership state machine (KIP-631): builds requests to the active controller and handles the
//! responses. It does no I/O and reads no clock. [`super::lifecycle`] drives it.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_common::clock::Millis;
use ottla_common::peer::PeerError;
use ottla_controller::BrokerRegistration;
use ottla_quorum::image::{BrokerImage, Endpoint, MetadataImage};
use ottla_wire::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use ottla_wire::{ErrorCode, Uuid};
use tracing::{info, warn};

use super::stall_report::StallReport;

/// The heartbeat interval while the broker waits for unfencing or for shutdown approval.
pub(super) const WHILE_WAITING: Duration = Duration::from_millis(20);
/// The heartbeat interval while the controller is delaying the shutdown.
const WHILE_HELD_BACK: Duration = Duration::from_millis(200);
/// After this many responses the shutdown counts as delayed. A normal controlled shutdown needs fewer.
const HELD_BACK_AFTER: u32 = 50;
/// A shutdown proceeds without approval once no controller has been reachable for this long.
const WITHOUT_CONTROLLER_MS: i64 = 5_000;
/// The same timeout if no other broker is active, which suggests that the whole cluster is stopping.
const AS_THE_LAST_MS: i64 = 1_000;

/// The state that the broker requests from the controller or reports to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) serve: bool,
    pub(crate) stop: bool,
    /// Shut down even if partitions still depend on this broker.
    pub(crate) insists: bool,
    pub(crate) offline: BTreeSet<Uuid>,
    pub(crate) stall_report: StallReport,
    /// The cordoned log directories; `None` until they are known.
    pub(crate) cordoned: Option<BTreeSet<Uuid>>,
    /// The endpoints to advertise, or `None` to use the configured ones.
    pub(crate) endpoints: Option<Vec<Endpoint>>,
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
pub(crate) struct Beat<'a> {
    pub(crate) wanted: &'a Wanted,
    pub(crate) sent: Millis,
    /// Whether the local metadata showed another active broker.
    pub(crate) others: bool,
}

/// The registration and lifecycle state of one broker incarnation.
#[derive(Debug)]
pub(crate) struct Member {
    registration: BrokerRegistrationRequest,
    epoch: i64,
    standing: BrokerState,
    /// The time when requests to the controller started failing, and the latest error.
    failing: Option<(Millis, String)>,
    /// The last error from registering new endpoints, kept to avoid logging it repeatedly.
    unamended: Option<String>,
    /// The number of heartbeat responses since the shutdown was requested.
    asked_to_stop: u32,
}

impl Member {
    /// A broker that is not registered yet.
    pub(crate) fn new(registration: BrokerRegistrationRequest) -> Self {
        let standing = BrokerState::Unregistered;
        let failing = None;
        let unamended = None;
        Self { registration, epoch: -1, standing, failing, unamended, asked_to_stop: 0 }
    }

    #[cfg(test)]
    pub(crate) fn standing(&self) -> BrokerState {
        self.standing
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
    pub(crate) fn heartbeat(&self, wanted: &Wanted, metadata_offset: i64) -> BrokerHeartbeatRequest {
        // If both `want_fence` and `want_shut_down` are set, Apache Kafka's controller fences the broker
        // before leadership has moved. That controller never delays a shutdown, so the first heartbeats set
        // only `want_shut_down`.
        let insists = wanted.insists && self.asked_to_stop > 0;
        BrokerHeartbeatRequest {
            broker_id: self.registration.broker_id,
            broker_epoch: self.epoch,
            current_metadata_offset: metadata_offset,
            want_fence: !wanted.serve || insists,
            want_shut_down: wanted.stop,
            offline_log_dirs: wanted.offline.iter().copied().collect(),
            cordoned_log_dirs: wanted.cordoned.as_ref().map(|ids| ids.iter().copied().collect()),
            unknown_tagged_fields: wanted.stall_report.encode(),
        }
    }

    /// Handles a registration response. The caller must retry if the state is still
    /// [`BrokerState::Unregistered`].
    pub(crate) fn registered(
        &mut self,
        answer: Result<BrokerRegistrationResponse, PeerError>,
        wanted: &Wanted,
        now: Millis,
    ) -> BrokerState {
        let error = match answer {
            Ok(response) => match ErrorCode::try_from(response.error_code) {
                Ok(ErrorCode::None) => {
                    self.answered(now);
                    info!(epoch = response.broker_epoch, "registered broker with the controller");
                    (self.epoch, self.standing) = (response.broker_epoch, BrokerState::Fenced);
                    return self.standing;
                }
                Ok(error) if is_final(error) => {
                    self.standing = BrokerState::Refused(error);
                    return self.standing;
                }
                other => PeerError(other.unwrap_or(ErrorCode::UnknownServerError).to_string()),
            },
            Err(error) => error,
        };

        self.failed(
            &error,
            "cannot register with the controller yet; retrying. If this persists, check the controller \
             quorum, the network, and that node.id is unique",
            now,
        );
        if wanted.stop {
            self.standing = BrokerState::MayStop;
        }
        self.standing
    }

    /// Whether another broker is active and could take over leadership.
    pub(crate) fn others_serve(&self, image: &MetadataImage) -> bool {
        image.cluster.brokers.values().any(|broker| broker.id != self.id() && broker.is_active())
    }

    /// The timeout for a heartbeat response. A shutdown must finish in time even if the controller's host is
    /// down.
    pub(crate) fn patience(&self, beat: Beat<'_>) -> Duration {
        if !beat.wanted.stop {
            return Duration::MAX;
        }

        let since = self.failing.as_ref().map_or(beat.sent, |(since, _)| *since);
        let left = beat.alone_after_ms() - beat.sent.since(since);
        Duration::from_millis(u64::try_from(left).unwrap_or(0))
    }

    pub(crate) fn beaten(
        &mut self,
        answer: Result<BrokerHeartbeatResponse, PeerError>,
        beat: Beat<'_>,
        now: Millis,
    ) -> BrokerState {
        let wanted = beat.wanted;
        let refused = |response: &BrokerHeartbeatResponse| {
            let error = ErrorCode::try_from(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
            (error != ErrorCode::None).then_some(error)
        };

        self.standing = match answer.map(|response| (refused(&response), response)) {
            Ok((None, response)) => {
                self.answered(now);
                self.asked_to_stop = self.asked_to_stop.saturating_add(u32::from(wanted.stop));
                standing(&response)
            }
            // Another incarnation is registered, or the broker was unregistered. No partition depends on this
            // incarnation, and it cannot serve under this epoch.
            Ok((Some(error @ (ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered)), _)) => {
                let error = PeerError(error.to_string());
                self.failed(
                    &error,
                    "this broker's registration with the controller is no longer valid: it was unregistered, \
                     or another process registered with its node.id. Check that node.id is unique, and \
                     restart this broker if it does not register again",
                    beat.sent,
                );
                if wanted.stop { BrokerState::MayStop } else { BrokerState::Removed }
            }
            Ok((Some(error), _)) => {
                let error = PeerError(error.to_string());
                self.unheard(
                    &error,
                    "the controller rejected this broker's heartbeat; retrying. If this persists, check the \
                     active controller's log",
                    beat,
                    now,
                )
            }
            Err(error) => self.unheard(
                &error,
                "failed to send a heartbeat to the controller; retrying. If this persists, check the \
                 controller quorum and the network",
                beat,
                now,
            ),
        };
        self.standing
    }

    /// Resets the state and returns true if an earlier incarnation is `registered` in place of this one, so
    /// that the broker must register again. This happens when a frozen controller resumes and processes an
    /// old request. The log directories distinguish an earlier incarnation from another broker with the same
    /// ID: this process has locked them, so no other can be using them.
    pub(crate) fn registers_again(&mut self, registered: Option<&BrokerImage>) -> bool {
        let own = &self.registration;
        let is_earlier = |broker: &BrokerImage| {
            broker.epoch > self.epoch
                && broker.incarnation_id != own.incarnation_id
                && broker.log_dirs.iter().any(|directory| own.log_dirs.contains(directory))
        };

        let again = self.standing == BrokerState::Removed && registered.is_some_and(is_earlier);
        if again {
            // Another incarnation was registered in between, so the broker cannot claim a clean shutdown.
            self.registration.previous_broker_epoch = -1;
            (self.epoch, self.standing) = (-1, BrokerState::Unregistered);
        }
        again
    }

    /// The request that registers changed endpoints. `None` if they are already registered, or if no
    /// controller is reachable. The incarnation ID is unchanged, so both our controller and Apache Kafka's
    /// keep the epoch.
    pub(crate) fn amendment(&self, wanted: &Wanted) -> Option<BrokerRegistrationRequest> {
        let listeners = BrokerRegistration::listeners(wanted.endpoints.as_ref()?);
        let is_heard =
            matches!(self.standing, BrokerState::Fenced | BrokerState::Serving) && self.failing.is_none();
        if !is_heard || listeners == self.registration.listeners {
            return None;
        }

        // Log directories that have failed in the meantime must not be registered again.
        let log_dirs = self.registration.log_dirs.iter().filter(|id| !wanted.offline.contains(id));
        let log_dirs = log_dirs.copied().collect();
        Some(BrokerRegistrationRequest { listeners, log_dirs, ..self.registration.clone() })
    }

    pub(crate) fn amended(
        &mut self,
        answer: Result<BrokerRegistrationResponse, PeerError>,
        told: BrokerRegistrationRequest,
    ) -> BrokerState {
        let answer = answer.and_then(|response| match ErrorCode::try_from(response.error_code) {
            Ok(ErrorCode::None) => Ok(response.broker_epoch),
            Ok(error) => Err(PeerError(error.to_string())),
            Err(_) => Err(PeerError(ErrorCode::UnknownServerError.to_string())),
        });

        match answer {
            Ok(epoch) => {
                info!(epoch, "registered the broker's new advertised listeners");
                (self.registration.listeners, self.unamended) = (told.listeners, None);
                if epoch != self.epoch {
                    // The controller treated the request as a new incarnation and fenced the broker.
                    (self.epoch, self.standing) = (epoch, BrokerState::Fenced);
                }
            }
            Err(PeerError(reason)) if self.unamended.as_ref() != Some(&reason) => {
                warn!(reason, "failed to register the broker's new advertised listeners; retrying");
                self.unamended = Some(reason);
            }
            Err(_) => {}
        }
        self.standing
    }

    /// The time until the next heartbeat: `interval`, or less while the broker waits for the controller.
    pub(crate) fn pause(&self, wanted: &Wanted, interval: Duration) -> Duration {
        let waits = wanted.stop || (wanted.serve && self.standing == BrokerState::Fenced);
        match waits {
            true if self.asked_to_stop >= HELD_BACK_AFTER => WHILE_HELD_BACK.min(interval),
            true => WHILE_WAITING.min(interval),
            false => interval,
        }
    }

    fn unheard(&mut self, error: &PeerError, what: &'static str, beat: Beat<'_>, now: Millis) -> BrokerState {
        let since = self.failed(error, what, beat.sent);
        let alone = beat.wanted.stop && now.since(since) >= beat.alone_after_ms();
        if alone { BrokerState::MayStop } else { self.standing }
    }

    fn answered(&mut self, now: Millis) {
        if let Some((since, _)) = self.failing.take() {
            info!(after_ms = now.since(since), "the controller is reachable again");
        }
    }

    /// Logs the error unless it repeats the previous one. Returns the time when requests started failing.
    fn failed(&mut self, error: &PeerError, what: &'static str, now: Millis) -> Millis {
        let since = self.failing.as_ref().map_or(now, |(since, _)| *since);
        let reason = error.to_string();
        if self.failing.as_ref().is_none_or(|(_, known)| *known != reason) {
            warn!(%error, "{what}");
            self.failing = Some((since, reason));
        }
        since
    }
}

impl Beat<'_> {
    fn alone_after_ms(&self) -> i64 {
        if self.others { WITHOUT_CONTROLLER_MS } else { AS_THE_LAST_MS }
    }
}

fn standing(response: &BrokerHeartbeatResponse) -> BrokerState {
    match (response.should_shut_down, response.is_fenced) {
        (true, _) => BrokerState::MayStop,
        (false, true) => BrokerState::Fenced,
        (false, false) => BrokerState::Serving,
    }
}

/// Whether retrying the registration would fail with the same error.
fn is_final(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::InconsistentClusterId | ErrorCode::InvalidRegistration | ErrorCode::UnsupportedVersion
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(standing: BrokerState) -> Member {
        Member { standing, ..Member::new(BrokerRegistrationRequest::default()) }
    }

    #[test]
    fn what_is_not_granted_yet_is_asked_for_again_soon() {
        let interval = Duration::from_secs(2);
        let wanted = Wanted::default();
        assert_eq!(member(BrokerState::Fenced).pause(&wanted, interval), interval);

        let serve = Wanted { serve: true, ..wanted };
        assert_eq!(member(BrokerState::Fenced).pause(&serve, interval), WHILE_WAITING);
        assert_eq!(member(BrokerState::Serving).pause(&serve, interval), interval);

        let stop = Wanted { stop: true, ..serve };
        assert_eq!(member(BrokerState::Serving).pause(&stop, interval), WHILE_WAITING);
    }

    #[test]
    fn a_broker_is_what_the_controller_says() {
        let answer = |is_fenced, should_shut_down| BrokerHeartbeatResponse {
            is_fenced,
            should_shut_down,
            ..Default::default()
        };
        assert_eq!(standing(&answer(false, false)), BrokerState::Serving);
        assert_eq!(standing(&answer(true, false)), BrokerState::Fenced);
        assert_eq!(standing(&answer(true, true)), BrokerState::MayStop);
    }

    #[test]
    fn a_broker_whose_place_an_earlier_run_took_registers_again() {
        let directory = |number| vec![Uuid::from_bytes([number; 16])];
        let registration = BrokerRegistrationRequest {
            incarnation_id: Uuid::from_bytes([2; 16]),
            log_dirs: directory(7),
            previous_broker_epoch: 3,
            ..Default::default()
        };
        let mut member = Member { epoch: 5, standing: BrokerState::Serving, ..Member::new(registration) };
        let registered = |run, epoch, directories| BrokerImage {
            id: 0,
            epoch,
            incarnation_id: Uuid::from_bytes([run; 16]),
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
        assert!(!member.registers_again(Some(&earlier)), "it has not heard of that");

        let stale = ErrorCode::StaleBrokerEpoch.code();
        let answer = BrokerHeartbeatResponse { error_code: stale, ..Default::default() };
        assert_eq!(member.beaten(Ok(answer), beat(&Wanted::default(), 0), Millis(0)), BrokerState::Removed);
        assert!(!member.registers_again(None), "it was unregistered");
        assert!(!member.registers_again(Some(&registered(2, 5, directory(7)))), "older metadata");
        assert!(!member.registers_again(Some(&registered(3, 9, directory(8)))), "another broker has its id");

        assert!(member.registers_again(Some(&earlier)));
        assert_eq!((member.epoch(), member.standing()), (-1, BrokerState::Unregistered));
        assert_eq!(member.registration().previous_broker_epoch, -1);
    }

    fn found_at(host: &str) -> Wanted {
        let endpoint = Endpoint { name: "A".into(), host: host.into(), port: 9092, security_protocol: 0 };
        Wanted { serve: true, endpoints: Some(vec![endpoint]), ..Wanted::default() }
    }

    fn answer(error: ErrorCode, broker_epoch: i64) -> BrokerRegistrationResponse {
        BrokerRegistrationResponse { error_code: error.code(), broker_epoch, ..Default::default() }
    }

    #[test]
    fn new_addresses_are_told_until_they_are_taken_and_change_nothing_else() {
        let directories: Vec<_> = [7, 8].map(|number| Uuid::from_bytes([number; 16])).into();
        let log_dirs = directories.clone();
        let registration = BrokerRegistrationRequest { broker_id: 4, log_dirs, ..Default::default() };
        let mut member = Member { epoch: 5, standing: BrokerState::Serving, ..Member::new(registration) };
        assert_eq!(member.amendment(&Wanted::default()), None, "nobody says otherwise");

        let wanted = Wanted { offline: BTreeSet::from([directories[0]]), ..found_at("new") };
        let told = member.amendment(&wanted).expect("to be told");
        assert_eq!((told.broker_id, &*told.listeners[0].host), (4, "new"));
        assert_eq!(told.log_dirs, directories[1..], "a lost directory does not come back by it");

        for refusal in [Err(PeerError("gone".into())), Ok(answer(ErrorCode::InvalidRegistration, -1))] {
            assert_eq!(member.amended(refusal, told.clone()), BrokerState::Serving);
            assert_eq!(member.amendment(&wanted).as_ref(), Some(&told), "told again");
        }

        assert_eq!(member.amended(Ok(answer(ErrorCode::None, 5)), told), BrokerState::Serving);
        assert_eq!((member.amendment(&wanted), member.epoch()), (None, 5));
        assert_eq!(member.registration().log_dirs, directories, "by which it knows its earlier runs");
        assert!(member.amendment(&found_at("newer")).is_some());
    }

    #[test]
    fn a_broker_that_is_not_heard_does_not_say_where_it_is() {
        let wanted = found_at("new");
        for standing in [BrokerState::Unregistered, BrokerState::Removed, BrokerState::MayStop] {
            assert_eq!(member(standing).amendment(&wanted), None, "{standing:?}");
        }

        let mut member = member(BrokerState::Serving);
        member.beaten(Err(PeerError("gone".into())), beat(&wanted, 0), Millis(0));
        assert_eq!(member.amendment(&wanted), None, "its heartbeats get no answer");
    }

    #[test]
    fn a_controller_that_takes_an_amendment_for_another_run_has_fenced_the_broker() {
        let mut member = Member { epoch: 5, ..member(BrokerState::Serving) };
        let told = member.amendment(&found_at("new")).expect("to be told");
        assert_eq!(member.amended(Ok(answer(ErrorCode::None, 9)), told), BrokerState::Fenced);
        assert_eq!(member.epoch(), 9);
    }

    #[test]
    fn who_wants_to_stop_and_finds_no_controller_stops_after_a_while() {
        let wanted = Wanted { serve: true, stop: true, ..Wanted::default() };
        for (others, after) in [(true, 5_000), (false, 1_000)] {
            let mut member = member(BrokerState::Serving);
            let mut ask = |sent, until| {
                let beat = Beat { others, ..beat(&wanted, sent) };
                let patience = member.patience(beat).as_millis();
                (patience, member.beaten(Err(PeerError("gone".into())), beat, Millis(until)))
            };

            let all = u128::try_from(after).expect("positive");
            assert_eq!(ask(1_000, 1_500), (all, BrokerState::Serving));
            assert_eq!(
                ask(1_700, 999 + after),
                (all - 700, BrokerState::Serving),
                "since it was first asked"
            );
            assert_eq!(ask(999 + after, 1_000 + after), (1, BrokerState::MayStop));
        }

        let serves = Wanted { serve: true, ..Wanted::default() };
        assert_eq!(member(BrokerState::Serving).patience(beat(&serves, 0)), Duration::MAX);
    }

    fn beat(wanted: &Wanted, sent: i64) -> Beat<'_> {
        Beat { wanted, sent: Millis(sent), others: true }
    }
}
