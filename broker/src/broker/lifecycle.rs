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
        match self.until(|standing| *standing != BrokerState::Unregistered).await {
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
    pub fn set_metadata_offset(&self, offset: i64, waits: bool) {
        self.0.metadata_offset.store(offset, Ordering::Release);
        if waits {
            self.0.soon.notify_one();
        }
    }

    /// Requests unfencing and waits until the controller grants it.
    pub async fn serve(&self) {
        self.0.wanted.send_modify(|wanted| wanted.serve = true);
        self.until(|standing| *standing == BrokerState::Serving).await;
    }

    /// Reports log directories that have failed.
    pub fn lose_directories(&self, lost: impl IntoIterator<Item = Uuid>) {
        self.0.wanted.send_modify(|wanted| wanted.offline.extend(lost));
    }

    /// Replaces the stall report with the `directories` that are stalled now. Returns the report's version.
    pub fn report_stalls(&self, directories: &[Arc<LogDirectory>]) -> u64 {
        self.0.wanted.send_if_modified(|wanted| wanted.stall_report.update(directories));
        self.0.wanted.borrow().stall_report.version
    }

    /// The controller's latest response to a stall report.
    pub(crate) fn stall_answer(&self) -> StallAnswer {
        *self.0.stall_answer.lock()
    }

    /// Replaces the set of cordoned log directories, which receive no new partitions.
    pub fn cordon(&self, directories: BTreeSet<Uuid>) {
        self.0.wanted.send_if_modified(|wanted| {
            let changed = wanted.cordoned.as_ref() != Some(&directories);
            wanted.cordoned = Some(directories);
            changed
        });
    }

    /// Replaces the advertised endpoints and notifies the controller immediately.
    pub fn advertise(&self, endpoints: Vec<Endpoint>) {
        let endpoints = Some(endpoints);
        self.0.wanted.send_if_modified(|wanted| {
            let changed = wanted.endpoints != endpoints;
            wanted.endpoints = endpoints;
            changed
        });
    }

    /// Requests a controlled shutdown. Returns when leadership has moved and the broker is fenced, or when no
    /// controller is reachable. If the controller reports that partitions depend on this broker, it keeps
    /// serving for up to `max_delay`, or until `failed` is canceled.
    pub async fn leave(&self, patience: Duration, failed: &CancellationToken) {
        self.0.wanted.send_modify(|wanted| wanted.stop = true);
        let left =
            || self.until(|standing| matches!(standing, BrokerState::MayStop | BrokerState::Refused(_)));

        if !patience.is_zero() {
            tokio::select! {
                _ = left() => return,
                () = failed.cancelled() => {}
                () = tokio::time::sleep(patience) => {
                    warn!(?patience, "partitions still depend on this broker after ottla.stop.patience.ms; shutting down anyway");
                }
            }
        }

        self.0.wanted.send_modify(|wanted| wanted.insists = true);
        let longest = if patience.is_zero() { SHUTDOWN } else { SHUTDOWN_AT_LAST };
        if tokio::time::timeout(longest, left()).await.is_err() {
            warn!("timed out waiting for the controller to approve the shutdown; shutting down anyway");
        }
    }

    async fn until(&self, reached: impl FnMut(&BrokerState) -> bool) -> BrokerState {
        let mut standing = self.0.standing.subscribe();
        // Cannot fail: `self` holds the sender.
        standing.wait_for(reached).await.map_or(BrokerState::MayStop, |standing| *standing)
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

        let mut wanted = self.shared.wanted.subscribe();
        while Arc::strong_count(&self.shared) > 1 {
            let now = wanted.borrow_and_update().clone();
            let mut request =
                self.member.heartbeat(&now, self.shared.metadata_offset.load(Ordering::Acquire));
            let level = self.channel.image().metadata_version();
            if !level.is_some_and(MetadataVersion::has_cordoned_log_dirs) {
                request.cordoned_log_dirs = None;
            }

            let others = self.member.others_serve(&self.channel.image());
            let beat = Beat { wanted: &now, sent: clock::monotonic(), others };
            let stopping = wanted.clone();
            let answer = tokio::select! {
                answer = self.channel.call(move |version| fit_heartbeat(request, version)) => answer,
                () = given_up(&self.member, beat, stopping) => Err(PeerError(
                    "request timed out waiting for the active controller".to_owned())),
            };

            if let Some(answer) = answer.as_ref().ok().and_then(|it| now.stall_report.answered(it)) {
                *self.shared.stall_answer.lock() = answer;
            }
            let standing = self.member.beaten(answer, beat, clock::monotonic());
            self.shared.standing.send_if_modified(|known| std::mem::replace(known, standing) != standing);
            if standing == BrokerState::MayStop {
                return;
            }

            if let Some(request) = self.member.amendment(&now) {
                self.amend(request).await;
            }
            let image = self.channel.image();
            let registered = image.broker(self.member.id()).map(|broker| &**broker);
            if self.member.registers_again(registered) && !self.register().await {
                return;
            }

            let pause = self.member.pause(&now, self.interval);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.shared.soon.notified() => {}
                _ = wanted.changed() => {}
            }
        }
    }

    /// Registers the broker's new endpoints. A failure is retried after the next heartbeat.
    async fn amend(&mut self, request: BrokerRegistrationRequest) {
        let told = request.clone();
        let answer = self.channel.call(move |version| fit(request, version)).await;
        let standing = self.member.amended(answer, told);
        self.shared.epoch.store(self.member.epoch(), Ordering::Release);
        self.shared.standing.send_if_modified(|known| std::mem::replace(known, standing) != standing);
    }

    /// Registers the broker. Returns false if it cannot or need not be registered.
    async fn register(&mut self) -> bool {
        while Arc::strong_count(&self.shared) > 1 {
            let request = self.member.registration();
            let answer = self.channel.call(move |version| fit(request, version)).await;
            let wanted = self.shared.wanted.borrow().clone();
            match self.member.registered(answer, &wanted, clock::monotonic()) {
                BrokerState::Unregistered => self.channel.pause(REGISTER_AGAIN).await,
                standing => {
                    self.shared.epoch.store(self.member.epoch(), Ordering::Release);
                    self.shared.standing.send_replace(standing);
                    return standing == BrokerState::Fenced;
                }
            }
        }
        false
    }
}

/// Completes when a heartbeat times out, which only happens during shutdown. If the shutdown starts while the
/// heartbeat is in flight, the timeout still has to elapse: closing the connection immediately could make the
/// controller consider the broker dead.
async fn given_up(member: &Member, beat: Beat<'_>, mut wanted: watch::Receiver<Wanted>) {
    if beat.wanted.stop {
        return tokio::time::sleep(member.patience(beat)).await;
    }

    let Ok(stopping) = wanted.wait_for(|wanted| wanted.stop).await.map(|wanted| wanted.clone()) else {
        // The sender is gone, so no shutdown can be requested.
        return std::future::pending().await;
    };
    let since = Beat { wanted: &stopping, sent: clock::monotonic(), others: beat.others };
    tokio::time::sleep(member.patience(since)).await;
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
    fn a_broker_that_wants_nothing_beats_as_often_as_configured() {
        let config = |overrides| Config::from_overrides(overrides).expect("valid");
        let every = |config| interval(&config);
        assert_eq!(every(config(&[])), HEARTBEAT);
        assert_eq!(every(config(&[("broker.heartbeat.interval.ms", "3000")])), Duration::from_secs(3));
    }
}
