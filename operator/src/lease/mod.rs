//! Leader election through a `coordination.k8s.io` Lease. Only the leader writes. Standby instances keep
//! their caches warm.
//!
//! [`Election`] uses only the observed Lease and a monotonic clock, so clock skew between instances does not
//! matter. The leader stops writing before a standby can start: its leadership expires [`RENEW_DEADLINE`]
//! after it *sent* the last successful renewal, while a standby waits [`LEASE_DURATION`] after it last
//! *observed* a change.
//!
//! A Kubernetes write may span any number of renewals, and is cancelled when leadership ends. A Kafka write
//! in flight at that point times out within [`KAFKA_WRITE_TIMEOUT`]. If the network delivers a cancelled
//! write even later, the new leader sees it through its watch and corrects it.

use jiff::Timestamp;
use k8s_openapi::{
    api::coordination::v1::Lease,
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
};
use kube::{Api, Client, ResourceExt, api::PostParams};
use std::time::Duration;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// How long a standby waits for a renewal before taking over.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// How long the leader may write after sending a successful renewal.
pub const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// How long a single write to Kafka may take.
pub const KAFKA_WRITE_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of any Kubernetes request. Admission webhooks can take 30 s, and the API server returns its
/// own timeout error after 34 s.
pub const KUBE_REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// The delay between attempts to acquire or renew the Lease.
const RETRY_PERIOD: Duration = Duration::from_secs(3);

/// The action to take on the Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseAction {
    /// The Lease does not exist.
    Create,
    /// The Lease is ours, released or expired.
    Write,
    /// Another instance holds the Lease.
    Wait,
}

/// The election logic of one instance.
#[derive(Clone, Debug, Default)]
pub struct Election {
    identity: String,
    /// The last resource version written by another holder, and when it was first observed.
    last_observed: Option<(String, Duration)>,
}

impl Election {
    /// Creates a candidate named `identity`.
    pub fn new(identity: impl Into<String>) -> Self {
        Self { identity: identity.into(), last_observed: None }
    }

    /// Chooses the action for the Lease as observed at `now`, a monotonic time.
    pub fn next_action(&mut self, lease: Option<&Lease>, now: Duration) -> LeaseAction {
        let Some(lease) = lease else {
            self.last_observed = None;
            return LeaseAction::Create;
        };

        let holder = lease.spec.as_ref().and_then(|s| s.holder_identity.as_deref()).unwrap_or_default();
        if holder.is_empty() || holder == self.identity {
            return LeaseAction::Write;
        }

        let version = lease.resource_version().unwrap_or_default();
        match &self.last_observed {
            Some((seen, since)) if *seen == version => {
                if now.saturating_sub(*since) >= LEASE_DURATION {
                    LeaseAction::Write
                } else {
                    LeaseAction::Wait
                }
            }
            _ => {
                self.last_observed = Some((version, now));
                LeaseAction::Wait
            }
        }
    }

    /// The Lease with this instance as its holder.
    pub fn desired_lease(&self, lease: Option<Lease>, name: &str, now: Timestamp) -> Lease {
        let mut lease = lease.unwrap_or_else(|| Lease {
            metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
            spec: None,
        });

        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref() != Some(&self.identity) {
            spec.holder_identity = Some(self.identity.clone());
            spec.lease_transitions = Some(spec.lease_transitions.unwrap_or(0).saturating_add(1));
            spec.acquire_time = Some(MicroTime(now));
        }
        spec.renew_time = Some(MicroTime(now));
        spec.lease_duration_seconds = i32::try_from(LEASE_DURATION.as_secs()).ok();
        lease
    }

    /// The Lease without a holder, or `None` if another instance took it over while this one was paused.
    fn released_lease(&self, mut lease: Lease) -> Option<Lease> {
        let holder = lease.spec.as_mut()?.holder_identity.as_mut()?;
        if *holder != self.identity {
            return None;
        }

        holder.clear();
        Some(lease)
    }
}

/// Whether this instance may write. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Leadership(watch::Receiver<Option<Instant>>);

/// This instance is not the leader, and another one may be writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this operator instance does not hold the leader election Lease, so it makes no changes")]
pub struct NotHeld;

impl Leadership {
    /// Leadership that lasts a year without renewal, for tests and standalone tools.
    pub fn always() -> Self {
        let far_future = Instant::now() + Duration::from_secs(365 * 24 * 3600);
        Self(watch::channel(Some(far_future)).1)
    }

    /// Leadership that has already expired.
    #[cfg(test)]
    pub(crate) fn lapsed() -> Self {
        Self(watch::channel(Some(Instant::now())).1)
    }

    /// Leadership that expires after `span`.
    #[cfg(test)]
    pub(crate) fn lasting(span: Duration) -> Self {
        Self(watch::channel(Some(Instant::now() + span)).1)
    }

    /// Must be called before every write.
    ///
    /// # Errors
    /// Fails if leadership has expired or was never acquired.
    pub fn check(&self) -> Result<(), NotHeld> {
        match *self.0.borrow() {
            Some(until) if Instant::now() < until => Ok(()),
            _ => Err(NotHeld),
        }
    }

