//! Registers this broker with the active controller and sends its heartbeats (KIP-631). Heartbeats request
//! unfencing or controlled shutdown, and report failed log directories. The task has a dedicated runtime, so
//! that load elsewhere cannot make a healthy broker miss heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ottla_common::clock;
use ottla_common::peer::PeerError;
use ottla_controller::ControllerChannel;
use ottla_quorum::MetadataVersion;
use ottla_quorum::image::Endpoint;
use ottla_wire::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use ottla_wire::{ErrorCode, Uuid};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::member::{Beat, BrokerState, Member, Wanted};
use super::stall_report::StallAnswer;
use crate::config::Config;
use crate::partition::LogDirectory;

/// Shorter than Apache Kafka's default. Our controller derives its failure detection threshold from the
/// observed interval.
const HEARTBEAT: Duration = Duration::from_millis(500);
const REGISTER_AGAIN: Duration = Duration::from_millis(100);
const SHUTDOWN: Duration = Duration::from_secs(60);
/// The shorter timeout that applies after `ottla.stop.patience.ms` has already delayed the shutdown.
const SHUTDOWN_AT_LAST: Duration = Duration::from_secs(15);

#[derive(Debug)]
struct Shared {
    wanted: watch::Sender<Wanted>,
    standing: watch::Sender<BrokerState>,
    epoch: Arc<AtomicI64>,
    metadata_offset: AtomicI64,
    stall_answer: Mutex<StallAnswer>,
    soon: Notify,
}

/// The handle to the task that registers this broker and sends its heartbeats.
#[derive(Clone, Debug)]
pub struct Lifecycle(Arc<Shared>);

impl Lifecycle {
    /// Starts the task on `runtime`. It registers the broker, then sends a heartbeat every `interval`. It
    /// ends when the broker may stop, or when all handles are dropped.
    pub fn start(
        runtime: &Handle,
        channel: ControllerChannel,
        registration: BrokerRegistrationRequest,
        interval: Duration,
    ) -> Self {
        let shared = Arc::new(Shared {
            wanted: watch::Sender::default(),
            standing: watch::Sender::new(BrokerState::Unregistered),
            epoch: Arc::new(AtomicI64::new(-1)),
            metadata_offset: AtomicI64::new(-1),
            stall_answer: Mutex::default(),
            soon: Notify::new(),
        });

        let member = Member::new(registration);
        runtime.spawn(Task { shared: Arc::clone(&shared), channel, member, interval }.run());
        Self(shared)
    }

    /// Returns the broker's epoch once it is registered.
    ///
    /// # Errors
    /// The controller rejected the registration with a non-retriable error.
    pub async fn registered(&self) -> Result<i64, ErrorCode> {
        match self.until(|state| *state != BrokerState::Unregistered).await {
            BrokerState::Refused(error) => Err(error),
            _ => Ok(self.0.epoch.load(Ordering::Acquire)),
        }
    }

    /// The broker epoch, or -1 before registration. It changes if the broker registers again.
    pub fn epoch(&self) -> Arc<AtomicI64> {
        Arc::clone(&self.0.epoch)
    }

    /// Sets the offset of the last applied metadata. If `is_awaited`, the controller is waiting for it, so a
    /// heartbeat is sent immediately.
    pub fn set_metadata_offset(&self, offset: i64, is_awaited: bool) {
        self.0.metadata_offset.store(offset, Ordering::Release);
        if is_awaited {
            self.0.soon.notify_one();
        }
    }

    /// Requests unfencing and waits until the controller grants it.
    pub async fn serve(&self) {
        self.0.wanted.send_modify(|desired| desired.serve = true);
        self.until(|state| *state == BrokerState::Serving).await;
    }

    /// Reports log directories that have failed.
    pub fn lose_directories(&self, failed: impl IntoIterator<Item = Uuid>) {
        self.0.wanted.send_modify(|desired| desired.offline.extend(failed));
    }

