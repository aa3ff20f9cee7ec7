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

use super::heartbeat_channel::{HeartbeatChannel, Repeat};
use super::member::{BrokerMembership, BrokerState, DesiredBrokerState, HeartbeatAttempt};
use super::stall_report::StallResponse;
use crate::config::Config;
use crate::partition::LogDirectory;

/// Shorter than Apache Kafka's default. Our controller derives its failure detection threshold from the
/// observed interval.
const DEFAULT_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const REGISTRATION_BACKOFF: Duration = Duration::from_millis(100);
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);
/// The shorter timeout that applies after `ottla.stop.patience.ms` has already delayed the shutdown.
const FORCED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug)]
struct Shared {
    desired: watch::Sender<DesiredBrokerState>,
    state: watch::Sender<BrokerState>,
    epoch: Arc<AtomicI64>,
    metadata_offset: AtomicI64,
    stall_response: Mutex<StallResponse>,
    heartbeat_now: Notify,
}

/// The handle to the task that registers this broker and sends its heartbeats.
#[derive(Clone, Debug)]
pub struct Lifecycle(Arc<Shared>);

impl Lifecycle {
    /// Starts the task on `runtime`. It registers the broker, then sends heartbeats as configured. It
    /// ends when the broker may stop, or when all handles are dropped.
    pub fn start(
        runtime: &Handle,
        channel: ControllerChannel,
        registration: BrokerRegistrationRequest,
        config: &Config,
    ) -> Self {
        let static_min_isr = Some(ottla_controller::static_min_isr::of(config));
        let shared = Arc::new(Shared {
            desired: watch::Sender::new(DesiredBrokerState { static_min_isr, ..Default::default() }),
            state: watch::Sender::new(BrokerState::Unregistered),
            epoch: Arc::new(AtomicI64::new(-1)),
            metadata_offset: AtomicI64::new(-1),
            stall_response: Mutex::default(),
            heartbeat_now: Notify::new(),
        });

        let member = BrokerMembership::new(registration);
        let interval = heartbeat_interval(config);
        let channel = HeartbeatChannel::new(channel, interval, config.quorum.session_timeout);
        runtime.spawn(LifecycleTask { shared: Arc::clone(&shared), channel, member, interval }.run());
        Self(shared)
    }

    /// Returns the broker's epoch once it is registered.
    ///
    /// # Errors
    /// The controller rejected the registration with a non-retriable error.
    pub async fn wait_until_registered(&self) -> Result<i64, ErrorCode> {
        match self.wait_for_state(|state| *state != BrokerState::Unregistered).await {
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
            self.0.heartbeat_now.notify_one();
        }
    }

    /// Requests unfencing and waits until the controller grants it.
    pub async fn unfence(&self) {
        self.0.desired.send_modify(|desired| desired.want_unfence = true);
        self.wait_for_state(|state| *state == BrokerState::Serving).await;
    }

    /// Reports log directories that have failed.
    pub fn report_failed_directories(&self, failed: impl IntoIterator<Item = Uuid>) {
        self.0.desired.send_modify(|desired| desired.offline_dirs.extend(failed));
    }

    /// Replaces the stall report with the `directories` that are stalled now. Returns the report's version.
    pub fn report_stalls(&self, directories: &[Arc<LogDirectory>]) -> u64 {
        self.0.desired.send_if_modified(|desired| desired.stall_report.update(directories));
        self.0.desired.borrow().stall_report.version
    }

    /// The controller's latest response to a stall report.
    pub(crate) fn stall_response(&self) -> StallResponse {
        *self.0.stall_response.lock()
    }

    /// Replaces the set of cordoned log directories, which receive no new partitions.
    pub fn cordon(&self, directories: BTreeSet<Uuid>) {
        self.0.desired.send_if_modified(|desired| {
            let changed = desired.cordoned_dirs.as_ref() != Some(&directories);
            desired.cordoned_dirs = Some(directories);
            changed
        });
    }