    /// Waits until leadership expires, taking renewals into account.
    pub async fn ended(&self) {
        let mut expiry = self.0.clone();
        loop {
            let until = *expiry.borrow_and_update();
            let Some(until) = until.filter(|until| Instant::now() < *until) else { return };

            let renewed = async {
                if expiry.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            // Check again after either a change or the timeout.
            drop(tokio::time::timeout_at(until, renewed).await);
        }
    }

    /// Waits until this instance acquires the Lease.
    pub async fn acquired(&mut self) {
        // If the sender was dropped, the Lease can never be acquired.
        if self.0.wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until the Lease is lost or released.
    pub async fn lost(&mut self) {
        let _ = self.0.wait_for(Option::is_none).await;
    }
}

/// Acquires and renews the Lease, and releases it on shutdown.
pub struct LeaderElector {
    api: Api<Lease>,
    name: String,
    election: Election,
    expiry: watch::Sender<Option<Instant>>,
    epoch: Instant,
    /// The Lease as this instance last wrote it.
    last_written: Option<Lease>,
}

impl LeaderElector {
    /// For the Lease `name` in `namespace`, as `identity`.
    pub fn new(client: Client, namespace: &str, name: &str, identity: &str) -> (Self, Leadership) {
        let (expiry, receiver) = watch::channel(None);
        let api = Api::namespaced(client, namespace);
        let election = Election::new(identity);
        let elector =
            Self { api, name: name.to_owned(), election, expiry, epoch: Instant::now(), last_written: None };
        (elector, Leadership(receiver))
    }

    /// Runs until `stop`.
    pub async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let sent_at = Instant::now();
            match tokio::time::timeout(RENEW_DEADLINE / 2, self.try_acquire_or_renew()).await {
                Ok(Ok(true)) => self.set_expiry(Some(sent_at + RENEW_DEADLINE)),
                Ok(Ok(false)) => self.set_expiry(None),
                Ok(Err(error)) => {
                    tracing::warn!(
                        %error,
                        "failed to acquire or renew the leader election Lease; will retry. The operator \
                         makes no changes without the Lease"
                    );
                }
                Err(_) => tracing::warn!(
                    "timed out acquiring or renewing the leader election Lease; will retry. The operator \
                     makes no changes without the Lease"
                ),
            }

            if self.expiry.borrow().is_some_and(|until| Instant::now() >= until) {
                self.set_expiry(None);
            }
            let _ = tokio::time::timeout(RETRY_PERIOD, stop.cancelled()).await;
        }

        self.release().await;
    }

    fn set_expiry(&self, until: Option<Instant>) {
        let was_leader = self.expiry.borrow().is_some();
        if was_leader != until.is_some() {
            tracing::info!(
                lease = self.name,
                is_leader = until.is_some(),
                "operator leadership changed; only the leader makes changes"
            );
        }

        // A renewal does not wake waiters: the channel would wake them in random order, which a simulation
        // cannot replay. They read the new expiry when the old one passes.
        self.expiry.send_if_modified(|expiry| std::mem::replace(expiry, until).is_some() != until.is_some());
    }

    /// Returns whether this instance now holds the Lease. A write conflict means that another instance won,
    /// and is not an error.
    async fn try_acquire_or_renew(&mut self) -> Result<bool, kube::Error> {
        // The holder renews without a read: the write fails if the Lease has changed since.
        if let Some(written) = self.last_written.take()
            && self.try_write_lease(Some(written)).await?
        {
            return Ok(true);
        }

        let lease = self.api.get_opt(&self.name).await?;
        self.try_write_lease(lease).await
    }

    /// Writes the Lease, unless another instance holds it. Returns whether it was written.
    async fn try_write_lease(&mut self, lease: Option<Lease>) -> Result<bool, kube::Error> {
        let action = self.election.next_action(lease.as_ref(), self.epoch.elapsed());
        let desired = self.election.desired_lease(lease, &self.name, crate::clock::now());
        let result = match action {
            LeaseAction::Wait => return Ok(false),
            LeaseAction::Create => self.api.create(&PostParams::default(), &desired).await,
            LeaseAction::Write => self.api.replace(&self.name, &PostParams::default(), &desired).await,
        };

        match result {
            Ok(lease) => {
                self.last_written = Some(lease);
                Ok(true)
            }
            Err(kube::Error::Api(status))
                if status.code == 409 || (status.code == 404 && action == LeaseAction::Write) =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn release(self) {
        let was_leader = self.expiry.borrow().is_some();
        self.expiry.send_replace(None);
        if !was_leader {
            return;
        }

        let release = async {
            let stored = self.api.get_opt(&self.name).await?;
            let Some(lease) = stored.and_then(|lease| self.election.released_lease(lease)) else {
                return Ok(());
            };
            self.api.replace(&self.name, &PostParams::default(), &lease).await.map(drop)
        };
        match tokio::time::timeout(Duration::from_secs(2), release).await {
            Ok(Ok(())) => tracing::info!(lease = self.name, "released the leader election Lease"),
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to release the leader election Lease; it expires by itself");
            }
            Err(_) => tracing::warn!("timed out releasing the leader election Lease; it expires by itself"),
        }
    }
}

#[cfg(test)]
mod tests;