    /// Replaces the stall report with the `directories` that are stalled now. Returns the report's version.
    pub fn report_stalls(&self, directories: &[Arc<LogDirectory>]) -> u64 {
        self.0.wanted.send_if_modified(|desired| desired.stall_report.update(directories));
        self.0.wanted.borrow().stall_report.version
    }

    /// The controller's latest response to a stall report.
    pub(crate) fn stall_answer(&self) -> StallAnswer {
        *self.0.stall_answer.lock()
    }

    /// Replaces the set of cordoned log directories, which receive no new partitions.
    pub fn cordon(&self, directories: BTreeSet<Uuid>) {
        self.0.wanted.send_if_modified(|desired| {
            let changed = desired.cordoned.as_ref() != Some(&directories);
            desired.cordoned = Some(directories);
            changed
        });
    }

    /// Replaces the advertised endpoints and notifies the controller immediately.
    pub fn advertise(&self, endpoints: Vec<Endpoint>) {
        let endpoints = Some(endpoints);
        self.0.wanted.send_if_modified(|desired| {
            let changed = desired.endpoints != endpoints;
            desired.endpoints = endpoints;
            changed
        });
    }

    /// Requests a controlled shutdown. Returns when leadership has moved and the broker is fenced, or when no
    /// controller is reachable. If the controller reports that partitions depend on this broker, it keeps
    /// serving for up to `max_delay`, or until `failed` is canceled.
    pub async fn leave(&self, max_delay: Duration, failed: &CancellationToken) {
        self.0.wanted.send_modify(|desired| desired.stop = true);
        let approved = || self.until(|state| matches!(state, BrokerState::MayStop | BrokerState::Refused(_)));

        if !max_delay.is_zero() {
            tokio::select! {
                _ = approved() => return,
                () = failed.cancelled() => {}
                () = tokio::time::sleep(max_delay) => {
                    warn!(patience = ?max_delay, "partitions still depend on this broker after ottla.stop.patience.ms; shutting down anyway");
                }
            }
        }

        self.0.wanted.send_modify(|desired| desired.insists = true);
        let limit = if max_delay.is_zero() { SHUTDOWN } else { SHUTDOWN_AT_LAST };
        if tokio::time::timeout(limit, approved()).await.is_err() {
            warn!("timed out waiting for the controller to approve the shutdown; shutting down anyway");
        }
    }

    async fn until(&self, reached: impl FnMut(&BrokerState) -> bool) -> BrokerState {
        let mut state = self.0.standing.subscribe();
        // Cannot fail: `self` holds the sender.
        state.wait_for(reached).await.map_or(BrokerState::MayStop, |state| *state)
    }
}

/// The task that registers the broker and sends its heartbeats.
struct Task {
    shared: Arc<Shared>,
    channel: ControllerChannel,
    member: Member,
    interval: Duration,
}