    /// Replaces the advertised endpoints and notifies the controller immediately.
    pub fn advertise(&self, endpoints: Vec<Endpoint>) {
        let endpoints = Some(endpoints);
        self.0.desired.send_if_modified(|desired| {
            let changed = desired.endpoints != endpoints;
            desired.endpoints = endpoints;
            changed
        });
    }

    /// Requests a controlled shutdown. Returns when leadership has moved and the broker is fenced, or when no
    /// controller is reachable. If the controller reports that partitions depend on this broker, it keeps
    /// serving for up to `max_delay`, or until `failed` is canceled.
    pub async fn controlled_shutdown(&self, max_delay: Duration, failed: &CancellationToken) {
        self.0.desired.send_modify(|desired| desired.want_shutdown = true);
        let approved =
            || self.wait_for_state(|state| matches!(state, BrokerState::MayStop | BrokerState::Refused(_)));

        if !max_delay.is_zero() {
            tokio::select! {
                _ = approved() => return,
                () = failed.cancelled() => {}
                () = tokio::time::sleep(max_delay) => {
                    warn!(patience = ?max_delay, "partitions still depend on this broker after ottla.stop.patience.ms; shutting down anyway");
                }
            }
        }

        self.0.desired.send_modify(|desired| desired.force_stop = true);
        let limit = if max_delay.is_zero() { CONTROLLED_SHUTDOWN_TIMEOUT } else { FORCED_SHUTDOWN_TIMEOUT };
        if tokio::time::timeout(limit, approved()).await.is_err() {
            warn!("timed out waiting for the controller to approve the shutdown; shutting down anyway");
        }
    }

    async fn wait_for_state(&self, reached: impl FnMut(&BrokerState) -> bool) -> BrokerState {
        let mut state = self.0.state.subscribe();
        // Cannot fail: `self` holds the sender.
        state.wait_for(reached).await.map_or(BrokerState::MayStop, |state| *state)
    }
}

/// The task that registers the broker and sends its heartbeats.
struct LifecycleTask {
    shared: Arc<Shared>,
    channel: HeartbeatChannel,
    member: BrokerMembership,
    interval: Duration,
}

impl LifecycleTask {
    async fn run(mut self) {
        if !self.register().await {
            return;
        }

        let mut changes = self.shared.desired.subscribe();
        while Arc::strong_count(&self.shared) > 1 {
            let desired = changes.borrow_and_update().clone();
            let mut request =
                self.member.heartbeat(&desired, self.shared.metadata_offset.load(Ordering::Acquire));
            let metadata_version = self.channel.inner().image().metadata_version();
            if !metadata_version.is_some_and(MetadataVersion::has_cordoned_log_dirs) {
                request.cordoned_log_dirs = None;
            }

            let has_active_peers = self.member.has_active_peers(&self.channel.inner().image());
            let attempt =
                HeartbeatAttempt { desired: &desired, sent_at: clock::monotonic(), has_active_peers };
            let stopping = changes.clone();
            let response = tokio::select! {
                response = self.channel.call(request, downgrade_heartbeat, repeat(&desired)) => response,
                () = heartbeat_timed_out(&self.member, attempt, stopping) => Err(PeerError(
                    "request timed out waiting for the active controller".to_owned())),
            };

            if let Some(response) =
                response.as_ref().ok().and_then(|response| desired.stall_report.on_response(response))
            {
                *self.shared.stall_response.lock() = response;
            }
            let state = self.member.on_heartbeat_response(response, attempt, clock::monotonic());
            self.shared.state.send_if_modified(|current| std::mem::replace(current, state) != state);
            if state == BrokerState::MayStop {
                return;
            }

            if let Some(request) = self.member.registration_update(&desired) {
                self.update_registration(request, repeat(&desired)).await;
            }
            let image = self.channel.inner().image();
            let registered = image.broker(self.member.id()).map(|broker| &**broker);
            if self.member.reset_if_displaced(registered) && !self.register().await {
                return;
            }

            let pause = self.member.next_heartbeat_delay(&desired, self.interval);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.shared.heartbeat_now.notified() => {}
                _ = changes.changed() => {}
            }
        }
    }

    /// Registers the broker's new endpoints. A failure is retried after the next heartbeat.
    async fn update_registration(&mut self, request: BrokerRegistrationRequest, repeat: Repeat) {
        let response = self.channel.call(request.clone(), downgrade_registration, repeat).await;
        let state = self.member.on_registration_update_response(response, request);
        self.shared.epoch.store(self.member.epoch(), Ordering::Release);
        self.shared.state.send_if_modified(|current| std::mem::replace(current, state) != state);
    }

    /// Registers the broker. Returns false if it cannot or need not be registered.
    async fn register(&mut self) -> bool {
        while Arc::strong_count(&self.shared) > 1 {
            let request = self.member.registration();
            let response = self.channel.call(request, downgrade_registration, Repeat::Never).await;
            let desired = self.shared.desired.borrow().clone();
            match self.member.on_registration_response(response, &desired, clock::monotonic()) {
                BrokerState::Unregistered => self.channel.inner().back_off(REGISTRATION_BACKOFF).await,
                state => {
                    self.shared.epoch.store(self.member.epoch(), Ordering::Release);
                    self.shared.state.send_replace(state);
                    return state == BrokerState::Fenced;
                }
            }
        }
        false
    }
}