impl Task {
    async fn run(mut self) {
        if !self.register().await {
            return;
        }

        let mut changes = self.shared.wanted.subscribe();
        while Arc::strong_count(&self.shared) > 1 {
            let desired = changes.borrow_and_update().clone();
            let mut request =
                self.member.heartbeat(&desired, self.shared.metadata_offset.load(Ordering::Acquire));
            let level = self.channel.image().metadata_version();
            if !level.is_some_and(MetadataVersion::has_cordoned_log_dirs) {
                request.cordoned_log_dirs = None;
            }

            let has_active_peers = self.member.others_serve(&self.channel.image());
            let attempt = Beat { wanted: &desired, sent: clock::monotonic(), others: has_active_peers };
            let stopping = changes.clone();
            let response = tokio::select! {
                response = self.channel.call(move |version| fit_heartbeat(request, version)) => response,
                () = given_up(&self.member, attempt, stopping) => Err(PeerError(
                    "request timed out waiting for the active controller".to_owned())),
            };

            if let Some(response) =
                response.as_ref().ok().and_then(|response| desired.stall_report.answered(response))
            {
                *self.shared.stall_answer.lock() = response;
            }
            let state = self.member.beaten(response, attempt, clock::monotonic());
            self.shared.standing.send_if_modified(|known| std::mem::replace(known, state) != state);
            if state == BrokerState::MayStop {
                return;
            }

            if let Some(request) = self.member.amendment(&desired) {
                self.amend(request).await;
            }
            let image = self.channel.image();
            let registered = image.broker(self.member.id()).map(|broker| &**broker);
            if self.member.registers_again(registered) && !self.register().await {
                return;
            }

            let pause = self.member.pause(&desired, self.interval);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.shared.soon.notified() => {}
                _ = changes.changed() => {}
            }
        }
    }

    /// Registers the broker's new endpoints. A failure is retried after the next heartbeat.
    async fn amend(&mut self, request: BrokerRegistrationRequest) {
        let sent = request.clone();
        let response = self.channel.call(move |version| fit(request, version)).await;
        let state = self.member.amended(response, sent);
        self.shared.epoch.store(self.member.epoch(), Ordering::Release);
        self.shared.standing.send_if_modified(|known| std::mem::replace(known, state) != state);
    }

    /// Registers the broker. Returns false if it cannot or need not be registered.
    async fn register(&mut self) -> bool {
        while Arc::strong_count(&self.shared) > 1 {
            let request = self.member.registration();
            let response = self.channel.call(move |version| fit(request, version)).await;
            let desired = self.shared.wanted.borrow().clone();
            match self.member.registered(response, &desired, clock::monotonic()) {
                BrokerState::Unregistered => self.channel.pause(REGISTER_AGAIN).await,
                state => {
                    self.shared.epoch.store(self.member.epoch(), Ordering::Release);
                    self.shared.standing.send_replace(state);
                    return state == BrokerState::Fenced;
                }
            }
        }
        false
    }
}

/// Completes when a heartbeat times out, which only happens during shutdown. If the shutdown starts while the
/// heartbeat is in flight, the timeout still has to elapse: closing the connection immediately could make the
/// controller consider the broker dead.
async fn given_up(member: &Member, attempt: Beat<'_>, mut desired: watch::Receiver<Wanted>) {
    if attempt.wanted.stop {
        return tokio::time::sleep(member.patience(attempt)).await;
    }

    let Ok(stopping) = desired.wait_for(|desired| desired.stop).await.map(|desired| desired.clone()) else {
        // The sender is gone, so no shutdown can be requested.
        return std::future::pending().await;
    };
    let restarted = Beat { wanted: &stopping, sent: clock::monotonic(), others: attempt.others };
    tokio::time::sleep(member.patience(restarted)).await;
}

/// The heartbeat interval in the steady state.
pub(crate) fn interval(config: &Config) -> Duration {
    let configured = config.settings.is_set("broker.heartbeat.interval.ms");
    if configured { config.quorum.heartbeat_interval } else { HEARTBEAT }
}

/// Clears fields that older controllers do not know.
fn fit(mut request: BrokerRegistrationRequest, version: i16) -> BrokerRegistrationRequest {
    if version < 2 {
        request.log_dirs.clear();
    }
    if version < 3 {
        request.previous_broker_epoch = -1;
    }
    request
}

fn fit_heartbeat(mut request: BrokerHeartbeatRequest, version: i16) -> BrokerHeartbeatRequest {
    if version < 2 {
        request.cordoned_log_dirs = None;
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_the_configured_heartbeat_interval_or_the_default() {
        let config = |overrides| Config::from_overrides(overrides).expect("valid");
        let interval_of = |config| interval(&config);
        assert_eq!(interval_of(config(&[])), HEARTBEAT);
        assert_eq!(interval_of(config(&[("broker.heartbeat.interval.ms", "3000")])), Duration::from_secs(3));
    }
}