/// A broker that is still starting has nothing to lose, and a late copy of its heartbeat would fence it.
fn repeat(desired: &DesiredBrokerState) -> Repeat {
    if desired.want_shutdown {
        Repeat::AndKeepLoser
    } else if desired.want_unfence {
        Repeat::AndCloseLoser
    } else {
        Repeat::Never
    }
}

/// Completes when a heartbeat times out, which only happens during shutdown. If the shutdown starts while the
/// heartbeat is in flight, the timeout still has to elapse: closing the connection immediately could make the
/// controller consider the broker dead.
async fn heartbeat_timed_out(
    member: &BrokerMembership,
    attempt: HeartbeatAttempt<'_>,
    mut desired: watch::Receiver<DesiredBrokerState>,
) {
    if attempt.desired.want_shutdown {
        return tokio::time::sleep(member.heartbeat_timeout(attempt)).await;
    }

    let Ok(stopping) = desired.wait_for(|desired| desired.want_shutdown).await.map(|desired| desired.clone())
    else {
        // The sender is gone, so no shutdown can be requested.
        return std::future::pending().await;
    };
    let restarted = HeartbeatAttempt {
        desired: &stopping,
        sent_at: clock::monotonic(),
        has_active_peers: attempt.has_active_peers,
    };
    tokio::time::sleep(member.heartbeat_timeout(restarted)).await;
}

/// The heartbeat interval in the steady state.
fn heartbeat_interval(config: &Config) -> Duration {
    let configured = config.settings.is_set("broker.heartbeat.interval.ms");
    if configured { config.quorum.heartbeat_interval } else { DEFAULT_HEARTBEAT_INTERVAL }
}

/// Clears fields that older controllers do not know.
fn downgrade_registration(mut request: BrokerRegistrationRequest, version: i16) -> BrokerRegistrationRequest {
    if version < 2 {
        request.log_dirs.clear();
    }
    if version < 3 {
        request.previous_broker_epoch = -1;
    }
    request
}

fn downgrade_heartbeat(mut request: BrokerHeartbeatRequest, version: i16) -> BrokerHeartbeatRequest {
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
        let interval_of = |config| heartbeat_interval(&config);
        assert_eq!(interval_of(config(&[])), DEFAULT_HEARTBEAT_INTERVAL);
        assert_eq!(interval_of(config(&[("broker.heartbeat.interval.ms", "3000")])), Duration::from_secs(3));
    }
}
